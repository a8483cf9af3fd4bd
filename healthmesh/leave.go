package healthmesh

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

// The times of leaving.
const (
	leaveTime    = 500 * time.Millisecond // for the last report to reach the directors
	farewellTime = 500 * time.Millisecond // for memberlist's own leave message; others detect the rest
	goodbyes     = 3                      // packets to each director, since some are lost
)

// Close leaves the mesh and stops all goroutines, at the latest when ctx ends. Directors drop the reports of an agent that leaves at once.
func (m *Mesh) Close(ctx context.Context) error {
	m.closing.Do(func() {
		m.stopJoining() // or this node could join again while it leaves
		m.leave(ctx)
		m.closed = m.stop(ctx)
	})
	return m.closed
}

// leave sends this agent's last report to the directors, and memberlist's leave message to all nodes.
func (m *Mesh) leave(ctx context.Context) {
	reply := make(chan []byte, 1)
	select {
	case m.loop.requests.leave <- reply:
	case <-ctx.Done():
		return
	}
	last := <-reply
	m.loop.tunnels.sayGoodbye(ctx)
	if m.list == nil {
		return
	}
	if last != nil {
		m.sendToDirectors(ctx, last)
	}
	if m.loop.o.Role == roleDirector {
		m.sayGoodbye()
	}
	if err := m.list.Leave(bounded(ctx, farewellTime)); err != nil {
		m.loop.o.Log.Debug("others will find out that this node left", "error", err)
	}
}

// sayGoodbye tells the other directors that this one leaves. They do not believe it if agents pass it on.
func (m *Mesh) sayGoodbye() {
	name := m.loop.gossip.name
	var text []byte
	_ = codec.NewEncoderBytes(&text, msgpack).Encode(struct{ Node, From string }{name, name}) // strings cannot fail
	goodbye := append([]byte{messageDead}, text...)
	for _, n := range m.loop.gossip.members.all() {
		if n.Name == name || member(n).Role != roleDirector {
			continue
		}
		for range goodbyes {
			if err := m.loop.packets.write(n, goodbye); err != nil {
				m.loop.o.Log.Debug("director not told that this one leaves", "director", n.Name, "error", err)
			}
		}
	}
}

// sendToDirectors sends a message over TCP, and waits until all directors have it, at most leaveTime.
func (m *Mesh) sendToDirectors(ctx context.Context, message []byte) {
	ctx, cancel := context.WithTimeout(ctx, leaveTime)
	defer cancel()
	var sending sync.WaitGroup
	for _, n := range m.loop.gossip.members.all() {
		if member(n).Role != roleDirector {
			continue
		}
		// Each sender ends by the transport's own time limit, or when the transport is shut down, which stop does next.
		sending.Go(func() {
			if err := m.list.SendReliable(&n, message); err != nil {
				m.loop.o.Log.Debug("director not told that this agent leaves", "director", n.Name, "error", err)
			}
		})
	}
	wait(ctx, &sending)
}

// stop ends all goroutines. It sends nothing to other nodes.
func (m *Mesh) stop(ctx context.Context) error {
	close(m.stopped)
	m.stopJoining()
	var err error
	if m.list != nil {
		err = m.list.Shutdown()
	}
	m.stopLoop()
	m.stopTunnels()
	if !wait(ctx, &m.running) || !wait(ctx, &m.joining) || !wait(ctx, &m.exchanging) {
		err = errors.Join(err, fmt.Errorf("mesh is still stopping: %w", ctx.Err()))
	}
	m.stopWriter() // last: it writes what the others left
	if !wait(ctx, &m.writing) {
		err = errors.Join(err, fmt.Errorf("%v still hangs: %w", m.loop.o.Disk, ctx.Err()))
	}
	return err
}

// wait waits for the group until ctx ends, and says whether it is done.
func wait(ctx context.Context, group *sync.WaitGroup) bool {
	done := make(chan struct{})
	go func() { group.Wait(); close(done) }()
	select {
	case <-done:
		return true
	case <-ctx.Done():
	}
	select {
	case <-done: // both were ready
		return true
	default:
		return false
	}
}

// bounded returns the time until ctx ends, but at most most. It is at least a millisecond, since memberlist waits for ever if it gets 0.
func bounded(ctx context.Context, most time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		most = min(most, time.Until(deadline))
	}
	return max(most, time.Millisecond)
}
