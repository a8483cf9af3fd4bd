package agent

import (
	"container/heap"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/load"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

var quietFor = flag.Duration("quiet", 30*time.Minute, "virtual time for which TestNoHealthyRegionLeaves runs")

// The network of a quiet day.
const (
	quietLoss    = 0.02                   // of packets between regions
	quietNear    = time.Millisecond       // a round trip within a region, where nothing is lost
	quietFar     = 300 * time.Millisecond // the longest between regions
	quietRun     = time.Hour              // of one mesh, before another one is drawn
	quietStart   = 10 * time.Second       // until all endpoints are up at all directors
	quietDirect  = 2                      // directors, each in another region
	quietLease   = 5 * time.Second        // the default
	quietDelay   = 20 * time.Millisecond  // from news to the report or view with it
	quietRetries = time.Second            // until a connection that gets no reply is tried again; doubled each time (RFC 6298)
)

// No healthy region leaves the answers. The ways are long and lose packets, and the only agent of one region dies. All endpoints stay up at all directors.
// Half of the meshes have one.
//
//	go test ./healthmesh/agent -run TestNoHealthyRegionLeaves -quiet 720h -timeout 24h    # 30 days of virtual time
//
// Real are all steps from the result of a check to a director's view: watches, their timeouts, reports, their packets, the table, votes and
// belief. Drawn are the results of checks, from the packets that they take, and the network. There is no gossip, which would bring
// reports on other ways, too.
func TestNoHealthyRegionLeaves(t *testing.T) {
	meshes, left := 0, *quietFor
	for ; left > 0 && !t.Failed(); left -= quietRun {
		synctest.Test(t, func(t *testing.T) { newQuietMesh(t, meshes%2 == 1).run(min(left, quietRun)) })
		meshes++
	}
	t.Logf("%v of virtual time in %d meshes", *quietFor-max(left, 0), meshes)
}

// A quietMesh is a mesh in virtual time that one goroutine runs, event by event.
type quietMesh struct {
	t         *testing.T
	plan      *view.Plan
	targets   []check.Target
	ways      [][]time.Duration // round trips between regions
	directors []*quietDirector
	agents    []*quietAgent
	events    quietEvents
	began     time.Time
}

type quietDirector struct {
	place  int
	table  *view.Table
	belief view.States
	due    bool // an evaluation is due
}

type quietAgent struct {
	place    int
	checker  *checker
	timeouts map[*checkRunner]*adaptiveTimeout
	status   health.Status
	number   wire.Numbering
	born     time.Time
	dead     bool
	due      bool // a report is due
}

func quietRegion(i int) string { return fmt.Sprintf("region-%d", i) }

func newQuietMesh(t *testing.T, mourns bool) *quietMesh {
	m := &quietMesh{t: t, plan: &view.Plan{Witnesses: 7}, began: time.Now()}
	regions := 3 + rand.N(3)
	m.ways = make([][]time.Duration, regions)
	var keys []view.AgentKey
	for i := range regions {
		name, address := quietRegion(i), fmt.Sprintf("192.0.2.%d", i+1)
		keys = append(keys, view.AgentKey{Region: name, Name: "agent"})
		m.plan.Regions = append(m.plan.Regions, view.PlanRegion{Name: name, Capacity: 100})
		m.plan.Endpoints = append(m.plan.Endpoints, view.PlanEndpoint{ID: health.ID("www.", name, address), Service: "www.", Region: name, Address: address, Checked: true, Remote: true})
		m.targets = append(m.targets, check.Target{
			ID: health.ID("www.", name, address), Name: name, Service: "www.", Region: name, Endpoint: address, Checks: []check.Check{check.Check{Type: check.HTTP}.WithDefaults()},
		})
		m.ways[i] = make([]time.Duration, regions)
		m.ways[i][i] = quietNear
		for j := range i {
			m.ways[i][j] = quietNear + rand.N(quietFar)
			m.ways[j][i] = m.ways[i][j]
		}
	}
	m.plan = m.plan.Indexed()
	for i := range quietDirect {
		d := &quietDirector{place: i, table: view.NewTable(quietLease), belief: view.States{Start: time.Now()}}
		m.directors = append(m.directors, d)
		m.each(func() bool { return true }, 250*time.Millisecond, func() { m.evaluate(d) })
	}
	for i := range regions {
		m.start(i, keys)
	}
	if mourns {
		m.after(time.Minute, func() { m.agents[rand.N(regions)].dead = true })
	}
	return m
}

// start has an agent check and report.
func (m *quietMesh) start(place int, agents []view.AgentKey) {
	n := &quietAgent{place: place, timeouts: make(map[*checkRunner]*adaptiveTimeout), number: wire.Numbering{Incarnation: uint64(time.Now().UnixMilli())}, born: time.Now()}
	m.agents = append(m.agents, n)
	n.checker = &checker{load: new(load.Tracker), backends: new(backendPool), publish: func(s health.Status) {
		news := len(s.Endpoints) != len(n.status.Endpoints)
		for id, e := range s.Endpoints {
			news = news || e.State != n.status.Endpoints[id].State
		}
		if n.status = s; news && !n.due {
			n.due = true
			m.after(quietDelay, func() {
				n.due = false
				m.report(n)
			})
		}
	}}
	n.checker.witnessed = m.plan.WitnessTargets(agents[place], agents)
	over, end := context.WithCancel(context.Background())
	end() // so that only the checks of this test run
	n.checker.adopt(over, Options{Region: quietRegion(place), Targets: m.targets, Capacity: 100, Log: slog.New(slog.DiscardHandler)})
	n.checker.running.Wait()
	for _, w := range n.checker.checks {
		n.timeouts[w] = newAdaptiveTimeout(w.check)
		m.after(rand.N(maxPhase), func() { m.check(n, w) })
	}
	lives := func() bool { return !n.dead }
	m.each(lives, quietLease/5, func() { m.report(n) })
	m.each(lives, refresh, n.checker.publishStatus)
}

// report sends an agent's status to all directors.
func (m *quietMesh) report(n *quietAgent) {
	n.number.Sequence++
	head := wire.Report{Agent: "agent", Region: quietRegion(n.place), Numbering: n.number, Elapsed: uint64(time.Since(n.born).Milliseconds())}
	for _, r := range wire.SplitReport(head, n.status, n.born) {
		message := wire.EncodeReport(&wire.Part{Report: r, Raw: r.Encode(nil), At: time.Now()}, time.Now())
		for _, d := range m.directors {
			if !m.lost(n.place, d.place) {
				m.after(m.ways[n.place][d.place]/2, func() { m.receive(d, message) })
			}
		}
	}
}

func (m *quietMesh) receive(d *quietDirector, b []byte) {
	message, err := wire.DecodePacket(b, time.Now())
	if err != nil {
		m.t.Error(err)
	}
	for _, p := range message.Parts {
		if d.table.Apply(p, m.plan.VerifyReport, time.Now()) == view.Applied && !d.due {
			d.due = true
			m.after(quietDelay, func() {
				d.due = false
				m.evaluate(d)
			})
		}
	}
}

// check runs one check as checker.start does, and goes on with the next.
func (m *quietMesh) check(n *quietAgent, w *checkRunner) {
	began, timeout := time.Now(), w.check.Timeout
	if w.witness {
		timeout = n.timeouts[w].current()
	}
	target := 0
	for i := range m.agents {
		if quietRegion(i) == w.users[0].Region {
			target = i
		}
	}
	connects, takes := m.exchange(n.place, target)
	m.after(min(takes, timeout), func() {
		if n.dead {
			return
		}
		o := check.Outcome{State: health.Up, Reason: health.Reason{Code: health.ReasonStatus, Detail: 200}}
		switch {
		case connects > timeout:
			o = check.Outcome{State: health.Unreachable, Reason: health.Reason{Code: health.ReasonTimeout}}
		case takes > timeout:
			o = check.Outcome{State: health.Down, Reason: health.Reason{Code: health.ReasonTimeout, Detail: 0}}
		default:
			n.timeouts[w].learn(takes)
		}
		n.checker.handleResult(result{runner: w, Outcome: o, began: began, at: time.Now()})
		m.after(max(jitter(w.check.Interval)-time.Since(began), 0), func() { m.check(n, w) })
	})
}

// exchange draws how long it takes to connect, and until the answer to a request has come.
func (m *quietMesh) exchange(from, to int) (connects, takes time.Duration) {
	trip := m.ways[from][to]
	for wait := quietRetries; m.lost(from, to) || m.lost(to, from); wait *= 2 { // the SYN or its reply
		connects += wait
	}
	connects += trip
	takes = connects + trip
	for range 2 { // the request and its answer
		for wait := 200*time.Millisecond + trip; m.lost(from, to); wait *= 2 {
			takes += wait
		}
	}
	return connects, takes
}

func (m *quietMesh) lost(from, to int) bool { return from != to && rand.Float64() < quietLoss }

// evaluate has a director conclude, and all endpoints must be up.
func (m *quietMesh) evaluate(d *quietDirector) {
	d.belief = view.MergeReports(d.table, d.belief, m.plan, quietLease, time.Now())
	if time.Since(m.began) < quietStart || m.t.Failed() {
		return
	}
	for _, e := range m.plan.Endpoints {
		r := d.belief.Regions[e.Region]
		if r == nil || r.Endpoints[e.ID].State != health.Up {
			m.t.Errorf("after %v, the director of %s believes of %s: %+v; round trips %v", time.Since(m.began), quietRegion(d.place), e.Region, r, m.ways)
		}
	}
}

func (m *quietMesh) run(last time.Duration) {
	for end := m.began.Add(last); !m.t.Failed() && m.events[0].at.Before(end); {
		e := heap.Pop(&m.events).(quietEvent)
		time.Sleep(time.Until(e.at))
		e.do()
	}
}

func (m *quietMesh) after(d time.Duration, do func()) {
	heap.Push(&m.events, quietEvent{time.Now().Add(d), do})
}

// each does something again and again, from a random time on, as long as its node lives.
func (m *quietMesh) each(lives func() bool, d time.Duration, do func()) {
	var again func()
	again = func() {
		if lives() {
			do()
			m.after(d, again)
		}
	}
	m.after(rand.N(d), again)
}

type quietEvent struct {
	at time.Time
	do func()
}

// quietEvents is a heap by time.
type quietEvents []quietEvent

func (q quietEvents) Len() int           { return len(q) }
func (q quietEvents) Less(i, j int) bool { return q[i].at.Before(q[j].at) }
func (q quietEvents) Swap(i, j int)      { q[i], q[j] = q[j], q[i] }
func (q *quietEvents) Push(x any)        { *q = append(*q, x.(quietEvent)) }
func (q *quietEvents) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	*q = (*q)[:last]
	return e
}
