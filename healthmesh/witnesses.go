package healthmesh

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
)

// witnessing is which agents check endpoints of other regions.
type witnessing struct {
	agents  []view.AgentKey                     // that the checks are shared out among
	wanted  []health.EndpointID                 // that this agent checks then
	until   map[health.EndpointID]time.Time     // how long it goes on with others that it checked before
	targets atomic.Pointer[[]health.EndpointID] // of this agent; others read them
	changed chan struct{}                       // has a token when targets changed
}

// witnessMemory is how long an agent that is silent still counts as one that checks other regions. A thief of the gossip key can make a dead agent seem to live, so
// that its region no longer checks some endpoints, but not for longer.
//
// In a mesh of up to 32 nodes, an agent gets all reports every second. In a larger one, it gets some only over push/pulls of others, after several rounds. Memberlist
// makes the rounds longer there.
func witnessMemory(nodes int, lease time.Duration) time.Duration {
	const rounds, scaledFrom = 6, 32
	if nodes <= scaledFrom {
		return 2 * lease
	}
	return time.Duration(1+math.Ceil(math.Log2(float64(nodes)/scaledFrom))) * rounds * syncInterval
}

// handOver is how long an agent goes on with checks after another one took them over. The other one needs time for its first results.
const handOver = 10 * time.Second

// assignWitnesses computes which endpoints of other regions this agent checks, if the agents changed. Only members with a valid report take part. The report
// may be minutes old: in a large mesh, agents seldom get reports of other agents, and memberlist finds the dead.
func (c *eventLoop) assignWitnesses() {
	if c.o.Role != roleAgent {
		return
	}
	now := time.Now()
	since := now.Add(-witnessMemory(len(c.membership.nodes), c.o.Config.Lease))
	var known []view.AgentKey
	if c.o.Config.Listen == NoGossip { // it has no members, but it gets all reports from the directors
		known, since = c.reports.table.AgentKeys(), now.Add(-c.o.Config.Lease-3*c.reportsPause())
	}
	for _, n := range c.membership.nodes {
		m := member(n)
		known = append(known, view.AgentKey{Region: m.Region, Name: m.Name})
	}
	self := view.AgentKey{Region: c.o.Region, Name: c.o.Name}
	heard := []view.AgentKey{self}
	for _, key := range known {
		if key != self && c.reports.table.HasAgent(key, since) {
			heard = append(heard, key)
		}
	}
	slices.SortFunc(heard, func(a, b view.AgentKey) int {
		return cmp.Or(cmp.Compare(a.Region, b.Region), cmp.Compare(a.Name, b.Name))
	})
	w := &c.witnesses
	if !slices.Equal(heard, w.agents) {
		for _, id := range w.wanted {
			w.until[id] = now.Add(handOver)
		}
		w.agents, w.wanted = heard, c.plan.Load().WitnessTargets(self, heard)
	} else if len(w.until) == 0 {
		return
	}
	for _, id := range w.wanted {
		delete(w.until, id)
	}
	maps.DeleteFunc(w.until, func(_ health.EndpointID, end time.Time) bool { return !now.Before(end) })
	targets := slices.Concat(w.wanted, slices.Sorted(maps.Keys(w.until)))
	if before := w.targets.Load(); before == nil || !slices.Equal(*before, targets) {
		w.targets.Store(&targets)
		poke(w.changed)
	}
}
