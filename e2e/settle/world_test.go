package settle

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/overflow"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

const (
	ttl         = 30 // seconds
	connections = 60 // seconds that a connection lasts at most after the answer has changed
	target      = 0.8
	smoothing   = 10 * time.Second
	lateness    = 5  // seconds until agents can read a load
	maxAge      = 30 // seconds for which agents report the last load that they could read
	demandPause = 10 // seconds between two times at which agents learn the demand, without a change
)

var places = []zones.RegionConfig{
	{Name: "us-east", Location: []float64{38.95, -77.45}},
	{Name: "eu-mid", Location: []float64{50.11, 8.68}},
	{Name: "me-central", Location: []float64{25.20, 55.27}},
	{Name: "ap-south", Location: []float64{19.08, 72.88}},
	{Name: "ap-southeast", Location: []float64{1.35, 103.82}},
	{Name: "ap-east", Location: []float64{35.68, 139.69}},
}

// A region has users, and agents that read the load.
type region struct {
	name     string
	capacity float64
	users    [timeZones]float64
	load     float64           // now
	past     [lateness]float64 // the loads of the last seconds
	seen     float64           // the load that agents can read now
	isDown   bool
	agents   []*agent
}

type agent struct {
	load   float64 // average of what it reads
	unread int     // seconds since it could read the load
	overflow.Controller
}

// update lets the agents of a region read its load, and says whether their decision changed.
func (r *region) update(sc *scenario, second int, demand health.Demand) (changed bool) {
	r.seen, r.past[second%lateness] = r.past[second%lateness], r.load
	for i, a := range r.agents {
		read, ok := r.seen, true
		if sc.reads != nil && second >= event {
			read, ok = sc.reads(second, r, i)
		}
		if a.unread++; ok {
			a.unread = 0
			a.load -= (read - a.load) * math.Expm1(-1/smoothing.Seconds())
		}
		if r.isDown || second < 2*ttl { // until then, some resolvers have not asked yet
			continue
		}
		changed = a.Update(overflow.Region{Load: a.load, Unread: !ok, Capacity: r.capacity, Target: target, TTL: ttl * time.Second, Smooth: smoothing, Demand: demand}, time.Second) || changed
	}
	return changed
}

// reported returns what directors believe if the region has several agents: of two values, the lower one.
func (r *region) reported(value func(*agent) float64) float64 {
	lowest := math.Inf(1)
	for _, a := range r.agents {
		lowest = min(lowest, value(a))
	}
	return lowest
}

// A result has the loads of a run, as parts of the capacity.
type result struct {
	loads [][]float64 // by second and region
	level []float64   // by second: of all regions that work
	alone float64     // the highest load if each client always got the region that it gets at the event

	// At the end:
	km, least float64   // how far users are from their regions on average, and the least that is possible
	forecast  []float64 // the loads that "nearcast simulate" shows
}

// A fakeMesh gives directors a view.
type fakeMesh struct {
	view    atomic.Pointer[view.View]
	changed chan struct{}
}

func (m *fakeMesh) View() *view.View         { return m.view.Load() }
func (m *fakeMesh) Changed() <-chan struct{} { return m.changed }

// run plays a scenario with a real director and real controllers. The rest of the world is simulated, second by second.
func run(t *testing.T, sc scenario) *result {
	random := rand.New(rand.NewPCG(1, 2+sc.seed))
	clients := caches(random, world().Crowds())
	set := loadSet(t, capacities(t, clients, sc.use))
	svc := set.Services[0]
	regions := make([]*region, len(set.Regions))
	for i, r := range set.Regions {
		regions[i] = &region{name: r.Name, capacity: r.Capacity}
		for range max(sc.agents, 1) {
			regions[i].agents = append(regions[i].agents, &agent{})
		}
	}
	var demands map[string]health.Demand
	var meter steer.DemandMeter
	mesh := &fakeMesh{changed: make(chan struct{}, 1)}
	mesh.view.Store(viewOf(regions))
	keeper := steer.NewKeeper(steer.Rank(set, world()), mesh, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { keeper.Run(ctx) })
	defer func() { cancel(); running.Wait() }()

	moves := make([][]func(), sc.end+connections+1) // users that follow later, by second
	move := func(from, to *region, c *cache, users float64) {
		from.users[c.zone] -= users
		to.users[c.zone] += users
	}
	got := &result{}
	var home [][timeZones]float64 // users of each region at the event
	for s := range sc.end {
		snapshot, now := keeper.Snapshot(), time.Now()
		if sc.forged != nil {
			sc.forged(s, clients, func(c *cache) {
				p := snapshot.Pick(svc, dns.TypeA, snapshot.Client(svc, steer.Asker{Source: c.resolver, Subnet: c.subnet}), now)
				snapshot.Answered(svc, &p, snapshot.Tick(now.Add(time.Duration(random.IntN(1000))*time.Millisecond)))
			})
		}
		for _, c := range clients {
			if s < c.expires {
				continue
			}
			c.expires = s + ttl
			p := snapshot.Pick(svc, dns.TypeA, snapshot.Client(svc, steer.Asker{Source: c.resolver, Subnet: c.subnet}), now)
			snapshot.Answered(svc, &p, snapshot.Tick(now.Add(time.Duration(random.IntN(1000))*time.Millisecond)))
			was, to := c.region, int(p.Members[0])
			c.region = to
			switch {
			case was == to:
			case was < 0:
				regions[to].users[c.zone] += c.users
			case regions[was].isDown: // the connections break
				move(regions[was], regions[to], c, c.users)
			default:
				const steps = 6
				for i := range steps {
					at := s + (i+1)*connections/steps
					moves[at] = append(moves[at], func() { move(regions[was], regions[to], c, c.users/steps) })
				}
			}
		}
		for _, f := range moves[s] {
			f()
		}
		if s == event {
			for _, r := range regions {
				home = append(home, r.users)
			}
		}
		changed := false
		loads, sum, capacity := make([]float64, len(regions)), 0.0, 0.0
		for i, r := range regions {
			r.load = sc.load(s, r.users)
			if s >= event {
				got.alone = max(got.alone, sc.load(s, home[i])/r.capacity)
			}
			isDown := sc.down != nil && sc.down(s) == r.name
			changed, r.isDown = changed || isDown != r.isDown, isDown
			if loads[i] = r.load / r.capacity; !isDown {
				sum, capacity = sum+r.load, capacity+r.capacity
			}
		}
		got.loads, got.level = append(got.loads, loads), append(got.level, sum/capacity)
		for _, r := range regions {
			changed = r.update(&sc, s, demands[r.name]) || changed
		}
		seen := viewOf(regions)
		if sc.lies != nil && s >= event {
			sc.lies(s, seen)
			changed = true
		}
		mesh.view.Store(seen)
		if changed {
			if err := keeper.Follow(ctx); err != nil {
				t.Fatal(err)
			}
		}
		if changed || s%demandPause == 0 {
			before := demands
			demands = meter.Demands(keeper.Snapshot(), mesh.View(), now)
			for name, d := range demands {
				d.Moved = before[name].Moved + d.Share - d.Before
				demands[name] = d
			}
		}
		time.Sleep(time.Second)
	}
	users, room, assumed := make([]float64, len(clients)), make([]float64, len(regions)), steer.Assumption{Loads: map[string]float64{}}
	for i, c := range clients {
		users[i] = c.users * sc.factor(sc.end-1, c.zone)
		nearest := regions[slices.Index(c.km, slices.Min(c.km))]
		assumed.Loads[nearest.name] += users[i] / nearest.capacity
	}
	for i, r := range regions {
		if r.isDown {
			assumed.Down = append(assumed.Down, r.name)
		} else {
			room[i] = r.capacity * max(target, got.level[sc.end-1])
		}
	}
	got.km, got.least = distance(clients, users), leastDistance(clients, users, room)
	v := keeper.Snapshot().Rankings.Assume(assumed)
	for _, r := range regions {
		got.forecast = append(got.forecast, v.Regions[r.name].Load/r.capacity)
	}
	return got
}

// viewOf returns what directors see.
func viewOf(regions []*region) *view.View {
	v := &view.View{Regions: map[string]*view.Region{}}
	for i, r := range regions {
		state := health.Up
		if r.isDown {
			state = health.Unreachable
		}
		seen := &view.Region{
			Agents: []string{r.name}, Capacity: r.capacity, Overflow: health.Overflow(r.reported(func(a *agent) float64 { return float64(a.Decision()) })),
			Endpoints: map[health.EndpointID]view.Endpoint{health.ID("www.geo.example.com.", r.name, addressOf(i)): {State: state}},
		}
		if seen.HasLoad = r.reported(func(a *agent) float64 { return float64(a.unread) }) < maxAge; seen.HasLoad {
			seen.Load = r.reported(func(a *agent) float64 { return a.load })
		}
		seen.Expected = r.reported((*agent).Expected)
		v.Regions[r.name] = seen
	}
	return v
}

// capacities returns capacities such that each region has the same use, as long as each client gets the nearest one.
func capacities(t *testing.T, clients []*cache, use float64) []float64 {
	all := slices.Repeat([]float64{1}, len(places))
	set := loadSet(t, all)
	s := steer.Build(steer.Input{Generation: 1, Rankings: steer.Rank(set, world()), View: steer.Assume(set, steer.Assumption{})})
	clear(all)
	for _, c := range clients {
		p := s.Pick(set.Services[0], dns.TypeA, s.Client(set.Services[0], steer.Asker{Source: c.resolver, Subnet: c.subnet}), time.Now())
		all[p.Members[0]] += c.users / use
	}
	return all
}

func addressOf(region int) string { return fmt.Sprintf("198.51.100.%d", region+1) }

func loadSet(t *testing.T, capacities []float64) *zones.Set {
	dir := t.TempDir()
	zone := "$ORIGIN geo.example.com.\n$TTL 300\n@ SOA ns1 hostmaster 1 3600 600 604800 30\n@ NS ns1\nns1 A 192.0.2.1\n"
	if err := os.WriteFile(filepath.Join(dir, "z"), []byte(zone), 0o600); err != nil {
		t.Fatal(err)
	}
	s := zones.ServiceConfig{Name: "www", TTL: ttl, CheckText: "tcp port 80"}
	regions := slices.Clone(places)
	for i := range regions {
		regions[i].Capacity, regions[i].PassesOn, regions[i].ReadsLoad = capacities[i], true, true
		s.Regions = append(s.Regions, zones.MemberConfig{Region: regions[i].Name, Addresses: []string{addressOf(i)}})
	}
	set := zones.Load(dir, regions, []zones.ZoneConfig{{Name: "geo.example.com", File: "z", Services: []zones.ServiceConfig{s}}},
		func(key string, value any, accepted string) { t.Errorf("%s: %v: %s", key, value, accepted) })
	if set == nil {
		t.FailNow()
	}
	return set
}
