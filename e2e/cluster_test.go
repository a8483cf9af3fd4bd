package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"text/template"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// regions of the clusters under test. The backends of the n-th region are at 127.0.n+1.1 to .3. Its client is a network
// near it.
var regions = []struct{ name, location, client string }{
	{"us-east", "[38.95, -77.45]", "128.112.0.0/16"},
	{"eu-west", "[53.35, -6.26]", "193.0.0.0/21"},
	{"ap-south", "[19.08, 72.88]", "117.192.0.0/16"},
}

const (
	directors  = 2
	backendsOf = 3
	deadline   = time.Minute // for a condition that a working cluster reaches in a few seconds, but later on a busy machine
)

// The check of the cluster's service, and the times until it notices a failure or a recovery.
const (
	interval   = time.Second
	timeout    = 500 * time.Millisecond
	fall       = 2
	holdDown   = 5 * time.Second // the default
	fallWindow = fall*interval + timeout
	riseWindow = holdDown + interval + timeout // longer than rise checks
)

// A cluster has directors, agents and backends, as real processes and sockets on loopback.
type cluster struct {
	t        *testing.T
	dir      string
	bin      string
	http     int
	dns      []int
	admin    []int
	mesh     []int // ports of the directors, then of the agents
	backends [][]*backend
	procs    map[string]*process
	load     atomic.Int64 // load of each region, of a capacity of 100
	loadURL  string       // returns the load
}

const configText = `
listen: {}
state: state
geo: {database: geo.mmdb}
mesh:
  join: [{{range .Mesh}}"127.0.0.1:{{.}}", {{end}}]
regions:
{{- range .Regions}}
  - {name: {{.Name}}, location: {{.Location}}, capacity: 100, load: {url: "{{$.LoadURL}}", json: load, smooth: 1ms}}
{{- end}}
zones:
  - name: geo.example.com
    file: geo.example.com.zone
    services:
      - name: www
        ttl: 30
        check: {type: http, port: {{.HTTP}}, path: /healthz, interval: 1s, timeout: 500ms, fall: 2, rise: 2}
        regions:
        {{- range .Regions}}
          - {region: {{.Name}}, addresses: [{{range .Addresses}}"{{.}}", {{end}}]}
        {{- end}}
`

const zoneText = `$ORIGIN geo.example.com.
$TTL 300
@ SOA ns1 hostmaster 1 3600 600 604800 30
@ NS ns1
ns1 A 127.0.0.1
info TXT "static"
`

// newCluster prepares a cluster with free ports. Its backends are up, but no process runs yet.
func newCluster(t *testing.T, build func() (string, error)) *cluster {
	t.Helper()
	if testing.Short() {
		t.Skip("starts a cluster of processes; left out by -short")
	}
	path, err := build()
	if err != nil {
		t.Fatal(err)
	}
	p := freePorts(t, 2*directors+directors+len(regions)+1)
	c := &cluster{
		t: t, dir: t.TempDir(), bin: path, http: p[0], dns: p[1 : 1+directors], admin: p[1+directors : 1+2*directors],
		mesh: p[1+2*directors:], procs: map[string]*process{},
	}
	c.startBackends()
	loads := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintf(w, `{"load": %d}`, c.load.Load()) }))
	t.Cleanup(loads.Close)
	c.loadURL = loads.URL
	c.write("geo.example.com.zone", zoneText)
	c.writeDatabase(0)
	c.writeConfig()
	t.Cleanup(c.close)
	return c
}

// Ports for servers are below those that systems assign automatically. So no client gets one before its server starts.
const (
	firstPort = 20000
	lastPort  = 30000
)

// portsGiven has the last port that a test got. It begins anywhere, because other processes may run these tests, too.
var portsGiven = struct {
	sync.Mutex
	last int
}{last: firstPort + rand.IntN(lastPort-firstPort)}

// freePorts returns n ports in a row that are free for UDP and TCP, on all loopback addresses. No other test gets them.
func freePorts(t *testing.T, n int) []int {
	t.Helper()
	portsGiven.Lock()
	defer portsGiven.Unlock()
	var free []int
	for range lastPort - firstPort {
		if portsGiven.last++; portsGiven.last >= lastPort {
			portsGiven.last, free = firstPort, nil
		}
		if !isFree(portsGiven.last) {
			free = nil
			continue
		}
		if free = append(free, portsGiven.last); len(free) == n {
			return free
		}
	}
	t.Fatalf("no %d free ports in a row", n)
	return nil
}

// isFree tells if a port is free for TCP and UDP, on all loopback addresses.
func isFree(port int) bool {
	syscall.ForkLock.RLock() // a process that starts now would keep the socket for a moment
	defer syscall.ForkLock.RUnlock()
	l, err := net.Listen("tcp4", fmt.Sprintf(":%d", port))
	if err != nil {
		return false
	}
	defer l.Close()
	u, err := net.ListenPacket("udp4", fmt.Sprintf(":%d", port))
	if err != nil {
		return false
	}
	return u.Close() == nil
}

func (c *cluster) write(name, text string) {
	c.t.Helper()
	tmp := filepath.Join(c.dir, "."+name+".tmp")
	if err := os.WriteFile(tmp, []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
	if err := os.Rename(tmp, filepath.Join(c.dir, name)); err != nil {
		c.t.Fatal(err)
	}
}

// configure replaces a part of the configuration, which must be there.
func (c *cluster) configure(old, with string) {
	c.t.Helper()
	config, err := os.ReadFile(filepath.Join(c.dir, "nearcast.yaml"))
	if err != nil || !strings.Contains(string(config), old) {
		c.t.Fatalf("%v: no %q in the configuration", err, old)
	}
	c.write("nearcast.yaml", strings.Replace(string(config), old, with, 1))
}

func (c *cluster) writeConfig() {
	type region struct {
		Name, Location string
		Addresses      []string
	}
	data := struct {
		HTTP    int
		LoadURL string
		Mesh    []int
		Regions []region
	}{HTTP: c.http, LoadURL: c.loadURL, Mesh: c.mesh}
	for i, r := range regions {
		one := region{Name: r.name, Location: r.location}
		for _, b := range c.backends[i] {
			one.Addresses = append(one.Addresses, b.addr)
		}
		data.Regions = append(data.Regions, one)
	}
	var text bytes.Buffer
	if err := template.Must(template.New("").Parse(configText)).Execute(&text, data); err != nil {
		c.t.Fatal(err)
	}
	c.write("nearcast.yaml", text.String())
}

// A process is one running program. Its log goes to a file, and to the test's log if the test fails.
type process struct {
	cmd  *exec.Cmd
	log  string
	done chan struct{} // closed once it has ended
}

func (c *cluster) start(name string, args ...string) *process {
	c.t.Helper()
	p := startProcess(c.t, filepath.Join(c.dir, name+".log"), exec.Command(c.bin, args...), func(f func()) { f() })
	c.procs[name] = p
	return p
}

// startProcess starts a program with the function in, and appends its output to a log.
func startProcess(t *testing.T, log string, cmd *exec.Cmd, in func(func())) *process {
	t.Helper()
	p := &process{cmd: cmd, log: log, done: make(chan struct{})}
	out, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	p.cmd.Stdout, p.cmd.Stderr = out, out
	// No process survives the test, even if the test is killed.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if in(func() { err = p.cmd.Start() }); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = p.cmd.Wait() // the test decides if the exit status matters
		out.Close()
		close(p.done)
	}()
	return p
}

// end sends a signal and waits until the process has ended.
func (p *process) end(sig syscall.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil {
		return err
	}
	select {
	case <-p.done:
		return nil
	case <-time.After(deadline):
		_ = p.cmd.Process.Kill()
		<-p.done
		return fmt.Errorf("it does not end on %v", sig)
	}
}

func (c *cluster) startDirector(i int) *process {
	return c.start(fmt.Sprintf("director-%d", i), "serve", "-c", filepath.Join(c.dir, "nearcast.yaml"),
		"--dns", fmt.Sprintf("127.0.0.1:%d", c.dns[i]), "--admin", fmt.Sprintf("127.0.0.1:%d", c.admin[i]),
		"--mesh", fmt.Sprintf("127.0.0.1:%d", c.mesh[i]))
}

func (c *cluster) startAgent(i int) *process {
	return c.start("agent-"+regions[i].name, "agent", "-c", filepath.Join(c.dir, "nearcast.yaml"),
		"--region", regions[i].name, "--mesh", fmt.Sprintf("127.0.0.1:%d", c.mesh[directors+i]))
}

// startAll starts every process. It returns when every director answers each client with its region.
func (c *cluster) startAll() {
	c.t.Helper()
	for i := range regions {
		c.startAgent(i)
	}
	for i := range directors {
		c.startDirector(i)
	}
	for d := range directors {
		c.waitHeard(d, len(regions))
		for r := range regions {
			c.waitAnswer(d, r, r)
		}
	}
}

// waitHeard returns when a director has fresh evidence of n regions, and of all their endpoints.
func (c *cluster) waitHeard(d, n int) {
	c.t.Helper()
	c.until(fmt.Sprintf("director %d hears %d regions", d, n), func() bool {
		s, err := c.status(d)
		if err != nil {
			return false
		}
		up := 0
		for _, r := range s.Regions {
			if r.State == "up" && !r.Held && s.checked(r.Name) {
				up++
			}
		}
		return up == n
	})
}

// hears tells if a director hears an agent of a region.
func (c *cluster) hears(d, region int) bool {
	s, err := c.status(d)
	if err != nil {
		return false
	}
	for _, r := range s.Regions {
		if r.Name == regions[region].name {
			return r.Source == "report"
		}
	}
	return false
}

// waitAnswer returns when a director answers the client of one region with another region.
func (c *cluster) waitAnswer(d, client, want int) {
	c.t.Helper()
	c.until(fmt.Sprintf("director %d answers %s with %s", d, regions[client].client, regions[want].name), func() bool {
		a := c.ask(d, client)
		return a.err == nil && a.region == want
	})
}

// until waits for a condition.
func (c *cluster) until(what string, met func() bool) {
	c.t.Helper()
	if !testhelp.Within(deadline, met) {
		c.t.Fatalf("not so within %v: %s", deadline, what)
	}
}

// stop sends a signal to a process and waits until it has ended.
func (c *cluster) stop(name string, sig syscall.Signal) {
	c.t.Helper()
	p := c.procs[name]
	if p == nil {
		c.t.Fatalf("no process %s", name)
	}
	delete(c.procs, name)
	if err := p.end(sig); err != nil {
		c.t.Fatalf("%s: %v", name, err)
	}
}

func (c *cluster) close() {
	endAll(c.t, c.procs, c.dir)
	for _, of := range c.backends {
		for _, b := range of {
			b.stop()
		}
	}
}

// endAll ends all processes with SIGTERM, and checks the logs in the folder.
func endAll(t *testing.T, procs map[string]*process, dir string) {
	for name, p := range procs {
		if err := p.end(syscall.SIGTERM); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, log := range logs {
		text, err := os.ReadFile(log)
		if err != nil {
			t.Error(err)
		}
		for _, bad := range []string{"panic:", "DATA RACE", "fatal error:"} {
			if strings.Contains(string(text), bad) {
				t.Errorf("%s has %q", filepath.Base(log), bad)
			}
		}
		if t.Failed() {
			t.Logf("%s:\n%s", filepath.Base(log), tail(text, 6000))
		}
	}
}

func tail(text []byte, n int) []byte { return text[max(0, len(text)-n):] }

// run runs one nearcast command to its end.
func (c *cluster) run(args ...string) (string, error) {
	out, err := exec.Command(c.bin, args...).CombinedOutput()
	return string(out), err
}
