package steer_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

var fiveRegions = []string{"us-east", "us-west", "eu-west", "eu-mid", "ap-south"}

func TestRules(t *testing.T) {
	svc := service("nearest", fiveRegions...)
	svc.Rules = []zones.RuleConfig{
		{Networks: []string{"193.0.6.0/24"}, Regions: [][]string{{"us-west"}}},
		{Countries: []string{"NL"}, Regions: [][]string{{"eu-mid"}, {"eu-west"}}, Only: true},
		{Subdivisions: []string{"New Jersey"}, Regions: [][]string{{"ap-south"}}},
		{Continents: []string{"AS"}, Regions: [][]string{{"us-east", "us-west"}, {"eu-mid"}}},
	}
	set := loadSet(t, svc)
	const up = "us-east up, us-west up, eu-west up, eu-mid up, ap-south up"
	for _, tt := range []struct{ name, beliefs, client, want, says string }{
		{"the first rule that matches counts", up, amsterdam, "us-west", "rule number 1, for networks 193.0.6.0/24: first us-west, then the others"},
		{"after the rule's regions, the nearest follows", "us-east up, us-west down, eu-west up, eu-mid up, ap-south up", amsterdam, "eu-mid", ""},
		{"a network beside it has the next rule", up, "193.0.7.1", "eu-mid", "rule number 2, for countries NL: first eu-mid, then eu-west, and no other region"},
		{"the second region of a rule", "us-east up, us-west up, eu-west up, eu-mid down, ap-south up", "193.0.7.1", "eu-west", ""},
		{"a fence holds if all of its regions are down", "us-east up, us-west up, eu-west down, eu-mid down, ap-south up", "193.0.7.1", "eu-mid", "us-east: a rule gives these clients only other regions"},
		{"a subdivision", up, newJersey, "ap-south", ""},
		{"a later group of a rule", "us-east down, us-west down, eu-west up, eu-mid up, ap-south up", mumbai, "eu-mid", "rule number 4, for continents AS: first us-east and us-west, then eu-mid, then the others"},
		{"no rule", up, "217.0.0.1", "eu-mid", "rank nearest: eu-mid"}, // Germany
	} {
		s := build(t, set, tt.beliefs)
		e, err := s.Explain(viewOf(t, set, tt.beliefs), "www.geo.example.com.", dns.TypeA, asker(tt.client+"/32"))
		if err != nil {
			t.Fatal(err)
		}
		if got := text(e); e.Region != tt.want || !strings.Contains(got, tt.says) {
			t.Errorf("%s: %s, want %s, and %q in\n%s", tt.name, e.Region, tt.want, tt.says, got)
		}
	}
}

// A fence whose regions are all down is a problem for its clients, although the service works for others.
func TestFenceWithoutARegion(t *testing.T) {
	svc := service("nearest", "us-east", "eu-west")
	svc.Rules = []zones.RuleConfig{{Countries: []string{"NL"}, Regions: [][]string{{"eu-west"}}, Only: true}}
	set := loadSet(t, svc)
	const beliefs = "us-east up, eu-west down"
	s, v := build(t, set, beliefs), viewOf(t, set, beliefs)
	if got := answer(s, dns.TypeA, client(amsterdam)); got != "open eu-west 192.0.2.11" {
		t.Errorf("a client in the fence gets %s", got)
	}
	if got := answer(s, dns.TypeA, client(newJersey)); got != "us-east 192.0.2.1" {
		t.Errorf("a client outside gets %s", got)
	}
	if !s.Status(v)[0].FailOpen {
		t.Error("the status does not show that clients get a region that is down")
	}
}

// If a rule keeps clients in a region, a drain of this region does not move them, and says so.
func TestADrainNamesClientsThatARuleKeeps(t *testing.T) {
	svc := service("nearest", "us-east", "eu-west")
	svc.Rules = []zones.RuleConfig{{Countries: []string{"FR"}, Regions: [][]string{{"eu-west"}}, Only: true}}
	set := loadSet(t, svc)
	const drained, down = "us-east up, eu-west drained", "us-east down, eu-west drained"
	if got, want := build(t, set, drained).Remains(viewOf(t, set, drained), "eu-west"), "clients in countries FR still get eu-west for www.geo.example.com: rule 1 allows no other region that works"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if got := build(t, set, down).Remains(viewOf(t, set, down), "eu-west"); !strings.Contains(got, "no other region works") {
		t.Errorf("%q, want the reason for all clients", got)
	}
}

// The last resort answers only if no region can.
func TestLastResort(t *testing.T) {
	svc := service("nearest", "us-east", "eu-west")
	svc.LastResort = &zones.LastResortConfig{Addresses: []string{"192.0.2.99"}}
	svc.Rules = []zones.RuleConfig{
		{Countries: []string{"NL"}, Regions: [][]string{{"eu-west"}}, Only: true, LastResort: &zones.LastResortConfig{Addresses: []string{"192.0.2.98", "2001:db8::98"}}},
		{Countries: []string{"IN"}, Regions: [][]string{{"eu-west"}}, Only: true},
	}
	set := loadSet(t, svc)
	for _, tt := range []struct {
		name, beliefs, client string
		qtype                 uint16
		want                  string
	}{
		{"a region can answer", "us-east unknown, eu-west unreachable", newJersey, dns.TypeA, "us-east 192.0.2.1"},
		{"no region can", "us-east unreachable, eu-west drained", newJersey, dns.TypeA, "open last resort 192.0.2.99"},
		{"it has no address of this type", "us-east unreachable, eu-west drained", newJersey, dns.TypeAAAA, "open last resort NODATA"},
		{"the rule has its own", "us-east up, eu-west unreachable", amsterdam, dns.TypeAAAA, "open last resort 2001:db8::98"},
		{"a rule that excludes other regions excludes the last resort of the service", "us-east unreachable, eu-west unreachable", mumbai, dns.TypeA, "open eu-west 192.0.2.11"},
	} {
		s, v := build(t, set, tt.beliefs), viewOf(t, set, tt.beliefs)
		if got := answer(s, tt.qtype, client(tt.client)); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
		if e, err := s.Explain(v, "www.geo.example.com.", tt.qtype, asker(tt.client+"/32")); err != nil || strings.Contains(tt.want, "last resort") != strings.Contains(text(e), "the last resort answers") {
			t.Errorf("%s: %v\n%s", tt.name, err, text(e))
		}
	}
	const beliefs = "us-east up, eu-west unreachable"
	want := "www.geo.example.com.: no region of rule 1 is up, so clients in countries NL get the last resort, 192.0.2.98, 2001:db8::98; repair eu-west, or undrain it. " +
		"no region of rule 2 is up, so clients in countries IN get answers as if all regions were up, also removed and drained ones; repair eu-west, or undrain it"
	if got := build(t, set, beliefs).Status(viewOf(t, set, beliefs))[0].Warnings; !slices.Contains(got, want) {
		t.Errorf("warnings %q, want %q", got, want)
	}
}

// With round-robin, a client network gets the next region after each TTL, and at any time all regions have as many networks.
func TestRoundRobin(t *testing.T) {
	regions := []string{"us-east", "eu-west", "ap-south"} // 300, 200, 100
	set := loadSet(t, service("round-robin", regions...))
	s := build(t, set, "us-east up, eu-west up, ap-south up")
	svc, now := set.Services[0], time.Unix(1_800_000_000, 0)
	count := map[uint16]int{}
	networks(func(a string) {
		first := s.Pick(svc, dns.TypeA, client(a), now).Members[0]
		count[first]++
		for i := range uint16(4) {
			at := now.Add(time.Duration(i) * time.Duration(svc.TTL) * time.Second)
			if got, want := s.Pick(svc, dns.TypeA, client(a), at).Members[0], (first+i)%3; got != want {
				t.Fatalf("%s gets region %d after %d TTLs, want %d", a, got, i, want)
			}
		}
	})
	for j, n := range count {
		if !near(n, 1./3) {
			t.Errorf("%s has %d of %d networks, want a third", regions[j], n, sampled)
		}
	}
}

// Draining a region moves only its clients, also if regions near each other share them. With round-robin, all clients change their regions all the time. So there, the
// others only have to take turns.
func TestADrainMovesOnlyTheClientsOfTheRegion(t *testing.T) {
	regions, now := []string{"amsterdam", "paris", "zurich", "eu-mid", "us-east"}, time.Unix(1_800_000_000, 0)
	for _, policy := range []string{"nearest", "failover", "weighted", "round-robin", "least-load"} {
		set := loadSet(t, service(policy, regions...))
		ranked, svc := rank(set), set.Services[0]
		crowds := ranked.Table.Crowds()
		during := func(drained ...string) *steer.Snapshot {
			return steer.Build(steer.Input{Rankings: ranked, View: steer.Assume(set, steer.Assumption{Drained: drained})})
		}
		before := during()
		for j, drained := range regions {
			after, had := during(drained), 0
			for _, c := range crowds {
				a := steer.Client{Client: geo.NewClient(c.Client, 32)}
				if policy == "round-robin" {
					var got []uint16
					for i := range len(regions) - 1 {
						got = append(got, after.Pick(svc, dns.TypeA, a, now.Add(time.Duration(i)*time.Duration(svc.TTL)*time.Second)).Members[0])
					}
					if slices.Sort(got); slices.Contains(got, uint16(j)) || len(slices.Compact(got)) < len(regions)-1 {
						t.Fatalf("%s without %s: %v gets the regions %v in turn", policy, drained, c.Client, got)
					}
					continue
				}
				was, is := before.Pick(svc, dns.TypeA, a, now).Members[0], after.Pick(svc, dns.TypeA, a, now).Members[0]
				if (was != is) != (int(was) == j) {
					t.Fatalf("%s without %s: %v moves from %s to %s", policy, drained, c.Client, regions[was], regions[is])
				}
				if int(was) == j {
					had++
				}
			}
			if had == 0 && policy != "round-robin" && (policy != "failover" || j == 0) {
				t.Errorf("%s: %s has no clients", policy, drained)
			}
			if j > 0 {
				continue // one forecast is enough
			}
			f := after.Compare(svc, crowds, func(c geo.Crowd) steer.Answerer { return before.Answerer(svc, c) }, func(c geo.Crowd) steer.Answerer { return after.Answerer(svc, c) })
			if slices.ContainsFunc(f.Moves, func(m steer.Move) bool { return m.From != drained }) {
				t.Errorf("%s without %s: the forecast moves clients of other regions: %+v", policy, drained, f.Moves[:min(len(f.Moves), 5)])
			}
		}
	}
}

// A private client subnet does not tell a place, so the resolver's address decides. But a rule can name such a network.
func TestRuleForAPrivateNetwork(t *testing.T) {
	svc := service("nearest", "us-east", "eu-west")
	svc.Rules = []zones.RuleConfig{{Networks: []string{"10.1.0.0/16", "fd00:1::/32", "0.0.0.0/1"}, Regions: [][]string{{"eu-west"}}, Only: true}}
	set := loadSet(t, svc)
	s := build(t, set, "us-east up, eu-west up")
	for subnet, want := range map[string]string{
		"10.1.2.0/24": "eu-west for /16",
		"fd00:1::/56": "eu-west for /32",
		"10.0.2.0/24": "us-east for /16", // 0.0.0.0/1 does not count as naming it. A wider scope would cover the rule's network
	} {
		c := s.Client(set.Services[0], steer.Asker{Source: netip.MustParseAddr(newJersey), Subnet: netip.MustParsePrefix(subnet)})
		p := s.Pick(set.Services[0], dns.TypeA, c, time.Now())
		if got := fmt.Sprintf("%s for /%d", s.RegionsIn(set.Services[0], &p)[0], c.Scope(p.Scope)); got != want {
			t.Errorf("%s gets %s, want %s", subnet, got, want)
		}
	}
}
