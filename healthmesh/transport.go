package healthmesh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/connlimit"
	"github.com/nearcast/nearcast/internal/parallel"
)

// The bounds of streams. A node reads a stream before it can check the key. So it bounds the number of streams from others, and the bytes that it holds
// for all streams. A refused node tries again.
const (
	maxStreams    = 64           // at once from strangers. Memberlist handles 128 in all, also if nobody reads its replies. An attacker with so many addresses can hold up new nodes
	maxOfRegion   = 16           // at once from the nodes of a region, or from directors. A thief of its key can invent nodes at all of his addresses
	maxOneStreams = 8            // of one address (of IPv6 one /48, which one customer can have): some nodes can share one
	maxBytes      = 2 * maxOne   // of all streams, in both directions
	maxOne        = 2 * maxTable // of one address: the largest table, in both directions
	maxReplies    = maxTable / 4 // bytes of replies that one address gets in a second
	maxDebt       = time.Second  // of one address, for replies that it got earlier than that
	neighbours    = 16           // times as many replies for all addresses of an IPv6 /48
	maxRead       = 64 << 10     // at a time, and what each stream has beside the bounds
	maxNodeState  = 512          // what memberlist tells of a node, with the longest name and meta
	maxFraming    = 1024         // memberlist's label, lengths, nonce and tag

	// maxTable is the largest push/pull, 16 MB, with as many dead members as there can be others.
	maxTable = wire.MaxReports*(4+2+wire.MaxReport) + wire.MaxNumbers + wire.SignatureBytes + wire.MaxSignedOrders + 2*maxMembers*maxNodeState + maxFraming
)

// A transport is memberlist's transport with bounds for streams. Shutdown closes all streams. Memberlist alone would wait up to streamTime for a peer that
// hangs, and a node that stops cannot wait so long.
type transport struct {
	*sockets
	inbound   chan net.Conn // from others, admitted
	working   chan struct{} // has a token for each message that is checked now. Checks use half of the processors at most
	admitting sync.WaitGroup

	groupsAt atomic.Pointer[func(netip.Addr) []string] // the groups of the nodes at an address; nil: none is known

	mu      sync.Mutex
	streams map[string]*connlimit.Limiter[*countedStream] // guarded by mu: from others, by group of senders
	all     map[*countedStream]bool                       // guarded by mu: all streams with bytes in memory
	bytes   int                                           // guarded by mu: bytes in memory for all streams
	from    map[netip.Prefix]int                          // guarded by mu: the same by client; none is 0
	paid    map[netip.Prefix]time.Time                    // guarded by mu: when a client will have paid for its replies, at maxReplies a second
}

func newTransport(at netip.AddrPort, log *slog.Logger) (*transport, error) {
	under, err := listen(at, log)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("%w. Does another node run here? Give each node its own port, with mesh.listen or --mesh", err)
	}
	if err != nil {
		return nil, err
	}
	t := &transport{sockets: under, inbound: make(chan net.Conn), working: make(chan struct{}, max(1, parallel.Cores()/2)), streams: make(map[string]*connlimit.Limiter[*countedStream]), all: make(map[*countedStream]bool), from: make(map[netip.Prefix]int), paid: make(map[netip.Prefix]time.Time)}
	t.admitting.Go(t.admit)
	return t, nil
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	conn, err := dialer.DialContext(t.open, "tcp", to.Addr)
	if err != nil {
		return nil, err
	}
	return t.newCountedStream(conn, true), nil
}

// StreamCh has the streams from others that are admitted.
func (t *transport) StreamCh() <-chan net.Conn { return t.inbound }

// admit hands streams from others to memberlist. It closes those beyond the bounds.
func (t *transport) admit() {
	for {
		select {
		case conn := <-t.sockets.streams:
			s := t.newCountedStream(conn, false)
			if !t.admitStream(s) {
				s.stream.Close()
				continue
			}
			select {
			case t.inbound <- s:
			case <-t.open.Done():
				s.Close()
			}
		case <-t.open.Done():
			return
		}
	}
}

// admitStream gives a stream a place, or returns false. If there are too many streams, it closes another one: one that has sent nothing, or one of a client
// that has more streams than the new one. So idle or slow connections from some addresses cannot block others. Nodes have places of their own, so strangers
// with many addresses cannot block them.
func (t *transport) admitStream(s *countedStream) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(t.paid, func(_ netip.Prefix, until time.Time) bool { return until.Before(now) })
	if t.paid[s.client].After(now.Add(maxDebt)) || t.paid[s.address()].After(now.Add(maxDebt)) {
		return false
	}
	s.groups = []string{strangers}
	if at := t.groupsAt.Load(); at != nil {
		if from, err := netip.ParseAddrPort(s.stream.RemoteAddr().String()); err == nil {
			s.groups = append(slices.Clone((*at)(from.Addr().Unmap())), strangers)
		}
	}
	maps.DeleteFunc(t.streams, func(_ string, places *connlimit.Limiter[*countedStream]) bool { return places.Size() == 0 })
	if t.addToFreeGroup(s) {
		return true
	}
	for _, group := range s.groups {
		if t.addToGroup(s, group) {
			return true
		}
	}
	return false
}

// addToFreeGroup adds a stream to the first of its groups that has a free place. A thief can claim the address of an honest node for his region, and fill
// the places of this region. But the node also has places in its own group. The caller has mu.
func (t *transport) addToFreeGroup(s *countedStream) bool {
	for _, group := range s.groups {
		if t.placesOf(group).Fits(s.client) && t.addToGroup(s, group) {
			return true
		}
	}
	return false
}

// addToGroup adds a stream to a group. If another stream has to make room, that one moves to another one of its groups, or is closed. The caller has mu.
func (t *transport) addToGroup(s *countedStream, group string) bool {
	places := t.placesOf(group)
	place, lost := places.Add(s, s.client)
	if place != nil {
		s.places, s.place = places, place
	}
	if lost != nil && !t.addToFreeGroup(lost.Conn) {
		lost.Conn.evict()
	}
	return place != nil
}

// placesOf returns the places for streams from a group of senders. The caller has mu.
func (t *transport) placesOf(group string) *connlimit.Limiter[*countedStream] {
	if t.streams[group] == nil {
		places := connlimit.New[*countedStream](maxStreams, maxOneStreams)
		if group != strangers {
			places = connlimit.New[*countedStream](maxOfRegion, maxOneStreams)
		}
		places.Keeps = func(s *countedStream) bool { return s.busy }
		t.streams[group] = places
	}
	return t.streams[group]
}

// removeStream frees the place of a stream, and no longer counts its bytes.
func (t *transport) removeStream(s *countedStream) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.place != nil {
		s.places.Remove(s.place)
	}
	t.removeBytes(s)
}

// removeBytes no longer counts the bytes of a stream. The caller has mu.
func (t *transport) removeBytes(s *countedStream) {
	t.bytes -= s.held
	if t.from[s.client] -= s.held; t.from[s.client] == 0 {
		delete(t.from, s.client)
	}
	s.held = 0
	delete(t.all, s)
}

// countBytes counts bytes for a stream. It returns false if they are too many. A stream with few bytes always has room. If all streams together have too
// many, it closes the largest stream of the client with the most bytes. So a client with many bytes cannot block a client with few.
func (t *transport) countBytes(s *countedStream, bytes int) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.lost.Err() != nil {
		return false
	}
	s.busy = true
	s.held += bytes
	t.bytes += bytes
	t.from[s.client] += bytes
	t.all[s] = true
	if s.held <= maxRead {
		return true
	}
	if t.from[s.client] > maxOne {
		return false
	}
	for t.bytes > maxBytes {
		largest := s
		for o := range t.all {
			if d := t.from[o.client] - t.from[largest.client]; d > 0 || d == 0 && o.held > largest.held {
				largest = o
			}
		}
		if largest.client == s.client {
			return false
		}
		largest.evict()
		t.removeBytes(largest)
	}
	return true
}

// chargeReply adds the cost of a reply, or of a refused message, to the debt of the other side. Both cost this node time. So a stranger gets 16 small
// replies in a second, and a member 64.
func (t *transport) chargeReply(s *countedStream, bytes int) {
	least := maxRead
	t.mu.Lock()
	defer t.mu.Unlock()
	if s.places == t.streams[strangers] {
		least *= 4
	}
	cost := time.Duration(max(bytes, least)) * time.Second / maxReplies
	t.addDebt(s.address(), cost)
	if s.client != s.address() { // an IPv6 network. One address must not use up what its neighbours get
		t.addDebt(s.client, cost/neighbours)
	}
}

// addDebt adds the cost of a reply to what a client has to wait for. The caller has mu.
func (t *transport) addDebt(client netip.Prefix, cost time.Duration) {
	from := time.Now()
	if until := t.paid[client]; until.After(from) {
		from = until
	}
	t.paid[client] = from.Add(cost)
}

// address is the address of the other side.
func (s *countedStream) address() netip.Prefix {
	from, _ := netip.ParseAddrPort(s.RemoteAddr().String())
	return connlimit.ClientOf(from.Addr(), 128)
}

// clientOf returns the network that a connection counts for. One customer can have a /48 of IPv6.
func clientOf(c net.Conn) netip.Prefix {
	from, _ := netip.ParseAddrPort(c.RemoteAddr().String())
	return connlimit.ClientOf(from.Addr(), 48)
}

// Shutdown can be called again.
func (t *transport) Shutdown() error {
	err := t.sockets.Shutdown()
	t.admitting.Wait()
	return err
}

// A stream is a connection that its transport closes at Shutdown, unless it was closed before.
type stream struct {
	net.Conn
	release func() bool
}

func (t *transport) endAtShutdown(conn net.Conn) *stream {
	return &stream{conn, context.AfterFunc(t.open, func() { conn.Close() })}
}

func (s *stream) Close() error {
	s.release()
	if err := s.Conn.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// A countedStream counts the bytes that it reads and writes, until it is closed.
type countedStream struct {
	*stream
	t      *transport
	client netip.Prefix
	ours   bool                               // this node opened it
	lose   context.CancelFunc                 // ends lost
	lost   context.Context                    // until the stream makes room for others
	place  *connlimit.Place[*countedStream]   // nil for ours
	places *connlimit.Limiter[*countedStream] // that has place
	groups []string                           // of the nodes at the other side's address, and strangers
	closed bool                               // owned by the reader, which closes

	busy bool // guarded by t.mu: it has sent something
	held int  // guarded by t.mu: bytes
}

func (t *transport) newCountedStream(conn net.Conn, ours bool) *countedStream {
	lost, lose := context.WithCancel(t.open)
	return &countedStream{stream: t.endAtShutdown(conn), t: t, client: clientOf(conn), ours: ours, lost: lost, lose: lose}
}

// evict closes the stream to make room for others. Its reader then ends, and removes the stream.
func (s *countedStream) evict() {
	s.lose()
	s.Conn.Close()
}

// waitForWorker waits until this node has time to check a message from a stream. It returns an error if the stream is evicted before.
func (s *countedStream) waitForWorker() (done func(), err error) {
	select {
	case s.t.working <- struct{}{}:
		return func() { <-s.t.working }, nil
	case <-s.lost.Done():
		return nil, errTooMuch
	}
}

var errTooMuch = errors.New("streams hold more than the largest table, or all together more than two")

func (s *countedStream) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b[:min(len(b), maxRead)])
	if !s.t.countBytes(s, n) {
		return 0, errTooMuch
	}
	return n, err
}

// Write counts, too. This node sends its whole table, which stays in memory until the other side has read it.
func (s *countedStream) Write(b []byte) (int, error) {
	if !s.ours {
		s.t.chargeReply(s, len(b))
	}
	if !s.t.countBytes(s, len(b)) {
		return 0, errTooMuch
	}
	return s.Conn.Write(b)
}

func (s *countedStream) Close() error {
	if !s.closed {
		s.closed = true
		s.lose()
		s.t.removeStream(s)
	}
	return s.stream.Close()
}
