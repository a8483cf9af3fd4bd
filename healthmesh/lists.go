package healthmesh

import (
	"cmp"
	"context"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/loglimit"
)

// Lists of announced names travel between a node and a director, in up to three steps:
//
//	in a packet, on each beat   the node sends a hash of its versions (wire.Summary)
//	step 1, over a stream       if the hash differs, the director sends its versions
//	step 2                      the node sends its versions, and the lists that are newer here
//	step 3                      the director sends the lists that are newer there
//
// A node that has written a list begins with step 2, at all directors. Each step is signed by its sender. An agent can send only the list of its own region, and a
// director all lists. So a list stays valid when the key of its agent is replaced.
const (
	stepVersions = 1 + iota
	stepNewer
	stepLast

	maxExchange    = 3 * announce.MaxBytes // bytes of the lists that one peer gets in a beat. The others follow on the next one
	clockPause     = time.Minute           // after which an agent asks a director for its time again
	maxListSenders = 64                    // streams at once
	maxListLines   = 10                    // warnings in a minute
)

// A listPeer is a node with which this one can exchange lists.
type listPeer struct {
	name   string                     // in the mesh
	packet func(message []byte) error // does not wait
	stream func(message []byte) error // can wait for some seconds
}

// A listExchanger keeps the lists of this node up to date. It has a goroutine of its own, because a large list takes longer than the event loop may wait.
type listExchanger struct {
	o     Options
	name  string // of this node in the mesh
	store *announce.Store
	inbox *inbox
	plan  func() *view.Plan
	gated bool // packets prove their senders
	log   *loglimit.Limiter

	peers    atomic.Pointer[[]listPeer] // set by the event loop
	newPeers chan struct{}              // has a token when they changed

	// Only run uses these.
	nonce    uint64
	timed    time.Time       // when a director last answered the nonce
	sent     *tally[string]  // bytes of lists, by peer
	turn     int             // of the director that an agent asks next
	answered *tally[string]  // summaries, by peer
	sending  map[string]bool // peers to which a stream is open
	again    map[string]bool // peers that need a push when their stream is closed
	done     chan string     // from the senders: the name of the peer
	senders  sync.WaitGroup
}

func newListExchanger(o Options, g *gossip, plan func() *view.Plan) *listExchanger {
	x := &listExchanger{
		o: o, name: g.name, store: cmp.Or(o.Lists, announce.Open("", o.Name, o.Log)), inbox: g.inbox.lists, plan: plan, log: loglimit.New(o.Log, maxListLines), newPeers: make(chan struct{}, 1),
		nonce: newNonce(), sent: newTally[string](o.Config.Beat), answered: newTally[string](o.Config.Beat / 2), sending: map[string]bool{}, again: map[string]bool{}, done: make(chan string, maxListSenders),
	}
	x.peers.Store(new([]listPeer))
	return x
}

func newNonce() uint64 { return rand.Uint64() | 1 }

// run exchanges lists until ctx ends.
func (x *listExchanger) run(ctx context.Context) {
	defer x.senders.Wait()
	beat := time.NewTicker(x.o.Config.Beat)
	defer beat.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-beat.C:
			x.sendSummary()
		case <-x.newPeers:
			if !x.isCurrent() {
				x.sendSummary()
			}
		case <-x.store.Written():
			for _, p := range x.directors() {
				x.push(p)
			}
		case name := <-x.done:
			delete(x.sending, name)
			if p, ok := x.peer(name); ok && x.again[name] {
				x.push(p)
			} else {
				delete(x.again, name)
			}
		case <-x.inbox.ready:
			if m, ok := x.inbox.next(); ok {
				x.handle(m.Raw, m.from)
				poke(x.inbox.ready) // there may be more
			}
		}
	}
}

func (x *listExchanger) isCurrent() bool {
	select {
	case <-x.store.Current():
		return true
	default:
		return false
	}
}

func (x *listExchanger) directors() []listPeer {
	return slices.DeleteFunc(slices.Clone(*x.peers.Load()), func(p listPeer) bool { return regionOf(p.name) != "" })
}

func (x *listExchanger) peer(name string) (listPeer, bool) {
	all := *x.peers.Load()
	if i := slices.IndexFunc(all, func(p listPeer) bool { return p.name == name }); i >= 0 {
		return all[i], true
	}
	return listPeer{}, false
}

// sum returns a hash of the versions of all configured regions.
func (x *listExchanger) sum() (sum uint64) {
	plan := x.plan()
	for region, l := range x.store.Lists() {
		if plan.HasRegion(region) {
			sum += xxhash.Sum64(binary.BigEndian.AppendUint64([]byte(region), l.Version.Sum))
		}
	}
	return sum
}

// sendSummary sends a summary to the directors. An agent that is up to date asks only one of them, so that it gets each list once.
func (x *listExchanger) sendSummary() {
	to := x.directors()
	if !x.plan().Announces || len(to) == 0 {
		return
	}
	s := wire.Summary{From: x.name, Sum: x.sum()}
	if !x.isCurrent() {
		s.Nonce = x.nonce
	} else if x.o.Role == roleAgent {
		x.turn = (x.turn + 1) % len(to)
		if to = to[x.turn : x.turn+1]; time.Since(x.timed) > clockPause {
			s.Nonce = x.nonce
		}
	}
	for _, p := range to {
		_ = p.packet(s.Encode()) // the next one comes soon
	}
}

func (x *listExchanger) handle(message []byte, by sender) {
	if !x.plan().Announces {
		return
	}
	if message[0] == wire.KindLists {
		x.handleExchange(message)
		return
	}
	s, err := wire.DecodeSummary(message)
	if err != nil || x.o.Role != roleDirector || x.gated && by.group != groupOf(regionOf(s.From)) || s.Nonce == 0 && s.Sum == x.sum() {
		return
	}
	if p, ok := x.peer(s.From); ok && x.answered.add(p.name, 1) == 1 {
		x.send(p, stepVersions, s.Nonce, nil)
	}
}

// maySend tells if a node may send the list of a region.
func maySend(node, region string) bool { return regionOf(node) == "" || regionOf(node) == region }

func (x *listExchanger) handleExchange(message []byte) {
	e, body, signature, err := wire.DecodeExchangeOfLists(message)
	plan, region := x.plan(), regionOf(e.From)
	switch {
	case err != nil:
		x.log.Log(slog.LevelWarn, "announced names refused: the message is not understood", "error", err)
		return
	case region == "" && !plan.VerifyDirector(wire.ContextLists, body, signature),
		region != "" && !(plan.HasRegion(region) && plan.VerifyAgent(region, wire.ContextLists, body, signature)):
		x.log.Log(slog.LevelWarn, "announced names refused: not signed by a key that the configuration lists for their sender", "sender", e.From)
		return
	}
	newer, behind := map[string]bool{}, map[string]bool{} // by region
	for _, theirs := range e.Lists {
		if !plan.HasRegion(theirs.Region) {
			continue
		}
		if maySend(e.From, theirs.Region) {
			x.merge(theirs, e.From)
		}
		switch ours, v := x.store.Lists().Of(theirs.Region).Version, (announce.Version{Number: theirs.Number, Sum: theirs.Sum}); {
		case ours.After(v) && maySend(x.name, theirs.Region):
			newer[theirs.Region] = true
		case v.After(ours) && maySend(e.From, theirs.Region):
			behind[theirs.Region] = true
		}
	}
	if region == "" && e.Nonce == x.nonce && (len(behind) == 0 || x.o.Role == roleAgent && !behind[x.o.Region]) {
		if !x.isCurrent() || e.Time.Sub(x.o.Wall()).Abs() < clockPause { // one director with a wrong clock must not give its time to all agents
			x.store.SetCurrent(e.Time)
		}
		x.nonce, x.timed = newNonce(), time.Now()
	}
	if p, ok := x.peer(e.From); ok && e.Step < stepLast && (len(newer) > 0 || e.Step == stepVersions && len(behind) > 0) {
		x.send(p, e.Step+1, e.Nonce, newer)
	}
}

// merge takes a list if it is newer.
func (x *listExchanger) merge(theirs wire.ListOf, from string) {
	if !announce.VersionOf(theirs.Encoded).After(x.store.Lists().Of(theirs.Region).Version) {
		return
	}
	l, err := announce.Decode(slices.Clone(theirs.Encoded)) // it must not keep the other lists of the message in memory
	if err != nil || l.Region != theirs.Region {
		x.log.Log(slog.LevelWarn, "announced names refused: the list is not understood", "sender", from, "region", theirs.Region, "error", err)
		return
	}
	x.store.Merge(l, l.Region == x.o.Region)
}

// push sends a director the lists that this node has written.
func (x *listExchanger) push(to listPeer) {
	if x.again[to.name] = x.sending[to.name]; x.again[to.name] {
		return
	}
	written := map[string]bool{}
	for region, l := range x.store.Lists() {
		written[region] = l.IsLocal() && maySend(x.name, region)
	}
	x.send(to, stepNewer, 0, written)
}

// send sends a step with the lists of some regions. If it cannot, the next summary begins again.
func (x *listExchanger) send(to listPeer, step uint8, nonce uint64, regions map[string]bool) {
	if x.sending[to.name] || len(x.sending) >= maxListSenders {
		return
	}
	e, lists, room := wire.Exchange{From: x.name, Step: step, Nonce: nonce, Time: x.o.Wall()}, x.store.Lists(), maxExchange-x.sent.count(to.name)
	for _, r := range x.plan().Regions {
		l := lists.Of(r.Name)
		one := wire.ListOf{Region: r.Name, Number: l.Version.Number, Sum: l.Version.Sum}
		if regions[r.Name] && len(l.Encoded()) <= room {
			one.Encoded, room = l.Encoded(), room-len(l.Encoded())
			x.sent.add(to.name, len(l.Encoded()))
		}
		e.Lists = append(e.Lists, one)
	}
	x.sending[to.name] = true
	x.senders.Go(func() {
		if err := to.stream(e.Encode(x.o.Identity)); err != nil {
			x.o.Log.Debug("announced names not sent", "to", to.name, "error", err)
		}
		x.done <- to.name
	})
}

// updateListPeers tells the exchanger which nodes it can reach. Lost nodes count, too: a thief of the gossip key can say that they are dead.
func (c *eventLoop) updateListPeers() {
	var all []listPeer
	for _, t := range c.tunnels.all() {
		all = append(all, listPeer{t.name, t.send, t.sendAndWait})
	}
	nodes := c.directors()
	if c.o.Role == roleDirector {
		nodes = append(nodes, c.agents()...)
	}
	for _, n := range nodes {
		all = append(all, listPeer{n.Name, func(m []byte) error { return c.packets.send(n, m) }, func(m []byte) error { return c.packets.stream(n, m) }})
	}
	c.lists.peers.Store(&all)
	poke(c.lists.newPeers)
}
