//go:build linux && (amd64 || arm64)

package dnsserver

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	socketsPerAddress = maxWorkers
	batchSize         = 32                    // messages in one system call; a larger batch gains nothing and delays the first reply
	controlLen        = 64                    // octets: room for the packet info of IPv6, which has 40
	drainRounds       = 64                    // the most batches that are answered at shutdown
	readPause         = 10 * time.Millisecond // after the system refused to receive
)

// socketOptions lets the workers' sockets share an address. If a socket listens on all addresses, it also tells the
// destination address of each query. No ICMP message can reduce the path MTU, because anyone can forge such messages,
// and fragments, too (RFC 9715). Replies fit the smallest path.
func socketOptions(c syscall.RawConn, a netip.Addr) error {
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

// A udpWorker answers on one socket, with a batch of messages at a time. The goroutine that reads also answers: another
// goroutine would cost more time than most answers take.
type udpWorker struct {
	s     *Server
	conn  *net.UDPConn
	raw   syscall.RawConn
	any   bool // bound to all addresses: replies must come from the address that was asked
	meter Meter
	batch BatchContext // for the current batch

	in, out     [batchSize]message
	inVec       [batchSize]unix.Iovec
	outVec      [batchSize]unix.Iovec
	peers       [batchSize]unix.RawSockaddrInet6 // or the smaller IPv4 structure
	control     [batchSize][controlLen]byte
	queries     [batchSize][maxQuery]byte
	replies     [batchSize][maxUDP]byte
	used        int // messages in in that the last batch used, and that ready must reset
	unsent      int // replies in out
	sent        int // replies that have been sent
	done        int // messages that the last system call received or sent
	errno       syscall.Errno
	tryReceive  func(fd uintptr) bool // made once: a closure for each batch would be an allocation
	onlyReceive func(fd uintptr)
	onlySend    func(fd uintptr)
}

func newUDPWorker(s *Server, conn *net.UDPConn, a netip.Addr) *udpWorker {
	w := &udpWorker{s: s, conn: conn, any: a.IsUnspecified(), used: batchSize}
	raw, err := conn.SyscallConn()
	if err != nil {
		panic("dnsserver: an open socket without a system call interface: " + err.Error()) // only if conn is nil
	}
	w.raw = raw
	w.tryReceive = func(fd uintptr) bool { w.receive(fd); return w.errno != unix.EAGAIN }
	w.onlyReceive, w.onlySend = w.receive, w.send
	for i := range w.in {
		w.inVec[i] = unix.Iovec{Base: &w.queries[i][0], Len: maxQuery}
		w.in[i].Iov, w.in[i].Iovlen = &w.inVec[i], 1
		w.in[i].Name = (*byte)(unsafe.Pointer(&w.peers[i]))
		w.in[i].Control = &w.control[i][0]
		w.out[i].Iov, w.out[i].Iovlen = &w.outVec[i], 1
	}
	return w
}

// run answers queries until ctx ends. Then it answers the queries that the socket still has.
func (w *udpWorker) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { w.conn.SetDeadline(time.Now()) })
	defer stop()
	w.s.pulse.wake(w.conn)
	for ctx.Err() == nil {
		w.ready()
		if err := w.raw.Read(w.tryReceive); errors.Is(err, os.ErrDeadlineExceeded) {
			w.s.pulse.beat(w.conn)
			continue
		} else if err != nil || w.errno != 0 {
			pauseFor(ctx, readPause) // no pause at the end; otherwise the system may be short of memory
			continue
		}
		w.answer()
		w.sendAll()
	}
	for range drainRounds {
		w.ready()
		if w.raw.Control(w.onlyReceive) != nil || w.errno != 0 {
			return
		}
		w.answer()
		w.sendAll()
	}
}

// sendAll sends the replies of a batch, and drops those for which the socket has no room. An attacker can fill the socket for seconds, with queries from unused
// addresses of the server's own network. A worker that waited for room would read no queries.
func (w *udpWorker) sendAll() {
	for w.sent < w.unsent && w.raw.Control(w.onlySend) == nil {
		w.account()
	}
}

// ready resets the messages that the last batch used. An old length would truncate the next address. If the kernel does
// not fill a field, it must not keep the last client's data.
func (w *udpWorker) ready() {
	for i := range w.used {
		w.in[i].Namelen, w.in[i].Flags = unix.SizeofSockaddrInet6, 0
		w.in[i].SetControllen(0)
		if w.any {
			w.in[i].SetControllen(controlLen)
		}
	}
	w.used = 0
}

// receive and send use raw system calls, which Go's scheduler does not notice. During other calls it often takes the
// processor from the worker, which must then wait to get it back. Raw calls save up to a fifth of the time for a reply.
//
// A garbage collection must stop all goroutines for a moment. It cannot stop one in a raw call, so it waits for the end
// of the call. The calls are short: MSG_DONTWAIT keeps them from waiting for queries or for room to send, and batchSize
// bounds their work. To send 32 replies takes about 0.1 ms.
func (w *udpWorker) receive(fd uintptr) {
	n, _, errno := syscall.RawSyscall6(unix.SYS_RECVMMSG, fd, uintptr(unsafe.Pointer(&w.in)), batchSize, unix.MSG_DONTWAIT, 0, 0)
	w.done, w.errno = int(n), errno
}

func (w *udpWorker) send(fd uintptr) {
	n, _, errno := syscall.RawSyscall6(unix.SYS_SENDMMSG, fd, uintptr(unsafe.Pointer(&w.out[w.sent])), uintptr(w.unsent-w.sent), unix.MSG_DONTWAIT, 0, 0)
	w.done, w.errno = int(n), errno
}

// account counts sent replies. If the kernel refuses a reply, it also stops the replies after it. So account skips the
// refused one.
func (w *udpWorker) account() {
	if w.errno == unix.EAGAIN {
		w.s.dropMany(sendError, w.unsent-w.sent)
		w.sent = w.unsent
		return
	}
	if w.errno != 0 {
		w.s.drop(sendError)
		w.sent++
		return
	}
	w.sent += w.done
}

// answer makes the replies to a batch, with one snapshot for all.
func (w *udpWorker) answer() {
	w.batch = w.s.newBatch()
	w.used, w.unsent, w.sent = w.done, 0, 0
	for i := range w.done {
		m := &w.in[i]
		source, port := w.peer(i)
		switch {
		case port == 0:
			w.s.drop(portZero)
			continue
		case m.Flags&unix.MSG_TRUNC != 0:
			w.s.drop(tooLong)
			continue
		}
		query, source, ok := w.s.unwrap(w.queries[i][:m.n], source, w.batch.Settings)
		if !ok {
			continue
		}
		reply := w.s.answer(w.replies[w.unsent][:0], query, source, UDP, &w.batch, &w.meter)
		if reply == nil {
			if u := w.batch.accepted; u != nil {
				w.batch.accepted = nil
				w.s.finishLater(u, w.sender(i))
			}
			continue
		}
		o := &w.out[w.unsent]
		o.Name, o.Namelen, o.Control = m.Name, m.Namelen, nil
		o.SetControllen(0)
		if w.any && w.pointBack(i) {
			o.Control, o.Controllen = m.Control, m.Controllen
		}
		w.outVec[w.unsent] = unix.Iovec{Base: &reply[0], Len: uint64(len(reply))}
		w.unsent++
	}
}

// sender returns a function that sends the reply to the i-th message, also after the batch has ended.
func (w *udpWorker) sender(i int) func(reply []byte) {
	addr, port := w.peer(i)
	var control []byte
	if w.any && w.pointBack(i) {
		control = slices.Clone(w.control[i][:w.in[i].Controllen])
	}
	to := &unix.SockaddrInet6{Port: int(port), Addr: addr.As16(), ZoneId: w.peers[i].Scope_id}
	return func(reply []byte) {
		var at unix.Sockaddr = to
		if addr.Is4() {
			at = &unix.SockaddrInet4{Port: int(port), Addr: addr.As4()}
		}
		var failed error // the socket has deadlines for the worker, so this does not use its methods
		if w.raw.Control(func(fd uintptr) { failed = unix.Sendmsg(int(fd), reply, control, at, unix.MSG_DONTWAIT) }) != nil || failed != nil {
			w.s.drop(sendError)
		}
	}
}

// peer returns the source of the i-th message.
func (w *udpWorker) peer(i int) (netip.Addr, uint16) {
	p := &w.peers[i]
	port := (*[2]byte)(unsafe.Pointer(&p.Port)) // in network order
	if p.Family == unix.AF_INET {
		return netip.AddrFrom4((*unix.RawSockaddrInet4)(unsafe.Pointer(p)).Addr), binary.BigEndian.Uint16(port[:])
	}
	return netip.AddrFrom16(p.Addr).Unmap(), binary.BigEndian.Uint16(port[:])
}

// pointBack changes the packet info of the i-th message, so that the reply goes back the same way. The reply comes from the address that was
// asked. The routes choose the interface, unless the address needs a certain one. pointBack returns false if there is
// no packet info.
func (w *udpWorker) pointBack(i int) bool {
	m := &w.in[i]
	if m.Controllen < unix.SizeofCmsghdr {
		return false
	}
	head := (*unix.Cmsghdr)(unsafe.Pointer(&w.control[i]))
	data := unsafe.Pointer(&w.control[i][unix.CmsgLen(0)])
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
