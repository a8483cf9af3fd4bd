package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/agent"
	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/load"
	"github.com/nearcast/nearcast/internal/systemd"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

func newAgent() *cobra.Command {
	var from source
	cmd := &cobra.Command{
		Use:   "agent -c FILE --region REGION",
		Short: "Run an agent: check the endpoints of a region",
		Long: `Run an agent in a region. It checks the endpoints of the region, reads the load, and reports both to the directors. It uses the same
configuration file as the directors. It reloads the file when it changes, or on SIGHUP. SIGTERM stops it.

With --external-dns or --announce, the agent also announces names for its region: see docs/ANNOUNCED.md. With --mesh none, it only connects outwards, so it
works behind NAT and firewalls.`,
		Example: `  nearcast agent -c nearcast.yaml --region us-east --mesh 127.0.0.1:7947
  nearcast agent -c nearcast.yaml --region us-east --mesh none --external-dns 127.0.0.1:8888`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			hup := hangUps()
			ctx, stop := untilSignal(cmd.Context())
			defer stop()
			if err := from.checkAnnounceFlags(); err != nil {
				return err
			}
			log := newLog()
			l, rights, err := from.start(false, log)
			if err != nil {
				return err
			}
			a := &agentProcess{source: from, name: from.node(l), state: from.stateDir(&l.Config), rights: rights, log: log, loaded: l, hup: hup}
			return a.run(ctx)
		},
	}
	from.flags(cmd)
	cmd.Flags().StringVar(&from.agent, "region", "", "region that this agent is in")
	from.agentFlags(cmd)
	cobra.CheckErr(cmd.MarkFlagRequired("region"))
	return cmd
}

// An agentProcess is a process that checks one region and reports.
type agentProcess struct {
	source source
	name   string // name in the mesh
	state  string // this node's state folder
	log    *slog.Logger
	rights rights  // the rights that it kept at the start
	loaded *loaded // owned by reloadLoop once run has begun
	hup    <-chan os.Signal

	lists     *announce.Store
	announced *announced                // in use; owned like loaded
	config    atomic.Pointer[loaded]    // the same as loaded, for other goroutines
	reloaded  chan struct{}             // has a token after config was replaced
	alive     atomic.Pointer[time.Time] // when the loop of the checks last ran
}

// run checks and reports until ctx ends, then leaves the mesh.
func (a *agentProcess) run(ctx context.Context) error {
	lock, err := lockState(a.state)
	if err != nil {
		return err
	}
	defer lock.Close()
	a.config.Store(a.loaded)
	a.alive.Store(new(time.Now()))
	a.lists, a.reloaded = announce.Open(a.state, a.name, a.log), make(chan struct{}, 1)
	a.announced = a.loaded.admit(a.lists.Lists(), nil, time.Now())
	names := a.namesSource()
	servers, err := a.listen(names)
	defer servers.close()
	if err != nil {
		return err
	}
	m, err := healthmesh.Start(healthmesh.Options{
		Config: a.loaded.Mesh, Name: a.name, Role: "agent", Region: a.source.agent, Dir: a.state, Log: a.log,
		Lists: a.lists, Plan: a.announced.plan(), Identity: a.loaded.self, Version: version(),
	})
	if err != nil {
		return err
	}
	reload := make(chan agent.Options)
	defer logStop(ctx, a.log)()
	group, running := errgroup.WithContext(ctx)
	o, status := a.options(m), a.loaded.status(nil)
	group.Go(func() error { return dropCapabilities(a.rights) }) // the mesh has its sockets already
	group.Go(func() error { agent.Run(running, m, o, reload); return nil })
	group.Go(func() error { return a.reloadLoop(running, m, reload) })
	for _, s := range servers {
		group.Go(func() error { return s.serve(running) })
	}
	if a.source.namesFile != "" {
		group.Go(func() error { return a.announceFile(running, names) })
	}
	var left error
	group.Go(func() error { // at once: otherwise others would believe this agent until its checks have ended
		<-running.Done()
		leave, cancel := context.WithTimeout(context.Background(), leaveTime)
		defer cancel()
		left = m.Close(leave)
		return nil
	})
	a.log.Info("agent started", "region", a.source.agent, "endpoints", len(o.Own()))
	tellSystemd(a.log, systemd.Ready(status))
	return errors.Join(group.Wait(), left)
}

func (a *agentProcess) options(m *healthmesh.Mesh) agent.Options {
	l := a.loaded
	r, _ := l.region(a.source.agent)
	return agent.Options{
		Region: a.source.agent, Targets: append(l.targets(), a.announced.targets...), Load: r.Load, Backends: r.Backends,
		Capacity: r.Capacity, MaxCapacity: r.maxCapacity(), SlowStart: zones.OrZero(r.SlowStart), Free: l.sharesByLoad(a.source.agent), Log: a.log,
		Follow: load.Follow{Target: l.target(a.source.agent), TTL: l.longestTTL(a.source.agent), Demand: m.Demand, Saved: m.SavedOverflow()},
		Alive: func() {
			a.alive.Store(new(time.Now()))
			tellSystemd(a.log, systemd.Alive())
		},
	}
}

// sharesByLoad tells if a service shares clients by the load of a region.
func (l *loaded) sharesByLoad(region string) bool {
	return slices.ContainsFunc(l.Set.WithTemplates(), func(s *zones.Service) bool {
		return l.isIn(s, region) && (steer.NeedsLoad(s) || s.Subtree != nil && s.Subtree.Allows(zones.LeastLoad))
	})
}

// target returns the part of its capacity above which a region passes on clients, 0 if it keeps them.
func (l *loaded) target(region string) float64 {
	for _, r := range l.Set.Regions {
		if r.Name == region && r.PassesOn {
			return r.TargetLoad
		}
	}
	return 0
}

// longestTTL returns the longest TTL of the services in a region.
func (l *loaded) longestTTL(region string) (longest time.Duration) {
	for _, s := range l.Set.WithTemplates() {
		if l.isIn(s, region) {
			longest = max(longest, time.Duration(s.TTL)*time.Second)
		}
	}
	return longest
}

// reloadLoop loads the file again on SIGHUP and after a change. If the file has errors, the old configuration stays in
// use.
func (a *agentProcess) reloadLoop(ctx context.Context, m *healthmesh.Mesh, reload chan<- agent.Options) error {
	w, err := watchFiles(a.loaded.filesRead, a.hup, a.log)
	if err != nil {
		return err
	}
	defer w.Close()
	defer a.source.mirror.follow(w.askReload, a.log)()
	a.source.mirror.save(a.loaded, a.log)
	started, pacer := a.loaded.settingsAtStart(), newListPacer()
	defer pacer.due.Stop()
	for {
		by := admin.Caller{From: admin.ThisHost}
		select {
		case <-ctx.Done():
			return nil
		case <-a.lists.Changed():
			pacer.schedule()
			continue
		case <-pacer.due.C:
			pacer.handle(func() { a.follow(ctx, m, reload) })
			continue
		case by.Who = <-w.Changed():
		}
		tellSystemd(a.log, systemd.Reloading())
		next, err := a.source.load(a.loaded)
		w.Reloaded(cmp.Or(next, a.loaded), err)
		tellSystemd(a.log, systemd.Ready(cmp.Or(next, a.loaded).status(err)))
		if err != nil {
			auditRefusal(a.log, by, err)
			continue
		}
		if a.source.rights(&next.Config).programs && !a.rights.programs {
			a.log.Warn("checks of type exec need a restart: an agent that starts without any gives up the right to run programs")
		}
		warnFixed(a.loaded.fixed(next), started.fixed(next), a.log)
		a.source.mirror.save(next, a.log)
		a.loaded = next
		a.config.Store(next)
		select {
		case a.reloaded <- struct{}{}:
		default: // an earlier token is enough
		}
		a.follow(ctx, m, reload)
		admin.Audit(a.log, slog.LevelInfo, by, "reload", fmt.Sprintf("applied: %d endpoints", len(a.options(m).Own())))
	}
}

// follow gives the mesh and the checks all configured and announced endpoints.
func (a *agentProcess) follow(ctx context.Context, m *healthmesh.Mesh, reload chan<- agent.Options) {
	prev := a.announced
	if a.announced = a.loaded.admit(a.lists.Lists(), prev, time.Now()); a.announced.hasSamePlan(prev) {
		return
	}
	m.Adopt(a.announced.plan())
	select {
	case reload <- a.options(m):
	case <-ctx.Done():
	}
}
