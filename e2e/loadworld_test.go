package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// The world of TestFullRegion.
const (
	loadTTL      = 10  // seconds. With a usual TTL of 30 s, ten minutes would have time for one change
	loadCapacity = 400 // open connections in each region. More would need more sockets. With less, one resolver would have a large part of a region's users
	loadTarget   = 0.8
	loadLimit    = 1.5         // times the capacity. A backend refuses more connections
	slowAnswer   = time.Second // of a backend above its capacity
)

// loadAreas have a region each, and users near it. When the demand in eu-west has doubled, it is 120 % of the region's capacity, and all regions together have 56 %. Without
// us-east, they have 75 %.
var loadAreas = [...]struct {
	name  string
	at    geo.Point
	users int
}{
	{"us-east", geo.Point{Lat: 38.95, Lon: -77.45}, 140},
	{"eu-west", geo.Point{Lat: 53.35, Lon: -6.26}, 240},
	{"ap-south", geo.Point{Lat: 19.08, Lon: 72.88}, 140},
	{"ap-east", geo.Point{Lat: 35.68, Lon: 139.69}, 140},
}

// A loadWorld has directors and agents as real processes. The test itself provides the backends, the resolvers and the users. The fields belong to the goroutine of the test.
type loadWorld struct {
	*cluster
	sites     []*loadSite
	resolvers [][]*cachingResolver // by area
	random    *rand.Rand           // for the addresses of resolvers and users, which are the same in each run
	users     int
	living    context.Context                              // ends the users
	running   sync.WaitGroup                               // has the users
	failures  atomic.Int64                                 // of users: they got no connection, or it broke
	visits    [len(loadAreas)][len(loadAreas)]atomic.Int64 // at this moment, by area of the user and region
}

// newLoadWorld starts all nodes. It returns when every director sees that all regions work.
func newLoadWorld(t *testing.T) *loadWorld {
	t.Helper()
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	p := freePorts(t, 1+3*directors+len(loadAreas))
	w := &loadWorld{random: rand.New(rand.NewPCG(1, 1)), cluster: &cluster{
		t: t, dir: t.TempDir(), bin: bin, http: p[0], dns: p[1 : 1+directors], admin: p[1+directors : 1+2*directors], mesh: p[1+2*directors:], procs: map[string]*process{},
	}}
	t.Cleanup(w.close)
	w.write("geo.example.com.zone", zoneText)
	w.write("places.csv", loadPlaces())
	w.writeDatabase(0) // programs read it faster than the embedded database
	w.write("nearcast.yaml", w.config())
	for i := range loadAreas {
		s := &loadSite{address: fmt.Sprintf("127.0.%d.1:%d", i+1, w.http)}
		w.sites = append(w.sites, s)
		t.Cleanup(s.stop)
		w.repair(i)
	}
	for d := range directors {
		w.startDirector(d)
	}
	for d := range directors {
		w.waitHeard(d, len(loadAreas))
	}
	w.addResolvers()
	var end context.CancelFunc
	w.living, end = context.WithCancel(context.Background())
	t.Cleanup(func() { end(); w.running.Wait() })
	return w
}

func (w *loadWorld) config() string {
	var b strings.Builder
	fmt.Fprintf(&b, "listen: {}\nstate: state\ngeo: {database: geo.mmdb, overrides: places.csv}\nmesh:\n  join: [")
	for _, port := range w.mesh {
		fmt.Fprintf(&b, `"127.0.0.1:%d", `, port)
	}
	fmt.Fprintf(&b, "]\nregions:\n")
	for i, a := range loadAreas {
		fmt.Fprintf(&b, "  - {name: %s, location: [%g, %g], capacity: %d, target_load: %.0f, load: {url: \"http://%s/load\", json: connections}}\n",
			a.name, a.at.Lat, a.at.Lon, loadCapacity, 100*loadTarget, fmt.Sprintf("127.0.%d.1:%d", i+1, w.http))
	}
	fmt.Fprintf(&b, "zones:\n  - name: geo.example.com\n    file: geo.example.com.zone\n    services:\n      - name: www\n        ttl: %d\n"+
		"        check: {type: http, port: %d, path: /healthz}\n        regions:\n", loadTTL, w.http)
	for i, a := range loadAreas {
		fmt.Fprintf(&b, "          - {region: %s, addresses: [127.0.%d.1]}\n", a.name, i+1)
	}
	return b.String()
}

// fail ends the backend and the agent of a region, like a power failure. repair starts both.
func (w *loadWorld) fail(region int) {
	w.stop("agent-"+loadAreas[region].name, syscall.SIGKILL)
	w.sites[region].stop()
}

func (w *loadWorld) repair(region int) {
	w.t.Helper()
	if err := w.sites[region].start(); err != nil {
		w.t.Fatal(err)
	}
	name := loadAreas[region].name
	w.start("agent-"+name, "agent", "-c", filepath.Join(w.dir, "nearcast.yaml"), "--region", name, "--mesh", fmt.Sprintf("127.0.0.1:%d", w.mesh[directors+region]))
}

// sample counts the connections.
func (w *loadWorld) sample() loadSample {
	all, capacity, s := 0.0, 0.0, loadSample{}
	for _, site := range w.sites {
		open := float64(site.open.Load())
		s.loads = append(s.loads, open/loadCapacity)
		if all += open; site.server != nil {
			capacity += loadCapacity
		}
	}
	s.level, s.users = all/capacity, all/float64(w.users)
	return s
}

// distance returns how far users are from their regions on average, and the least that is possible, in km.
func (w *loadWorld) distance() (km, least float64) {
	var regions geo.Preference
	users, room, distances := make([]float64, len(loadAreas)), make([]float64, len(loadAreas)), make([][]float64, len(loadAreas))
	for i, a := range loadAreas {
		regions.Sites = append(regions.Sites, geo.Site{Point: a.at})
		if w.sites[i].server != nil {
			room[i] = loadTarget * loadCapacity
		}
	}
	for i, a := range loadAreas {
		distances[i] = regions.Distances(geo.Location{Point: a.at, Known: true})
		for region, far := range distances[i] {
			n := float64(w.visits[i][region].Load())
			users[i] += n
			km += n * far / float64(w.users)
		}
	}
	return km, testhelp.LeastDistance(distances, users, room)
}

// passedOn returns the part of its clients that each region passes on, as the first director has it.
func (w *loadWorld) passedOn() map[string]float64 {
	var s struct {
		Regions []struct {
			Name     string
			Overflow float64
		}
	}
	text, err := w.get(0, "/api/v1/status")
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil {
		w.t.Error(err)
	}
	all := map[string]float64{}
	for _, r := range s.Regions {
		all[r.Name] = r.Overflow
	}
	return all
}

// A loadSite is the backend of a region. Each request holds a connection until the user ends it.
type loadSite struct {
	address string
	open    atomic.Int64
	server  *http.Server // nil while the region fails; belongs to the goroutine of the test
}

func (s *loadSite) start() error {
	l, err := net.Listen("tcp4", s.address)
	if err != nil {
		return err
	}
	s.server = &http.Server{Handler: s, ReadHeaderTimeout: deadline}
	go s.server.Serve(l) //nolint:errcheck // ends when stop closes it
	return nil
}

func (s *loadSite) stop() {
	if s.server != nil {
		s.server.Close()
		s.server = nil
	}
}

func (s *loadSite) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch r.URL.Path {
	case "/healthz":
	case "/load":
		fmt.Fprintf(w, `{"connections": %d}`, s.open.Load()) // the agent averages it
	default:
		open := float64(s.open.Add(1))
		defer s.open.Add(-1)
		if open > loadLimit*loadCapacity {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		if open > loadCapacity {
			pauseFor(r.Context(), slowAnswer)
		}
		if err := http.NewResponseController(w).Flush(); err == nil {
			<-r.Context().Done()
		}
	}
}
