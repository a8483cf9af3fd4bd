package healthmesh

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// membership is the event loop's state of the members, of former members, and of nodes that are refused.
type membership struct {
	nodes      []memberlist.Node    // the members, sorted by name
	updated    time.Time            // when nodes was last updated
	peers      peerBook             // nodes that are or were members
	proofs     map[string]time.Time // when a member or peer last proved that it lives
	denials    map[string]time.Time // when a node that is no member, but is in peers, last said that it lives
	admittedBy *view.Plan           // all nodes are admitted by this plan
	addr       string               // this node's address for others; "" before it has begun
	cardNumber uint64               // of this node's last card
	updateNode func()               // tells others of a new card; nil before the node has begun

	tunnels   tunnelMembers
	unlisted  map[string]unlistedNode // nodes that run and are refused, by name
	differing map[string]time.Time    // since when nodes have had another configuration than this director; empty at agents
}

// An unlistedNode sends messages, but the configuration does not list its key.
type unlistedNode struct {
	view.Member
	last time.Time // when its last message came
}

const (
	maxUnlisted  = 16          // a thief of the gossip key can invent such nodes. There is always room for those that were members, at most maxPeers
	unlistedTime = time.Minute // since the last message, until the node counts as stopped. Most nodes send one every few seconds
)

// reason returns the value of view.Gone.Refused.
func (u unlistedNode) reason() string {
	if u.Signer == (wire.KeyID{}) {
		return view.NoIdentity
	}
	return view.UnlistedKey
}

// noteUnlisted notes that an unlisted node runs.
func (m *membership) noteUnlisted(n memberlist.Node, now time.Time) {
	all := m.unlisted
	maps.DeleteFunc(all, func(_ string, u unlistedNode) bool { return now.Sub(u.last) >= unlistedTime })
	_, known := all[n.Name]
	_, wasMember := m.peers[n.Name]
	if known || wasMember || len(all) < maxUnlisted {
		all[n.Name] = unlistedNode{member(n), now}
	}
}

// updateMembers updates the members from memberlist's list, logs the changes, and saves them.
func (c *eventLoop) updateMembers(now time.Time) bool {
	c.membership.updated = now
	before := c.membership.nodes
	all, plan := c.gossip.members.all(), c.plan.Load()
	if plan == c.membership.admittedBy {
		c.membership.nodes = all
	} else { // it may list other keys
		c.membership.nodes = slices.DeleteFunc(slices.Clone(all), func(n memberlist.Node) bool { return n.Name != c.gossip.name && admit(plan, &n) != nil })
	}
	c.membership.peers.update(before, c.membership.nodes, c.gossip.name, now)
	maps.DeleteFunc(c.membership.denials, func(name string, _ time.Time) bool { _, known := c.membership.peers[name]; return !known })
	c.noteGone(before)
	if plan != c.membership.admittedBy {
		c.membership.peers.dropUnlisted(plan)
	}
	if len(c.membership.nodes) == len(all) {
		c.membership.admittedBy = plan
	}
	var known []memberlist.Node
	for _, p := range c.membership.peers {
		if n, ok := p.node(); ok {
			known = append(known, n)
		}
	}
	c.gossip.links.Store(c.gossip.links.Load().linkTo(append(known, c.membership.nodes...), c.keys.private))
	addrs := c.membership.peers.lost(c.membership.nodes)
	c.joiner.peers.Store(&addrs)
	c.updateTunnelMembers(now)
	c.updateListPeers()
	if c.o.Config.Listen == NoGossip { // a director may have just started, and has no report yet
		c.sendStatus(now)
		c.askForReports(now)
	}
	c.save(nil)
	return true
}

// goneShown is how long a node that is gone stays in the view.
const goneShown = 24 * time.Hour

// noteGone logs the nodes that have joined, left or been lost since before, and notes which ones left.
func (c *eventLoop) noteGone(before []memberlist.Node) {
	named := func(nodes []memberlist.Node) map[string]bool {
		all := make(map[string]bool, len(nodes))
		for _, n := range nodes {
			all[n.Name] = true
		}
		return all
	}
	was, is := named(before), named(c.membership.nodes)
	for name := range was {
		if is[name] || name == c.gossip.name { // this node is gone from its own list when it leaves
			continue
		}
		left := c.gossip.members.saidGoodbye(name) && !c.stillReports(name)
		if p, ok := c.membership.peers[name]; ok {
			p.Left = left
			c.membership.peers[name] = p
		}
		// A mesh without a gossip key does not show how a node went. An agent can miss the last message of a node. Directors get it several times.
		if !c.gossip.gated || !left && c.o.Role == roleAgent {
			c.logOf(name).Log(slog.LevelInfo, "a node is gone from the mesh", "member", name)
		} else {
			c.logGone(name, left)
		}
	}
	for name := range is {
		if !was[name] && name != c.gossip.name {
			c.logOf(name).Log(slog.LevelInfo, "a node joined the mesh", "member", name)
		}
	}
}

func (c *eventLoop) logGone(name string, left bool) {
	if left {
		c.logOf(name).Log(slog.LevelInfo, "a node left the mesh", "member", name)
	} else {
		c.logOf(name).Log(slog.LevelWarn, "a node disappeared without a normal stop: see if it runs, and if you can reach it from this machine", "member", name)
	}
}

// stillReports says whether a node is an agent whose last report does not say that it leaves. Directors get this report from each agent that stops.
func (c *eventLoop) stillReports(name string) bool {
	region, agent, ofAgent := strings.Cut(name, "/")
	return ofAgent && c.o.Role == roleDirector && c.reports.table.HasAgent(view.AgentKey{Region: region, Name: agent}, time.Time{})
}

// goneNodes lists the nodes that left or were lost within goneShown, the last one first, and then nodes that run and never were members.
func (c *eventLoop) goneNodes(now time.Time) (all []view.Gone) {
	shown := make(map[string]bool, len(c.membership.nodes))
	for _, n := range c.membership.nodes {
		shown[n.Name] = true
	}
	for name := range c.membership.tunnels.here {
		shown[name] = true
	}
	otherKey := *c.joiner.refused.Load()
	for _, p := range c.membership.peers.list() {
		n, ok := p.node()
		if !ok || shown[p.Name] || now.Sub(p.Seen) >= goneShown {
			continue
		}
		shown[p.Name] = true
		g := view.Gone{Member: member(n), Left: p.Left, Since: p.Seen}
		if slices.Contains(otherKey, p.Addr) {
			g.Refused = view.OtherGossipKey
		} else if u := c.membership.unlisted[p.Name]; now.Sub(u.last) < unlistedTime {
			g.Member, g.Refused = u.Member, u.reason()
		}
		all = append(all, g)
	}
	for _, g := range c.membership.tunnels.gone {
		if !shown[memberName(g.Region, g.Name)] && now.Sub(g.Since) < goneShown {
			all = append(all, g)
		}
	}
	slices.SortStableFunc(all, func(a, b view.Gone) int { return b.Since.Compare(a.Since) })
	for _, name := range slices.Sorted(maps.Keys(c.membership.unlisted)) {
		if u := c.membership.unlisted[name]; !shown[name] && now.Sub(u.last) < unlistedTime {
			all = append(all, view.Gone{Member: u.Member, Refused: u.reason()})
		}
	}
	return all
}
