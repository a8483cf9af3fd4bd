package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"golang.org/x/sync/errgroup"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/loglimit"
	"github.com/nearcast/nearcast/internal/systemd"
	"github.com/nearcast/nearcast/steer"
)

const (
	// settleTime is how long a starting director waits for the state of another node. Otherwise, if a region failed
	// while the director was away, it would start with an old view.
	settleTime = 2 * time.Second
	// leaveTime is the most time for leaving the mesh at shutdown.
	leaveTime = 3 * time.Second
	// resettleTime replaces settleTime if queries already wait for this process. The last process ended a moment ago, so its saved state is good.
	resettleTime = 200 * time.Millisecond
	// maxListLines is how many lines about the announced names of one region the log has in a minute.
	maxListLines = 30
)

// A director is a process that serves DNS.
type director struct {
	source source
	name   string // name in the mesh and in orders
	state  string // this node's state folder
	log    *slog.Logger
	watch  func(steer.Change) // called for each change; may be nil
	alone  bool               // no other node runs in this process, so it drops its capabilities after binding
	hup    <-chan os.Signal   // has a signal for each requested reload; nil: none
	kept   []*os.File         // the DNS sockets of the last process

	loaded          *loaded                       // owned by run, and then by reloadLoop
	base            *steer.Rankings               // of loaded, without announced names; the same owner
	announced       *announced                    // in use; the same owner
	listLogs        *loglimit.Group               // about announced names, by region; the same owner
	signingFails    bool                          // owned by reloadLoop: the last signAgain failed
	geoUnsaved      bool                          // owned by reloadLoop: the last saveGeo failed
	started         *loaded                       // the settings that need a restart, as they were at the start
	tokens          atomic.Pointer[[]admin.Token] // for the API; after a refused reload, they can be newer than the configuration
	mesh            mesh
	lists           *announce.Store
	challenges      dnsserver.Challenges
	announcedStatus atomic.Pointer[admin.Announced] // nil if no zone allows announced names
	keeper          *steer.Keeper
	dns             *dnsserver.Server
	devices         devices
	admin           *admin.Server
	reloads         *prometheus.CounterVec
	refused         atomic.Pointer[string]             // why not all files on disk are in use; nil if they are
	changed         atomic.Pointer[admin.ConfigChange] // the last reload that changed answers; nil if there was none
	asked           chan reloadRequest
	installs        chan install      // transferred zones
	waits           chan health.Order // from the keeper to giveWaits
	waitsFrom       time.Time         // from when this director gives them
}

// mesh has the methods of the mesh that a director uses.
type mesh interface {
	steer.Mesh
	admin.Mesh
	Adopt(*view.Plan)
	Stats() healthmesh.Stats
	TellDemand(queries float64, regions map[string]health.Demand)
	Challenge([]health.ChallengeChange, time.Duration) error
	Close(context.Context) error
}

// noMesh replaces the mesh if the configuration has none. It never has any evidence.
type noMesh struct{}

func (noMesh) View() *view.View         { return &view.View{} }
func (noMesh) Changed() <-chan struct{} { return nil }
func (noMesh) Rotate(context.Context, healthmesh.KeyChange) (healthmesh.Keyring, error) {
	return healthmesh.Keyring{}, errors.New("the configuration has no mesh, so it has no keys")
}
func (noMesh) Stats() healthmesh.Stats                      { return healthmesh.Stats{} }
func (noMesh) Adopt(*view.Plan)                             {}
func (noMesh) TellDemand(float64, map[string]health.Demand) {}
func (noMesh) Close(context.Context) error                  { return nil }
func (noMesh) Give(context.Context, health.Order) error {
	return errors.New("the configuration has no mesh, so no director could be told")
}

func (noMesh) Challenge([]health.ChallengeChange, time.Duration) error {
	return errors.New("this director started without a mesh: restart it")
}

func (noMesh) Unconfirmed(context.Context, string) []string { return nil }

// run serves until ctx ends. It calls ready once, when it answers queries.
func (d *director) run(ctx context.Context, ready func()) (err error) {
	if d.loaded.Mesh.Listen != "" {
		lock, err := lockState(d.state)
		if err != nil {
			return err
		}
		defer lock.Close()
	}
	d.limitGeoAtStart()
	d.lists, d.listLogs = announce.Open(d.state, d.name, d.log), loglimit.NewGroup(d.log, maxListLines)
	d.announced = d.loaded.admit(d.lists.Lists(), nil, time.Now())
	if d.mesh, err = d.join(ctx); err != nil {
		return err
	}
	d.waitsFrom = time.Now().Add(waitLeases * d.loaded.Mesh.Lease)
	d.startKeeper()
	d.keeper.OnChange(d.watch)
	d.waits = make(chan health.Order, health.MaxWaits)
	d.keeper.OnWait(d.queueWait)
	if err := d.listen(); err != nil {
		return errors.Join(err, d.leave())
	}
	// DNS ends last. So after a restart, queries wait only until the next process has started.
	answering, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	var dns errgroup.Group
	dns.Go(func() error { return d.dns.Serve(answering) })
	if d.alone {
		d.announce()
	}
	debug.FreeOSMemory() // reading the geography left unused memory
	d.afterChange(nil)
	d.loaded.logWarnings(d.log)
	if why := d.loaded.refusedGeo; why != "" {
		d.log.Warn(why)
		d.refused.Store(d.notInUse(d.loaded))
	}
	defer logStop(ctx, d.log)()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { d.keeper.Run(ctx); return nil })
	group.Go(func() error { d.tellDemand(ctx); return nil })
	group.Go(func() error { d.firstWaits(ctx); return nil })
	for range waitGivers {
		group.Go(func() error { d.giveWaits(ctx); return nil })
	}
	group.Go(func() error { return d.admin.Serve(ctx) })
	group.Go(func() error { return d.reloadLoop(ctx) })
	d.log.Info("ready", "dns", d.dns.Addrs(), "admin", d.admin.Addr(), "snapshot", d.keeper.Snapshot().Generation)
	ready()
	err = group.Wait()
	d.challenges.End()
	err = errors.Join(err, d.leave(), d.devices.detach()) // from now on, queries go to the sockets, where they can wait
	stop()
	return errors.Join(err, dns.Wait(), d.devices.close())
}

// startKeeper builds the first snapshot. The mesh may have brought newer lists than those on disk.
func (d *director) startKeeper() {
	saved := d.announced
	if d.announced = d.loaded.admit(d.lists.Lists(), saved, time.Now()); !d.announced.hasSamePlan(saved) {
		d.mesh.Adopt(d.announced.plan())
	}
	d.base = d.loaded.rankings()
	rankings, status := d.announced.rankings(d.base, nil)
	d.keeper = steer.NewKeeper(rankings, d.mesh, d.log)
	d.challenges.Follow(rankings.Set)
	d.showAnnounced(status)
}

// leave leaves the mesh.
func (d *director) leave() error {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTime)
	defer cancel()
	return d.mesh.Close(ctx)
}

// join connects this node to the mesh and waits until it has a good view. Directors answer queries from the first
// moment, so the first view must be correct.
func (d *director) join(ctx context.Context) (mesh, error) {
	if d.loaded.Mesh.Listen == "" {
		return noMesh{}, nil
	}
	m, err := healthmesh.Start(healthmesh.Options{
		Config: d.loaded.Mesh, Name: d.name, Role: "director", Dir: d.state, Log: d.log,
		Agents: d.loaded.Listen.Agents, Lists: d.lists, OnChallenges: d.challenges.Set, Plan: d.announced.plan(), Identity: d.loaded.self, Version: version(),
	})
	if err != nil {
		return nil, err
	}
	bound := settleTime
	if len(d.kept) > 0 {
		bound = resettleTime
	}
	settle, cancel := context.WithTimeout(ctx, bound)
	defer cancel()
	m.Settled(settle)
	return m, nil
}

// listen opens all sockets, and then gives up the right to open ports below 1024.
func (d *director) listen() (err error) {
	watchdog, err := systemd.Watchdog()
	if err != nil {
		return fmt.Errorf("watchdog: %w", err)
	}
	if len(d.kept) > 0 {
		// Otherwise systemd would still have the sockets of addresses that are not configured any more.
		tellSystemd(d.log, systemd.Keep(nil))
	}
	d.started = d.loaded.settingsAtStart()
	d.asked, d.installs = make(chan reloadRequest), make(chan install)
	d.dns, err = dnsserver.Listen(dnsserver.Options{
		Listen: d.loaded.Listen.DNS, ListenTLS: d.loaded.Listen.TLS, Snapshot: d.keeper.Snapshot, View: d.mesh.View,
		Install: d.install, Expire: d.expire, Challenges: &d.challenges, Challenge: d.mesh.Challenge, Log: d.log,
		Inherited: d.kept, Watchdog: watchdog, Alive: func() { tellSystemd(d.log, systemd.Alive()) },
	})
	if err != nil {
		return err
	}
	metrics := prometheus.NewRegistry()
	d.reloads = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "nearcast_reloads_total", Help: "Reloads of the configuration by result: applied or refused.",
	}, []string{"result"})
	d.reloads.WithLabelValues("applied")
	d.reloads.WithLabelValues("refused")
	refused := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "nearcast_reload_refused", Help: "1 while the files on disk are not all in use: the configuration has errors or needs a restart, or new geographic data would move too many people.",
	}, func() float64 {
		if d.refused.Load() != nil {
			return 1
		}
		return 0
	})
	storeFailing := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "nearcast_store_failing", Help: "1 while the store of the configuration (-c with an address) does not answer, or refuses this director.",
	}, func() float64 {
		if d.source.mirror.failure() != nil {
			return 1
		}
		return 0
	})
	departures := admin.NewDepartures()
	d.keeper.OnDeparture(departures.Add)
	metrics.MustRegister(
		d.dns, d.reloads, refused, storeFailing, departures, admin.StateMetrics{Snapshot: d.keeper.Snapshot, View: d.mesh.View, Stats: d.mesh.Stats, Announced: d.announcedStatus.Load, Version: version()},
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	d.tokens.Store(&d.loaded.tokens)
	d.admin, err = admin.Listen(admin.Options{
		Addr: d.loaded.adminAddr(), Node: d.name, Tokens: func() []admin.Token { return *d.tokens.Load() },
		Snapshot: d.keeper.Snapshot, Follow: d.keeper.Follow, Explain: d.dns.Explain, Transferred: d.dns.Transferred, Mesh: d.mesh, Metrics: metrics, Reload: d.askReload, AcceptGeo: d.acceptGeo, Announced: d.announcedStatus.Load, Confirm: d.confirm,
		Refused: d.notCurrent, LastChange: d.changed.Load, Log: d.log,
	})
	if err == nil {
		d.openDevices(metrics)
	}
	if err == nil && d.alone {
		err = dropCapabilities(rights{})
	}
	if err != nil {
		return errors.Join(err, d.dns.Close(), d.devices.close())
	}
	return nil
}

// nodeName returns a node's name in the mesh. It is unique, because nodes on the same host have different ports.
func nodeName(role, meshListen string) string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown-host"
	}
	if meshListen == healthmesh.NoGossip {
		return role + "@" + host
	}
	return role + "@" + host + ":" + portOf(meshListen)
}

func portOf(addr string) string {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return "0"
	}
	return port
}

// A reloadRequest is a reload that a client of the API asks for.
type reloadRequest struct {
	by        admin.Caller
	acceptGeo bool       // see reload
	onlyLists bool       // read no file, and only follow the lists of announced names
	done      chan error // with room for the result
}

// askReload requests a reload from the loop, for the API.
func (d *director) askReload(ctx context.Context, by admin.Caller) error {
	return d.ask(ctx, reloadRequest{by: by})
}

// acceptGeo requests a reload that takes any valid geographic data.
func (d *director) acceptGeo(ctx context.Context, by admin.Caller) error {
	return d.ask(ctx, reloadRequest{by: by, acceptGeo: true})
}

func (d *director) ask(ctx context.Context, q reloadRequest) error {
	if m := d.source.mirror; m != nil && !q.onlyLists {
		_ = m.fetch(ctx, quickFetch) // the reply has the problem. Local files are read anyway
	}
	q.done = make(chan error, 1)
	select {
	case d.asked <- q:
	case <-ctx.Done():
		return fmt.Errorf("a reload is under way: %w", ctx.Err())
	}
	select {
	case err := <-q.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
