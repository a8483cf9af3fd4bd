package dnsserver

import (
	"crypto/tls"
	"errors"
	"net"
	"time"

	"github.com/nearcast/nearcast/internal/parallel"
)

// maxHandshakes returns how many TLS handshakes may use a core at the same time. A handshake costs the client nearly nothing, but
// the server about a millisecond. This leaves half of the cores to queries, for any number of handshakes.
func maxHandshakes() int { return max(1, parallel.Cores()/2) }

var errBusy = errors.New("too many TLS handshakes")

// A shakingConn is a connection during its handshake. It has a place in computing while the server computes: from each
// read until the next one. Writes do not wait in between, because their data fit into the kernel's buffer.
type shakingConn struct {
	net.Conn
	computing    chan struct{} // see Server
	placed, done bool
}

// Read frees the place, reads, and then waits for a place again. It waits at most as long as a handshake may take.
func (c *shakingConn) Read(b []byte) (int, error) {
	if c.done {
		return c.Conn.Read(b)
	}
	c.leave()
	n, err := c.Conn.Read(b)
	if err != nil {
		return n, err
	}
	late := time.NewTimer(messageTime)
	defer late.Stop()
	select {
	case c.computing <- struct{}{}:
		c.placed = true
		return n, nil
	case <-late.C:
		return 0, errBusy
	}
}

func (c *shakingConn) leave() {
	if c.placed {
		<-c.computing
		c.placed = false
	}
}

// handshake makes the TLS handshake on a connection.
func (s *Server) handshake(conn net.Conn) (*tls.Conn, error) {
	c := &shakingConn{Conn: conn, computing: s.computing}
	over := tls.Server(c, s.tls)
	defer func() {
		c.leave()
		c.done = true
	}()
	return over, over.Handshake()
}
