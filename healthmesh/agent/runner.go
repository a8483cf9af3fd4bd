package agent

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"time"

	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
)

// A checkRunner is one check that runs again and again, for all targets that have it. The checker's goroutine owns it.
type checkRunner struct {
	check   check.Check
	witness bool // its endpoints are in other regions
	stop    context.CancelFunc
	users   []*checkedEndpoint

	state       health.State
	reason      health.Reason
	known       health.State // the last state that was not Unknown
	towards     bool         // the last results that oppose the state are successes
	opposing    int          // results in a row that oppose the state
	unmade      int          // checks in a row that could not be made
	unconnected int          // failures in a row without a connection
	cutShort    bool         // the last check of a witness had a connection, and then no answer in time
	heldDown    bool         // rise was reached, and the damper keeps the endpoint down
	damper      damper
	unable      bool      // the check could not be made the last time
	good        time.Time // when the last check that succeeded began
	cert        expiry
}

func newCheckRunner(c check.Check, witness bool) *checkRunner {
	return &checkRunner{check: c, witness: witness, damper: damper{least: c.HoldDown}}
}

// A result is the outcome of one check.
type result struct {
	runner *checkRunner
	check.Outcome
	began time.Time
	at    time.Time // when it was over
}

// count counts a result, and says whether the state or the reason changed. The first success decides at once. Else as many in a row
// count as fall or rise says, and for a rise also the damper. A check that could not be made is not in the row: it takes nothing back.
func (w *checkRunner) count(o check.Outcome, now time.Time) (changed bool) {
	held := w.heldDown
	switch o.State {
	case health.Up, health.Down:
		w.unconnected = 0
	case health.Unreachable:
		w.unconnected++
		if w.cutShort { // probably the connection broke during that check
			w.unconnected++
		}
	}
	w.cutShort = w.witness && o.State == health.Down && o.Reason.Code == health.ReasonTimeout
	if o.State.Fails() {
		w.damper.failed = now
		if held {
			w.damper.suppress(now)
			w.heldDown = false
		}
	}
	if o.State == w.state || o.State.Fails() && w.state.Fails() {
		return w.countAgreeing(o, held)
	}
	if w.countOpposing(o.State) < w.needed(o.State) {
		return false
	}
	if o.State == health.Up && w.known.Fails() && w.damper.isHolding(now) {
		return w.holdDown(now)
	}
	if o.State.Fails() {
		if w.known == health.Up { // at its start, an agent may find a failure of its own network, so this does not count as a fall
			w.damper.fall(now)
		}
		o.State = w.failure()
	}
	w.state, w.reason, w.opposing, w.unmade, w.heldDown = o.State, o.Reason, 0, 0, false
	if o.State != health.Unknown {
		w.known = o.State
	}
	return true
}

// countAgreeing counts a result that agrees with the state. A failure may turn out to be another kind of failure.
func (w *checkRunner) countAgreeing(o check.Outcome, held bool) (changed bool) {
	if w.state.Fails() && w.failure() != w.state {
		w.state = w.failure()
		w.known, changed = w.state, true
	}
	if (changed || held || o.State == health.Unknown) && w.reason != o.Reason {
		w.reason, changed = o.Reason, true
	}
	w.heldDown, w.unmade = false, 0
	if o.State != health.Unknown {
		w.opposing = 0
	}
	return changed
}

// failure returns Unreachable or Down for the last failures. One failure without a connection may be a lost packet. So Unreachable takes as
// many of them in a row as a fall.
func (w *checkRunner) failure() health.State {
	if w.unconnected >= w.needed(health.Unreachable) || w.unconnected > 0 && w.state == health.Unreachable {
		return health.Unreachable
	}
	return health.Down
}

// countOpposing counts a result that opposes the state, and returns how many there are in a row.
func (w *checkRunner) countOpposing(to health.State) int {
	if to == health.Unknown {
		w.unmade++
		return w.unmade
	}
	w.unmade = 0
	if up := to == health.Up; up != w.towards {
		w.towards, w.opposing = up, 0
	}
	w.opposing++
	return w.opposing
}

// needed is how many results in a row a change takes. The first success decides at once. The first failure does not: if an agent restarts
// and a packet gets lost, its region must not leave the answers.
func (w *checkRunner) needed(to health.State) int {
	switch {
	case to != health.Up:
		return w.check.Fall
	case w.known == health.Unknown:
		return 1
	}
	return w.check.Rise
}

// holdDown holds an endpoint down that works again. It is Down, no longer Unreachable.
func (w *checkRunner) holdDown(now time.Time) (changed bool) {
	w.heldDown = true
	why := health.Reason{Code: health.ReasonRecovering, Detail: uint16(math.Ceil(w.damper.needed(now).Seconds()))}
	if w.damper.flaps(now) {
		why.Code = health.ReasonFlapping
	}
	changed = w.reason != why
	w.reason = why
	if w.state == health.Unreachable {
		w.state, w.known, changed = health.Down, health.Down, true
	}
	return changed
}

// A checkedEndpoint is a target with the runners of its checks. The checker's goroutine owns it.
type checkedEndpoint struct {
	check.Target
	checks []*checkRunner // in the order of Checks
	others int            // how many of Checks this agent does not make

	state  health.State
	reason health.Reason
	at     time.Time // when it began to work, to fail, or to be unknown
}

// combine returns the state of an endpoint with several checks. This agent makes some of them, and other agents make the rest. "need" of
// all these checks must succeed. The first row that fits decides:
//
//	succeeding                          failing                the endpoint is
//	need, or all that this agent makes  any                    up
//	fewer                               more than all - need   failing: need cannot be reached
//	fewer                               fewer                  unknown: it depends on checks that are unknown or not made here
//
// It is unreachable only if no check gets a connection. The reason comes from the first check in this state. A failure that other regions
// cannot see goes first, since they must not overrule it.
func (s *checkedEndpoint) combine() (health.State, health.Reason) {
	var count [health.Unreachable + 1]int
	var why [health.Unreachable + 1]health.Reason
	for _, w := range s.checks {
		if count[w.state] == 0 || w.state.Fails() && w.reason.Kind() > why[w.state].Kind() {
			why[w.state] = w.reason
		}
		count[w.state]++
	}
	all := len(s.checks) + s.others
	need := all
	if s.Need > 0 {
		need = min(s.Need, all)
	}
	switch {
	case count[health.Up] >= min(need, len(s.checks)):
		return health.Up, why[health.Up]
	case count[health.Down]+count[health.Unreachable] <= all-need:
		return health.Unknown, why[health.Unknown]
	case count[health.Down] > 0:
		return health.Down, why[health.Down]
	case count[health.Up] > 0:
		return health.Down, why[health.Unreachable]
	}
	return health.Unreachable, why[health.Unreachable]
}

// good is when the last success began of the checks that are in the endpoint's state. Of several checks the earliest counts for an endpoint that
// works, and the latest for one that fails: it works now and then.
func (s *checkedEndpoint) good() (good time.Time) {
	for _, w := range s.checks {
		switch {
		case s.state == health.Up && w.state == health.Up && (good.IsZero() || w.good.Before(good)),
			s.state.Fails() && w.state.Fails() && w.good.After(good):
			good = w.good
		}
	}
	return good
}

// checksOf returns the checks of a target that this agent makes, and how many only other agents make. Programs run only in the target's
// own region.
func (o Options) checksOf(t check.Target) (all []check.Check, others int) {
	for _, c := range t.Checks {
		switch {
		case c.Type == "":
		case t.Region == o.Region:
			all = append(all, c)
		case c.Type == check.Exec:
			others++
		default:
			all = append(all, fromAfar(c))
		}
	}
	return all, others
}

// Own returns the targets of the agent's region.
func (o Options) Own() (all []check.Target) {
	for _, t := range o.Targets {
		if t.Region == o.Region {
			all = append(all, t)
		}
	}
	return all
}

// witnessed returns the targets of other regions that have these ids.
func (o Options) witnessed(ids []health.EndpointID) (all []check.Target) {
	wanted := make(map[health.EndpointID]bool, len(ids))
	for _, id := range ids {
		wanted[id] = true
	}
	for _, t := range o.Targets {
		if t.Region != o.Region && wanted[t.ID] {
			all = append(all, t)
		}
	}
	return all
}

// adoptTargets makes the checker check o's targets, and no others. Runners that are still needed go on.
func (a *checker) adoptTargets(ctx context.Context, o Options, now time.Time) {
	known, old := a.endpoints, a.checks
	a.endpoints, a.checks = make(map[health.EndpointID]*checkedEndpoint, len(old)), make(map[string]*checkRunner, len(old))
	for _, w := range old {
		w.users = nil // a result of a stopped runner that is on its way has no effect
	}
	reported := 0
	for _, t := range append(o.Own(), o.witnessed(a.witnessed)...) {
		checks, others := o.checksOf(t)
		if len(checks) == 0 && (t.Region != o.Region || !o.Backends.configured()) {
			continue
		}
		if reported >= health.MaxEndpoints {
			o.Log.Error("endpoint is not checked, this agent has too many: configure fewer, or fewer witnesses", "endpoint", t.Name, "most", health.MaxEndpoints)
			continue
		}
		if reported++; len(checks) == 0 {
			continue // backendPool.addTo reports it
		}
		s := &checkedEndpoint{Target: t, others: others, at: now}
		if k := known[t.ID]; k != nil {
			s.state, s.reason, s.at = k.state, k.reason, k.at
		}
		for _, c := range checks {
			w := a.runnerOf(ctx, s, c, old, o)
			s.checks, w.users = append(s.checks, w), append(w.users, s)
		}
		a.endpoints[t.ID] = s
	}
	for _, w := range old {
		if len(w.users) == 0 {
			w.stop()
		}
	}
	for _, s := range a.endpoints {
		a.combineChecks(s, now, o.Log, "")
	}
}

// runnerOf returns the runner of an endpoint's check: one that runs, or a new one. The endpoint keeps its state until the new check has a result.
func (a *checker) runnerOf(ctx context.Context, s *checkedEndpoint, c check.Check, old map[string]*checkRunner, o Options) *checkRunner {
	witness := s.Region != o.Region
	key := fmt.Sprint(witness, " ", s.Key(c))
	w := cmp.Or(a.checks[key], old[key])
	if w == nil {
		w = newCheckRunner(c, witness)
		w.state, w.reason = s.state, s.reason
		if s.state != health.Unknown {
			w.known = s.state
		}
		a.start(ctx, w, check.NewProbe(s.Target, c, o.Dial))
	}
	a.checks[key] = w
	return w
}

// start runs p for w until w is stopped.
func (a *checker) start(ctx context.Context, w *checkRunner, p *check.Probe) {
	ctx, w.stop = context.WithCancel(ctx)
	slots, run := a.slots, p.Run
	if w.witness {
		timeout := newAdaptiveTimeout(p.Check)
		slots, run = a.witnessSlots, func(ctx context.Context) check.Outcome { return timeout.run(ctx, p) }
	}
	a.running.Go(func() {
		wait := rand.N(min(p.Check.Interval, maxPhase))
		for sleep(ctx, wait) {
			select {
			case slots <- struct{}{}:
			case <-ctx.Done():
				return
			}
			r := result{runner: w, began: time.Now()}
			r.Outcome = run(ctx)
			r.at = time.Now()
			<-slots
			select {
			case a.results <- r:
			case <-ctx.Done():
				return
			}
			wait = jitter(p.Check.Interval) - time.Since(r.began)
		}
	})
}

// jitter is an interval, longer or shorter by at most a tenth.
func jitter(interval time.Duration) time.Duration {
	return interval - interval/10 + rand.N(interval/5)
}

// handleResult counts a result for its runner, and publishes the changes.
func (a *checker) handleResult(r result) {
	w := r.runner
	if len(w.users) == 0 {
		return
	}
	if r.State == health.Up {
		w.good = r.began
	}
	before, flips := w.state, w.damper.suppressed
	changed := w.count(r.Outcome, r.at)
	publish := a.noteFlaps(r, before, flips)
	a.noteUnable(r)
	a.noteCertificate(r)
	if changed {
		for _, s := range w.users {
			publish = a.updateEndpoint(s, r, before) || publish
		}
	}
	if publish {
		a.publishStatus()
	}
}

// updateEndpoint updates an endpoint after one of its checks changed, and says whether the endpoint changed.
func (a *checker) updateEndpoint(s *checkedEndpoint, r result, before health.State) (changed bool) {
	if len(s.checks) == 1 {
		return a.combineChecks(s, r.at, a.o.Log, r.Text)
	}
	if w := r.runner; w.state != before {
		a.o.Log.Info("check", withText(r.Text, "endpoint", s.Name, "check", w.check.Summary(), "before", before.String(), "after", w.state.String(), "cause", w.reason.String())...)
	}
	return a.combineChecks(s, r.at, a.o.Log, "")
}

// withText adds the output of a program, if there is any.
func withText(text string, attrs ...any) []any {
	if text == "" {
		return attrs
	}
	return append(attrs, "text", text)
}

// combineChecks combines the results of an endpoint's checks, and says whether anything changed.
func (a *checker) combineChecks(s *checkedEndpoint, now time.Time, log *slog.Logger, text string) (changed bool) {
	state, why := s.combine()
	if state != s.state {
		log.Info("endpoint", withText(text, "endpoint", s.Name, "before", s.state.String(), "after", state.String(), "cause", why.String())...)
		if !state.Fails() || !s.state.Fails() { // else the failure goes on
			s.at = now
		}
	}
	changed = state != s.state || why != s.reason
	s.state, s.reason = state, why
	return changed
}

func (a *checker) states() map[health.EndpointID]health.Endpoint {
	all := make(map[health.EndpointID]health.Endpoint, len(a.endpoints))
	for id, s := range a.endpoints {
		all[id] = health.Endpoint{State: s.state, Reason: s.reason, At: s.at, Good: s.good()}
	}
	return all
}
