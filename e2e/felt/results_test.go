package felt

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/nearcast/nearcast/e2e/lab"
)

// results are the records of some runs with the same plan and the same faults.
type results struct {
	plan
	records []record
}

// overloaded is how late the test itself must be with a request. Then it blames the machine for slow requests at that moment.
const overloaded = 100 * time.Millisecond

// add adds the record of a run. It excuses slow requests while the machine was overloaded, for all setups alike. It never excuses a request that failed.
func (all *results) add(r record) {
	var busy []time.Duration
	for _, q := range r.Requests {
		if (q.At-all.timeOf(q.User%all.users, q.Client))%all.every > overloaded {
			busy = append(busy, q.At)
		}
	}
	for i, q := range r.Requests {
		next, _ := slices.BinarySearch(busy, q.At-slow)
		r.Requests[i].excused = q.bad() && !q.failed() && next < len(busy) && busy[next] < q.At+q.Took
	}
	all.records = append(all.records, r)
}

const (
	enough = 0.99             // users have recovered if this part of their requests is good
	window = 10 * time.Second // in every period of this length
	never  = time.Duration(math.MaxInt64)
)

// recovery returns the time from begin until enough requests are good in every window up to end. It counts the starts of requests, which must be in order.
// If the last window has too many bad ones, it returns never.
func recovery(requests []request, begin, end time.Duration, bad func(request) bool) time.Duration {
	for i, q := range slices.Backward(requests) {
		if !bad(q) {
			continue
		}
		after, _ := slices.BinarySearchFunc(requests, q.At+window, func(r request, at time.Duration) int { return cmp.Compare(r.At, at) })
		if float64(count(requests[i:after], bad)) <= (1-enough)*float64(after-i) {
			continue
		}
		if q.At > end-window {
			return never
		}
		return q.At - begin
	}
	return 0
}

func count[T any](all []T, is func(T) bool) (n int) {
	for _, one := range all {
		if is(one) {
			n++
		}
	}
	return n
}

func TestRecovery(t *testing.T) {
	const step = 50 * time.Millisecond // so a window has 200 requests
	for _, c := range []struct {
		name string
		bad  func(n int) bool
		want time.Duration
	}{
		{"all are good", func(int) bool { return false }, 0},
		{"all are bad", func(int) bool { return true }, never},
		{"one in a thousand is bad", func(n int) bool { return n%1000 == 0 }, 0},
		{"one in ten is bad", func(n int) bool { return n%10 == 0 }, never},
		{"bad for 20 s; the last two are 1 % of their windows", func(n int) bool { return n <= 402 }, 20 * time.Second},
		{"bad again after a pause", func(n int) bool { return n < 100 || n > 790 && n <= 802 }, 40 * time.Second},
	} {
		var requests []request
		for n := range int(time.Minute / step) {
			requests = append(requests, request{At: time.Hour + time.Duration(n)*step, User: n})
		}
		if got := recovery(requests, time.Hour, time.Hour+time.Minute, func(q request) bool { return c.bad(q.User) }); got != c.want {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// between returns the requests for a setup that began in a period.
func (all results) between(r record, s setup, begin, end time.Duration, also func(request) bool) (found []request) {
	index := slices.Index(all.setups, s)
	for _, q := range r.Requests {
		if q.Setup == index && q.At >= begin && q.At < end && also(q) {
			found = append(found, q)
		}
	}
	return found
}

func everyone(request) bool { return true }

// A spread has a time for each run.
type spread []time.Duration

func (s spread) worst() time.Duration { return slices.Max(s) }

// format shows the best and the worst time. watched is how long the test looked.
func (s spread) format(decimals int, watched time.Duration) string {
	least, most := fmt.Sprintf("%.*f", decimals, slices.Min(s).Seconds()), fmt.Sprintf("%.*f", decimals, s.worst().Seconds())
	over := fmt.Sprintf("over %.0f s", (watched - window).Seconds())
	switch {
	case slices.Min(s) == never:
		return over
	case s.worst() == never:
		return least + " s to " + over
	case least == most:
		return most + " s"
	}
	return least + "–" + most + " s"
}

// A cell says what some users felt of a fault.
type cell struct {
	spread                       // until they recovered
	bad                    []int // requests in each run
	requests, failed, slow int   // in all runs
	watched                time.Duration
}

func (c cell) String() string {
	if c.failed+c.slow == 0 {
		return "all good"
	}
	text := c.format(0, c.watched)
	if c.failed > 0 {
		text += ", " + lab.Thousands(c.failed) + " failed"
	}
	if c.slow > 0 {
		text += ", " + lab.Thousands(c.slow) + " slow"
	}
	return text
}

func (all results) cell(fault int, s setup, client int) cell {
	return all.cellOf(fault, s, func(q request) bool { return q.Client == client })
}

func (all results) cellOf(fault int, s setup, which func(request) bool) (c cell) {
	for _, r := range all.records {
		e := r.Events[fault]
		requests := all.between(r, s, e.Begin, e.End, which)
		c.watched = e.End - e.Begin
		bad, failed := count(requests, request.bad), count(requests, request.failed)
		c.spread, c.bad = append(c.spread, recovery(requests, e.Begin, e.End, request.bad)), append(c.bad, bad)
		c.requests, c.failed, c.slow = c.requests+len(requests), c.failed+failed, c.slow+bad-failed
	}
	return c
}

// jitter is the most by which the starts of two requests differ that the plan has at the same moment.
const jitter = 100 * time.Millisecond

// beats tells if users recovered earlier in every run, or had fewer bad requests in every run.
func (c cell) beats(other cell) bool {
	earlier, fewer := true, true
	for i := range c.spread {
		earlier = earlier && c.spread[i] < other.spread[i]-jitter
		fewer = fewer && c.bad[i] < other.bad[i]
	}
	return earlier || fewer
}

// compare calls f for each cell of another server in a group, with the same cell of nearcast.
func (all results) compare(g group, with setup, f func(name string, ours, theirs cell)) {
	for fault, e := range all.records[0].Events {
		for c, client := range all.clients {
			for _, peer := range g.setups {
				if peer.Server != nearcast {
					f(fmt.Sprintf("%s (%s; %s)", peer.Name, e.Fault, client.name), all.cell(fault, with, c), all.cell(fault, peer, c))
				}
			}
		}
	}
}

func (all results) lostCells(g group, with setup) (lost []string) {
	all.compare(g, with, func(name string, ours, theirs cell) {
		if theirs.beats(ours) {
			lost = append(lost, name)
		}
	})
	return lost
}

func hasFrankfurt(given []place) bool { return slices.Contains(given, frankfurt) }

// answered returns how long after begin a name server last gave a wrong answer to a probe. If it still does so at end, it returns never.
func (all results) answered(r record, s setup, begin, end time.Duration, wrong func([]place) bool) (last time.Duration) {
	index := slices.Index(all.setups, s)
	for _, p := range r.Probes {
		if p.Setup == index && p.At >= begin && p.At < end && wrong(p.Given) {
			last = max(last, p.At-begin)
		}
	}
	if begin+last > end-window {
		return never
	}
	return last
}
