package steer_test

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
	"github.com/nearcast/nearcast/zones/dnssec"
)

// world is the embedded database, compiled once for all tests.
var world = sync.OnceValue(func() *geo.Table {
	return geo.Load(geo.Config{}, "", nil, nil, func(key string, value any, accepted string) {
		panic(fmt.Sprint(key, value, accepted))
	})
})

// Regions at the places of well-known data centres, in the order in which tests use them.
var sites = map[string]zones.RegionConfig{
	"us-east":  {Name: "us-east", Location: []float64{38.95, -77.45}, Capacity: 300},
	"us-west":  {Name: "us-west", Location: []float64{45.60, -121.18}, Capacity: 300},
	"eu-west":  {Name: "eu-west", Location: []float64{53.35, -6.26}, Capacity: 200},
	"eu-mid":   {Name: "eu-mid", Location: []float64{50.11, 8.68}, Capacity: 100},
	"ap-south": {Name: "ap-south", Location: []float64{19.08, 72.88}, Capacity: 100},
	// These three and eu-mid are so near each other that they share clients.
	"amsterdam": {Name: "amsterdam", Location: []float64{52.37, 4.90}, Capacity: 200},
	"paris":     {Name: "paris", Location: []float64{48.86, 2.35}, Capacity: 100},
	"zurich":    {Name: "zurich", Location: []float64{47.38, 8.54}, Capacity: 100},
}

// loadSet compiles a zone geo.example.com. with the given services and their regions.
func loadSet(t testing.TB, services ...zones.ServiceConfig) *zones.Set {
	t.Helper()
	return loadSetAt(t, sites, services...)
}

// loadSetAt does the same with other regions than the usual ones.
func loadSetAt(t testing.TB, sites map[string]zones.RegionConfig, services ...zones.ServiceConfig) *zones.Set {
	t.Helper()
	return loadSigned(t, sites, nil, services...)
}

// loadSigned also signs the zone, unless signer is nil.
func loadSigned(t testing.TB, sites map[string]zones.RegionConfig, signer *dnssec.Signer, services ...zones.ServiceConfig) *zones.Set {
	t.Helper()
	dir := t.TempDir()
	zone := "$ORIGIN geo.example.com.\n$TTL 300\n@ SOA ns1 hostmaster 1 3600 600 604800 30\n@ NS ns1\nns1 A 192.0.2.1\n"
	if err := os.WriteFile(filepath.Join(dir, "z"), []byte(zone), 0o600); err != nil {
		t.Fatal(err)
	}
	var regions []zones.RegionConfig
	seen := map[string]bool{}
	for _, s := range services {
		for _, m := range s.Regions {
			if !seen[m.Region] {
				seen[m.Region] = true
				regions = append(regions, sites[m.Region])
			}
		}
	}
	set := zones.Load(dir, regions, []zones.ZoneConfig{{Name: "geo.example.com", File: "z", Services: services, Signer: signer}},
		func(key string, value any, accepted string) { t.Errorf("%s: %v: %s", key, value, accepted) })
	if set == nil {
		t.FailNow()
	}
	return set
}

// service returns a checked service. Its n-th region has the addresses 192.0.2.(10n+1) and 2001:db8:n::1.
func service(steer string, regions ...string) zones.ServiceConfig {
	s := zones.ServiceConfig{Name: "www", TTL: 30, Steer: steer, CheckText: "tcp port 80"}
	for i, r := range regions {
		s.Regions = append(s.Regions, zones.MemberConfig{
			Region: r, Addresses: []string{fmt.Sprintf("192.0.2.%d", 10*i+1), fmt.Sprintf("2001:db8:%d::1", i)},
		})
	}
	return s
}

// failer has the methods of a test or a property that fixtures need.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// viewOf makes a view from a short text, such as "us-east up, eu-west unreachable fault=7, ap-south drained, eu-mid up
// 192.0.2.1=down@3". All endpoints of a region have its state, unless they are named. "fault=7" and "@3" are the
// times at which a fault began. "busy=0.9" is the load of all regions at that time. Orders follow the state:
// "drain=0.75" (progress), "pin-up", "pin-down", "shed=0.2". "at=5" is the second at which an order was given.
// Planned drains also have the longest TTL ("planned=8") and the delay ("begun=10"). "load=7" and "live=50" are amounts.
// "free=0.3" is the free part of the capacity, and "overflow=0.2" the part of its clients that a full region passes on. "start=0.25" is the progress of a slow start.
func viewOf(t failer, set *zones.Set, text string) *view.View {
	t.Helper()
	v := &view.View{Regions: map[string]*view.Region{}, Starts: view.Starts{}}
	for part := range strings.SplitSeq(text, ",") {
		f := strings.Fields(part)
		if r := region(t, set, f[0], f[1], f[2:]); r != nil {
			v.Regions[f[0]] = r
		}
		for _, m := range f {
			if part, ok := strings.CutPrefix(m, "start="); ok {
				started, _ := strconv.ParseFloat(part, 64)
				for _, svc := range set.Services {
					v.Starts[view.StartKey(f[0], svc.Name)] = view.Start{Part: started}
				}
			}
		}
	}
	return v
}

func region(t failer, set *zones.Set, name, state string, more []string) *view.Region {
	t.Helper()
	r := &view.Region{Agents: []string{name + "-0"}}
	order := func(kind string) *health.Order { return &health.Order{Region: name, Kind: kind, By: "test"} }
	others := endpoint("up")
	switch state {
	case "up":
	case "down", "unreachable":
		others = endpoint(state)
	case "doubtful": // no agent reports, and no other region checks it
		r.Silent, r.Agents, others = true, nil, endpoint("doubtful:no agent has a result")
	case "drained":
		r.Order, r.Drained = order(health.Drain), 1
	case "unheard": // only known from an order, or no agent has reported yet
		others = endpoint("unknown")
	case "unknown":
		return nil
	default:
		t.Fatalf("%q is no state", state)
	}
	named := map[string]view.Endpoint{}
	for _, m := range more {
		key, value, _ := strings.Cut(m, "=")
		x, _ := strconv.ParseFloat(value, 64)
		switch key {
		case "fault":
			others.Since = health.Stamp(x)
		case "busy":
			others.LoadAtFailure = uint16(1000 * x)
		case "load":
			r.Load, r.HasLoad = x, true
		case "live":
			r.Capacity = x
		case "free":
			r.Free = x
		case "overflow", "guests": // the part of its own clients, or of its guests, that the region passes on
			if r.Overflow = health.Overflow(x); key == "overflow" {
				r.Overflow += health.AllGuests
			}
			for i := range set.Regions {
				set.Regions[i].PassesOn = true
			}
		case "drain":
			r.Order, r.Drained = order(health.Drain), x
		case "planned":
			r.Planned, r.MaxTTL = order(health.PlannedDrain), uint32(x)
		case "begun":
			r.Order, r.Drained = order(health.PlannedDrain), 1
			r.Order.Delay = time.Duration(x) * time.Second
		case "pin-up", "pin-down":
			r.Order = order(key)
		case "shed":
			r.Shed = order(health.Shed)
			r.Shed.Share = x
		case "start": // see viewOf
		case "at":
			r.Order.At = time.Unix(int64(x), 0)
		default:
			named[key] = endpoint(value)
		}
	}
	r.Endpoints = ends(set, name, named, others)
	return r
}

// endpoint makes an endpoint from "up", "down", "unreachable", "doubtful" or "unknown". "down@3" adds the time of the
// change, and "down:timeout" adds a reason.
func endpoint(text string) view.Endpoint {
	word, at, _ := strings.Cut(text, "@")
	word, reason, _ := strings.Cut(word, ":")
	since, _ := strconv.ParseUint(at, 10, 64)
	e := view.Endpoint{Since: health.Stamp(since)}
	for e.State = health.Doubtful; e.State > health.Unknown && e.State.String() != word; e.State-- {
	}
	e.Reason = cmp.Or(reason, map[health.State]string{health.Down: "status 503", health.Unreachable: "connection refused"}[e.State])
	return e
}

// ends returns all endpoints of a region in a set. The named ones are given, and all others are equal to others.
func ends(set *zones.Set, region string, named map[string]view.Endpoint, others view.Endpoint) map[health.EndpointID]view.Endpoint {
	all := map[health.EndpointID]view.Endpoint{}
	for _, svc := range set.Services {
		for _, m := range svc.Members {
			if set.Regions[m.Region].Name != region {
				continue
			}
			for _, name := range m.Endpoints() {
				e, ok := named[name]
				if !ok {
					e = others
				}
				all[health.ID(svc.Name, region, name)] = e
			}
		}
	}
	return all
}

func build(t testing.TB, set *zones.Set, beliefs string) *steer.Snapshot {
	t.Helper()
	return steer.Build(steer.Input{Generation: 1, Rankings: rank(set), View: viewOf(t, set, beliefs)})
}

func client(a string) steer.Client {
	addr := netip.MustParseAddr(a)
	return steer.Client{Client: geo.NewClient(addr, addr.BitLen())}
}

// Clients with places that the database knows.
const (
	newJersey = "128.112.1.1"
	amsterdam = "193.0.6.139"
	mumbai    = "117.192.0.1"
)

var lastRankings atomic.Pointer[steer.Rankings]

// rank ranks the services of a set for the world. Most tests have the same regions, so it reuses the maps of the last call.
func rank(set *zones.Set) *steer.Rankings {
	r := steer.RankAfter(cmp.Or(lastRankings.Load(), &steer.Rankings{}), set, world())
	lastRankings.Store(r)
	return r
}
