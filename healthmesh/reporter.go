package healthmesh

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// The event loop reports the state of its own agent, and chooses the nodes that it sends the reports to.

const (
	maxDirect = 32 // directors that get reports and orders directly; the others get them by gossip

	// An agent still sends reports to a lost director for so long. A thief of the gossip key can tell all members again and again that the director
	// is dead.
	sendAnyway = 10 * time.Minute
)

// ownReports are the reports of this node's own agent.
type ownReports struct {
	status   *health.Status // what they say; nil before the first
	number   wire.Numbering // of the last one
	born     time.Time      // when the life of that number began
	ahead    uint64         // see wire.Report
	sent     time.Time      // when the last one went out
	left     bool           // the last report of all has gone out
	conflict bool           // another agent reports under this one's name
	relief   relief
}

// A relief finds out if other regions get room for the clients of an endpoint that fails. It uses the highest load in each period of reliefTime, so a short pause
// of the clients does not count.
type relief struct {
	began time.Time                    // of this period
	most  map[health.EndpointID]uint16 // the highest LoadDuringFailure in this period
}

const reliefTime = time.Minute

// sendStatus sends this agent's state of its region, if there is one to send.
func (c *eventLoop) sendStatus(now time.Time) bool {
	if c.own.status == nil || c.own.left {
		return false
	}
	c.sendReport(*c.own.status, false, now)
	return true
}

// updateStatus makes s the content of this agent's reports. It says whether a change in it must be sent before the next beat.
func (c *eventLoop) updateStatus(s health.Status, now time.Time) (news bool) {
	before := health.Status{}
	if c.own.status != nil {
		before = *c.own.status
	}
	plan := c.plan.Load().OrEmpty()
	atFailure, duringFailure := c.reports.table.LoadAtFailure(plan, now), c.reports.table.LoadDuringFailure(plan, now)
	periodEnds := now.Sub(c.own.relief.began) >= reliefTime
	for id, e := range s.Endpoints {
		was := before.Endpoints[id]
		if e.At.IsZero() { // its state has no time: the time of the first report with this state counts
			e.At = now
			if was.State == e.State && !was.At.IsZero() {
				e.At = was.At
			}
		}
		switch {
		case e.State == health.Down && was.State != health.Down:
			e.LoadAtFailure = atFailure(id)
		case e.State.Fails() && now.Sub(c.own.born) < view.LoadsKnownAfter: // this agent has just started, and may not have all loads yet
			e.LoadAtFailure = max(was.LoadAtFailure, atFailure(id))
		case e.State.Fails() && was.LoadAtFailure > 0:
			most := max(c.own.relief.most[id], duringFailure(id))
			c.own.relief.most[id] = most
			if e.LoadAtFailure = was.LoadAtFailure; periodEnds && !e.At.After(c.own.relief.began) {
				e.LoadAtFailure = min(e.LoadAtFailure, most)
			}
		}
		news = news || e.State != was.State || e.Reason != was.Reason
		s.Endpoints[id] = e
	}
	if periodEnds {
		c.own.relief = relief{began: now, most: make(map[health.EndpointID]uint16)}
	}
	news = news || c.own.status == nil || len(s.Endpoints) != len(before.Endpoints) || s.Suppressed != before.Suppressed ||
		s.Capacity != before.Capacity || s.Load != before.Load || s.HasLoad != before.HasLoad || s.LoadStale != before.LoadStale || s.Free != before.Free || s.Overflow != before.Overflow || s.Expected != before.Expected
	c.saving.due = c.saving.due || s.Overflow != before.Overflow
	c.own.status = &s
	return news
}

// sendReport makes a report, applies it here, and sends it. Directors get it directly, so that they have it as soon as the network allows. Gossip
// carries it around broken links.
func (c *eventLoop) sendReport(s health.Status, leaving bool, now time.Time) (messages [][]byte) {
	c.own.number.Sequence++
	c.own.sent = now
	head := wire.Report{Agent: c.o.Name, Region: c.o.Region, Numbering: c.own.number, Ahead: c.own.ahead, Elapsed: uint64(now.Sub(c.own.born).Milliseconds()), Leaving: leaving}
	for _, r := range wire.SplitReport(head, s, c.own.born) {
		p := c.signed(r, now)
		c.gossip.queueReport(p, c.reports.table.Apply(p, nil, now))
		m := wire.EncodeReport(p, now)
		c.toDirectors(m)
		messages = append(messages, m)
	}
	return messages
}

// signed is a report of this agent as it goes out.
func (c *eventLoop) signed(r wire.Report, now time.Time) *wire.Part {
	body := r.Encode(make([]byte, 0, wire.MaxReport))
	raw := c.o.Identity.Sign(wire.ContextReport, body)
	p := &wire.Part{Report: r, Raw: raw, Body: raw[:len(body)], Signature: raw[len(body):], At: now}
	p.Signer = c.signer()
	return p
}

// ahead returns how far an incarnation is ahead of the clock, in milliseconds.
func ahead(incarnation uint64, wall time.Time) uint64 {
	return uint64(max(int64(incarnation)-wall.UnixMilli(), 0))
}

// leave makes the last report and returns its message, nil if there is nothing to say. It has the last results, since they can count until another agent
// takes over: see lateVotes in the package view.
func (c *eventLoop) leave() []byte {
	if c.own.status == nil || c.own.left {
		return nil
	}
	c.own.left = true
	return c.sendReport(*c.own.status, true, time.Now())[0]
}

// signer is the key that this agent's reports are signed with, as others see it.
func (c *eventLoop) signer() wire.KeyID {
	if plan := c.plan.Load(); plan != nil && plan.HasKeys(c.o.Region) && c.o.Identity != nil {
		return c.o.Identity.KeyID()
	}
	return wire.KeyID{}
}

// takeOverName gives this agent a new incarnation, if the table has a later one of an earlier process. This happens if the agent lost its state folder
// and its clock went back. It waits until the other process is silent for a lease. If the other process reported when this one was older than a
// lease, the other one is newer: this process slept, for example. Then it must never take over, also if it does not hear the newer process, since
// the others send messages for this name to the new address.
func (c *eventLoop) takeOverName(now time.Time) {
	a := c.reports.table.Agent(view.AgentKey{Region: c.o.Region, Name: c.o.Name})
	if c.own.status == nil || c.own.left || !a.Number.After(c.own.number) || a.Signer != c.signer() {
		return
	}
	if now.Sub(a.At) < c.o.Config.Lease || a.At.Sub(c.own.born) > c.o.Config.Lease {
		if !c.own.conflict {
			c.own.conflict = true
			c.o.Log.Error("another agent with this one's name started later, or somebody stole this one's key. Other nodes refuse the reports of this one: see docs/SECURITY.md",
				"name", c.o.Name, "incarnation", c.own.number.Incarnation, "later", a.Number.Incarnation)
		}
		return
	}
	c.own.conflict = false
	c.own.number, c.own.born = wire.Numbering{Incarnation: a.Number.Incarnation + 1}, now
	c.own.ahead = ahead(c.own.number.Incarnation, c.o.Wall())
	c.o.Log.Warn("an earlier life of this agent had a later incarnation, taking the next one", "incarnation", c.own.number.Incarnation)
	c.saving.atOnce = true // the number must not be used again
	c.save(nil)
	c.sendStatus(now)
}

// directors are the nodes to send to directly: members, and directors that were lost within sendAnyway. If there are more than maxDirect, it is other ones each
// time: a thief of the gossip key can repeat the cards of directors that are gone.
func (c *eventLoop) directors() []memberlist.Node {
	var all []memberlist.Node
	for _, n := range c.membership.nodes {
		if member(n).Role == roleDirector && n.Name != c.gossip.name {
			all = append(all, n)
		}
	}
	if len(all) > maxDirect {
		rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		all = all[:maxDirect]
	}
	for _, p := range c.membership.peers {
		lost := time.Since(p.Seen) < sendAnyway && !slices.ContainsFunc(all, func(n memberlist.Node) bool { return hostPort(n) == p.Addr })
		if n, ok := p.node(); ok && lost && p.Region == "" && len(all) < maxDirect {
			all = append(all, n)
		}
	}
	return all
}

func (c *eventLoop) toDirectors(m []byte) {
	if c.o.Role == roleAgent {
		for _, t := range c.tunnels.all() {
			_ = t.send(m) // if it is full, the path is dead
		}
	}
	for _, n := range c.directors() {
		if err := c.packets.send(n, m); err != nil {
			c.o.Log.Debug("packet to a director not sent", "director", n.Name, "error", err) // gossip sends it again
		}
	}
}
