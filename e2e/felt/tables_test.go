package felt

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/nearcast/nearcast/e2e/lab"
)

const docs = "../../docs/"

// publish prints some parts of docs/FAILOVER.md. With -update, it also writes them there, and writes the files. The results of a test that failed are written, too.
func publish(t *testing.T, parts, files map[string]string) {
	t.Helper()
	lab.Publish(t, docs+"FAILOVER.md", parts, *update)
	if !*update {
		return
	}
	for name, text := range files {
		if err := os.WriteFile(docs+name, []byte(text), 0o644); err != nil {
			t.Error(err)
		}
	}
}

// setupTable has a row for each setup.
func setupTable(head []string, groups []group, cells func(setup) []string) string {
	rows := [][]string{append([]string{""}, head...)}
	for _, g := range groups {
		rows = append(rows, []string{"**" + g.name + "**"})
		for _, s := range g.setups {
			rows = append(rows, append([]string{s.Name}, cells(s)...))
		}
	}
	return lab.Table(rows)
}

func (all results) summary() string {
	requests, excused := 0, 0
	for _, r := range all.records {
		requests, excused = requests+len(r.Requests), excused+count(r.Requests, func(q request) bool { return q.excused })
	}
	text := lab.Thousands(requests) + " requests together."
	if excused > 0 {
		text += fmt.Sprintf(" The test machine was overloaded for a moment. %s requests were slow at that time, and count as good.", lab.Thousands(excused))
	}
	return text + "\n"
}

// faultTable says what each client felt of a fault.
func (all results) faultTable(fault int, groups []group) string {
	var head []string
	for _, c := range all.clients {
		head = append(head, c.name)
	}
	return setupTable(head, groups, func(s setup) (cells []string) {
		for c := range all.clients {
			cells = append(cells, all.cell(fault, s, c).String())
		}
		return cells
	}) + fmt.Sprintf("\nEach cell has about %s requests.\n", lab.Thousands(all.cell(fault, groups[0].setups[0], 0).requests))
}

// resolverTable says what the users of each resolver felt of a fault. It has only clients without a cache.
func (all results) resolverTable(fault int) string {
	var head []string
	for _, r := range all.resolvers {
		head = append(head, r.name)
	}
	return setupTable(head, groups[:1], func(s setup) (cells []string) {
		for r := range all.resolvers {
			cells = append(cells, all.cellOf(fault, s, func(q request) bool { return q.User%len(all.resolvers) == r && !all.clients[q.Client].caches }).String())
		}
		return cells
	})
}

// each returns a time for each run.
func (all results) each(f func(record) time.Duration) (s spread) {
	for _, r := range all.records {
		s = append(s, f(r))
	}
	return s
}

// serverTable says how long the name servers gave out the region after each fault, and how far users went before the first fault.
func (all results) serverTable() string {
	order := []int{cutAt, unavailableAt, killedAt}
	var head []string
	for _, f := range order {
		head = append(head, faults[f].name)
	}
	return setupTable(append(head, "round trip"), groups[:2], func(s setup) (cells []string) {
		for _, f := range order {
			cells = append(cells, all.each(func(r record) time.Duration {
				return all.answered(r, s, r.Events[f].Begin, r.Events[f].End, hasFrankfurt)
			}).format(1, faults[f].lasts))
		}
		var trips, requests int
		for _, r := range all.records {
			before := all.between(r, s, 0, r.Events[0].Begin, everyone)
			for _, region := range regions {
				n := count(before, func(q request) bool { return q.From == region.String() })
				trips, requests = trips+n*places[region].roundTrips[vienna], requests+n
			}
		}
		return append(cells, fmt.Sprintf("%.0f ms", float64(trips)/float64(requests)))
	})
}

// returnTable says what happened after the ends of all faults.
func (all results) returnTable() string {
	return setupTable([]string{"time until the answers have Frankfurt again", "time until users return", "bad requests"}, groups[:2], func(s setup) []string {
		var answers, users spread
		bad, watched := 0, afterFault-all.timeout
		for _, r := range all.records {
			for _, e := range r.Events {
				e.Until -= all.timeout // later requests can run into the next fault
				answers = append(answers, all.answered(r, s, e.End, e.Until, func(given []place) bool { return given != nil && !hasFrankfurt(given) }))
				after := all.between(r, s, e.End, e.Until, everyone)
				users = append(users, recovery(after, e.End, e.Until, func(q request) bool { return !all.isUsual(q) }))
				bad += count(after, request.bad)
			}
		}
		if s.Two { // they stay with one of their usual regions
			return []string{answers.format(1, watched), "(they stay)", lab.Thousands(bad)}
		}
		return []string{answers.format(1, watched), users.format(0, watched), lab.Thousands(bad)}
	})
}

// losses counts the cells of a group that nearcast won, and names those that it lost.
func (all results) losses(g group, with setup) string {
	cells, won := 0, 0
	all.compare(g, with, func(_ string, ours, theirs cell) {
		if cells++; ours.beats(theirs) && !theirs.beats(ours) {
			won++
		}
	})
	lost := all.lostCells(g, with)
	text := fmt.Sprintf("- %s, row %q: in %d comparisons, nearcast was better in %d and worse in %d. In the other %d, the results were equal, or differed from run to run.\n",
		g.name, with.Name, cells, won, len(lost), cells-won-len(lost))
	for _, name := range lost {
		text += "  - Worse than " + name + "\n"
	}
	return text
}
