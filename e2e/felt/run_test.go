package felt

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// A plan says who takes part in a run.
type plan struct {
	setups    []setup
	resolvers []resolver
	clients   []client
	users     int           // for each setup and client. Each user has a name of its own in DNS, which all clients share
	every     time.Duration // time between two requests of a user
	timeout   time.Duration // after which a user gives up; whole seconds
	// Real users began at different times, so their caches expire at different times. Here, resolvers learn the names one after the other over resolverSpread.
	// Clients with a cache begin up to clientSpread later. All setups get the same times.
	resolverSpread, clientSpread time.Duration
	alone                        bool // each client has its own names, so no other client refills the cache of the resolver
}

// A request is one attempt to fetch the page.
type request struct {
	Setup, Client, User int
	At, Took            time.Duration // At counts from the start of the run
	Status              int           // 0: no response
	From                string        // the region, or the error
	excused             bool          // it was slow while the machine was overloaded
}

// slow is the time after which users notice that they wait.
const slow = time.Second

func (r request) failed() bool { return r.Status != 200 }
func (r request) bad() bool    { return r.failed() || r.Took > slow && !r.excused }

// A probe is what a name server answered when it was asked directly.
type probe struct {
	Setup int
	At    time.Duration
	Given []place // nil: no answer
}

// An event is a fault and the time after it.
type event struct {
	Fault             string
	Begin, End, Until time.Duration
}

// A record has all that happened in a run.
type record struct {
	Setups   []setup
	Failed   bool // the test found an error during the run
	Requests []request
	Probes   []probe
	Events   []event
}

// A run is a world whose users fetch the page again and again.
type run struct {
	*world
	plan
	began       time.Time
	interrupted <-chan struct{}
	stop        context.CancelFunc
	running     sync.WaitGroup // goroutines that send

	mu sync.Mutex
	record
}

// startRun returns when all users have begun. Runs with different numbers have different times for the caches.
func startRun(t *testing.T, p plan, number int) *run {
	t.Helper()
	interrupted, stopWatching := signal.NotifyContext(context.Background(), os.Interrupt)
	t.Cleanup(stopWatching)
	r := &run{world: newWorld(t, p.setups, p.resolvers), plan: p, interrupted: interrupted.Done()}
	var programs []*program
	for c, kind := range p.clients {
		for s := range p.setups {
			if s == 0 || kind.browser {
				programs = append(programs, r.startProgram(c, fmt.Sprintf("client-%d-%d", c, s)))
			}
			last := programs[len(programs)-1]
			last.setups = append(last.setups, s)
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	r.began, r.stop = time.Now(), stop
	t.Cleanup(r.running.Wait)
	for _, prog := range programs {
		r.running.Go(func() { r.drive(ctx, prog, number) })
	}
	for s := range p.setups {
		for _, server := range nameServerPlaces {
			r.running.Go(func() { r.watch(ctx, s, server) })
		}
	}
	r.sleep(p.resolverSpread + p.clientSpread + 2*p.every)
	return r
}

func (r *run) now() time.Duration { return time.Since(r.began) }

// sleep lets the users go on. It ends the test before Ctrl-C or the timeout of "go test" can, because these would leave all programs running.
func (r *run) sleep(d time.Duration) {
	r.t.Helper()
	if end, ok := r.t.Deadline(); ok && time.Until(end) < d+startTime {
		r.t.Fatal("this test needs more time: add -timeout 3h")
	}
	select {
	case <-time.After(d):
	case <-r.interrupted:
		r.t.Fatal("interrupted")
	}
}

// suffer makes a fault, ends it, and goes on for some time.
func (r *run) suffer(f fault, after time.Duration) {
	e := event{Fault: f.name, Begin: r.now()}
	f.begin(r.world)
	r.sleep(f.lasts)
	e.End = r.now()
	f.end(r.world)
	r.sleep(after)
	e.Until = r.now()
	r.Events = append(r.Events, e)
}

// finish waits for the last results.
func (r *run) finish() record {
	r.t.Helper()
	r.stop()
	r.running.Wait()
	r.until(func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if i := slices.IndexFunc(r.Requests, func(q request) bool { return q.Took == 0 }); i >= 0 {
			return fmt.Errorf("%s gave no result for %+v", r.clients[r.Requests[i].Client].name, r.Requests[i])
		}
		return nil
	})
	r.Setups, r.Failed = r.setups, r.t.Failed()
	return r.record
}

// checkBack returns an error unless the last request of each user of a setup came from the usual regions.
func (r *run) checkBack(s int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := map[[2]int]request{}
	for _, q := range r.Requests {
		if q.Setup == s && q.Took > 0 {
			last[[2]int{q.Client, q.User}] = q
		}
	}
	for _, q := range last {
		if !r.isUsual(q) {
			return fmt.Errorf("a user is not back: %+v", q)
		}
	}
	return nil
}

// A program is a running client.
type program struct {
	io.Writer
	client int
	setups []int
}

func (r *run) startProgram(client int, name string) *program {
	r.t.Helper()
	var reading sync.WaitGroup
	r.t.Cleanup(reading.Wait) // runs after the end of the program
	conn := r.clients[client].start(r.world, name)
	lines := bufio.NewScanner(conn)
	fmt.Fprintf(conn, "%.0f http://%s/\n", startTime.Seconds(), frankfurt.v4(endpointAt)) // the first request of a program is slow
	if !lines.Scan() || !strings.HasSuffix(lines.Text(), " 200 frankfurt") {
		r.t.Fatalf("the first request of %s: %q, %v", r.clients[client].name, lines.Text(), lines.Err())
	}
	reading.Go(func() {
		for lines.Scan() {
			r.noteResult(lines.Text())
		}
	})
	return &program{Writer: conn, client: client}
}

func (r *run) noteResult(line string) {
	var id, status int
	_, result, _ := strings.Cut(line, "/?")
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, err := fmt.Sscan(result, &id, &status); err != nil || id >= len(r.Requests) {
		r.t.Errorf("a client wrote %q", line)
		return
	}
	q := &r.Requests[id]
	q.Took, q.Status, q.From = r.now()-q.At, status, strings.Join(strings.Fields(result)[2:], " ")
}

// drive sends the requests of a program. The users take turns, and each one fetches the pages of all setups at the same moment.
func (r *run) drive(ctx context.Context, p *program, number int) {
	for turn := 0; ; turn++ {
		at := r.timeOf(turn, p.client)
		select {
		case <-time.After(at - r.now()):
		case <-ctx.Done():
			return
		}
		user := turn % r.users
		if at < r.beginOf(user, r.clients[p.client], number) {
			continue
		}
		if r.alone {
			user += p.client * r.users
		}
		line := strconv.Itoa(int(r.timeout.Seconds()))
		r.mu.Lock()
		for _, s := range p.setups {
			line += fmt.Sprintf(" http://%s/?%d", r.setups[s].host(user), len(r.Requests))
			r.Requests = append(r.Requests, request{Setup: s, Client: p.client, User: user, At: r.now()})
		}
		r.mu.Unlock()
		if _, err := fmt.Fprintln(p, line); err != nil && ctx.Err() == nil {
			r.t.Errorf("%s has ended: %v", r.clients[p.client].name, err)
			return
		}
	}
}

// timeOf returns when a client makes the requests of a turn. User 0 has turn 0, user 1 has turn 1, and so on.
func (p plan) timeOf(turn, client int) time.Duration {
	return p.every * time.Duration(turn*len(p.clients)+client) / time.Duration(p.users*len(p.clients))
}

// beginOf returns when a user begins. Multiples of the golden ratio spread evenly, however many there are.
func (p plan) beginOf(user int, c client, number int) time.Duration {
	_, shift := math.Modf(float64(number) * math.Phi)
	begin := (float64(user) + shift) / float64(p.users) * float64(p.resolverSpread)
	if c.caches {
		_, part := math.Modf(float64(number*p.users+user) * math.Phi)
		begin += part * float64(p.clientSpread)
	}
	return time.Duration(begin)
}

// probeEvery is the time between two probes of a name server.
const probeEvery = 200 * time.Millisecond

// watch probes a name server.
func (r *run) watch(ctx context.Context, s int, server place) {
	for ticks := time.Tick(probeEvery); ctx.Err() == nil; <-ticks {
		at := r.now()
		given, err := r.answer(r.setups[s], server)
		if errors.Is(err, errNoAddress) { // other errors mean that the name server restarts, or that a packet is lost
			r.t.Error(r.setups[s].Name, err)
		}
		r.mu.Lock()
		r.Probes = append(r.Probes, probe{s, at, given})
		r.mu.Unlock()
	}
}
