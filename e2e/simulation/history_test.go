package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// The longest times until an agent reports a new result. Agents in the endpoint's region are near. A witness waits up
// to 4 s for each of two failures.
const (
	ownWithin     = 4 * time.Second
	witnessWithin = 12 * time.Second
	holdDown      = 5 * time.Second // for an endpoint that failed; doubled with each further failure
)

// A history has the current and earlier results of an agent's checks for one endpoint. The simulation's goroutine
// changes it and holds the network's mu.
type history struct {
	of     *simEndpoint
	now    finding
	since  time.Time
	before []past    // the newest last
	falls  int       // how often the endpoint started to fail
	lossy  time.Time // when a check last lost more packets than its timeout allows

	lostInARow int // attempts to connect
}

// A past is a result that was true until some time.
type past struct {
	state health.State
	until time.Time
}

// lose records how many packets a check has lost. After the second lost packet, it may fail with a timeout.
func (h *history) lose(packets int) {
	if packets > 1 {
		h.lossy = time.Now()
	}
}

// knock records if an attempt to connect lost a packet. A late check makes three more connections, and fails if all of them are lost.
func (h *history) knock(lost bool) {
	if h.lostInARow++; !lost {
		h.lostInARow = 0
	}
	if h.lostInARow >= 3 {
		h.lossy = time.Now()
	}
}

// see records the current result of a process.
func (h *history) see(f finding) {
	if h.now == f {
		return
	}
	now := time.Now()
	if h.now.state != f.state {
		h.before = append(h.before, past{h.now.state, now})
		if h.now.state == health.Up {
			h.falls++
		}
		h.before = append(h.before, past{health.Down, now}) // a check may be connected, and then run into its timeout
		h.since = now
	}
	h.now = f
}

// histories are the histories of an agent's process, by the endpoint's address.
type histories map[string]*history

// nextHistories returns the histories for a node's next process. Reports of the last process may still count.
func (s *simulation) nextHistories(last histories, place int) histories {
	all, now := make(histories), time.Now()
	for _, e := range s.endpoints {
		if e.checked {
			next := &history{of: e, since: now}
			if was := last[e.addr]; was != nil {
				next.now, next.before = was.now, slices.Clone(was.before)
				for state := range health.Doubtful {
					if was.said(e.region == place, 0).has(state) {
						next.before = append(next.before, past{state, now})
					}
				}
			}
			if next.now.state.Fails() {
				next.falls = 1
			}
			next.before = append(next.before, past{health.Unknown, now})
			all[e.addr] = next
		}
	}
	return all
}

// stateSet is a set of healthmesh.State. Unknown stands for no result.
type stateSet uint8

func setOf(all ...health.State) (s stateSet) {
	for _, state := range all {
		s |= 1 << state
	}
	return s
}

func (s stateSet) String() string {
	var names []string
	for state := range health.Doubtful + 1 {
		if s.has(state) {
			names = append(names, state.String())
		}
	}
	return strings.Join(names, "|")
}

func (s stateSet) has(state health.State) bool { return s&(1<<state) != 0 }

// said returns the states that an agent may report now, or may have reported recently.
func (h *history) said(own bool, last time.Duration) stateSet {
	within := witnessWithin
	if own {
		within = ownWithin
		if h.now.state == health.Up && h.falls > 0 {
			within += holdDown << min(h.falls-1, 6)
		}
	}
	all := setOf(h.now.state)
	if own && h.now.state == health.Up && h.falls > 0 && time.Since(h.since) < within+last {
		all |= setOf(health.Down) // flap damping may keep it down in any case
	}
	if time.Since(h.lossy) < within+last {
		all |= setOf(health.Unreachable, health.Down) // depending on whether it had a connection before
		within *= 2
	}
	for _, p := range h.before {
		if time.Since(p.until) < within+last {
			all |= setOf(p.state)
		}
	}
	return all
}

// observe updates all processes with the current state of the network. A stopped process does not notice changes.
func (s *simulation) observe() {
	for _, n := range slices.Concat(s.nodes, s.forgers) {
		if n.runs() {
			n.life.look()
		}
	}
	for _, l := range s.past {
		l.look()
	}
}

func (l *life) look() {
	s := l.node.sim
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	for _, history := range l.histories {
		history.see(s.finds(l, history.of))
	}
}
