package view

import (
	"maps"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A States is what a director concludes from reports, and what its next conclusion builds on.
type States struct {
	Regions   map[string]*Region // immutable, without orders
	Start     time.Time          // when this node began to listen
	Listening time.Time          // the last time at which this node heard no agent, or woke up after a pause; zero if never
	Isolated  bool               // it hears no agent now
	Lonely    time.Time          // since when it hears one region only, though it knew many; zero if it hears others, too
}

const (
	// firstReport is how long a director can run without any report. After that, it is probably cut off.
	firstReport = 30 * time.Second
	// manySilent is how many regions must fall silent together to look like a restart of all agents, and not like so many failures.
	manySilent = 3
	// lonelyTime is how long the only region that is heard then decides nothing about the others. Otherwise, a thief of one region's key could take all
	// others out of the answers while an operator restarts all agents.
	lonelyTime = time.Minute
)

// WithoutClaims returns the states with doubts on what agents of some regions said of failures: when they began, and the load of then. The regions also keep their clients. The next
// reports repeat what is true. A thief of a region's key may have said the rest, and his key is not listed any more.
func (s States) WithoutClaims(regions map[string]bool) States {
	s.Regions = maps.Clone(s.Regions)
	for name := range regions {
		if was := s.Regions[name]; was != nil {
			r := *was
			r.Overflow, r.Expected = 0, 0
			r.Endpoints = maps.Clone(was.Endpoints)
			for id, e := range r.Endpoints {
				e.doubted = true
				r.Endpoints[id] = e
			}
			s.Regions[name] = &r
		}
	}
	return s
}

// MergeReports concludes what regions and endpoints are, from the reports in the table and what was concluded before. It is pure.
//
// If a region's own agents have no result, an endpoint stays what it was for a lease. So an agent can restart without any effect. After that,
// other regions decide (see decide). So a silent region does not count as failed.
//
// A node that hears no agent at all is probably cut off, and keeps what it knows. It does so after half a lease. Otherwise the region whose
// last report is the oldest would fall silent before the others. When the node hears agents again, each region gets a new lease.
//
// The last agent that a node hears can leave. Then the node keeps what it knows at once, because nobody is left who could tell more.
//
// If only one of many regions is heard, the node keeps what it knows of the others for lonelyTime.
func MergeReports(t *Table, base States, plan *Plan, lease time.Duration, now time.Time) States {
	heard, staying := t.newestReport()
	if silence := now.Sub(latest(heard, base.Start)); silence >= lease/2 {
		base.Listening, base.Isolated = now, silence >= lease && len(base.Regions) > 0 || silence >= firstReport && plan.hasChecks()
		return base
	}
	if now.Sub(latest(staying, base.Start)) >= lease/2 {
		return base
	}
	next := States{Regions: make(map[string]*Region, len(plan.regions)), Start: base.Start, Listening: base.Listening}
	byRegion := t.byRegion()
	only := onlyRegion(byRegion, base, plan, now.Add(-lease/2))
	if only != "" {
		if next.Lonely = base.Lonely; next.Lonely.IsZero() {
			next.Lonely = now
		}
		if now.Sub(next.Lonely) < lonelyTime {
			next.Listening = now
		} else {
			only = ""
		}
	}
	c := merger{plan: plan, byRegion: byRegion, poll: countVotes(byRegion, plan, lease, now), lease: lease, now: now, listening: latest(next.Start, next.Listening), clock: base.clock()}
	for name := range plan.regions {
		if r := base.Regions[name]; len(byRegion[name]) > 0 || r != nil && r.LastReport != 0 && !r.AgentsLeft {
			c.expected = append(c.expected, name)
		}
	}
	for name := range plan.regions {
		if r := base.Regions[name]; only != "" && name != only && r != nil {
			next.Regions[name] = r
			continue
		}
		if r := c.region(name, byRegion[name], base.Regions[name]); r != nil {
			next.Regions[name] = r
		}
	}
	return next
}

// clock returns the latest time that reports of two regions have reached. The thief of one region's key can set the clock of this region to any time, but not this one.
func (s States) clock() (second health.Stamp) {
	var first health.Stamp
	for _, r := range s.Regions {
		first, second = max(first, r.LastReport), max(second, min(first, r.LastReport))
	}
	return second
}

// onlyRegion returns the only region with a report since then, if manySilent others were heard before. Otherwise it returns "".
func onlyRegion(byRegion map[string][]*KnownAgent, base States, plan *Plan, since time.Time) (only string) {
	silent := 0
	for name := range plan.regions {
		switch r := base.Regions[name]; {
		case slices.ContainsFunc(byRegion[name], func(a *KnownAgent) bool { p := a.lastPart(); return !p.Leaving && p.At.After(since) }):
			if only != "" {
				return ""
			}
			only = name
		case r != nil && r.LastReport != 0:
			silent++
		}
	}
	if silent < manySilent {
		return ""
	}
	return only
}

// A merger is one run of MergeReports.
type merger struct {
	plan      *Plan
	byRegion  map[string][]*KnownAgent
	poll      ballot
	late      []votes // by PlanEndpoint.index; nil until an endpoint needs them
	lease     time.Duration
	now       time.Time
	listening time.Time    // since when this node can hear agents
	expected  []string     // regions that report, or did so before this node started
	clock     health.Stamp // see States.clock
}

// region concludes what one region is. It returns nil if nothing was ever known of the region. agents are the region's agents in the table.
func (c *merger) region(name string, agents []*KnownAgent, before *Region) *Region {
	r := &Region{}
	if before != nil {
		*r = *before
	}
	r.name = name
	r.Agents = nil
	var fresh []*KnownAgent
	if slices.ContainsFunc(agents, func(a *KnownAgent) bool { return c.now.Sub(a.lastPart().At) < c.lease }) {
		r.LastReport = 0 // the table knows better: an agent whose key is no longer listed may have claimed a time in the future
	}
	for _, a := range agents {
		p := a.lastPart()
		r.Heard = latest(r.Heard, p.At)
		if word := p.Stamp(p.Elapsed); word >= r.LastReport {
			r.LastReport, r.AgentsLeft = word, p.Leaving
		}
		if !p.Leaving && c.now.Sub(p.At) < c.lease {
			fresh = append(fresh, a)
			r.Agents = append(r.Agents, a.Name)
		}
	}
	r.Silent = len(fresh) == 0 && c.now.Sub(latest(r.Heard, c.listening)) >= c.lease
	switch {
	case len(fresh) > 0:
		r.OutOfDate = false
		c.setAmounts(r, fresh)
	case r.Silent:
		r.Load, r.HasLoad, r.LoadStale, r.Free, r.Expected, r.Failing = 0, false, false, 0, 0, ""
	}
	if r.overflowed.IsZero() {
		r.overflowed = c.now // from disk, or new
	} else if c.now.Sub(r.overflowed) >= OverflowKept {
		r.Overflow = 0
	}
	r.Endpoints = c.endpoints(r, before)
	r.OutOfDate = r.OutOfDate && !r.Silent
	if before == nil && r.Heard.IsZero() && !slices.ContainsFunc(slices.Collect(maps.Values(r.Endpoints)), Endpoint.known) {
		return nil
	}
	if before != nil && maps.Equal(r.Endpoints, before.Endpoints) {
		r.Endpoints = before.Endpoints // immutable, so that all views share one copy
	}
	return r
}

// endpoints decides on each endpoint of a region.
func (c *merger) endpoints(r, before *Region) map[health.EndpointID]Endpoint {
	planned := c.plan.byRegion[r.name]
	all := make(map[health.EndpointID]Endpoint, len(planned))
	hasNewAgent := c.hasNewAgent(r) // once for all endpoints: a thief of the region's key can invent thousands of agents
	for _, t := range planned {
		was := Endpoint{}
		if before != nil {
			was = before.Endpoints[t.ID]
		}
		e := c.endpoint(t, r, was)
		if isOut := func(s health.State) bool { return s.Fails() || s == health.Doubtful }; isOut(e.State) {
			if e.NotBefore = was.NotBefore; was.doubted {
				e.NotBefore = 0
			}
			if before != nil && !isOut(was.State) {
				e.NotBefore = max(before.LastReport, c.clock).AMinuteBefore()
			}
			e.Since = max(e.Since, e.NotBefore)
		}
		switch {
		case e.State.Fails() && was.State.Fails() && !was.doubted && was.Since != 0 && was.Since < e.Since:
			// The failure goes on: its agent restarted, or others report it now. The guard decides once for each failure.
			e.Since, e.At = was.Since, was.At
			if e.LoadAtFailure = min(e.LoadAtFailure, was.LoadAtFailure); hasNewAgent {
				e.LoadAtFailure = was.LoadAtFailure
			}
		case e.State == was.State && e.Since == was.Since && !was.At.IsZero():
			e.At = was.At // one instant, not another with each report
		}
		all[t.ID] = e
	}
	if len(r.Agents) == 0 {
		copyStateOfOtherEndpoints(all, planned)
	}
	return all
}

// hasNewAgent says whether an agent of a region has just started.
func (c *merger) hasNewAgent(r *Region) bool {
	return slices.ContainsFunc(c.byRegion[r.name], func(a *KnownAgent) bool {
		_, heard := slices.BinarySearch(r.Agents, a.Name)
		return heard && a.lastPart().Elapsed < uint64(LoadsKnownAfter.Milliseconds())
	})
}

func latest(a, b time.Time) time.Time {
	if a.Before(b) {
		return b
	}
	return a
}
