package healthmesh

import (
	"context"
	"crypto/tls"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// A tunnelMesh has two directors. Only the first one listens for agents.
type tunnelMesh struct {
	t      *testing.T
	plan   *view.Plan
	keys   map[string]*wire.Identity // by region, and of d1 and d2
	addr   string
	d1, d2 *node
	log    *testhelp.Log // of d1
}

func newTunnelMesh(t *testing.T) *tunnelMesh {
	m := &tunnelMesh{t: t, plan: planFor("a b"), keys: map[string]*wire.Identity{}, log: new(testhelp.Log)}
	for _, name := range []string{"a", "b", "d1", "d2"} {
		m.keys[name] = wire.NewIdentity()
	}
	m.plan.Announces, m.plan.Directors = true, []wire.PublicKey{m.keys["d1"].Public(), m.keys["d2"].Public()}
	for i, r := range m.plan.Regions {
		m.plan.Regions[i].Keys = []wire.PublicKey{m.keys[r.Name].Public()}
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	m.addr = ln.Addr().String()
	ln.Close()
	m.d1 = begin(t, Options{Name: "d1", Role: roleDirector, Plan: m.plan, Identity: m.keys["d1"], Agents: m.addr, Log: m.log.Logger()}, nil)
	m.d2 = begin(t, Options{Name: "d2", Role: roleDirector, Plan: m.plan, Identity: m.keys["d2"], Config: Config{Join: []string{m.d1.Addr()}}}, nil)
	return m
}

func (m *tunnelMesh) agent(region string, key *wire.Identity, plan *view.Plan) (*node, *testhelp.Log) {
	log := new(testhelp.Log)
	n := begin(m.t, Options{Name: "agent", Role: roleAgent, Region: region, Plan: plan, Identity: key, Log: log.Logger(), Config: Config{Listen: NoGossip, Connect: []string{m.addr}}}, nil)
	n.Publish(statusOf(health.Up, region))
	return n, log
}

func (n *node) announces(region string, names ...string) {
	n.t.Helper()
	var records []announce.Record
	for _, name := range names {
		records = append(records, announce.Record{Name: name, Type: "A"})
	}
	if !testhelp.Eventually(func() bool {
		_, err := n.loop.lists.store.Announce(region, func([]announce.Record) []announce.Record { return records })
		return err == nil
	}) {
		n.t.Fatal("the agent cannot announce")
	}
}

func (n *node) hasList(region string, number uint64) {
	n.t.Helper()
	if !testhelp.Eventually(func() bool { return n.loop.lists.store.Lists().Of(region).Version.Number == number }) {
		n.t.Fatalf("%s lacks version %d of %s", n.o.Name, number, region)
	}
}

func Test_a_tunnel_carries_all_that_an_agent_needs(t *testing.T) {
	t.Parallel()
	m := newTunnelMesh(t)
	a, _ := m.agent("a", m.keys["a"], m.plan)
	b, _ := m.agent("b", m.keys["b"], m.plan)
	m.d2.sees("a up, b up") // by way of d1
	a.announces("a", "shop")
	m.d2.hasList("a", 1)
	b.hasList("a", 1)
	if !testhelp.Eventually(func() bool {
		m.d1.TellDemand(1, map[string]health.Demand{"a": {Share: 0.5}})
		d, _ := a.Demand()
		return d.Share == 0.5
	}) {
		t.Error("the agent gets no demand")
	}

	a.leave()
	b.kill()
	m.d1.eventually("one agent has left, and one is lost", func(v *view.View) bool {
		return len(v.Gone) == 2 && !slices.ContainsFunc(v.Gone, func(g view.Gone) bool { return g.Left != (g.Region == "a") || g.Way != view.ByStream })
	})
}

func Test_both_ends_of_a_tunnel_prove_who_they_are(t *testing.T) {
	t.Parallel()
	m := newTunnelMesh(t)
	_, log := m.agent("a", wire.NewIdentity(), m.plan)
	log.Wait(t, "a director refuses this agent", 1)
	m.log.Wait(t, "add its key to agent_keys", 1)

	m.agent("a", m.keys["b"], m.plan)
	m.log.Wait(t, `the configuration has its key for \"b\"`, 1)

	other := *m.plan
	other.Directors = other.Directors[1:]
	_, log = m.agent("a", m.keys["a"], &other)
	log.Wait(t, "this agent refuses a server", 1)
	if v := m.d1.View(); v.Regions["a"] != nil || slices.ContainsFunc(v.Members, func(m view.Member) bool { return m.Role == roleAgent }) {
		t.Errorf("%+v", v)
	}

	// A key that the configuration no longer lists loses its tunnel.
	_, log = m.agent("b", m.keys["b"], m.plan)
	m.d1.sees("b up")
	revoked := *m.plan
	revoked.Regions = slices.Clone(revoked.Regions)
	revoked.Regions[1].Keys = []wire.PublicKey{wire.NewIdentity().Public()}
	m.d1.Adopt(&revoked)
	log.Wait(t, "a director refuses this agent", 1)
}

// The thief of an agent's key can replace only the list of this region.
func Test_an_agent_writes_no_list_of_another_region(t *testing.T) {
	t.Parallel()
	m := newTunnelMesh(t)
	forged := announce.Open("", "thief", testLog(t))
	forged.SetCurrent(time.Now())
	for _, region := range []string{"a", "b"} {
		if _, err := forged.Announce(region, func([]announce.Record) []announce.Record { return []announce.Record{{Name: "evil", Type: "A"}} }); err != nil {
			t.Fatal(err)
		}
	}
	o := Options{Name: "thief", Role: roleAgent, Region: "a", Plan: m.plan, Identity: m.keys["a"], Dir: t.TempDir(), Log: testLog(t)}
	if err := o.complete(); err != nil {
		t.Fatal(err)
	}
	thief := newEventLoop(o, nodeState{}).tunnels
	config, err := thief.tlsConfig()
	if err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", m.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte("\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c" + "from" + "to  " + "\x04\x00\x1f\x0b")); err != nil { // it comes through a load balancer
		t.Fatal(err)
	}
	tunnel, err := thief.open(context.Background(), tls.Client(conn, config))
	if err != nil {
		t.Fatal(err)
	}
	a, b := forged.Lists()["a"].Encoded(), forged.Lists()["b"].Encoded()
	for _, e := range []wire.Exchange{
		{From: "d2", Lists: []wire.ListOf{{Region: "b", Encoded: b}}},
		{From: "b/agent", Lists: []wire.ListOf{{Region: "b", Encoded: b}}},
		{From: "a/thief", Lists: []wire.ListOf{{Region: "b", Encoded: b}, {Region: "a", Encoded: b}}},
		{From: "a/thief", Lists: []wire.ListOf{{Region: "a", Encoded: a}}},
	} {
		if err := tunnel.write(e.Encode(m.keys["a"])); err != nil {
			t.Fatal(err)
		}
	}
	m.d1.hasList("a", 1)
	if l := m.d1.loop.lists.store.Lists()["b"]; l != nil {
		t.Errorf("%+v", l)
	}
}

func FuzzLists(f *testing.F) {
	f.Add(wire.Summary{From: "a/b", Nonce: 1}.Encode())
	f.Add((&wire.Exchange{From: "d", Lists: []wire.ListOf{{Region: "a", Number: 1, Encoded: []byte{1, 0, 0, 0, 0, 0, 0, 0, 1}}}}).Encode(nil))
	plan := planFor("a b")
	plan.Announces = true
	o := Options{Name: "d1", Role: roleDirector, Plan: plan, Dir: f.TempDir(), Log: new(testhelp.Log).Logger()}
	if err := o.complete(); err != nil {
		f.Fatal(err)
	}
	x := newEventLoop(o, nodeState{}).lists
	f.Fuzz(func(t *testing.T, message []byte) {
		if len(message) == 0 {
			return
		}
		x.handle(message, sender{})
		for region := range x.store.Lists() {
			if region != "a" && region != "b" {
				t.Errorf("a list of %q", region)
			}
		}
	})
}
