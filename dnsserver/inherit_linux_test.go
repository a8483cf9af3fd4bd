package dnsserver

import (
	"net"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
)

// Queries that come between two processes wait in the sockets, and the second process answers them.
func TestQueriesWaitInInheritedSockets(t *testing.T) {
	// With fewer cores than before, no socket may be forgotten.
	cores := runtime.GOMAXPROCS(4)
	defer runtime.GOMAXPROCS(cores)
	first, stop := start(t, "127.0.0.1:0", "127.0.0.1:0")
	kept, dropped := first.Addrs()[0], first.Addrs()[1]
	var files []*os.File
	keep := func(f *os.File, err error) {
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	for _, socket := range first.sockets {
		fd, err := unix.Dup(socket.FD())
		keep(os.NewFile(uintptr(fd), "udp"), err)
	}
	for _, l := range first.tcp {
		keep(l.ln.File())
	}
	stop()

	const clients = 100
	var waiting []*dns.Conn
	for i := range clients {
		network := "udp"
		if i%10 == 0 {
			network = "tcp"
		}
		conn, err := dns.DialTimeout(network, kept, patience)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := conn.WriteMsg(question("mail")); err != nil {
			t.Fatal(err)
		}
		waiting = append(waiting, conn)
	}
	runtime.GOMAXPROCS(2)
	o := serverOf(build(t, nil, nil), kept)
	o.Inherited = files
	serve(t, o)
	for i, conn := range waiting {
		conn.SetReadDeadline(time.Now().Add(patience))
		if m, err := conn.ReadMsg(); err != nil || len(m.Answer) != 1 {
			t.Errorf("client %d: %v %v", i, m, err)
		}
	}

	conn, err := net.ListenPacket("udp", dropped)
	if err != nil {
		t.Fatalf("the socket of an address that is not configured any more is still open: %v", err)
	}
	conn.Close()
}
