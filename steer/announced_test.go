package steer_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// An announcing world has regions all over the planet, and names below apps. Region r has the address 192.0.2.r+1.
type announcing struct {
	base  *zones.Set
	gates []*zones.Gate
}

func newAnnouncing(t testing.TB, regions int, c zones.AnnouncedConfig, services ...zones.ServiceConfig) *announcing {
	t.Helper()
	dir, rng := t.TempDir(), rand.New(rand.NewPCG(3, 3))
	if err := os.WriteFile(filepath.Join(dir, "z"), []byte("$TTL 300\n@ SOA ns1 hostmaster 1 3600 600 604800 30\n@ NS ns1\nns1 A 192.0.2.1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var configs []zones.RegionConfig
	for r := range regions {
		configs = append(configs, zones.RegionConfig{Name: fmt.Sprint("r", r), Location: []float64{rng.Float64()*100 - 40, rng.Float64()*360 - 180}, Capacity: 100})
	}
	c.Under, c.Addresses, c.MaxNames, c.CheckText = "apps", []string{"192.0.2.0/24"}, 10000, "tcp port 80"
	a := &announcing{base: zones.Load(dir, configs, []zones.ZoneConfig{{Name: "geo.example.com", File: "z", Services: services, Announced: []zones.AnnouncedConfig{c}}},
		func(key string, value any, accepted string) { t.Fatalf("%s: %v: %s", key, value, accepted) })}
	for _, r := range configs {
		a.gates = append(a.gates, a.base.Gate(r.Name))
	}
	return a
}

func addressOf(region int) string { return fmt.Sprint("192.0.2.", region+1) }

func (a *announcing) announce(name string, regions ...int) {
	for _, r := range regions {
		a.gates[r].Admit(zones.Announcement{Name: name + ".apps.geo.example.com", Targets: []string{addressOf(r)}})
	}
}

// view returns a view in which some regions are unreachable.
func (a *announcing) view(down ...int) *view.View {
	v := &view.View{Regions: map[string]*view.Region{}}
	for r, region := range a.base.Regions {
		e := view.Endpoint{State: health.Up}
		if slices.Contains(down, r) {
			e.State = health.Unreachable
		}
		v.Regions[region.Name] = &view.Region{Endpoints: map[health.EndpointID]view.Endpoint{}}
		for _, svc := range a.base.WithTemplates() {
			v.Regions[region.Name].Endpoints[health.ID(svc.HealthName(), region.Name, addressOf(r))] = e
		}
	}
	return v
}

func someRegions(rng *rand.Rand, of, oneIn int) (regions []int) {
	sure := rng.IntN(of)
	for r := range of {
		if r == sure || rng.IntN(oneIn) == 0 {
			regions = append(regions, r)
		}
	}
	return regions
}

func serviceOf(set *zones.Set, name string) *zones.Service {
	wire := make([]byte, 255)
	n, _ := dns.PackDomainName(name+".geo.example.com.", wire, 0, nil, false)
	return set.Find(wire[:n]).Node.Service
}

// An announced name gives the same answers as a configured service with its regions.
func TestAnnouncedAsConfigured(t *testing.T) {
	const regions, names = 8, 6
	rng := rand.New(rand.NewPCG(4, 4))
	var configured []zones.ServiceConfig
	var members [][]int
	for i := range names {
		members = append(members, someRegions(rng, regions, 2))
		c := zones.ServiceConfig{Name: fmt.Sprint("www", i), BandKM: new(0.0), CheckText: "tcp port 80"}
		for _, r := range members[i] {
			c.Regions = append(c.Regions, zones.MemberConfig{Region: fmt.Sprint("r", r), Addresses: []string{addressOf(r)}})
		}
		if slices.Contains(members[i], 3) {
			c.Rules = []zones.RuleConfig{{Continents: []string{"AS"}, Regions: [][]string{{"r3"}}}}
		}
		configured = append(configured, c)
	}
	a := newAnnouncing(t, regions, zones.AnnouncedConfig{BandKM: new(0.0), Rules: []zones.RuleConfig{{Continents: []string{"AS"}, Regions: [][]string{{"r3"}}}}}, configured...)
	for i := range names {
		a.announce(fmt.Sprint("app", i), members[i]...)
	}
	set, _ := a.base.With(a.gates)
	rankings := rank(a.base).WithAnnounced(set, nil)
	for _, down := range [][]int{nil, {3}, {0, 1, 5}} {
		s := steer.Build(steer.Input{Rankings: rankings, View: a.view(down...), Hurry: down != nil})
		for range 3000 {
			addr, i := randomAddr(rng), rng.IntN(names)
			if l, _ := world().Locate(client(addr.String()).Addr); !l.Known {
				continue // all regions share these clients, by a hash of the service's name
			}
			got := s.Pick(serviceOf(set, fmt.Sprintf("app%d.apps", i)), dns.TypeA, client(addr.String()), time.Time{})
			want := s.Pick(serviceOf(set, fmt.Sprint("www", i)), dns.TypeA, client(addr.String()), time.Time{})
			if got.Members[0] != want.Members[0] || got.FailOpen != want.FailOpen {
				t.Fatalf("regions %v, down %v, client %v: member %d, want %d", members[i], down, addr, got.Members[0], want.Members[0])
			}
		}
	}
}

// Clients of a rule with "only" get no other region, also if no region of the rule announces the name. This is no failure.
func TestAnnouncedOutsideOfAFence(t *testing.T) {
	a := newAnnouncing(t, 3, zones.AnnouncedConfig{Rules: []zones.RuleConfig{
		{Countries: []string{"NL"}, Regions: [][]string{{"r2"}}, Only: true, LastResort: &zones.LastResortConfig{Addresses: []string{"198.51.100.1"}}},
	}})
	a.announce("shop", 0, 1)
	set, _ := a.base.With(a.gates)
	v := a.view()
	s := steer.Build(steer.Input{Rankings: rank(a.base).WithAnnounced(set, nil), View: v})
	if got := answer(s, dns.TypeA, client(amsterdam)); !strings.HasSuffix(got, "last resort 198.51.100.1") {
		t.Errorf("inside the fence: %s", got)
	}
	if got := answer(s, dns.TypeA, client(mumbai)); !strings.HasPrefix(got, "r") {
		t.Errorf("outside: %s", got)
	}
	p := s.Pick(set.Services[0], dns.TypeA, client(amsterdam), time.Time{})
	if e := text(s.ExplainPick(v, set.Services[0], &p, asker(amsterdam+"/32"))); !strings.Contains(e, "none of its regions announces this name") {
		t.Error(e)
	}
	if st := s.Status(v)[0]; st.FailOpen || len(st.Warnings) > 0 {
		t.Errorf("%+v", st)
	}
}

// With too many different sets of regions, distances are coarse. Answers still have only working regions that announce the name, and mostly the nearest one.
func TestAnnouncedWithManySetsOfRegions(t *testing.T) {
	a, rng := newAnnouncing(t, 20, zones.AnnouncedConfig{BandKM: new(0.0)}), rand.New(rand.NewPCG(5, 5))
	for i := range 400 {
		a.announce(fmt.Sprint("app", i), append(someRegions(rng, 20, 4), 1)...)
	}
	set, _ := a.base.With(a.gates)
	v := a.view(0)
	s := steer.Build(steer.Input{Rankings: rank(a.base).WithAnnounced(set, nil), View: v})
	coarse, nearest := 0, 0
	for _, svc := range set.Services {
		for _, c := range []string{newJersey, amsterdam, mumbai} {
			p := s.Pick(svc, dns.TypeA, client(c), time.Time{})
			e := s.ExplainPick(v, svc, &p, asker(c+"/32"))
			working := slices.DeleteFunc(slices.Clone(e.Candidates), func(c steer.Candidate) bool { return c.State != "up" })
			best := slices.MinFunc(working, func(a, b steer.Candidate) int { return int(*a.DistanceKM - *b.DistanceKM) })
			isCoarse := strings.Contains(text(e), "different sets of regions")
			if e.Region != working[0].Region || !isCoarse && e.Region != best.Region {
				t.Fatalf("%s:\n%s", svc.Name, text(e))
			}
			if isCoarse {
				if coarse++; e.Region == best.Region {
					nearest++
				}
			}
		}
	}
	if t.Logf("%d of %d coarse answers have the nearest region", nearest, coarse); coarse == 0 || 2*nearest < coarse {
		t.Fail()
	}
}

// BenchmarkAnnounce measures a director after a region has changed its list. 20 regions announce 5,000 names.
func BenchmarkAnnounce(b *testing.B) {
	for _, oneIn := range []int{1, 4, 1000} {
		b.Run(fmt.Sprintf("in one of %d regions", oneIn), func(b *testing.B) {
			a, rng := newAnnouncing(b, 20, zones.AnnouncedConfig{}), rand.New(rand.NewPCG(6, 6))
			for i := range 5000 {
				a.announce(fmt.Sprint("app", i), someRegions(rng, 20, oneIn)...)
			}
			base, v := rank(a.base), a.view()
			s := steer.Build(steer.Input{Rankings: base, View: v})
			for b.Loop() {
				set, _ := a.base.With(a.gates)
				next := steer.Build(steer.Input{Rankings: base.WithAnnounced(set, s.Rankings), View: v, Previous: s})
				steer.Changes(s, next, v)
				s = next
			}
		})
	}
}
