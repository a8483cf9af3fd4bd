package dnsserver

import (
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// A client with ten addresses holds all connections, sends queries over each, and opens more all the time. It cannot
// block clients with one connection, even if they are slow.
func TestHoldersKeepNobodyOut(t *testing.T) {
	t.Parallel()
	const hosts, honest, roundTrip, pause = 10, 5, 200 * time.Millisecond, 100 * time.Millisecond
	dir := t.TempDir()
	writeCertificate(t, dir, "one.example")
	c := testConfig()
	c.TLS = TLSConfig{Certificate: "cert.pem", Key: "key.pem"}
	scene := build(t, nil, nil)
	scene.Settings = c.Compile("dns", dir, nil, func(key string, value any, accepted string) { t.Errorf("%s: %v: %s", key, value, accepted) })
	o := serverOf(scene, "127.0.0.1:0")
	o.ListenTLS = []string{"127.0.0.1:0"}
	s := serve(t, o)
	for at, name := range []string{"TCP", "TLS"} {
		t.Run(name, func(t *testing.T) {
			from := func(a, b int) (net.Conn, error) {
				d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, byte(a), byte(b))}, Timeout: patience}
				conn, err := d.Dial("tcp", s.Addrs()[at])
				if err == nil && at == 1 {
					conn = tls.Client(conn, &tls.Config{InsecureSkipVerify: true})
				}
				return conn, err
			}
			q := framed(t, question("mail"))
			stop := make(chan struct{})
			var holders, ready sync.WaitGroup
			for i := range hosts * maxClientConns {
				ready.Add(1)
				holders.Go(func() {
					once := sync.OnceFunc(ready.Done)
					defer once()
					for { // connect again after each close
						conn, err := from(1, 1+i%hosts)
						for err == nil {
							conn.SetDeadline(time.Now().Add(patience))
							if _, err = conn.Write(q); err == nil {
								_, err = conn.Read(make([]byte, maxUDP))
							}
							once()
							select {
							case <-stop:
								conn.Close()
								return
							case <-time.After(pause):
							}
						}
						if conn != nil {
							conn.Close()
						}
						once()
						select {
						case <-stop:
							return
						case <-time.After(pause):
						}
					}
				})
			}
			defer holders.Wait()
			defer close(stop)
			ready.Wait()
			if !testhelp.Within(2*patience, func() bool { return s.tcp[at].open() >= maxConns*9/10 }) {
				t.Fatalf("%d connections are held", s.tcp[at].open())
			}
			holders.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					case <-time.After(time.Millisecond):
					}
					if conn, err := from(1, 1+i%hosts); err == nil {
						defer conn.Close()
					}
				}
			})
			for i := range honest {
				conn, err := from(2, 1+i)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				conn.SetDeadline(time.Now().Add(patience))
				if at == 1 {
					if err := conn.(*tls.Conn).Handshake(); err != nil {
						t.Fatal(err)
					}
				}
				time.Sleep(roundTrip) // simulates a client that is far away
				if _, err := conn.Write(q); err != nil {
					t.Fatal(err)
				}
				readFramed(t, conn)
			}
			if n := s.tcp[at].open(); n > maxConns {
				t.Errorf("%d connections are open", n)
			}
		})
	}
}

// If a client already has too many connections, a further one is refused, and no other client loses a connection.
func TestRefusedConnectionsCostNothing(t *testing.T) {
	s, _ := start(t, "127.0.0.1:0")
	hold := func(host int) net.Conn {
		t.Helper()
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(host))}, Timeout: patience}
		conn, err := d.Dial("tcp", s.Addrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	var conns []net.Conn
	for i := range maxConns {
		conns = append(conns, hold(1+i/maxClientConns))
	}
	dropped := func() float64 { return gather(t, s)["nearcast_dns_dropped_total"]["tcp_limit"] }
	if !testhelp.Eventually(func() bool { return s.tcp[0].open() >= maxConns }) {
		t.Fatalf("%d connections", s.tcp[0].open())
	}
	const refused = 20
	for range refused {
		conn := hold(1)
		conn.SetDeadline(time.Now().Add(patience))
		if n, err := conn.Read(make([]byte, 1)); n > 0 || err == nil {
			t.Error("a connection beyond the client's share is served")
		}
	}
	if n := dropped(); n != refused {
		t.Errorf("%v connections had to go, want %d", n, refused)
	}
	for i := 0; i < maxConns; i += maxClientConns { // the oldest connection of each client
		if _, err := conns[i].Write(framed(t, question("mail"))); err != nil {
			t.Fatal(fmt.Errorf("connection %d: %w", i, err))
		}
		readFramed(t, conns[i])
	}
}
