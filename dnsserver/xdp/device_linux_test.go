//go:build linux && (amd64 || arm64)

package xdp

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/dnsserver/udp"
	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// text is long enough for a DNS header, and has the opcode QUERY.
const text = "id\x01 and the rest of a query"

// An echo is a server on port 53 that returns each query.
type echo struct {
	*lab.Pair
	device *Device
	ways   chan string // how each packet came: "queue", "damaged" or "socket"
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var port53 = []netip.AddrPort{netip.MustParseAddrPort("0.0.0.0:53"), netip.MustParseAddrPort("[::]:53")}

func startEcho(t *testing.T, p *lab.Pair, device string) *echo {
	t.Helper()
	e := &echo{Pair: p, ways: make(chan string, 16)}
	var conn *net.UDPConn
	var err error
	p.Server.Do(func() {
		if conn, err = net.ListenUDP("udp", &net.UDPAddr{Port: 53}); err == nil {
			e.device, err = Open(device, port53)
		}
	})
	must(t, err)
	var workers []*udp.Worker
	for _, q := range e.device.Queues {
		workers = append(workers, &udp.Worker{Queue: q, Answer: func(batch []udp.Packet, _ time.Time) {
			for i := range batch {
				if p := &batch[i]; p.Flaw == udp.Intact {
					p.Reply = append(p.Reply, p.Query...)
					e.ways <- "queue"
				} else {
					e.ways <- "damaged"
				}
			}
			q.Send()
		}})
	}
	stop, err := udp.Start(workers)
	must(t, err)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for data := make([]byte, 9000); ; {
			n, from, err := conn.ReadFromUDPAddrPort(data)
			if err != nil {
				return
			}
			e.ways <- "socket"
			_, _ = conn.WriteToUDPAddrPort(data[:n], from) // the test misses it
		}
	}()
	t.Cleanup(func() {
		conn.Close()
		<-ended
		must(t, stop())
		must(t, e.device.Close())
	})
	return e
}

func (e *echo) way(t *testing.T) string {
	t.Helper()
	select {
	case way := <-e.ways:
		return way
	case <-time.After(testhelp.Patience):
		t.Fatal("no packet came")
		return ""
	}
}

// ask sends a query from a socket, so the client's kernel checks the reply. It returns the way of the query.
func (e *echo) ask(t *testing.T, to netip.Addr, q string) string {
	t.Helper()
	conn, err := e.Client.Dial("udp", netip.AddrPortFrom(to, 53).String())
	must(t, err)
	defer conn.Close()
	return e.askWith(t, conn, q)
}

func (e *echo) askWith(t *testing.T, conn net.Conn, q string) string {
	t.Helper()
	must(t, conn.SetDeadline(time.Now().Add(testhelp.Patience)))
	_, err := conn.Write([]byte(q))
	must(t, err)
	reply := make([]byte, len(q)+1)
	n, err := conn.Read(reply)
	if err != nil || string(reply[:n]) != q {
		t.Fatalf("%s: the reply is %q, %v", conn.RemoteAddr(), reply[:n], err)
	}
	return e.way(t)
}

// A tap sends and receives frames at the client's device.
type tap int

func (e *echo) tap(t *testing.T) tap {
	t.Helper()
	const all = unix.ETH_P_ALL << 8 // in network order
	var fd int
	var err error
	e.Client.Do(func() {
		device, _ := net.InterfaceByName(lab.Device)
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, all); err == nil {
			err = unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: all, Ifindex: device.Index})
		}
	})
	must(t, err)
	t.Cleanup(func() { unix.Close(fd) })
	must(t, unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_AUXDATA, 1))
	return tap(fd)
}

func (fd tap) send(t *testing.T, frame []byte) {
	t.Helper()
	_, err := unix.Write(int(fd), frame)
	must(t, err)
}

// await waits for a frame.
func (fd tap) await(t *testing.T, want []byte) {
	t.Helper()
	var seen []string
	for end := time.Now().Add(testhelp.Patience); time.Now().Before(end); {
		if !udp.Wait(time.Second, int(fd), -1) {
			continue
		}
		frame, control := make([]byte, frameSize), make([]byte, 64)
		n, _, _, _, err := unix.Recvmsg(int(fd), frame, control, 0)
		must(t, err)
		frame = frame[:n]
		if about := (*unix.TpacketAuxdata)(unsafe.Pointer(&control[unix.CmsgLen(0)])); about.Status&unix.TP_STATUS_VLAN_VALID != 0 { // the kernel has removed the first tag
			frame = slices.Concat(frame[:12], two(int(about.Vlan_tpid)), two(int(about.Vlan_tci)), frame[12:])
		}
		if bytes.Equal(frame, want) {
			return
		}
		seen = append(seen, fmt.Sprintf("%x", frame))
	}
	t.Fatalf("want %x, got:\n%s", want, strings.Join(seen, "\n"))
}

func TestFrames(t *testing.T) {
	e := startEcho(t, lab.NewPair(t), lab.Device)
	tap := e.tap(t)
	v4, v6 := query(lab.Client4, lab.Server4, text), query(lab.Client6, lab.Server6, text)
	with := func(d datagram, change func(*datagram)) datagram { change(&d); return d }
	from := func(d datagram, a string) datagram {
		return with(d, func(d *datagram) { d.from = netip.AddrPortFrom(netip.MustParseAddr(a), 5300) })
	}
	const ip, udp4, udp6 = 14, 34, 54
	set := func(at int, octets ...byte) func([]byte) []byte {
		return func(f []byte) []byte { copy(f[at:], octets); return f }
	}
	sumIPv4 := func(f []byte) []byte {
		be.PutUint16(f[ip+10:], 0)
		be.PutUint16(f[ip+10:], checksum(f[ip:ip+int(f[ip]&15)*4]))
		return f
	}
	for _, c := range []struct {
		name   string
		query  datagram
		change func(frame []byte) []byte
		way    string // "": the kernel gets it, and drops it
	}{
		{"IPv4", v4, nil, "queue"},
		{"IPv6", v6, nil, "queue"},
		{"IPv4 in a VLAN", with(v4, func(d *datagram) { d.tags = oneTag }), nil, "queue"},
		{"IPv6 with two tags", with(v6, func(d *datagram) { d.tags = twoTags }), nil, "queue"},
		{"padding", v4, func(f []byte) []byte { return append(f, 1, 2, 3) }, "queue"},
		{"IPv4 without a checksum", v4, set(udp4+6, 0, 0), "queue"},
		{"from behind a router", from(v4, "203.0.113.9"), nil, "queue"},

		{"a wrong checksum of IPv4", v4, set(ip+8, 63), "damaged"},
		{"a wrong checksum of UDP", v4, set(udp4+12, 0), "damaged"},
		{"a wrong checksum in IPv6", v6, set(udp6+12, 0), "damaged"},
		{"IPv6 without a checksum", v6, set(udp6+6, 0, 0), "damaged"},
		{"cut short", v4, func(f []byte) []byte { return f[:len(f)-1] }, "damaged"},
		{"from loopback", from(v4, "127.0.0.1"), nil, "damaged"},
		{"from loopback of IPv6", from(v6, "::1"), nil, "damaged"},
		{"from IPv4 in IPv6", from(v6, "::ffff:127.0.0.1"), nil, "damaged"},
		{"from the server itself", from(v4, lab.Server4.String()), nil, "damaged"},
		{"from a group", from(v4, "224.0.0.1"), nil, "damaged"},
		{"from all", from(v4, "255.255.255.255"), nil, "damaged"},
		{"from a group of neighbours", with(v4, func(d *datagram) { d.fromMAC = "ff:ff:ff:ff:ff:ff" }), nil, "damaged"},

		{"an update", with(v4, func(d *datagram) { d.data = []byte("id\x28" + text) }), nil, "socket"},
		{"a PROXY header", with(v6, func(d *datagram) { d.data = []byte("\r\n\r\n\x00\r\nQUIT\n" + text) }), nil, "socket"},
		{"shorter than a header", with(v4, func(d *datagram) { d.data = []byte("id") }), nil, "socket"},
		{"options of IPv4", v4, func(f []byte) []byte {
			f[ip], f[ip+3] = 0x46, f[ip+3]+4
			return sumIPv4(slices.Insert(f, udp4, 1, 1, 1, 1))
		}, "socket"},

		{"a first fragment", v4, func(f []byte) []byte { return sumIPv4(set(ip+6, 0x20, 0)(f)) }, ""},
		{"a later fragment", v4, func(f []byte) []byte { return sumIPv4(set(ip+4, 0, 1, 0, 8)(f)) }, ""},
		{"a wrong length", v4, set(udp4+4, 1), ""},
		{"to another port", with(v4, func(d *datagram) { d.to = netip.AddrPortFrom(lab.Server4, 54) }), nil, ""},
		{"to another address", query(lab.Client4, netip.MustParseAddr("198.18.0.9"), text), nil, ""},
		{"to another neighbour", with(v6, func(d *datagram) { d.toMAC = "02:00:00:00:00:09" }), nil, ""},
	} {
		frame := c.query.frame()
		if c.change != nil {
			frame = c.change(frame)
		}
		tap.send(t, frame)
		if c.way != "" {
			if got := e.way(t); got != c.way {
				t.Errorf("%s: %s, want %s", c.name, got, c.way)
			} else if got == "queue" {
				tap.await(t, c.query.reply(c.query.data).frame())
			}
		}
		// A packet that came although it should not would be before this one.
		if e.ask(t, lab.Server4, text); len(e.ways) > 0 {
			t.Errorf("%s: one packet too many: %s", c.name, e.way(t))
		}
	}
}

func TestFragmentsAndTCPPassTheKernel(t *testing.T) {
	e := startEcho(t, lab.NewPair(t), lab.Device)
	ln, err := e.Server.Listen("tcp", ":53")
	must(t, err)
	defer ln.Close()
	for _, to := range []netip.Addr{lab.Server4, lab.Server6} {
		if way := e.ask(t, to, text+strings.Repeat("x", 3000)); way != "socket" {
			t.Errorf("fragments to %s: %s", to, way)
		}
		conn, err := e.Client.Dial("tcp", netip.AddrPortFrom(to, 53).String())
		must(t, err)
		conn.Close()
	}
}

// All queues work, also after each frame was used several times.
func TestQueues(t *testing.T) {
	e := startEcho(t, lab.NewPair(t, "numrxqueues 3 numtxqueues 3"), lab.Device)
	if len(e.device.Queues) != 3 || e.device.Mode != "driver" {
		t.Fatalf("%d queues in the mode %s", len(e.device.Queues), e.device.Mode)
	}
	for client := range 40 {
		conn, err := e.Client.Dial("udp", netip.AddrPortFrom([]netip.Addr{lab.Server4, lab.Server6}[client%2], 53).String())
		must(t, err)
		for i := range frames / 8 {
			if way := e.askWith(t, conn, text+strings.Repeat("x", i)); way != "queue" {
				t.Fatalf("client %d: %s", client, way)
			}
		}
		conn.Close()
	}
	if n := e.device.Received(); n != 40*frames/8 {
		t.Errorf("%d packets are counted", n)
	}
}

func TestDeviceGoesDownAndUp(t *testing.T) {
	e := startEcho(t, lab.NewPair(t), lab.Device)
	e.Server.IP(t, "link set eth0 down", "link set eth0 up")
	conn, err := e.Client.Dial("udp", netip.AddrPortFrom(lab.Server4, 53).String())
	must(t, err)
	defer conn.Close()
	if !testhelp.Eventually(func() bool { // the client's device needs a moment
		_, _ = conn.Write([]byte(text))
		must(t, conn.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
		_, err := conn.Read(make([]byte, 100))
		return err == nil
	}) || e.way(t) != "queue" {
		t.Error("no reply from the queue")
	}
}

// A bridge has no XDP in its driver.
func TestGenericMode(t *testing.T) {
	p := lab.NewPair(t)
	p.Server.IP(t, "addr flush dev eth0", "link add br0 address "+lab.ServerMAC+" type bridge", "link set eth0 master br0", "addr add 198.18.0.2/24 dev br0", "link set br0 up")
	e := startEcho(t, p, "br0")
	if way := e.ask(t, lab.Server4, text); way != "queue" || e.device.Mode != "generic" {
		t.Errorf("%s, in the mode %s", way, e.device.Mode)
	}
}

func TestDetach(t *testing.T) {
	e := startEcho(t, lab.NewPair(t), lab.Device)
	must(t, e.device.Detach())
	if way := e.ask(t, lab.Server4, text); way != "socket" {
		t.Errorf("the query came to the %s", way)
	}
}

func TestErrorsOfOpen(t *testing.T) {
	e := startEcho(t, lab.NewPair(t), lab.Device)
	for _, c := range []struct {
		device string
		addrs  []netip.AddrPort
		want   string
	}{
		{"eth9", port53, "no such device"},
		{"lo", port53, "no Ethernet device"},
		{"eth0", []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:53")}, "no address that other machines can reach"},
		{"eth0", port53, "Another program uses XDP"},
	} {
		var err error
		e.Server.Do(func() { _, err = Open(c.device, c.addrs) })
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.device, err, c.want)
		}
	}
	if way := e.ask(t, lab.Server4, text); way != "queue" {
		t.Errorf("afterwards, a query came to the %s", way)
	}
}

// Not every kernel has VLAN devices, so this test looks for another kind.
func TestDevicesAbove(t *testing.T) {
	p := lab.NewPair(t)
	check := func(want bool) {
		t.Helper()
		p.Server.Do(func() {
			device, _ := net.InterfaceByName(lab.Device)
			if got, err := hasAbove(device.Index, "macvlan"); got != want || err != nil {
				t.Errorf("a device above: %v, %v; want %v", got, err, want)
			}
			if removes, err := removesTags(lab.Device); !removes || err != nil {
				t.Errorf("a virtual cable removes tags: %v, %v", removes, err)
			}
		})
	}
	p.Server.IP(t, "link add br0 type bridge", "link add above link br0 type macvlan")
	check(false)
	p.Server.IP(t, "link set eth0 master br0")
	check(true)
}
