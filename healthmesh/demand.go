package healthmesh

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// Directors tell the agents of each region how many clients the region has, and how many it would have without a limit. So the agents can decide how many of them a full region
// passes on.
const (
	// DemandPause is the longest time between two messages to an agent.
	DemandPause = 10 * time.Second
	demandAge   = 3*DemandPause + 5*time.Second // three messages may be lost
)

// demands are the state of the messages about demand, at a director that sends them and at an agent that gets them.
type demands struct {
	number uint64                // of the last message of this director
	told   map[string]toldDemand // the last message of each director
	moved  float64               // see health.Demand: of an agent
	saved  health.Overflow       // from the state file; it never changes
}

// A toldDemand is the last message of a director.
type toldDemand struct {
	wire.Demand
	at time.Time
}

// A ratedDemand is the demand for each region at this director, with the number of its queries.
type ratedDemand struct {
	queries float64 // in a second
	regions map[string]health.Demand
}

// TellDemand tells the agents of each region the demand for it, and how many queries this director gets in a second. Only for directors, and for one goroutine at a
// time. It never blocks. It sets Moved in regions.
func (m *Mesh) TellDemand(queries float64, regions map[string]health.Demand) {
	for name, d := range regions {
		m.moved[name] += d.Share - d.Before
		d.Moved = m.moved[name]
		regions[name] = d
	}
	m.loop.requests.demand.Store(&ratedDemand{queries, regions})
	poke(m.loop.requests.newDemand)
}

// Demand returns the demand for this agent's region. ok is false if no director has told it lately.
func (m *Mesh) Demand() (d health.Demand, ok bool) {
	told := m.loop.published.demand.Load()
	if told == nil || time.Since(told.at) >= demandAge {
		return d, false
	}
	return told.Demand.Demand, true
}

// SavedOverflow returns which clients this agent's region passed on when the agent's last process ended.
func (m *Mesh) SavedOverflow() health.Overflow { return m.loop.demands.saved }

// sendDemand sends the demand for each region to its agents.
func (c *eventLoop) sendDemand() {
	latest := c.requests.demand.Swap(nil)
	if latest == nil {
		return
	}
	c.demands.number = max(c.demands.number+1, c.own.number.Incarnation+uint64(time.Since(c.own.born).Milliseconds()))
	encoded := make(map[string][]byte, len(latest.regions))
	sendTo := func(agent string, send func([]byte) error) {
		region := regionOf(agent)
		demand, ok := latest.regions[region]
		if !ok {
			return
		}
		if encoded[region] == nil {
			encoded[region] = wire.EncodeDemand(&wire.Demand{Director: c.o.Name, Region: region, Life: c.own.number.Incarnation, Number: c.demands.number, Queries: latest.queries, Demand: demand}, c.o.Identity)
		}
		if err := send(encoded[region]); err != nil {
			c.o.Log.Debug("packet to an agent not sent", "agent", agent, "error", err) // the next one comes soon
		}
	}
	for _, n := range c.agents() {
		sendTo(n.Name, func(m []byte) error { return c.packets.send(n, m) })
	}
	for _, t := range c.tunnels.all() {
		sendTo(t.name, t.send)
	}
}

// agents returns the agents among the members, and some that were lost within sendAnyway. A thief of the gossip key can say that agents are dead, although they still report.
func (c *eventLoop) agents() []memberlist.Node {
	all := slices.DeleteFunc(slices.Clone(c.membership.nodes), func(n memberlist.Node) bool { return regionOf(n.Name) == "" })
	lost := 0
	for _, p := range c.membership.peers {
		if n, ok := p.node(); ok && !p.isAmong(c.membership.nodes) && p.Region != "" && !p.Left && time.Since(p.Seen) < sendAnyway && lost < maxDirect {
			lost++
			all = append(all, n)
		}
	}
	return all
}

// applyDemand takes a director's message to the agents of this node's region.
func (c *eventLoop) applyDemand(d *wire.SignedDemand, by sender, now time.Time) {
	if d == nil || c.o.Role != roleAgent || d.Region != c.o.Region || d.Number <= c.demands.told[d.Director].Number {
		return
	}
	if !c.limits.count(by, 1, c.plan.Load().VerifyDirector(wire.ContextDemand, d.Body, d.Signature)) {
		c.rejected.add(notGenuine, "demand refused: not signed by a key that the configuration lists for directors", "director", d.Director)
		return
	}
	if c.gossip.gated && by.group != ofDirectors {
		// Anybody with the gossip key can repeat what a director said before it was stopped. Only the proof in a packet is new each time.
		c.limits.count(by, 1, false)
		c.rejected.add(outOfDate, "demand refused: its packet does not prove that a director sends it now", "director", d.Director)
		return
	}
	told := c.demands.told
	maps.DeleteFunc(told, func(_ string, o toldDemand) bool { return now.Sub(o.at) >= demandAge })
	if was, known := told[d.Director]; known || len(told) < maxDirect {
		moved := d.Share - d.Before
		if known && was.Life == d.Life {
			moved = d.Moved - was.Moved // messages between the two may be lost
		}
		told[d.Director] = toldDemand{d.Demand, now}
		c.demands.moved += c.demands.partOf(told[d.Director]) * moved
	}
	c.published.demand.Store(c.demands.sum(now))
}

// partOf returns the weight of a director: its part of all queries.
func (s *demands) partOf(d toldDemand) float64 {
	queries := 0.0
	for _, o := range s.told {
		queries += o.Queries
	}
	if queries == 0 {
		return 1 / float64(len(s.told))
	}
	return d.Queries / queries
}

// sum returns the demand at all directors.
func (s *demands) sum(now time.Time) *toldDemand {
	all := &toldDemand{at: now}
	all.Moved = s.moved
	for _, d := range s.told {
		part := s.partOf(d)
		all.Share += part * d.Share
		all.Guests += part * d.Guests
		all.Own += part * d.Own
		all.Passed += health.Overflow(part) * d.Passed
		all.Total += part * d.Total
		all.Level += part * d.Level
	}
	return all
}
