package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/e2e/lab"
)

// A world is a mesh on a network with distances. Each region has a host with its agents and its endpoint. Each director has its own host,
// with its clients. Directors and agents are real processes. The test itself provides the sockets of endpoints and
// clients. Reports and orders are signed.
type world struct {
	*lab.Network
	t     *testing.T
	dir   string // has a folder for each node
	bin   string
	sites []site // the endpoints of places
	load  int    // load that each region reports, of its capacity of 100; 0: none
	// outwards: firewalls let no connection reach the agents, except in one region. So these agents have TLS streams. And all agents announce api.
	outwards bool
	failed   map[int]time.Time // when each failed region failed
	procs    map[string]*process
	*traffic
}

// services are the names in the clients' queries.
var services = []string{"www", "api"}

// directorPlaces are the places of the directors. They are near two regions, but not in them.
var directorPlaces = [directors]int{usEast, euWest}

// regionNet and directorNet return the x in the networks of hosts, 198.18.x.0/24. These addresses are reserved for
// tests. They are not private, which nearcast would treat differently.
func regionNet(region int) byte { return byte(region + 1) }
func directorNet(d int) byte    { return byte(100 + d) }

func networkOf(h *lab.Host) byte { return h.Addr.As4()[2] }

func directorAt(d int) string      { return fmt.Sprintf("198.18.%d.1", directorNet(d)) }
func agentAt(region, k int) string { return fmt.Sprintf("198.18.%d.%d", regionNet(region), k+1) }
func endpointAt(region int) string { return fmt.Sprintf("198.18.%d.80", regionNet(region)) }

// diskSize is an option for mount. The nodes' states need a few KB.
const diskSize = "size=1m"

func directorName(d int) string      { return fmt.Sprintf("director-%d", d) }
func agentName(region, k int) string { return fmt.Sprintf("agent-%s-%d", places[region].name, k) }

// newWorld creates a network and starts all nodes. It returns when every director answers each client with its region.
func newWorld(t *testing.T, bin string, load int, outwards bool) *world {
	t.Helper()
	w := &world{Network: lab.NewNetwork(t, len(places), distance), t: t, dir: t.TempDir(), bin: bin, load: load, outwards: outwards, procs: map[string]*process{}}
	w.writeFiles()
	w.addHosts()
	if outwards {
		w.Firewall.Store(new(lab.Rule(w.oneWay)))
	}
	if err := errors.Join(os.Mkdir(w.disk(), 0o700), unix.Mount("tmpfs", w.disk(), "tmpfs", 0, diskSize)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.close)
	for r, p := range places {
		site := newSite(w.t, w.At(endpointAt(r)), endpointAt(r))
		w.sites = append(w.sites, site)
		if err := errors.Join(site.start(), w.reportLoad(r)); err != nil {
			t.Fatal(err)
		}
		for k := range p.agents {
			w.startAgent(r, k)
		}
	}
	for d := range directors {
		w.startDirector(d)
	}
	w.until("all directors hear all agents, and answer each client with its region", func() bool {
		for d := range directors {
			if !w.whole(d) {
				return false
			}
			for r := range places {
				for _, service := range services {
					if a := w.ask(d, r, service); a.region != r {
						return false
					}
				}
			}
		}
		return true
	})
	w.traffic = startTraffic(t, worldRate, func(n int) answer {
		return w.ask(n%directors, n/directors%len(places), services[n/directors/len(places)%len(services)])
	})
	return w
}

func (w *world) addHosts() {
	for d := range directors {
		w.Add(directorName(d), directorPlaces[d], directorAt(d))
	}
	for r, p := range places {
		var addrs []string
		for k := range p.agents {
			addrs = append(addrs, agentAt(r, k))
		}
		w.Add(p.name, r, append(addrs, endpointAt(r))...) // agents use the first address as their source
	}
}

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

// disk returns the path of the small disk for the states of all nodes.
func (w *world) disk() string { return w.path("disk") }

// start starts a node on its host.
func (w *world) start(name, verb, addr string, args ...string) {
	w.t.Helper()
	args = append([]string{verb, "-c", filepath.Join(w.path(name), "nearcast.yaml"), "--name", name, "--state", filepath.Join(w.disk(), name), "--mesh", addr + ":7946"}, args...)
	cmd := exec.Command(w.bin, args...)
	cmd.Env = append(os.Environ(), "NEARCAST_CLOCK="+w.clock(name)) // for the program with the adjustable clock
	w.procs[name] = startProcess(w.t, w.path(name+".log"), cmd, w.At(addr).Do)
}

func (w *world) startAgent(region, k int) {
	w.t.Helper()
	args := []string{"--region", places[region].name}
	if w.outwards {
		args = append(args, "--announce", w.path(places[region].name+".yaml"))
	}
	if w.isBehindFirewall(regionNet(region)) {
		args = append(args, "--mesh", "none")
	}
	w.start(agentName(region, k), "agent", agentAt(region, k), args...)
}

// isBehindFirewall tells if the agents of a network can only connect outwards.
func (w *world) isBehindFirewall(network byte) bool {
	return w.outwards && network < directorNet(0) && network != regionNet(apSoutheast)
}

// oneWay matches what the firewalls drop: all UDP, and connections to agents.
func (w *world) oneWay(from, to *lab.Host, p lab.Packet) bool {
	if p.IsUDP() {
		return w.isBehindFirewall(networkOf(from)) || w.isBehindFirewall(networkOf(to))
	}
	return w.isBehindFirewall(networkOf(to)) && p.OpensConnection() && p.To().String() != endpointAt(to.Place)
}

func (w *world) startDirector(d int) {
	w.t.Helper()
	w.start(directorName(d), "serve", directorAt(d), "--dns", directorAt(d)+":53", "--admin", "127.0.0.1:8053", "--agents", directorAt(d)+":7947")
}

// nodes returns the names of all running nodes.
func (w *world) nodes() []string { return slices.Collect(maps.Keys(w.procs)) }

// stop ends a node with a signal.
func (w *world) stop(name string, sig syscall.Signal) {
	w.t.Helper()
	if err := w.procs[name].end(sig); err != nil {
		w.t.Errorf("%s: %v", name, err)
	}
	delete(w.procs, name)
}

// signal sends a signal to a node.
func (w *world) signal(name string, sig syscall.Signal) {
	w.t.Helper()
	if err := w.procs[name].cmd.Process.Signal(sig); err != nil {
		w.t.Errorf("%s: %v", name, err)
	}
}

// verb runs a nearcast command for a director, on its host.
func (w *world) verb(d int, args ...string) (string, error) {
	out, err := w.At(directorAt(d)).Command(w.bin, args...).CombinedOutput()
	return string(out), err
}

// ask sends a query for a service to a director, as the client of one region.
func (w *world) ask(d, client int, service string) answer {
	return askOver(d, client, service, places[client].client, func() (net.Conn, error) {
		return w.At(directorAt(d)).Dial("udp4", directorAt(d)+":53")
	})
}

// whole tells if a director hears every region and has every node as a member.
func (w *world) whole(d int) bool {
	page, err := (&namespace{w.At(directorAt(d)).Namespace}).get("127.0.0.1:8053", "/api/v1/status")
	_, body, ok := strings.Cut(page, "\r\n\r\n")
	var s status
	if err != nil || !ok || json.Unmarshal([]byte(body), &s) != nil {
		return false
	}
	heard := 0
	for _, r := range s.Regions {
		if r.State == "up" && !r.Held && s.checked(r.Name) {
			heard++
		}
	}
	return heard == len(places) && len(s.Members) == len(w.procs)
}

// suppressed returns how many state changes of a region's endpoints flap damping has suppressed.
func (w *world) suppressed(region int) (n int) {
	w.t.Helper()
	page, err := (&namespace{w.At(directorAt(0)).Namespace}).get("127.0.0.1:8053", "/metrics")
	_, value, ok := strings.Cut(page, fmt.Sprintf("nearcast_region_suppressed_flips_total{region=%q} ", places[region].name))
	if _, bad := fmt.Sscan(value, &n); err != nil || !ok || bad != nil {
		w.t.Errorf("no count of suppressed flips: %v %v", err, bad)
	}
	return n
}

// look is the time between two checks of a world. Each check asks all directors.
const look = 100 * time.Millisecond

func (w *world) until(what string, met func() bool) {
	w.t.Helper()
	for begin := time.Now(); !met(); time.Sleep(look) {
		if time.Since(begin) > patience {
			w.t.Fatalf("not so within %v: %s", patience, what)
		}
	}
}

func (w *world) close() {
	for _, p := range w.procs {
		_ = p.cmd.Process.Signal(syscall.SIGCONT) // resume processes that a test left stopped
	}
	endAll(w.t, w.procs, w.dir)
	for _, s := range w.sites {
		s.stop()
	}
	if err := unix.Unmount(w.disk(), 0); err != nil {
		w.t.Error(err)
	}
}

// since returns the answers after mark, which is a number of answers.
func (tr *traffic) since(mark int) []answer {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.answers[mark:len(tr.answers):len(tr.answers)]
}

// mark returns the number of answers so far.
func (tr *traffic) mark() int { return len(tr.since(0)) }
