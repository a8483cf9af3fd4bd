package admin

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// A director without any valid copy of its zones is not ready. The status names the zones.
func TestZonesWithoutACopy(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "z"), []byte(zone), 0o600); err != nil {
		t.Fatal(err)
	}
	here, gone := zones.ZoneConfig{Name: "geo.example.com", File: "z"}, zones.ZoneConfig{Name: "a.test", File: "a", Fed: true}
	named := func(name string) zones.ZoneConfig {
		z := gone
		z.Name = name
		return z
	}
	const advice = "; see if the primaries run and allow transfers to this director, and if the transfer key is right"
	for name, c := range map[string]struct {
		zones []zones.ZoneConfig
		ready int
		want  string
	}{
		"all are here":     {[]zones.ZoneConfig{here}, 200, ""},
		"one is missing":   {[]zones.ZoneConfig{here, gone}, 200, "clients get SERVFAIL for a.test. (not transferred yet)" + advice},
		"a primary failed": {[]zones.ZoneConfig{here, named("failed.test")}, 200, "clients get SERVFAIL for failed.test. (not transferred yet; primary 192.0.2.1:53: refused)" + advice},
		"all are missing":  {[]zones.ZoneConfig{gone}, 503, "clients get SERVFAIL for a.test. (not transferred yet)" + advice},
		"many are missing": {[]zones.ZoneConfig{gone, named("b.test"), named("c.test"), named("d.test")}, 503,
			"clients get SERVFAIL for a.test. (not transferred yet), b.test. (not transferred yet), c.test. (not transferred yet) and 1 more" + advice},
	} {
		s, mesh := newServer(t, "")
		set := zones.Load(dir, nil, c.zones, func(key string, value any, accepted string) { t.Errorf("%s: %s: %v: %s", name, key, value, accepted) })
		built := steer.Build(steer.Input{Rankings: rank(set), View: mesh.view})
		s.o.Snapshot = func() *steer.Snapshot { return built }
		transferred := []dnsserver.TransferredZone{{Name: "failed.test.", Error: "primary 192.0.2.1:53: refused"}}
		at := serve(t, s)
		if code, body := get(t, at+"/readyz"); code != c.ready || code != 200 && !strings.Contains(body, "for all zones") {
			t.Errorf("%s: %d %s", name, code, body)
		}
		if got := strings.Join(makeStatus("ns1", built, mesh.view, transferred, time.Now()).Warnings, "\n"); got != c.want {
			t.Errorf("%s: warnings %q, want %q", name, got, c.want)
		}
	}
}

// If most nodes have another configuration than this director, there is one warning, about this director.
func TestDifferentConfigurations(t *testing.T) {
	s, _ := snapshot(t)
	const advice = "; copy the right files to all nodes. They reload by themselves. If a node refused the new files, its log says why"
	for _, c := range []struct {
		others, different int
		want              []string
	}{
		{1, 1, []string{"n0 has another configuration than this director (regions)" + advice}},
		{4, 2, []string{"n0 has another configuration than this director (regions)" + advice, "n1 has another configuration than this director (regions, services)" + advice}},
		{3, 2, []string{"this director has another configuration than 2 of 3 other nodes (regions, services); copy their files to this director. It reloads by itself"}},
	} {
		v := &view.View{Members: []view.Member{{Name: "ns1", Role: "director"}}}
		for i := range c.others {
			v.Members = append(v.Members, view.Member{Name: fmt.Sprintf("n%d", i), Role: "director"})
		}
		for i := range c.different {
			v.Differences = append(v.Differences, view.Difference{Node: v.Members[i+1].Name, Parts: []string{"regions", "services"}[:i+1]})
		}
		if got := makeStatus("ns1", s, v, nil, time.Now()).Warnings; !slices.Equal(got, c.want) {
			t.Errorf("%d of %d differ: %q\nwant %q", c.different, c.others, got, c.want)
		}
	}
}

// There is a warning of a region without agents, unless an order took the region out.
func TestRegionsWithoutAgents(t *testing.T) {
	s, v := snapshot(t)
	for kind, want := range map[string]bool{"": true, health.PinUp: true, health.Drain: false, health.PinDown: false} {
		eu := *v.Regions["eu-west"]
		if kind != "" {
			eu.Order = &health.Order{Region: "eu-west", Kind: kind}
		}
		st := makeStatus("ns1", s, &view.View{Regions: map[string]*view.Region{"us-east": v.Regions["us-east"], "eu-west": &eu}}, nil, time.Now())
		if got := strings.Contains(strings.Join(st.Warnings, "\n"), "no agent of eu-west reports"); got != want {
			t.Errorf("order %q: %q", kind, st.Warnings)
		}
	}
}

// There is a warning of a load that cannot be read. The agents of a drained region may have nothing to read.
func TestRegionsWithAnUnknownLoad(t *testing.T) {
	s, v := snapshot(t)
	s.Set.Regions[0].ReadsLoad, s.Set.Regions[1].ReadsLoad = true, true
	us, eu := *v.Regions["us-east"], v.Regions["eu-west"]
	eu.Silent, eu.Agents = false, []string{"other"} // eu-west is down, so its load does not matter
	for name, c := range map[string]struct {
		change func(*view.Region)
		want   bool
	}{
		"no load":    {func(*view.Region) {}, true},
		"an old one": {func(r *view.Region) { r.HasLoad, r.LoadStale = true, true }, true},
		"a load":     {func(r *view.Region) { r.HasLoad = true }, false},
		"drained":    {func(r *view.Region) { r.Order = &health.Order{Region: "us-east", Kind: health.Drain} }, false},
	} {
		r := us
		c.change(&r)
		st := makeStatus("ns1", s, &view.View{Regions: map[string]*view.Region{"us-east": &r, "eu-west": eu}}, nil, time.Now())
		text := strings.Join(st.Warnings, "\n")
		if strings.Count(text, "cannot read its load") != map[bool]int{true: 1}[c.want] || c.want && !strings.Contains(text, "the agents of us-east cannot read its load, so nearcast does not know if the region is full; see if the load source runs (regions[].load). The log of agent says what fails") {
			t.Errorf("%s: %s", name, text)
		}
	}
}

// If the agent of a silent region runs, but is refused, the warnings say why. They do not say that somebody should start one.
func TestRefusedNodes(t *testing.T) {
	s, v := snapshot(t)
	agent := view.Member{Name: "agent1", Role: "agent", Region: "eu-west", Addr: "192.0.2.7:7946"}
	for _, c := range []struct {
		refused, want string
		members       int
	}{
		{"", "endpoints; see if its agents run", 2},
		{view.OtherGossipKey, "endpoints\nthese nodes run, but probably have another gossip key than this director: eu-west/agent1 at 192.0.2.7:7946; copy", 2},
		{view.OtherGossipKey, "endpoints\nthis director probably has another gossip key than the other nodes: eu-west/agent1 at 192.0.2.7:7946; copy", 1},
		{view.NoIdentity, "endpoints\nthese nodes run, but this director refuses them, because they have no key of their own: eu-west/agent1 at 192.0.2.7:7946; set", 2},
		{view.UnlistedKey, "endpoints\nthese nodes run, but this director refuses them, because its configuration does not list their public keys: eu-west/agent1 at 192.0.2.7:7946; if", 2},
	} {
		st := makeStatus("ns1", s, &view.View{Regions: v.Regions, Members: make([]view.Member, c.members), Gone: []view.Gone{{Member: agent, Refused: c.refused}}}, nil, time.Now())
		if !strings.Contains(strings.Join(st.Warnings, "\n"), "no agent of eu-west reports, so only other regions check its "+c.want) {
			t.Errorf("%q: %q", c.refused, st.Warnings)
		}
	}
}

// An agent whose stream to this director is blocked still reports by way of another director.
func TestRelayedAgents(t *testing.T) {
	s, v := snapshot(t)
	agent, now := view.Member{Name: "agent", Role: "agent", Region: "us-east"}, time.Now()
	for name, c := range map[string]struct {
		member view.Member
		gone   []view.Gone
		warns  bool
	}{
		"a member":        {member: agent},
		"just killed":     {gone: []view.Gone{{Member: agent, Since: now}}},
		"cut off":         {gone: []view.Gone{{Member: agent, Since: now.Add(-relayedAfter)}}, warns: true},
		"never connected": {warns: true},
	} {
		st := makeStatus("ns1", s, &view.View{Regions: v.Regions, Members: []view.Member{{Name: "ns1"}, c.member}, Gone: c.gone}, nil, now)
		if strings.Contains(strings.Join(st.Warnings, "\n"), "only from other nodes: us-east/agent;") != c.warns {
			t.Errorf("%s: %q", name, st.Warnings)
		}
	}
}

// The status says why not all files on disk are in use.
func TestRefusedReloadInTheStatus(t *testing.T) {
	s, _ := newServer(t, "")
	s.o.Refused = func() *string { return new("restart this director") }
	if _, body := get(t, serve(t, s)+"/api/v1/status"); !strings.Contains(body, "restart this director") {
		t.Error(body)
	}
}

// Orders and guards are in the status and the metrics. Suppressed flips are only in the metrics.
func TestStatusTellsOrdersAndGuards(t *testing.T) {
	s, v := snapshot(t)
	order := func(kind string, share float64) *health.Order {
		return &health.Order{Kind: kind, Share: share, By: "director-2", Reason: "test"}
	}
	us := *v.Regions["us-east"]
	us.Order, us.Drained, us.Shed, us.Suppressed = order(health.Drain, 0), 0.4375, order(health.Shed, 0.25), 3
	eu := *v.Regions["eu-west"]
	eu.Order = order(health.PinDown, 0)
	frozen := &view.View{Freeze: order(health.Freeze, 0), Regions: map[string]*view.Region{"us-east": &us, "eu-west": &eu}}
	for name, key := range map[string]wire.KeyID{"a": {1}, "b": {2}, "c": {1}, "d": {}, "e": {}} {
		frozen.Members = append(frozen.Members, view.Member{Name: name, Region: "us-east", Signer: key})
	}
	slices.SortFunc(frozen.Members, func(a, b view.Member) int { return strings.Compare(a.Name, b.Name) })
	s = steer.Build(steer.Input{Rankings: s.Rankings, View: frozen})
	st := makeStatus("director-1", s, frozen, nil, time.Now())
	if got, want := st.Services[0].Regions[0].Cause, "25 % shed at director-2: test; drained at director-2: test (no effect on this service: min_active is 1); checks succeed (frozen at director-2: test)"; got != want {
		t.Errorf("us-east in www: %s; want %s", got, want)
	}
	if got, want := st.Regions[0].Cause, st.Services[0].Regions[0].Cause; got != want {
		t.Errorf("us-east: %s; want %s", got, want)
	}
	if r := st.Regions[1]; r.State != "pinned-down" {
		t.Errorf("eu-west is %s, want pinned-down", r.State)
	}
	// Both orders were given at the same time, so the first region by name gets its order.
	wants := []string{
		"us-east/a, us-east/c have the same private key (mesh.identity); give each node a key of its own: nearcast keygen agent",
		"health checks change no state: frozen at director-2: test",
		"www.geo.example.com.: us-east is drained at director-2: test (no effect on this service: min_active is 1); " +
			"to take it out: bring another region back, or lower min_active",
	}
	for _, want := range wants {
		if !slices.Contains(st.Warnings, want) {
			t.Errorf("no warning %q in %q", want, st.Warnings)
		}
	}
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(StateMetrics{Snapshot: func() *steer.Snapshot { return s }, View: func() *view.View { return frozen }, Stats: func() healthmesh.Stats { return healthmesh.Stats{} }})
	got := map[string]float64{}
	families, err := metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.Metric {
			name := f.GetName()
			for _, l := range m.Label {
				name += " " + l.GetValue()
			}
			got[name] = m.Gauge.GetValue() + m.Counter.GetValue() // it has one of them
		}
	}
	for name, want := range map[string]float64{
		"nearcast_frozen": 1, "nearcast_region_drained_ratio us-east": 0.4375, "nearcast_region_drained_ratio eu-west": 0, "nearcast_region_shed_ratio us-east": 0.25,
		"nearcast_region_state eu-west pinned-down": 1, "nearcast_region_state us-east up": 1, "nearcast_guard_held us-east www.geo.example.com.": 0,
		"nearcast_region_suppressed_flips_total us-east": 3, "nearcast_isolated": 0, "nearcast_service_fail_open www.geo.example.com.": 0,
	} {
		if x, ok := got[name]; !ok || x != want {
			t.Errorf("%s is %v (there: %v), want %v", name, x, ok, want)
		}
	}
}
