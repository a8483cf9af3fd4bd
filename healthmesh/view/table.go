package view

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// The bounds of the table.
const (
	RegionShare  = 2              // one region has at most half of the reports and of the agents, so that it cannot block others
	evictedParts = 256            // parts that a region loses at once if the table is full: it takes time to find it
	maxTold      = 256            // parts of one region in a push/pull: 290 KB, which a long way with lost packets carries within memberlist's 5 s
	forgetAfter  = 1 * time.Hour  // a silent agent's report is dropped after this time; its number and the state of its region stay
	ageError     = time.Second    // honest nodes differ by less on the age of a report
	fullFor      = time.Second    // how long further agents of a region are refused at once if there was no room: it takes time to find out
	NumberAge    = 24 * time.Hour // and the number of an agent that is silent for so long is dropped when there are maxAgents
)

// A Table holds the newest report of every agent. Owned by the mesh's goroutine.
type Table struct {
	agents map[AgentKey]*KnownAgent
	past   pastNumbers          // of agents that now have another key, or whose key is no longer listed
	full   map[string]time.Time // when there was no room for an agent of a region; only regions of the plan
	parts  int                  // in all agents
	lease  time.Duration        // that a report is fresh for
}

// An AgentKey tells agents apart. An agent of another region with the same name is another agent. So the key of one region
// does not help against another's agent.
type AgentKey struct{ Region, Name string }

// An KnownAgent is what the table holds of one agent.
type KnownAgent struct {
	AgentKey
	Signer  wire.KeyID // the key that signs its reports; numbers are compared among reports of one key
	Number  wire.Numbering
	elapsed uint64                     // of its life, in the newest report
	parts   []*wire.Part               // by report.Part, as many as the newest report has; nil for parts that are missing; empty after forget
	planned []planned                  // of parts
	earlier map[health.EndpointID]vote // its last result on each endpoint in earlier lives: see lateVotes
	At      time.Time                  // when the newest report came; when this node began for one remembered from disk
	again   bool                       // this node had the newest report before, and had forgotten it
}

func NewTable(lease time.Duration) *Table {
	return &Table{agents: make(map[AgentKey]*KnownAgent), past: make(pastNumbers), full: make(map[string]time.Time), lease: lease}
}

// left says whether the agent said that it leaves.
func (a *KnownAgent) left() bool {
	p := a.lastPart()
	return p != nil && p.Leaving
}

// DropUnlisted forgets agents if the plan does not list the key that signed their reports, and returns their regions. Their numbers stay, with the key: it may be listed again.
func (t *Table) DropUnlisted(plan *Plan) (regions map[string]bool) {
	regions = make(map[string]bool)
	for key, a := range t.agents {
		was, valid := *a, plan.listsSigner(a.Region, a.Signer)
		if len(a.parts) > 0 { // their signatures may not have counted before
			valid = !slices.ContainsFunc(a.parts, func(p *wire.Part) bool { return p != nil && !plan.VerifyReport(p) })
			a.Signer = plan.SignerOf(a.Region, a.lastPart().Signature)
		}
		if !valid {
			t.past.add(&was)
			t.drop(a)
			delete(t.agents, key)
			regions[a.Region] = true
		}
	}
	return regions
}

// drop forgets what an agent said, but not its number: an old report that comes again is still old.
func (t *Table) drop(a *KnownAgent) {
	t.parts -= len(a.parts)
	a.parts, a.planned, a.earlier = nil, nil, nil
}

// hasRoom says whether more parts of a fit, and makes room for a number that is not there yet.
func (t *Table) hasRoom(a *KnownAgent, more int, now time.Time) bool {
	held := t.agents[a.AgentKey] != nil
	if held && more <= 0 {
		return true
	}
	agents, parts := 0, max(more, 0)
	for _, o := range t.agents {
		if o.Region == a.Region {
			agents, parts = agents+1, parts+len(o.parts)
		}
	}
	switch {
	case parts > wire.MaxReports/RegionShare || more > 0 && !t.makeRoom(parts, more):
		return false
	case held:
		return true
	case agents >= wire.MaxAgents/RegionShare:
		return t.evict(now, a.Region)
	}
	return len(t.agents) < wire.MaxAgents || t.evict(now, "")
}

// makeRoom makes room for more parts of a region that will have so many. If the table is full, the region with the most parts loses some, unless it has no
// more than this one.
func (t *Table) makeRoom(parts, more int) bool {
	for t.parts+more > wire.MaxReports {
		regions, most := make(map[string]int), ""
		for _, a := range t.agents {
			if regions[a.Region] += len(a.parts); regions[a.Region] > regions[most] {
				most = a.Region
			}
		}
		if regions[most] <= parts {
			return false
		}
		for _, a := range t.agents {
			if a.Region == most && len(a.parts) > 0 && t.parts+more > wire.MaxReports-evictedParts {
				t.drop(a)
			}
		}
	}
	return true
}

// evict makes room for another agent's number, if there is one that can go. If region is "", it is one of the region with the most agents: a thief of its key can invent them.
func (t *Table) evict(now time.Time, region string) bool {
	agents := make(map[string]int) // by region
	for key := range t.agents {
		agents[key.Region]++
	}
	var oldest *KnownAgent
	for _, a := range t.agents {
		isFull := region == "" && agents[a.Region] >= wire.MaxAgents/RegionShare
		if len(a.parts) > 0 || region != "" && a.Region != region || !isFull && now.Sub(a.At) <= NumberAge {
			continue
		}
		if oldest == nil || cmp.Or(cmp.Compare(agents[a.Region], agents[oldest.Region]), oldest.At.Compare(a.At)) > 0 {
			oldest = a
		}
	}
	if oldest != nil {
		delete(t.agents, oldest.AgentKey)
	}
	return oldest != nil
}

// Forget drops what agents said that were silent for long.
func (t *Table) Forget(now time.Time) {
	for _, a := range t.agents {
		if len(a.parts) > 0 && now.Sub(a.At) > forgetAfter {
			t.drop(a)
		}
	}
}

// lastPart is the part of the agent that came last, nil if none is held.
func (a *KnownAgent) lastPart() *wire.Part {
	var last *wire.Part
	for _, p := range a.parts {
		if p != nil && (last == nil || p.At.After(last.At) || p.At.Equal(last.At) && p.After(last.Numbering)) {
			last = p
		}
	}
	return last
}

// Agent returns what the table has of an agent, without its reports; the zero agent if it has nothing.
func (t *Table) Agent(key AgentKey) KnownAgent {
	a := t.agents[key]
	if a == nil {
		return KnownAgent{}
	}
	return KnownAgent{AgentKey: key, Signer: a.Signer, Number: a.Number, At: a.At}
}

// AgentKeys lists all agents in the table, in no order.
func (t *Table) AgentKeys() []AgentKey { return slices.Collect(maps.Keys(t.agents)) }

// HasAgent says whether the table has a report since then, of an agent that has not left.
func (t *Table) HasAgent(key AgentKey, since time.Time) bool {
	a := t.agents[key]
	if a == nil || a.At.Before(since) {
		return false
	}
	p := a.lastPart()
	return p != nil && !p.Leaving
}

// HasPartBefore says whether the table has a part of an agent's report from before a time.
func (t *Table) HasPartBefore(key AgentKey, before time.Time) bool {
	a := t.agents[key]
	return a != nil && slices.ContainsFunc(a.parts, func(p *wire.Part) bool { return p != nil && p.At.Before(before) })
}

// newestReport is when the last report of any agent came, and the last one of an agent that has not left. They are zero if none came.
func (t *Table) newestReport() (any, staying time.Time) {
	for _, a := range t.agents {
		p := a.lastPart()
		if p == nil {
			continue
		}
		any = latest(any, a.At)
		if !p.Leaving {
			staying = latest(staying, a.At)
		}
	}
	return any, staying
}

// byRegion groups the agents that said something, by name within a region.
func (t *Table) byRegion() map[string][]*KnownAgent {
	regions := make(map[string][]*KnownAgent)
	for _, a := range t.agents {
		if len(a.parts) > 0 {
			regions[a.Region] = append(regions[a.Region], a)
		}
	}
	for _, agents := range regions {
		slices.SortFunc(agents, func(a, b *KnownAgent) int { return cmp.Compare(a.Name, b.Name) })
	}
	return regions
}

// Parts lists the parts of all agents, for push/pull. If a region has more than maxTold, the list has some of them, and other ones each time.
func (t *Table) Parts() []*wire.Part {
	list := make([]*wire.Part, 0, t.parts)
	told := make(map[string]int)
	for _, a := range t.agents { // in random order
		for _, p := range a.parts {
			if p != nil && told[a.Region] < maxTold {
				list = append(list, p)
				told[a.Region]++
			}
		}
	}
	return list
}

// planned are a part's endpoints as a plan has them, nil for those that it does not have. They are kept, since a part is evaluated up to 50 times
// before the next one comes.
type planned struct {
	part      *wire.Part
	plan      *Plan
	endpoints []*PlanEndpoint
}

// endpointsOf returns the endpoints of the part with a number.
func (a *KnownAgent) endpointsOf(n int, plan *Plan) []*PlanEndpoint {
	c := &a.planned[n]
	if p := a.parts[n]; c.part != p || c.plan != plan {
		*c = planned{p, plan, make([]*PlanEndpoint, len(p.Endpoints))}
		for i, e := range p.Endpoints {
			c.endpoints[i] = plan.endpoints[e.ID]
		}
	}
	return c.endpoints
}
