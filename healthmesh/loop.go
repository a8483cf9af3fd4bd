package healthmesh

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/loglimit"
)

// The pace of the event loop.
const (
	mergePause   = 20 * time.Millisecond  // at least between two evaluations: a burst of reports is merged at once
	evaluateRest = 5                      // the same, as a multiple of the time that the last one took. So a full table cannot keep a processor busy
	agentPause   = time.Second            // the same at agents, which only share out the checks of other regions
	amountPause  = 100 * time.Millisecond // at least between two tokens for changes of load and capacity alone
	memberPause  = 100 * time.Millisecond // the least time between two looks at the members, since the members of a large mesh join one by one
	publishDelay = 5 * time.Millisecond   // after a change, so that changes that come together go out together
	publishPause = 50 * time.Millisecond  // at least between two reports
	tickMost     = 250 * time.Millisecond // between looks at the leases: a silent region falls at most so long after its lease
	tickLeast    = 10 * time.Millisecond
)

// An eventLoop is a node's part in the mesh. One goroutine runs it. Other goroutines send it requests, and read what it has published.
type eventLoop struct {
	o           Options
	plan        atomic.Pointer[view.Plan] // what the configuration says of regions; nil: nothing. Set by Mesh.Adopt
	gossip      *gossip
	joiner      *joiner
	antiEntropy *antiEntropy
	packets     packetSender
	tunnels     *tunnels
	lists       *listExchanger
	challenges  *challengeExchanger
	requests    requests
	published   published

	// Only the event loop's own goroutine changes these.
	rejected   rejectCounter
	logs       limitedLogs
	reports    reports
	orders     orders
	own        ownReports
	membership membership
	keys       keyState
	witnesses  witnessing
	demands    demands
	limits     signatureLimits
	saving     saving
	pace       pace
	asked      askedNodes
	start      starting
}

// requests are how other goroutines ask the event loop to do something. For a status or a demand, only the newest value counts. So it waits in a pointer, and
// the channel has a token.
type requests struct {
	status        atomic.Pointer[health.Status] // of this agent
	newStatus     chan struct{}
	demand        atomic.Pointer[ratedDemand] // to send to agents
	newDemand     chan struct{}
	newPlan       chan struct{} // has a token when eventLoop.plan was replaced
	orders        chan orderRequest
	confirmations chan confirmation
	rotations     chan rotation
	leave         chan chan []byte // gets this agent's last report
}

func newRequests() requests {
	return requests{
		newStatus:     make(chan struct{}, 1),
		newDemand:     make(chan struct{}, 1),
		newPlan:       make(chan struct{}, 1),
		orders:        make(chan orderRequest),
		confirmations: make(chan confirmation),
		rotations:     make(chan rotation),
		leave:         make(chan chan []byte),
	}
}

// published is what the event loop publishes for other goroutines.
type published struct {
	view    atomic.Pointer[view.View]
	changed chan struct{}              // has a token when the view changed
	settled chan struct{}              // closed when the view is good enough to start with
	demand  atomic.Pointer[toldDemand] // of all directors, for this agent's region; nil before the first
}

func (p *published) isSettled() bool {
	select {
	case <-p.settled:
		return true
	default:
		return false
	}
}

// reports are the reports of all agents, and what they say together.
type reports struct {
	table  *view.Table
	states view.States // from the table
	shown  view.States // in the view: the same as states, except during a freeze
}

// limitedLogs are for events that an attacker could cause all the time. Each log drops lines above its rate limit.
type limitedLogs struct {
	silences *loglimit.Group // regions that fall silent, or report again; by region
	members  *loglimit.Group // nodes that join, leave or are lost, and their configurations; see logOf
}

// logOf returns the log for lines about a member. Each configured region has its own, and so do the directors. So a restart of all nodes is logged in full.
func (c *eventLoop) logOf(member string) *loglimit.Limiter {
	region, _, ofAgent := strings.Cut(member, "/")
	switch {
	case !ofAgent:
		region = ""
	case !c.plan.Load().OrEmpty().HasRegion(region):
		region = "/" // no region has this name
	}
	return c.logs.members.Of(region)
}

// pace limits how often the view is updated, and how often other goroutines hear of it.
type pace struct {
	evaluated   time.Time     // when the view was last updated
	took        time.Duration // how long that update took
	notified    time.Time     // when published.changed last got a token
	notifyLater bool          // loads or capacities have changed since then
}

// starting says which answers this node has got since its start.
type starting struct {
	director bool // another director has sent its reports
	agent    bool // an agent has sent its reports
	self     bool // this node has sent its own reports to itself: a seed is another address of this node
	none     bool // no seed answered in the first round
	some     bool // a seed answered in the first round
}

// isComplete returns true if waiting longer would not improve the view much.
func (s starting) isComplete() bool {
	return s.director || s.none || s.some && (s.self || s.agent)
}

// An orderRequest is an order that an operator gives at this director.
type orderRequest struct {
	order health.Order
	done  chan error // has room for the result
}

// run handles requests, messages and timers until ctx ends.
func (c *eventLoop) run(ctx context.Context) {
	beat := time.NewTicker(c.o.Config.Beat)
	defer beat.Stop()
	pause, every := mergePause, tickMost
	if c.o.Role == roleAgent {
		pause, every = agentPause, agentPause
	}
	tick := time.NewTicker(min(max(c.o.Config.Beat/4, tickLeast), every))
	defer tick.Stop()
	spread := time.NewTicker(c.packets.interval)
	defer spread.Stop()
	c.checkListed()
	var evaluate, publish, count <-chan time.Time // nil unless one is due
	soon := func(due <-chan time.Time, last time.Time, pause, least time.Duration) <-chan time.Time {
		if due != nil {
			return due
		}
		return time.After(max(time.Until(last.Add(pause)), least))
	}
	for {
		dirty := false
		select {
		case <-c.gossip.inbox.ready:
			dirty, _ = c.handleMessages()
			c.endStart()
		case <-c.gossip.members.changed:
			count = soon(count, c.membership.updated, memberPause, 0)
		case <-count:
			count = nil
			dirty = c.updateMembers(time.Now())
		case <-c.requests.newStatus:
			if s := c.requests.status.Swap(nil); s != nil && c.updateStatus(*s, time.Now()) {
				publish = soon(publish, c.own.sent, publishPause, publishDelay)
			}
		case <-c.requests.newDemand:
			c.sendDemand()
		case g := <-c.requests.orders:
			c.issueOrder(g)
		case q := <-c.requests.confirmations:
			c.addConfirmation(q, time.Now())
		case r := <-c.requests.rotations:
			r.done <- c.rotate(r)
		case <-c.requests.newPlan:
			c.usePlan()
			dirty = true
		case done := <-c.requests.leave:
			done <- c.leave()
		case answered := <-c.joiner.first:
			c.start.some, c.start.none = answered, !answered
			dirty, _ = c.handleMessages() // those of the first round
			c.endStart()
		case <-publish:
			publish = nil
			dirty = c.sendStatus(time.Now())
		case <-beat.C:
			now := time.Now()
			dirty = c.sendStatus(now)
			c.repeatOrders(now)
			c.askForReports(now)
		case now := <-spread.C:
			c.spreadReports(now)
		case <-evaluate:
			evaluate = nil
			c.updateView(time.Now())
		case <-tick.C:
			c.tick(time.Now())
		case <-ctx.Done():
			if c.saving.due {
				c.save(nil)
			}
			return
		}
		if dirty {
			evaluate = soon(evaluate, c.pace.evaluated, max(pause, evaluateRest*c.pace.took), 0)
		}
	}
}

// usePlan updates the state after the plan was replaced.
func (c *eventLoop) usePlan() {
	c.checkListed()
	if own, err := decodeCard(*c.gossip.meta.Load()); err == nil && own.digest != c.plan.Load().Digest {
		c.publishCard()
	}
	poke(c.gossip.members.changed) // others may be admitted now
	if regions := c.reports.table.DropUnlisted(c.plan.Load()); len(regions) > 0 {
		c.reports.states, c.reports.shown = c.reports.states.WithoutClaims(regions), c.reports.shown.WithoutClaims(regions)
	}
	c.witnesses.agents = nil // the agents share out the checks of other regions again
}

// checkListed logs an error if mesh.directors no longer lists this director.
func (c *eventLoop) checkListed() {
	if c.o.Role == roleDirector && !c.plan.Load().ListsDirector(c.o.Identity) {
		c.o.Log.Error("mesh.directors no longer lists this director's public key. Other nodes refuse it, so it answers with old health data")
	}
}

// tick does what is due, also if no message comes.
func (c *eventLoop) tick(now time.Time) {
	c.reports.table.Forget(now)
	c.noteProofs(now)
	c.takeOverName(now)
	c.requestMissingReports(now)
	c.updateView(now)
	c.sendYoung(now)
	c.exchangeYoung(now)
	c.orders.answerConfirmations(now)
	c.offerKeyring(now)
	jumped := c.saving.clockJumped(c.o.Wall(), now)
	if c.orders.ChangesByItself(now) && (jumped || now.Sub(c.saving.last) >= stampPause) {
		c.save(nil)
	}
	if c.pace.notifyLater && now.Sub(c.pace.notified) >= amountPause {
		c.notifyChange(now)
	}
}

// noteTableOf notes that a node has sent all of its reports. Only directors also send all orders. So an agent's reports are enough only if no seed was a
// director. An attacker can know the card of any node. So the reports must come from the address in the card, over a stream that this node opened.
func (c *eventLoop) noteTableOf(from wire.Sender, by sender) {
	n := senderNode(from)
	switch {
	case c.gossip.gated && by.addr != from.Addr:
	case from.Name == c.gossip.name:
		c.start.self = true
	case admit(c.plan.Load(), &n) != nil:
	case member(n).Role == roleDirector:
		c.start.director = true
	default:
		c.start.agent = true
	}
}

// endStart closes settled once other nodes have sent enough for a good view, or no seed has answered.
func (c *eventLoop) endStart() {
	if !c.published.isSettled() && c.start.isComplete() {
		c.updateView(time.Now()) // so the view has these reports before Settled returns
		close(c.published.settled)
	}
}
