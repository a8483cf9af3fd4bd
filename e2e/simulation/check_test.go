package simulation

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
)

// The promises of a mesh, in virtual time.
const (
	lossExcuses     = 0.25                    // if a storm loses more packets than this, silence is allowed
	unheardWithin   = 7500 * time.Millisecond // from the death of an agent until no node can take its reports for fresh
	lateWithin      = 17 * time.Second        // from the death of an agent until its last votes count nowhere: 15 s, two beats
	earlierWithin   = 3 * time.Minute         // the same if the agent runs again, and has no new result yet
	overruledWithin = 8 * time.Second         // from an agent's wrong failure until other regions overrule it
	dutyWithin      = 30 * time.Second        // from the death of an agent until another one in its region has taken over its checks of other regions
	heldWithin      = time.Second             // from an order until all directors have it, if no packet is lost
	heldAnyway      = 6 * time.Second         // the same if packets are lost: after another push/pull
	savedWithin     = time.Second             // from a jump of the wall clock until a node has saved the ages of its orders with the new time
	endsWithin      = time.Second             // an order may last longer by this much, because of its ages on the way
	gap             = 1500 * time.Millisecond // nobody notices if a process is dead or a network is cut for at most this long
	gapAfter        = 3 * time.Second         // the least time between two such gaps
	inUseWithin     = 400 * time.Millisecond  // from a view to its snapshot: amounts wait for a token and a tick
	evidencePause   = time.Second             // between two checks of the same view's evidence: the possible states change with time
	agreeWithin     = 3 * time.Second         // after the last fault, from a change at one director until all have it
)

// serving returns the directors that answer queries.
func (s *simulation) serving() (all []*simnode) {
	for _, n := range s.nodes[:s.directors] {
		if n.runs() && n.life.keeper.Load() != nil {
			all = append(all, n)
		}
	}
	return all
}

// check checks all rules that must hold at every moment.
func (s *simulation) check() {
	s.noteKeyCuts()
	for _, d := range s.serving() {
		m := s.look(d)
		s.checkEvidence(d, m)
		s.checkCutOff(d, m)
		s.checkOrders(d, m.view)
		s.checkAnswers(d, m)
		s.checkQuiet(d, m)
	}
}

// A lookout is the last seen state of a director process.
type lookout struct {
	view      *view.View
	number    uint64
	checked   uint64 // number of the last view whose evidence was checked
	checkedAt time.Time
	known     map[health.EndpointID]bool // endpoints whose state was known at some time
	says      string                     // the view as text
	since     time.Time                  // since when the text is the same
	snapshot  *steer.Snapshot
	answers   []simAnswer
	text      string                     // the answers as text
	held      map[string]map[string]bool // regions that guards keep in the answers, by service and region
	guarded   struct {                   // the data from which held was computed
		snapshot *steer.Snapshot
		number   uint64
	}
}

func (s *simulation) look(d *simnode) *lookout {
	m := s.seen[d.life]
	if m == nil {
		m = &lookout{known: make(map[health.EndpointID]bool)}
		s.seen[d.life] = m
	}
	m.view = d.life.mesh.View()
	if m.view.Number != m.number || m.says == "" {
		m.number = m.view.Number
		if says := saying(m.view); says != m.says {
			m.says, m.since = says, time.Now()
		}
	}
	if snapshot := d.life.keeper.Load().Snapshot(); snapshot != m.snapshot {
		m.snapshot = snapshot
		var err error
		if m.answers, err = s.world.answersOf(snapshot); err != nil {
			s.violated("no answer is empty", "%s: %v", d.name, err)
		}
		m.text = fmt.Sprint(m.answers)
	}
	return m
}

// saying returns everything in a view that answers may depend on, as text.
func saying(v *view.View) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(v.Regions)) {
		r := v.Regions[name]
		fmt.Fprintf(&b, "%s capacity %v load %v %v", name, r.Capacity, r.Load, r.HasLoad)
		if r.Order != nil {
			fmt.Fprintf(&b, " %s %s %v %v", r.Order.Kind, r.Order.Reason, r.Drained, r.Order.At.UnixNano())
		}
		if r.Shed != nil {
			fmt.Fprintf(&b, " sheds %v", r.Shed.Share)
		}
		for _, id := range slices.Sorted(maps.Keys(r.Endpoints)) {
			e := r.Endpoints[id]
			fmt.Fprintf(&b, " %x=%v", uint16(id), e.State)
			if e.State.Fails() || e.State == health.Doubtful {
				fmt.Fprintf(&b, " since %d, busy %d", e.Since, e.LoadAtFailure)
			}
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// checkEvidence: a director's states of endpoints must match the possible results of agents.
func (s *simulation) checkEvidence(d *simnode, m *lookout) {
	if time.Now().Before(s.thaws) || !s.listens(d) || m.checked == m.number && time.Since(m.checkedAt) < evidencePause {
		return // the states are frozen, or the director hears no agent, or this view was checked a moment ago
	}
	m.checked, m.checkedAt = m.number, time.Now()
	for _, e := range s.endpoints {
		r := m.view.Regions[regionNames[e.region]]
		if r == nil {
			r = new(view.Region)
		}
		got := r.Endpoints[e.id]
		if !e.checked {
			s.checkUnchecked(d, e, r)
			continue
		}
		state := got.State
		if state != health.Unknown {
			m.known[e.id] = true
		} else if !m.known[e.id] {
			state = health.Doubtful // a director that lost its memory has never known the endpoint
		}
		if truth := s.evidenceOf(d, e); !truth.explains(state) {
			rule := "directors believe what agents find"
			if truth.only(health.Up) {
				rule = "an endpoint that works is not taken out"
			}
			s.violated(rule, "%s believes that %s in %s is %v (%s); possible: %v\n%s", d.name, e.addr, regionNames[e.region], got.State, got.Reason, truth, show(r))
		}
		if got.State.Fails() && got.Reason == "" {
			s.violated("an endpoint is down for a stated cause", "%s: %s in %s", d.name, e.addr, regionNames[e.region])
		}
	}
}

// checkUnchecked: an endpoint without checks is up as long as an agent of its region is heard. Otherwise it has the
// state of another endpoint in its region.
func (s *simulation) checkUnchecked(d *simnode, e *simEndpoint, r *view.Region) {
	got := r.Endpoints[e.id].State
	heard := slices.ContainsFunc(s.agentsOf(e.region), func(n *simnode) bool { return s.hears(d, n) == heard })
	like := slices.ContainsFunc(s.endpoints, func(o *simEndpoint) bool {
		return o.region == e.region && o.checked && r.Endpoints[o.id].State == got
	})
	if got != health.Up && (heard || !like) {
		s.violated("an endpoint without a check is as its region", "%s believes that %s in %s is %v\n%s", d.name, e.addr, regionNames[e.region], got, show(r))
	}
}

func show(r *view.Region) string {
	if r == nil {
		return "nothing"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "silent %v, held %v, heard %v ago, agents %v", r.Silent, r.OutOfDate, time.Since(r.Heard), r.Agents)
	for _, id := range slices.Sorted(maps.Keys(r.Endpoints)) {
		e := r.Endpoints[id]
		fmt.Fprintf(&b, ", %x %v (%s) for %v", uint16(id), e.State, e.Reason, time.Since(e.At).Round(time.Millisecond))
	}
	return b.String()
}

// agree: after the last fault, all directors have the same states and answers, except while a change travels to all of
// them. checkEvidence checks that these states are correct.
func (s *simulation) agree() {
	first, differ := (*simnode)(nil), ""
	for _, d := range s.serving() {
		if first == nil {
			first = d
			continue
		}
		a, b := s.look(first), s.look(d)
		if a.says != b.says {
			differ = fmt.Sprintf("%s believes\n%s%s believes\n%s", first.name, a.says, d.name, b.says)
		} else if a.text != b.text {
			differ = fmt.Sprintf("%s answers\n%s%s answers\n%s", first.name, a.text, d.name, b.text)
		}
	}
	switch {
	case differ == "":
		s.agreed = time.Now()
	case time.Since(s.agreed) > agreeWithin:
		s.violated("all directors agree in the end", "%s", differ)
	}
}
