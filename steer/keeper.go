package steer

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/loglimit"
	"github.com/nearcast/nearcast/zones"
)

// Mesh provides the newest view, and signals when there is a new one.
type Mesh interface {
	View() *view.View
	Changed() <-chan struct{}
}

// A Keeper keeps the snapshot that queries read. After NewKeeper, only the goroutine of Run writes it. Any number of
// goroutines may read it.
type Keeper struct {
	snapshot atomic.Pointer[Snapshot] // swapped whole
	mesh     Mesh                     // immutable after NewKeeper
	reloads  chan reload              // from Reload to Run
	log      *slog.Logger
	lines    *loglimit.Group         // about changes, by region; "" for new snapshots; owned by Run
	changed  func(Change)            // called by Run for each change, in order; may be nil
	departed func(*Departure)        // called by Run; may be nil
	wait     func(health.Order) bool // called by Run; may be nil
	waits    map[waitKey]int         // the failures with an order to wait, and how many Run gave for each; owned by Run
	view     *view.View              // the view of the current snapshot; owned by Run
	lag      *stopwatch              // owned by Run
	rested   time.Time               // when Run has rested enough after its builds; owned by Run
	mergeAt  time.Time               // the earliest time for the next merge; owned by Run
	merging  chan merged             // what Run merges beside its other work; nil if nothing; owned by Run
}

// A merged is a snapshot of Run, and the result of its Merge.
type merged struct {
	of, result *Snapshot
	began      time.Time
}

// An agent can change its state all the time. Builds for the mesh then take a part of a processor, one of restShare, after a second in which they take
// all of it. But no change waits longer than longestRest, since it can be a failure or an order of another region.
const (
	restShare   = 4
	restLater   = restShare * time.Second
	longestRest = time.Second
	mergeShare  = 100 // merges take one part of so many of a processor. But none waits longer than longestRest
)

// maxChanges is how many lines about changes of one region the log has in a minute. An outage has fewer. But an agent can change its state 20 times a second. It must not
// hide the failure of another region.
const maxChanges = 60

// NewKeeper builds the first snapshot, so that even the first query gets an answer.
func NewKeeper(s *Rankings, m Mesh, log *slog.Logger) *Keeper {
	k := &Keeper{mesh: m, reloads: make(chan reload), log: log, lines: loglimit.NewGroup(log, maxChanges), view: m.View(), waits: map[waitKey]int{}}
	k.lag = newStopwatch(k.tellDeparture)
	first := Build(Input{Generation: 1, Rankings: s, View: k.view})
	first.answerTimes = newAnswerTimes(s.Set, time.Now())
	k.snapshot.Store(first)
	return k
}

// OnDeparture sets a function that Run calls for each region that evidence took out of answers. Run calls it when the
// time of the last answer with the region is known. OnDeparture must be called before Run.
func (k *Keeper) OnDeparture(f func(*Departure)) { k.departed = f }

// OnChange sets a function that Run calls for each change of a region's state in a service, in order. OnChange must be called before Run.
func (k *Keeper) OnChange(f func(Change)) { k.changed = f }

// OnWait sets a function that takes an order to wait. Run calls it when a region left a service with manual failback. The function must not block. If
// it returns false, Run calls it again for the next view. OnWait must be called before Run.
func (k *Keeper) OnWait(f func(health.Order) bool) { k.wait = f }

// Snapshot returns the snapshot in use. Never nil.
func (k *Keeper) Snapshot() *Snapshot { return k.snapshot.Load() }

// A reload asks Run for a snapshot of the newest view.
type reload struct {
	rankings *Rankings // nil: those in use
	done     chan struct{}
}

// Follow returns when the answers follow all that the mesh knew before, or ctx ends.
func (k *Keeper) Follow(ctx context.Context) error { return k.Reload(ctx, nil) }

// Reload gives Run new zones or geography. It returns when they are in use or ctx ends.
func (k *Keeper) Reload(ctx context.Context, s *Rankings) error {
	r := reload{s, make(chan struct{})}
	select {
	case k.reloads <- r:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-r.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Run rebuilds the snapshot on every change of the view, the zones or the geography, until ctx ends. The mesh has
// already merged bursts of reports into one view.
func (k *Keeper) Run(ctx context.Context) {
	k.orderWaits(k.Snapshot(), k.view)
	defer func() {
		if k.merging != nil {
			<-k.merging
		}
	}()
	changed := k.mesh.Changed()
	var rested <-chan time.Time // nil unless a change waits for it; then changed is nil
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-k.reloads:
			if r.rankings == nil {
				k.follow(ctx)
			} else {
				k.rebuild(r.rankings, "reload")
			}
			close(r.done)
		case <-changed:
			if rest := max(time.Until(k.rested), 0) - restLater; rest > 0 {
				changed, rested = nil, time.After(rest)
				continue
			}
			k.follow(ctx)
		case <-rested:
			changed, rested = k.mesh.Changed(), nil
			k.follow(ctx)
		case m := <-k.merging:
			k.merging = nil
			k.rested = restUntil(k.rested, m.began, time.Now())
			k.mergeAt = time.Now().Add(min(mergeShare*time.Since(m.began), longestRest))
			if k.Snapshot() == m.of {
				k.snapshot.Store(m.result)
			} else {
				k.merge(ctx, m.result)
			}
		case <-k.lag.timer.C:
			k.lag.due(k.Snapshot(), time.Now())
		}
	}
}

// follow builds a snapshot for the newest view, and adds to the time for which Run rests after it.
func (k *Keeper) follow(ctx context.Context) {
	began := time.Now()
	k.rebuild(k.Snapshot().Rankings, "mesh")
	k.rested = restUntil(k.rested, began, time.Now())
	k.merge(ctx, nil)
}

// merge begins to merge the snapshot in use, unless Run merges already. This only lets resolvers use the answers for larger networks, and takes much longer than a build. So the next
// change does not wait for it.
func (k *Keeper) merge(ctx context.Context, known *Snapshot) {
	if k.merging != nil {
		return
	}
	wait, done := time.Until(k.mergeAt), make(chan merged, 1)
	k.merging = done
	go func() {
		if wait > 0 {
			select {
			case <-time.After(wait):
			case <-ctx.Done():
			}
		}
		s, began := k.Snapshot(), time.Now()
		done <- merged{s, s.Merge(known), began}
	}()
}

// restUntil returns when Run has rested enough after one more build.
func restUntil(before, began, ended time.Time) time.Time {
	if before.Before(began) {
		before = began
	}
	until, latest := before.Add(restShare*ended.Sub(began)), ended.Add(restLater+longestRest)
	if until.After(latest) {
		return latest
	}
	return until
}

// rebuild builds a snapshot from the newest view, and puts it in use if any answer changes.
func (k *Keeper) rebuild(s *Rankings, cause string) {
	before, was, v := k.Snapshot(), k.view, k.mesh.View()
	k.view = v
	after := Build(Input{Generation: before.Generation + 1, Rankings: s, View: v, Previous: before, Hurry: s == before.Rankings})
	defer k.orderWaits(after, v)
	if after == before {
		return
	}
	k.lag.swap(before, after, was, v, time.Now())
	if after.answerTimes = before.answerTimes; s != before.Rankings {
		after.answerTimes = before.answerTimes.carry(s.Set, time.Now())
	}
	changes := Changes(before, after, v)
	after.since = before.since.with(changes, time.Now())
	k.snapshot.Store(after)
	k.logChanges(changes, s.Set)
	told := []any{"number", after.Generation, "cause", cause}
	if s != before.Rankings {
		k.lines.Of("").Log(slog.LevelInfo, "new snapshot", told...)
	} else {
		k.log.Debug("new snapshot", told...)
	}
	if k.changed != nil {
		for c := range slices.Values(changes) {
			k.changed(c)
		}
	}
}

// logChanges logs one line for each change of the answers: a warning if a region or an endpoint leaves them, and if answers contradict the health checks.
func (k *Keeper) logChanges(changes []Change, set *zones.Set) {
	for _, c := range changes {
		c.Services = titles(c.Services, set)
		level := slog.LevelInfo
		if c.alarms || c.leaves() {
			level = slog.LevelWarn
		}
		if c.Region == "" {
			k.lines.Of("").Log(level, c.String())
			continue
		}
		fields := []any{"region", c.Region}
		if c.Endpoint != "" {
			fields = append(fields, "endpoint", c.Endpoint)
		}
		k.lines.Of(c.Region).Log(level, c.event(), append(fields, "state", c.To, "before", c.From, "services", strings.Join(c.Services, ", "), "cause", c.Cause)...)
	}
}

// maxLogged is how many services a line of the log names.
const maxLogged = 20

// titles returns the titles of the first services, and the number of the other names. The services are in the order of the set.
func titles(services []string, set *zones.Set) (all []string) {
	more := 0
	for _, svc := range set.Services {
		if len(services) == 0 || services[0] != svc.Name {
			continue
		}
		if services = services[1:]; len(all) < maxLogged {
			all = append(all, svc.Title())
		} else {
			more += max(len(svc.Names), 1)
		}
	}
	if more > 0 {
		all = append(all, fmt.Sprintf("and %d more", more))
	}
	return all
}

func (k *Keeper) tellDeparture(d *Departure) {
	last := "none after the fault"
	if d.Lag > 0 {
		last = d.Lag.String() + " after the fault"
	}
	k.log.Debug("last answer with a failed region", "region", d.Region, "at", last, "fault", d.Cause, "services", d.Services)
	if k.departed != nil {
		k.departed(d)
	}
}
