package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// serveAt starts a director at the server's end of a pair, and waits until it is ready.
func serveAt(t *testing.T, p *lab.Pair, config string, flags ...string) (*lab.Process, *exec.Cmd, *testhelp.Log) {
	t.Helper()
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	cmd, log := p.Server.Command(bin, append([]string{"serve", "-c", config, "--dns", ":53"}, flags...)...), new(testhelp.Log)
	cmd.Stderr = log
	process := lab.Start(t, cmd)
	log.Wait(t, "msg=ready", 1)
	return process, cmd, log
}

func TestXDP(t *testing.T) {
	need(t, "dig")
	p, dir := lab.NewPair(t), t.TempDir()
	for _, folder := range []string{dir, filepath.Dir(dir)} {
		if err := os.Chmod(folder, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range map[string]string{
		"nearcast.yaml": "user: nobody\nlisten: {xdp: [eth0]}\nzones: [{name: example, file: zone}]\n",
		"zone":          "$TTL 60\n@ SOA ns.example.net. host 1 3600 600 604800 30\n@ NS ns.example.net.\nwww A 192.0.2.80\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	config := filepath.Join(dir, "nearcast.yaml")
	answers := func(atSockets int) {
		t.Helper()
		before := p.Server.Datagrams(t)
		for _, server := range []netip.Addr{lab.Server4, lab.Server6} {
			for _, transport := range []string{"+notcp", "+tcp"} {
				if out, err := p.Client.Command("dig", "+short", "+tries=1", "+time=20", transport, "@"+server.String(), "www.example").Output(); string(out) != "192.0.2.80\n" {
					t.Fatalf("%s %s: %q, %v", server, transport, out, err)
				}
			}
		}
		if got := p.Server.Datagrams(t) - before; got != atSockets {
			t.Errorf("the sockets got %d queries, want %d", got, atSockets)
		}
	}
	hasProgram := func() bool {
		out, err := p.Server.Command("ip", "link", "show", lab.Device).Output()
		return err != nil || strings.Contains(string(out), "xdp")
	}
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM} { // the second director starts at once after the first one
		process, cmd, log := serveAt(t, p, config)
		answers(0)
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", cmd.Process.Pid))
		if err != nil || !strings.Contains(string(status), "CapPrm:\t0000000000000000") || !hasProgram() {
			t.Errorf("the director must have a program on the device, and no capabilities: %v\n%s\n%s", err, status, log)
		}
		if process.Stop(signal); !testhelp.Eventually(func() bool { return !hasProgram() }) {
			t.Errorf("the program is still there after %v", signal)
		}
		if signal == syscall.SIGTERM && !cmd.ProcessState.Success() {
			t.Errorf("%v:\n%s", cmd.ProcessState, log)
		}
	}
	_, _, log := serveAt(t, p, config, "--xdp", "eth9")
	if answers(2); log.Count("AF_XDP cannot be used") != 1 || log.Count("no such device") != 1 {
		t.Errorf("no warning:\n%s", log)
	}
}

// compareXDP checks that AF_XDP and the sockets give the same replies.
func compareXDP(t *testing.T, config string, queries []*dns.Msg, want []reply) {
	p := lab.NewPair(t)
	serveAt(t, p, config, "--xdp", lab.Device)
	var conns []*dns.Conn
	for _, server := range []netip.Addr{lab.Server4, lab.Server6} {
		conn, err := p.Client.Dial("udp", netip.AddrPortFrom(server, 53).String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, &dns.Conn{Conn: conn})
	}
	others := 0
	for i, q := range queries {
		conn := conns[i%2]
		conn.SetDeadline(time.Now().Add(queryTimeout))
		conn.UDPSize = dns.MaxMsgSize
		if err := conn.WriteMsg(q); err != nil {
			t.Fatal(err)
		}
		if got, err := conn.ReadMsg(); err != nil || got.String() != want[i].udp.String() {
			t.Fatalf("%s: %v\n%v\nbut over sockets:\n%v", question(q), err, got, want[i].udp)
		}
		if q.Opcode != dns.OpcodeQuery {
			others++
		}
	}
	if got := p.Server.Datagrams(t); got != others {
		t.Errorf("the sockets got %d queries, want %d", got, others)
	}
}
