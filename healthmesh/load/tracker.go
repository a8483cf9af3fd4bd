package load

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"net/url"
	"reflect"
	"sync"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/overflow"
)

// loadStep is the relative change of load that is published: a smaller one adds up until it is more.
const loadStep = 0.01

// A state is what is known of a region's load:
//
//	                      a reading    a failed reading    staleAfter without    max_age without
//	unread                fresh        neutral             -                     -
//	fresh                 fresh        -                   stale                 neutral
//	stale                 fresh        -                   -                     neutral
//	neutral (none known)  fresh        -                   -                     -
//
// Each change of it is a line in the log.
type state uint8

const (
	unread state = iota
	fresh
	stale
	neutral
)

func (s state) String() string { return [...]string{"unread", "read", "old", "unknown"}[s] }

// stateNews are the log lines about a new state.
var stateNews = map[state]string{
	fresh:   "the load can be read",
	stale:   "the load cannot be read, so the last value is reported",
	neutral: "the load cannot be read, so none is reported",
}

// A Tracker keeps a region's load: it reads, smooths, bounds and ages it. The zero Tracker has no source. The agent's goroutine owns
// it; run alone runs beside, and ends with stop or its context.
type Tracker struct {
	c        Config  // with its defaults filled in
	capacity float64 // configured
	bound    float64 // of what is believed, in the unit of capacity; 0: none
	log      *slog.Logger
	Readings chan reading // from run
	stop     context.CancelFunc

	state     state
	value     float64   // smoothed
	at        time.Time // of the last good reading
	err       error     // of the last reading, nil if it was good
	bounded   bool      // the last good reading was beyond the bound
	published float64   // the value that was published last
	live      float64   // capacity when it was published last; 0 before
	free      free      // only if freeToo is set
	freeToo   bool
	overflow  overflow.Controller
	follow    Follow
	decided   time.Time // when passOn ran last
	expected  float64   // the expected load that was published last
}

// Follow says how the clients of a region follow the answers of directors.
type Follow struct {
	Target float64                      // the part of the capacity above which the region passes on clients; 0: it keeps all
	TTL    time.Duration                // the longest one of its services
	Demand func() (health.Demand, bool) // see healthmesh.Mesh
	Saved  health.Overflow              // the decision of the agent's last process
}

// A reading is one outcome of reading the load.
type reading struct {
	load float64
	at   time.Time
	err  error
}

// Options say what load a Tracker reads.
type Options struct {
	Source      Config
	Capacity    float64 // of the region, configured
	MaxCapacity float64 // of the region's backends; below Capacity: Capacity is the bound
	Free        bool    // also report the free capacity, for services that share clients by it
	Follow      Follow
	Log         *slog.Logger
}

// Reload gives the tracker for o: l itself if o changes nothing of it, else a new one, which keeps the load if its source stays.
func (l *Tracker) Reload(ctx context.Context, running *sync.WaitGroup, o Options) *Tracker {
	bound := health.MaxOverload * max(o.Capacity, o.MaxCapacity)
	sameSource := reflect.DeepEqual(o.Source, l.c)
	if sameSource && o.Capacity == l.capacity && bound == l.bound && o.Free == l.freeToo {
		l.log, l.follow = o.Log, o.Follow
		return l
	}
	if l.stop != nil {
		l.stop()
	}
	n := &Tracker{c: o.Source, capacity: o.Capacity, bound: bound, freeToo: o.Free, follow: o.Follow, decided: l.decided, log: o.Log, Readings: make(chan reading)}
	if sameSource {
		n.state, n.value, n.at, n.err, n.live, n.free, n.overflow = l.state, l.value, l.at, l.err, l.live, l.free, l.overflow
	}
	if n.c.Type != "" {
		ctx, n.stop = context.WithCancel(ctx)
		running.Go(func() {
			g, close := newSource(n.c, n.capacity)
			defer close()
			n.run(ctx, g)
		})
	}
	return n
}

// run reads again and again until ctx ends. It uses only the immutable fields of l.
func (l *Tracker) run(ctx context.Context, g source) {
	tick := time.NewTicker(l.c.Interval)
	defer tick.Stop()
	for {
		load, err := g(ctx)
		select {
		case l.Readings <- reading{load, time.Now(), err}:
		case <-ctx.Done():
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// Update takes in a reading, and tells if it changes what is to be published.
func (l *Tracker) Update(r reading) (changed bool) {
	if l.err = r.err; r.err != nil {
		if l.state == unread {
			l.setState(neutral, r.err)
		}
		return l.passOn(r.at)
	}
	load := r.load
	if l.bound > 0 {
		load = min(load, l.bound)
	}
	if load < r.load && !l.bounded {
		l.log.Warn("the load is far above the capacity, so a lower one is reported: check regions[].load.scale", "read", r.load, "reported", l.bound)
	}
	l.bounded = load < r.load
	known := l.known()
	if known {
		load = smooth(l.value, load, r.at.Sub(l.at), l.c.Smooth)
	}
	was, moved := l.state, l.freeToo && l.free.update(load, cmp.Or(l.live, l.capacity), r.at.Sub(l.at))
	l.value, l.at = load, r.at
	moved = l.passOn(r.at) || moved
	if was != fresh {
		l.setState(fresh, errors.New("success"))
	}
	return was != fresh || moved || math.Abs(l.value-l.published) > loadStep*l.published
}

// passOn decides which clients the region passes on, after each reading, even if it failed. It says whether the decision or the expected load changed.
func (l *Tracker) passOn(now time.Time) (changed bool) {
	if l.follow.Target == 0 {
		l.overflow = overflow.Controller{}
		return false
	}
	r := overflow.Region{Load: l.value, Unread: l.err != nil, Capacity: cmp.Or(l.live, l.capacity), Target: l.follow.Target, TTL: l.follow.TTL, Smooth: l.c.Smooth}
	if l.decided.IsZero() {
		l.overflow.Resume(l.follow.Saved, r)
		l.decided = now
	}
	lasted := min(now.Sub(l.decided), l.c.MaxAge)
	l.decided = now
	var ok bool
	if r.Demand, ok = l.follow.Demand(); ok {
		changed = l.overflow.Update(r, lasted)
	} else {
		changed = l.overflow.Forget(lasted)
	}
	return changed || math.Abs(l.overflow.Expected()-l.expected) > loadStep*l.expected
}

// smooth moves an exponentially weighted average towards a value that was read after a time. The weight of what was before falls
// with the time and not with the number of readings, so that late ones count for the time that they stand for.
func smooth(average, read float64, after, constant time.Duration) float64 {
	return average + (read-average)*-math.Expm1(-max(after, 0).Seconds()/constant.Seconds())
}

// Expire makes a load that was not read for long stale, and then none; it tells if that changed something.
func (l *Tracker) Expire(now time.Time) (changed bool) {
	age := now.Sub(l.at)
	switch {
	case !l.known():
		return false
	case age >= l.c.MaxAge:
		l.setState(neutral, l.err)
		l.value, l.free = 0, free{}
	case l.state == fresh && age >= l.c.staleAfter():
		l.setState(stale, l.err)
	default:
		return false
	}
	return true
}

// known tells if there is a load to report.
func (l *Tracker) known() bool { return l.state == fresh || l.state == stale }

func (l *Tracker) setState(s state, cause error) {
	level := slog.LevelWarn
	if s == fresh {
		level = slog.LevelInfo
	}
	if cause == nil {
		cause = errors.New("no reading ended")
	}
	attrs := []any{"before", l.state.String(), "after", s.String(), "cause", cause.Error(), "type", l.c.Type, "url", redacted(l.c.URL), "load", l.value}
	if !l.at.IsZero() {
		attrs = append(attrs, "age", time.Since(l.at).Round(time.Millisecond).String())
	}
	l.log.Log(context.Background(), level, stateNews[s], attrs...)
	l.state = s
}

// AddTo puts the load into a status that is about to be published.
func (l *Tracker) AddTo(s *health.Status) {
	l.published, l.expected, l.live = l.value, l.overflow.Expected(), s.Capacity
	if l.known() {
		if l.freeToo {
			s.Free = l.free.reported
		}
		s.Load, s.HasLoad, s.LoadStale, s.LoadRead = l.value, true, l.state == stale, l.at
	}
	if l.overflow.Decided() || l.known() && l.follow.Target == 0 { // directors must also learn that a region keeps its clients again
		s.Overflow, s.Expected = l.overflow.Decision().Encode(), l.expected
	}
}

// redacted returns a URL without its password.
func redacted(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return "not a URL"
	}
	return u.Redacted()
}
