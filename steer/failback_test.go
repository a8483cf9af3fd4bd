package steer_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"pgregory.net/rapid"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// manual returns a service with manual failback.
func manual(regions ...string) zones.ServiceConfig {
	s := service("failover", regions...)
	s.Failback = "manual"
	return s
}

// waits gives regions of a view an order to wait, by the second at which it was given.
func waits(v *view.View, group string, at map[string]int64) *view.View {
	for name, second := range at {
		if v.Regions[name] == nil {
			v.Regions[name] = &view.Region{}
		}
		v.Regions[name].Waits = map[string]*health.Order{group: {Region: name, Kind: health.Wait, Group: group, By: "test", At: time.Unix(second, 0)}}
	}
	return v
}

const www = "www.geo.example.com."

// A region that has to wait answers only if no other region works and there is no last resort. The status says why.
func TestARegionWaits(t *testing.T) {
	last := manual("us-east", "eu-west")
	last.LastResort = &zones.LastResortConfig{Addresses: []string{"192.0.2.99"}}
	auto := service("failover", "us-east", "eu-west")
	two, three := manual("us-east", "eu-west"), manual("us-east", "eu-west", "ap-south")
	for _, c := range []struct {
		name, view string
		svc        zones.ServiceConfig
		waits      map[string]int64
		want       string
		state      string // of us-east
	}{
		{"it works again", "us-east up, eu-west up", two, map[string]int64{"us-east": 1}, "eu-west 192.0.2.11", "waiting"},
		{"it still fails", "us-east down, eu-west up", two, map[string]int64{"us-east": 1}, "eu-west 192.0.2.11", "down"},
		{"nothing is known of the other", "us-east up, eu-west unheard", two, map[string]int64{"us-east": 1}, "eu-west 192.0.2.11", "waiting"},
		{"the other fails", "us-east up, eu-west down", two, map[string]int64{"us-east": 1}, "us-east 192.0.2.1", "waiting"},
		{"the other fails, and there is a last resort", "us-east up, eu-west down", last, map[string]int64{"us-east": 1}, "open last resort 192.0.2.99", "waiting"},
		{"the other fails, too", "us-east down, eu-west down", two, map[string]int64{"us-east": 1}, "open eu-west 192.0.2.11", "down"},
		{"all waited, and fail", "us-east down, eu-west down", two, map[string]int64{"us-east": 2, "eu-west": 1}, "open eu-west 192.0.2.11", "down"},
		{"all wait: the one that has waited longest", "us-east up, eu-west up", two, map[string]int64{"us-east": 2, "eu-west": 1}, "eu-west 192.0.2.11", "waiting"},
		{"pinned up", "us-east up pin-up, eu-west up", two, map[string]int64{"us-east": 1}, "us-east 192.0.2.1", "up"},
		{"drained", "us-east up drain=1, eu-west up", two, map[string]int64{"us-east": 1}, "eu-west 192.0.2.11", "drained"},
		{"drained, and the other fails", "us-east up drain=1, eu-west down", two, map[string]int64{"us-east": 1}, "open eu-west 192.0.2.11", "drained"},
		{"automatic failback", "us-east up, eu-west up", auto, map[string]int64{"us-east": 1}, "us-east 192.0.2.1", "up"},
		{"it takes no load, so the next one that fails stays", "us-east up, eu-west down busy=0.9, ap-south up", three, map[string]int64{"us-east": 1}, "eu-west 192.0.2.11", "waiting"},
		{"the guard does not keep it", "us-east down busy=0.9, eu-west up, ap-south up", three, map[string]int64{"us-east": 1}, "eu-west 192.0.2.11", "down"},
	} {
		set := loadSet(t, c.svc)
		v := waits(viewOf(t, set, c.view), www, c.waits)
		s := steer.Build(steer.Input{Generation: 1, Rankings: rank(set), View: v})
		if got, state := answer(s, dns.TypeA, client(amsterdam)), s.Status(v)[0].Regions[0].State; got != c.want || state != c.state {
			t.Errorf("%s: %s, us-east is %s; want %s, %s", c.name, got, state, c.want, c.state)
		}
		cause := s.Status(v)[0].Regions[0].Cause
		if says := strings.Contains(cause, "waits for: nearcast return us-east"); says != (c.state == "waiting" || c.state == "down") {
			t.Errorf("%s: the cause is %q", c.name, cause)
		}
	}
}

// If a region waits for services with different databases, the status says how to return only one of them.
func TestTheCommandReturnsOneDatabase(t *testing.T) {
	shop := manual("us-east", "eu-west")
	shop.Name = "shop"
	set := loadSet(t, manual("us-east", "eu-west"), shop)
	v := waits(viewOf(t, set, "us-east up, eu-west up"), www, map[string]int64{"us-east": 1})
	for _, want := range []string{"run: nearcast return us-east", "run: nearcast return us-east --service www.geo.example.com"} {
		s := steer.Build(steer.Input{Generation: 1, Rankings: rank(set), View: v})
		if warnings := s.Status(v)[0].Warnings; len(warnings) != 1 || !strings.HasSuffix(warnings[0], want) {
			t.Errorf("warnings %q, want %q at the end", warnings, want)
		}
		v.Regions["us-east"].Waits["shop.geo.example.com."] = &health.Order{Region: "us-east", Kind: health.Wait, Group: "shop.geo.example.com.", By: "test", At: time.Unix(2, 0)}
	}
}

// Services with one database leave a region together, and also with automatic failback.
func TestServicesLeaveTogether(t *testing.T) {
	pay, accounts := service("failover", "us-east", "eu-west"), service("failover", "us-east", "eu-west")
	accounts.Name, accounts.Together = "accounts", "www"
	accounts.Regions[0].Addresses, accounts.Regions[1].Addresses = []string{"192.0.2.101"}, []string{"192.0.2.111"}
	set := loadSet(t, pay, accounts)
	for _, c := range []struct{ view, pay, accounts string }{
		{"us-east up, eu-west up", "us-east", "us-east"},
		{"us-east up 192.0.2.101=down, eu-west up", "eu-west", "eu-west"},
		{"us-east up 192.0.2.1=down, eu-west up", "eu-west", "eu-west"}, // its IPv6 clients leave, too
		{"us-east up 192.0.2.101=doubtful, eu-west up", "eu-west", "eu-west"},
		{"us-east up 192.0.2.101=down, eu-west up 192.0.2.111=down", "us-east", "us-east"},                   // accounts works nowhere, so pay has no reason to leave
		{"us-east up 192.0.2.101=down, eu-west up 192.0.2.11=down 2001:db8:1::1=down", "us-east", "eu-west"}, // no region works for both
	} {
		s, v := build(t, set, c.view), viewOf(t, set, c.view)
		for i, want := range []string{c.pay, c.accounts} {
			for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA}[:2-i] {
				e, err := s.Explain(v, set.Services[i].Name, qtype, asker(amsterdam+"/32"))
				if err != nil {
					t.Fatal(err)
				}
				if e.Region != want {
					t.Errorf("%s: %s goes to %s for type %d, want %s", c.view, set.Services[i].Name, e.Region, qtype, want)
				}
			}
		}
	}
}

// A mesh of one director, which gets its own orders at once.
type waitingMesh struct {
	news
	k      *steer.Keeper
	set    *zones.Set
	orders map[string]int64 // by region
	given  int
}

func newWaitingMesh(t interface {
	failer
	Cleanup(func())
}, set *zones.Set, rankings *steer.Rankings) *waitingMesh {
	m := &waitingMesh{set: set, orders: map[string]int64{}}
	m.view.Store(&view.View{})
	m.k = steer.NewKeeper(rankings, m, slog.New(slog.DiscardHandler))
	m.k.OnWait(func(o health.Order) bool {
		m.given++
		m.orders[o.Region] = int64(m.given)
		return true
	})
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { m.k.Run(ctx); close(done) }()
	t.Cleanup(func() { cancel(); <-done })
	return m
}

// see gives the director a view, and then another one as long as it gives orders.
func (m *waitingMesh) see(t failer, text string) *steer.Snapshot {
	t.Helper()
	for given := -1; given != m.given; {
		given = m.given
		m.view.Store(waits(viewOf(t, m.set, text), www, m.orders))
		if err := m.k.Follow(context.Background()); err != nil {
			t.Fatalf("%v", err)
		}
	}
	return m.k.Snapshot()
}

// Clients stay in a region as long as it works and no operator returns another one. This is so for all sequences of failures and drains.
func TestClientsDoNotComeBackByThemselves(t *testing.T) {
	names := []string{"us-east", "eu-west", "ap-south"}
	set := loadSet(t, manual(names...))
	rankings := rank(set)
	rapid.Check(t, func(t *rapid.T) {
		m := newWaitingMesh(t, set, rankings)
		states := map[string]string{"us-east": "up", "eu-west": "up", "ap-south": "up"}
		text := func() string {
			var parts []string
			for _, name := range names {
				parts = append(parts, name+" "+states[name])
			}
			return strings.Join(parts, ", ")
		}
		at := func(s *steer.Snapshot) string {
			return strings.Fields(strings.TrimPrefix(answer(s, dns.TypeA, client(amsterdam)), "open "))[0]
		}
		before, history := at(m.see(t, text())), ""
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			name := rapid.SampledFrom(names).Draw(t, "region")
			action := rapid.SampledFrom([]string{"up", "up", "up drain=1", "up pin-down", "down", "down", "unreachable", "doubtful", "return"}).Draw(t, "action")
			switch {
			case action != "return":
				states[name] = action
			case states[name] == "up": // otherwise the API refuses it
				delete(m.orders, name)
			}
			after := at(m.see(t, text()))
			history += fmt.Sprintf("\n%s %s: %s gets the clients; orders %v", name, action, after, m.orders)
			if after != before && states[before] == "up" && action != "return" {
				t.Fatalf("clients left %s, which works:%s", before, history)
			}
			before = after
		}
	})
}

// A director gives one order for each failure and each drain. It gives none after a return that it hears before it hears of the repair.
func TestOrdersToWait(t *testing.T) {
	set := loadSet(t, manual("us-east", "eu-west"))
	m := newWaitingMesh(t, set, rank(set))
	for _, step := range []struct {
		view  string
		ended bool // an operator has returned us-east
		given int
	}{
		{"us-east down, eu-west up", false, 1}, // also for a director that starts now
		{"us-east unreachable, eu-west up", false, 1},
		{"us-east down, eu-west up", true, 1},
		{"us-east up, eu-west up", false, 1},
		{"us-east up, eu-west down", false, 1},   // it had no clients
		{"us-east down, eu-west down", false, 1}, // nobody else gets the clients
		{"us-east down, eu-west up", false, 2},
		{"us-east up, eu-west up", true, 2},
		{"us-east up drain=0.5, eu-west up", false, 2}, // it still has clients
		{"us-east up drain=1, eu-west down", false, 2}, // nobody else gets the clients
		{"us-east up drain=1, eu-west up", false, 3},
		{"us-east up drain=1, eu-west up", true, 3},
		{"us-east up, eu-west up", false, 3},
		{"us-east up, eu-west up drain=1", false, 3}, // it had no clients
		{"us-east up pin-down, eu-west up", false, 4},
	} {
		if step.ended {
			clear(m.orders)
		}
		if m.see(t, step.view); m.given != step.given {
			t.Errorf("%s: %d orders given, want %d", step.view, m.given, step.given)
		}
	}
}

// A director that hears only one of several other regions gives no order about a silent region. It gives the order when it hears two.
func TestOneRegionMakesNobodyWait(t *testing.T) {
	set := loadSet(t, manual("us-east", "eu-west", "ap-south"))
	for silent, want := range map[string]int{"": 1, "ap-south": 0} {
		m := newWaitingMesh(t, set, rank(set))
		v := viewOf(t, set, "us-east unreachable, eu-west up, ap-south up")
		for name, r := range v.Regions {
			r.LastReport = 7
			if name == "us-east" || name == silent {
				r.Silent, r.Agents = true, nil
			}
		}
		m.view.Store(v)
		if err := m.k.Follow(t.Context()); err != nil {
			t.Fatal(err)
		}
		if m.given != want {
			t.Errorf("%q is silent, too: %d orders given, want %d", silent, m.given, want)
		}
	}
}

// A service leaves its first region because another service fails there. It does not come back by itself, although this region is only the standby of the
// other service.
func TestARegionWaitsForAllServicesOfAGroup(t *testing.T) {
	accounts := service("failover", "us-east", "eu-west")
	accounts.Name, accounts.Together = "accounts", "www"
	accounts.Rules = []zones.RuleConfig{{Networks: []string{"0.0.0.0/0", "::/0"}, Regions: [][]string{{"eu-west"}}}}
	accounts.Regions[0].Addresses, accounts.Regions[1].Addresses = []string{"192.0.2.101"}, []string{"192.0.2.111"}
	set := loadSet(t, manual("us-east", "eu-west"), accounts)
	m := newWaitingMesh(t, set, rank(set))
	for _, view := range []string{"us-east up 192.0.2.101=down, eu-west up", "us-east up, eu-west up"} {
		if got := answer(m.see(t, view), dns.TypeA, client(amsterdam)); got != "eu-west 192.0.2.11" || m.given != 1 {
			t.Errorf("%s: %s answers, and %d orders were given; want eu-west and 1", view, got, m.given)
		}
	}
}

// A drain that is over does not bring the clients back: the database of the region misses what was written elsewhere.
func TestARegionWaitsAfterItsDrain(t *testing.T) {
	set := loadSet(t, manual("us-east", "eu-west"))
	for _, order := range []string{"drain=1", "begun=10", "pin-down"} {
		m := newWaitingMesh(t, set, rank(set))
		for _, view := range []string{"us-east up " + order + ", eu-west up", "us-east up, eu-west up"} {
			s := m.see(t, view)
			if got := answer(s, dns.TypeA, client(amsterdam)); got != "eu-west 192.0.2.11" {
				t.Errorf("%s: %s answers", view, got)
			}
			if got := s.WaitsAfterDrain("us-east"); len(got) != 1 || got[0] != www {
				t.Errorf("%s: %q wait", view, got)
			}
			if got := s.WaitsAfterDrain("eu-west"); got != nil {
				t.Errorf("%s: %q wait in the standby region", view, got)
			}
		}
		const both = "us-east up drain=1, eu-west down"
		if s := m.see(t, both); !strings.Contains(strings.Join(s.Status(viewOf(t, set, both))[0].Warnings, "; "), "no region is up, so clients get the region that they had last, although it fails; repair a region or the health check, or end a drain") {
			t.Errorf("%s: warnings %q", both, s.Status(viewOf(t, set, both))[0].Warnings)
		}
	}
}

// Only one of two services with one database has failed. While it waits for failback_after, the other one must not return.
func TestServicesReturnTogetherAfterAWait(t *testing.T) {
	first, second := service("failover", "us-east", "eu-west"), service("failover", "us-east", "eu-west")
	first.FailbackAfter = new(time.Minute)
	second.Name, second.Together = "api", first.Name
	set := loadSet(t, first, second)
	v := viewOf(t, set, "us-east up, eu-west up")
	v.Starts[view.StartKey("us-east", set.Services[1].Name)] = view.Start{}
	s := steer.Build(steer.Input{Generation: 1, Rankings: rank(set), View: v})
	if got, want := answer(s, dns.TypeA, client(amsterdam)), "eu-west 192.0.2.11"; got != want {
		t.Errorf("the service that never failed answers %s, want %s", got, want)
	}
}
