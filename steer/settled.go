package steer

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// Full regions pass clients on, step by step, until all loads have settled (healthmesh/overflow). Forecasts do not wait for that: settle computes the end at once.

const (
	settleRounds = 200   // enough for a chain of 64 regions, in which each one passes clients on to the next one
	settled      = 0.001 // a smaller change of an overflow is none
)

// A cohort is a part of a service's clients. All of them can get the same regions, in the same order.
type cohort struct {
	load   float64
	usual  uint16         // the member that they get if all regions work
	groups [][]candidate  // the nearest one first
	set    int            // position of all of their regions in balance.sets
	byFree *zones.Service // the service, if free capacity decides how its regions share the clients; otherwise nil
}

// A candidate is a region that a cohort can get.
type candidate struct {
	region  int
	weight  float64
	allowed float64 // see memberState
	member  uint16  // position in Service.Members
	guests  bool    // the clients prefer another region
	keeps   bool    // the region passes on no clients of this service
}

// A balance is the load of all regions, by position in Set.Regions.
type balance struct {
	regions  []zones.Region
	cohorts  []cohort
	sets     [][]int // of regions that the same clients can get
	overflow []health.Overflow
	fixed    []float64 // the load of clients that are in no cohort
	load     []float64
	free     []float64 // the part of the capacity that agents report as free; nil: clients of least-load stay in their usual region
}

func newBalance(regions []zones.Region) *balance {
	return &balance{regions: regions, overflow: make([]health.Overflow, len(regions)), fixed: make([]float64, len(regions)), load: make([]float64, len(regions))}
}

// usualRegions returns the regions that clients get if all regions work, by ranking: the part of the clients that gets each one, by position in Service.Members.
func usualRegions(svc *zones.Service, r *ranked, states []memberState) []map[uint16]float64 {
	all := make([]map[uint16]float64, len(r.rankings))
	for i, ranking := range r.rankings {
		nearest, sum := choose(svc, ranking, states, familyOf(svc, MainType(svc))).nearest(), 0.0
		for _, j := range nearest {
			sum += usualWeight(svc, j)
		}
		all[i] = make(map[uint16]float64, len(nearest))
		for _, j := range nearest {
			all[i][j] = usualWeight(svc, j) / sum
		}
	}
	return all
}

// add adds the clients of some rankings of a service. loads returns the load of those clients of a ranking that usually get a region. Only members with an overflow in
// states can pass on clients.
func (b *balance) add(svc *zones.Service, r *ranked, rankings []int, states []memberState, usual []map[uint16]float64, loads func(ranking int, usual uint16) float64) {
	type key struct {
		groups    string
		displaced bool
		rule      int
		usual     uint16
	}
	f, known, sets := familyOf(svc, MainType(svc)), map[key]int{}, map[int]int{} // the sets by rule, because only rules exclude regions
	for _, i := range rankings {
		ranking := r.rankings[i]
		g := choose(svc, ranking, states, f)
		groups := g.sort()
		for _, j := range slices.Sorted(maps.Keys(usual[i])) {
			load := loads(i, j)
			if load == 0 || g.lastResort != nil {
				continue
			}
			k := key{groups, g.displaced, ranking.Rule, j}
			at, ok := known[k]
			if !ok {
				if _, ok := sets[ranking.Rule]; !ok {
					sets[ranking.Rule] = len(b.sets)
					b.sets = append(b.sets, surroundingsOf(svc, ranking, states, f))
				}
				at, known[k] = len(b.cohorts), len(b.cohorts)
				c := cohort{usual: j, groups: candidates(svc, g, states, j), set: sets[ranking.Rule]}
				if b.free != nil && NeedsLoad(svc) {
					c.groups, c.byFree = candidates(svc, g, states, LastResort), svc // no region comes first
				}
				b.cohorts = append(b.cohorts, c)
			}
			b.cohorts[at].load += load
		}
	}
}

// surroundingsOf returns the regions that the clients of a ranking can get.
func surroundingsOf(svc *zones.Service, r geo.Ranking, states []memberState, f family) (regions []int) {
	tier, failOpen := tierOf(r.Order, states, f)
	for _, j := range r.Order {
		if failOpen || states[j].state[f] == tier && states[j].allowed > 0 {
			regions = append(regions, svc.Members[j].Region)
		}
	}
	return regions
}

// candidates returns the regions of priority groups for clients that usually get one of them: this one first, because they go to the others only if it refuses them.
func candidates(svc *zones.Service, g priorityGroups, states []memberState, usual uint16) (groups [][]candidate) {
	all := make([]candidate, 0, len(g.members)) // one allocation: prove calls this millions of times
	groups = make([][]candidate, 0, len(g.ends)+1)
	lo := 0
	for _, hi := range g.ends {
		for _, isUsual := range [...]bool{true, false} {
			begin := len(all)
			for _, j := range g.members[lo:hi] {
				if (j == usual) != isUsual {
					continue
				}
				s := &states[j]
				c := candidate{region: svc.Members[j].Region, member: j, weight: usualWeight(svc, j), allowed: s.allowed, guests: g.areGuests(lo), keeps: s.overflow == 0}
				if g.failOpen {
					c.allowed, c.keeps = 1, true
				}
				all = append(all, c)
			}
			if len(all) > begin {
				groups = append(groups, all[begin:])
			}
		}
		lo = hi
	}
	return groups
}

// spread calls f for each region that gets a part of a cohort. forced says that the region could not refuse it.
func (b *balance) spread(c *cohort, f func(to *candidate, load float64, forced bool)) {
	left, parts := c.load, make([]float64, 0, 8) // on the stack; few groups are larger
	for _, group := range c.groups {
		refused, sum := 1.0, 0.0
		parts = parts[:0]
		for i := range group {
			accepted := b.accepted(&group[i])
			refused *= 1 - accepted
			parts = append(parts, accepted*group[i].weight)
			sum += parts[i]
		}
		for i, part := range parts {
			if part > 0 {
				f(&group[i], left*(1-refused)*part/sum, false)
			}
		}
		if left *= refused; left == 0 {
			return
		}
	}
	sum := 0.0
	for _, to := range c.groups[0] {
		sum += to.weight
	}
	for i := range c.groups[0] { // all regions refuse these clients, and they need an answer
		f(&c.groups[0][i], left*c.groups[0][i].weight/sum, true)
	}
}

func (b *balance) accepted(c *candidate) float64 { return c.allowed * b.kept(c) }

// kept returns the part of a cohort that a region does not pass on. It is never quite 0, so that settle can still compute how many clients ask for the region.
func (b *balance) kept(c *candidate) float64 {
	const nearlyNone = 1e-9
	switch {
	case c.keeps:
		return 1
	case c.guests:
		return max(1-b.overflow[c.region].Guests(), nearlyNone)
	}
	return 1 - b.overflow[c.region].Own()
}

// settle lets full regions pass on clients until nothing changes any more.
func (b *balance) settle() {
	n := len(b.regions)
	levels := make([]float64, len(b.sets)) // the load of the regions of each set, divided by their capacity
	for round := range settleRounds {
		movable, level := make([]health.Movable, n), make([]float64, n)
		copy(b.load, b.fixed)
		for i := range b.cohorts {
			c := &b.cohorts[i]
			b.spread(c, func(to *candidate, load float64, forced bool) {
				if b.load[to.region] += load; forced || to.keeps {
					return
				}
				all := load / b.kept(to) // if the region passed on no clients
				if to.guests {
					movable[to.region].Guests += all
				} else {
					movable[to.region].Own += all
				}
				level[to.region] += all * levels[c.set]
			})
		}
		for i, set := range b.sets {
			levels[i] = b.levelOf(set)
		}
		if round == 0 {
			continue // the levels were not known yet
		}
		changed := b.followFree()
		for i, r := range b.regions {
			m, was := movable[i], b.overflow[i]
			room := r.Capacity
			if all := m.Guests + m.Own; all > 0 {
				room *= health.AllowedUse(r.TargetLoad, level[i]/all)
			}
			b.overflow[i] = m.ToPassOn(m.PassedOn(was) + b.load[i] - room)
			changed = max(changed, math.Abs(float64(b.overflow[i]-was)))
		}
		if changed < settled {
			return
		}
	}
}

// followFree moves the free parts towards what the loads leave, as agents do, and gives the cohorts their new weights. It returns the largest difference that was left.
func (b *balance) followFree() (differs float64) {
	for i, was := range b.free {
		if r := b.regions[i]; r.ReadsLoad {
			part := health.FreePart(b.load[i], r.Capacity)
			b.free[i], differs = was+min(part, was)/2*(part-was), max(differs, math.Abs(part-was))
		}
	}
	for _, c := range b.cohorts {
		if c.byFree == nil {
			continue
		}
		free := make([]float64, len(c.byFree.Members))
		for j, m := range c.byFree.Members {
			free[j] = b.free[m.Region]
		}
		nearTheMiddle(free)
		for _, group := range c.groups {
			for i, to := range group {
				group[i].weight = usualWeight(c.byFree, to.member) * free[to.member]
			}
		}
	}
	return differs
}

func (b *balance) levelOf(set []int) float64 {
	uses, capacities := make([]float64, len(set)), make([]float64, len(set))
	for i, region := range set {
		capacities[i] = b.regions[region].Capacity
		uses[i] = b.load[region] / capacities[i]
	}
	return levelOf(uses, capacities)
}

// passingOn returns a view in which each region that can pass on clients does so. So choose also returns the regions that get them.
func passingOn(regions []zones.Region, v *view.View) *view.View {
	passing := &view.View{Regions: make(map[string]*view.Region, len(v.Regions))}
	for _, r := range regions {
		if was := v.Regions[r.Name]; was != nil {
			region := *was
			if r.PassesOn {
				region.Overflow = health.MaxOverflow
			}
			passing.Regions[r.Name] = &region
		}
	}
	return passing
}

// settleLoads puts into a view what full regions do in the end. It begins with the loads that regions would have if all of them worked and kept their clients. These are parts of
// the capacity, by name. The other regions have none. It assumes that each service has the same number of clients.
func (r *Rankings) settleLoads(v *view.View, loads map[string]float64) {
	type crowd struct {
		svc      *zones.Service
		services float64   // how many services have the same clients and regions
		people   []float64 // by ranking
		usual    []map[uint16]float64
	}
	normal, now := allStates(r.Set, Assume(r.Set, Assumption{})), allStates(r.Set, passingOn(r.Set.Regions, v))
	crowds, known := []*crowd{}, map[string]*crowd{}
	for i, svc := range r.Set.Services {
		key := trafficKey(svc, now[i])
		if known[key] == nil {
			c := &crowd{svc: svc, people: []float64{1}, usual: usualRegions(svc, &r.services[i], normal[i])}
			if network := r.services[i].network; network != nil {
				c.people = network.People()
			}
			crowds, known[key] = append(crowds, c), c
		}
		known[key].services++
	}
	people := make([]float64, len(r.Set.Regions)) // that usually get the region
	for _, c := range crowds {
		for i, usual := range c.usual {
			for j, part := range usual {
				people[c.svc.Members[j].Region] += c.services * c.people[i] * part
			}
		}
	}
	b := newBalance(r.Set.Regions)
	if slices.ContainsFunc(r.Set.Services, NeedsLoad) {
		b.free = slices.Repeat([]float64{1}, len(r.Set.Regions))
	}
	for _, c := range crowds {
		b.add(c.svc, &r.services[c.svc.Index], r.services[c.svc.Index].all(), now[c.svc.Index], c.usual, func(ranking int, usual uint16) float64 {
			n, region := c.services*c.people[ranking]*c.usual[ranking][usual], c.svc.Members[usual].Region
			if n == 0 {
				return 0
			}
			return n / people[region] * loads[r.Set.Regions[region].Name] * r.Set.Regions[region].Capacity
		})
	}
	b.settle()
	for i, region := range r.Set.Regions {
		at := v.Regions[region.Name]
		at.Load, at.HasLoad, at.Overflow = b.load[i], true, b.overflow[i]
		if b.free != nil {
			at.Free = b.free[i]
		}
	}
}

// trafficKey returns a key for all that decides which region a client of a service gets.
func trafficKey(svc *zones.Service, states []memberState) string {
	states = slices.Clone(states)
	for j := range states {
		states[j].ttl = 0
	}
	lasts := []bool{svc.LastResort != nil}
	for _, r := range svc.Rules {
		lasts = append(lasts, r.LastResort != nil)
	}
	return fmt.Sprintln(sameRanking(svc), MainType(svc), svc.Answers, states, lasts)
}
