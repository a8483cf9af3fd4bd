package steer

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// leastClients is how many clients a sample needs. With fewer ones, a region could seem to have no clients at all, or all of them.
const leastClients = 100

// A DemandMeter computes the demand for each region, again and again. The zero DemandMeter is ready for use by one goroutine.
type DemandMeter struct {
	last    *Snapshot // of the last result
	at      time.Time
	weights clientWeights
}

// Demands returns the demand for each region, by name. It chooses regions for the clients of the last minutes again, so a change of the answers has an effect at
// once. It also does this with the snapshot of the last result. So agents can see if the answers changed, or only the queries. It returns nil if too few clients asked.
func (m *DemandMeter) Demands(s *Snapshot, v *view.View, now time.Time) map[string]health.Demand {
	if s.answerTimes == nil {
		return nil
	}
	regions := s.Set.Regions
	c := census{Snapshot: s, before: s, view: v, now: now, weights: m.weights, demands: make([]health.Demand, len(regions)), known: map[placeKey]surroundings{}}
	if m.last != nil && m.last.Set == s.Set {
		c.before = m.last
	}
	s.answerTimes.clients.each(s.answerTimes.tick(now), func(service int, client netip.Addr, _ int64) { c.count(s.Set.Services[service], client) })
	if c.clients < leastClients {
		return nil
	}
	uses, capacities := make([]float64, len(regions)), make([]float64, len(regions))
	for i, region := range regions {
		uses[i], capacities[i] = useOf(v, region)
	}
	all, total := make(map[string]health.Demand, len(regions)), believedLoad(uses, capacities)
	for i, d := range c.demands {
		if movable := d.Guests + d.Own; movable > 0 {
			d.Level /= movable
		}
		for _, part := range []*float64{&d.Share, &d.Before, &d.Guests, &d.Own} {
			*part = min(*part/c.weight, 1) // sums of fractions can be a little too large
		}
		if r := v.Regions[regions[i].Name]; r != nil {
			d.Passed = r.Overflow
		}
		d.Total = total
		all[regions[i].Name] = d
	}
	m.last, m.at, m.weights = s, now, m.weights.corrected(v, all, now.Sub(m.at))
	return all
}

// A census adds up demands.
type census struct {
	*Snapshot
	before  *Snapshot
	weights clientWeights
	view    *view.View
	now     time.Time

	clients int             // counted so far
	weight  float64         // of these clients together
	demands []health.Demand // by position in Set.Regions, as sums of weights. Level is a sum over the movable clients
	known   map[placeKey]surroundings
}

// A placeKey stands for all clients of a service with the same order of regions.
type placeKey struct {
	service int
	ranking uint32
}

// surroundings are the regions that some clients can get.
type surroundings struct {
	regions   int
	preferred []uint16
	weight    float64 // of each of these clients
	level     float64 // see health.Demand
}

// count adds one client of a service.
func (c *census) count(svc *zones.Service, client netip.Addr) {
	f := familyOf(svc, MainType(svc))
	around := c.surroundings(svc, client, f)
	network, _ := shareNetwork(client)
	c.clients++
	c.weight += around.weight
	if ch, _ := c.before.answers[svc.Index][f].lookup(client); ch.lastResort == nil {
		p := ch.pickAgain(network, svc.Answers, c.now)
		for _, j := range p.Members[:p.N] {
			c.demands[svc.Members[j].Region].Before += around.weight / float64(p.N)
		}
	}
	ch, _ := c.answers[svc.Index][f].lookup(client)
	if ch.lastResort != nil {
		return
	}
	p := ch.pickAgain(network, svc.Answers, c.now)
	for _, j := range p.Members[:p.N] {
		c.demands[svc.Members[j].Region].Share += around.weight / float64(p.N)
	}
	if ch.failOpen || around.regions == 1 || !passesOn(svc) {
		return
	}
	for i, j := range ch.members {
		q := p // the pick if this member were not full
		if b := &c.members[svc.Index][j]; b.overflow > 0 && ch.options[i].refuses(network) {
			q = ch.with(i, b.allowed).pickAgain(network, svc.Answers, c.now)
		}
		if !slices.Contains(q.Members[:q.N], j) {
			continue
		}
		d, part := &c.demands[svc.Members[j].Region], around.weight/float64(q.N)
		d.Level += part * around.level
		if slices.Contains(around.preferred, j) {
			d.Own += part
		} else {
			d.Guests += part
		}
	}
}

// pickAgain does what Pick does for a choice.
func (ch *choice) pickAgain(network uint64, n int, now time.Time) (p Pick) {
	if len(ch.members) == 1 {
		ch.add(&p, 0)
	} else {
		ch.pick(&p, network, n, now)
	}
	return p
}

// with returns the choice as it would be if one member accepted another part of its networks.
func (ch *choice) with(at int, admit float64) *choice {
	changed := *ch
	changed.options = slices.Clone(ch.options)
	changed.options[at].admit = admit
	return &changed
}

// surroundings returns the regions that a client of a service can get.
func (c *census) surroundings(svc *zones.Service, client netip.Addr, f family) surroundings {
	r, key := &c.Rankings.services[svc.Index], placeKey{service: svc.Index}
	if r.network != nil {
		key.ranking, _ = r.network.Whole.Lookup(client)
	}
	if known, ok := c.known[key]; ok {
		return known
	}
	s := surroundings{preferred: preferred(r.rankings[key.ranking])}
	for _, j := range s.preferred {
		s.weight += c.weights.of(c.regionName(svc, j)) / float64(len(s.preferred))
	}
	var uses, capacities []float64
	tier, failOpen := tierOf(r.rankings[key.ranking].Order, c.members[svc.Index], f)
	for _, j := range r.rankings[key.ranking].Order {
		b := &c.members[svc.Index][j]
		if !failOpen && b.state[f] != tier || b.allowed == 0 {
			continue
		}
		region := c.Set.Regions[svc.Members[j].Region]
		use, capacity := useOf(c.view, region)
		// A thief of one region's key can claim its max_capacity. This must not make his region count more than all others.
		uses, capacities = append(uses, use), append(capacities, min(capacity, region.Capacity))
	}
	if s.regions = len(uses); s.regions > 0 {
		s.level = levelOf(uses, capacities)
	}
	c.known[key] = s
	return s
}

// useOf returns the load that a region will have when all clients have followed the answers, as a part of its capacity, and this capacity. A region without
// regions[].load counts as free. If agents can neither read nor estimate the load, the region counts as full.
func useOf(v *view.View, region zones.Region) (use, capacity float64) {
	r := v.Regions[region.Name]
	if r == nil {
		return 0, region.Capacity
	}
	capacity = region.Capacity * liveShare(r.Capacity, region)
	if region.ReadsLoad && !r.HasLoad && r.Expected == 0 {
		return region.TargetLoad, capacity
	}
	return cmp.Or(r.Expected, r.Load) / capacity, capacity
}

// maxUneven is how much higher the level can be than the use of the emptiest region. So a thief of one region's key cannot report a high load, and make full regions
// keep their clients while another one has room.
const maxUneven = 0.15

// levelOf returns the load of some regions, as a part of their capacity.
func levelOf(uses, capacities []float64) float64 {
	load, capacity := 0.0, 0.0
	for i, use := range uses {
		load, capacity = load+use*capacities[i], capacity+capacities[i]
	}
	if capacity == 0 {
		return 0
	}
	return min(load/capacity, slices.Min(uses)+maxUneven)
}

// believedLoad returns the load of some regions. The highest load counts only as much as the second highest. Otherwise, a thief of one
// region's key could report a high load, and the other regions would get more clients than they can serve.
func believedLoad(uses, capacities []float64) (load float64) {
	if len(uses) < 2 {
		return 0
	}
	second := slices.Sorted(slices.Values(uses))[len(uses)-2]
	for i, use := range uses {
		load += min(use, second) * capacities[i]
	}
	return load
}
