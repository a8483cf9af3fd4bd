package admin

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

func post(t *testing.T, at, body string) (int, string) {
	t.Helper()
	resp, err := http.Post(at+"/api/v1/orders", "application/json", strings.NewReader(body))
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

// The API turns each request into the right order. Its response says when the order ends and when the region is gone.
func TestOrders(t *testing.T) {
	const ttl = 30 * time.Second // TTL of the service
	s, mesh := newServer(t, "")
	believe(s, mesh, view.Region{Endpoints: map[health.EndpointID]view.Endpoint{
		health.ID("www.geo.example.com.", "eu-west", "192.0.2.20"): {State: health.Up},
	}})
	at := serve(t, s)
	me := whoami(t)
	for body, c := range map[string]struct {
		want        health.Order
		until, gone time.Duration // from now; -1 for none
	}{
		`{"region":"us-east","kind":"drain","for":"2h","over":"5m","owner":"bob","reason":"kernel","force":true}`: {
			health.Order{Region: "us-east", Kind: health.Drain, Over: 5 * time.Minute, For: 2 * time.Hour, Owner: "bob (" + me + ")", Reason: "kernel"},
			2 * time.Hour, 5*time.Minute + spreadTime + ttl,
		},
		`{"region":"us-east","kind":"pin-down","force":true}`:       {health.Order{Region: "us-east", Kind: health.PinDown}, -1, spreadTime + ttl},
		`{"region":"us-east","kind":"pin-up"}`:                      {health.Order{Region: "us-east", Kind: health.PinUp}, -1, -1},
		`{"region":"us-east","kind":"none"}`:                        {health.Order{Region: "us-east", Kind: health.None}, -1, -1},
		`{"region":"eu-west","kind":"shed","share":0.3,"for":"1m"}`: {health.Order{Region: "eu-west", Kind: health.Shed, Share: 0.3, For: time.Minute}, time.Minute, -1},
		`{"region":"eu-west","kind":"shed"}`:                        {health.Order{Region: "eu-west", Kind: health.Shed}, -1, -1},
		`{"kind":"freeze"}`:                                         {health.Order{Kind: health.Freeze}, -1, -1},
		`{"kind":"none"}`:                                           {health.Order{Kind: health.None}, -1, -1},
	} {
		mesh.orders = nil
		now := time.Now()
		code, answer := post(t, at, body)
		if code != 200 || len(mesh.orders) != 1 {
			t.Errorf("%s: %d %s; orders %v", body, code, answer, mesh.orders)
			continue
		}
		got := mesh.orders[0]
		c.want.Owner = cmp.Or(c.want.Owner, me)
		c.want.By, c.want.At, c.want.Given = "director-1", got.At, got.Given
		if got != c.want {
			t.Errorf("%s: %+v", body, got)
		}
		var told Order
		if err := json.Unmarshal([]byte(answer), &told); err != nil {
			t.Fatal(err)
		}
		for name, x := range map[string]struct {
			got  *time.Time
			want time.Duration
		}{"until": {told.Until, c.until}, "gone_at": {told.GoneAt, c.gone}} {
			if (x.got == nil) != (x.want < 0) || x.got != nil && (x.got.Sub(now) < x.want || x.got.Sub(now) > x.want+time.Minute) {
				t.Errorf("%s: %s %v, want %v after %v", body, name, x.got, x.want, now)
			}
		}
	}
}

// believe gives the server and its mesh another state of eu-west.
func believe(s *Server, mesh *oneView, eu view.Region) {
	mesh.view = &view.View{Regions: map[string]*view.Region{"us-east": mesh.view.Regions["us-east"], "eu-west": &eu}}
	built := steer.Build(steer.Input{Rankings: s.o.Snapshot().Rankings, View: mesh.view})
	s.o.Snapshot = func() *steer.Snapshot { return built }
}

// An order is refused if the other regions cannot carry the load, unless it is forced. It is always refused if it would
// leave too few regions.
func TestOrdersThatOthersCannotBear(t *testing.T) {
	s, mesh := newServer(t, "")
	at := serve(t, s)
	for _, body := range []string{
		`{"region":"us-east","kind":"drain"}`, `{"region":"us-east","kind":"pin-down"}`, `{"region":"us-east","kind":"shed","share":0.1}`,
	} {
		if code, answer := post(t, at, body); code != 409 || !strings.Contains(answer, "www.geo.example.com has no other working region. To do it anyway, add --force") || len(mesh.orders) > 0 {
			t.Errorf("%s: %d %s; orders %v", body, code, answer, mesh.orders)
		}
	}
	if code, answer := post(t, at, `{"region":"us-east","kind":"drain","force":true}`); code != 200 || len(mesh.orders) != 1 {
		t.Errorf("forced: %d %s; orders %v", code, answer, mesh.orders)
	}
	s, mesh = newServer(t, "")
	believe(s, mesh, view.Region{Order: &health.Order{Kind: health.PinDown}})
	at = serve(t, s)
	if code, answer := post(t, at, `{"region":"us-east","kind":"drain","force":true}`); code != 409 || !strings.Contains(answer, "www.geo.example.com would have too few regions (min_active). First run: nearcast undrain eu-west") {
		t.Errorf("the last region: %d %s; orders %v", code, answer, mesh.orders)
	}
}

// A planned drain is refused if it is not possible at its time. The response says when it begins, and when the region is gone.
func TestPlannedDrains(t *testing.T) {
	s, mesh := newServer(t, "")
	up := map[health.EndpointID]view.Endpoint{health.ID("www.geo.example.com.", "eu-west", "192.0.2.20"): {State: health.Up}}
	at := serve(t, s)
	now := time.Now()
	begin := now.Add(2 * time.Hour).UTC().Truncate(time.Second)
	order := func(kind string, length time.Duration) *health.Order {
		return &health.Order{Region: "eu-west", Kind: kind, By: "ns2", For: length, Given: now}
	}
	later := order(health.PlannedDrain, 0)
	later.Delay = 3 * time.Hour
	body := func(region string, begin time.Time, more string) string {
		return fmt.Sprintf(`{"region":%q,"kind":"drain","begin":%q%s}`, region, begin.Format(time.RFC3339), more)
	}
	plan := body("us-east", begin, `,"for":"1h"`)
	for _, c := range []struct {
		name string
		eu   view.Region
		body string
		code int
		want string
	}{
		{"the other region works", view.Region{Endpoints: up}, plan, 200, fmt.Sprintf(`"begin": %q`, begin.Format(time.RFC3339))},
		{"it fails", view.Region{}, plan, 409, "www.geo.example.com has no other working region. To do it anyway, add --force"},
		{"it is drained", view.Region{Endpoints: up, Order: order(health.Drain, 0), Drained: 1}, plan, 409, "First run: nearcast undrain eu-west"},
		{"it will be back", view.Region{Endpoints: up, Order: order(health.Drain, time.Hour), Drained: 1}, plan, 200, `"until"`},
		{"it will be drained later", view.Region{Endpoints: up, Planned: later}, plan, 200, `"until"`},
		{"both will be drained", view.Region{Endpoints: up, Planned: later}, body("us-east", begin, ""), 409, "First run: nearcast undrain eu-west"},
		{"another time", view.Region{Endpoints: up, Planned: later}, body("eu-west", begin, ""), 200, `"begin"`},
		{"a drain replaces a plan", view.Region{Endpoints: up, Planned: later}, `{"region":"eu-west","kind":"drain"}`, 200, "this order replaces a planned one: drained from "},
		{"undrain cancels it", view.Region{Endpoints: up, Planned: later}, `{"region":"eu-west","kind":"none"}`, 200, `"kind": "none"`},
		{"it is drained already", view.Region{Endpoints: up, Order: order(health.Drain, time.Hour), Drained: 1}, body("eu-west", begin, ""), 409, "eu-west has an order already: drained at ns2, until "},
		{"in the past", view.Region{Endpoints: up}, body("us-east", now, ""), 400, "is in the past. On this director, it is "},
		{"too late", view.Region{Endpoints: up}, body("us-east", now.Add(health.MaxDelay+time.Minute), ""), 400, "is more than 7 days away. Give the order later"},
		{"no time", view.Region{Endpoints: up}, `{"region":"us-east","kind":"drain","begin":"22:00"}`, 400, `begin: \"22:00\" is not a time such as`},
		{"no drain", view.Region{Endpoints: up}, `{"region":"us-east","kind":"pin-down","begin":"2026-12-20T22:00:00Z"}`, 400, "begin: accepted only for a drain"},
	} {
		believe(s, mesh, c.eu)
		mesh.orders = nil
		if code, answer := post(t, at, c.body); code != c.code || !strings.Contains(answer, c.want) || len(mesh.orders) != map[int]int{200: 1}[code] {
			t.Errorf("%s: %d %s; want %d %s; orders %v", c.name, code, answer, c.code, c.want, mesh.orders)
		}
	}

	o := order(health.PlannedDrain, time.Hour)
	o.Delay = begin.Sub(now)
	snapshot := s.o.Snapshot()
	if gone := goneAt(o, snapshot); !gone.Equal(o.Begin().Add(spreadTime)) {
		t.Errorf("gone at %v, and the drain begins at %v", gone, o.Begin())
	}
	o.Delay = time.Second // the answers from before the order have a TTL of 30 s
	if gone := goneAt(o, snapshot); !gone.Equal(now.Add(spreadTime + 30*time.Second)) {
		t.Errorf("gone at %v, and the order was given at %v", gone, now)
	}
}

// The response to a drain names other regions that are out at the same time.
func TestDrainsAtTheSameTime(t *testing.T) {
	s, mesh := newServer(t, "")
	believe(s, mesh, view.Region{Endpoints: map[health.EndpointID]view.Endpoint{health.ID("www.geo.example.com.", "eu-west", "192.0.2.20"): {State: health.Up}}})
	set := *s.o.Snapshot().Set
	set.Regions = append(slices.Clone(set.Regions), zones.Region{Name: "ap-south", Capacity: 100})
	s.o.Snapshot = func() *steer.Snapshot {
		return steer.Build(steer.Input{Rankings: rank(&set), View: mesh.view})
	}
	at, now := serve(t, s), time.Now()
	drain := func(after, length time.Duration) string {
		return fmt.Sprintf(`{"region":"us-east","kind":"drain","begin":%q,"for":%q}`, now.Add(after).UTC().Format(time.RFC3339), length)
	}
	planned := view.Region{Planned: &health.Order{Region: "ap-south", Kind: health.PlannedDrain, By: "ns2", Delay: 3 * time.Hour, For: time.Hour, Given: now}}
	for _, c := range []struct {
		name      string
		ap        view.Region
		body      string
		mentioned bool
	}{
		{"before it", planned, drain(time.Hour, time.Hour), false},
		{"both for a while", planned, drain(time.Hour, 150*time.Minute), true},
		{"after it", planned, drain(5*time.Hour, time.Hour), false},
		{"at once, without an end", planned, `{"region":"us-east","kind":"drain"}`, true},
		{"a part of the clients", planned, `{"region":"us-east","kind":"shed","share":0.5}`, false},
		{"the other one is set to up", view.Region{Order: &health.Order{Region: "ap-south", Kind: health.PinUp, By: "ns2"}}, `{"region":"us-east","kind":"drain"}`, false},
	} {
		mesh.view.Regions["ap-south"] = &c.ap
		code, answer := post(t, at, c.body)
		if got := strings.Contains(answer, "at the same time, ap-south is drained from "); code != 200 || got != c.mentioned {
			t.Errorf("%s: %d %s", c.name, code, answer)
		}
	}
}

// If an order could not be saved, the response must not say that it has no effect.
func TestOrdersThatFail(t *testing.T) {
	s, mesh := newServer(t, "")
	at := serve(t, s)
	for _, c := range []struct {
		err  error
		want string
	}{
		{fmt.Errorf("%w: disk full", healthmesh.ErrUnsaved), `"the order is in force, but not on this node's disk: disk full"`},
		{errors.New("too late"), `"the order is not in force: too late"`},
	} {
		mesh.err = c.err
		if code, answer := post(t, at, `{"kind":"freeze"}`); code != 500 || !strings.Contains(answer, c.want) {
			t.Errorf("%v: %d %s", c.err, code, answer)
		}
	}
}

func TestOrdersThatAreRefused(t *testing.T) {
	s, mesh := newServer(t, "")
	at := serve(t, s)
	for body, want := range map[string]string{
		`{"region":"mars","kind":"drain"}`:                                                    `region: \"mars\" is not one of us-east, eu-west`,
		`{"region":"us-east","kind":"freeze"}`:                                                `region: \"us-east\"; accepted: no region for a freeze`,
		`{"kind":"drain"}`:                                                                    `region: \"\" is not one of us-east, eu-west`,
		`{"region":"us-east","kind":"explode"}`:                                               `order of kind \"explode\"`,
		`{"region":"us-east","kind":"drain","for":"-2h"}`:                                     `for: \"-2h\" is not a duration above 0`,
		`{"region":"us-east","kind":"drain","over":"soon"}`:                                   `over: \"soon\" is not a duration above 0`,
		`{"region":"us-east","kind":"drain","over":"25h"}`:                                    `over 25h0m0s`,
		`{"region":"us-east","kind":"shed","share":2}`:                                        `with share 2`,
		`{"region":"us-east","kind":"drain","fro":"2h"}`:                                      `unknown field`,
		`{"region":"us-east","kind":"drain","reason":"` + strings.Repeat("x", 257) + `"}`:     `at most 256 bytes`,
		`{"region":"us-east","kind":"drain","reason":"` + strings.Repeat("x", maxBody) + `"}`: `too large`,
	} {
		if code, answer := post(t, at, body); code != 400 || !strings.Contains(answer, want) {
			t.Errorf("%.60s: %d %s, want %s", body, code, answer, want)
		}
	}
	if len(mesh.orders) > 0 {
		t.Fatalf("refused orders were given: %v", mesh.orders)
	}
}

// Answers of this director also count if it gives them after all others had the order. This happens if the region is
// the last one, for example.
func TestGoneAtCountsOwnAnswers(t *testing.T) {
	s, v := snapshot(t)
	s = steer.NewKeeper(s.Rankings, still{v}, slog.New(slog.DiscardHandler)).Snapshot()
	given := time.Now()
	o := &health.Order{Region: "us-east", Kind: health.Drain, Over: time.Minute, Given: given}
	expect := func(want time.Duration) {
		t.Helper()
		if got := goneAt(o, s).Sub(given).Round(time.Second); got != want {
			t.Errorf("gone after %v, want %v", got, want)
		}
	}
	const ttl = 30 * time.Second // TTL of the service
	svc := s.Set.Services[0]
	p := s.Pick(svc, dns.TypeA, s.Client(svc, steer.Asker{Source: netip.MustParseAddr("192.0.2.1")}), time.Now())
	expect(time.Minute + spreadTime + ttl)
	s.Answered(svc, &p, s.Tick(given.Add(30*time.Second)))
	expect(time.Minute + spreadTime + ttl)
	s.Answered(svc, &p, s.Tick(given.Add(5*time.Minute)))
	expect(5*time.Minute + ttl)

	p.Members[0] = 1 // as if eu-west, which is unreachable, had been in that answer
	s.Answered(svc, &p, s.Tick(given.Add(5*time.Minute)))
	if r := makeStatus("director-1", s, v, nil, given).Regions[1]; r.OldAnswersUntil == nil || r.OldAnswersUntil.Sub(given).Round(time.Second) != 5*time.Minute+ttl {
		t.Errorf("old answers of a region that is down: until %v, given %v", r.OldAnswersUntil, given)
	}
}

// still is a mesh with a fixed view.
type still struct{ view *view.View }

func (m still) View() *view.View       { return m.view }
func (still) Changed() <-chan struct{} { return nil }

// If no other region can answer, a drained region stays in the answers of all directors. Then nobody can say when it is
// gone.
func TestDrainOfTheLastRegion(t *testing.T) {
	const ttl = 30 * time.Second // TTL of the service
	s, mesh := newServer(t, "")
	given := time.Now()
	o := &health.Order{Region: "us-east", Kind: health.Drain, Given: given}
	mesh.view = &view.View{Regions: map[string]*view.Region{"us-east": {Order: o, Drained: 1}}}
	for _, c := range []struct {
		other health.State
		note  string
	}{
		{health.Up, ""},
		{health.Down, "clients still get us-east for www.geo.example.com: no other region works, so nearcast answers as if all regions worked"},
	} {
		believe(s, mesh, view.Region{Endpoints: map[health.EndpointID]view.Endpoint{
			health.ID("www.geo.example.com.", "eu-west", "192.0.2.20"): {State: c.other},
		}})
		got := toOrder(o, s.o.Snapshot(), mesh.view, given)
		if got.Note != c.note || got.StaysInAnswers != (c.note != "") || (got.GoneAt == nil) != (c.note != "") || got.GoneAt != nil && got.GoneAt.Sub(given).Round(time.Second) != spreadTime+ttl {
			t.Errorf("the other region is %v: gone at %v, given %v; note %q", c.other, got.GoneAt, given, got.Note)
		}
	}
}

// An order for a region that is not configured any more can still be ended. The status shows it.
func TestOrdersForARemovedRegion(t *testing.T) {
	s, mesh := newServer(t, "")
	order := func(kind string) *health.Order { return &health.Order{Region: "us-west", Kind: kind, Share: 0.5} }
	mesh.view = &view.View{Regions: map[string]*view.Region{
		"us-west": {Order: order(health.Drain), Shed: order(health.Shed)}, "drained": {Order: order(health.Drain)}, "heard": {},
	}}
	at := serve(t, s)
	for body, want := range map[string]int{
		`{"region":"us-west","kind":"none"}`:              200,
		`{"region":"us-west","kind":"shed"}`:              200,
		`{"region":"us-west","kind":"shed","share":0.25}`: 400,
		`{"region":"us-west","kind":"drain"}`:             400,
		`{"region":"drained","kind":"shed"}`:              400,
		`{"region":"heard","kind":"none"}`:                400,
	} {
		code, answer := post(t, at, body)
		if code != want || code == 200 && !strings.Contains(answer, "us-west is not in the configuration, so it gets no clients") {
			t.Errorf("%s: %d %s, want %d", body, code, answer, want)
		}
	}
	st := makeStatus("ns1", s.o.Snapshot(), mesh.view, nil, time.Now())
	if len(st.Leftover) != 3 || st.Leftover[1].Kind != health.Drain || st.Leftover[2].Kind != health.Shed {
		t.Errorf("orders in the status: %+v", st.Leftover)
	}
}

// A director that is lost may not hear an order. Then nobody can say when the region is gone.
func TestOrdersThatADirectorMayNotHear(t *testing.T) {
	given := time.Now()
	node := func(name, role string) view.Member { return view.Member{Name: name, Role: role} }
	lost := func(m view.Member, since time.Duration) view.View {
		return view.View{Gone: []view.Gone{{Member: m, Since: given.Add(since)}}}
	}
	members := []view.Member{node("ns1", "director"), node("ns2", "director"), node("agent", "agent")}
	heard := func(before time.Duration) map[string]*view.Region {
		return map[string]*view.Region{"us-east": {Heard: given.Add(-before)}}
	}
	for name, c := range map[string]struct {
		v    view.View
		want string
	}{
		"all are here":                        {view.View{Members: members}, ""},
		"a director is lost":                  {lost(members[1], -time.Hour), "ns2"},
		"it was lost when the order came":     {lost(members[1], lossTime/2), "ns2"},
		"it was lost later":                   {lost(members[1], time.Hour), ""},
		"it gave the order":                   {lost(members[0], lossTime/2), ""},
		"it was stopped":                      {view.View{Gone: []view.Gone{{Member: members[1], Left: true, Since: given}}}, ""},
		"it runs again, with another key":     {view.View{Gone: []view.Gone{{Member: members[1], Left: true, Since: given, Refused: view.OtherGossipKey}}}, "ns2"},
		"an agent is lost":                    {lost(members[2], -time.Hour), ""},
		"this director is cut off":            {view.View{Isolated: true, Members: members, Regions: heard(time.Minute)}, "ns2"},
		"this director was cut off later":     {view.View{Isolated: true, Members: members, Regions: heard(-time.Minute)}, ""},
		"no director is lost, but one region": {view.View{Members: members, Regions: heard(time.Minute)}, ""},
	} {
		s, _ := snapshot(t)
		for _, kind := range []string{health.Drain, health.PinDown, health.Shed, health.PinUp} {
			o := &health.Order{Region: "eu-west", Kind: kind, Share: 0.3, By: "ns1", Given: given}
			want := ""
			if c.want != "" && kind != health.PinUp {
				want = "these directors are lost, and may still send clients to eu-west: " + c.want + ". Ask them with dig, or stop them"
			}
			got := toOrder(o, s, &c.v, given)
			if gone := want == "" && (kind == health.Drain || kind == health.PinDown); got.Note != want || got.StaysInAnswers != (want != "") || (got.GoneAt != nil) != gone {
				t.Errorf("%s, %s: gone at %v, note %q, want %q", name, kind, got.GoneAt, got.Note, want)
			}
		}
	}
}

// A region that has no clients can be drained without force.
func TestDrainOfADeadRegion(t *testing.T) {
	s, _ := newServer(t, "")
	if code, answer := post(t, serve(t, s), `{"region":"eu-west","kind":"drain"}`); code != 200 || strings.Contains(answer, "note") {
		t.Errorf("status %d, %s; want 200, without a note", code, answer)
	}
}
