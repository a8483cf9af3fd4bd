package healthmesh

import (
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/wire"
)

// A slowStart makes a race certain: memberlist handles a message from outside while it makes the node's own entry.
type slowStart struct {
	*gossip
	began atomic.Bool
	send  func()
}

func (s *slowStart) NodeMeta(limit int) []byte {
	if !s.began.Swap(true) {
		s.send()
		time.Sleep(100 * time.Millisecond)
	}
	return s.gossip.NodeMeta(limit)
}

func (s *slowStart) NotifyAlive(n *memberlist.Node) error {
	if len(n.Meta) == 0 {
		time.Sleep(200 * time.Millisecond)
	}
	return s.gossip.NotifyAlive(n)
}

// A thief of the gossip key tells a director that starts that it lives at his address. It must not sign a card with this address: agents would send their reports there.
func Test_a_node_that_starts_takes_no_address_from_a_thief(t *testing.T) {
	t.Parallel()
	file, _ := keyFile(t)
	x, ofD := thiefOf(t, file), wire.NewIdentity()
	o := keyed(file, guarded(nil, ofD))(director("d1"), ofD)
	lie := gossipOf(t, messageAlive, newcomer{1000, "d1", []byte{127, 0, 0, 66}, 7946, nil, []byte{1, 5, 2, 0, 0, 0}})
	o.tune = func(c *memberlist.Config) {
		to := &node{Mesh: &Mesh{addr: net.JoinHostPort(c.BindAddr, fmt.Sprint(c.BindPort))}}
		slow := &slowStart{gossip: c.Delegate.(*gossip), send: func() { x.sendPacket(lie, to) }}
		c.Delegate, c.Alive = slow, slow
	}
	d := start(t, o)
	if signed := d.loop.membership.addr; signed != d.Addr() {
		t.Errorf("the director listens on %s, and signs its card for %s", d.Addr(), signed)
	}
}
