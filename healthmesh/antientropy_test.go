package healthmesh

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// The thief of an agent's key invents members that hang. Directors still ask others whose packets do not arrive.
func Test_members_that_hang_keep_no_director_from_asking_others(t *testing.T) {
	t.Parallel()
	file, _ := keyFile(t)
	ofD, ofA, ofB := wire.NewIdentity(), wire.NewIdentity(), wire.NewIdentity()
	plan := guarded(map[string]*wire.Identity{"a": ofA, "b": ofB}, ofD)
	with := keyed(file, plan)
	nw := newNetwork()
	d := begin(t, with(director("d1"), ofD), nw)
	b := begin(t, with(agentIn("b", d), ofB), nw)
	b.Publish(statusOf(health.Up, "b"))
	d.sees("b up")
	nw.blockPackets(b)
	x := thiefOf(t, file)
	x.ofA = ofA
	var fakes []newcomer
	for i := range 40 {
		l, err := net.Listen("tcp", "127.0.0.1:0") // connects, and never replies
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		fakes = append(fakes, x.agentOfA(fmt.Sprint(i), newcomer{Addr: []byte{127, 0, 0, 1}, Port: uint16(l.Addr().(*net.TCPAddr).Port)}, 1))
	}
	defer every(100*time.Millisecond, func() {
		for i := range fakes {
			fakes[i].Incarnation++
			x.sendPacket(gossipOf(t, 4, fakes[i]), d)
		}
	})()
	d.eventually("the invented members", func(v *view.View) bool { return len(v.Members) >= len(fakes) })
	time.Sleep(2 * time.Second)
	asked := time.Now()
	b.Publish(statusOf(health.Down, "b"))
	d.sees("b down")
	if took := time.Since(asked); took > 4*time.Second {
		t.Errorf("a change took %v", took)
	}
}

// An agent's packets do not arrive. A thief of the gossip key says that it has left, and passes on only the first part of each report. The director must ask for the rest.
func Test_a_director_asks_for_parts_that_a_thief_leaves_out(t *testing.T) {
	testhelp.Long(t)
	file, _ := keyFile(t)
	ofD, ofB := wire.NewIdentity(), wire.NewIdentity()
	with, nw := keyed(file, guarded(map[string]*wire.Identity{"b": ofB}, ofD)), newNetwork()
	d := begin(t, with(director("d1"), ofD), nw)
	b := begin(t, with(agentIn("b", d), ofB), nw)
	status := statusOf(health.Up, "b")
	for id := range health.EndpointID(40) { // they fill the first part
		status.Endpoints[id] = health.Endpoint{State: health.Up}
	}
	b.Publish(status)
	d.sees("b up")
	nw.blockPackets(b)
	x := thiefOf(t, file)
	defer every(testBeat/10, func() {
		x.sendPacket(gossipOf(t, messageDead, death{lastIncarnation(false), "b/b-agent", "b/b-agent"}), d)
		x.sendPacket(gossipOf(t, messageDead, death{lastIncarnation(false), "d1", "d1"}), b)
		for _, p := range b.loop.gossip.carried.Load().parts { // he reads them in push/pulls
			if p.Part == 0 {
				x.sendPacket(append([]byte{messageUser}, wire.EncodeReport(p, p.At)...), d)
			}
		}
	})()
	for end := time.Now().Add(15 * time.Second); time.Now().Before(end); time.Sleep(testBeat / 4) {
		if got := describe(d.View()); got != "b up" {
			t.Fatalf("region b works, and the director sees: %s", got)
		}
	}
}
