package healthmesh

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sync/errgroup"

	"github.com/nearcast/nearcast/healthmesh/view"
)

// The pace of rejoining.
const (
	maxPeers     = 64                 // remembered; a few reach the whole mesh
	peerMemory   = 7 * 24 * time.Hour // a peer not seen for so long is given up, but for the last that were lost; seeds never are
	keptPeers    = 8                  // lost peers that are tried for ever: tries of more that are gone would only hold up a round
	rejoinFirst  = 500 * time.Millisecond
	rejoinLast   = 5 * time.Second // between two tries, so that a partition of any length heals within 10 s of its end
	rejoinAtOnce = 16              // tries at one time: more than a usual mesh has seeds, so that one that answers is found at once
	lookupTime   = 2 * time.Second // for a seed's name
	seedTime     = 2 * time.Second // in which tries of its addresses begin; a name can have hundreds that do not answer
	keyReminder  = time.Minute     // between two warnings that a seed has another gossip key
)

// A joiner tries again and again to join seeds and former members that are no members now. Memberlist itself forgets lost nodes after a minute, so it never
// heals a longer partition.
type joiner struct {
	seeds   []string // as configured; immutable
	self    []string // addresses of this node; immutable
	members *members
	join    func(addr string) error
	log     *slog.Logger
	peers   atomic.Pointer[[]string] // addresses of remembered peers; set by the event loop
	refused atomic.Pointer[[]string] // addresses that refused this node's key in the last round; set by run
	first   chan bool                // gets, after the first round, whether any seed answered
	soon    chan struct{}            // has a token when the next round is due at once: the keys changed, so others may answer now

	reminded time.Time // when the log could last name all seeds with another gossip key; owned by run

	mu    sync.Mutex
	known map[string]error // guarded by mu: the result of the last try of a seed; absent before the first
}

// run tries until ctx ends.
func (j *joiner) run(ctx context.Context) {
	wait := rejoinFirst
	for round := 0; ; round++ {
		answered := j.round(ctx)
		if round == 0 {
			if !answered && ctx.Err() == nil && !j.seedRefusesKey() {
				j.log.Info("this node has reached no other node yet. That is normal for the first node. All others need the address of a running node in mesh.join")
			}
			j.first <- answered
		}
		select {
		case <-time.After(wait/2 + rand.N(wait)): // jitter: nodes that lost each other at once do not try at once
		case <-j.soon:
			wait = rejoinFirst
		case <-ctx.Done():
			return
		}
		wait = min(wait*2, rejoinLast*2/3) // so that with its jitter it is at most rejoinLast
	}
}

// triedAddresses are the addresses that a round need not try again: members, this node, and addresses that it has tried.
type triedAddresses struct {
	mu      sync.Mutex
	taken   map[string]bool // guarded by mu
	refused []string        // guarded by mu: addresses that refused this node's key
}

// claim adds an address. It returns false if the address was there already.
func (c *triedAddresses) claim(addr string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	isNew := !c.taken[addr]
	c.taken[addr] = true
	return isNew
}

// try joins an address, and notes if it refuses this node's key.
func (j *joiner) try(addr string, c *triedAddresses) error {
	err := j.join(addr)
	if refusesKey(err) {
		c.mu.Lock()
		c.refused = append(c.refused, addr)
		c.mu.Unlock()
	}
	return err
}

// round tries all seeds and peers that are neither members nor this node, seeds first. It tries several at once, so one that hangs does not delay the others.
// It returns true if any answered.
func (j *joiner) round(ctx context.Context) bool {
	c := &triedAddresses{taken: make(map[string]bool)}
	for _, addr := range j.self {
		c.claim(addr)
	}
	alone := true
	for _, n := range j.members.all() {
		if member(n).Role == roleDirector && c.claim(hostPort(n)) { // an agent can claim the address of a lost director
			alone = false
		}
	}
	if alone && time.Since(j.reminded) >= keyReminder {
		j.repeatKeyWarnings()
	}
	var answered atomic.Bool
	var group errgroup.Group // its functions return no errors: logOutcome logs them
	group.SetLimit(rejoinAtOnce)
	for _, seed := range j.seeds {
		group.Go(func() error {
			if j.trySeed(ctx, seed, c) {
				answered.Store(true)
			}
			return nil
		})
	}
	for _, addr := range *j.peers.Load() {
		group.Go(func() error {
			if ctx.Err() == nil && slices.Contains(*j.peers.Load(), addr) && c.claim(addr) && j.try(addr, c) == nil { // the list may have changed since the round began
				answered.Store(true)
			}
			return nil
		})
	}
	_ = group.Wait() // see above
	j.refused.Store(&c.refused)
	return answered.Load()
}

// trySeed resolves a seed, and tries all of its addresses that this round has not tried yet. The order is random, so each address has its turn although the
// time is short.
func (j *joiner) trySeed(ctx context.Context, seed string, c *triedAddresses) (answered bool) {
	if ctx.Err() != nil {
		return false
	}
	addrs, err := resolve(ctx, seed)
	tried := err != nil
	rand.Shuffle(len(addrs), func(i, k int) { addrs[i], addrs[k] = addrs[k], addrs[i] })
	for began, i := time.Now(), 0; i < len(addrs) && ctx.Err() == nil && time.Since(began) < seedTime; i++ {
		addr := addrs[i]
		if !c.claim(addr) {
			continue
		}
		tried = true
		if failed := j.try(addr, c); failed != nil {
			err = failed
		} else {
			answered = true
		}
	}
	if answered {
		err = nil // one address of a name is enough
	}
	if tried && ctx.Err() == nil {
		j.logOutcome(seed, err)
	}
	return answered
}

// logOutcome logs when a seed begins to answer, and when it no longer does.
func (j *joiner) logOutcome(seed string, err error) {
	j.mu.Lock()
	before, tried := j.known[seed]
	j.known[seed] = err
	j.mu.Unlock()
	switch {
	case err == nil && !(tried && before == nil):
		j.log.Info("connected to a node of mesh.join", "address", seed)
	case err != nil && (!tried || before == nil):
		text := err.Error() // memberlist quotes what the other node says
		j.log.Warn(seedProblem(err)+". This node keeps trying", "address", seed, "error", text[:min(len(text), maxGossipLine)])
	}
}

// seedRefusesKey says whether a seed probably has another gossip key.
func (j *joiner) seedRefusesKey() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, err := range j.known {
		if refusesKey(err) {
			return true
		}
	}
	return false
}

// repeatKeyWarnings forgets the seeds that refused this node's key. So the next tries log it again.
func (j *joiner) repeatKeyWarnings() {
	j.reminded = time.Now()
	j.mu.Lock()
	defer j.mu.Unlock()
	maps.DeleteFunc(j.known, func(_ string, err error) bool { return refusesKey(err) })
}

// refusesKey says whether a node closed the connection, as it does if it has another gossip key. Memberlist keeps only the text of the error.
func refusesKey(err error) bool { return err != nil && strings.HasSuffix(err.Error(), io.EOF.Error()) }

// seedProblem says what is probably wrong if a seed cannot be joined, and what to do.
func seedProblem(err error) string {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return "a name in mesh.join has no address: correct the name, or see if this machine can resolve it"
	}
	if refusesKey(err) {
		return "a node of mesh.join closed the connection: probably it has another gossip key than this node. Compare mesh.key_file on both nodes. Replace the wrong file, and restart its node. If the files are the same, compare mesh.label"
	}
	return "a node of mesh.join does not answer: see if it runs, and if a firewall blocks its port"
}

// resolve returns the addresses of "host:port".
func resolve(ctx context.Context, seed string) ([]string, error) {
	host, port, err := net.SplitHostPort(seed)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTime)
	defer cancel()
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var addrs []string
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.Unmap().String(), port))
	}
	return addrs, nil
}

// A peer is a node that is or was a member, to be joined again.
type peer struct {
	Name, Region, Addr string    // Region is "" for a director
	Card               []byte    // its last one
	Seen               time.Time // when it was last a member, by this node's monotonic clock
	Left               bool      // it said that it leaves
}

// A peerBook remembers present and former members, by name. The event loop owns it.
type peerBook map[string]peer

// recallPeers reads the peers from a saved state. Peers that were members when it was written count as members until now, since nobody knows when they were
// lost. For the others, the time since the state was written is added to the time that they were lost.
func recallPeers(m nodeState, wall, now time.Time) peerBook {
	b := make(peerBook)
	for _, p := range m.Peers {
		seen := now
		if p.Lost > 0 {
			seen = now.Add(-min(p.Lost, peerMemory) - min(max(wall.Sub(m.Written), 0), peerMemory))
		}
		b[p.Name] = peer{p.Name, p.Region, p.Addr, p.Card, seen, p.Left}
	}
	return b
}

// recallProofs reads from a saved state when its peers last proved that they live.
func recallProofs(m nodeState, now time.Time) map[string]time.Time {
	all := make(map[string]time.Time)
	for _, p := range m.Peers {
		if p.Proved > 0 {
			all[p.Name] = now.Add(-min(p.Proved, peerMemory))
		}
	}
	return all
}

// dropUnlisted forgets the peers whose key the configuration does not list any more. They may be inventions of the thief of this key.
func (b peerBook) dropUnlisted(plan *view.Plan) {
	maps.DeleteFunc(b, func(_ string, p peer) bool {
		card, err := decodeCard(p.Card)
		return err == nil && !plan.ListsSigner(card.region, card.signature)
	})
}

// saved returns the peers as the state file has them.
func (b peerBook) saved(members []memberlist.Node, proofs map[string]time.Time, now time.Time) []savedPeer {
	here := make(map[string]bool, len(members))
	for _, n := range members {
		here[n.Name] = true
	}
	all := make([]savedPeer, 0, len(b))
	for _, p := range b.list() {
		s := savedPeer{Name: p.Name, Region: p.Region, Addr: p.Addr, Card: p.Card, Left: p.Left}
		if !here[p.Name] {
			s.Lost = max(now.Sub(p.Seen), 1)
		}
		if at, ok := proofs[p.Name]; ok {
			s.Proved = max(now.Sub(at), 1)
		}
		all = append(all, s)
	}
	return all
}

// update notes the former and the present members, and drops peers that were lost too long ago. It always keeps the last few that were lost, so a mesh
// without seeds heals, too.
func (b peerBook) update(before, members []memberlist.Node, self string, now time.Time) {
	note := func(nodes []memberlist.Node, seen time.Time) {
		for _, n := range nodes {
			if n.Name != self && !b[n.Name].movedFrom(n, now) {
				b[n.Name] = peer{n.Name, member(n).Region, hostPort(n), n.Meta, seen, false}
			}
		}
	}
	note(before, now.Add(-1))
	note(members, now)
	directors, room := 0, maxPeers-keptPeers
	for _, p := range b {
		if p.Region == "" && now.Sub(p.Seen) <= peerMemory && directors < maxDirect {
			directors++
		}
	}
	room -= directors
	kept := b.lastLost(now)
	for _, p := range takeTurns(b.list(), func(p peer) string { return p.Region }) { // a thief of one region's key can invent many members
		switch {
		case kept[p.Name]:
		case now.Sub(p.Seen) > peerMemory:
			delete(b, p.Name)
		case p.Region == "" && directors > 0:
			directors-- // agents must not push them out: reports go to them
		case room <= 0:
			delete(b, p.Name)
		default:
			room--
		}
	}
}

// lastLost names the last peers that were lost. One region has half of the places, and more only if the others do not need them. Otherwise a thief of its
// key could fill all places with invented members.
func (b peerBook) lastLost(now time.Time) map[string]bool {
	kept := make(map[string]bool)
	for _, most := range []int{keptPeers / view.RegionShare, keptPeers} {
		inRegion := make(map[string]int)
		for _, p := range b.list() {
			if p.Seen.Before(now) && len(kept) < keptPeers && inRegion[p.Region] < most {
				kept[p.Name] = true
				inRegion[p.Region]++
			}
		}
	}
	return kept
}

// list returns all peers, the last seen first. Among equals, directors come first, and then names count.
func (b peerBook) list() []peer {
	all := make([]peer, 0, len(b))
	for _, p := range b {
		all = append(all, p)
	}
	slices.SortFunc(all, func(a, b peer) int {
		if c := b.Seen.Compare(a.Seen); c != 0 {
			return c
		}
		return cmp.Or(cmp.Compare(a.Region, b.Region), cmp.Compare(a.Name, b.Name))
	})
	return all
}

// node returns the peer as it was when it was a member. ok is false if its address is not valid.
func (p peer) node() (n memberlist.Node, ok bool) {
	at, err := netip.ParseAddrPort(p.Addr)
	if err != nil {
		return n, false
	}
	return memberlist.Node{Name: p.Name, Addr: at.Addr().AsSlice(), Port: at.Port(), Meta: p.Card}, true
}

// movedFrom says whether a member's card has an address that the peer had before. A thief of the gossip key can say that the peer has left, and then repeat this card.
// The peer keeps its new address as long as it answers there. No longer, since a node also has an older card if it lost its disk and its clock went back.
func (p peer) movedFrom(member memberlist.Node, now time.Time) bool {
	n, ok := p.node()
	return ok && p.Addr != hostPort(member) && cardNumber(&member) < cardNumber(&n) && signerOf(&member) == signerOf(&n) && now.Sub(p.Seen) < sendAnyway
}

// isAmong says whether a member has the peer's name and address. The members are sorted by name.
func (p peer) isAmong(members []memberlist.Node) bool {
	i, ok := slices.BinarySearchFunc(members, p.Name, func(n memberlist.Node, name string) int { return strings.Compare(n.Name, name) })
	return ok && hostPort(members[i]) == p.Addr
}

// lost returns the addresses of peers that are no members, but not of agents whose address a member has now: it would answer, and each try exchanges the
// whole table. Directors are tried anyway, since an agent can claim the address of a lost one.
func (b peerBook) lost(members []memberlist.Node) []string {
	taken := make(map[string]bool, len(members))
	for _, n := range members {
		taken[hostPort(n)] = true
	}
	var addrs []string
	for _, p := range b.list() {
		if !p.isAmong(members) && (p.Region == "" || !taken[p.Addr]) {
			addrs = append(addrs, p.Addr)
		}
	}
	return addrs
}
