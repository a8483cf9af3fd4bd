package udp

import (
	"errors"
	"net"
	"net/netip"
	"os"

	"golang.org/x/sys/unix"
)

// A Socket is the queue of a UDP socket.
type Socket struct {
	File *os.File
	fd   int
	any  bool // bound to all addresses: replies must come from the address that was asked
	batch
}

// NewSocket takes a socket over from Go's network poller. Otherwise each packet would also wake the poller. It closes conn.
func NewSocket(conn *net.UDPConn) (*Socket, error) {
	s := &Socket{any: conn.LocalAddr().(*net.UDPAddr).IP.IsUnspecified()}
	raw, err := conn.SyscallConn()
	if err == nil {
		var failed error
		err = raw.Control(func(fd uintptr) { s.fd, failed = unix.FcntlInt(fd, unix.F_DUPFD_CLOEXEC, 0) })
		err = errors.Join(err, failed)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	wait := unix.NsecToTimeval(int64(ShortWait))
	err = errors.Join(conn.Close(), unix.SetNonblock(s.fd, false), unix.SetsockoptTimeval(s.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &wait)) // the poller takes no file that blocks
	if s.File = os.NewFile(uintptr(s.fd), "udp"); err != nil {
		return nil, errors.Join(err, s.File.Close())
	}
	s.init()
	return s, nil
}

// FD implements Queue.
func (s *Socket) FD() int { return s.fd }

// sendTo returns a function that sends one reply.
func (s *Socket) sendTo(to netip.AddrPort, scope uint32, control []byte) func(reply []byte) error {
	var at unix.Sockaddr = &unix.SockaddrInet6{Port: int(to.Port()), Addr: to.Addr().As16(), ZoneId: scope}
	if to.Addr().Is4() {
		at = &unix.SockaddrInet4{Port: int(to.Port()), Addr: to.Addr().As4()}
	}
	return func(reply []byte) error { return unix.Sendmsg(s.fd, reply, control, at, unix.MSG_DONTWAIT) }
}

// unlessEmpty returns nil for the errors of a socket without packets.
func unlessEmpty(err error) error {
	if err == unix.EAGAIN || err == unix.EINTR {
		return nil
	}
	return err
}
