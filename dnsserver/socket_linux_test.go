//go:build linux && (amd64 || arm64)

package dnsserver

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Forged ICMP messages cannot make the sockets fragment their replies.
func TestPathsAreNotBelieved(t *testing.T) {
	s, _ := start(t, "127.0.0.1:0", "[::1]:0", ":0")
	for _, socket := range s.sockets {
		level, option, want := unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_OMIT
		if family, _ := unix.GetsockoptInt(socket.FD(), unix.SOL_SOCKET, unix.SO_DOMAIN); family == unix.AF_INET6 {
			level, option, want = unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_OMIT
		}
		if got, err := unix.GetsockoptInt(socket.FD(), level, option); err != nil || got != want {
			t.Errorf("level %d: path MTU discovery %d, %v; want %d", level, got, err, want)
		}
	}
}

// Packets from port 0 get no reply, because no client can receive it.
func TestPortZero(t *testing.T) {
	raw, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW, unix.IPPROTO_UDP)
	if errors.Is(err, unix.EPERM) {
		t.Skip("only root forges datagrams")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(raw)
	s, _ := start(t, "127.0.0.1:0")
	to := netip.MustParseAddrPort(s.Addrs()[0])
	q := ask(t, "mail A")
	for _, port := range []uint16{0, 9} {
		b := binary.BigEndian.AppendUint16(nil, port)
		b = binary.BigEndian.AppendUint16(b, to.Port())
		b = binary.BigEndian.AppendUint16(b, uint16(8+len(q)))
		b = append(append(b, 0, 0), q...) // no checksum: IPv4 allows this
		if err := unix.Sendto(raw, b, 0, &unix.SockaddrInet4{Addr: to.Addr().As4()}); err != nil {
			t.Fatal(err)
		}
	}
	answered := func() (n float64) {
		for _, m := range gather(t, s)["nearcast_dns_queries_total"] {
			n += m
		}
		return n
	}
	for end := time.Now().Add(patience); ; time.Sleep(time.Millisecond) {
		zero := gather(t, s)["nearcast_dns_dropped_total"]["port_zero"]
		if n := answered(); zero == 1 && n == 1 {
			return
		} else if n > 1 || time.Now().After(end) {
			t.Fatalf("%v answered, %v dropped", n, zero)
		}
	}
}
