package steer_test

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
)

// keeper starts a keeper for rankings with all regions up. It runs until the test ends.
func keeper(t *testing.T, s *steer.Rankings) *steer.Keeper {
	mesh := &news{changed: make(chan struct{}, 1)}
	mesh.view.Store(viewOf(t, s.Set, "us-east up, eu-west up, ap-south up"))
	k := steer.NewKeeper(s, mesh, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { k.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return k
}

func answerAt(s *steer.Snapshot, qtype uint16, at time.Time) {
	svc := s.Set.Services[0]
	p := s.Pick(svc, qtype, client(amsterdam), time.Now())
	s.Answered(svc, &p, s.Tick(at))
}

// Old answers are gone one TTL after the last answer of any director. If a reload changed the TTL, the later of the two
// ends counts.
func TestGoneAt(t *testing.T) {
	with := func(ttl int, region string) *steer.Rankings {
		s := service("nearest", "us-east", region)
		s.TTL = ttl
		return rank(loadSet(t, s))
	}
	long, short, other := with(300, "eu-west"), with(30, "eu-west"), with(30, "ap-south")
	synctest.Test(t, func(t *testing.T) {
		k, start := keeper(t, long), time.Now()
		expect := func(region string, others time.Duration, want string) {
			t.Helper()
			var elsewhere time.Time
			if others > 0 {
				elsewhere = start.Add(others)
			}
			got := "never"
			if gone := k.Snapshot().GoneAt(region, elsewhere, time.Time{}); !gone.IsZero() {
				got = gone.Sub(start).Round(time.Second).String()
			}
			if got != want {
				t.Errorf("%s: gone %s, want %s", region, got, want)
			}
		}
		reload := func(s *steer.Rankings) {
			if err := k.Reload(t.Context(), s); err != nil {
				t.Fatal(err)
			}
		}
		expect("eu-west", 0, "never")
		expect("eu-west", 7*time.Second, "5m7s")
		time.Sleep(10 * time.Second)
		answerAt(k.Snapshot(), dns.TypeA, time.Now())
		expect("eu-west", 0, "5m10s")
		expect("eu-west", 7*time.Second, "5m10s")
		expect("us-east", 0, "never")
		expect("ap-south", 0, "never")
		time.Sleep(10 * time.Second)
		answerAt(k.Snapshot(), dns.TypeAAAA, time.Now())
		expect("eu-west", 0, "5m20s")
		old := k.Snapshot()
		reload(short)
		expect("eu-west", 0, "5m20s")
		answerAt(old, dns.TypeA, time.Now().Add(time.Second)) // a batch that began before the reload
		time.Sleep(10 * time.Second)
		answerAt(k.Snapshot(), dns.TypeA, time.Now())
		expect("eu-west", 0, "5m20s")
		time.Sleep(5 * time.Minute)
		answerAt(k.Snapshot(), dns.TypeA, time.Now())
		expect("eu-west", 0, "6m0s")
		reload(other)
		expect("eu-west", time.Hour, "never")
	})
}

// Before a planned drain, TTLs get shorter, so all answers end with it. But answers from before the order have the whole TTL.
func TestGoneAtAfterAPlannedDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := service("nearest", "us-east", "eu-west")
		s.TTL = 300
		k, start := keeper(t, rank(loadSet(t, s))), time.Now()
		at := func(minutes int) time.Time { return start.Add(time.Duration(minutes) * time.Minute) }
		for _, c := range []struct{ answered, ordered, drained, want int }{
			{10, 0, 11, 11},
			{10, 9, 11, 14},
			{12, 0, 11, 17}, // the region was the last one
		} {
			answerAt(k.Snapshot(), dns.TypeA, at(c.answered))
			if got := k.Snapshot().GoneAt("eu-west", at(c.ordered), at(c.drained)).Round(time.Second); !got.Equal(at(c.want)) {
				t.Errorf("%+v: gone after %v", c, got.Sub(start))
			}
		}
	})
}

// Without a keeper, no answer is recorded.
func TestNoHistoryWithoutKeeper(t *testing.T) {
	s := build(t, loadSet(t, service("nearest", "us-east", "eu-west")), "us-east up, eu-west up")
	answerAt(s, dns.TypeA, time.Now())
	if gone := s.GoneAt("eu-west", time.Time{}, time.Time{}); !gone.IsZero() {
		t.Errorf("gone at %v", gone)
	}
}

// If workers answer at the same time, with batches from different times and across reloads, the latest time is
// recorded.
func TestAnsweredByManyAtOnce(t *testing.T) {
	ranked := func() *steer.Rankings {
		return rank(loadSet(t, service("weighted", "us-east", "eu-west", "ap-south")))
	}
	k := keeper(t, ranked())
	const workers, batches = 8, 400
	start := time.Now()
	var working sync.WaitGroup
	for w := range workers {
		working.Go(func() {
			for i := range batches {
				s := k.Snapshot()
				svc := s.Set.Services[0]
				tick := s.Tick(start.Add(time.Duration(i*10+w) * time.Millisecond))
				for n := range 8 {
					p := s.Pick(svc, dns.TypeA, client(fmt.Sprintf("193.%d.0.1", n+8*w)), time.Now())
					s.Answered(svc, &p, tick)
				}
			}
		})
	}
	for range 3 {
		if err := k.Reload(t.Context(), ranked()); err != nil {
			t.Fatal(err)
		}
	}
	working.Wait()
	for _, region := range []string{"us-east", "eu-west", "ap-south"} {
		last := k.Snapshot().GoneAt(region, time.Time{}, time.Time{}).Add(-30 * time.Second).Sub(start)
		first, end := time.Duration((batches-1)*10)*time.Millisecond, time.Duration(batches*10+20)*time.Millisecond
		if last < first || last > end {
			t.Errorf("%s: last answer after %v, want %v to %v", region, last, first, end)
		}
	}
}

func TestAnsweredDoesNotAllocate(t *testing.T) {
	k := keeper(t, rank(loadSet(t, service("nearest", "us-east", "eu-west"))))
	s := k.Snapshot()
	svc := s.Set.Services[0]
	p := s.Pick(svc, dns.TypeA, client(amsterdam), time.Now())
	at := time.Now()
	if n := testing.AllocsPerRun(100, func() { at = at.Add(time.Second); s.Answered(svc, &p, s.Tick(at)) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
