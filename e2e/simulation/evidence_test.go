package simulation

import (
	"fmt"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A director's state of an endpoint must match what agents can find, and which agents the director can hear. Both are
// uncertain for some time after a change. A state is correct if at least one possible situation leads to it.

// evidence has the possible reports about one endpoint at a director.
type evidence struct {
	own    stateSet // possible combined results of the region's own agents; Unknown: they are silent
	others []vote   // one of each other region
	fresh  bool     // the region's own agents changed their result a short time ago
}

// A vote has the possible votes of another region: usual ones, and those while the endpoint's own region is silent.
type vote struct{ usual, alone stateSet }

func (ev evidence) String() string {
	return fmt.Sprintf("own agents %v, other regions %v, own agents' finding is fresh: %v", ev.own, ev.others, ev.fresh)
}

// evidenceOf collects the possible reports.
func (s *simulation) evidenceOf(d *simnode, e *simEndpoint) (ev evidence) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	for region := range s.regions {
		agents := s.agentsOf(region)
		if region == e.region {
			ev.own = s.ownStates(d, e, agents)
			for _, n := range agents {
				within := overruledWithin + ownWithin
				if s.hears(d, n) != heard {
					within += oldestReport(d, n) // the agent's last result may still count
				}
				ev.fresh = ev.fresh || time.Since(n.histories[e.addr].since) < within
			}
			continue
		}
		ev.others = append(ev.others, s.vote(d, e, agents))
	}
	return ev
}

func (s *simulation) agentsOf(region int) (all []*simnode) {
	for _, n := range s.nodes {
		if !n.director() && n.place == region {
			all = append(all, n)
		}
	}
	return all
}

// ownStates returns the possible majority results of a region's agents.
func (s *simulation) ownStates(d *simnode, e *simEndpoint, agents []*simnode) (all stateSet) {
	var try func(rest []*simnode, v votes)
	try = func(rest []*simnode, v votes) {
		if len(rest) == 0 {
			all |= setOf(v.most())
			return
		}
		said := s.said(d, rest[0], e, true)
		for state := range v {
			if said.has(health.State(state)) {
				with := v
				with[state]++
				try(rest[1:], with)
			}
		}
	}
	try(agents, votes{})
	return all
}

// said returns the possible reports of an agent about an endpoint at a director. Unknown means no report.
func (s *simulation) said(d, n *simnode, e *simEndpoint, own bool) stateSet {
	history := n.histories[e.addr]
	switch hears := s.hears(d, n); {
	case hears == silent:
		return setOf(health.Unknown)
	case hears == heard:
		return history.said(own, 0)
	}
	return history.said(own, oldestReport(d, n)) | setOf(health.Unknown)
}

// oldestReport returns how old a report can be that still counts at a director, which perhaps does not hear the agent. If it is the first report of a process, the
// director cannot know this age.
func oldestReport(d, n *simnode) time.Duration {
	last := unheardWithin
	for _, o := range []*simnode{d, n} {
		if time.Since(o.resumed) < unheardWithin { // reports from before the pause arrive now
			last += o.resumed.Sub(o.pausedAt)
		}
	}
	return last
}

// vote returns the possible votes of a region on an endpoint of another one. One of its agents checks the endpoint, but
// the simulation does not know which.
func (s *simulation) vote(d *simnode, e *simEndpoint, agents []*simnode) (b vote) {
	if s.witnesses == 0 {
		return vote{setOf(health.Unknown), setOf(health.Unknown)}
	}
	for _, n := range agents {
		said := s.said(d, n, e, false)
		if len(agents) > 1 && !s.settled(d, agents) || said.has(health.Unreachable) {
			said |= setOf(health.Unknown) // another agent takes over this check, or this agent does not know yet if it is cut off
		}
		usual, alone := said, said
		if key := [2]*simnode{n, d}; said == setOf(health.Unknown) && time.Since(latest(latest(s.reached[key].mute, s.newest[key]), d.resumed)) < lateWithin {
			late := n.histories[e.addr].said(false, lateWithin)
			usual, alone = usual|late, alone|late
		}
		if h := n.histories[e.addr]; time.Since(n.died) < earlierWithin && n.runs() && h.said(false, 0).has(health.Unknown) {
			last := h.said(false, time.Since(n.died)) // the vote of the last process counts until the new one has a result
			usual, alone = usual|last, alone|last
		}
		if len(agents) > 1 && !s.settled(d, agents) && s.hears(d, n) != heard {
			last := n.histories[e.addr].said(false, dutyWithin) // its last vote counts until another agent has taken over its checks
			usual, alone = usual|last, alone|last
		}
		family, any := s.reaches(n, e)
		if family != yes {
			usual |= setOf(health.Unknown)
		}
		if family == no {
			usual = setOf(health.Unknown) // it may itself be cut off
			if any != yes && said.has(health.Unreachable) {
				usual |= setOf(health.Unreachable) // but its vote can still keep out a region that nobody reached before
			}
		}
		if family != yes && any != no {
			alone |= setOf(health.Unknown) // it has no addresses of this family
		}
		b.usual, b.alone = b.usual|usual, b.alone|alone
	}
	return b
}

// settled tells if no agent of a region came or went for some time.
func (s *simulation) settled(d *simnode, agents []*simnode) bool {
	for _, n := range agents {
		if r := s.reached[[2]*simnode{n, d}]; time.Since(r.since) < dutyWithin || time.Since(r.mute) < dutyWithin {
			return false
		}
	}
	return true
}

// A certainty says whether a statement is true: no, perhaps or yes.
type certainty uint8

const (
	no certainty = iota
	perhaps
	yes
)

// reaches tells if an agent reaches an endpoint in another region with the same address family, and if it reaches any
// endpoint in another region.
func (s *simulation) reaches(n *simnode, of *simEndpoint) (family, any certainty) {
	for _, e := range s.endpoints {
		if e.region == n.place || !e.checked {
			continue
		}
		is := yes
		switch said := n.histories[e.addr].said(false, unheardWithin); {
		case said == setOf(health.Unreachable):
			is = no
		case said.has(health.Unreachable) || said.has(health.Unknown):
			is = perhaps
		}
		any = max(any, is)
		if e.six == of.six {
			family = max(family, is)
		}
	}
	return family, any
}

// explains tells if at least one possible situation leads to a state.
func (ev evidence) explains(belief health.State) bool {
	for own := health.Unknown; own <= health.Unreachable; own++ {
		if ev.own.has(own) && ev.count(own, belief, ev.others, votes{}) {
			return true
		}
	}
	return false
}

// only tells if every possible situation leads to the same state.
func (ev evidence) only(belief health.State) bool {
	for other := health.Up; other <= health.Doubtful; other++ {
		if ev.explains(other) != (other == belief) {
			return false
		}
	}
	return true
}

// votes counts the agents of a region, or the regions, by the state that they report.
type votes [health.Unreachable + 1]int

// most returns the combined result of a region's agents. If they disagree evenly, the endpoint fails.
func (v votes) most() health.State {
	up, down, unreachable := v[health.Up], v[health.Down], v[health.Unreachable]
	switch {
	case up > down+unreachable:
		return health.Up
	case down > 0, up > 0: // some get a connection
		return health.Down
	case unreachable > 0:
		return health.Unreachable
	}
	return health.Unknown
}

// count tries all possible votes of the remaining regions.
func (ev evidence) count(own, belief health.State, rest []vote, v votes) bool {
	if len(rest) == 0 {
		return v.decide(own, ev.fresh).has(belief)
	}
	says := rest[0].usual
	if own == health.Unknown {
		says = rest[0].alone
	}
	for state := range v {
		with := v
		with[state]++
		if says.has(health.State(state)) && ev.count(own, belief, rest[1:], with) {
			return true
		}
	}
	return false
}

// decide returns the possible states of an endpoint by the rules of evidence. It uses the result of the region's own
// agents and the votes of other regions.
func (v votes) decide(own health.State, fresh bool) stateSet {
	up, down, unreachable := v[health.Up], v[health.Down], v[health.Unreachable]
	all := up + down + unreachable
	switch {
	case unreachable == all && all >= 2:
		return setOf(health.Unreachable)
	case own == health.Up:
		return setOf(health.Up)
	case own != health.Unknown && (up < 2 || 2*up < all):
		return setOf(own)
	case own != health.Unknown && (fresh || 2*up == all): // half of them is enough if they overruled before
		return setOf(own, health.Up)
	case own != health.Unknown:
		return setOf(health.Up)
	case all == 0:
		return setOf(health.Doubtful)
	case 2*up == all:
		return setOf(health.Up, health.Down, health.Unreachable) // it stays what it was
	case 2*up > all:
		return setOf(health.Up)
	case 2*unreachable <= all: // half of them or more get a connection
		return setOf(health.Down)
	}
	return setOf(health.Unreachable)
}
