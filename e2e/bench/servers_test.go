//go:build linux && (amd64 || arm64)

package bench

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"text/template"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// A wire connects the load with a server.
type wire struct {
	client, server *lab.Namespace // nil on loopback
	from, to       netip.Addr
}

var loopback = &wire{from: netip.MustParseAddr("127.0.0.1"), to: netip.MustParseAddr("127.0.0.1")}

// newCable returns a wire between two network namespaces.
func newCable(t *testing.T) *wire {
	t.Helper()
	p := lab.NewPair(t)
	return &wire{p.Client, p.Server, lab.Client4, lab.Server4}
}

func (w *wire) atClient(f func()) {
	if w.client == nil {
		f()
	} else {
		w.client.Do(f)
	}
}

// A kind is a server that is measured.
type kind struct {
	name    string
	files   string   // its templates begin with this
	command []string // it runs in the folder of the files
	xdp     bool
	echo    bool // it gives the same answer to all
}

var (
	echo     = kind{name: "C echo", command: []string{"{programs}/echo", "{host}", "{port}"}, echo: true}
	goEcho   = kind{name: "Go echo", command: []string{"{test}", echoArgument, "{host}:{port}"}, echo: true}
	nearcast = kind{name: "nearcast", files: "nearcast/", command: []string{"{programs}/nearcast", "serve"}}
	gdnsd    = kind{name: "gdnsd", files: "gdnsd/", command: []string{"gdnsd", "-c", ".", "start"}}
	knot     = kind{name: "Knot DNS", files: "knot/", command: []string{"knotd", "-c", "knot.conf"}}
)

func (k kind) withXDP() kind {
	k.name, k.xdp = k.name+", AF_XDP", true
	return k
}

// settings are the values for the templates.
type settings struct {
	Addr, Admin        netip.AddrPort
	Client             netip.Addr // has no rate limit
	Dir, Database, XDP string
	Mesh               string // "": none
	Regions, Rules     any
}

// A server is a kind that runs.
type server struct {
	kind
	settings
	wire    *wire
	cores   int // 1, or 2 with the core of the load
	process *lab.Process
	pid     int
	start   time.Duration // until its first right answer
	log     testhelp.Log
}

// prepare writes the files of a server. changes can change its settings.
func (w *wire) prepare(t *testing.T, k kind, j *job, changes ...func(*settings)) *server {
	t.Helper()
	s := &server{kind: k, wire: w, cores: 1, settings: settings{
		Addr: netip.AddrPortFrom(w.to, freePort(t)), Admin: netip.AddrPortFrom(loopback.to, freePort(t)), Client: w.from, Database: j.database, Regions: regions, Rules: rules,
	}}
	var err error
	s.Dir, err = os.MkdirTemp("", "bench") // the path of a control socket must be short
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(s.Dir) })
	if k.xdp {
		s.XDP = lab.Device
	}
	for _, change := range changes {
		change(&s.settings)
	}
	for _, file := range template.Must(template.ParseFiles("testdata/servers.tmpl")).Templates() {
		if path, ok := strings.CutPrefix(file.Name(), k.files); ok && k.files != "" {
			var text strings.Builder
			must(t, file.Execute(&text, s.settings))
			s.write(t, path, text.String())
		}
	}
	return s
}

func (s *server) write(t *testing.T, path, text string) {
	t.Helper()
	path = filepath.Join(s.Dir, path)
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, []byte(text), 0o644))
}

func freePort(t *testing.T) uint16 {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer ln.Close()
	return uint16(testhelp.Port(t, ln.Addr()))
}

// startTime is the most time for the start of a server.
const startTime = 2 * time.Minute

// run starts a server on its own core, and waits until it answers the query rightly.
func (s *server) run(t *testing.T, first query) *server {
	t.Helper()
	if !s.starts(t, first) {
		t.Fatalf("%s does not answer:\n%s", s.name, &s.log)
	}
	return s
}

func (s *server) starts(t *testing.T, first query) bool {
	t.Helper()
	test, err := os.Executable()
	must(t, err)
	args := []string{"taskset", "--cpu-list", strconv.Itoa(serverCore)}
	if s.cores > 1 {
		args[2] += fmt.Sprint(",", loadCore)
	}
	for _, arg := range s.command {
		args = append(args, strings.NewReplacer("{programs}", programs(t), "{test}", test, "{host}", s.Addr.Addr().String(), "{port}", strconv.Itoa(int(s.Addr.Port()))).Replace(arg))
	}
	cmd := exec.Command(args[0], args[1:]...)
	if s.wire.server != nil {
		cmd = s.wire.server.Command(args[0], args[1:]...)
	}
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.Dir, &s.log, &s.log
	began := time.Now()
	s.process, s.pid = lab.Start(t, cmd), cmd.Process.Pid
	for !first.isRight(s.ask(t, first.packet, max(time.Since(began)/500, 2*time.Millisecond))) {
		if !s.process.Runs() || time.Since(began) > startTime {
			return false
		}
	}
	s.start = time.Since(began)
	return true
}

func (s *server) stop(t *testing.T) {
	t.Helper()
	if s.process.Stop(syscall.SIGTERM); s.xdp {
		s.wire.server.IP(t, "link set "+lab.Device+" xdp off") // Knot DNS leaves its program there
	}
}

// ask sends one query. It returns nil if no reply comes in time.
func (s *server) ask(t *testing.T, q []byte, timeout time.Duration) []byte {
	t.Helper()
	return s.askFrom(t, s.wire.from, q, timeout)
}

func (s *server) askFrom(t *testing.T, from netip.Addr, q []byte, timeout time.Duration) []byte {
	t.Helper()
	var conn *net.UDPConn
	var err error
	s.wire.atClient(func() { conn, err = net.ListenUDP("udp4", &net.UDPAddr{IP: from.AsSlice()}) })
	must(t, err)
	defer conn.Close()
	_, err = conn.WriteToUDPAddrPort(q, s.Addr)
	must(t, err)
	must(t, conn.SetReadDeadline(time.Now().Add(timeout)))
	reply := make([]byte, 512)
	n, _ := conn.Read(reply)
	return reply[:n]
}

// cpu returns the processor time that the server has used, in the kernel and in its own code.
func (s *server) cpu(t *testing.T) time.Duration {
	t.Helper()
	var used unix.Timespec
	must(t, unix.ClockGettime(int32(^s.pid<<3|2), &used)) // the number of its clock, as in clock_getcpuclockid(3)
	return time.Duration(used.Nano())
}

// settle waits until the server has finished the work of its start: it uses less than a tenth of its core.
func (s *server) settle(t *testing.T) {
	t.Helper()
	const look = 100 * time.Millisecond
	if !testhelp.Within(startTime, func() bool {
		before := s.cpu(t)
		time.Sleep(look)
		return s.cpu(t)-before < look/10
	}) {
		t.Fatalf("%s is busy without queries", s.name)
	}
}

// peak returns the most memory that the server ever had, in MB.
func (s *server) peak(t *testing.T) float64 {
	t.Helper()
	process, err := procfs.NewProc(s.pid)
	must(t, err)
	status, err := process.NewStatus()
	must(t, err)
	return float64(status.VmHWM) / 1e6
}

// A load is the result of one measurement.
type load struct {
	*stream
	cost float64 // processor time for each reply, in µs
	rate float64 // replies in a second
}

// measure runs streams against the server. The result has the first stream.
func (s *server) measure(t *testing.T, length time.Duration, streams ...*stream) load {
	t.Helper()
	before, replies := s.cpu(t), 0
	for _, one := range streams {
		if s.echo {
			one.queries = anyRegion(one.queries)
		}
	}
	s.wire.run(t, s.Addr, length, streams...)
	for _, one := range streams {
		replies += one.right
	}
	if replies == 0 {
		t.Fatalf("no right reply from %s:\n%s", s.name, &s.log)
	}
	return load{streams[0], float64((s.cpu(t) - before).Microseconds()) / float64(replies), float64(replies) / length.Seconds()}
}

// busy keeps 128 queries open, from four sockets. So the server always has work.
func (s *server) busy(t *testing.T, length time.Duration, queries []query) load {
	t.Helper()
	const sockets, window = 4, 32
	var streams []*stream
	for i := range sockets {
		at := len(queries) * i / sockets
		streams = append(streams, &stream{queries: append(queries[at:len(queries):len(queries)], queries[:at]...), window: window})
	}
	l := s.measure(t, length, streams...)
	for _, one := range streams {
		if one.lost() > 0 {
			t.Logf("%s: %d of %d queries got no reply", s.name, one.lost(), one.sent)
		}
	}
	return l
}

// lowRate is in queries a second. At this rate, a server sleeps after each query.
const lowRate = 10_000

func (s *server) paced(t *testing.T, length time.Duration, queries []query) load {
	t.Helper()
	return s.measure(t, length, &stream{queries: queries, rate: lowRate})
}
