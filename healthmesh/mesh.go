// Package healthmesh is a node's part in the mesh: it joins the others, gossips reports and orders over memberlist, and keeps its state on disk. Package
// view decides what the reports mean. It knows nothing of zones, places, DNS answers or configuration files.
package healthmesh

import (
	"cmp"
	"context"
	"crypto/ecdh"
	"crypto/hpke"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/loglimit"
)

// Options are what a node needs beside its Config.
type Options struct {
	Config   Config
	Name     string          // unique in the mesh, and the same over restarts; at most 128 bytes
	Role     string          // "director" or "agent"
	Region   string          // an agent's
	Dir      string          // state folder of this node and no other, made if absent
	Plan     *view.Plan      // what the configuration says of regions; nil: nothing
	Identity *wire.Identity  // what this node signs with; nil: nothing
	Version  string          // of the program. Others see 24 characters
	Lists    *announce.Store // the announced names; the mesh saves them and keeps them up to date. nil: a store without a disk
	Agents   string          // of a director: "host:port" for the TLS streams of agents; "": none
	Log      *slog.Logger
	// OnChallenges makes a director serve these challenges for certificates, and no others. It must not block. nil: the node takes no challenges.
	OnChallenges func([]health.Challenge)

	// These replace the machine's own network, clock and disk. Nil: the machine's own.
	Transport memberlist.NodeAwareTransport // in place of sockets on Config.Listen; the mesh shuts it down
	Wall      func() time.Time              // the wall clock: incarnations, the times of orders and the ages of those on disk go by it, and no lease or pause does
	Disk      Disk                          // in place of Dir

	tune func(*memberlist.Config) // for tests; nil otherwise
}

// Mesh is a node's part in the mesh. One goroutine owns its table.
type Mesh struct {
	loop *eventLoop
	list *memberlist.Memberlist // nil for an agent that does not gossip
	addr string

	moved map[string]float64 // of a director: see health.Demand, by region. Only TellDemand uses it

	stopJoining context.CancelFunc
	stopLoop    context.CancelFunc
	stopWriter  context.CancelFunc
	joining     sync.WaitGroup // the joiner and anti-entropy
	stopTunnels context.CancelFunc
	exchanging  sync.WaitGroup // tunnels, and the exchange of lists and challenges
	running     sync.WaitGroup // the event loop
	writing     sync.WaitGroup // the writers of the state and of the lists
	stopped     chan struct{}  // closed when Close begins to stop the goroutines
	closing     sync.Once
	closed      error
}

// Start loads the state on disk, binds, and joins in the background, for ever.
func Start(o Options) (*Mesh, error) {
	if err := o.complete(); err != nil {
		return nil, err
	}
	past, err := readState(o.Disk, o.Plan, o.Log)
	if err != nil {
		return nil, err
	}
	keys, ring, keyFile, err := keysAtStart(o.Config.keyFile(), past)
	if err != nil {
		return nil, err
	}
	// A new life: a number larger than any before, on disk before the first report. The thief of a key can make this number as large as possible. With a new key, it
	// begins again.
	if key := o.Identity.KeyID(); past.Signer != key {
		past.Incarnation, past.Signer = 0, key
	}
	past.Incarnation = max(past.Incarnation+1, uint64(o.Wall().UnixMilli()))
	if err := past.write(o.Disk); err != nil {
		// Not fatal: the clock still keeps the incarnation from going back.
		o.Log.Error("the state file cannot be written", "error", err)
	}
	c := newEventLoop(o, past)
	c.keys.latest, c.keys.file, c.keys.listed = ring, keyFile, ring != nil && past.RingListed
	c.gossip.plan = c.plan.Load
	m := &Mesh{loop: c, moved: make(map[string]float64), stopped: make(chan struct{})}
	var secure *tls.Config
	if o.Agents != "" || o.Config.Listen == NoGossip {
		if secure, err = c.tunnels.tlsConfig(); err != nil {
			return nil, err
		}
	}
	var agents net.Listener
	if o.Agents != "" {
		if agents, err = net.Listen("tcp", o.Agents); err != nil {
			return nil, fmt.Errorf("%w. Choose another address with listen.agents or --agents", err)
		}
	}
	if o.Config.Listen == NoGossip {
		c.packets.interval = o.Config.Beat
	} else if err := m.startGossip(keys); err != nil {
		if agents != nil {
			err = errors.Join(err, agents.Close())
		}
		return nil, err
	}
	m.run(agents, secure)
	return m, nil
}

// startGossip binds, and connects the event loop to memberlist.
func (m *Mesh) startGossip(keys [][]byte) error {
	c, o := m.loop, m.loop.o
	conf, err := listConfig(o, keys, c.gossip)
	if err != nil {
		return err
	}
	c.keys.installed, c.lists.gated = conf.Keyring, c.gossip.gated
	c.publishCard()
	list, err := memberlist.Create(conf)
	if err != nil {
		return errors.Join(fmt.Errorf("mesh on %s: %w", o.Config.Listen, err), conf.Transport.Shutdown())
	}
	if len(keys) == 0 {
		o.Log.Warn("gossip is neither encrypted nor authenticated: there is no key file", "listen", o.Config.Listen)
	}
	m.list, m.addr = list, net.JoinHostPort(host(o.Config.Listen), strconv.Itoa(conf.BindPort))
	c.membership.updateNode = func() { _ = list.UpdateNode(metaTimeout) } // an error says that others have it later
	c.membership.addr = hostPort(*list.LocalNode())
	c.publishCard() // the card is for this address
	c.updateView(time.Now())
	c.packets.send = func(n memberlist.Node, b []byte) error { return list.SendBestEffort(&n, b) }
	c.packets.stream = func(n memberlist.Node, b []byte) error { return list.SendReliable(&n, b) }
	c.packets.write, c.packets.interval = writerTo(conf), conf.GossipInterval
	c.keys.offer.write = func(to memberlist.Node, packet []byte) error {
		_, err := conf.Transport.(memberlist.NodeAwareTransport).WriteToAddress(packet, to.FullAddress())
		return err
	}
	c.joiner.self = []string{m.addr, list.LocalNode().Address()}
	c.joiner.join = func(addr string) error {
		_, err := list.Join([]string{addr})
		if cause := errors.Unwrap(err); cause != nil {
			return cause // memberlist returns a list of errors, here with one
		}
		return err
	}
	c.antiEntropy.pull = c.joiner.join
	if f, ok := conf.Transport.(*filter); ok {
		f.start()
	}
	return nil
}

// complete fills in defaults and refuses what the mesh cannot work with.
func (o *Options) complete() error {
	o.Log = cmp.Or(o.Log, slog.Default())
	o.Config = o.Config.withDefaults()
	o.Version = o.Version[:min(len(o.Version), maxVersion)]
	if o.Plan != nil {
		o.Plan = o.Plan.Indexed()
	}
	switch {
	case !health.ValidName(o.Name, health.MaxName):
		return fmt.Errorf("node name %q; accepted: 1 to %d printable characters", o.Name, health.MaxName)
	case o.Role == roleAgent && !health.ValidName(o.Region, health.MaxRegionName):
		return fmt.Errorf("agent's region %q; accepted: 1 to %d printable characters", o.Region, health.MaxRegionName)
	case o.Role == roleDirector && o.Region != "" || o.Role != roleDirector && o.Role != roleAgent:
		return fmt.Errorf("role %q in region %q; accepted: %q without a region, %q with one", o.Role, o.Region, roleDirector, roleAgent)
	case o.Role == roleDirector && !o.Plan.ListsDirector(o.Identity):
		return errUnlisted
	case o.Role == roleAgent && strings.Contains(o.Region, "/"), o.Role == roleDirector && strings.Contains(o.Name, "/"):
		return fmt.Errorf("node name %q, region %q: a director's name and a region must not contain /", o.Name, o.Region)
	case o.Dir == "" && o.Disk == nil:
		return errors.New("mesh without a state folder")
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Disk == nil {
		o.Disk = folder(o.Dir)
		if err := os.MkdirAll(o.Dir, 0o700); err != nil {
			return fmt.Errorf("%v: %w", o.Disk, err)
		}
	}
	return nil
}

func newEventLoop(o Options, past nodeState) *eventLoop {
	now := time.Now()
	private, err := ecdh.X25519().GenerateKey(nil)
	if err != nil {
		panic(err) // never
	}
	box, err := hpke.NewDHKEMPrivateKey(private)
	if err != nil {
		panic(err) // never
	}
	c := &eventLoop{
		o:           o,
		gossip:      newGossip(o, private.PublicKey().Bytes()),
		antiEntropy: newAntiEntropy(o.Config.Beat),
		requests:    newRequests(),
		published:   published{changed: make(chan struct{}, 1), settled: make(chan struct{})},
		logs:        limitedLogs{silences: loglimit.NewGroup(o.Log, maxSilences), members: loglimit.NewGroup(o.Log, maxMemberLines)},
		reports:     reports{table: view.NewTable(o.Config.Lease), states: view.States{Regions: view.RestoreRegions(past.Regions), Start: now}},
		orders:      orders{Orders: view.RestoreOrders(past.SavedOrders, o.Wall(), now)},
		own:         ownReports{number: wire.Numbering{Incarnation: past.Incarnation}, born: now, ahead: ahead(past.Incarnation, o.Wall())},
		membership: membership{
			peers: recallPeers(past, o.Wall(), now), proofs: recallProofs(past, now), cardNumber: past.CardNumber,
			denials: make(map[string]time.Time), unlisted: make(map[string]unlistedNode), differing: make(map[string]time.Time),
		},
		keys:      keyState{box: box, private: private, offer: keyOffer{lacking: make(map[string]memberlist.Node)}},
		witnesses: witnessing{changed: make(chan struct{}, 1), until: make(map[health.EndpointID]time.Time)},
		demands:   demands{told: make(map[string]toldDemand), saved: health.DecodeOverflow(past.Overflow)},
		limits:    signatureLimits{wasted: newTally[string](mergePause), reports: newTally[source](time.Second)},
		saving:    saving{writer: newStateWriter(o.Disk, o.Log)},
		asked:     askedNodes{shared: make(map[string]time.Time), answers: make(map[string]answer)},
	}
	plan := func() *view.Plan { return c.plan.Load().OrEmpty() }
	c.tunnels, c.lists = newTunnels(o, c.gossip, plan), newListExchanger(o, c.gossip, plan)
	if c.challenges = newChallengeExchanger(o, c.gossip, &c.packets, plan); o.OnChallenges == nil {
		c.gossip.inbox.challenges = nil
	}
	c.rejected.init(o.Log)
	c.reports.table.LearnNumbers(past.Numbers, now)
	if o.Plan != nil {
		c.plan.Store(o.Plan)
	}
	c.reports.table.DropUnlisted(c.plan.Load())
	c.membership.peers.dropUnlisted(c.plan.Load())
	c.joiner = &joiner{
		seeds: o.Config.Join, members: c.gossip.members, log: o.Log,
		first: make(chan bool, 1), soon: make(chan struct{}, 1), known: make(map[string]error),
	}
	addrs := c.membership.peers.lost(nil)
	c.joiner.peers.Store(&addrs)
	c.joiner.refused.Store(new([]string))
	c.publishCard()
	c.reports.shown = c.reports.states
	c.published.view.Store(&view.View{Regions: map[string]*view.Region{}, Starts: past.Starts})
	c.updateView(now)
	return c
}

// run starts the goroutines. Close ends them. agents is the listener for tunnels, nil if there is none.
func (m *Mesh) run(agents net.Listener, secure *tls.Config) {
	c := m.loop
	exchanging, stopTunnels := context.WithCancel(context.Background())
	joining, stopJoining := context.WithCancel(context.Background())
	running, stopLoop := context.WithCancel(context.Background())
	writing, stopWriter := context.WithCancel(context.Background())
	m.stopJoining, m.stopLoop, m.stopWriter, m.stopTunnels = stopJoining, stopLoop, stopWriter, stopTunnels
	saved := c.lists.store.Lists()
	m.writing.Go(func() { c.lists.store.Save(saved, writing.Done()) })
	m.writing.Go(func() { c.saving.writer.run(writing.Done()) })
	m.running.Go(func() { c.run(running) })
	m.exchanging.Go(func() { c.lists.run(exchanging) })
	if c.o.OnChallenges != nil {
		c.challenges.restore(time.Now())
		m.exchanging.Go(func() { c.challenges.run(exchanging) })
		m.writing.Go(func() { c.challenges.save(writing.Done()) })
	}
	if agents != nil {
		m.exchanging.Go(func() { c.tunnels.accept(exchanging, agents, secure) })
	}
	if m.list == nil {
		for _, addr := range c.o.Config.Connect {
			m.exchanging.Go(func() { c.tunnels.connect(exchanging, addr, secure) })
		}
		return
	}
	m.joining.Go(func() { c.joiner.run(joining) })
	m.joining.Go(func() { c.antiEntropy.run(joining) })
}

// Addr returns the address that the node listens on. If Listen has port 0, it has the port that the system chose.
func (m *Mesh) Addr() string { return m.addr }

// View returns the newest view, at agents without states of regions. Never nil.
func (m *Mesh) View() *view.View { return m.loop.published.view.Load() }

// Changed returns a channel that has a token after the view has changed. Changes of load and capacity alone give at most ten tokens a second. Any other
// change gives one at once.
func (m *Mesh) Changed() <-chan struct{} { return m.loop.published.changed }

var errClosed = errors.New("the mesh is closed")

// ErrUnsaved says that an order is in force, but this node could not save it.
var ErrUnsaved = errors.New("the order is in force, but not on this node's disk")

// Give puts an order into force at every director. It returns when the order is in this node's view and on its disk. It sets By and At. If the plan lists
// directors, this node must be one of them. The error is ErrUnsaved if the disk fails, or hangs until ctx ends.
func (m *Mesh) Give(ctx context.Context, o health.Order) error {
	g := orderRequest{o, make(chan error, 1)}
	select {
	case m.loop.requests.orders <- g:
	case <-ctx.Done():
		return ctx.Err()
	case <-m.stopped:
		return errClosed
	}
	select {
	case err := <-g.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrUnsaved, ctx.Err())
	}
}

// Publish sends s to the other nodes as this agent's state, at once and on every beat. Only for agents. It never blocks.
func (m *Mesh) Publish(s health.Status) {
	if m.loop.o.Role != roleAgent {
		panic("healthmesh: only agents publish")
	}
	s.Endpoints = maps.Clone(s.Endpoints)
	m.loop.requests.status.Store(&s)
	poke(m.loop.requests.newStatus)
}

// Adopt replaces the plan after the configuration has changed. The caller must not change p any more.
func (m *Mesh) Adopt(p *view.Plan) {
	m.loop.plan.Store(p.Indexed())
	poke(m.loop.requests.newPlan)
}

// WitnessTargets returns a function that lists the endpoints of other regions that this agent must check. changed has a token after this list has changed.
func (m *Mesh) WitnessTargets() (changed <-chan struct{}, list func() []health.EndpointID) {
	return m.loop.witnesses.changed, func() []health.EndpointID {
		if d := m.loop.witnesses.targets.Load(); d != nil {
			return *d
		}
		return nil
	}
}

// Stats are counters of this node since its start, and sizes now.
type Stats struct {
	Members     int    // of the mesh, this node included
	Dropped     uint64 // messages lost because the event loop was behind; they come again
	Undecodable uint64 // messages, reports and orders that were not understood
	Refused     uint64 // reports and orders beyond a bound
	Forged      uint64 // reports and orders without a valid signature by a listed key
	Earlier     uint64 // reports that agents made before their last restart
	Queued      int    // messages waiting for gossip
}

// Stats returns the counters.
func (m *Mesh) Stats() Stats {
	g := m.loop.gossip
	return Stats{
		Members:     g.members.count(),
		Dropped:     g.inbox.dropped.Load(),
		Undecodable: m.loop.rejected.n[notUnderstood].Load(),
		Refused:     m.loop.rejected.n[outOfBounds].Load(),
		Forged:      m.loop.rejected.n[notGenuine].Load(),
		Earlier:     m.loop.rejected.n[outOfDate].Load(),
		Queued:      g.changes.size() + g.beats.size(),
	}
}
