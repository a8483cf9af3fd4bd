//go:build linux && (amd64 || arm64)

package udp

import (
	"encoding/binary"
	"math"
	"net/netip"
	"slices"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// SocketsPerAddress has no limit here.
const SocketsPerAddress = math.MaxInt

const (
	controlLen = 64 // octets: room for the packet info of IPv6, which has 40
	cacheLine  = 64 // octets
)

// SetOptions lets the workers' sockets share an address. If a socket listens on all addresses, it also tells the
// destination address of each query. No ICMP message can reduce the path MTU, because anyone can forge such messages,
// and fragments, too (RFC 9715). Replies fit the smallest path.
func SetOptions(c syscall.RawConn, a netip.Addr) error {
	var err error
	control := func(fd uintptr) {
		if a.Is4() {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_OMIT)
		} else {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_OMIT)
		}
		if err != nil {
			return
		}
		if err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1); err != nil || !a.IsUnspecified() {
			return
		}
		if a.Is4() {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_PKTINFO, 1)
		} else {
			err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO, 1)
		}
	}
	if e := c.Control(control); e != nil {
		return e
	}
	return err
}

// A message is the kernel's struct mmsghdr.
type message struct {
	unix.Msghdr
	n uint32 // octets received or sent
	_ uint32
}

// A batch has the memory for the system calls recvmmsg and sendmmsg.
type batch struct {
	packets       [BatchSize]Packet
	received      int
	in, out       [BatchSize]message
	inVec, outVec [BatchSize]unix.Iovec
	peers         [BatchSize]unix.RawSockaddrInet6 // or the smaller IPv4 structure
	control       [BatchSize][controlLen]byte
	queries       [BatchSize][MaxQuery + cacheLine]byte // at multiples of 4096, all would compete for the same few places in the cache
	replies       [BatchSize][MaxReply]byte
}

func (s *Socket) init() {
	s.received = BatchSize
	for i := range s.in {
		s.inVec[i] = unix.Iovec{Base: &s.queries[i][0], Len: MaxQuery}
		s.in[i].Iov, s.in[i].Iovlen = &s.inVec[i], 1
		s.in[i].Name = (*byte)(unsafe.Pointer(&s.peers[i]))
		s.in[i].Control = &s.control[i][0]
		s.out[i].Iov, s.out[i].Iovlen = &s.outVec[i], 1
	}
}

// Receive implements Queue.
func (s *Socket) Receive() ([]Packet, error) {
	for i := range s.received { // the kernel has changed these lengths. An old one would truncate the next address
		s.in[i].Namelen = unix.SizeofSockaddrInet6
		if s.any {
			s.in[i].Controllen = controlLen
		}
	}
	n, _, errno := syscall.Syscall6(unix.SYS_RECVMMSG, uintptr(s.fd), uintptr(unsafe.Pointer(&s.in)), BatchSize, unix.MSG_WAITFORONE, 0, 0)
	if errno != 0 {
		s.received = 0
		return nil, unlessEmpty(errno)
	}
	s.received = int(n)
	for i := range s.received {
		p, m := &s.packets[i], &s.in[i]
		p.Query, p.From, p.Flaw, p.Reply = s.queries[i][:m.n], s.peer(i), Intact, s.replies[i][:0]
		if m.Flags&unix.MSG_TRUNC != 0 {
			p.Flaw = TooLong
		}
	}
	return s.packets[:n], nil
}

// Send implements Queue. It drops the replies for which the socket has no room. An attacker can fill the socket for seconds, with queries from unused
// addresses of the server's own network. A worker that waited for room would read no queries.
//
// Send uses a raw system call, which Go's scheduler does not notice. A garbage collection must stop all goroutines for a moment, so it waits for the end of the call. To
// send 32 replies takes about 0.1 ms.
func (s *Socket) Send() (lost int) {
	all := 0
	for i := range s.received {
		reply := s.packets[i].Reply
		if len(reply) == 0 {
			continue
		}
		m, o := &s.in[i], &s.out[all]
		o.Name, o.Namelen, o.Control, o.Controllen = m.Name, m.Namelen, nil, 0
		if s.any && s.pointBack(i) {
			o.Control, o.Controllen = m.Control, m.Controllen
		}
		s.outVec[all] = unix.Iovec{Base: &reply[0], Len: uint64(len(reply))}
		all++
	}
	for sent := 0; sent < all; {
		n, _, errno := syscall.RawSyscall6(unix.SYS_SENDMMSG, uintptr(s.fd), uintptr(unsafe.Pointer(&s.out[sent])), uintptr(all-sent), unix.MSG_DONTWAIT, 0, 0)
		switch errno {
		case 0:
			sent += int(n)
		case unix.EAGAIN:
			return lost + all - sent
		default: // the kernel has refused the first one, and has not tried the others
			sent, lost = sent+1, lost+1
		}
	}
	return lost
}

// Later returns a function that sends the reply to the i-th packet, also after the batch has ended.
func (s *Socket) Later(i int) func(reply []byte) error {
	var control []byte
	if s.any && s.pointBack(i) {
		control = slices.Clone(s.control[i][:s.in[i].Controllen])
	}
	return s.sendTo(s.packets[i].From, s.peers[i].Scope_id, control)
}

// Backlog implements Queue.
func (s *Socket) Backlog() float64 {
	var memory [unix.SK_MEMINFO_VARS]uint32
	size := uint32(unsafe.Sizeof(memory))
	_, _, errno := syscall.RawSyscall6(unix.SYS_GETSOCKOPT, uintptr(s.fd), unix.SOL_SOCKET, unix.SO_MEMINFO, uintptr(unsafe.Pointer(&memory)), uintptr(unsafe.Pointer(&size)), 0)
	if errno != 0 {
		return 0 // before Linux 4.12
	}
	return min(float64(memory[unix.SK_MEMINFO_RMEM_ALLOC])/float64(memory[unix.SK_MEMINFO_RCVBUF]), 1)
}

// peer returns the source of the i-th message.
func (s *Socket) peer(i int) netip.AddrPort {
	p := &s.peers[i]
	port := binary.BigEndian.Uint16((*[2]byte)(unsafe.Pointer(&p.Port))[:])
	if p.Family == unix.AF_INET {
		return netip.AddrPortFrom(netip.AddrFrom4((*unix.RawSockaddrInet4)(unsafe.Pointer(p)).Addr), port)
	}
	return netip.AddrPortFrom(netip.AddrFrom16(p.Addr).Unmap(), port)
}

// pointBack changes the packet info of the i-th message, so that the reply goes back the same way. The reply comes from the address that was
// asked. The routes choose the interface, unless the address needs a certain one. pointBack returns false if there is
// no packet info.
func (s *Socket) pointBack(i int) bool {
	m := &s.in[i]
	if m.Controllen < unix.SizeofCmsghdr {
		return false
	}
	head := (*unix.Cmsghdr)(unsafe.Pointer(&s.control[i]))
	data := unsafe.Pointer(&s.control[i][unix.CmsgLen(0)])
	switch {
	case head.Level == unix.IPPROTO_IP && head.Type == unix.IP_PKTINFO:
		info := (*unix.Inet4Pktinfo)(data)
		info.Ifindex, info.Spec_dst = 0, info.Addr
	case head.Level == unix.IPPROTO_IPV6 && head.Type == unix.IPV6_PKTINFO:
		info := (*unix.Inet6Pktinfo)(data)
		if !netip.AddrFrom16(info.Addr).IsLinkLocalUnicast() {
			info.Ifindex = 0
		}
	default:
		return false
	}
	return true
}
