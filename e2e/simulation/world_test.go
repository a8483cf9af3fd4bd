package simulation

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/geo/compact"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// regionNames are the names of simulated regions.
var regionNames = []string{"us-east", "eu-west", "ap-south", "us-west", "eu-mid"}

// The services of a simulated director: www uses the nearest region, with both families. api uses weights, with two
// regions in an answer. plain has no checks.
const (
	www, api, plain = "www.geo.example.com.", "api.geo.example.com.", "plain.geo.example.com."
	simEndpoints    = 3 // checked endpoints of a region: two of www, one of api; the endpoint of plain follows them
)

func addresses(region string) (www4, www6, api4, plain4 string) {
	for i, name := range regionNames {
		if name == region {
			return fmt.Sprintf("192.0.2.%d", i+1), fmt.Sprintf("2001:db8:%d::1", i+1), fmt.Sprintf("198.51.100.%d", i+1), fmt.Sprintf("203.0.113.%d", i+1)
		}
	}
	panic(region)
}

// targetsOf returns the endpoints of a region.
func targetsOf(region string) (all []check.Target) {
	get := check.Check{Type: "http"}.Validate("", func(string, any, string) {}) // sets its defaults
	www4, www6, api4, plain4 := addresses(region)
	for i, endpoint := range []string{www4, www6, api4, plain4} {
		t := check.Target{Name: endpoint, Region: region, Service: []string{www, www, api, plain}[i], Endpoint: endpoint, Checks: []check.Check{get}}
		if t.Service == plain {
			t.Checks = nil
		}
		t.ID = health.ID(t.Service, region, endpoint)
		all = append(all, t)
	}
	return all
}

// endpointsOf has the endpoints of each region, in the order of targetsOf.
var endpointsOf = func() map[string][]health.EndpointID {
	all := make(map[string][]health.EndpointID)
	for _, region := range regionNames {
		for _, t := range targetsOf(region) {
			all[region] = append(all[region], t.ID)
		}
	}
	return all
}()

// A simWorld has the zones and geography of simulated directors, and the configuration that all nodes know. It is
// immutable.
type simWorld struct {
	set     *zones.Set
	survey  *steer.Rankings
	clients []steer.Client
	keys    map[string]*wire.Identity // of each region's agents and of each director
	keyFile string                    // file with a gossip key
	targets []check.Target
}

// plan returns the configuration in the form that the mesh uses.
func (w *simWorld) plan(s schedule) *view.Plan {
	p := &view.Plan{Witnesses: s.witnesses}
	for _, t := range w.targets {
		p.Endpoints = append(p.Endpoints, view.PlanEndpoint{
			ID: t.ID, Service: t.Service, Region: t.Region, Address: t.Endpoint, Checked: len(t.Checks) > 0, Remote: t.Remote(), Rising: t.Rising(), Falling: t.Falling(),
		})
	}
	for i := range s.regions {
		r := view.PlanRegion{Name: regionNames[i], Capacity: regionConfigs[regionNames[i]].Capacity}
		if s.signed {
			r.Keys = []wire.PublicKey{w.keys[r.Name].Public()}
		}
		p.Regions = append(p.Regions, r)
	}
	for i := range s.directors {
		if s.listed {
			p.Directors = append(p.Directors, w.keys[directorName(i)].Public())
		}
	}
	return p
}

// makeWorlds returns worlds with 2 and more regions, by the number of regions.
func makeWorlds(t *testing.T) []*simWorld {
	table := smallTable()
	keyFile := filepath.Join(t.TempDir(), "gossip.key")
	if err := os.WriteFile(keyFile, []byte(healthmesh.GenerateKey()), 0o600); err != nil {
		t.Fatal(err)
	}
	worlds := make([]*simWorld, len(regionNames)+1)
	for n := 2; n <= len(regionNames); n++ {
		w := zones.ServiceConfig{Name: "www", TTL: 30, Steer: "nearest", CheckText: "tcp port 80"}
		a := zones.ServiceConfig{Name: "api", TTL: 30, Steer: "weighted", Answers: 2, CheckText: "tcp port 80"}
		p := zones.ServiceConfig{Name: "plain", TTL: 30, Steer: "failover"}
		for _, region := range regionNames[:n] {
			www4, www6, api4, plain4 := addresses(region)
			w.Regions = append(w.Regions, zones.MemberConfig{Region: region, Addresses: []string{www4, www6}})
			a.Regions = append(a.Regions, zones.MemberConfig{Region: region, Addresses: []string{api4}})
			p.Regions = append(p.Regions, zones.MemberConfig{Region: region, Addresses: []string{plain4}})
		}
		set := zonesOf(t, w, a, p)
		worlds[n] = &simWorld{set: set, survey: steer.Rank(set, table), keys: make(map[string]*wire.Identity), keyFile: keyFile}
		for i := range maxDirectors {
			worlds[n].keys[directorName(i)] = identity(t)
		}
		for _, region := range regionNames[:n] {
			worlds[n].keys[region] = identity(t)
			worlds[n].targets = append(worlds[n].targets, targetsOf(region)...)
		}
		for _, c := range []string{"10.1.1.1", "70.1.2.3", "130.4.5.6", "200.7.8.9", "2001:db8:1::1", "2001:db8:8000::1"} {
			worlds[n].clients = append(worlds[n].clients, clientAt(c))
		}
	}
	return worlds
}

func directorName(i int) string { return fmt.Sprintf("d%d", i) }

func identity(t *testing.T) *wire.Identity {
	return wire.NewIdentity()
}

// smallTable returns a table with four IPv4 places and two IPv6 places.
func smallTable() *geo.Table {
	d := &compact.Data{Source: "simulation", Labels: []compact.Label{
		{Country: "US", Lat: 4071, Lon: -7400}, {Country: "NL", Lat: 5237, Lon: 490}, {Country: "IN", Lat: 1908, Lon: 7288}, {Country: "US", Lat: 3777, Lon: -12242},
	}}
	for i := range uint64(4) {
		d.V4 = append(d.V4, compact.Run{Start: i * compact.Units4 / 4, Count: compact.Units4 / 4, Label: uint32(i + 1)})
	}
	a := netip.MustParseAddr("2001:db8::").As16()
	start := uint64(0)
	for _, b := range a[:6] {
		start = start<<8 | uint64(b)
	}
	d.V6 = []compact.Run{{Start: start, Count: 1 << 15, Label: 2}, {Start: start + 1<<15, Count: 1 << 15, Label: 3}}
	return geo.FromCompact(d)
}

// A simAnswer is the answer to a client.
type simAnswer struct {
	service string
	qtype   uint16
	client  netip.Addr
	regions []string
	records string
	open    bool
}

func (a simAnswer) String() string {
	return fmt.Sprintf("%s %s %v: %v%s%s\n", a.service, dns.TypeToString[a.qtype], a.client, a.regions, a.records, map[bool]string{true: " open"}[a.open])
}

// endpoint returns the endpoint of a region that the answer would contain.
func (a simAnswer) endpoint(region string) health.EndpointID {
	switch {
	case a.service == api:
		return endpointsOf[region][2]
	case a.service == plain:
		return endpointsOf[region][3]
	case a.qtype == dns.TypeAAAA:
		return endpointsOf[region][1]
	}
	return endpointsOf[region][0]
}

// answersOf returns a snapshot's answers to all clients. An empty answer is an error.
func (w *simWorld) answersOf(s *steer.Snapshot) (all []simAnswer, err error) {
	for _, svc := range w.set.Services {
		for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
			if svc.Name != www && qtype == dns.TypeAAAA {
				continue
			}
			for _, c := range w.clients {
				p := s.Pick(svc, qtype, c, time.Now())
				a := simAnswer{service: svc.Name, qtype: qtype, client: c.Addr, open: p.FailOpen}
				for i := range p.N {
					if p.Sets[i] == nil || len(p.Sets[i].RRs) == 0 {
						return nil, fmt.Errorf("%s to %v has no records of type %d", svc.Name, c.Addr, qtype)
					}
					a.regions = append(a.regions, w.set.Regions[svc.Members[p.Members[i]].Region].Name)
					for _, rr := range p.Sets[i].RRs {
						a.records += (" " + strings.TrimPrefix(rr.String(), rr.Header().String()))
					}
				}
				if p.N == 0 {
					return nil, fmt.Errorf("%s to %v is empty", svc.Name, c.Addr)
				}
				all = append(all, a)
			}
		}
	}
	return all, nil
}

// regionConfigs are the regions at the places of well-known data centres.
var regionConfigs = map[string]zones.RegionConfig{
	"us-east":  {Name: "us-east", Location: []float64{38.95, -77.45}, Capacity: 300},
	"us-west":  {Name: "us-west", Location: []float64{45.60, -121.18}, Capacity: 300},
	"eu-west":  {Name: "eu-west", Location: []float64{53.35, -6.26}, Capacity: 200},
	"eu-mid":   {Name: "eu-mid", Location: []float64{50.11, 8.68}, Capacity: 100},
	"ap-south": {Name: "ap-south", Location: []float64{19.08, 72.88}, Capacity: 100},
}

// zonesOf compiles a zone geo.example.com. with the given services.
func zonesOf(t *testing.T, services ...zones.ServiceConfig) *zones.Set {
	dir := t.TempDir()
	zone := "$ORIGIN geo.example.com.\n$TTL 300\n@ SOA ns1 hostmaster 1 3600 600 604800 30\n@ NS ns1\nns1 A 192.0.2.1\n"
	if err := os.WriteFile(filepath.Join(dir, "z"), []byte(zone), 0o600); err != nil {
		t.Fatal(err)
	}
	var regions []zones.RegionConfig
	for _, m := range services[0].Regions {
		regions = append(regions, regionConfigs[m.Region])
	}
	set := zones.Load(dir, regions, []zones.ZoneConfig{{Name: "geo.example.com", File: "z", Services: services}},
		func(key string, value any, accepted string) { t.Errorf("%s: %v: %s", key, value, accepted) })
	if set == nil {
		t.FailNow()
	}
	return set
}

func clientAt(addr string) steer.Client {
	a := netip.MustParseAddr(addr)
	return steer.Client{Client: geo.NewClient(a, a.BitLen())}
}
