package felt

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/maxmind/mmdbwriter"
	"github.com/maxmind/mmdbwriter/mmdbtype"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// A place is a city. The users are in Vienna, and each other city has a region.
type place int

const (
	vienna place = iota
	frankfurt
	amsterdam
	virginia
)

var places = [...]struct {
	name       string
	lat, lon   float64
	roundTrips []int // milliseconds to the places before it
}{
	vienna:    {"vienna", 48.21, 16.37, nil},
	frankfurt: {"frankfurt", 50.11, 8.68, []int{12}},
	amsterdam: {"amsterdam", 52.37, 4.90, []int{20, 8}},
	virginia:  {"virginia", 38.95, -77.45, []int{104, 92, 86}},
}

// regions are the places that serve the page, the nearest to the users first. The first one fails.
var regions = []place{frankfurt, amsterdam, virginia}

func (p place) String() string { return places[p].name }

// v4 and v6 return the addresses of the nth machine in a place.
func (p place) v4(n int) string { return fmt.Sprintf("198.18.%d.%d", p, n) }
func (p place) v6(n int) string { return fmt.Sprintf("2001:db8:%d00::%d", p+1, n) }

// The numbers of machines. Resolvers and name servers have theirs in their tables.
const (
	usersAt    = 1
	agentAt    = 2
	rootAt     = 3
	endpointAt = 80
)

// A world has regions, name servers and resolvers on a network with real delays, and a machine for the users.
type world struct {
	*lab.Network
	t         *testing.T
	dir       string
	home      *lab.Host // of the users
	endpoints map[place]*endpoint
	nodes     []*node // of nearcast
}

func newWorld(t *testing.T, setups []setup, using []resolver) *world {
	t.Helper()
	w := &world{t: t, dir: t.TempDir(), endpoints: map[place]*endpoint{}}
	w.Network = lab.NewNetwork(t, len(places), func(a, b int) (time.Duration, float64) {
		return time.Duration(places[max(a, b)].roundTrips[min(a, b)]) * time.Millisecond, 0
	})
	t.Cleanup(w.printLogs)
	w.home = w.add("users", vienna, usersAt)
	for _, r := range regions {
		w.endpoints[r] = &endpoint{t: t, region: r, host: w.add(r.String(), r, agentAt, endpointAt)}
		w.endpoints[r].start()
	}
	w.writeDatabase()
	w.startNameServers(setups)
	for _, r := range using {
		w.startResolver(r)
	}
	w.startRouter(using)
	return w
}

// add adds a host with the IPv4 and IPv6 addresses of some machines.
func (w *world) add(name string, p place, machines ...int) *lab.Host {
	var addrs []string
	for _, n := range machines {
		addrs = append(addrs, p.v4(n), p.v6(n))
	}
	return w.Add(name, int(p), addrs...)
}

// write writes a file below the world's folder, and returns its path.
func (w *world) write(name, text string) string {
	w.t.Helper()
	path := filepath.Join(w.dir, name)
	if err := cmp.Or(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		w.t.Fatal(err)
	}
	return path
}

// start starts a program in the folder with its name. Its output goes to a log, unless the caller reads it.
func (w *world) start(name string, cmd *exec.Cmd) *lab.Process {
	w.t.Helper()
	cmd.Dir = filepath.Dir(w.write(name+"/.keep", ""))
	out, err := os.OpenFile(filepath.Join(w.dir, name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		w.t.Fatal(err)
	}
	defer out.Close()
	if cmd.Stderr = out; cmd.Stdout == nil {
		cmd.Stdout = out
	}
	return lab.Start(w.t, cmd)
}

// logEnd is how many bytes of each log a failed test prints.
const logEnd = 600

func (w *world) printLogs() {
	if !w.t.Failed() {
		return
	}
	logs, _ := filepath.Glob(filepath.Join(w.dir, "*.log")) // the pattern is valid
	for _, path := range logs {
		text, err := os.ReadFile(path)
		w.t.Logf("%s: %v\n%s", filepath.Base(path), err, text[max(0, len(text)-logEnd):])
	}
}

// startTime is how long a program may need to start, while many others start at the same time.
const startTime = 2 * time.Minute

// until waits until problem returns nil.
func (w *world) until(problem func() error) {
	w.t.Helper()
	var last error
	if !testhelp.Within(startTime, func() bool { last = problem(); return last == nil }) {
		w.t.Fatalf("after %v: %v", startTime, last)
	}
}

// writeDatabase writes the GeoIP database that all servers use.
func (w *world) writeDatabase() {
	w.t.Helper()
	tree, err := mmdbwriter.New(mmdbwriter.Options{DatabaseType: "GeoLite2-City", Languages: []string{"en"}, IncludeReservedNetworks: true})
	if err != nil {
		w.t.Fatal(err)
	}
	for p, at := range places {
		for _, prefix := range []string{place(p).v4(0) + "/24", place(p).v6(0) + "/40"} {
			_, network, err := net.ParseCIDR(prefix)
			if err == nil {
				err = tree.Insert(network, mmdbtype.Map{"location": mmdbtype.Map{"latitude": mmdbtype.Float64(at.lat), "longitude": mmdbtype.Float64(at.lon),
					"accuracy_radius": mmdbtype.Uint16(10)}}) // without a radius, PowerDNS ignores the location
			}
			if err != nil {
				w.t.Fatal(err)
			}
		}
	}
	var file strings.Builder
	if _, err := tree.WriteTo(&file); err != nil {
		w.t.Fatal(err)
	}
	w.write("geo.mmdb", file.String())
}

// An endpoint is the load balancer of a region. Its replies name the region in a header. It closes each connection after one request.
type endpoint struct {
	t         *testing.T
	region    place
	host      *lab.Host
	failing   atomic.Bool
	encrypted atomic.Int64 // requests over TLS
	server    *http.Server
}

func (e *endpoint) start() {
	e.t.Helper()
	server := &http.Server{Handler: e, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)} // clients give up during handshakes
	server.SetKeepAlivesEnabled(false)
	cert := testhelp.Certificate(e.t, "example.com", time.Now(), time.Now().AddDate(0, 0, 1))
	for _, port := range []string{":80", ":443"} {
		ln, err := e.host.Listen("tcp", port)
		if err != nil {
			e.t.Fatal(err)
		}
		if port == ":443" {
			ln = tls.NewListener(ln, &tls.Config{Certificates: []tls.Certificate{cert}})
		}
		go server.Serve(ln) //nolint:errcheck // ends when it is closed
	}
	e.server = server
	e.t.Cleanup(e.stop)
}

// stop does what the death of the process does: the kernel closes all connections, and refuses new ones.
func (e *endpoint) stop() { e.server.Close() }

func (e *endpoint) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	if r.TLS != nil {
		e.encrypted.Add(1)
	}
	rw.Header().Set("Access-Control-Allow-Origin", "*")
	rw.Header().Set("Region", e.region.String())
	rw.Header().Set("Access-Control-Expose-Headers", "Region")
	if e.failing.Load() {
		rw.WriteHeader(http.StatusServiceUnavailable)
	}
}

// A fault happens to the region in Frankfurt.
type fault struct {
	name       string
	lasts      time.Duration // longer than most clients need to recover
	begin, end func(*world)
}

var (
	killed = fault{"process is killed", 110 * time.Second,
		func(w *world) { w.endpoints[frankfurt].stop() },
		func(w *world) { w.endpoints[frankfurt].start() }}
	unavailable = fault{"balancer answers 503", 110 * time.Second,
		func(w *world) { w.endpoints[frankfurt].failing.Store(true) },
		func(w *world) { w.endpoints[frankfurt].failing.Store(false) }}
	cutOff = fault{"network is cut", 160 * time.Second,
		func(w *world) {
			w.Cut(func(from, to *lab.Host, _ lab.Packet) bool {
				return place(from.Place) == frankfurt || place(to.Place) == frankfurt
			})
		},
		func(w *world) { w.Heal() }}
)

// TestComparison makes these faults, in this order. The cut is the last one, because all browsers renew their addresses at the same time after it.
var faults = []fault{killedAt: killed, unavailableAt: unavailable, cutAt: cutOff}

const (
	killedAt = iota
	unavailableAt
	cutAt
)
