package view

import (
	"cmp"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// A vote is what one agent reports of an endpoint. Once votes are merged by region, it stands for its region.
type vote struct {
	p *wire.Part
	e *wire.ReportedEndpoint
}

// votes are what several agents or regions report of one endpoint.
type votes []vote

// at converts a time of the agent's life to this node's monotonic clock. The result is late by the time that the report travelled.
func (v vote) at(elapsed uint64) time.Time {
	return v.p.At.Add(-time.Duration(v.p.Elapsed-elapsed) * time.Millisecond)
}

func (v vote) since() health.Stamp { return v.p.Stamp(v.e.Since) }

// endpoint is the endpoint as the vote has it.
func (v vote) endpoint() Endpoint {
	return Endpoint{State: v.e.State, Reason: v.e.Reason.String(), Since: v.since(), At: v.at(v.e.Since), LoadAtFailure: v.e.LoadAtFailure}
}

// before orders votes by the time at which their state began. Directors with the same reports get the same order.
func (v vote) before(o vote) bool {
	return cmp.Or(cmp.Compare(v.since(), o.since()), cmp.Compare(v.p.Region, o.p.Region), cmp.Compare(v.p.Agent, o.p.Agent)) < 0
}

func (vs votes) count(s health.State) (n int) {
	for i := range vs {
		if vs[i].e.State == s {
			n++
		}
	}
	return n
}

func (vs votes) failing() int { return vs.count(health.Down) + vs.count(health.Unreachable) }

// haveResult says whether any vote is more than Unknown.
func (vs votes) haveResult() bool { return vs.count(health.Up)+vs.failing() > 0 }

// first returns the earliest vote for a state. There must be one.
func (vs votes) first(s health.State) (first vote) {
	for _, v := range vs {
		if v.e.State == s && (first.e == nil || v.before(first)) {
			first = v
		}
	}
	return first
}

// failure returns the vote that stands for all votes for a failure. Its state is Unreachable only if no vote has a connection.
func (vs votes) failure() (worst vote) {
	for _, v := range vs {
		if v.e.State.Fails() && (worst.e == nil || v.outweighs(worst)) {
			worst = v
		}
	}
	if worst.e.State == health.Unreachable && vs.count(health.Up) > 0 {
		connected := *worst.e
		connected.State = health.Down
		worst.e = &connected
	}
	merged := *worst.e
	merged.LoadAtFailure = vs.loadAtFailure()
	worst.e = &merged
	return worst
}

// loadAtFailure returns the median of Endpoint.LoadAtFailure in the votes for a failure, so that one agent cannot invent it.
func (vs votes) loadAtFailure() uint16 {
	var all []float64
	for _, v := range vs {
		if v.e.State.Fails() {
			all = append(all, float64(v.e.LoadAtFailure))
		}
	}
	return uint16(median(all))
}

// middle returns the vote for a failure, or for a success, that began neither first nor last, so that one agent cannot date it. There must be one.
func (vs votes) middle(fails bool) vote {
	var same votes
	for _, v := range vs {
		if v.e.State.Fails() == fails {
			same = append(same, v)
		}
	}
	slices.SortFunc(same, func(a, b vote) int {
		if a.before(b) {
			return -1
		}
		return 1
	})
	return same[len(same)/2] // of two the later one: a failure keeps its earliest time, and an early success would end a slow start
}

// outweighs says which of two failures stands for both: the one with a connection, else the more certain kind, else the earlier one.
func (v vote) outweighs(o vote) bool {
	if d := cmp.Or(cmp.Compare(v.e.State, o.e.State), cmp.Compare(o.e.Reason.Kind(), v.e.Reason.Kind())); d != 0 {
		return d < 0
	}
	return v.before(o)
}

// regionsThatAgree names the regions that agree with a vote on whether the endpoint works.
func (vs votes) regionsThatAgree(with vote) string {
	var names []string
	for _, v := range vs {
		if v.e.State.Fails() == with.e.State.Fails() {
			names = append(names, v.p.Region)
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// oneOfEach reduces the votes to one for each region, the vote of most of its agents. A region whose agents are split evenly has no vote. The
// votes must be grouped by region. oneOfEach overwrites them.
func (vs votes) oneOfEach() votes {
	all := vs[:0]
	for len(vs) > 0 {
		n := 1
		for n < len(vs) && vs[n].p.Region == vs[0].p.Region {
			n++
		}
		region := vs[:n]
		vs = vs[n:]
		switch up, failing := region.count(health.Up), region.failing(); {
		case up > failing:
			all = append(all, region.first(health.Up))
		case failing > up:
			all = append(all, region.failure())
		}
	}
	return all
}

// withRegionsOf adds the votes of regions that have none yet.
func (vs votes) withRegionsOf(more votes) votes {
	all := slices.Clone(vs)
	for _, v := range more {
		if !slices.ContainsFunc(vs, func(o vote) bool { return o.p.Region == v.p.Region }) {
			all = append(all, v)
		}
	}
	return all
}

// A ballot is the votes on all endpoints, by PlanEndpoint.index.
type ballot struct {
	own      []votes // of agents of the endpoint's region
	others   []votes // of agents that check other regions, and that get a connection to other regions
	isolated []votes // of agents that may be cut off themselves: they get no connection to other regions in the endpoint's family, or had none when it failed
	awaited  []bool  // one region alone voted, and others that could vote fell silent a moment ago
	several  []bool  // three or more regions could vote
	results  []int   // how many other regions have a result
}

// usualAgents is how many agents of a region have room in a ballot from the start. More of them cost an allocation.
const usualAgents = 16

// newBallot makes room for a vote of each of a region's agents, and of each witness.
func newBallot(byRegion map[string][]*KnownAgent, plan *Plan) ballot {
	n := len(plan.Endpoints)
	p := ballot{make([]votes, n), make([]votes, n), make([]votes, n), make([]bool, n), make([]bool, n), make([]int, n)}
	others := make(votes, n*plan.Witnesses)
	for region, endpoints := range plan.byRegion {
		agents := min(len(byRegion[region]), usualAgents)
		own := make(votes, len(endpoints)*agents)
		for i, t := range endpoints {
			p.own[t.index] = own[i*agents : i*agents : (i+1)*agents]
			p.others[t.index] = others[t.index*plan.Witnesses : t.index*plan.Witnesses : (t.index+1)*plan.Witnesses]
		}
	}
	return p
}

// countVotes collects the votes of fresh reports. A report is fresh for the lease.
func countVotes(byRegion map[string][]*KnownAgent, plan *Plan, lease time.Duration, now time.Time) ballot {
	p := newBallot(byRegion, plan)
	last := make([]string, len(plan.Endpoints)) // the last region that counts in results
	for _, agents := range byRegion {           // region by region, as oneOfEach wants it
		for _, a := range agents {
			if a.lastPart().Leaving {
				continue
			}
			reached := a.reachedFamilies(plan, lease, now)
			for t, v := range a.votes(plan, lease, now) {
				if t.Region != a.Region && last[t.index] != a.Region {
					last[t.index] = a.Region
					p.results[t.index]++
				}
				switch c, connected := reached[t.family()]; {
				case t.Region == a.Region:
					p.own[t.index] = append(p.own[t.index], v)
				case connected && (v.e.State != health.Unreachable || c.proves(t, v)):
					p.others[t.index] = append(p.others[t.index], v)
				case len(reached) == 0 || !a.neverReached(v.e):
					p.isolated[t.index] = append(p.isolated[t.index], v)
				}
				// Otherwise the agent has no vote: it probably has no network of this family.
			}
		}
	}
	heard := regionsWith(byRegion, func(p *wire.Part) bool { return !p.Leaving && now.Sub(p.At) < lease })
	lately := regionsWith(byRegion, func(p *wire.Part) bool { return now.Sub(p.At) < lonelyTime })
	for _, t := range plan.Endpoints {
		i := t.index
		p.others[i], p.isolated[i] = p.others[i].oneOfEach(), p.isolated[i].oneOfEach()
		all := p.others[i]
		if len(all) == 0 {
			all = p.isolated[i]
		}
		p.several[i] = plan.couldVote(lately, t.Region) > 2
		if len(all) != 1 || !p.several[i] {
			continue
		}
		switch fails, withIsolated := all[0].e.State.Fails(), all.withRegionsOf(p.isolated[i]); {
		case fails && len(withIsolated) > 1:
			// Agents that may be cut off find the same. Together, the votes count as much as theirs.
			p.others[i], p.isolated[i] = nil, withIsolated
		case fails || t.addr.IsPrivate():
			// One region alone takes nothing out. The others cannot reach the endpoint, or do not know it yet, or their agents restart.
			p.others[i], p.isolated[i], p.awaited[i] = nil, nil, plan.couldVote(heard, t.Region) <= 2
		}
	}
	return p
}

// regionsWith returns the regions with an agent whose last report fits.
func regionsWith(byRegion map[string][]*KnownAgent, fits func(*wire.Part) bool) (regions []string) {
	for region, agents := range byRegion {
		if slices.ContainsFunc(agents, func(a *KnownAgent) bool { return fits(a.lastPart()) }) {
			regions = append(regions, region)
		}
	}
	return regions
}

// couldVote returns how many of some regions may check endpoints of a region.
func (p *Plan) couldVote(regions []string, region string) (n int) {
	for _, r := range regions {
		if n == p.Witnesses {
			break
		}
		if r != region && (p.HasKeys(r) || !p.HasKeys(region)) {
			n++
		}
	}
	return n
}

// mayVote says whether a result on an endpoint of another region counts. On a region with keys, only regions with keys vote: anybody could speak for
// the others. An agent that never reached a private address has no vote on it, because the address is probably private to its region.
func (p *Plan) mayVote(region string, t *PlanEndpoint, e *wire.ReportedEndpoint) bool {
	switch {
	case e.State == health.Unknown, !t.Remote, p.Witnesses == 0:
		return false
	case p.HasKeys(t.Region) && !p.HasKeys(region):
		return false
	}
	return !(t.addr.IsPrivate() && neverReached(e))
}

// votes are an agent's fresh results, of its own region and of others.
func (a *KnownAgent) votes(plan *Plan, lease time.Duration, now time.Time) iter.Seq2[*PlanEndpoint, vote] {
	return func(yield func(*PlanEndpoint, vote) bool) {
		for n, p := range a.parts {
			if p == nil || now.Sub(p.At) >= lease {
				continue
			}
			for i, t := range a.endpointsOf(n, plan) {
				if e := &p.Endpoints[i]; t != nil && (t.Region == a.Region || plan.mayVote(a.Region, t, e)) && !yield(t, vote{p, e}) {
					return
				}
			}
		}
	}
}

// A connection says when an agent had connections to other regions, in milliseconds of its life.
type connection struct {
	since uint64 // the earliest time from which on it reaches an endpoint all the time
	last  uint64
}

// recheck is how long an agent that was cut off needs until it has checked all endpoints again.
const recheck = health.WitnessTimeout + 2*time.Second

// proves says whether a vote for no connection is about the endpoint, and not about the agent's own network. The agent must have reached another endpoint
// after this one failed. If it was cut off when this one failed, it must also have had the time to check it again.
func (c connection) proves(t *PlanEndpoint, v vote) bool {
	return c.last >= failedBy(t, v.e) && (c.since <= v.e.Since || v.p.Elapsed-c.since >= uint64(recheck.Milliseconds()))
}

// reachedFamilies returns the address families in which an agent gets a connection to endpoints of other regions.
func (a *KnownAgent) reachedFamilies(plan *Plan, lease time.Duration, now time.Time) map[int]connection {
	reached := make(map[int]connection, families)
	for t, v := range a.votes(plan, lease, now) {
		if t.Region == a.Region || v.e.State == health.Unreachable {
			continue
		}
		last := v.e.Good
		if v.e.State == health.Down { // each check that fails so has a connection
			last = v.p.Elapsed
		}
		c, known := reached[t.family()]
		if !known || v.e.Since < c.since {
			c.since = v.e.Since
		}
		c.last = max(c.last, last)
		reached[t.family()] = c
	}
	return reached
}

// failedBy returns a time at which the connection had already failed. A timeout is reported later than that.
func failedBy(t *PlanEndpoint, e *wire.ReportedEndpoint) uint64 {
	if e.Reason.Code == health.ReasonTimeout {
		return e.Since - min(e.Since, uint64(cmp.Or(t.Falling, health.WitnessTimeout).Milliseconds()))
	}
	return e.Since
}
