//go:build linux && (amd64 || arm64)

package bench

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A stream sends queries from one socket, and checks each reply. All its queries have the same length.
type stream struct {
	queries []query
	window  int                    // it keeps so many queries open. Or:
	rate    int                    // it sends so many in a second, and measures the time of each reply
	source  func(n int) netip.Addr // of the n-th call that sends; nil: the system chooses
	sleeps  bool                   // between its queries, so that the server can use its core
	deaf    bool                   // it reads no replies, and sends only full batches

	fd          int
	to          unix.SockaddrInet4
	open        *[1 << 16]openQuery // by ID
	calls, sent int
	right       int
	wrong       int
	firstWrong  []byte
	abandoned   int // queries that it no longer waits for
	heard       time.Time
	waits       []time.Duration
	out         []byte
	in          *inbox
}

type openQuery struct {
	query *query // nil if it is answered
	sent  int64  // Unix time in nanoseconds
}

const (
	batch    = 64                     // the most packets that the kernel makes of one call
	lateTime = 200 * time.Millisecond // after which a stream no longer waits for replies
)

// An inbox has the memory for recvmmsg.
type inbox struct {
	messages [batch]struct {
		unix.Msghdr
		n, _ uint32
	}
	parts   [batch]unix.Iovec
	data    [batch][256]byte
	control [batch]struct {
		unix.Cmsghdr
		arrived unix.Timespec
	}
}

// run runs streams for some time, on one goroutine. Then it waits for the last replies.
func (w *wire) run(t *testing.T, to netip.AddrPort, length time.Duration, streams ...*stream) {
	t.Helper()
	for _, s := range streams {
		w.atClient(func() { s.begin(t, to) })
		defer unix.Close(s.fd)
	}
	began := time.Now()
	for now := began; now.Sub(began) < length; now = time.Now() {
		for _, s := range streams {
			n := s.due(now.Sub(began), now)
			if n > 0 || s.rate == 0 {
				s.receive(now)
			}
			s.send(t, n)
		}
		if s := streams[0]; s.sleeps && s.due(time.Since(began), now) <= 0 {
			_ = unix.Nanosleep(&unix.Timespec{Nsec: 30_000}, nil) // the kernel adds 50 µs. A signal ends it sooner
		}
	}
	for end := time.Now().Add(lateTime); time.Now().Before(end) && slices.ContainsFunc(streams, func(s *stream) bool { return !s.deaf && s.lost() > s.abandoned }); {
		for _, s := range streams {
			s.receive(end)
		}
	}
	for _, s := range streams {
		if slices.Sort(s.waits); s.wrong > 0 {
			t.Errorf("%d wrong replies from %s, such as %x", s.wrong, to, s.firstWrong)
		}
	}
}

func (s *stream) begin(t *testing.T, to netip.AddrPort) {
	s.to, s.open, s.in, s.heard = unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}, new([1 << 16]openQuery), new(inbox), time.Now()
	for i := range s.in.messages {
		s.in.parts[i] = unix.Iovec{Base: &s.in.data[i][0], Len: uint64(len(s.in.data[i]))}
		s.in.messages[i].Msghdr = unix.Msghdr{Iov: &s.in.parts[i], Iovlen: 1, Control: (*byte)(unsafe.Pointer(&s.in.control[i]))}
	}
	var err error
	if s.fd, err = unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0); err == nil {
		err = unix.SetsockoptInt(s.fd, unix.SOL_UDP, unix.UDP_SEGMENT, len(s.queries[0].packet))
	}
	if err == nil && s.rate > 0 && !s.deaf { // the kernel notes when a reply arrives. So it does not matter when this program reads it
		err = unix.SetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1)
	}
	if err == nil && !s.deaf {
		err = unix.SetsockoptInt(s.fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<20)
	}
	if err != nil {
		t.Error(err)
	}
}

// due returns how many queries the stream sends now.
func (s *stream) due(since time.Duration, now time.Time) int {
	behind := int(since.Seconds()*float64(s.rate)) - s.sent
	switch {
	case s.deaf:
		return min(behind, batch) / batch * batch
	case s.rate > 0:
		return min(behind, 1)
	case now.Sub(s.heard) > lateTime:
		s.abandoned, s.heard = s.lost(), now
	}
	return min(s.window-(s.lost()-s.abandoned), batch)
}

func (s *stream) send(t *testing.T, n int) {
	if n <= 0 {
		return
	}
	var control []byte
	if s.source != nil {
		control = unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: s.source(s.calls).As4()})
	}
	if s.deaf && s.out != nil { // the same queries again, because a flood needs all the time
		s.sent, n = s.sent+n, 0
	} else {
		s.out = s.out[:0]
	}
	now := time.Now().UnixNano()
	for range n {
		q, id := &s.queries[s.sent%len(s.queries)], uint16(s.sent)
		s.open[id] = openQuery{q, now}
		s.out = append(binary.BigEndian.AppendUint16(s.out, id), q.packet[2:]...)
		s.sent++
	}
	s.calls++
	if err := unix.Sendmsg(s.fd, s.out, control, &s.to, 0); err != nil {
		t.Fatal(err)
	}
}

func (s *stream) receive(now time.Time) {
	if s.deaf || s.lost() == 0 {
		return
	}
	for i := range s.in.messages {
		s.in.messages[i].Controllen = uint64(unsafe.Sizeof(s.in.control[i]))
	}
	n, _, errno := syscall.RawSyscall6(unix.SYS_RECVMMSG, uintptr(s.fd), uintptr(unsafe.Pointer(&s.in.messages)), batch, unix.MSG_DONTWAIT, 0, 0)
	if errno != 0 {
		return
	}
	s.heard = now
	for i := range n {
		reply, open := s.in.data[i][:s.in.messages[i].n], &s.open[binary.BigEndian.Uint16(s.in.data[i][:])]
		if open.query == nil || !open.query.isRight(reply) {
			if s.wrong++; s.wrong == 1 {
				s.firstWrong = slices.Clone(reply)
			}
		} else if s.right++; s.rate > 0 {
			s.waits = append(s.waits, time.Duration(s.in.control[i].arrived.Nano()-open.sent))
		}
		open.query = nil
	}
}

// lost returns how many queries have no reply.
func (s *stream) lost() int { return s.sent - s.right - s.wrong }

// wait returns the time within which a part of all queries got their replies. A query without a reply counts as lateTime.
func (s *stream) wait(part float64) time.Duration {
	if i := int(part * float64(s.sent-1)); i < len(s.waits) {
		return s.waits[i]
	}
	return lateTime
}

// within returns the part of the queries that got the right reply in time.
func (s *stream) within(limit time.Duration) float64 {
	n, _ := slices.BinarySearch(s.waits, limit)
	return float64(n) / float64(s.sent)
}
