package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// A Status is the state of a director, as `nearcast status` prints it.
type Status struct {
	Node        string                      `json:"node"`        // name of this director
	Time        time.Time                   `json:"time"`        // by this director's clock, like all times here
	Generation  uint64                      `json:"generation"`  // number of the snapshot in use
	Isolated    bool                        `json:"isolated"`    // this director gets no reports, and keeps its last view
	Freeze      *Order                      `json:"freeze"`      // the freeze in force: then health checks change no state
	Regions     []Region                    `json:"regions"`     // all regions of the configuration
	Leftover    []Order                     `json:"leftover"`    // orders in force for regions that are not configured any more
	Services    []steer.ServiceStatus       `json:"services"`    // all services of the configuration, and then the announced ones
	Announced   *Announced                  `json:"announced"`   // what regions announce; null if no zone allows it
	Transferred []dnsserver.TransferredZone `json:"transferred"` // all zones that have primaries
	Members     []view.Member               `json:"members"`     // the nodes of the mesh
	Gone        []view.Gone                 `json:"gone"`        // nodes that left or were lost within the last day
	Differing   []view.Difference           `json:"differing"`   // nodes that have had another configuration for more than a minute
	LastChange  *ConfigChange               `json:"last_change"` // the last reload that changed regions, services, zones or geographic data; null if there was none since the start
	Geo         []geo.Source                `json:"geo"`         // the databases that say where clients are
	Warnings    []string                    `json:"warnings"`    // problems that need an operator
}

// A ConfigChange is what a reload has changed.
type ConfigChange struct {
	Time time.Time `json:"time"` // of the reload
	What string    `json:"what"` // in words, such as "changed: services; removed: service api.example.com."
}

// A Region is the state of one region.
type Region struct {
	Name          string     `json:"name"`           // name of the region
	State         string     `json:"state"`          // unknown, up, kept, drained, pinned-down, down, waiting or degraded; "nearcast status --help" explains them
	Cause         string     `json:"cause"`          // why it has this state
	Since         *time.Time `json:"since"`          // when the first of its services got a state other than up; null if all are up, or if it is not known
	OutOfDate     bool       `json:"out_of_date"`    // the state is from before this director started, or frozen by an order
	Capacity      float64    `json:"capacity"`       // configured
	Live          float64    `json:"live"`           // capacity of the working backends, as reported. It is 0 if all fail or nothing is reported
	Failing       string     `json:"failing"`        // the backends that fail, and why; empty if all work
	Load          *float64   `json:"load"`           // as reported, in the unit of capacity; null if none is reported
	LoadStale     bool       `json:"load_stale"`     // the load could not be read lately: it is the last known value
	Overflow      float64    `json:"overflow"`       // the part of its own clients that the region passes on to other regions because it is full, 0 to 1
	GuestOverflow float64    `json:"guest_overflow"` // the same for clients that come from other regions. It passes these on first
	AgeSeconds    *float64   `json:"age_seconds"`    // time since the last report; null if none came
	Source        string     `json:"source"`         // source of the state: report, other regions, disk or none
	Agents        []string   `json:"agents"`         // names of the region's agents that report
	Order         *Order     `json:"order"`          // the drain or pin in force
	Planned       *Order     `json:"planned"`        // a drain that begins later
	Drained       float64    `json:"drained"`        // the part of the clients that a drain has taken away by now, 0 to 1
	Shed          *Order     `json:"shed"`           // the shed in force
	Waits         []Order    `json:"waits"`          // the waits in force: the region failed or was drained, and gets no clients of some services until an operator returns it

	// When the last client drops its last answer with the region. If an order takes the region out,
	// answers of all directors count. If evidence takes it out, only this director's answers count. It is null in all
	// other cases, and if no answer ever had the region.
	OldAnswersUntil *time.Time `json:"old_answers_until"`
}

// geoMaxAge is the age of a database after which operators get a warning, because networks move.
const geoMaxAge = 365 * 24 * time.Hour

func makeStatus(node string, s *steer.Snapshot, v *view.View, transferred []dnsserver.TransferredZone, now time.Time) Status {
	st := Status{
		Node: node, Time: now.Round(0).UTC(), Generation: s.Generation, Freeze: toOrder(v.Freeze, s, v, now), Isolated: v.Isolated, Regions: []Region{}, Leftover: leftover(s, v, now), Services: s.Status(v),
		Transferred: transferred, Members: append([]view.Member{}, v.Members...), Gone: append([]view.Gone{}, v.Gone...), Differing: append([]view.Difference{}, v.Differences...), Geo: s.Rankings.Table.Sources(), Warnings: []string{},
	}
	for i, whole := range s.Regions(v) {
		st.Regions = append(st.Regions, regionStatus(s.Set.Regions[i], whole, s, v, now))
		st.Regions[i].Since = firstTrouble(st.Services, st.Regions[i].Name)
	}
	if text := unconfirmed(transferred, now); text != "" {
		st.Warnings = append(st.Warnings, text)
	}
	if text := unserved(s.Set, transferred); text != "" {
		st.Warnings = append(st.Warnings, text)
	}
	if text := expiring(s.Set, now); text != "" {
		st.Warnings = append(st.Warnings, text)
	}
	if v.Isolated {
		st.Warnings = append(st.Warnings, "this director gets no reports, so its answers do not follow failures. Read its log. Check that agents run, that no firewall blocks them, and that it has the same gossip key and mesh.label")
	}
	for i, region := range s.Set.Regions {
		r := v.Regions[region.Name]
		out := r != nil && r.Order != nil && takes(*r.Order) == 1 // then an operator often stops its agents
		if r != nil && r.Silent && !out && !v.Isolated {
			text := "no agent of " + region.Name + " reports, so only other regions check its endpoints"
			if !slices.ContainsFunc(v.Gone, func(g view.Gone) bool { return g.Region == region.Name && g.Refused != "" }) { // otherwise the next warnings say what to do
				text += "; see if its agents run, and if they reach the directors. Their logs say more"
			}
			st.Warnings = append(st.Warnings, text)
		}
		if steer.CannotReadLoad(region, r) && !out && st.Regions[i].State != health.Down.String() { // a region that is down has no clients
			st.Warnings = append(st.Warnings, fmt.Sprintf("the agents of %s cannot read its load, so nearcast does not know if the region is full; see if the load source runs (regions[].load). The log of %s says what fails",
				region.Name, strings.Join(r.Agents[:min(len(r.Agents), namedNodes)], ", ")))
		}
	}
	for _, region := range st.Regions {
		if capacity := cmp.Or(region.Live, region.Capacity); region.Load != nil && *region.Load > overloaded*capacity {
			st.Warnings = append(st.Warnings, fmt.Sprintf("%s reports a load of %s, but has a capacity of only %s; add servers, and raise regions[].capacity. If the load is wrong, correct regions[].load.scale. The number here is smoothed, and at most %v times the capacity",
				region.Name, steer.Amount(*region.Load), steer.Amount(capacity), health.MaxOverload))
		}
	}
	for _, g := range v.Gone {
		if g.Role == "director" && !g.Left && g.Refused == "" && !v.Isolated { // an isolated director has lost all others, although they may work
			st.Warnings = append(st.Warnings, "the other nodes have lost the director "+g.Name+"; if it does not run, start it. If it runs, look at its firewall and its log")
		}
	}
	st.Warnings = append(st.Warnings, refusals(v)...)
	if names := relayedAgents(s.Set.Regions, v, now); names != nil && len(v.Members) > 1 {
		st.Warnings = append(st.Warnings, "these agents do not reach this director, so it gets their reports only from other nodes: "+SomeNames(names)+"; look at its firewall, and at mesh.connect. Their logs say more")
	}
	st.Warnings = append(st.Warnings, differences(node, v)...)
	for _, names := range v.SharedKeys() {
		st.Warnings = append(st.Warnings, strings.Join(names, ", ")+" have the same private key (mesh.identity); give each node a key of its own: nearcast keygen agent")
	}
	if v.Freeze != nil {
		st.Warnings = append(st.Warnings, "health checks change no state: "+v.Freeze.String())
	}
	st.Warnings = append(st.Warnings, serviceWarnings(st.Services)...)
	for _, src := range st.Geo {
		if now.Sub(src.Built) > geoMaxAge {
			st.Warnings = append(st.Warnings, "the geographic database "+src.Name+" is of "+src.Built.Format(time.DateOnly)+", more than a year old")
		}
	}
	return st
}

// overloaded is the part of its capacity above which a region's load gets a warning. A little more than the capacity can be a peak.
const overloaded = 1.2

const namedNodes = 5 // nodes that a warning names

// relayedAfter is how long an agent must be gone before its reports prove that it still runs. It is longer than a lease.
const relayedAfter = 15 * time.Second

// relayedAgents returns the agents that still report, although they are no members for this director.
func relayedAgents(regions []zones.Region, v *view.View, now time.Time) (names []string) {
	reaches := map[view.AgentKey]bool{}
	for _, m := range v.Members {
		reaches[view.AgentKey{Region: m.Region, Name: m.Name}] = true
	}
	for _, g := range v.Gone {
		if now.Sub(g.Since) < relayedAfter || g.Left || g.Refused != "" {
			reaches[view.AgentKey{Region: g.Region, Name: g.Name}] = true
		}
	}
	for _, region := range regions {
		if r := v.Regions[region.Name]; r != nil {
			for _, name := range r.Agents {
				if !reaches[view.AgentKey{Region: region.Name, Name: name}] {
					names = append(names, region.Name+"/"+name)
				}
			}
		}
	}
	return names
}

// refusals warns of nodes that run and are refused, and says what to do.
func refusals(v *view.View) (warnings []string) {
	named := func(why string) string {
		var names []string
		for _, g := range v.Gone {
			if g.Refused == why {
				names = append(names, strings.TrimPrefix(g.Region+"/"+g.Name, "/")+" at "+g.Addr)
			}
		}
		if more := len(names) - namedNodes; more > 0 {
			names = append(names[:namedNodes], fmt.Sprintf("%d more", more))
		}
		return strings.Join(names, ", ")
	}
	if nodes := named(view.OtherGossipKey); nodes != "" && len(v.Members) > 1 {
		warnings = append(warnings, "these nodes run, but probably have another gossip key than this director: "+nodes+"; copy mesh.key_file from this director, and restart them")
	} else if nodes != "" {
		warnings = append(warnings, "this director probably has another gossip key than the other nodes: "+nodes+"; copy mesh.key_file from a node that works, and restart this director")
	}
	if nodes := named(view.UnlistedKey); nodes != "" {
		warnings = append(warnings, "these nodes run, but this director refuses them, because its configuration does not list their public keys: "+nodes+
			`; if they are yours, add the keys to agent_keys of their region, or to mesh.directors. To see the key of a node, run this there, with the file of mesh.identity: nearcast keygen agent --out node.key`)
	}
	if nodes := named(view.NoIdentity); nodes != "" {
		warnings = append(warnings, "these nodes run, but this director refuses them, because they have no key of their own: "+nodes+"; set mesh.identity there, and restart them. If the keys are the same, compare mesh.label")
	}
	return warnings
}

// differences warns of nodes with another configuration. If most other nodes have another one, this director is probably the one to correct.
func differences(node string, v *view.View) (warnings []string) {
	others := 0
	for _, m := range v.Members {
		if m.Role != "director" || m.Name != node {
			others++
		}
	}
	var parts []string
	for _, d := range v.Differences {
		warnings = append(warnings, d.Node+" has another configuration than this director ("+strings.Join(d.Parts, ", ")+"); copy the right files to all nodes. They reload by themselves. If a node refused the new files, its log says why")
		parts = append(parts, d.Parts...)
	}
	if n := len(v.Differences); n > 1 && 2*n > others {
		slices.Sort(parts)
		return []string{fmt.Sprintf("this director has another configuration than %d of %d other nodes (%s); copy their files to this director. It reloads by itself",
			n, others, strings.Join(slices.Compact(parts), ", "))}
	}
	return warnings
}

// leftover returns the orders in force for regions that are not configured.
func leftover(s *steer.Snapshot, v *view.View, now time.Time) []Order {
	all := []Order{}
	for _, name := range slices.Sorted(maps.Keys(v.Regions)) {
		if slices.ContainsFunc(s.Set.Regions, func(r zones.Region) bool { return r.Name == name }) {
			continue
		}
		for _, o := range []*health.Order{v.Regions[name].Order, v.Regions[name].Planned, v.Regions[name].Shed} {
			if o != nil {
				all = append(all, *toOrder(o, s, v, now))
			}
		}
		all = append(all, waitsOf(v.Regions[name], s, v, now)...)
	}
	return all
}

// waitsOf returns the waits of a region that are in force.
func waitsOf(r *view.Region, s *steer.Snapshot, v *view.View, now time.Time) []Order {
	all := []Order{}
	for _, group := range slices.Sorted(maps.Keys(r.Waits)) {
		all = append(all, *toOrder(r.Waits[group], s, v, now))
	}
	return all
}

const namedZones = 3 // zones that a warning names

// unconfirmed returns a warning if the primaries of some zones do not confirm the copies here. It names the copy that expires first. Otherwise it returns "".
func unconfirmed(transferred []dnsserver.TransferredZone, now time.Time) string {
	var first *dnsserver.TransferredZone
	others := 0
	for i, t := range transferred {
		if t.Expires == nil {
			continue
		}
		if others++; first == nil || t.Expires.Before(*first.Expires) {
			first = &transferred[i]
		}
	}
	if first == nil {
		return ""
	}
	text := fmt.Sprintf("no primary confirms %s (%s). Its copy expires in %v, and then clients get SERVFAIL", first.Name, first.Error, first.Expires.Sub(now).Round(time.Second))
	if others--; others > 0 {
		text += fmt.Sprintf(". %d more zones have the same problem, and expire later", others)
	}
	return text + "; see if the primaries run and allow transfers to this director, and if the transfer key is right"
}

// signaturesLeft is the time before the end of a zone's signatures from which operators get a warning. Usual signers renew them earlier, and it lasts over a weekend.
const signaturesLeft = 3 * 24 * time.Hour

// expiring returns a warning if the signatures of some zones end soon. Otherwise it returns "".
func expiring(set *zones.Set, now time.Time) string {
	var names []string
	for _, z := range set.Zones {
		if z.IsSigned() && z.Expires.Sub(now) < signaturesLeft {
			names = append(names, z.Name+" at "+z.Expires.UTC().Format(time.DateTime)+" UTC")
		}
	}
	if names == nil {
		return ""
	}
	return "the signatures of these zones end: " + SomeNames(names) + "; after that, validating resolvers reject their answers. Sign the zone files again, or see why the primaries do not"
}

// unserved returns a warning if this director has no valid copy of some zones. Otherwise it returns "".
func unserved(set *zones.Set, transferred []dnsserver.TransferredZone) string {
	var all []*zones.Zone
	for _, z := range set.Zones {
		if z.Absent != "" {
			all = append(all, z)
		}
	}
	if all == nil {
		return ""
	}
	var parts []string
	for _, z := range all[:min(len(all), namedZones)] {
		why := z.Absent
		if i := slices.IndexFunc(transferred, func(t dnsserver.TransferredZone) bool { return t.Name == z.Name }); i >= 0 && transferred[i].Error != "" {
			why += "; " + transferred[i].Error
		}
		parts = append(parts, fmt.Sprintf("%s (%s)", z.Name, why))
	}
	text := strings.Join(parts, ", ")
	if more := len(all) - namedZones; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return "clients get SERVFAIL for " + text + "; see if the primaries run and allow transfers to this director, and if the transfer key is right"
}

func regionStatus(region zones.Region, whole steer.RegionStatus, s *steer.Snapshot, v *view.View, now time.Time) Region {
	out := Region{
		Name: region.Name, State: whole.State.String(), Cause: whole.Cause, Capacity: region.Capacity, Source: "none", Agents: []string{}, Waits: []Order{},
	}
	r := v.Regions[region.Name]
	if r == nil {
		return out
	}
	switch {
	case len(r.Agents) > 0:
		out.Source = "report"
	case r.Silent:
		out.Source = "other regions"
	case r.OutOfDate:
		out.Source = "disk"
	}
	out.OutOfDate, out.Live, out.Failing = r.OutOfDate, r.Capacity, r.Failing
	out.Order, out.Drained, out.Shed = toOrder(r.Order, s, v, now), r.Drained, toOrder(r.Shed, s, v, now)
	out.Planned = toOrder(r.Planned, s, v, now)
	out.Waits = waitsOf(r, s, v, now)
	switch {
	case out.Order != nil && out.Order.GoneAt != nil:
		out.OldAnswersUntil = out.Order.GoneAt
	case whole.State == steer.Down && !s.AnswersWith(region.Name):
		out.OldAnswersUntil = wall(s.GoneAt(region.Name, time.Time{}, time.Time{}), now)
	}
	out.Agents, out.Overflow, out.GuestOverflow = append(out.Agents, r.Agents...), r.Overflow.Own(), r.Overflow.Guests()
	if r.HasLoad {
		out.Load, out.LoadStale = &r.Load, r.LoadStale
	}
	if !r.Heard.IsZero() {
		age := now.Sub(r.Heard).Seconds()
		out.AgeSeconds = &age
	}
	return out
}

// firstTrouble returns when the first service got a state other than up in a region, as far as that is known.
func firstTrouble(services []steer.ServiceStatus, region string) (since *time.Time) {
	for _, svc := range services {
		for _, r := range svc.Regions {
			if r.Region == region && r.State != steer.Up.String() && r.Since != nil && (since == nil || r.Since.Before(*since)) {
				since = r.Since
			}
		}
	}
	return since
}
