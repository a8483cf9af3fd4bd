package simulation

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
)

// effect returns functions that start and end an event.
func (s *simulation) effect(e event) (do, undo func()) {
	var nodes []*simnode
	for _, i := range e.nodes {
		nodes = append(nodes, s.nodes[i])
	}
	everybody := func() []string { return append(addrs(s.nodes...), s.servers(func(int) bool { return true })...) }
	switch e.kind {
	case storm:
		return func() {
				w := s.weather
				w.loss = max(w.loss, e.amount)
				s.bad = w.loss > lossExcuses
				s.net.set(w)
			}, func() {
				s.bad = false
				s.net.set(s.weather)
			}
	case oneWay:
		return s.cutting(allOf, func() []link { return links(addrs(nodes[0]), addrs(nodes[1])) })
	case deaf:
		return s.cutting(allOf, func() []link { return links(everybody(), addrs(nodes...)) })
	case mute:
		return s.cutting(allOf, func() []link { return links(addrs(nodes...), everybody()) })
	case partition:
		return s.cutting(allOf, func() []link { return bothWays(addrs(nodes...), addrs(s.others(nodes)...)) })
	case island:
		in := func(place int) bool { return slices.Contains(e.places, place) }
		return s.cutting(allOf, func() []link {
			here, there := s.servers(in), s.servers(func(place int) bool { return !in(place) })
			for _, n := range s.nodes {
				if in(n.place) {
					here = append(here, addrs(n)...)
				} else {
					there = append(there, addrs(n)...)
				}
			}
			return bothWays(here, there)
		})
	case noUDP:
		do, undo := s.cutting(cut{packets: 1}, func() []link { return bothWays(addrs(nodes...), addrs(s.nodes...)) })
		return func() { nodes[0].noUDP++; do() }, func() { nodes[0].noUDP--; undo() }
	case pausing:
		return nodes[0].pause, nodes[0].resume
	case crash, blackout:
		return func() {
				for _, n := range nodes {
					n.kill(e.kind == blackout)
				}
			}, func() {
				for _, n := range nodes {
					n.start()
				}
			}
	case wiped:
		return func() {
			if nodes[0].life != nil {
				needed := s.alonePassesOnKeys(nodes[0])
				if nodes[0].kill(false); needed {
					return // no mesh can recover from this loss: an operator would have to copy the key file
				}
				nodes[0].disk = new(memoryDisk)
				s.forgot(nodes[0])
			}
		}, nodes[0].start
	case leaving:
		return func() {
				for _, n := range nodes {
					n.leave()
				}
			}, func() {
				for _, n := range nodes {
					n.start()
				}
			}
	case twin:
		return s.twin(nodes[0], e.lasts)
	case clock:
		return func() { nodes[0].wall.Add(int64(e.jump)); nodes[0].jumped = time.Now() }, nil
	case fullDisk:
		return func() { nodes[0].disk.set(true) }, func() { nodes[0].disk.set(false) }
	case refusing:
		return s.counting(&s.endpoints[e.endpoint].refuses)
	case failing:
		return s.counting(&s.endpoints[e.endpoint].fails)
	case far:
		return s.counting(&s.endpoints[e.endpoint].far)
	case lying:
		return s.counting(&nodes[0].lies)
	case blinding:
		return func() {
				for _, n := range nodes {
					n.blind++
				}
			}, func() {
				for _, n := range nodes {
					n.blind--
				}
			}
	case forging:
		if nodes[0].director() {
			return s.rogue(e.region, nodes[0])
		}
		return s.forger(e.region, nodes[0])
	case reload:
		return func() { s.strict++; s.reload() }, func() { s.strict--; s.reload() }
	case loading:
		r := s.regions[e.region]
		return func() {
			s.setLoad(r, e.amount, 0.5+e.amount/3)
			for _, n := range s.agentsOf(e.region) {
				n.reload()
			}
		}, nil
	case order:
		return func() { s.give(nodes[0], e) }, nil
	case rekeying:
		key := healthmesh.GenerateKey()
		return func() { s.rekey(nodes[0], healthmesh.KeyAdd, key) }, func() { s.rekey(nodes[0], healthmesh.KeyUse, key) }
	}
	panic(e.kind)
}

// rekey makes a director change the gossip keys. The director refuses to use a key while a member that it hears does
// not have it.
func (s *simulation) rekey(d *simnode, op, key string) {
	if !slices.Contains(s.serving(), d) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if _, err := d.life.mesh.Rotate(ctx, healthmesh.KeyChange{Op: op, Key: key, Force: true}); err != nil {
		s.journal.note(fmt.Sprintf("%8.3fs %s does not %s the key: %v", s.since().Seconds(), d.name, op, err))
	}
	s.rekeyed, s.rekeyedBy = time.Now(), d
}

// hasNewKeys tells if a director certainly has the keys of the last change. Unlike orders, keys do not travel through agents.
func (s *simulation) hasNewKeys(d *simnode) bool {
	return s.told(s.rekeyedBy, d, s.rekeyed) && time.Since(d.keysCut) >= healing
}

// noteKeyCuts notes the directors that may lack the last change of the keys, and get no packets from the director that made it.
func (s *simulation) noteKeyCuts() {
	for _, d := range s.nodes[:s.directors] {
		if s.rekeyedBy != nil && !s.hasNewKeys(d) && !s.net.open(link{s.rekeyedBy.addr(), d.addr()}) {
			d.keysCut = time.Now()
		}
	}
}

// alonePassesOnKeys tells if a node may be the only director with the newest gossip keys. Agents give their keys to nobody.
func (s *simulation) alonePassesOnKeys(n *simnode) bool {
	return n.director() && s.rekeyedBy != nil && !slices.ContainsFunc(s.serving(), func(d *simnode) bool {
		return d != n && s.hasNewKeys(d)
	})
}

// plan returns the current configuration.
func (s *simulation) plan() *view.Plan {
	now := s.schedule
	now.signed, now.listed = s.signed || s.strict > 0, s.listed || s.strict > 0
	return s.world.plan(now)
}

// reload gives all nodes the current configuration, each at another time.
func (s *simulation) reload() {
	for _, n := range s.nodes {
		s.after(time.Duration(s.rng.Int64N(int64(time.Second))), func() {
			if n.life != nil {
				n.life.mesh.Adopt(s.plan())
			}
		})
	}
}

// allOf cuts all traffic of a link.
var allOf = cut{1, 1}

// cutting cuts the links that exist when the event begins.
func (s *simulation) cutting(by cut, which func() []link) (do, undo func()) {
	var all []link
	return func() {
			all = which()
			s.net.change(by, all...)
		}, func() {
			s.net.change(cut{-by.packets, -by.streams}, all...)
		}
}

// counting counts active faults of a kind.
func (s *simulation) counting(what *int) (do, undo func()) {
	return func() { *what++ }, func() { *what-- }
}

// addrs returns the addresses of nodes, also of their outdated processes.
func addrs(nodes ...*simnode) (all []string) {
	for _, n := range nodes {
		all = append(append(all, n.addr()), n.outdated...)
	}
	return all
}

// servers returns the addresses of endpoints in some places.
func (s *simulation) servers(in func(place int) bool) (all []string) {
	for _, e := range s.endpoints {
		if in(e.region) {
			all = append(all, e.addr)
		}
	}
	return all
}

func links(from, to []string) (all []link) {
	for _, a := range from {
		for _, b := range to {
			if a != b {
				all = append(all, link{a, b})
			}
		}
	}
	return all
}

func bothWays(a, b []string) []link { return append(links(a, b), links(b, a)...) }

func (s *simulation) others(nodes []*simnode) (all []*simnode) {
	for _, n := range s.nodes {
		if !slices.Contains(nodes, n) {
			all = append(all, n)
		}
	}
	return all
}

// A simRegion has the real state of a region, which nodes may not know yet.
type simRegion struct {
	name                    string
	capacity, load          float64 // parts of the configured capacity; load guarded by the network's mu
	mostLoad, leastCapacity float64 // the highest load and the lowest capacity so far
}

// twin stops an agent. Another agent with an empty memory takes its place at another address. When all directors hear that one, the first one
// resumes. It is outdated, and finds all endpoints down. Its reports must not count then.
func (s *simulation) twin(n *simnode, lasts time.Duration) (do, undo func()) {
	var last *life
	return func() {
			if !n.runs() {
				return
			}
			last = n.life
			last.station.pause()
			s.past = append(s.past, last)
			n.outdated = append(n.outdated, n.addr())
			memory, _ := n.disk.Read() // none: it never reached the disk
			n.later(parseMemory(memory).Incarnation)
			n.life, n.disk, n.moves = nil, new(memoryDisk), n.moves+1
			n.ip = fmt.Sprintf("10.0.%d.%d", 2+n.moves, n.index+1)
			for _, d := range s.nodes[:s.directors] {
				delete(s.reached, [2]*simnode{n, d}) // the new process must be heard first
			}
			n.start()
			// When the old process is silent for a lease, and a director hears the agent, it hears the new process.
			s.after(max(lasts/2, 6*time.Second), func() {
				hears := func(d *simnode) bool {
					r := d.life.mesh.View().Regions[n.region]
					return r != nil && slices.Contains(r.Agents, n.name)
				}
				if !last.ends && !slices.ContainsFunc(s.serving(), func(d *simnode) bool { return !hears(d) }) {
					last.past, s.resumed = true, time.Now()
					last.station.resume()
				}
			})
		}, func() {
			if last != nil {
				s.finish(last)
			}
		}
}

// finish ends a process that no longer belongs to a node.
func (s *simulation) finish(l *life) {
	l.station.close(false)
	gone, cancel := context.WithCancel(context.Background())
	cancel()
	s.nodes[0].end(l, gone)
}

// spared tells if a lying agent tells the truth about an endpoint. It does so for one other region, because otherwise
// it would count as cut off. It also lies about its own region: if there are three agents, directors believe the other
// two.
func (s *simulation) spared(n *simnode, e *simEndpoint) bool {
	first := 0
	if n.place == first {
		first = 1
	}
	return e.region == first && !n.forges
}

// rogue starts a member that has the gossip key, claims to be a director, and gives an order. It may do so if no
// directors are listed.
func (s *simulation) rogue(region int, as *simnode) (do, undo func()) {
	r := s.regions[region]
	n := &simnode{sim: s, name: fmt.Sprint("rogue-", as.name), place: region, ip: fmt.Sprintf("10.0.1.%d", as.index), disk: new(memoryDisk), forges: true, key: s.world.keys[r.name]}
	s.forgers = append(s.forgers, n)
	if !s.listed {
		return func() {}, nil
	}
	return func() {
		n.start()
		s.after(time.Second, func() {
			if n.life == nil {
				return
			}
			ctx, cancel := context.WithTimeout(context.Background(), time.Second)
			defer cancel()
			if err := n.life.mesh.Give(ctx, health.Order{Region: r.name, Kind: health.PinDown, Reason: "forged"}); err != nil {
				s.violated("a rogue gives its order", "%v", err)
			}
		})
	}, func() { n.kill(false) }
}

// forger starts a member with the gossip key and one region's key. It reports for another region, under the name of
// that region's agent or its own. If regions are not bound to keys, this is allowed, so there is no forger.
func (s *simulation) forger(region int, as *simnode) (do, undo func()) {
	r := s.regions[region]
	other := s.regions[(region+1)%len(s.regions)]
	n := &simnode{
		sim: s, name: fmt.Sprint("forger-", as.name), region: r.name, place: region, ip: fmt.Sprintf("10.0.1.%d", as.index), disk: new(memoryDisk),
		lies: 1, forges: true, key: s.world.keys[other.name],
	}
	if as.index%2 == 0 {
		n.name = as.name
	}
	s.forgers = append(s.forgers, n)
	if !s.signed {
		return func() {}, nil
	}
	return n.start, func() { n.kill(false) }
}
