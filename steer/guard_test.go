package steer_test

import (
	"fmt"
	"slices"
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

// The faults that take their region out of the answers. The regions have 300, 200 and 100 of the capacity of 600.
func TestGuard(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west", "ap-south"))
	for _, c := range []struct{ name, view, want string }{
		{"unreachable regions leave, however many", "us-east unreachable fault=1, eu-west unreachable fault=2, ap-south up", "down down up"},
		{"a failing region leaves if the others can carry the load", "us-east down fault=1 busy=1, eu-west up, ap-south up", "down up up"},
		{"else it stays", "us-east down fault=1 busy=1.01, eu-west up, ap-south up", "kept up up"},
		{"without reported load all failing regions leave", "us-east down fault=1, eu-west down fault=2, ap-south up", "down down up"},
		{"the first to fail leaves, the second would be too much", "us-east down fault=2 busy=0.8, eu-west down fault=1 busy=0.6, ap-south up", "kept down up"},
		{"by when they began", "us-east down fault=1 busy=0.8, eu-west down fault=2 busy=0.6, ap-south up", "down kept up"},
		{"an unreachable region carries nothing", "us-east unreachable fault=1, eu-west down fault=2 busy=0.3, ap-south up", "down kept up"},
		{"a later failure changes nothing of an earlier one", "us-east unreachable fault=3, eu-west down fault=2 busy=1, ap-south up", "down down up"},
		{"a region that was drained before carries nothing", "us-east up drain=1 at=1, eu-west down fault=2000 busy=0.3, ap-south up", "drained kept up"},
		{"one that was drained after does not count", "us-east up drain=1 at=3, eu-west down fault=2000 busy=0.3, ap-south up", "drained down up"},
		{"the first doubtful region leaves, however large", "us-east doubtful fault=1, eu-west up, ap-south up", "unknown up up"},
		{"more only up to max_automatic_removal, 50 %", "us-east doubtful fault=1, eu-west doubtful fault=2, ap-south up", "unknown kept up"},
		{"two small ones may leave", "us-east up, eu-west doubtful fault=1, ap-south doubtful fault=2", "up unknown unknown"},
		{"nothing is left: no region is kept", "us-east down busy=0.9, eu-west down busy=0.9, ap-south down busy=0.9", "down down down"},
	} {
		got := states(t, build(t, set, c.view), c.view, dns.TypeA)
		if all := fmt.Sprint(got["us-east"], " ", got["eu-west"], " ", got["ap-south"]); all != c.want {
			t.Errorf("%s: %s\n%s, want\n%s", c.name, c.view, all, c.want)
		}
	}
}

// The answers of a region that the guard keeps in the answers, and what explanations and warnings say about it.
func TestKeptRegion(t *testing.T) {
	svc := service("nearest", "us-east", "eu-west", "ap-south") // 300, 200, 100
	svc.Regions[0].Addresses = []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1"}
	api := service("nearest", "us-east", "eu-west")
	api.Name, api.Regions[0].Addresses = "api", []string{"192.0.2.9"} // it works
	set := loadSet(t, svc, api)
	const beliefs = "us-east down fault=7 busy=1.8 192.0.2.2=unreachable 192.0.2.9=up, eu-west up, ap-south up"
	s, v := build(t, set, beliefs), viewOf(t, set, beliefs)
	p := s.Pick(set.Services[0], dns.TypeA, client(newJersey), time.Now())
	if got := answer(s, dns.TypeA, client(newJersey)); got != "us-east 192.0.2.1 192.0.2.3" || p.Sets[0].RRs[0].Header().Ttl != 30 {
		t.Errorf("%s with TTL %d; want the addresses of us-east that can be reached, with 30", got, p.Sets[0].RRs[0].Header().Ttl)
	}
	status := s.Status(v)[0]
	const why = "stays in the answers, because the other regions would have load 540, with a capacity of 300"
	const cause = "192.0.2.1 down: status 503; 192.0.2.2 unreachable: connection refused; 192.0.2.3 down: status 503; 2001:db8::1 down: status 503; " + why
	if us := status.Regions[0]; us.State != "kept" || us.Cause != cause {
		t.Errorf("us-east is %s: %s; want kept: %s", us.State, us.Cause, cause)
	}
	if want := "www.geo.example.com. in us-east: " + cause + "; try the service yourself. If it works, correct the health check. Otherwise repair the region. To move its clients, even if this overloads the other regions, run: nearcast pin us-east down --force (this also takes it out for api.geo.example.com, where it works)"; len(status.Warnings) != 1 || status.Warnings[0] != want {
		t.Errorf("warnings %q, want %q", status.Warnings, want)
	}
	e, err := s.Explain(v, "www.geo.example.com.", dns.TypeA, asker(newJersey+"/32"))
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"guard us-east " + why, "us-east: gets this client; " + cause,
	} {
		if !strings.Contains(text(e), want) {
			t.Errorf("no %q in\n%s", want, text(e))
		}
	}
	changes := steer.Changes(build(t, set, "us-east up, eu-west up, ap-south up"), s, v)
	if want := "us-east kept (was up) for www.geo.example.com.: " + cause; len(changes) != 1 || changes[0].String() != want {
		t.Errorf("changes are %v, want %s", changes, want)
	}
}

// drawn returns a service with 2 to 5 regions, with random weights and guards.
func drawn(t *testing.T, rt *rapid.T) *steer.Rankings {
	names := []string{"us-east", "us-west", "eu-west", "eu-mid", "ap-south"}[:rapid.IntRange(2, 5).Draw(rt, "regions")]
	svc := service(rapid.SampledFrom([]string{"failover", "weighted"}).Draw(rt, "policy"), names...)
	for i := range svc.Regions {
		w := float64(rapid.IntRange(1, 10).Draw(rt, "weight")) / 10
		svc.Regions[i].Weight = &w
	}
	svc.MaxAutomaticRemoval = rapid.IntRange(1, 100).Draw(rt, "percent")
	svc.MinActive = rapid.IntRange(1, len(names)).Draw(rt, "active")
	return rank(loadSet(t, svc))
}

// drawRegions draws a state for each region, in the syntax of view.
func drawRegions(t *rapid.T, set *zones.Set) []string {
	all := make([]string, len(set.Regions))
	for i, r := range set.Regions {
		state := rapid.SampledFrom([]string{"up", "up", "unknown", "unheard", "down", "unreachable", "doubtful", "one family"}).Draw(t, r.Name)
		at, busy := rapid.IntRange(0, 9).Draw(t, "fault"), rapid.IntRange(0, 15).Draw(t, "busy")
		switch state {
		case "down", "unreachable", "doubtful":
			state += fmt.Sprintf(" fault=%d busy=%g", at, float64(busy)/10)
		case "one family":
			state = fmt.Sprintf("up 192.0.2.%d=down@%d", 10*i+1, at)
		}
		if order := rapid.SampledFrom([]string{"", "", "", "drain=1", "drain=0.5", "pin-down", "pin-up"}).Draw(t, "order"); order != "" && state != "unknown" {
			state += fmt.Sprintf(" %s at=%d", order, rapid.IntRange(0, 9).Draw(t, "at"))
		}
		all[i] = r.Name + " " + state
	}
	return all
}

// states returns the members' states for a family, after evidence, orders and guards.
func states(t failer, s *steer.Snapshot, beliefs string, qtype uint16) map[string]string {
	e, err := s.Explain(viewOf(t, s.Set, beliefs), "www.geo.example.com.", qtype, asker(newJersey+"/32"))
	if err != nil {
		t.Fatalf("%v", err)
	}
	all := map[string]string{}
	for _, c := range e.Candidates {
		all[c.Region] = c.State
	}
	return all
}

// These rules hold for all evidence and orders: No client is sent to an unreachable region while another one may work.
// Orders leave min_active regions. Each client gets an answer. The previous snapshot makes no difference.
func TestGuardsHold(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		ranked := drawn(t, rt)
		svc := ranked.Set.Services[0]
		beliefs := strings.Join(drawRegions(rt, ranked.Set), ",")
		before := steer.Build(steer.Input{Rankings: ranked, View: viewOf(rt, ranked.Set, strings.Join(drawRegions(rt, ranked.Set), ","))})
		v := viewOf(rt, ranked.Set, beliefs)
		s := steer.Build(steer.Input{Rankings: ranked, View: v})
		if after := steer.Build(steer.Input{Rankings: ranked, View: v, Previous: before}); !after.SameAnswers(s) {
			rt.Fatalf("%s: answers differ by what was before", beliefs)
		}
		for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
			ordered, available := 0, false
			all := states(rt, s, beliefs, qtype)
			for _, state := range all {
				switch state {
				case "drained", "pinned-down":
					ordered++
				case "up", "unknown":
					available = true
				}
			}
			if len(svc.Members)-ordered < svc.Active {
				rt.Fatalf("%s: orders leave %d members, min_active is %d", beliefs, len(svc.Members)-ordered, svc.Active)
			}
			p := s.Pick(svc, qtype, client(drawAddr(rt).String()), time.Now())
			if p.N < 1 || p.Sets[0] == nil || p.FailOpen == available {
				rt.Fatalf("%s: %d regions answer, open %v", beliefs, p.N, p.FailOpen)
			}
			for _, j := range p.Members[:p.N] {
				name := ranked.Set.Regions[svc.Members[j].Region].Name
				if available && all[name] != "up" && strings.Contains(beliefs, name+" unreachable") {
					rt.Fatalf("%s: %s answers", beliefs, name)
				}
			}
		}
	})
}

// A later fault never changes the decision on an earlier one, as long as any region can answer.
func TestALaterFaultBringsNoneBack(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		ranked := drawn(t, rt)
		regions := drawRegions(rt, ranked.Set)
		build := func() (map[string]string, bool) {
			beliefs := strings.Join(regions, ",")
			s := steer.Build(steer.Input{Rankings: ranked, View: viewOf(rt, ranked.Set, beliefs)})
			return states(rt, s, beliefs, dns.TypeA), s.Pick(ranked.Set.Services[0], dns.TypeA, client(newJersey), time.Now()).FailOpen
		}
		was, open := build()
		i := rapid.IntRange(0, len(regions)-1).Draw(rt, "later")
		name := ranked.Set.Regions[i].Name
		if open || was[name] != "up" {
			rt.Skip("a fault of what is down already, or where the service fails open, is not a later one")
		}
		_, order, _ := strings.Cut(regions[i], " up")
		regions[i] = name + " " + rapid.SampledFrom([]string{"down busy=0.5", "unreachable", "doubtful"}).Draw(rt, "fault") + " fault=100000" + order
		is, open := build()
		for region, state := range was {
			if !open && region != name && is[region] != state {
				rt.Fatalf("%v: with the later fault %s is %s, was %s", regions, region, is[region], state)
			}
		}
	})
}

// There is a warning if most of a service's capacity has never been seen up, because all clients then go to the rest.
func TestUnknownRegionsAreWarnedOf(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west", "ap-south")) // 300, 200 and 100
	for beliefs, want := range map[string]string{
		"us-east unheard, eu-west unknown, ap-south up":   "www.geo.example.com.: no agent has a result for us-east, eu-west (83 % of the capacity); no client is sent there while other regions are up; start agents there (nearcast agent --region NAME), or look at their logs",
		"us-east up, eu-west unheard, ap-south up":        "",
		"us-east unheard, eu-west unheard, ap-south down": "",
	} {
		if got := strings.Join(build(t, set, beliefs).Status(viewOf(t, set, beliefs))[0].Warnings, "; "); got != want {
			t.Errorf("%s: %q, want %q", beliefs, got, want)
		}
	}
}

// A freeze keeps a failed region in the answers. The status says that it fails.
func TestAFreezeHidesNoFailure(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west"))
	before := viewOf(t, set, "us-east up, eu-west up")
	v := &view.View{Freeze: &health.Order{Kind: health.Freeze, By: "d1"}, Regions: view.Freeze(viewOf(t, set, "us-east down, eu-west up").Regions, before.Regions)}
	s := steer.Build(steer.Input{Rankings: rank(set), View: v})
	if got := answer(s, dns.TypeA, client(newJersey)); got != "us-east 192.0.2.1" {
		t.Errorf("%s, want us-east", got)
	}
	status := s.Status(v)[0]
	us, eu := status.Regions[0], status.Regions[1]
	if !us.Hidden || eu.Hidden || us.Endpoints[0].Reason != "down without the freeze: status 503" || !strings.Contains(us.Cause, "192.0.2.1 fails (status 503), but a freeze keeps it in the answers") {
		t.Errorf("us-east: %+v\neu-west: %+v", us, eu)
	}
	if !strings.Contains(us.Cause, "without the freeze, the state would change") || eu.Cause != "checks succeed (frozen at d1)" {
		t.Errorf("us-east: %s; eu-west: %s", us.Cause, eu.Cause)
	}
	if want := "www.geo.example.com.: us-east fails, but a freeze keeps it in the answers; to send its clients to other regions, run: nearcast unfreeze"; !slices.Contains(status.Warnings, want) {
		t.Errorf("warnings %q, want %q", status.Warnings, want)
	}
}

// A standby region fails, and the others have no room. It gets no clients in any case, so it counts as down.
func TestAStandbyRegionIsNotKept(t *testing.T) {
	set := loadSet(t, service("failover", "eu-west", "us-east"))
	const beliefs = "eu-west up, us-east down fault=1 busy=2"
	s, v := build(t, set, beliefs), viewOf(t, set, beliefs)
	status := s.Status(v)[0]
	if us := status.Regions[1]; us.State != "down" || strings.Contains(us.Cause, "stays") || len(status.Warnings) > 0 {
		t.Errorf("us-east is %s: %s; warnings %q", us.State, us.Cause, status.Warnings)
	}
}
