package main

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
)

func newStatus() *cobra.Command {
	c := &client{}
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show what a running director knows",
		Long: `Show what a running director knows about regions, services and nodes. LOAD is in the unit of the capacity. "-" means that no load is known: agents do not report one, or
regions[].load is not set. "(old)" means that the agents cannot read the load now, and report the last value. REPORT shows the age of the last report. If no agent reports, AGENTS shows
where the state comes from, such as "other regions" or "disk". ACCEPTS
is below 100 % if an order (drain or shed) sends a part of the region's clients elsewhere. If regions share clients, each gets a part that matches its WEIGHT. OLD ANSWERS shows how long caches can
still have answers with a drained region. The snapshot has a number, which grows with each reload and each change of the answers. For zones that have primaries, CONFIRMED shows when a primary
last sent the zone, or said that the copy is the newest version.

CONFIG is a hash of a node's configuration and gossip key. Its first number must be the same on all nodes. Only directors have a second number. It must be the same on all directors.
WAY shows how a node reaches this director. An agent with "--mesh none" has a TLS stream, and is listed only at the directors that it is connected to.

STATE of a region can be:

  up, down, unknown    what health checks found. "up" can also come from the order "pin"
  drained, pinned-down what an operator ordered
  kept                 it fails, but stays in the answers, because the other regions have no room for its clients, or because too many regions would leave
  waiting              it failed or was drained before, and gets no clients until you run "nearcast return" (see failback and together)
  degraded             its services have different states. CAUSE names them

The log also has the state "partly up": the region is up, but an order sends a part of its clients away.`,
		Example: `  nearcast status -c nearcast.yaml
  nearcast status --server 127.0.0.1:8053 --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s admin.Status
			if err := c.call(cmd.Context(), http.MethodGet, "/api/v1/status", nil, &s); err != nil {
				return err
			}
			return c.show(cmd.OutOrStdout(), s, func(w io.Writer) { printStatus(w, &s) })
		},
	}
	c.flags(cmd)
	cmd.Flags().BoolVar(&c.json, "json", false, "print JSON")
	return cmd
}

func printStatus(w io.Writer, s *admin.Status) {
	fmt.Fprintf(w, "director %s, snapshot %d\n", s.Node, s.Generation)
	if c := s.LastChange; c != nil {
		fmt.Fprintf(w, "a reload %s ago %s\n", countdown(s.Time.Sub(c.Time)), c.What)
	}
	for _, text := range s.Warnings {
		fmt.Fprintf(w, "warning: %s\n", text)
	}
	table(w, "REGION\tSTATE\tCAPACITY\tLOAD\tREPORT\tAGENTS\tCAUSE", len(s.Regions), func(i int) string {
		r := s.Regions[i]
		load, age := "-", "-"
		if r.Load != nil {
			load = steer.Amount(*r.Load)
		}
		if r.LoadStale {
			load += " (old)"
		}
		if r.AgeSeconds != nil {
			age = fmt.Sprintf("%.1fs", *r.AgeSeconds)
		}
		capacity := fmt.Sprintf("%g", r.Capacity)
		if (r.Live > 0 || len(r.Agents) > 0) && r.Live != r.Capacity {
			capacity = steer.Amount(r.Live) + " of " + steer.Amount(r.Capacity)
		}
		source := agentsOf(r)
		cause := r.Cause
		if r.Since != nil {
			cause += " (in this state for " + countdown(s.Time.Sub(*r.Since)) + ")"
		}
		if r.Failing != "" {
			cause += "; failing servers: " + r.Failing
		}
		if until := r.OldAnswersUntil; until != nil && r.Order == nil && until.After(s.Time) {
			cause += "; old answers expire in " + countdown(until.Sub(s.Time))
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%s\t%s", r.Name, r.State, capacity, load, age, source, cause)
	})
	printOrders(w, s)
	shown := shownServices(s.Services)
	for _, svc := range shown {
		if svc.Announced == "" {
			fmt.Fprintf(w, "\nservice %s: %s, ttl %d", svc.Name, svc.Policy, svc.TTL)
		} else {
			fmt.Fprintf(w, "\nannounced %s: %s, ttl %d", admin.SomeNames(svc.Names), svc.Policy, svc.TTL)
		}
		if svc.Check != "" {
			fmt.Fprintf(w, ", check: %s", svc.Check)
		}
		fmt.Fprintln(w)
		table(w, "  REGION\tSTATE\tWEIGHT\tACCEPTS\tENDPOINTS", len(svc.Regions), func(i int) string {
			r := svc.Regions[i]
			var ends []string
			for _, e := range r.Endpoints {
				text := e.Endpoint + " " + e.State
				if e.Reason != "" {
					text += " (" + e.Reason + ")"
				}
				ends = append(ends, text)
			}
			accepts := "-" // it gets no clients
			if r.State != steer.Down.String() && r.State != steer.PinnedDown.String() && r.State != steer.Waiting.String() {
				accepts = fmt.Sprintf("%.0f %%", 100*r.Admit)
			}
			return fmt.Sprintf("  %s\t%s\t%g\t%s\t%s", r.Region, r.State, r.Weight, accepts, strings.Join(ends, ", "))
		})
	}
	if more := len(s.Services) - len(shown); more > 0 {
		fmt.Fprintf(w, "\n%d more groups of announced names; status --json lists all\n", more)
	}
	printLists(w, s)
	printTransferred(w, s)
	printMembers(w, s)
	fmt.Fprintln(w)
	table(w, "GEOGRAPHY\tTYPE\tDATE\tNETWORKS\tLOCATED", len(s.Geo), func(i int) string {
		g := s.Geo[i]
		return fmt.Sprintf("%s\t%s\t%s\t%d\t%.1f %%", g.Name, g.Type, g.Built.Format(time.DateOnly), g.Networks, 100*g.Located)
	})
}

const maxAnnouncedShown = 10 // groups of announced names with the same addresses

// shownServices returns all configured services, and some announced ones. Those with a region that is not up come first, and then those with the most names.
func shownServices(all []steer.ServiceStatus) []steer.ServiceStatus {
	first := slices.IndexFunc(all, func(s steer.ServiceStatus) bool { return s.Announced != "" })
	if first < 0 {
		return all
	}
	allUp := func(s steer.ServiceStatus) int {
		if slices.ContainsFunc(s.Regions, func(r steer.MemberStatus) bool { return r.State != steer.Up.String() }) {
			return 0
		}
		return 1
	}
	all = slices.Clone(all)
	slices.SortStableFunc(all[first:], func(a, b steer.ServiceStatus) int { return cmp.Or(allUp(a)-allUp(b), len(b.Names)-len(a.Names)) })
	return all[:min(len(all), first+maxAnnouncedShown)]
}

// printLists prints the version of each region's announced names. If no zone allows such names, it prints nothing.
func printLists(w io.Writer, s *admin.Status) {
	switch {
	case s.Announced == nil:
	case len(s.Announced.Lists) == 0:
		fmt.Fprintln(w, "\nno region has announced names yet. Agents do this with --external-dns or --announce")
	default:
		fmt.Fprintln(w)
		table(w, "LIST OF\tNAMES\tVERSION\tWRITTEN", len(s.Announced.Lists), func(i int) string {
			l := s.Announced.Lists[i]
			return fmt.Sprintf("%s\t%d\t%d\t%s ago by %s", l.Region, l.Names, l.Version, countdown(s.Time.Sub(l.Time)), l.By)
		})
	}
}

// agentsOf names the agents of a region. With many of them, or with long names, it would push the next column out of sight.
func agentsOf(r admin.Region) string {
	switch {
	case len(r.Agents) == 0 && r.Source == "none":
		return "none"
	case len(r.Agents) == 0:
		return "none (state from " + r.Source + ")"
	case len(r.Agents) > 3:
		return fmt.Sprintf("%d agents", len(r.Agents))
	}
	var names []string
	for _, name := range r.Agents {
		names = append(names, fmt.Sprintf("%.40s", name))
	}
	return strings.Join(names, ", ")
}

const maxZonesShown = 20 // with primaries: a catalog can have many

// printTransferred prints the zones that have primaries, those with an error first. Without such zones, it prints nothing.
func printTransferred(w io.Writer, s *admin.Status) {
	if len(s.Transferred) == 0 {
		return
	}
	all := slices.Clone(s.Transferred)
	slices.SortStableFunc(all, func(a, b dnsserver.TransferredZone) int {
		return -cmp.Compare(min(len(a.Error), 1), min(len(b.Error), 1))
	})
	shown := all[:min(len(all), maxZonesShown)]
	fmt.Fprintln(w)
	table(w, "ZONE\tSERIAL\tCONFIRMED\tLAST ERROR", len(shown), func(i int) string {
		z, serial, confirmed := shown[i], "-", "never"
		if z.Serial != nil {
			serial = fmt.Sprint(*z.Serial)
		}
		if z.Confirmed != nil {
			confirmed = countdown(s.Time.Sub(*z.Confirmed)) + " ago"
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s", z.Name, serial, confirmed, cmp.Or(z.Error, "-"))
	})
	if more := len(all) - len(shown); more > 0 {
		fmt.Fprintf(w, "%d more zones; status --json lists all\n", more)
	}
}

const maxGoneShown = 20 // nodes that are gone

const maxMembersShown = 20 // of each region, since a thief of an agent's key can invent members

func printMembers(w io.Writer, s *admin.Status) {
	var shown []view.Member
	seen := make(map[string]int) // by region
	// Directors have no region, so they come first.
	for _, m := range slices.SortedFunc(slices.Values(s.Members), func(a, b view.Member) int {
		return cmp.Or(cmp.Compare(a.Region, b.Region), cmp.Compare(a.Name, b.Name))
	}) {
		if seen[m.Region]++; seen[m.Region] <= maxMembersShown {
			shown = append(shown, m)
		}
	}
	fmt.Fprintln(w)
	table(w, "MEMBER\tROLE\tREGION\tADDRESS\tVERSION\tCONFIG\tWAY", len(shown), func(i int) string {
		m := shown[i]
		return fmt.Sprintf("%s\t%s\t%s\t%s\t%s\t%s\t%s", m.Name, m.Role, m.Region, m.Addr, m.Version, m.Config, m.Way)
	})
	if s.Isolated && len(s.Members) > 1 {
		fmt.Fprintln(w, "this director is isolated, so it can still list members that it has lost")
	}
	if more := len(s.Members) - len(shown); more > 0 {
		fmt.Fprintf(w, "%d more members; status --json lists all\n", more)
	}
	if gone := s.Gone[:min(len(s.Gone), maxGoneShown)]; len(gone) > 0 {
		fmt.Fprintln(w)
		table(w, "GONE\tROLE\tREGION\tADDRESS\tHOW", len(gone), func(i int) string {
			m := gone[i]
			return fmt.Sprintf("%s\t%s\t%s\t%s\t%s", m.Name, m.Role, m.Region, m.Addr, howGone(m, s.Time))
		})
	}
}

// howGone says why a node is not a member.
func howGone(g view.Gone, now time.Time) string {
	ago := countdown(now.Sub(g.Since)) + " ago"
	switch {
	case g.Refused == view.OtherGossipKey:
		return "runs, but probably with another gossip key"
	case g.Refused == view.UnlistedKey:
		return "runs, but the configuration does not list its public key"
	case g.Refused == view.NoIdentity:
		return "runs, but without a key of its own"
	case g.Left:
		return "stopped " + ago
	}
	return "gone " + ago
}

func table(w io.Writer, head string, rows int, row func(int) string) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, head)
	for i := range rows {
		fmt.Fprintln(t, row(i))
	}
	t.Flush()
}

// printOrders prints the orders in force: their progress, when they end, and when the last client drops its last answer
// with the region. If there are no orders, it prints nothing.
func printOrders(w io.Writer, s *admin.Status) {
	var rows, notes []string
	add := func(o *admin.Order, more string) {
		if o == nil {
			return
		}
		what, ends, gone := o.Kind, "no end", "-"
		if o.Kind == health.Shed {
			what = fmt.Sprintf("shed %.4g %%", 100*o.Share)
		}
		if o.Begin != nil && o.Begin.After(s.Time) {
			what += " from " + o.Begin.UTC().Format(utcTime)
		}
		if o.Until != nil {
			ends = "in " + countdown(o.Until.Sub(s.Time))
		}
		if o.GoneAt != nil {
			gone = "gone"
			if left := o.GoneAt.Sub(s.Time); left > 0 {
				gone = countdown(left) + " more"
			}
		} else if o.StaysInAnswers {
			gone = "clients can still come"
			notes = append(notes, o.Region+": "+o.Note)
		}
		by := o.By
		if o.Owner != "" {
			by = o.Owner + " at " + by
		}
		rows = append(rows, strings.Join([]string{cmp.Or(o.Region, "all"), what + more, ends, gone, by, o.Reason}, "\t"))
	}
	add(s.Freeze, "")
	for _, r := range s.Regions {
		progress := ""
		if r.Order != nil && r.Order.Kind == health.Drain && !r.Order.StaysInAnswers {
			progress = fmt.Sprintf(", %.0f %% done", 100*r.Drained)
		}
		add(r.Order, progress)
		add(r.Planned, "")
		add(r.Shed, "")
		for _, o := range r.Waits {
			add(&o, " for "+strings.TrimSuffix(o.Group, "."))
		}
	}
	for _, o := range s.Leftover {
		add(&o, " (region is not configured)")
	}
	if len(rows) > 0 {
		fmt.Fprintln(w)
		table(w, "REGION\tORDER\tENDS\tOLD ANSWERS\tGIVEN BY\tREASON", len(rows), func(i int) string { return rows[i] })
	}
	for _, note := range notes {
		fmt.Fprintln(w, note)
	}
}

// countdown returns a remaining time in whole seconds, at least one.
func countdown(d time.Duration) string { return max(d.Round(time.Second), time.Second).String() }
