package simulation

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// The thief of us-east's key decides which reports a director gets:
//
//   - He has recorded the director's card before it restarted. He tells the other nodes that it has left, and then repeats this card. So their packets go to its old address, or
//     have proofs that it cannot check. Then he uses up the limit of strangers with forged messages.
//   - He tells the director that all other nodes have left. So it does not ask them for their reports.
//   - He invents lost members that hang. So the director seldom tries to join the others again.
func Test_a_thief_cuts_no_director_off(t *testing.T) {
	testhelp.Long(t)
	for _, how := range []string{"restarted", "moved", "all moved", "without packets"} {
		for _, dead := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, eu-west dead: %v", how, dead), func(t *testing.T) {
				attackedAt(t, 0.3, 2, []int{2, 2, 2, 2}, 20*time.Millisecond, func(t *testing.T, s *simulation) { cutDirectorOff(t, s, how, dead) })
			})
		}
	}
}

func cutDirectorOff(t *testing.T, s *simulation, how string, dead bool) {
	x, d := s.thief(t, 3, "10.9.9.9", "us-east"), s.nodes[0]
	defer s.pass(3*time.Second, nil) // until his streams have ended
	defer x.stop()
	s.pass(20*time.Second, nil)
	cards, _ := x.tableOf(t, d.addr())
	old := cards[slices.IndexFunc(cards, func(c gossiped) bool { return c.Name == d.name })]
	for _, a := range s.agentsOf(0) {
		a.leave() // the thief has its place
	}
	if how == "without packets" {
		for _, n := range s.nodes {
			s.net.change(cut{packets: 1}, link{n.addr(), d.addr()})
		}
	} else {
		for i, n := range s.nodes {
			if n == d || how == "all moved" && n.runs() {
				n.leave()
				s.pass(5*time.Second, nil)
				if how != "restarted" {
					n.ip = fmt.Sprintf("10.8.8.%d", i+1)
				}
				n.start()
				s.pass(5*time.Second, nil)
			}
		}
	}
	s.pass(20*time.Second, nil)
	x.inventLost(d)

	self := x.memberOf(0)
	x.keepTelling(250*time.Millisecond, func() {
		news := []gossiped{self.left(), self.aliveAgain(), self.left(), self}
		for _, c := range cards {
			news = append(news, c.left())
			if how == "all moved" && c.Name != d.name && !strings.HasPrefix(c.Name, x.region) {
				news = append(news, c.aliveAgain(), c.left(), c)
			}
		}
		go x.tellMembers(d.addr(), news...)
		suspect := old // nobody makes a push/pull with a suspect
		suspect.State = int(memberlist.StateSuspect)
		for _, n := range s.nodes[1:] {
			go x.tellMembers(n.addr(), old.left(), old.aliveAgain(), old.left(), old, suspect)
		}
	})
	if how == "restarted" {
		forged := slices.Repeat([][]byte{{8, wire.KindOrder, 0, 0}}, 20)
		x.keepTelling(100*time.Microsecond, func() { x.tell(d.addr(), forged...) })
	}
	// He passes on only the reports that say nothing of www in eu-west.
	x.keepTelling(500*time.Millisecond, func() {
		parts := []*wire.Part{{At: time.Now(), Raw: x.honestly(func(e *simEndpoint) health.State {
			if e.region == 1 && !dead {
				return health.Down
			}
			return health.Up
		})[6:]}}
		_, told, _ := x.exchange(s.nodes[1].addr())
		for _, p := range told.Parts {
			if !slices.ContainsFunc(p.Endpoints, func(e wire.ReportedEndpoint) bool { return e.ID == endpointsOf["eu-west"][0] }) && !dead {
				parts = append(parts, p)
			}
		}
		x.exchange(d.addr(), parts...)
	})
	s.pass(5*time.Second, nil)
	if dead {
		for _, a := range s.agentsOf(1) {
			a.kill(true)
		}
		s.fail(1)
	}
	s.pass(15*time.Second, nil)
	var wrong time.Duration
	s.pass(2*time.Minute, func() {
		if strings.Contains(s.answering(d, www), "eu-west") == dead {
			wrong += step
		}
	})
	if wrong > 0 {
		t.Errorf("the answers of %s were wrong about eu-west for %v of two minutes", d.name, wrong)
	}
}

// left says that a member has left, with the highest incarnation that nodes accept.
func (n gossiped) left() gossiped {
	n.State, n.Incarnation = int(memberlist.StateLeft), uint32(time.Now().Unix())
	return n
}

// aliveAgain says that a member lives, with the other form of its address. If it has left, memberlist then takes any incarnation.
func (n gossiped) aliveAgain() gossiped {
	if ip := net.IP(n.Addr); len(ip) == net.IPv4len {
		n.Addr = ip.To16()
	} else {
		n.Addr = ip.To4()
	}
	return n
}

// tellMembers sends news about members in a push/pull. A node takes them in this order.
func (x *thief) tellMembers(to string, news ...gossiped) {
	content := encodeGossip(6, syncHead{Nodes: len(news)})
	for _, n := range news {
		content = append(content, encodeGossip(0, n)[1:]...)
	}
	_, _ = x.send(to, content) // he says it again
}

// inventLost gives a node many lost members whose addresses do not answer.
func (x *thief) inventLost(n *simnode) {
	for i := 1; i <= 56; i++ {
		other := *x
		other.at = x.s.net.station(0, fmt.Sprintf("10.9.8.%d", i), 7946)
		m := other.memberOf(i)
		other.at.close(true)
		x.tellMembers(n.addr(), m)
		x.s.pass(step, nil)
		x.tellMembers(n.addr(), m.left())
	}
}

// The agents of eu-west have restarted. The thief of the gossip key repeats their old cards to the directors. The agents must still get the demand with a proof that they can
// check. Without the demand, a full region takes all of its clients back.
func Test_old_cards_keep_the_demand_from_no_agent(t *testing.T) {
	testhelp.Long(t)
	for name, move := range map[string]bool{"restarted": false, "moved": true} {
		t.Run(name, func(t *testing.T) {
			attackedAt(t, 0.3, 2, []int{2, 2, 2, 2}, 20*time.Millisecond, func(t *testing.T, s *simulation) { hideDemand(t, s, move) })
		})
	}
}

func hideDemand(t *testing.T, s *simulation, move bool) {
	x := s.thief(t, 3, "10.9.9.9", "")
	defer s.pass(3*time.Second, nil) // until his streams have ended
	defer x.stop()
	s.pass(20*time.Second, nil)
	cards, _ := x.tableOf(t, s.nodes[0].addr())
	cards = slices.DeleteFunc(cards, func(c gossiped) bool { return !strings.HasPrefix(c.Name, "eu-west/") })
	for i, a := range s.agentsOf(1) {
		a.leave()
		s.pass(5*time.Second, nil)
		if move {
			a.ip = fmt.Sprintf("10.8.8.%d", i+1)
		}
		a.start()
		s.pass(10*time.Second, nil)
	}
	for _, d := range s.nodes[:s.directors] {
		x.keepTelling(10*time.Second, func() { d.life.mesh.TellDemand(100, map[string]health.Demand{"eu-west": {Share: 0.5}}) })
		x.keepTelling(110*time.Millisecond, func() {
			var news []gossiped
			for _, c := range cards {
				news = append(news, c.left(), c.aliveAgain(), c.left(), c)
			}
			go x.tellMembers(d.addr(), news...)
		})
	}
	s.pass(time.Minute, nil)
	var without time.Duration
	s.pass(3*time.Minute, func() {
		if _, ok := s.agentsOf(1)[0].life.mesh.Demand(); !ok {
			without += step
		}
	})
	if without > 0 {
		t.Errorf("an agent did not know the demand for %v of three minutes", without)
	}
}
