package simulation

import (
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A reach says if the reports of a node can reach a director, directly or through other nodes.
type reach struct {
	sure   bool      // packets pass, and the node knows others to send them to
	since  time.Time // when sure last changed
	steady time.Time // since when it is sure, except for short gaps
	may    bool      // some data may pass: packets, streams, or reports that another node passes on
	mute   time.Time // when may last changed
}

// next returns the reach after a new observation.
func (r reach) next(sure, may bool, now time.Time) reach {
	if r.may != may {
		r.may, r.mute = may, now
	}
	switch {
	case r.sure == sure:
		return r
	case !sure && now.Sub(r.since) < gapAfter, sure && now.Sub(r.since) > gap:
		r.steady = now
	}
	r.sure, r.since = sure, now
	return r
}

// reach updates all reaches after a change.
func (s *simulation) reach() {
	now := time.Now()
	s.carry(now)
	for _, d := range s.nodes[:s.directors] {
		sure, may := s.within(d, true), s.within(d, false)
		s.cutOff(d, may)
		for _, n := range s.nodes {
			key := [2]*simnode{n, d}
			was, ok := s.reached[key]
			if !ok {
				was = reach{!sure[n], now, now, !may[n], now}
			}
			s.reached[key] = was.next(sure[n], may[n], now)
		}
	}
}

// carry records the latest possible time of the reports that each node may have from each other node. Nodes pass on
// reports even after the agent that made them was cut off.
func (s *simulation) carry(now time.Time) {
	for to, within := range s.open {
		for from := range within {
			s.newest[[2]*simnode{from, to}] = now
		}
	}
	s.open = make(map[*simnode]map[*simnode]bool, len(s.nodes))
	for _, to := range s.nodes {
		s.open[to] = s.within(to, false)
		for by := range s.open[to] {
			for _, from := range s.nodes {
				key := [2]*simnode{from, to}
				s.newest[key] = latest(s.newest[key], s.newest[[2]*simnode{from, by}])
			}
		}
	}
}

func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}

// within returns the nodes whose reports certainly reach a director, or those whose reports may reach it.
func (s *simulation) within(d *simnode, sure bool) map[*simnode]bool {
	within := map[*simnode]bool{}
	if !d.runs() || sure && s.bad {
		return within
	}
	within[d] = true
	nodes := s.nodes
	if !sure {
		nodes = slices.Concat(nodes, s.forgers)
	}
	for queue := []*simnode{d}; len(queue) > 0; queue = queue[1:] {
		for _, n := range nodes {
			if within[n] || !s.knows(n) && (sure || !n.runs() || !n.life.remembers) {
				continue
			}
			from, to := n.addr(), queue[0].addr()
			if s.net.open(link{from, to}) && (!sure || n.noUDP == 0) || !sure && s.net.streams(from, to) {
				within[n] = true
				if n.moves == 0 || !sure { // if it moved, others use its old address until they consider that dead
					queue = append(queue, n)
				}
			}
		}
	}
	return within
}

// knows tells if a node's process runs and knows other nodes. It has joined them, or it can do so over a stream to any
// known address.
func (s *simulation) knows(n *simnode) bool {
	if !n.runs() {
		return false
	}
	n.life.joined = n.life.joined || n.life.mesh.Stats().Members > 1
	return n.life.joined || slices.ContainsFunc(s.nodes, func(o *simnode) bool {
		return o != n && o.runs() && o.moves == 0 && s.net.streams(n.addr(), o.addr())
	})
}

// A hearing says if a director has fresh reports of an agent: no, perhaps or yes.
type hearing uint8

const (
	silent hearing = iota
	unsure
	heard
)

func (s *simulation) hears(d, n *simnode) hearing {
	key := [2]*simnode{n, d}
	r := s.reached[key]
	switch {
	case r.sure && time.Since(r.steady) >= healing:
		return heard
	case !r.may && time.Since(latest(r.mute, s.newest[key])) >= unheardWithin && time.Since(s.resumed) >= unheardWithin && s.listens(d):
		return silent
	}
	return unsure
}

// listens tells if a director has heard agents for some time. A director that hears no agent concludes nothing. If it hears only one region of four or
// more, it concludes nothing about the others for a minute. And if it was away while the gossip keys changed, it hears nobody until a director tells it the new one.
func (s *simulation) listens(d *simnode) bool {
	if s.rekeyedBy != nil && !s.hasNewKeys(d) {
		return false
	}
	regions := make(map[int]bool)
	for _, n := range s.nodes {
		if r := s.reached[[2]*simnode{n, d}]; !n.director() && r.sure && time.Since(r.since) >= healing {
			regions[n.place] = true
		}
	}
	return len(regions) > 1 || len(regions) == 1 && len(s.regions) < 4
}

// cutOff records the endpoints that are certainly up at a director when it is suddenly cut off from all regions.
func (s *simulation) cutOff(d *simnode, may map[*simnode]bool) {
	hears := slices.ContainsFunc(s.nodes, func(n *simnode) bool { return !n.director() && may[n] })
	switch {
	case hears || len(s.past) > 0 || !slices.Contains(s.serving(), d): // reports of outdated processes may still arrive
		delete(s.cut, d)
	case s.cut[d] == nil:
		up := make(map[*simEndpoint]bool)
		for _, e := range s.endpoints {
			up[e] = e.checked && s.evidenceOf(d, e).only(health.Up)
		}
		s.cut[d] = up
	}
}

// checkCutOff: a director that is cut off from all agents keeps its last states.
func (s *simulation) checkCutOff(d *simnode, m *lookout) {
	for e, up := range s.cut[d] {
		if got := m.view.Regions[regionNames[e.region]]; up && (got == nil || got.Endpoints[e.id].State != health.Up) {
			s.violated("a director that is cut off holds its view", "%s believes of %s in %s: %s", d.name, e.addr, regionNames[e.region], show(got))
		}
	}
}
