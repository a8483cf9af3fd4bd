package healthmesh

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// The bounds between memberlist and the event loop.
const (
	maxMembers = 4096 // nodes in the mesh

	maxRegionMembers = 256 // agents of one region, or directors

	// Members whose cards one key signed. A node that restarts under another name counts twice for a moment. More members would be invented by a thief of the
	// key: gossip and push/pulls go to random members, so his members would get most of them.
	maxKeyMembers = 4

	maxBadCards = 64 // cards of a region within mergePause that are forged, or renewed: each has a signature

	stateAge = 100 * time.Millisecond // how long push/pulls reuse a signed state. Signing takes time, and anybody with the gossip key can ask for it
)

// The roles of a node.
const (
	roleDirector = "director"
	roleAgent    = "agent"
)

// A gossip is memberlist's view of the mesh: its callbacks run on memberlist's goroutines, some under its lock, so
// that they only copy and hand over. Nothing here blocks or calls memberlist.
type gossip struct {
	meta    atomic.Pointer[[]byte]  // what others know of this node; set by the event loop
	name    string                  // in memberlist; immutable
	room    int                     // bytes of reports in a packet; immutable
	plan    func() *view.Plan       // the one in use; set before memberlist begins
	inbox   *inbox                  // to the event loop
	members *members                // swapped under its own lock
	carried atomic.Pointer[carried] // what push/pull sends; set by the event loop
	links   atomic.Pointer[links]   // to members and lost members; set by the event loop
	gated   bool                    // a filter delivers messages and states, with their senders

	told struct { // the state that the last push/pull sent; see stateAge
		mu   sync.Mutex
		of   *carried
		at   time.Time
		text []byte
	}

	// Forged and renewed cards that isForged and NotifyAlive checked, by region. Those of new members do not count, since hasRoom bounds them.
	inStreams, inMembers *tally[string]

	// Messages for packets with reports: reports that changed, and those that did not. Each kind has its own queue, and the queues are emptied in
	// this order. One queue would send large messages first, and with a hundred agents the packets are always full.
	changes, beats *reportQueue
}

// carried is the table and the orders as they were at one moment, immutable. The orders, and the numbers of agents that are gone, are nil for a
// node that signs none.
type carried struct {
	parts  []*wire.Part
	gone   []wire.AgentNumber
	orders []health.Order
	by     *wire.Identity
	card   []byte // of this node
	addr   string // that the card is for
}

func newGossip(o Options, box []byte) *gossip {
	g := &gossip{
		inStreams: newTally[string](mergePause), inMembers: newTally[string](mergePause),
		name:    memberName(o.Region, o.Name),
		room:    packetRoom - labelHead - len(o.Config.Label),
		plan:    func() *view.Plan { return nil },
		inbox:   newInbox(),
		members: &members{byName: make(map[string]memberlist.Node), ofKey: make(map[wire.KeyID]int), admitted: make(map[string]map[string]admission), leaving: make(map[string]bool), changed: make(chan struct{}, 1)},
	}
	g.members.isListed = func(region string, signer wire.KeyID) bool { return g.plan().ListsKey(region, signer) }
	g.links.Store(&links{own: markOf(g.name, box), sent: new(atomic.Uint64)})
	g.changes, g.beats = newReportQueue(g.members.count), newReportQueue(g.members.count)
	g.carried.Store(new(carried))
	return g
}

// memberlist.Delegate

func (g *gossip) NodeMeta(int) []byte { return *g.meta.Load() }

func (g *gossip) NotifyMsg(b []byte) {
	if !g.gated {
		g.inbox.putPacket(slices.Clone(b), sender{}) // memberlist uses b again
	}
}

// GetBroadcasts gives memberlist nothing: see spreadReports.
func (g *gossip) GetBroadcasts(int, int) [][]byte { return nil }

// nextReports returns reports for one packet. Those with changes come first.
func (g *gossip) nextReports() [][]byte {
	limit := g.room
	all := g.changes.next(reportOverhead, limit)
	for _, b := range all {
		limit -= reportOverhead + len(b)
	}
	return append(all, g.beats.next(reportOverhead, limit)...)
}

func (g *gossip) LocalState(bool) []byte {
	c, now := g.carried.Load(), time.Now()
	g.told.mu.Lock()
	defer g.told.mu.Unlock()
	if g.told.of == c && now.Sub(g.told.at) < stateAge {
		return g.told.text
	}
	var signed []byte
	if len(c.orders) > 0 {
		signed = wire.SignOrders(c.orders, c.by, now)
	}
	state := wire.EncodeState(g.name, c.parts, wire.SignNumbers(c.gone, c.by), signed, now)
	g.told.of, g.told.at, g.told.text = c, now, wire.WithSender(c.addr, c.card, state)
	return g.told.text
}

func (g *gossip) MergeRemoteState(b []byte, _ bool) {
	if !g.gated {
		g.inbox.putExchange(slices.Clone(b), sender{})
	}
}

// errOldCard does not matter to operators, so its text is in lostPackets.
var errOldCard = errors.New("a newer message about it is known")

// memberlist.AliveDelegate

// NotifyAlive refuses nodes that may not join, old cards, and new nodes if the mesh is full.
func (g *gossip) NotifyAlive(n *memberlist.Node) error {
	switch {
	case !speaks(n):
		return errors.New("it speaks another version of memberlist's protocol")
	case n.Name == g.name:
		return nil // memberlist tells others if they have an old card of this node
	case g.members.has(n):
		return nil // signatures cost time, and memberlist asks again and again
	case g.members.hasNewer(n):
		return errOldCard
	}
	err := g.admitWithin(n, g.inMembers)
	if err == nil {
		g.members.renew(n)
		g.members.remember(n)
	}
	return err
}

var (
	errFull         = fmt.Errorf("the mesh is full (%d members), or its region is (%d)", maxMembers, maxRegionMembers)
	errSharedKey    = fmt.Errorf("%d other nodes have the same private key: give each node a key of its own (nearcast keygen agent)", maxKeyMembers)
	errTooManyCards = errors.New("too many cards of its region came in a moment")
)

// admitWithin says why a node is no member, nil if it can be one. It checks no more signatures than the limits allow.
func (g *gossip) admitWithin(n *memberlist.Node, checked *tally[string]) error {
	region, _, _ := strings.Cut(n.Name, "/") // an agent's region, or a director
	if !g.members.hasRoom(n) {
		return errFull
	}
	if !g.members.keyHasRoom(n) {
		return errSharedKey
	}
	if checked.count(region) >= maxBadCards {
		return errTooManyCards
	}
	err := admit(g.plan(), n)
	if errors.Is(err, errForgedCard) || err == nil && g.members.isRenewal(n) {
		checked.add(region, 1)
	}
	return err
}

// isForged says whether the card of an unknown node has a false signature. No honest node passes such a card on, so the filter then refuses the whole
// push/pull. Otherwise one message could have thousands of them, and memberlist would have all checked.
func (g *gossip) isForged(n *memberlist.Node) bool {
	return n.Name != g.name && !g.members.has(n) && !g.members.hasNewer(n) && errors.Is(g.admitWithin(n, g.inStreams), errForgedCard)
}

// memberlist.EventDelegate

func (g *gossip) NotifyJoin(n *memberlist.Node)   { g.members.put(n) }
func (g *gossip) NotifyUpdate(n *memberlist.Node) { g.members.put(n) }
func (g *gossip) NotifyLeave(n *memberlist.Node)  { g.members.remove(n.Name) }

// members are the nodes that memberlist considers alive. They are copied in its callbacks, because reading its own list is a
// data race. A card counts only as long as the configuration lists the key that signed it. So the thief of a key leaves nothing behind.
type members struct {
	isListed func(region string, signer wire.KeyID) bool // whether the configuration lists a key

	mu       sync.Mutex
	byName   map[string]memberlist.Node
	ofKey    map[wire.KeyID]int              // how many members have a card that this key signed
	admitted map[string]map[string]admission // by region and name: memberlist remembers who is gone, and tells it in push/pulls
	leaving  map[string]bool                 // members that said that they leave
	changed  chan struct{}                   // has a token when the members changed
}

// An admission records when a name was last admitted.
type admission struct {
	at     time.Time // of the admission, or of the departure if the node is gone
	signer wire.KeyID
}

// known returns the member with a name, if its card counts. The caller has mu.
func (m *members) known(name string) (n memberlist.Node, ok bool) {
	if n, ok = m.byName[name]; ok {
		ok = m.isListed(regionOf(name), signerOf(&n))
	}
	return n, ok
}

// noteLeaving notes that a member said that it leaves. Other members pass this on, so a thief of an agent's key can say so, too. So it only matters to what operators see.
func (m *members) noteLeaving(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, here := m.byName[name]; here {
		m.leaving[name] = true
	}
}

// saidGoodbye says whether a node that is gone said that it leaves, and forgets it.
func (m *members) saidGoodbye(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer delete(m.leaving, name)
	return m.leaving[name]
}

func (m *members) put(n *memberlist.Node) {
	c := *n
	c.Addr, c.Meta = slices.Clone(n.Addr), slices.Clone(n.Meta)
	m.mu.Lock()
	m.set(c)
	delete(m.leaving, c.Name) // it is back
	m.mu.Unlock()
	poke(m.changed)
}

// set writes a member. The caller has mu.
func (m *members) set(n memberlist.Node) {
	m.unset(n.Name)
	m.byName[n.Name] = n
	if key := signerOf(&n); key != (wire.KeyID{}) {
		m.ofKey[key]++
	}
}

// unset deletes a member. The caller has mu.
func (m *members) unset(name string) {
	n, ok := m.byName[name]
	if !ok {
		return
	}
	delete(m.byName, name)
	if key := signerOf(&n); m.ofKey[key] > 1 {
		m.ofKey[key]--
	} else {
		delete(m.ofKey, key)
	}
}

func (m *members) remove(name string) {
	m.mu.Lock()
	n, here := m.byName[name]
	m.unset(name)
	m.mu.Unlock()
	if here {
		m.remember(&n)
	}
	poke(m.changed)
}

func (m *members) hasName(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.byName[name]
	return ok
}

// has says whether a node is a member with this address and card.
func (m *members) has(n *memberlist.Node) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	known, ok := m.known(n.Name)
	return ok && sameNode(&known, n)
}

// hasNewer says whether a member has another card that is as new as n's, or newer. A node never makes two cards with one number.
func (m *members) hasNewer(n *memberlist.Node) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	known, ok := m.known(n.Name)
	return ok && !sameNode(&known, n) && cardNumber(n) <= cardNumber(&known)
}

// isRenewal says whether a node has a newer card than the member of this name.
func (m *members) isRenewal(n *memberlist.Node) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	known, ok := m.byName[n.Name]
	return ok && cardNumber(n) > cardNumber(&known)
}

// renew takes a newer card of a member, with its address. Memberlist may ignore this card, since a thief of the gossip key can
// repeat an old one with a high incarnation.
func (m *members) renew(n *memberlist.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	known, here := m.byName[n.Name]
	if _, counts := m.known(n.Name); !here || counts && cardNumber(n) <= cardNumber(&known) {
		return
	}
	known.Addr, known.Port, known.Meta = slices.Clone(n.Addr), n.Port, slices.Clone(n.Meta)
	m.set(known)
	poke(m.changed)
}

// hasRoom says whether a node can be a member. One region has maxRegionMembers at most. So a thief of its key cannot keep out the others. Members
// that are gone count, too, until the numbers of their reports are forgotten. Otherwise he could invent new ones until push/pulls are too large for others.
func (m *members) hasRoom(n *memberlist.Node) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, here := m.byName[n.Name]; !here && len(m.byName) >= maxMembers {
		return false
	}
	same := m.admitted[regionOf(n.Name)]
	if _, known := same[n.Name]; known || len(same) < maxRegionMembers {
		return true
	}
	m.forgetGone(time.Now())
	return len(same) < maxRegionMembers
}

// keyHasRoom says whether the key that signed a node's card can have one more member.
func (m *members) keyHasRoom(n *memberlist.Node) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, here := m.byName[n.Name]
	return here || m.ofKey[signerOf(n)] < maxKeyMembers
}

// forgetGone forgets the names of members that are gone for long, and of those whose key is not listed any more. The caller has mu.
func (m *members) forgetGone(now time.Time) {
	for region, names := range m.admitted {
		maps.DeleteFunc(names, func(name string, a admission) bool {
			_, here := m.byName[name]
			return !here && now.Sub(a.at) > view.NumberAge || !m.isListed(region, a.signer)
		})
		if len(names) == 0 {
			delete(m.admitted, region)
		}
	}
}

// remember notes that the name of a node was admitted, or that the node is gone.
func (m *members) remember(n *memberlist.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	region, now := regionOf(n.Name), time.Now()
	if m.admitted[region] == nil {
		m.forgetGone(now)
		m.admitted[region] = make(map[string]admission)
	}
	m.admitted[region][n.Name] = admission{now, signerOf(n)}
}

func (m *members) count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.byName)
}

// all lists the members by name.
func (m *members) all() []memberlist.Node {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.byName), func(a, b memberlist.Node) int { return strings.Compare(a.Name, b.Name) })
}

// directors lists the directors whose cards count, in no order.
func (m *members) directors() (all []memberlist.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name := range m.byName {
		if regionOf(name) != "" {
			continue
		}
		if n, ok := m.known(name); ok {
			all = append(all, n)
		}
	}
	return all
}

// A broadcast is one report in a queue. A newer one of the same name takes its place.
type broadcast struct {
	name string
	p    *wire.Part
}

// Message implements memberlist.Broadcast. It encodes the report now, so that its age is right. The length never changes: an age has four bytes.
func (b *broadcast) Message() []byte { return wire.EncodeReport(b.p, time.Now()) }

func (b *broadcast) Finished()    {}
func (b *broadcast) Name() string { return b.name }
func (b *broadcast) Invalidates(o memberlist.Broadcast) bool {
	other, ok := o.(*broadcast)
	return ok && other.name == b.name
}

// poke puts a token into a channel of capacity 1, unless one is there.
func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// hostPort is the address of a member as Join takes it.
func hostPort(n memberlist.Node) string { return net.JoinHostPort(n.Addr.String(), fmt.Sprint(n.Port)) }
