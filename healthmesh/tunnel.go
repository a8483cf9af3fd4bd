package healthmesh

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// A tunnel is the TLS stream between a director and an agent that cannot gossip. It carries frames: a length of four bytes, and a message of package wire, or one of these.
const (
	frameHello   = 240 + iota // the name and the card of the sender. Both sides send it first, and on each beat: so they also notice a dead path
	frameAsk                  // from an agent: it wants the reports of all agents
	frameReports              // from a director: the reports of all agents
	frameGoodbye              // the sender stops
)

// The bounds of a tunnel.
const (
	maxAgentFrame = announce.MaxBytes + 128<<10 // a list, and the versions of all regions
	maxFrames     = 2 * wire.MaxParts           // small frames that wait to be written: two whole reports
	agentRate     = 4 << 20                     // bytes in a second that a director reads from one agent
	leastCost     = 2 << 10                     // bytes that a small frame counts as
	reportsRate   = 64 << 10                    // bytes in a second of the reports of others that an agent asks for: twice as much as gossip brings
	writeChunk    = 64 << 10                    // bytes that must be written within a lease
)

var (
	errTunnelFull   = errors.New("too many messages wait")
	errTunnelClosed = errors.New("the connection is closed")
	errGoodbye      = errors.New("the node stops")
)

// A tunnel is one open TLS stream. It has a goroutine that reads, and one that writes.
type tunnel struct {
	set    *tunnels
	conn   *tls.Conn
	in     *bufio.Reader
	key    wire.PublicKey // of the other side
	name   string         // of the other side in the mesh
	member atomic.Pointer[view.Member]

	small  chan []byte
	large  chan frame
	asked  chan struct{} // has a token when the agent wants reports
	open   context.Context
	cancel context.CancelCauseFunc
}

// A frame is a message whose sender waits until it is written.
type frame struct {
	message []byte
	written chan struct{}
}

// newTunnel exchanges the first hellos over a connection whose handshake is done. The tunnel ends with ctx.
func newTunnel(ctx context.Context, set *tunnels, conn *tls.Conn) (*tunnel, error) {
	t := &tunnel{set: set, conn: conn, key: keyOf(conn.ConnectionState()), small: make(chan []byte, maxFrames), large: make(chan frame), asked: make(chan struct{}, 1)}
	t.in = bufio.NewReader(patientReader{conn, set.o.Config.Lease})
	if err := t.write(t.hello()); err != nil {
		return nil, err
	}
	hello, err := t.read()
	if err == nil {
		err = t.applyHello(hello)
	}
	if err != nil {
		return nil, err
	}
	t.open, t.cancel = context.WithCancelCause(ctx)
	return t, nil
}

// run reads and writes until the tunnel ends, and says why it did.
func (t *tunnel) run() error {
	var both sync.WaitGroup
	both.Go(func() { t.cancel(t.readAll()) })
	both.Go(func() {
		if t.writeAll() != nil {
			pause(t.open, leaveTime) // the other side may have said goodbye
			t.cancel(errTunnelClosed)
		}
	})
	<-t.open.Done()
	_ = t.conn.NetConn().Close() // closing TLS would wait for a dead path
	both.Wait()
	return context.Cause(t.open)
}

// send queues a small message. Like a packet, it is dropped if there is no room.
func (t *tunnel) send(message []byte) error {
	select {
	case t.small <- message:
		return nil
	default:
		return errTunnelFull
	}
}

// sendAndWait returns when a message is written, after those that are queued.
func (t *tunnel) sendAndWait(message []byte) error {
	f := frame{message, make(chan struct{})}
	select {
	case t.large <- f:
	case <-t.open.Done():
		return errTunnelClosed
	}
	select {
	case <-f.written:
		return nil
	case <-t.open.Done():
		return errTunnelClosed
	}
}

func (t *tunnel) writeAll() (err error) {
	beat := time.NewTicker(t.set.o.Config.Beat)
	defer beat.Stop()
	asked := t.asked
	var rested <-chan time.Time // nil unless the agent must wait for more reports; then asked is nil
	for err == nil {
		select {
		case <-t.open.Done():
			return nil
		case <-beat.C:
			err = t.write(t.hello())
		case message := <-t.small:
			err = t.write(message)
		case f := <-t.large:
			for n := len(t.small); n > 0 && err == nil; n-- {
				err = t.write(<-t.small)
			}
			if err == nil {
				err = t.write(f.message)
			}
			close(f.written)
		case <-asked:
			reports := t.set.gossip.LocalState(false)
			err = t.write(append([]byte{frameReports}, reports...))
			asked, rested = nil, time.After(t.set.reportsPause(len(reports))/2)
		case <-rested:
			asked, rested = t.asked, nil
		}
	}
	return err
}

func (t *tunnel) write(message []byte) error {
	b := append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...)
	for len(b) > 0 {
		_ = t.conn.SetWriteDeadline(time.Now().Add(t.set.o.Config.Lease)) // if it fails, so does Write
		n, err := t.conn.Write(b[:min(len(b), writeChunk)])
		if err != nil {
			return err
		}
		b = b[n:]
	}
	return nil
}

// A patientReader fails if no byte comes for some time.
type patientReader struct {
	conn net.Conn
	most time.Duration
}

func (r patientReader) Read(b []byte) (int, error) {
	_ = r.conn.SetReadDeadline(time.Now().Add(r.most)) // if it fails, so does Read
	return r.conn.Read(b)
}

func (t *tunnel) read() ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(t.in, head[:]); err != nil {
		return nil, err
	}
	size, most := int64(binary.BigEndian.Uint32(head[:])), int64(maxTable)
	if t.set.o.Role == roleDirector {
		most = maxAgentFrame
	}
	if size == 0 || size > most {
		return nil, fmt.Errorf("a message of %d bytes: %w", size, errNotOurs)
	}
	b := bytes.NewBuffer(make([]byte, 0, min(size, maxRead))) // it grows only as the bytes come
	_, err := io.CopyN(b, t.in, size)
	return b.Bytes(), err
}

// readAll hands messages to the event loop. They have the same signatures as in gossip, and the event loop checks them in the same way.
func (t *tunnel) readAll() error {
	inbox, from := t.set.gossip.inbox, sender{group: groupOf(regionOf(t.name))}
	atDirector, paid := t.set.o.Role == roleDirector, time.Now()
	for {
		message, err := t.read()
		if err != nil {
			return err
		}
		switch kind := message[0]; {
		case kind == frameHello:
			if err := t.applyHello(message); err != nil {
				return err
			}
		case kind == frameGoodbye:
			return errGoodbye
		case kind == frameAsk && atDirector:
			poke(t.asked)
		case kind == frameReports && !atDirector:
			t.set.reportsSize.Store(int64(len(message)))
			inbox.putExchange(message[1:], from)
		default:
			inbox.putPacket(message, from)
		}
		if atDirector { // the thief of an agent's key must not keep a processor busy
			if now := time.Now(); paid.Before(now) {
				paid = now
			}
			paid = paid.Add(time.Duration(max(len(message), leastCost)) * time.Second / agentRate)
			if wait := time.Until(paid) - maxDebt; wait > 0 {
				pause(t.open, wait)
			}
		}
	}
}

func (t *tunnel) hello() []byte {
	name := t.set.gossip.name
	return append(append([]byte{frameHello, byte(len(name))}, name...), *t.set.gossip.meta.Load()...)
}

// applyHello checks that the other side is what its key allows, also after the configuration has changed. TLS has proved that it has the key.
func (t *tunnel) applyHello(message []byte) error {
	d := wire.Decoder{Rest: message}
	kind, name := d.Uint8(), d.Name(maxMemberName)
	c, err := decodeCard(d.Rest)
	region, listed := t.set.regionOfKey(t.key)
	own := strings.TrimPrefix(name, c.region+"/")
	switch {
	case d.Err != nil, err != nil, kind != frameHello, t.name != "" && name != t.name, regionOf(name) != c.region, !health.ValidName(own, health.MaxName):
		return errNotOurs
	case !listed:
		return unlistedKey(t.key)
	case region != c.region:
		return fmt.Errorf("it says that it is in the region %q, but the configuration has its key for %q", c.region, region)
	}
	// It has no gossip key, so this part of its configuration cannot differ.
	c.digest[view.DigestKeyFile] = t.set.plan().Digest[view.DigestKeyFile]
	m := view.Member{
		Name: own, Role: c.role, Region: c.region, Addr: t.conn.RemoteAddr().String(), Way: view.ByStream, Version: c.version, Config: c.digest.String(), Digest: c.digest, Signer: t.key.ID(),
	}
	if was := t.member.Swap(&m); was == nil {
		t.name = name
	} else if *was != m {
		poke(t.set.gossip.members.changed)
	}
	return nil
}
