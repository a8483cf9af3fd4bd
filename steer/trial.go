package steer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/zones"
)

// A loss is what a trial assumes.
type loss struct {
	regions []string               // their names
	gone    map[string]string      // the region of each address and host name that no longer works
	states  [][]memberState        // by Service.Index
	passing func() [][]memberState // the same if all regions that can pass on clients do so
}

// A trial collects what losses of regions do to one service.
type trial struct {
	*ranked
	svc      *zones.Service
	regions  []zones.Region
	families []family  // of the service's endpoints
	people   []float64 // by ranking: part of the world's people
	late     map[int][]lateRule
	detours  map[int][]detour
	normal   []outcome            // by ranking: without a loss
	usual    []map[uint16]float64 // see usualRegions
	users    [][]int              // by member: the rankings whose clients get it without a loss
	alone    *workload            // the load if this service causes all of it

	affected []int     // the rankings whose clients got a member that the last loss changes
	after    []outcome // same positions: after the last loss

	problems findings
	worst    [2]Worst // of one lost region, and of two
}

// An outcome is what the clients of one ranking get.
type outcome struct {
	priorityGroups                   // for the first family
	served         [families]float64 // the part of the clients that get an address that works
	shares         []float64         // by member: the part of the clients that get it, and an address of the first family that works
}

// cutOff tells if no client gets an address that works.
func (o *outcome) cutOff() bool { return o.served == [families]float64{} }

func (r *Rankings) newTrial(svc *zones.Service, owners map[string]string, normal *loss, load float64) *trial {
	t := &trial{
		ranked: &r.services[svc.Index], svc: svc, regions: r.Set.Regions, people: []float64{1},
		families: slices.DeleteFunc(asked(svc), func(f family) bool { return !provides(svc, f) }),
		users:    make([][]int, len(svc.Members)), problems: findings{},
	}
	if t.network != nil {
		t.people = t.network.People()
		late, unused := lateRules(svc, t.ranked)
		for _, i := range unused {
			t.problems.reporter(t, normal, 1)(0, Problem{Kind: unusedRule, subject: t.ruleText(i), Text: t.ruleText(i) + ", but no client matches it",
				Remedy: `correct the rule. "nearcast geo lookup" shows the names for an address`})
		}
		t.late, t.detours = late, r.detours(svc, owners)
	}
	t.usual = usualRegions(svc, t.ranked, normal.states[svc.Index])
	working := t.working(normal)
	for i := range t.rankings {
		o := t.outcome(i, normal, working)
		t.normal = append(t.normal, o)
		if o.lastResort == nil {
			for _, j := range o.nearest() {
				t.users[j] = append(t.users[j], i)
			}
		}
	}
	t.alone = newWorkload(t.regions, load, t)
	return t
}

// outcome says what the clients of a ranking get after a loss. working is the result of t.working.
func (t *trial) outcome(ranking int, l *loss, working [][families]bool) outcome {
	o := outcome{shares: make([]float64, len(t.svc.Members))}
	states := l.states[t.svc.Index]
	for n, f := range t.families {
		g := choose(t.svc, t.rankings[ranking], states, f)
		if n == 0 {
			o.priorityGroups = g
		}
		if g.lastResort != nil {
			for _, e := range endpoints(*g.lastResort) {
				if e.family == f && l.gone[e.name] == "" {
					o.served[f] = 1
				}
			}
			continue
		}
		sum := 0.0
		for _, j := range g.nearest() {
			sum += usualWeight(t.svc, j)
		}
		for _, j := range g.nearest() {
			if !working[j][f] {
				continue
			}
			share := usualWeight(t.svc, j) / sum
			o.served[f] += share
			if n == 0 {
				o.shares[j] = share
			}
		}
	}
	return o
}

// working tells, by member, for which families it has an address that works.
func (t *trial) working(l *loss) [][families]bool {
	all := make([][families]bool, len(t.svc.Members))
	for j, m := range t.svc.Members {
		for i, e := range endpoints(m) {
			if l.states[t.svc.Index][j].endpoints[i] == health.Up {
				all[j][e.family] = true
			}
		}
	}
	return all
}

// lose notes what a loss does.
func (t *trial) lose(l *loss) {
	found := findings{}
	report := found.reporter(t, l, 1)
	worst := Worst{Lost: l.regions}
	t.affected, t.after = t.affectedBy(l), nil
	working := t.working(l)
	for _, i := range t.affected {
		o := t.outcome(i, l, working)
		t.after = append(t.after, o)
		if o.cutOff() {
			worst.CutOff += t.people[i]
		}
		if p := t.unserved(i, &o, l); p.Kind != "" {
			report(t.people[i], p)
		}
		t.fences(i, &o, report)
	}
	loads := t.alone.lose(l, found)
	for j, m := range t.svc.Members {
		if use := loads[m.Region] / m.Weight; use > worst.Load+rounding {
			worst.Load, worst.Fullest = use, t.regionName(uint16(j))
		}
	}
	t.problems.merge(found)
	if n := len(l.regions); n > 0 && t.hasAll(l.regions) && (t.worst[n-1].Lost == nil || worst.isWorseThan(&t.worst[n-1])) {
		t.worst[n-1] = worst
	}
}

// hasAll tells if the service has all of some regions.
func (t *trial) hasAll(regions []string) bool {
	return !slices.ContainsFunc(regions, func(r string) bool {
		return !slices.ContainsFunc(t.svc.Members, func(m zones.Member) bool { return t.regions[m.Region].Name == r })
	})
}

// affectedBy lists the rankings whose clients got a member that a loss changes. Without a loss, it lists all.
func (t *trial) affectedBy(l *loss) (all []int) {
	if l.regions == nil {
		return t.all()
	}
	for j, users := range t.users {
		b := &l.states[t.svc.Index][j]
		if slices.ContainsFunc(t.families, func(f family) bool { return b.state[f] != Up }) || slices.Contains(b.endpoints[:], health.Unreachable) {
			all = append(all, users...)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// unserved returns the problem of clients who get no address that works. It has no kind if they get one, or if all of their regions are lost, and these
// are more than one.
func (t *trial) unserved(ranking int, o *outcome, l *loss) Problem {
	r := t.rankings[ranking]
	if !o.cutOff() {
		before := t.normal[ranking].served
		if l.regions == nil {
			before = [families]float64{1, 1, 1}
		}
		for _, f := range t.families {
			if o.served[f] < before[f]-rounding {
				return t.withoutFamily(o, f)
			}
		}
		return Problem{}
	}
	because := func(subject, reason, remedy string) Problem {
		return Problem{Kind: noAddress, subject: subject, Text: "clients get no address that works, because " + reason, Remedy: remedy}
	}
	if o.lastResort != nil {
		for _, e := range o.lastResort.Endpoints() {
			if region := l.gone[e]; region != "" {
				return because("last_resort "+region, "the last_resort is in "+region, "use an address outside of the regions")
			}
		}
		return t.withoutFamily(o, t.families[0])
	}
	for _, j := range r.Order {
		name := t.regionName(j)
		if slices.Contains(l.regions, name) {
			continue
		}
		for _, e := range t.svc.Members[j].Endpoints() {
			if other := l.gone[e]; other != "" {
				a, b := min(name, other), max(name, other)
				return because(a+" "+b+" "+e, fmt.Sprintf("%s and %s both have the address %s", a, b, e), "give each region its own address, unless this is an anycast address")
			}
		}
	}
	switch {
	case len(l.regions) != 1:
		return Problem{}
	case r.Rule >= 0 && t.svc.Rules[r.Rule].Only:
		return because(t.ruleText(r.Rule), t.ruleText(r.Rule), "add another region or a last_resort to the rule")
	}
	return because("", "it is the only region", "add another region, or a last_resort")
}

// withoutFamily returns the problem of clients who get no address of one family, although they get one of another.
func (t *trial) withoutFamily(o *outcome, f family) Problem {
	name, p := "IPv4", Problem{Kind: noIPv4}
	if f == ipv6 {
		name, p.Kind = "IPv6", noIPv6
	}
	var lacking []string
	if o.lastResort == nil {
		for _, j := range o.nearest() {
			if !has(t.svc.Members[j], f) {
				lacking = append(lacking, t.regionName(j))
			}
		}
	} else {
		lacking = []string{"the last_resort"}
	}
	if lacking == nil {
		p.Text, p.Remedy = fmt.Sprintf("clients with %s alone get no address that works", name), "check the "+name+" addresses of the regions"
		return p
	}
	p.subject = strings.Join(lacking, " and ")
	p.Text, p.Remedy = fmt.Sprintf("clients with %s alone get no address, because %s has none", name, p.subject), fmt.Sprintf("add an %s address to %s", name, p.subject)
	return p
}

func (t *trial) regionName(j uint16) string { return t.regions[t.svc.Members[j].Region].Name }

// ruleText names a rule, counted from 1, and its regions.
func (t *trial) ruleText(i int) string {
	var names []string
	for _, j := range slices.Concat(t.svc.Rules[i].Groups...) {
		names = append(names, t.regionName(j))
	}
	return fmt.Sprintf("rule %d (%s) allows only %s", i+1, &t.svc.Rules[i].Clients, strings.Join(names, " and "))
}
