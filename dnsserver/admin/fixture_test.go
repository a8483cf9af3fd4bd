package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const zone = "$ORIGIN geo.example.com.\n@ 300 SOA ns1 hostmaster 1 3600 600 604800 30\n@ 300 NS ns1\nns1 300 A 192.0.2.1\n"

// world is the embedded database.
var world = sync.OnceValue(func() *geo.Table {
	return geo.Load(geo.Config{}, "", nil, nil, func(key string, value any, accepted string) { panic(fmt.Sprint(key, value, accepted)) })
})

// snapshot returns a snapshot and its view. They have one checked service in two regions, and eu-west is down.
func snapshot(t *testing.T) (*steer.Snapshot, *view.View) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "z"), []byte(zone), 0o600); err != nil {
		t.Fatal(err)
	}
	set := zones.Load(dir, []zones.RegionConfig{
		{Name: "us-east", Location: []float64{38.95, -77.45}, Capacity: 300},
		{Name: "eu-west", Location: []float64{53.35, -6.26}, Capacity: 200},
	}, []zones.ZoneConfig{{Name: "geo.example.com", File: "z", Services: []zones.ServiceConfig{{
		Name: "www", CheckText: "tcp port 80", Regions: []zones.MemberConfig{
			{Region: "us-east", Addresses: []string{"192.0.2.10"}}, {Region: "eu-west", Addresses: []string{"192.0.2.20"}},
		},
	}}}}, func(key string, value any, accepted string) { t.Errorf("%s: %v: %s", key, value, accepted) })
	if set == nil {
		t.FailNow()
	}
	one := func(region, addr string, e view.Endpoint) map[health.EndpointID]view.Endpoint {
		return map[health.EndpointID]view.Endpoint{health.ID("www.geo.example.com.", region, addr): e}
	}
	v := &view.View{Regions: map[string]*view.Region{
		"us-east": {Agents: []string{"agent"}, Endpoints: one("us-east", "192.0.2.10", view.Endpoint{State: health.Up})},
		"eu-west": {Silent: true, Endpoints: one("eu-west", "192.0.2.20", view.Endpoint{State: health.Unreachable, Reason: "timeout, seen from us-east"})},
	}}
	return steer.Build(steer.Input{Generation: 7, Rankings: rank(set), View: v}), v
}

// oneView is a mesh with a fixed view. It keeps the orders that it gets.
type oneView struct {
	unconfirmed []string
	view        *view.View
	orders      []health.Order
	err         error // the result of Give
}

func (m *oneView) View() *view.View                             { return m.view }
func (m *oneView) Unconfirmed(context.Context, string) []string { return m.unconfirmed }

func (m *oneView) Give(_ context.Context, o health.Order) error {
	m.orders = append(m.orders, o)
	return m.err
}

func (m *oneView) Rotate(_ context.Context, c healthmesh.KeyChange) (healthmesh.Keyring, error) {
	if c.Key == "bad" {
		return healthmesh.Keyring{}, errors.New("no such key")
	}
	return healthmesh.Keyring{Keys: []string{"0123456789abcdef"}, Behind: []string{}, Away: []string{}}, nil
}

func newServer(t *testing.T, token string) (*Server, *oneView) {
	t.Helper()
	s, v := snapshot(t)
	mesh := &oneView{view: v}
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(StateMetrics{Snapshot: func() *steer.Snapshot { return s }, View: mesh.View, Stats: func() healthmesh.Stats { return healthmesh.Stats{Forged: 4} }})
	settings := (&dnsserver.Config{}).Compile("dns", "", nil, func(key string, value any, accepted string) { t.Errorf("%s: %v: %s", key, value, accepted) })
	explain := func(name string, qtype uint16, client netip.Prefix) (*dnsserver.Explanation, error) {
		return dnsserver.Explain(&dnsserver.BatchContext{Snapshot: s, Settings: settings, View: mesh.View}, name, qtype, client)
	}
	var tokens []Token
	if token != "" {
		tokens = []Token{{"ann", Operate, token}}
	}
	srv, err := Listen(Options{
		Addr: "127.0.0.1:0", Node: "director-1", Tokens: func() []Token { return tokens }, Snapshot: func() *steer.Snapshot { return s }, Follow: func(context.Context) error { return nil }, Explain: explain, Transferred: func() []dnsserver.TransferredZone { return []dnsserver.TransferredZone{} }, Mesh: mesh,
		Metrics: metrics, Reload: func(context.Context, Caller) error { return fmt.Errorf("nearcast.yaml:1: no") }, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	srv.http.Handler = asDescribed(t, srv.http.Handler)
	return srv, mesh
}

// serve runs the server until the test ends and returns its address.
func serve(t *testing.T, s *Server) string {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Serve(ctx) }()
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return "http://" + s.Addr()
}

func get(t *testing.T, url string) (int, string) {
	t.Helper()
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

var lastRankings atomic.Pointer[steer.Rankings]

// rank ranks the services of a set for the world. Most tests have the same regions, so it reuses the maps of the last call.
func rank(set *zones.Set) *steer.Rankings {
	r := steer.RankAfter(cmp.Or(lastRankings.Load(), &steer.Rankings{}), set, world())
	lastRankings.Store(r)
	return r
}
