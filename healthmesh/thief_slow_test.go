package healthmesh

import (
	"fmt"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// The thief of a's key invents 2,000 agents with long names, and says that all 400 endpoints of a fail, each time since a later moment. A director must still make its views
// quickly. If one takes half a lease, the director believes that it did not run, and finds no region silent.
func Test_invented_agents_that_fail_do_not_hold_up_a_director(t *testing.T) {
	testhelp.Long(t)
	const agents, endpoints = 2000, 400
	file, _ := keyFile(t)
	ofD, ofA, ofB := wire.NewIdentity(), wire.NewIdentity(), wire.NewIdentity()
	plan := guarded(map[string]*wire.Identity{"a": ofA, "b": ofB}, ofD)
	for i := range endpoints {
		plan.Endpoints = append(plan.Endpoints, view.PlanEndpoint{ID: health.EndpointID(i), Region: "a", Service: fmt.Sprint(i/2, "."), Address: "192.0.2.1", Checked: true, Remote: true})
	}
	d := start(t, keyed(file, plan)(director("d1"), ofD))
	x, born, sent := thiefOf(t, file), time.Now().Add(-time.Hour), 0
	defer every(10*time.Millisecond, func() {
		for now := time.Now(); sent < int(now.Sub(born.Add(time.Hour)).Milliseconds()); sent++ { // 1,000 reports a second
			life, i := uint64(now.Sub(born).Milliseconds()), sent%agents
			r := wire.Report{Agent: fmt.Sprintf("%0128d", i), Region: "a", Numbering: wire.Numbering{Incarnation: uint64(born.UnixMilli()), Sequence: life}, Elapsed: life, Parts: 1,
				Endpoints: []wire.ReportedEndpoint{{ID: health.EndpointID(i % endpoints), State: health.Down, Since: life}}}
			x.sendPacket(append([]byte{messageUser}, wire.EncodeReport(&wire.Part{Raw: ofA.Sign(wire.ContextReport, r.Encode(nil)), At: now}, now)...), d)
		}
	})()
	var longest time.Duration
	for last, at, end := d.View(), time.Now(), time.Now().Add(15*time.Second); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		longest = max(longest, time.Since(at))
		if v := d.View(); v != last {
			last, at = v, time.Now()
		}
	}
	if t.Logf("longest time without a new view: %v", longest); longest > 2*time.Second {
		t.Error("the director hangs")
	}
}
