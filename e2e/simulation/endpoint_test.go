package simulation

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A simEndpoint is a server in a region. Faults are counted, because they can overlap.
type simEndpoint struct {
	id      health.EndpointID
	region  int
	addr    string // with port
	six     bool   // it has an IPv6 address
	checked bool

	refuses int // it refuses connections
	fails   int // it answers with status 503
	far     int // it does not reply to other regions
}

// A finding is the result of an agent's check of an endpoint.
type finding struct {
	state   health.State // Up, Down or Unreachable
	replies bool         // some packet comes back; if the state is Unreachable, it is a refusal
}

// finds returns the current result of a process's check. The caller holds the network's mu.
func (s *simulation) finds(l *life, e *simEndpoint) finding {
	n, there, back := l.node, link{l.station.addr, e.addr}, link{e.addr, l.station.addr}
	abroad := n.place != e.region
	switch {
	case s.net.cuts[there].streams > 0 || s.net.cuts[back].streams > 0, abroad && (e.far > 0 || n.blind > 0):
		return finding{state: health.Unreachable}
	case e.refuses > 0, l.past, n.lies > 0 && !s.spared(n, e):
		return finding{health.Unreachable, true}
	case e.fails > 0:
		return finding{health.Down, true}
	}
	return finding{health.Up, true}
}

// dial connects the checks of an agent's process to endpoints.
func (l *life) dial(ctx context.Context, network, address string) (net.Conn, error) {
	s, history := l.node.sim, l.histories[address]
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: network, Addr: l.station, Err: err}
	}
	for wait, lost := redial, 0; ; wait *= 2 {
		s.net.mu.Lock()
		finds := history.now
		answered := finds.replies
		for range 2 { // there and back
			if answered && s.net.chance(l.node.place, history.of.region, s.net.weather.loss) {
				answered = false
				lost++
			}
		}
		after := 2 * s.net.trip(l.node.place, history.of.region)
		history.lose(lost)
		history.knock(finds.replies && !answered)
		s.net.mu.Unlock()
		if !answered {
			after = wait
		}
		select {
		case <-time.After(after):
		case <-ctx.Done():
			return fail(ctx.Err())
		}
		switch {
		case answered && finds.state == health.Unreachable:
			return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
		case answered:
			return newExchange(s.net, l.node.place, history.of.region, func(late int) []byte {
				history.lose(lost + late)
				switch finds := history.now; {
				case !finds.replies:
					return nil
				case finds.state == health.Up:
					return httpAnswer(http.StatusOK, "")
				}
				return httpAnswer(http.StatusServiceUnavailable, "")
			}), nil
		}
	}
}

func httpAnswer(status int, body string) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nContent-Length: %d\r\n\r\n%s", status, http.StatusText(status), len(body), body)
}

// An exchange is the client's end of a connection to a server that answers each request. Each request arrives in a
// single Write.
type exchange struct {
	net      *simnet
	from, to int
	answer   func(lost int) []byte // called with the network's mu held, after some packets were lost; nil: no answer comes

	mu      sync.Mutex
	waiting bytes.Buffer // guarded by mu: answers that have arrived
	come    chan struct{}
	closed  chan struct{}
	closing sync.Once
}

func newExchange(n *simnet, from, to int, answer func(int) []byte) *exchange {
	return &exchange{net: n, from: from, to: to, answer: answer, come: make(chan struct{}, 1), closed: make(chan struct{})}
}

func (c *exchange) Write(b []byte) (int, error) {
	c.net.mu.Lock()
	there, lost := c.net.stream(c.from, c.to)
	back, more := c.net.stream(c.to, c.from)
	answer := c.answer(lost + more)
	c.net.mu.Unlock()
	if answer != nil {
		time.AfterFunc(there+back, func() {
			c.mu.Lock()
			c.waiting.Write(answer)
			c.mu.Unlock()
			token(c.come)
		})
	}
	return len(b), nil
}

func (c *exchange) Read(b []byte) (int, error) {
	for {
		c.mu.Lock()
		n, _ := c.waiting.Read(b) // EOF means that no data have arrived yet
		c.mu.Unlock()
		if n > 0 {
			return n, nil
		}
		select {
		case <-c.come:
		case <-c.closed:
			return 0, net.ErrClosed
		}
	}
}

func (c *exchange) Close() error {
	c.closing.Do(func() { close(c.closed) })
	return nil
}

func (c *exchange) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (c *exchange) RemoteAddr() net.Addr             { return &net.TCPAddr{} }
func (c *exchange) SetDeadline(time.Time) error      { return nil }
func (c *exchange) SetReadDeadline(time.Time) error  { return nil }
func (c *exchange) SetWriteDeadline(time.Time) error { return nil }
