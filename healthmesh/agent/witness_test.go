package agent

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
)

// Agents of other regions are far away. They wait for a multiple of the usual time, at least 3 s and at most 10 s, or as long as the check says.
func Test_a_witness_learns_how_long_to_wait(t *testing.T) {
	for _, c := range []struct {
		name           string
		timeout, takes time.Duration
		want           time.Duration
	}{
		{"nothing succeeded yet", 500 * time.Millisecond, 0, 3 * time.Second},
		{"near", 500 * time.Millisecond, 20 * time.Millisecond, 3 * time.Second},
		{"far, with three round trips of 300 ms", 500 * time.Millisecond, 900 * time.Millisecond, 3600 * time.Millisecond},
		{"slow", 500 * time.Millisecond, 2900 * time.Millisecond, 10 * time.Second},
		{"the check itself waits longer", 30 * time.Second, 10 * time.Second, 30 * time.Second},
	} {
		wait := newAdaptiveTimeout(check.Check{Timeout: c.timeout})
		for range 100 {
			if c.takes > 0 {
				wait.learn(c.takes)
			}
		}
		if got := wait.current().Round(time.Millisecond); got != c.want {
			t.Errorf("%s: waits %v, want %v", c.name, got, c.want)
		}
	}
	wait := adaptiveTimeout{least: health.WitnessTimeout}
	if wait.learn(3 * time.Second); wait.current() != health.WitnessTimeout {
		t.Errorf("the first check lost packets: waits %v, want %v", wait.current(), health.WitnessTimeout)
	}
}

// On long ways packets get lost. So a witness never decides by one failure, not even at its start, and leaves hold-downs to the region's agents.
func Test_a_witness_needs_two_failures(t *testing.T) {
	for _, c := range []struct {
		fall   int
		script string // see expectStates
	}{
		{1, "unknown: refused"},
		{1, "unknown: refused; unreachable: refused"},
		{1, "up: success refused success refused success failure success"},
		{1, "up: success refused; down: failure"},
		{1, "up: success refused; unreachable: refused success; up: success"},
		{3, "up: success refused refused; unreachable: refused"},
		{1, "unknown: refused; up: success"},
	} {
		w := newCheckRunner(fromAfar(check.Check{Fall: c.fall, Rise: 2, HoldDown: time.Minute}), true)
		expectStates(t, fmt.Sprintf("fall %d, %s", c.fall, c.script), w, c.script)
	}
}

// A cable is cut while a check waits for its answer. The next check gets no connection, and that is enough to find the endpoint unreachable.
func Test_a_check_that_a_cut_interrupts_counts_as_one_without_a_connection(t *testing.T) {
	for _, script := range []string{
		"up: success timeout; unreachable: refused",
		"up: success timeout; down: timeout",
		"up: success failure; down: refused",
		"up: success timeout; down: timeout; unreachable: refused; down: timeout",
	} {
		expectStates(t, "a witness, "+script, newCheckRunner(fromAfar(check.Check{Rise: 2}), true), script)
	}
	// A busy server loses packets, too. So this does not hold for an agent of the endpoint's region.
	expectStates(t, "an agent of the region", newCheckRunner(check.Check{Fall: 2, Rise: 2}, false), "up: success timeout; down: refused")
}

// A witness notices a cut network long before its timeout. Lost packets, a slow server and a longer way are no cut network.
func Test_a_witness_gives_up_early_only_if_nothing_replies(t *testing.T) {
	const near, never = 50 * time.Millisecond, time.Hour
	for _, c := range []struct {
		name     string
		connects []time.Duration // how long each connection takes; the last one holds for all further ones
		answers  time.Duration   // how long the server takes after that
		want     string
	}{
		{"all is well", []time.Duration{near}, near, "up 100ms 1, up 100ms 1, up 100ms 1"},
		{"the network is cut", []time.Duration{never}, 0, "unreachable 1s 4, unreachable 1s 4, unreachable 3s 1"},
		{"it is cut after the check has connected", []time.Duration{near, never}, never, "down 1s 4, unreachable 1s 4, unreachable 3s 1"},
		{"a slow server takes only one connection at a time", []time.Duration{near, never, never, never, near, never, never, never, near}, 2 * time.Second, "down 1s 4, down 1s 4, up 2.05s 1"},
		{"the way has become longer", []time.Duration{750 * time.Millisecond}, 750 * time.Millisecond, "up 1.5s 4, up 1.5s 1"},
		{"three packets are lost", []time.Duration{time.Second + near, never, never, near}, near, "up 1.1s 4, up 100ms 1, up 100ms 1"},
		{"the server is slow", []time.Duration{near}, 2 * time.Second, "up 2.05s 2, up 2.05s 1, up 2.05s 1"},
		{"the server hangs", []time.Duration{near}, never, "down 3s 2, down 3s 2, down 3s 1"},
		{"the way has become much longer", []time.Duration{1100 * time.Millisecond}, 1100 * time.Millisecond, "unreachable 1s 4, unreachable 1s 4, up 2.2s 1, up 2.2s 1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			connects, answers, dials := []time.Duration{near}, near, 0
			dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
				mu.Lock()
				connect, answer := connects[0], answers
				connects, dials = connects[min(1, len(connects)-1):], dials+1
				mu.Unlock()
				if !sleep(ctx, connect) {
					return nil, &net.OpError{Op: "dial", Err: ctx.Err()}
				}
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					if _, err := http.ReadRequest(bufio.NewReader(server)); err == nil && sleep(t.Context(), answer) {
						fmt.Fprint(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
					}
				}()
				return client, nil
			}
			web := fromAfar(check.Check{Type: check.HTTP}.Validate("", func(string, any, string) {}))
			probe, wait := check.NewProbe(check.Target{Service: "www.", Endpoint: "192.0.2.1"}, web, dial), newAdaptiveTimeout(web)
			wait.run(t.Context(), probe)
			connects, answers = c.connects, c.answers
			var got []string // state, duration and connections of each check
			for range strings.Count(c.want, ",") + 1 {
				began, before := time.Now(), dials
				o := wait.run(t.Context(), probe)
				synctest.Wait()
				got = append(got, fmt.Sprint(o.State, " ", time.Since(began), " ", dials-before))
			}
			if strings.Join(got, ", ") != c.want {
				t.Errorf("%s: %s; want %s", c.name, strings.Join(got, ", "), c.want)
			}
		})
	}
}

// A region with hundreds of endpoints goes dark. All of them are found out of reach as soon as one would be.
func Test_a_region_with_many_endpoints_goes_dark(t *testing.T) {
	const many = 600
	synctest.Test(t, func(t *testing.T) {
		var targets []check.Target
		var targetIDs []health.EndpointID
		connects := check.Check{Type: check.TCP, Port: 80}.Validate("", func(string, any, string) {})
		for i := range many {
			addr := fmt.Sprintf("10.0.%d.%d", i/250, 1+i%250)
			targets = append(targets, check.Target{ID: health.ID("www.", "b", addr), Name: addr, Region: "b", Service: "www.", Endpoint: addr, Checks: []check.Check{connects}})
			targetIDs = append(targetIDs, targets[i].ID)
		}
		var dark atomic.Bool
		dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
			if dark.Load() {
				<-ctx.Done()
				return nil, &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}
			}
			near, far := net.Pipe()
			far.Close()
			return near, nil
		}
		var mu sync.Mutex
		states := map[health.State]int{}
		count := func(s health.State) int { mu.Lock(); defer mu.Unlock(); return states[s] }
		changed := make(chan struct{}, 1)
		changed <- struct{}{}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			run(ctx, func(s health.Status) {
				mu.Lock()
				defer mu.Unlock()
				clear(states)
				for _, e := range s.Endpoints {
					states[e.State]++
				}
			}, Options{Region: "a", Targets: targets, Log: slog.New(slog.DiscardHandler), Dial: dial}, nil, changed, func() []health.EndpointID { return targetIDs })
		})
		time.Sleep(10 * time.Second)
		if n := count(health.Up); n != many {
			t.Errorf("%d of %d endpoints are up at first", n, many)
		}
		dark.Store(true)
		began := time.Now()
		for count(health.Unreachable) < many && time.Since(began) < time.Minute {
			time.Sleep(100 * time.Millisecond)
		}
		if took := time.Since(began); took > 2*connects.Silence()+connects.Interval*3/2 {
			t.Errorf("after %v all are out of reach", took)
		}
		cancel()
		running.Wait()
	})
}

// An agent tells again and again when checks of other regions last succeeded.
func Test_an_agent_tells_when_checks_succeeded(t *testing.T) {
	t.Parallel()
	e := newEndpoint(t)
	duty := e.target(t, "www.")
	duty.Region = "b"
	published := make(chan health.Endpoint, 1000)
	changed := make(chan struct{}, 1)
	changed <- struct{}{}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		run(ctx, func(s health.Status) {
			if end := s.Endpoints[duty.ID]; end.State == health.Up {
				published <- end
			}
		}, Options{Region: "a", Targets: []check.Target{duty}, Log: slog.New(slog.DiscardHandler)}, nil, changed, func() []health.EndpointID { return []health.EndpointID{duty.ID} })
	})
	first := <-published
	for last := range published {
		if !last.At.Equal(first.At) {
			t.Fatalf("it is up since %v, and then since %v", first.At, last.At)
		}
		if last.Good.Sub(first.Good) >= refresh {
			return
		}
	}
}
