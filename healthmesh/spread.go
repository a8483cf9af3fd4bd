package healthmesh

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/memberlist"
)

// Nodes gossip reports in packets of their own. Memberlist would put them behind its news about members. A thief of the gossip key can make it send so many news
// that no report fits.

// A packet with reports has the room that memberlist's packets have.
const (
	packetRoom     = 1400 - 2 - 29 // bytes: without the head of a compound message, and what encryption adds
	labelHead      = 2             // bytes before the mesh's label, which takes room, too
	reportOverhead = 2 + 1         // bytes: its length, and its type
)

// A packetSender sends packets to nodes. It does not know if they arrive.
type packetSender struct {
	send     func(memberlist.Node, []byte) error // one user message
	stream   func(memberlist.Node, []byte) error // the same over TCP. It can wait for some seconds
	write    func(memberlist.Node, []byte) error // any message of memberlist
	interval time.Duration                       // between two rounds of gossip
}

// lostLately is how long a node that was lost still gets reports. It may hear others although they do not hear it.
const lostLately = 30 * time.Second

// spreadReports sends some of the reports that wait to random members, and to one random node that was lost lately. Each gets other ones.
func (c *eventLoop) spreadReports(now time.Time) {
	var to []memberlist.Node
	here := make(map[string]bool, len(c.membership.nodes))
	for _, i := range rand.Perm(len(c.membership.nodes)) {
		n := c.membership.nodes[i]
		here[n.Name] = true
		if n.Name != c.gossip.name && len(to) < gossipNodes {
			to = append(to, n)
		}
	}
	for _, p := range c.membership.peers { // in random order
		if n, ok := p.node(); ok && !here[p.Name] && !p.Left && now.Sub(p.Seen) < lostLately {
			to = append(to, n)
			break
		}
	}
	for _, n := range to {
		reports := c.gossip.nextReports()
		if len(reports) == 0 {
			return
		}
		for j, r := range reports {
			reports[j] = append([]byte{messageUser}, r...)
		}
		if err := c.packets.write(n, compoundOf(reports...)); err != nil {
			c.o.Log.Debug("reports not sent", "to", n.Name, "error", err) // others get them, too
		}
	}
}

// writerTo returns a function that sends a message in a packet, as memberlist does.
func writerTo(conf *memberlist.Config) func(to memberlist.Node, message []byte) error {
	return func(to memberlist.Node, message []byte) (err error) {
		if conf.Keyring == nil {
			message, err = memberlist.AddLabelHeaderToPacket(message, conf.Label)
		} else {
			message, err = encryptPacket(conf.Keyring.GetPrimaryKey(), conf.Label, message)
		}
		if err != nil {
			return err
		}
		_, err = conf.Transport.(memberlist.NodeAwareTransport).WriteToAddress(message, to.FullAddress())
		return err
	}
}
