package healthmesh

import (
	"log/slog"
	"time"

	"github.com/nearcast/nearcast/healthmesh/view"
)

// catchUpTime is the most time that updateView spends on messages that wait. It is enough for the reports of a thousand agents that came while this process
// did not run.
const catchUpTime = 500 * time.Millisecond

// updateView merges all reports and orders into a new view, publishes and logs the changes, and saves the state if necessary.
func (c *eventLoop) updateView(now time.Time) {
	c.catchUp()
	defer func(began time.Time) { c.pace.took = time.Since(began) }(time.Now())
	shown, old := c.reports.shown, c.published.view.Load()
	c.mergeReports(now)
	c.assignWitnesses()
	c.pace.evaluated = now
	c.updatePushPull(now)
	if c.publishView(now) {
		c.logChanges(shown, c.reports.shown)
		c.logView(old, c.published.view.Load())
		c.saving.due = true
		if c.logEnds(old, now) {
			c.saving.atOnce = true // after a crash, these orders must not come back
		}
	}
	if c.saving.due {
		c.save(nil)
	}
}

// catchUp handles the messages that wait. Otherwise a busy machine would find agents silent although their reports are there.
func (c *eventLoop) catchUp() {
	for began := time.Now(); time.Since(began) < catchUpTime; {
		if _, all := c.handleMessages(); all {
			return
		}
	}
}

// mergeReports computes the states of all regions from the reports. Agents do not need them: they only pass reports on.
func (c *eventLoop) mergeReports(now time.Time) {
	if c.o.Role != roleDirector {
		return
	}
	if slept := now.Sub(c.pace.evaluated); !c.pace.evaluated.IsZero() && slept >= c.o.Config.Lease/2 { // usually it is at most tickMost
		c.reports.states.Listening = now
		c.o.Log.Warn("this process did not run: silence is counted from now on", "for", slept.Round(time.Millisecond))
	}
	before := c.reports.shown
	c.reports.states = view.MergeReports(c.reports.table, c.reports.states, c.plan.Load().OrEmpty(), c.o.Config.Lease, now)
	c.reports.shown = c.reports.states
	if c.orders.Freeze(now) != nil {
		c.reports.shown.Regions = view.Freeze(c.reports.states.Regions, before.Regions)
	}
}

// updatePushPull updates what this node sends in a push/pull.
func (c *eventLoop) updatePushPull(now time.Time) {
	all := carried{parts: c.reports.table.Parts(), by: c.o.Identity, card: *c.gossip.meta.Load(), addr: c.membership.addr}
	if c.plan.Load().ListsDirector(c.o.Identity) {
		all.orders = c.orders.NewestFirst()
		if now.Sub(c.reports.states.Start) >= c.o.Config.Lease { // until then, a number from disk can belong to a report that is still fresh
			all.gone = c.reports.table.SilentNumbers(c.plan.Load(), now)
		}
	}
	c.gossip.carried.Store(&all)
}

// publishView publishes a new view. It returns true if more than loads and capacities changed.
func (c *eventLoop) publishView(now time.Time) (changed bool) {
	old := c.published.view.Load()
	v := view.Compose(c.reports.shown, c.orders.Orders, c.allMembers(), now)
	v.Starts = v.NextStarts(old, c.orders.Orders, c.plan.Load().OrEmpty(), now)
	v.Gone = c.goneNodes(now)
	v.Differences = c.compareConfigurations(v.Members, now)
	diff := view.Compare(old, v)
	v.Number = old.Number
	if diff != view.Same {
		v.Number++
	}
	c.published.view.Store(v)
	switch diff {
	case view.Amounts:
		c.pace.notifyLater = true
		if now.Sub(c.pace.notified) >= amountPause {
			c.notifyChange(now)
		}
	case view.Meaning:
		c.notifyChange(now)
	}
	return diff == view.Meaning
}

// notifyChange tells other goroutines that the view has changed.
func (c *eventLoop) notifyChange(now time.Time) {
	c.pace.notified, c.pace.notifyLater = now, false
	poke(c.published.changed)
}

// logView logs the changes from an old view to a new one, except those of regions.
func (c *eventLoop) logView(old, v *view.View) {
	c.logBegins(old, v)
	c.logDifferences(old, v)
	c.logSharedKeys(old, v)
}

// logChanges logs when one region, or all of them, fall silent and when they are heard again.
func (c *eventLoop) logChanges(before, after view.States) {
	for name, r := range after.Regions {
		was := before.Regions[name]
		switch {
		case r.Silent && (was == nil || !was.Silent):
			c.logs.silences.Of(name).Log(slog.LevelWarn, "no agent of the region reports, so only other regions check its endpoints: see if agents run there, and if they reach this director", "region", name, "for", c.o.Config.Lease)
		case was != nil && was.Silent && !r.Silent:
			c.logs.silences.Of(name).Log(slog.LevelInfo, "agents of the region report again", "region", name, "agents", named(r.Agents))
		}
	}
	switch {
	case after.Isolated && !before.Isolated:
		c.o.Log.Warn("no agent of any region reports, so the answers of this director do not follow failures: check its firewall, its gossip key, and if agents run")
	case before.Isolated && !after.Isolated:
		c.o.Log.Info("agents report again")
	case before.Lonely.IsZero() && !after.Lonely.IsZero():
		c.o.Log.Warn("only agents of one region report, so this director keeps what it knows of the others for a minute: look at its network, and if their agents run")
	}
}
