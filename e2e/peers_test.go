package e2e

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// A peer is another authoritative server for comparison with nearcast. Each peer has its own loopback port, and a
// configuration that only serves the zones.
type peer struct {
	name    string // the name for need, and of the program
	command func(config string) []string
	config  func(dir string, port int, zones []string) string
	port    int
	signed  bool // its zones have signatures
}

// zoneFile returns the file name of a zone.
func zoneFile(zone string) string { return zone + "zone" }

// eachZone formats a text for each zone and its file.
func eachZone(dir string, zones []string, format string) string {
	var b strings.Builder
	for _, zone := range zones {
		fmt.Fprintf(&b, format, zone, filepath.Join(dir, zoneFile(zone)))
	}
	return b.String()
}

// peers are NSD, Knot DNS, BIND and PowerDNS.
func peers() []*peer {
	return []*peer{
		{name: "nsd", command: func(config string) []string { return []string{"-d", "-c", config} },
			config: func(dir string, port int, zones []string) string {
				return fmt.Sprintf(`server:
  ip-address: 127.0.0.1@%d
  server-count: 1
  username: ""
  zonesdir: %[2]q
  pidfile: ""
  database: ""
  xfrdfile: "%[2]s/xfrd.state"
  zonelistfile: "%[2]s/zone.list"
  rrl-ratelimit: 0
remote-control:
  control-enable: no
`, port, dir) + eachZone(dir, zones, "zone:\n  name: %q\n  zonefile: %q\n")
			}},
		{name: "knotd", command: func(config string) []string { return []string{"-c", config} },
			config: func(dir string, port int, zones []string) string {
				return fmt.Sprintf(`server:
  listen: 127.0.0.1@%d
  rundir: %[2]q
  udp-workers: 1
  tcp-workers: 1
database:
  storage: %[2]q
log:
  - target: stderr
    any: warning
template:
  - id: default
    journal-content: none
    semantic-checks: off
zone:
`, port, dir) + eachZone(dir, zones, "  - domain: %q\n    file: %q\n")
			}},
		{name: "named", command: func(config string) []string { return []string{"-g", "-n", "1", "-c", config} },
			config: func(dir string, port int, zones []string) string {
				return fmt.Sprintf(`options {
  directory %q;
  listen-on port %d { 127.0.0.1; };
  listen-on-v6 { none; };
  recursion no;
  pid-file none;
  session-keyfile none;
  notify no;
  allow-transfer { none; };
  empty-zones-enable no;
  dnssec-validation no;
  check-names primary ignore;
  check-integrity no;
};
controls { };
`, dir, port) + eachZone(dir, zones, "zone %q { type primary; file %q; };\n")
			}},
		{name: "pdns_server", command: func(config string) []string {
			return []string{"--config-dir=" + filepath.Dir(config), "--config-name=peer"}
		},
			config: func(dir string, port int, zones []string) string {
				list := filepath.Join(dir, "pdns.zones")
				if err := os.WriteFile(list, []byte(eachZone(dir, zones, "zone %q { type master; file %q; };\n")), 0o600); err != nil {
					panic(err)
				}
				return fmt.Sprintf(`daemon=no
guardian=no
launch=bind
bind-config=%s
local-address=127.0.0.1
local-port=%d
socket-dir=%s
cache-ttl=0
query-cache-ttl=0
negquery-cache-ttl=0
dname-processing=yes
loglevel=3
`, list, port, dir)
			}},
	}
}

// peerConfig is the name of a peer's configuration file. PowerDNS derives it from the configuration name "peer".
const peerConfig = "pdns-peer.conf"

// peerStart is the longest time until a peer serves all zones.
const peerStart = 30 * time.Second

// start starts a peer that serves the zones in dir until the test ends.
func (p *peer) start(t *testing.T, dir string, zones []string) {
	t.Helper()
	own := t.TempDir() // each peer has its own folder, because peers write files
	for _, zone := range zones {
		text, err := os.ReadFile(filepath.Join(dir, zoneFile(zone)))
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(own, zoneFile(zone)), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p.port = freePorts(t, 1)[0]
	config := filepath.Join(own, peerConfig)
	text, database := p.config(own, p.port, zones), p.signed && p.name == "pdns_server" // PowerDNS needs one to know of signatures
	if database {
		text += "bind-dnssec-db=" + filepath.Join(own, "dnssec.db") + "\n"
	}
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if database {
		runIn(t, own, "pdnsutil", "create-bind-db", "dnssec.db")
		for _, zone := range zones {
			runIn(t, own, "pdnsutil", append(p.command(config), "set-presigned", zone)...)
		}
	}
	startServer(t, p.name, p.port, zones, p.name, p.command(config)...)
}

// command runs a program to its end and returns its output.
func command(program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	return string(out), err
}

// startServer starts a name server and waits until it serves all zones. stop kills it, and so does the end of the test.
func startServer(t *testing.T, name string, port int, zones []string, program string, args ...string) (stop func()) {
	t.Helper()
	return startCommand(t, name, exec.Command(program, args...), zones, func(q *dns.Msg) (*dns.Msg, error) {
		r, _, err := (&dns.Client{Timeout: queryTimeout}).Exchange(q, fmt.Sprintf("127.0.0.1:%d", port))
		return r, err
	})
}

// outputLog has the output of a program. It can be read while the program runs.
type outputLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *outputLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *outputLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// startCommand starts a name server and waits until it answers for all zones. ask sends the queries. stop kills the
// server, and so does the end of the test.
func startCommand(t *testing.T, name string, cmd *exec.Cmd, zones []string, ask func(*dns.Msg) (*dns.Msg, error)) (stop func()) {
	t.Helper()
	log, ok := cmd.Stderr.(*outputLog)
	if !ok {
		log = new(outputLog)
	}
	cmd.Stdout, cmd.Stderr = log, log
	p := lab.Start(t, cmd)
	stop = func() { p.Stop(syscall.SIGKILL) }
	for _, zone := range zones {
		served := testhelp.Within(peerStart, func() bool {
			if !p.Runs() {
				return true
			}
			r, err := ask(new(dns.Msg).SetQuestion(zone, dns.TypeSOA))
			return err == nil && r.Rcode == dns.RcodeSuccess && len(r.Answer) > 0
		})
		if !served || !p.Runs() {
			stop()
			t.Fatalf("%s does not serve %s:\n%s", name, zone, tail([]byte(log.String()), 3000))
		}
	}
	return stop
}
