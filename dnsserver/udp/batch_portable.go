//go:build !linux || !(amd64 || arm64)

package udp

import (
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"
)

// SocketsPerAddress is 1, because without SO_REUSEPORT one socket gets all queries.
const SocketsPerAddress = 1

// SetOptions does nothing here. So if a socket listens on all addresses, the system chooses the source address of replies. If that matters, configure the addresses.
func SetOptions(syscall.RawConn, netip.Addr) error { return nil }

// A batch has only one packet here.
type batch struct {
	packets [1]Packet
	scope   uint32 // of an IPv6 source
	query   [MaxQuery + 1]byte
	reply   [MaxReply]byte
}

func (s *Socket) init() {}

// Receive implements Queue.
func (s *Socket) Receive() ([]Packet, error) {
	n, from, err := unix.Recvfrom(s.fd, s.query[:], 0)
	if err != nil {
		return nil, unlessEmpty(err)
	}
	p := Packet{Query: s.query[:n], Reply: s.reply[:0]}
	switch a := from.(type) {
	case *unix.SockaddrInet4:
		p.From = netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		p.From, s.scope = netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port)), a.ZoneId
	}
	if n > MaxQuery {
		p.Flaw = TooLong
	}
	s.packets[0] = p
	return s.packets[:], nil
}

// Send implements Queue.
func (s *Socket) Send() (lost int) {
	if reply := s.packets[0].Reply; len(reply) > 0 && s.Later(0)(reply) != nil {
		return 1
	}
	return 0
}

// Later returns a function that sends the reply to the i-th packet, also after the batch has ended.
func (s *Socket) Later(i int) func(reply []byte) error {
	return s.sendTo(s.packets[i].From, s.scope, nil)
}

// Backlog implements Queue. The system does not tell it here.
func (s *Socket) Backlog() float64 { return 0 }
