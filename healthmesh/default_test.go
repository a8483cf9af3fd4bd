package healthmesh

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/agent"
	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// atDefaults starts a node as a process would: with memberlist's and the mesh's own times.
func atDefaults(t *testing.T, o Options) *node {
	t.Helper()
	o.Config.Listen, o.Dir, o.Log = "127.0.0.1:0", t.TempDir(), testLog(t).With("node", o.Name)
	m, err := Start(o)
	if err != nil {
		t.Fatal(err)
	}
	n := &node{m, t, o}
	t.Cleanup(n.leave)
	return n
}

// keeps waits until all nodes see what is wanted. The promise is what an idle machine keeps with room to spare; on one
// that is busy with others' work, `slack` times as long is no failure.
func keeps(t *testing.T, promise time.Duration, nodes []*node, what string, met func(*view.View) bool) {
	t.Helper()
	const slack = 2
	began := time.Now()
	for _, n := range nodes {
		n.eventually(what, met)
	}
	took := time.Since(began)
	t.Logf("%-34s %6v of %v", what, took.Round(time.Millisecond), promise)
	if took > slack*promise {
		t.Errorf("%s took %v, promised are %v", what, took, promise)
	}
}

// A webServer answers, with status 503 while it is failing.
type webServer struct {
	*httptest.Server
	failing atomic.Bool
}

func newWebServer(t *testing.T) *webServer {
	s := &webServer{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if s.failing.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(s.Close)
	return s
}

// The times that operators are promised hold at the default settings, with agents that check real servers.
func Test_the_default_settings_keep_their_promises(t *testing.T) {
	t.Parallel()
	regions, servers := []string{"a", "b", "c"}, make(map[string]*webServer)
	plan, targets := &view.Plan{Witnesses: maxWitnesses}, []check.Target(nil)
	for _, region := range regions {
		servers[region] = newWebServer(t)
		plan.Regions = append(plan.Regions, view.PlanRegion{Name: region, Capacity: 100})
		plan.Endpoints = append(plan.Endpoints, view.PlanEndpoint{ID: idOf(region), Region: region, Service: "www.", Address: "127.0.0.1", Checked: true, Remote: true})
		targets = append(targets, check.Target{
			ID: idOf(region), Name: region, Region: region, Service: "www.", Endpoint: "127.0.0.1",
			Checks: []check.Check{check.Check{Type: check.HTTP, Port: testhelp.Port(t, servers[region].Listener.Addr())}.WithDefaults()},
		})
	}
	with := func(o Options) Options { o.Plan = plan; return o }
	d1 := atDefaults(t, with(director("d1")))
	directors := []*node{d1, atDefaults(t, with(director("d2", d1)))}
	agents := make(map[string]*node)
	for _, region := range regions {
		n := atDefaults(t, with(agentIn(region, directors...)))
		agents[region] = n
		ctx, stop := context.WithCancel(context.Background())
		var running sync.WaitGroup
		running.Go(func() {
			agent.Run(ctx, n.Mesh, agent.Options{Region: region, Targets: targets, Capacity: 100, Log: slog.New(slog.DiscardHandler)}, nil)
		})
		t.Cleanup(func() { stop(); running.Wait() })
	}
	is := func(want string) func(*view.View) bool {
		return func(v *view.View) bool { return strings.Contains(describe(v), want) }
	}
	keeps(t, 4*time.Second, directors, "all is up", is("a up, b up, c up"))
	check := targets[0].Checks[0]
	fall := time.Duration(check.Fall)*check.Interval + check.Timeout
	rise := max(time.Duration(check.Rise)*check.Interval, check.HoldDown) + check.Interval + check.Timeout
	servers["a"].failing.Store(true)
	keeps(t, 2*time.Second+fall, directors, "a fails", is("a down"))
	servers["a"].failing.Store(false)
	keeps(t, 2*time.Second+rise, directors, "a works again", is("a up"))

	if err := d1.Give(t.Context(), health.Order{Region: "c", Kind: health.Drain}); err != nil {
		t.Fatal(err)
	}
	keeps(t, time.Second, directors, "an order for c", func(v *view.View) bool { return v.Regions["c"].Order != nil })
	agents["b"].kill()
	keeps(t, 6*time.Second, directors, "b's agent dies, and b stays", is("b up silent"))
	servers["b"].Close()
	keeps(t, 4*time.Second, directors, "b dies", is("b unreachable silent"))
}

// A node that was away takes the last report of an agent that died meanwhile for what it is: old.
func Test_a_late_node_does_not_believe_in_the_dead(t *testing.T) {
	t.Parallel()
	directors, agents := cluster(t, nil)
	agents["a"].kill()
	lose(agents["b"], agents["c"])
	for _, n := range append(slices.Clone(directors), agents["b"], agents["c"]) { // its last report reached each of them at another time
		n.eventually("a without an agent", func(v *view.View) bool { return v.Regions["a"] == nil || len(v.Regions["a"].Agents) == 0 })
	}
	directors[0].sees("a unreachable silent, b up, c up")
	late := begin(t, director("late", directors...), nil)
	for deadline := time.Now().Add(4 * testLease); time.Now().Before(deadline); {
		if r := late.View().Regions["a"]; r != nil && len(r.Agents) > 0 {
			t.Fatalf("it believes in the agent of a: %+v", r)
		}
		select {
		case <-late.Changed():
		case <-time.After(testBeat):
		}
	}
	late.sees("a unreachable silent, b up, c up")
}

// The only region of a mesh stays what it was when its agent dies or leaves: a director that hears nobody keeps its view.
func Test_a_mesh_of_one_region(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*node){"dies": (*node).kill, "leaves": (*node).leave} {
		t.Run(name, func(t *testing.T) {
			d := begin(t, director("d1"), nil)
			a := begin(t, agentIn("a", d), nil)
			a.Publish(statusOf(health.Up, "a"))
			d.sees("a up")
			end(a)
			d.eventually("that it may be cut off", func(v *view.View) bool { return v.Isolated })
			if got := describe(d.View()); got != "a up" {
				t.Errorf("it sees %s", got)
			}
		})
	}
}

// A list of nodes to join may name the node itself and nodes that are down, by address or by a name that is none.
func Test_join_may_list_anything(t *testing.T) {
	d1 := begin(t, director("d1"), nil)
	d1.leave()
	o := director("d2")
	o.Config.Listen = "127.0.0.1:0"
	d2 := begin(t, o, nil)
	d2.leave() // its port is known now
	o.Config.Join = []string{"no-such-host.invalid:7946", "127.0.0.1:9", d1.Addr(), d2.Addr(), mute(t)}
	o.Config.Listen = d2.Addr()
	d2 = begin(t, o, nil)
	d1.o.Config.Join = o.Config.Join
	d1 = d1.again(nil) // and now one of these is not down any more
	for _, d := range []*node{d1, d2} {
		d.eventually("two members", func(v *view.View) bool { return len(v.Members) == 2 })
	}
}
