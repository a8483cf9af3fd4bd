// Package lab has what tests of the whole program stand on: network namespaces, a network with distances between them, and processes.
package lab

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// A Namespace is a separate network on this machine.
type Namespace struct {
	name    string
	unnamed bool
	work    chan func() // executed by threads in the namespace
}

// Threads is the number of simultaneous queries.
const Threads = 4

// The timeouts of Ask and Dial. A resolver can need several round trips.
const askTimeout, dialTimeout = 5 * time.Second, 2 * time.Second

// AddNamespace creates a network with only a loopback interface. It is removed when the test ends.
func AddNamespace(t testing.TB, name string) *Namespace {
	t.Helper()
	n := &Namespace{name: name, work: make(chan func())}
	if out, err := exec.Command("ip", "netns", "add", name).CombinedOutput(); err != nil {
		t.Fatalf("ip netns add: %v\n%s", err, out)
	}
	t.Cleanup(func() {
		close(n.work)
		n.Unname(t)
	})
	n.IP(t, "link set lo up")
	entered := make(chan error, Threads)
	for range Threads {
		go func() {
			runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
			entered <- n.enter()
			for f := range n.work {
				f()
			}
		}()
	}
	for range Threads {
		if err := <-entered; err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// Unname removes the name of the namespace. Then it ends with the process, also if that is killed. IP, Go and Command no longer work.
func (n *Namespace) Unname(t testing.TB) {
	t.Helper()
	if n.unnamed {
		return
	}
	n.unnamed = true
	if out, err := exec.Command("ip", "netns", "del", n.name).CombinedOutput(); err != nil {
		t.Errorf("ip netns del: %v\n%s", err, out)
	}
}

// IP runs the program ip to change the namespace.
func (n *Namespace) IP(t testing.TB, commands ...string) {
	t.Helper()
	for _, c := range commands {
		if out, err := exec.Command("ip", append([]string{"-n", n.name}, strings.Fields(c)...)...).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v\n%s", c, err, out)
		}
	}
}

// enter moves the current thread into the namespace.
func (n *Namespace) enter() error {
	f, err := os.Open("/run/netns/" + n.name)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.Setns(int(f.Fd()), unix.CLONE_NEWNET)
}

// Go runs f in the namespace, on its own thread.
func (n *Namespace) Go(wg *sync.WaitGroup, f func()) {
	wg.Go(func() {
		runtime.LockOSThread()
		if n.enter() == nil {
			f()
		}
	})
}

// Do runs f in the namespace.
func (n *Namespace) Do(f func()) {
	done := make(chan struct{})
	n.work <- func() { defer close(done); f() }
	<-done
}

// Ask sends a query from an address to a server.
func (n *Namespace) Ask(from, server netip.Addr, q *dns.Msg) (r *dns.Msg, err error) {
	n.Do(func() {
		var conn *net.UDPConn
		conn, err = net.DialUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0)), net.UDPAddrFromAddrPort(netip.AddrPortFrom(server, 53)))
		if err != nil {
			return
		}
		defer conn.Close()
		client := &dns.Client{Timeout: askTimeout}
		r, _, err = client.ExchangeWithConn(q, &dns.Conn{Conn: conn})
	})
	return r, err
}

// Dial connects from the namespace. The connection can then be used from any thread.
func (n *Namespace) Dial(network, addr string) (conn net.Conn, err error) {
	n.Do(func() { conn, err = net.DialTimeout(network, addr, dialTimeout) })
	return conn, err
}

// Listen opens a listener in the namespace.
func (n *Namespace) Listen(network, addr string) (ln net.Listener, err error) {
	n.Do(func() { ln, err = net.Listen(network, addr) })
	return ln, err
}

// Command returns a command that runs the program in the namespace.
func (n *Namespace) Command(program string, args ...string) *exec.Cmd {
	return exec.Command("ip", append([]string{"netns", "exec", n.name, program}, args...)...)
}
