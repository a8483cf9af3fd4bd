package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// A verdict describes the effects of a fault on clients.
type verdict struct {
	fault
	failed     map[int]time.Time // when each of the failed regions failed
	answers    int               // number of answers from the begin of the fault until all was normal again
	wrong      int               // answers that sent a client to a failed region
	lastWrong  time.Duration     // time of the last one after that region's failure
	misled     int               // answers that sent a client away from its healthy region
	lastMisled time.Duration     // time of the last one after the begin
	changes    int               // changes between a region and others in the answers to its clients, for the director and service with the most
	empty      int
	errors     int           // answers with another rcode than NOERROR
	unanswered int           // queries without a reply
	healed     time.Duration // time from the end of the fault to the last answer that differed from those before it
	whole      time.Duration // time from the end of the fault until all directors heard all nodes again
}

// Results from a busy machine say nothing about nearcast, because checks time out and clients send too few queries. So
// the test measures how late this process wakes up. If the delay was starved or more and the verdict is bad, the test
// repeats the fault in a new world. The next fault also gets a new world, because flap damping may keep endpoints down
// for longer in the old one.
const (
	starved    = 100 * time.Millisecond // a fifth of a check's timeout: one check needs several processes to wake up, one after the other
	mostTrials = 3
)

// run runs the faults of the trial, one after the other.
func (x trial) run(t *testing.T) (verdicts []verdict) {
	bin, err := x.build()
	if err != nil {
		t.Fatal(err)
	}
	for trial, faults := 1, x.faults; len(faults) > 0; {
		left := len(faults)
		passed := t.Run(faults[0].name, func(t *testing.T) {
			w := newWorld(t, bin, x.load, strings.HasPrefix(x.name, outwards))
			for busy := false; !busy && len(faults) > 0; {
				late := lateness()
				v := w.runFault(faults[0])
				problems, behind := v.judge(), late()
				t.Logf("this process was late by %v at most\n%s", behind, table([]verdict{v}))
				busy = behind >= starved
				if len(problems) > 0 && busy && trial < mostTrials {
					t.Logf("%s: again, the machine was busy: %v", v.name, problems)
					trial++
					continue
				}
				for _, p := range problems {
					t.Errorf("%s: %s", v.name, p)
				}
				verdicts, faults, trial = append(verdicts, v), faults[1:], 1
			}
		})
		if !passed && len(faults) == left {
			faults = faults[1:] // its world never worked normally, before or after it
		}
	}
	return verdicts
}

// lateness measures the longest delay with which this process wakes up, until most is called.
func lateness() (most func() time.Duration) {
	const nap = 10 * time.Millisecond
	stop, done := make(chan struct{}), make(chan time.Duration)
	go func() {
		var worst time.Duration
		for !closed(stop) {
			asleep := time.Now()
			time.Sleep(nap)
			worst = max(worst, time.Since(asleep)-nap)
		}
		done <- worst
	}()
	return func() time.Duration { close(stop); return <-done }
}

// runFault runs a fault in the world and returns its effects on clients.
func (w *world) runFault(f fault) verdict {
	w.t.Helper()
	if f.before != nil {
		f.before(w)
	}
	mark, began := w.mark(), time.Now()
	w.failed = map[int]time.Time{}
	for _, region := range f.out {
		w.failed[region] = began // unless the fault's begin function sets another time
	}
	f.begin(w)
	time.Sleep(time.Until(began.Add(f.stays)))
	late, ended := w.mark(), time.Now()
	f.end(w)
	v := verdict{fault: f, failed: w.failed}
	v.waitWell(w, late, ended)
	of := slices.DeleteFunc(slices.Clone(w.since(mark)), func(a answer) bool { return a.at.Before(began) })
	slices.SortFunc(of, func(a, b answer) int { return a.at.Compare(b.at) })
	for _, a := range of {
		v.count(a, began, ended)
	}
	v.changes = mostChanges(of)
	return v
}

// A stream has the answers from one director to one client for one service.
type stream struct {
	director, client int
	service          string
}

func (a answer) stream() stream { return stream{a.director, a.client, a.service} }

// waitWell waits until all directors have answered all clients as before the fault for some time, and hear all nodes.
func (v *verdict) waitWell(w *world, mark int, ended time.Time) {
	w.t.Helper()
	heard := false
	w.until(v.name+": all is as before", func() bool {
		last := ended
		answered := map[stream]bool{}
		for _, a := range w.since(mark) {
			switch {
			case a.at.Before(ended):
			case a.err != nil || a.bad() != "" || a.region != a.client:
				if a.at.After(last) {
					last = a.at
				}
			default:
				answered[a.stream()] = true
			}
		}
		v.healed = last.Sub(ended)
		if !heard && w.wholeAtAll() {
			heard, v.whole = true, time.Since(ended)
		}
		return heard && len(answered) == directors*len(places)*len(services) && time.Since(last) > calm
	})
}

func (w *world) wholeAtAll() bool {
	for d := range directors {
		if !w.whole(d) {
			return false
		}
	}
	return true
}

func (v *verdict) count(a answer, began, ended time.Time) {
	during := a.at.Before(ended)
	down := func(region int) bool { at, fails := v.failed[region]; return fails && !a.at.Before(at) }
	switch {
	case a.err != nil:
		if a.director+1 != v.mute {
			v.unanswered++
		}
		return
	case a.rcode != dns.RcodeSuccess:
		v.errors++
	case len(a.addrs) == 0:
		v.empty++
	case down(a.region) && during:
		v.wrong++
		v.lastWrong = max(v.lastWrong, a.at.Sub(v.failed[a.region]))
	case a.region != a.client && !down(a.client) && (during || v.settle == 0): // with settle, clients may also return to their region in steps
		v.misled++
		v.lastMisled = max(v.lastMisled, a.at.Sub(began))
	}
	v.answers++
}

// outAndBack is the number of changes in the answers to a region's clients if it fails once.
const outAndBack = 2

// steady is the number of equal answers in a row that make a state. Fewer may have arrived in the wrong order.
const steady = 3

// mostChanges counts how often a director changed between a region and others in its answers to that region's clients,
// for one service. It returns the highest count among all directors, regions and services.
func mostChanges(answers []answer) (most int) {
	type state struct {
		away    bool // the last answers had another region
		row     int  // number of answers in a row that differ from the state
		changes int
	}
	states := map[stream]*state{}
	for _, a := range answers {
		q := a.stream()
		if states[q] == nil {
			states[q] = &state{}
		}
		s := states[q]
		if a.err != nil {
			continue
		}
		if a.region != a.client == s.away {
			s.row = 0
		} else if s.row++; s.row == steady {
			s.away, s.row = !s.away, 0
			s.changes++
			most = max(most, s.changes)
		}
	}
	return most
}

// judge lists the broken promises.
func (v *verdict) judge() (problems []string) {
	fail := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	if v.empty > 0 || v.errors > 0 || v.unanswered > 0 {
		fail("%d empty answers, %d errors, %d queries without a reply", v.empty, v.errors, v.unanswered)
	}
	if v.misled > 0 && (v.settle == 0 || v.lastMisled > v.settle+slack) {
		fail("%d answers sent clients away from regions that are well, the last after %v; accepted until %v", v.misled, v.lastMisled, v.settle)
	}
	if v.lastWrong > v.leave+slack {
		fail("a region at fault was in the answers for %v, longer than %v", v.lastWrong, v.leave)
	}
	if v.changes > outAndBack && v.settle == 0 {
		fail("the answers to clients of one region changed %d times, more than %d", v.changes, outAndBack)
	}
	if v.healed > boundHeal+slack {
		fail("answers were not as before for %v after its end, longer than %v", v.healed, boundHeal)
	}
	if v.whole > boundHeal+slack {
		fail("directors did not hear all nodes for %v after its end, longer than %v", v.whole, boundHeal)
	}
	return problems
}

// table returns verdicts as a Markdown table.
func table(verdicts []verdict) string {
	var b strings.Builder
	b.WriteString("| fault | answers | with a failed region | last after | bound | away from a healthy region | last after | changes | healed after | all nodes heard after |\n")
	b.WriteString("|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	seconds := func(d time.Duration) string {
		if d == 0 {
			return ""
		}
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	for _, v := range verdicts {
		fmt.Fprintf(&b, "| %s | %d | %d | %s | %s | %d | %s | %d | %s | %s |\n", v.name, v.answers, v.wrong, seconds(v.lastWrong), seconds(v.leave),
			v.misled, seconds(v.lastMisled), v.changes, seconds(v.healed), seconds(v.whole))
	}
	return b.String()
}
