// Package agent does an agent's work in its region: it runs health checks, watches the backends, reads the load, and publishes the results. It does not
// depend on package healthmesh.
package agent

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/load"
)

// Options are what an agent does in its region.
type Options struct {
	Region      string         // the agent's own
	Targets     []check.Target // the endpoints of all regions, also those without a check. Of other regions, the agent checks only its witness targets
	Load        load.Config
	Backends    BackendsConfig
	Capacity    float64       // configured
	MaxCapacity float64       // bound of the backends' capacity; below Capacity: Capacity is the bound
	SlowStart   time.Duration // how long the reported capacity takes to rise; 0: it rises at once
	Free        bool          // report the free capacity, because a service shares clients by it
	Follow      load.Follow   // how the region passes on clients when it is full
	Dial        check.Dial    // how checks connect; nil: over the machine's network
	Alive       func()        // called about once a second while the agent works, for a watchdog; may be nil
	Log         *slog.Logger
}

// The bounds of an agent's work.
const (
	maxChecks    = 128         // checks of the own region that run at once: each has a socket
	maxFarChecks = 1024        // the same of other regions: if a region with hundreds of endpoints goes dark, each check waits for seconds, at first with four sockets
	maxPhase     = time.Second // until the first check, so that checks are not in step
	refresh      = time.Second // between two calls of Options.Alive. So often, the agent also publishes when its checks of other regions last succeeded
)

// A Mesh publishes an agent's results, and chooses the endpoints of other regions that the agent must check: its witness targets.
type Mesh interface {
	Publish(health.Status)
	// WitnessTargets returns a function that lists these endpoints. changed has a token after the list has changed.
	WitnessTargets() (changed <-chan struct{}, list func() []health.EndpointID)
}

// Run checks the targets and reads the load until ctx ends, and publishes every change to m. A value from reload replaces the options. Targets that are in
// both keep their state.
func Run(ctx context.Context, m Mesh, o Options, reload <-chan Options) {
	changed, witnessTargets := m.WitnessTargets()
	run(ctx, m.Publish, o, reload, changed, witnessTargets)
}

func run(ctx context.Context, publish func(health.Status), o Options, reload <-chan Options, changed <-chan struct{}, witnessTargets func() []health.EndpointID) {
	a := &checker{
		publish:      publish,
		results:      make(chan result),
		load:         &load.Tracker{},
		backends:     &backendPool{},
		slots:        make(chan struct{}, maxChecks),
		witnessSlots: make(chan struct{}, maxFarChecks),
	}
	defer a.running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	a.adopt(ctx, o)
	stale := time.NewTicker(check.MinInterval)
	defer stale.Stop()
	successes := time.NewTicker(refresh)
	defer successes.Stop()
	for {
		select {
		case r := <-a.results:
			a.handleResult(r)
		case r := <-a.load.Readings:
			a.publishIf(a.load.Update(r))
		case now := <-stale.C:
			a.publishIf(a.load.Expire(now))
		case <-successes.C:
			a.publishIf(len(a.witnessed) > 0)
			if a.o.Alive != nil {
				a.o.Alive()
			}
		case a.backends.latest = <-a.backends.updates:
			a.publishStatus()
		case o := <-reload:
			a.adopt(ctx, o)
		case <-changed:
			a.witnessed = witnessTargets()
			a.adopt(ctx, a.o)
		case <-ctx.Done():
			return
		}
	}
}

// A checker is the state of an agent's checks, owned by one goroutine.
type checker struct {
	publish func(health.Status)
	results chan result // from the runners' goroutines
	running sync.WaitGroup

	// A token for each check that runs. Checks of other regions wait long for endpoints that are unreachable, and must not hold up others.
	slots, witnessSlots chan struct{}

	o          Options
	witnessed  []health.EndpointID // endpoints of other regions
	endpoints  map[health.EndpointID]*checkedEndpoint
	checks     map[string]*checkRunner // by Target.key
	suppressed uint32                  // flips since the start
	load       *load.Tracker
	backends   *backendPool
}

// adopt replaces the options. Checks that are in both go on.
func (a *checker) adopt(ctx context.Context, o Options) {
	o.Log = cmp.Or(o.Log, slog.Default())
	a.adoptTargets(ctx, o, time.Now())
	a.load = a.load.Reload(ctx, &a.running, load.Options{Source: o.Load, Capacity: o.Capacity, MaxCapacity: o.MaxCapacity, Free: o.Free, Follow: o.Follow, Log: o.Log})
	a.backends = a.backends.reload(ctx, &a.running, o)
	a.o = o
	a.publishStatus()
}

// publishStatus publishes the state of the region.
func (a *checker) publishStatus() {
	s := health.Status{Endpoints: a.states(), Suppressed: a.suppressed}
	a.load.AddTo(&s)
	a.backends.addTo(&s, a.o.Own())
	a.publish(s)
}

func (a *checker) publishIf(changed bool) {
	if changed {
		a.publishStatus()
	}
}

// sleep waits for d. It returns false if ctx ends before.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
