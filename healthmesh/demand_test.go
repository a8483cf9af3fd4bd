package healthmesh

import (
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// Two directors tell an agent the demand for its region. The one with more queries counts more. Nobody else can tell it, and old messages do not count.
func Test_agents_get_the_demand_for_their_region(t *testing.T) {
	t.Parallel()
	x, d1, d2, b, _ := lockedMesh(t)
	if _, ok := b.Demand(); ok {
		t.Fatal("the agent knows a demand that nobody told")
	}
	tell := func(d *node, queries, share float64) {
		d.TellDemand(queries, map[string]health.Demand{"a": {Share: 0.9}, "b": {Share: share}})
	}
	eventually := func(share float64) {
		t.Helper()
		b.eventually("the demand", func(*view.View) bool {
			d, ok := b.Demand()
			return ok && d.Share > share-0.001 && d.Share < share+0.001
		})
	}
	tell(d1, 100, 0.5)
	eventually(0.5)
	tell(d2, 300, 0.1)
	eventually(0.2)

	old := wire.EncodeDemand(&wire.Demand{Director: "d1", Region: "b", Number: 1, Queries: 100, Demand: health.Demand{Share: 1}}, d1.o.Identity)
	forged := wire.EncodeDemand(&wire.Demand{Director: "d1", Region: "b", Number: wire.MaxIncarnation(), Queries: 100, Demand: health.Demand{Share: 1}}, x.ofA)
	x.sendPacket(append([]byte{messageUser}, old...), b)
	x.sendPacket(append([]byte{messageUser}, forged...), b)
	b.eventually("that the forged message was refused", func(*view.View) bool { return b.Stats().Forged > 0 })
	eventually(0.2)
	tell(d1, 100, 0.9)
	eventually(0.3)
}

// A director was stopped, and somebody with the gossip key repeats what it said. Agents believe only packets that prove to come from a director.
func Test_recorded_demands_do_not_count(t *testing.T) {
	c, of := loopOf(t, Options{Name: "1", Role: roleAgent, Region: "a"}), wire.NewIdentity()
	c.plan.Store((&view.Plan{Regions: []view.PlanRegion{{Name: "a"}}, Directors: []wire.PublicKey{of.Public()}}).Indexed())
	c.gossip.gated = true // as in a mesh with a gossip key
	m, err := wire.DecodePacket(wire.EncodeDemand(&wire.Demand{Director: "d", Region: "a", Number: 1, Queries: 100, Demand: health.Demand{Share: 0.5}}, of), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for _, by := range []string{strangers, "a", "b", ofDirectors} {
		c.applyDemand(m.Demand, sender{group: by}, time.Now())
		if counts := c.published.demand.Load() != nil; counts != (by == ofDirectors) {
			t.Errorf("from %q: the demand counts: %v", by, counts)
		}
	}
}

// Agents add up how the answers changed the part of the clients that their region gets. If a message is lost, the next one makes up for it, also after a restart of the director.
func Test_the_next_demand_makes_up_for_a_lost_one(t *testing.T) {
	agent, directors := loopOf(t, Options{Name: "1", Role: roleAgent, Region: "a"}), [2]*Mesh{}
	for i := range directors {
		directors[i] = &Mesh{loop: loopOf(t, Options{Name: "d", Role: roleDirector}), moved: make(map[string]float64)}
	}
	for i, m := range []struct {
		life          int
		before, share float64
		lost          bool
		moved         float64 // the sum that the agent knows then
	}{
		{0, 0.5, 0.5, false, 0}, {0, 0.5, 0.25, true, 0}, {0, 0.25, 0.125, false, -0.375},
		{1, 0.125, 0.125, false, -0.375}, {1, 0.125, 0.5, true, -0.375}, {1, 0.5, 0.75, false, 0.25},
	} {
		director := directors[m.life]
		director.TellDemand(100, map[string]health.Demand{"a": {Before: m.before, Share: m.share}})
		d := wire.Demand{Director: "d", Region: "a", Life: uint64(m.life), Number: uint64(i + 1), Demand: director.loop.requests.demand.Load().regions["a"]}
		if !m.lost {
			agent.applyDemand(&wire.SignedDemand{Demand: d}, sender{}, time.Now())
		}
		if got := agent.published.demand.Load().Moved; got != m.moved {
			t.Errorf("message %d: the sum is %g, want %g", i, got, m.moved)
		}
	}
}

// Without news from directors, an agent does not use what they told long ago.
func TestADemandGetsOld(t *testing.T) {
	c := loopOf(t, Options{Name: "1", Role: roleAgent, Region: "a"})
	m := &Mesh{loop: c}
	for _, age := range []time.Duration{demandAge / 2, demandAge} {
		c.published.demand.Store(&toldDemand{at: time.Now().Add(-age)})
		if _, ok := m.Demand(); ok != (age < demandAge) {
			t.Errorf("after %v: %v", age, ok)
		}
	}
}

func Test_an_agent_keeps_its_decision_on_disk(t *testing.T) {
	t.Parallel()
	o := agentIn("a")
	o.Disk = folder(t.TempDir())
	a, full := begin(t, o, nil), statusOf(health.Up, "a")
	full.Overflow = health.AllGuests.Encode()
	a.Publish(full)
	a.eventually("the decision in the state file", func(*view.View) bool {
		saved, err := readNodeState(o.Disk)
		return err == nil && saved.Overflow == full.Overflow
	})
	a.kill()
	if got := a.again(nil).SavedOverflow(); got != health.AllGuests {
		t.Errorf("after a crash, the agent has the overflow %v, want %v", got, health.AllGuests)
	}
}
