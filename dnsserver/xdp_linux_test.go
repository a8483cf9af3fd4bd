//go:build linux && (amd64 || arm64)

package dnsserver

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/nearcast/nearcast/dnsserver/xdp"
	"github.com/nearcast/nearcast/e2e/lab"
)

// FuzzXDP sends the queries of FuzzAnswer through a network device. The sockets must give the same replies.
func FuzzXDP(f *testing.F) {
	pair := lab.NewPair(f)
	pair.Client.Unname(f) // fuzzing kills its processes without cleanup
	pair.Server.Unname(f)
	scene := build(f, services(), table())
	scene.Settings.rate = 0
	var s *Server
	var device *xdp.Device
	var err error
	pair.Server.Do(func() {
		if s, err = Listen(serverOf(scene, ":53", ":54")); err == nil {
			device, err = xdp.Open(lab.Device, s.UDPAddrs()[:2])
		}
	})
	if err != nil {
		f.Fatal(err)
	}
	s.AddQueue(device.Queues[0])
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Serve(ctx) }()
	f.Cleanup(func() {
		stop()
		if err := errors.Join(<-done, device.Close()); err != nil {
			f.Error(err)
		}
	})
	var conns [2][2]net.Conn // by family: to the device, and to the socket
	for family, server := range []netip.Addr{lab.Server4, lab.Server6} {
		for way := range conns[family] {
			if conns[family][way], err = pair.Client.Dial("udp", netip.AddrPortFrom(server, uint16(53+way)).String()); err != nil {
				f.Fatal(err)
			}
			defer conns[family][way].Close()
		}
	}
	addQueries(f)
	f.Fuzz(func(t *testing.T, q, from []byte) {
		if !isQuery(q) || len(q) > 1400 || q[2]&maskOpcode != 0 { // these go to the socket, or get no reply
			return
		}
		var replies [2][]byte
		for same := false; !same; { // cookies and signatures have the time in them
			before, began := pair.Server.Datagrams(t), time.Now().Unix()
			for way, conn := range conns[len(from)/16%2] {
				replies[way] = make([]byte, 2*maxUDP)
				conn.SetDeadline(time.Now().Add(patience))
				_, _ = conn.Write(q) // without it, no reply comes
				n, err := conn.Read(replies[way])
				if replies[way] = replies[way][:n]; err != nil {
					t.Fatalf("%x to %s: %v", q, conn.RemoteAddr(), err)
				}
			}
			if n := pair.Server.Datagrams(t) - before; n != 1 {
				t.Fatalf("%x: the sockets got %d of the two queries", q, n)
			}
			same = time.Now().Unix() == began
		}
		if checkReply(t, q, replies[0], maxUDP); !bytes.Equal(replies[0], replies[1]) {
			t.Fatalf("%x:\nfrom the device %x\nfrom the socket %x", q, replies[0], replies[1])
		}
	})
}
