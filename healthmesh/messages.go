package healthmesh

import (
	"time"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// handleTime is how long the event loop takes messages before it looks at other things.
const handleTime = 10 * time.Millisecond

// handleMessages handles the messages that wait. dirty says whether there was news, and all whether none waits any more.
func (c *eventLoop) handleMessages() (dirty, all bool) {
	for began := time.Now(); time.Since(began) < handleTime; {
		m, waits := c.gossip.inbox.next()
		if !waits {
			return dirty, true
		}
		dirty = c.handle(m) || dirty
	}
	poke(c.gossip.inbox.ready)
	return dirty, false
}

func (c *eventLoop) handle(m message) (dirty bool) {
	if m.err != nil {
		c.rejected.add(notUnderstood, "message not understood", "error", m.err)
		return false
	}
	dirty = c.apply(m.Message, m.from, time.Now())
	if m.From.Name != "" { // the last piece of a push/pull
		c.updateCard(senderNode(m.From), m.from)
		c.noteTableOf(m.From, m.from)
	}
	return dirty
}

// apply merges a message into the state, and queues new reports for gossip. dirty says whether anything changed.
func (c *eventLoop) apply(m wire.Message, by sender, now time.Time) (dirty bool) {
	for range m.Bad {
		c.rejected.add(notUnderstood, "report not understood")
	}
	if !c.limits.allow(by) {
		c.gossip.inbox.drop(by.group)
		return false
	}
	c.openKeyring(m.Ring, by)
	c.applyDemand(m.Demand, by, now)
	verifyReport := func(p *wire.Part) bool {
		ok := c.limits.count(by, 1, c.plan.Load().VerifyReport(p))
		if ok && p.Signer != (wire.KeyID{}) { // an attacker without the key cannot use up the limit of its owner
			c.limits.reports.add(source{p.Region, p.Signer}, 1)
		}
		return ok
	}
parts:
	for _, p := range m.Parts {
		p.Signer = c.plan.Load().SignerOf(p.Region, p.Signature)
		if c.limits.reports.count(source{p.Region, p.Signer}) >= maxReportsOfKey {
			continue
		}
		switch v := c.reports.table.Apply(p, verifyReport, now); v {
		case view.Applied, view.Repeated:
			// A report without news can wait for the next tick. So one evaluation handles the beats of a thousand agents.
			r := c.reports.states.Regions[p.Region]
			dirty = dirty || v == view.Applied || r == nil || r.Silent || r.OutOfDate
			if now.Sub(p.At) < c.o.Config.Lease/2 {
				c.gossip.queueReport(p, v)
			}
		case view.Earlier:
			c.rejected.add(outOfDate, "an old report is ignored, because its agent has restarted since. This is normal after a restart", "agent", p.Agent, "region", p.Region, "incarnation", p.Incarnation)
		case view.Refused:
			c.rejected.add(outOfBounds, "report refused: beyond a bound", "agent", p.Agent, "region", p.Region)
		case view.Forged:
			why := "not signed by a key that the configuration lists for its region"
			if !c.plan.Load().HasRegion(p.Region) {
				why = "its region is not in this node's configuration"
			}
			c.rejected.add(notGenuine, "report refused: "+why, "agent", p.Agent, "region", p.Region)
			name := memberName(p.Region, p.Agent)
			if u, ok := c.membership.unlisted[name]; ok {
				u.last = now
				c.membership.unlisted[name] = u
			}
			if !c.limits.allow(by) {
				break parts // orders may still be genuine
			}
		}
	}
	if len(m.Numbers.Body) > 0 {
		numbers := c.plan.Load().NumbersOf(m.Numbers)
		c.limits.count(by, 1, len(numbers) > 0)
		c.reports.table.LearnNumbers(numbers, now)
	}
	return c.applyOrders(m, by, now) || dirty
}

// Signatures cost time, 0.1 ms each. Messages beyond these bounds are dropped. Nodes send all of their messages again.
const (
	maxReportsOfKey = wire.MaxReports / view.RegionShare // valid reports by one key in a second: as many as a region can have
	maxWasted       = 20                                 // useless signatures from one group of senders within mergePause
	ringChecks      = 3                                  // opening a sealed keyring takes as long as so many signatures
)

// signatureLimits count the signatures that were checked.
type signatureLimits struct {
	wasted  *tally[string] // signatures that were not valid, or brought nothing new, by group of senders
	reports *tally[source] // valid reports, by source
}

// A source of reports is a region and one of its keys.
type source struct {
	region string
	signer wire.KeyID
}

// allow returns false if the sender's group has sent too many useless signatures. So forged messages delay only the attacker's own group.
func (l *signatureLimits) allow(by sender) bool { return l.wasted.count(by.group) < maxWasted }

// count counts signatures that were checked, if they were useless. It returns useful.
func (l *signatureLimits) count(by sender, signatures int, useful bool) bool {
	if !useful {
		l.wasted.add(by.group, signatures)
	}
	return useful
}
