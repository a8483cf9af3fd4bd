package dnsserver

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/nearcast/nearcast/internal/connlimit"
)

// The limits of TCP and TLS (RFC 7766, section 6.2).
const (
	idleTime    = 10 * time.Second       // time without a query
	messageTime = 5 * time.Second        // from a query's first octet to its last; also for the part before the first query
	writeTime   = 5 * time.Second        // for the client to accept replies
	maxUnsent   = 64 << 10               // octets of replies that are collected before they are sent
	maxKept     = 16 << 10               // octets of buffer that a connection keeps after its replies were sent
	acceptPause = 100 * time.Millisecond // after accept failed: usually there are no free file descriptors
)

// The limits for connections (RFC 7766, section 6.2).
const (
	maxConns       = 1000 // of one listener: each takes about 10 KiB, with TLS about 20, plus maxKept octets and a file
	maxClientConns = 100  // of one client network: one resolver's share of maxConns
)

// A tcpListener answers on the connections of one address. Its goroutine accepts connections, and each connection has
// its own goroutine.
type tcpListener struct {
	s  *Server
	ln *net.TCPListener
	t  Transport // TCP or TLS

	mu      sync.Mutex
	conns   *connlimit.Limiter[*tcpConn]
	closing bool
}

// A tcpConn is one connection. Its goroutine owns all fields except place.
type tcpConn struct {
	net.Conn
	tcp     *net.TCPConn // below TLS
	source  netip.Addr
	proxied bool // from a balancer: until its header is read, source is the balancer

	place *connlimit.Place[*tcpConn] // guarded by the listener's mutex
}

func newTCPListener(s *Server, ln *net.TCPListener, t Transport) *tcpListener {
	return &tcpListener{s: s, ln: ln, t: t, conns: connlimit.New[*tcpConn](maxConns, maxClientConns)}
}

// run accepts connections until ctx ends. Then it waits for open connections, up to a limit.
func (l *tcpListener) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { l.ln.Close() })
	defer stop()
	var running sync.WaitGroup
	for ctx.Err() == nil {
		conn, err := l.ln.AcceptTCP()
		if err != nil {
			pauseFor(ctx, acceptPause)
			continue
		}
		c := &tcpConn{Conn: conn, tcp: conn, source: sourceOf(conn)}
		client := clientOf(c.source)
		if c.proxied = l.s.settings().isProxy(c.source); c.proxied {
			client = connlimit.NoClient
		}
		if !l.admit(c, client) {
			conn.Close()
			continue
		}
		running.Go(func() {
			defer l.release(c)
			l.serve(c)
		})
	}
	l.hurry(time.Now())
	cut := time.AfterFunc(closeTime, l.cut)
	running.Wait()
	cut.Stop()
}

// admit adds a connection for a client network. It returns false if the client has too many connections, or the
// listener is closing.
func (l *tcpListener) admit(c *tcpConn, client netip.Prefix) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.closing && l.add(c, client)
}

// claim assigns a balancer's connection to a client network. It returns false if the client has too many connections,
// or if this connection was closed to make room.
func (l *tcpListener) claim(c *tcpConn, client netip.Prefix) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.place.Lost() {
		return false
	}
	l.conns.Remove(c.place)
	return l.add(c, client)
}

func (l *tcpListener) add(c *tcpConn, client netip.Prefix) bool {
	place, lost := l.conns.Add(c, client)
	if lost != nil || place == nil {
		l.s.drop(tcpLimit)
	}
	if lost != nil {
		lost.Conn.tcp.Close() // this ends its goroutine
	}
	if place != nil {
		c.place = place
	}
	return place != nil
}

// clientOf returns the network whose addresses count as one client: an IPv4 address, or an IPv6 /64.
func clientOf(a netip.Addr) netip.Prefix { return connlimit.ClientOf(a, 64) }

func (l *tcpListener) release(c *tcpConn) {
	c.Close()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns.Remove(c.place)
}

func sourceOf(conn net.Conn) netip.Addr {
	a, ok := conn.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	return a.AddrPort().Addr().Unmap().WithZone("")
}

// hurry sets the read deadline of every connection to t.
func (l *tcpListener) hurry(t time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closing = true
	l.conns.Each(func(c *tcpConn) { c.tcp.SetReadDeadline(t) })
}

// cut closes every connection.
func (l *tcpListener) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns.Each(func(c *tcpConn) { c.tcp.Close() })
}

func (l *tcpListener) open() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conns.Size()
}

// greet handles the data before the first query: a balancer's header and the TLS handshake. After the header, the
// connection counts for the client.
func (l *tcpListener) greet(c *tcpConn) bool {
	if c.proxied {
		if l.deadline(c, messageTime) != nil {
			return false
		}
		source, err := readProxyHeader(c.tcp)
		if err != nil {
			l.s.drop(badProxy)
			return false
		}
		if source.IsValid() {
			c.source = source.Addr()
		}
		if !l.claim(c, clientOf(c.source)) {
			return false
		}
	}
	if !l.t.isEncrypted() {
		return true
	}
	if l.deadline(c, messageTime) != nil {
		return false
	}
	conn, err := l.s.handshake(c.tcp)
	if err != nil {
		l.s.drop(noHandshake)
		return false
	}
	c.Conn = conn
	return true
}

// serve answers a connection's queries in order. Queries that arrive together get their replies together (RFC 7766,
// section 6.2.1.1).
func (l *tcpListener) serve(c *tcpConn) {
	if !l.greet(c) {
		return
	}
	in := bufio.NewReaderSize(c, 2+maxQuery)
	var out []byte
	for {
		q, err := l.read(c, in)
		if err != nil {
			return
		}
		batch := l.s.newBatch(time.Now())
		l.s.known.notice(c.source, proven, batch.Now)
		if isTransfer(q) {
			if l.send(c, out) != nil || l.transfer(c, q, &batch) != nil {
				return
			}
			out = empty(out)
			continue
		}
		start := len(out)
		reply := l.s.answer(append(out, 0, 0), q, c.source, l.t, &batch)
		if batch.accepted != nil && l.send(c, out) == nil { // the replies to earlier queries need not wait
			if update := l.s.finish(batch.accepted); update != nil {
				reply, start = withLength(update), 0
			}
			out = nil
		}
		if reply == nil {
			_ = l.send(c, out) // send the replies to earlier queries; the connection ends in any case
			return             // a client that sends such data is not a DNS client
		}
		out = reply
		binary.BigEndian.PutUint16(out[start:], uint16(len(out)-start-2))
		if hasQuery(in) && len(out) < maxUnsent {
			continue
		}
		if l.send(c, out) != nil {
			return
		}
		out = empty(out)
	}
}

// empty returns the buffer for the next replies. It drops a large one, to free its memory.
func empty(out []byte) []byte {
	if cap(out) > maxKept {
		return nil
	}
	return out[:0]
}

// send sends the collected replies, within writeTime.
func (l *tcpListener) send(c *tcpConn, out []byte) error {
	if len(out) == 0 {
		return nil
	}
	c.tcp.SetWriteDeadline(time.Now().Add(writeTime))
	_, err := c.Write(out)
	if err != nil {
		l.s.drop(sendError)
	}
	return err
}

// read waits for a query. The query is valid until the next call.
func (l *tcpListener) read(c *tcpConn, in *bufio.Reader) ([]byte, error) {
	if in.Buffered() == 0 {
		if err := l.deadline(c, idleTime); err != nil {
			return nil, err
		}
		if _, err := in.Peek(1); err != nil {
			return nil, err
		}
	}
	if !hasQuery(in) {
		if err := l.deadline(c, messageTime); err != nil {
			return nil, err
		}
	}
	head, err := in.Peek(2)
	if err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint16(head))
	if _, err := in.Discard(2); err != nil {
		return nil, err
	}
	if n > maxQuery {
		return l.readLong(in, n)
	}
	q, err := in.Peek(n)
	if err == nil {
		_, err = in.Discard(n) // this reads nothing, so q stays as it is
	}
	return q, err
}

// readLong reads a message that is longer than any query. It must be an update: tools send up to a thousand changes in one.
func (l *tcpListener) readLong(in *bufio.Reader, n int) ([]byte, error) {
	if len(l.s.settings().keys) > 0 { // without keys, no update is valid
		if head, err := in.Peek(headerLen); err == nil && isUpdate(head) {
			q := make([]byte, n)
			_, err := io.ReadFull(in, q)
			return q, err
		}
	}
	l.s.drop(tooLong)
	return nil, io.ErrShortBuffer
}

// hasQuery tells if the buffer has a whole query.
func hasQuery(in *bufio.Reader) bool {
	if in.Buffered() < 2 {
		return false
	}
	head, err := in.Peek(2)
	return err == nil && in.Buffered() >= 2+int(binary.BigEndian.Uint16(head))
}

// deadline sets the connection's read and write deadline to d from now. If the listener is closing, it returns an
// error. The write deadline matters, too: TLS answers some messages while it reads (RFC 8446, section 4.6.3), and a
// failed write ends it for good.
func (l *tcpListener) deadline(c *tcpConn, d time.Duration) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closing {
		return net.ErrClosed
	}
	return c.tcp.SetDeadline(time.Now().Add(d))
}
