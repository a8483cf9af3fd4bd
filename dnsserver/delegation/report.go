package delegation

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones/dnssec"
)

// A Level says how serious a finding is.
type Level string

const (
	Fault    Level = "fault"
	Warning  Level = "warning"
	Untested Level = "not tested" // says nothing about the servers
)

// A Finding is one sentence about a problem, and its remedy.
type Finding struct {
	Level Level
	Text  string
}

// A Report is the result for one zone.
type Report struct {
	Zone       string
	Parent     string // "" if it was not found
	Missing    bool   // the parent zone has no delegation
	Incomplete bool   // the parent zone, the zone's records or all directors were out of reach
	Findings   []Finding
	Records    []dns.RR      // for the parent zone
	World      *dnssec.World // the keys and the DS records that the servers have

	dsDiffers bool       // the parent zone has other DS records than the zone asks for
	rows      [][]string // one for each address of a server
}

// Good tells if the zone is delegated, and has no faults.
func (r *Report) Good() bool { return !r.Missing && !r.Incomplete && r.count(Fault) == 0 }

func (r *Report) count(level Level) (n int) {
	for _, f := range r.Findings {
		if f.Level == level {
			n++
		}
	}
	return n
}

// Verdict returns the zone's name and the result in a few words.
func (r *Report) Verdict() string {
	var parts []string
	if r.Missing {
		parts = append(parts, "not delegated yet")
	}
	switch faults := r.count(Fault); {
	case faults == 1:
		parts = append(parts, "1 fault")
	case faults > 1:
		parts = append(parts, fmt.Sprintf("%d faults", faults))
	case r.Incomplete:
		parts = append(parts, "could not be checked")
	case r.Missing:
		parts = append(parts, "the directors are ready")
	case r.count(Untested) > 0:
		parts = append(parts, "no fault found, but not everything was tested")
	default:
		parts = append(parts, "the delegation is good")
	}
	return shown(r.Zone) + ": " + strings.Join(parts, ", ")
}

// Print writes the report for an operator.
func (r *Report) Print(w io.Writer) {
	fmt.Fprintln(w, r.Verdict())
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	if r.rows != nil {
		fmt.Fprintln(table, "  ROLE\tSERVER\tADDRESS\tUDP\tTCP\tHAS")
	}
	for _, row := range r.rows {
		fmt.Fprintln(table, "  "+strings.Join(row, "\t"))
	}
	table.Flush()
	for _, level := range []Level{Fault, Warning, Untested} {
		for _, f := range r.Findings {
			if f.Level == level {
				fmt.Fprintf(w, "%s: %s\n", level, f.Text)
			}
		}
	}
	if r.Records != nil {
		text := "%s needs these records:\n"
		if r.Good() && !r.dsDiffers {
			text = "%s needs no change. The zone asks for these records:\n"
		}
		fmt.Fprintf(w, text, strings.TrimSpace("The parent zone "+shown(r.Parent)))
	}
	for _, rr := range r.Records {
		fmt.Fprintln(table, rr) // no indent: in a zone file, it would repeat the previous name
	}
	table.Flush()
}

// shown returns a name without its last dot. The root keeps it.
func shown(name string) string { return cmp.Or(strings.TrimSuffix(name, "."), name) }

func names(all []string) string {
	all = slices.Clone(all)
	for i := range all {
		all[i] = shown(all[i])
	}
	return list(all)
}

func list[T any](items []T) string {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = fmt.Sprint(item)
	}
	return strings.Join(texts, ", ")
}
