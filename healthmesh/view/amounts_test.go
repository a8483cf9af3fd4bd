package view

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// Capacity and load of a region are the medians of its agents' reports, so one agent of three cannot move them. The capacity is at most the
// plan's, and the load at most ten times the capacity.
func TestAmountsOfARegion(t *testing.T) {
	for _, c := range []struct {
		name                   string
		capacities, loads      []float64 // of its agents
		wantCapacity, wantLoad float64
	}{
		{"one agent", []float64{50}, []float64{20}, 50, 20},
		{"the lower of two", []float64{50, 60}, []float64{30, 20}, 50, 20},
		{"one of three is wrong", []float64{1, 50, 60}, []float64{1e9, 20, 30}, 50, 30},
		{"a load of zero", []float64{50}, []float64{0}, 50, 0},
		{"more than the plan says", []float64{1e9}, []float64{1e9}, 100, 1000},
		{"no capacity is reported", []float64{0}, []float64{1e9}, 0, 1000},
		{"one agent knows no capacity", []float64{0, 70, 0}, []float64{20, 20, 20}, 70, 20},
	} {
		now := time.Now()
		tab := NewTable(worldLease)
		for i, capacity := range c.capacities {
			r := wire.Report{Agent: fmt.Sprint(i), Region: "a", Numbering: wire.Numbering{Incarnation: 1, Sequence: 1}, Parts: 1, Capacity: capacity, HasLoad: true, Load: c.loads[i]}
			tab.Apply(&wire.Part{Report: r, At: now}, nil, now)
		}
		r := MergeReports(tab, States{Start: now}, planOf("a"), worldLease, now).Regions["a"]
		if r.Capacity != c.wantCapacity || r.Load != c.wantLoad || !r.HasLoad {
			t.Errorf("%s: capacity %v, load %v; want %v, %v", c.name, r.Capacity, r.Load, c.wantCapacity, c.wantLoad)
		}
	}
}

// A full region goes on passing on clients while its agents restart, but not for ever.
func TestAFullRegionWithoutAgents(t *testing.T) {
	began := time.Now()
	tab, states := NewTable(worldLease), States{Start: began}
	for i, c := range []struct {
		after time.Duration
		says  float64 // the part that its agents report; below 0: they report nothing
		want  float64
	}{{0, 0.5, 0.5}, {time.Second, 0.25, 0.25}, {time.Minute, -1, 0.25}, {OverflowKept, -1, 0.25}, {OverflowKept + time.Minute, -1, 0}, {OverflowKept + 2*time.Minute, 0.5, 0.5}} {
		now := began.Add(c.after)
		for _, region := range []string{"a", "b"} {
			r := wire.Report{Agent: region, Region: region, Numbering: wire.Numbering{Incarnation: 1, Sequence: uint64(i + 1)}, Elapsed: uint64(c.after.Milliseconds()), Parts: 1, HasLoad: true}
			if region == "a" && c.says >= 0 {
				r.Overflow = health.Overflow(c.says).Encode()
			}
			if region == "b" || c.says >= 0 {
				tab.Apply(&wire.Part{Report: r, At: now}, nil, now)
			}
		}
		states = MergeReports(tab, states, planOf("a b"), worldLease, now)
		if got := states.Regions["a"].Overflow; math.Abs(float64(got)-c.want) > 0.001 {
			t.Errorf("after %v, the region passes on %v, want %v", c.after, got, c.want)
		}
	}
}

// A region shows the failing backends that one of its agents names. Without a report of the region, it shows nothing.
func TestFailingBackendsOfARegion(t *testing.T) {
	const fails = "b:80 (timeout)"
	began := time.Now()
	tab, states := NewTable(worldLease), States{Start: began}
	for i, c := range []struct {
		says  string // by one of two agents of region a
		heard string // regions with reports
		want  string
	}{{"", "a b", ""}, {fails, "a b", fails}, {"", "a b", ""}, {fails, "a b", fails}, {fails, "b", ""}} {
		now := began.Add(time.Duration(i) * 2 * worldLease)
		for _, agent := range []string{"a1", "a2", "b1"} {
			region := agent[:1]
			if !strings.Contains(c.heard, region) {
				continue
			}
			head := wire.Report{Agent: agent, Region: region, Numbering: wire.Numbering{Incarnation: 1, Sequence: uint64(i + 1)}, Elapsed: uint64(now.Sub(began).Milliseconds())}
			s := health.Status{Endpoints: map[health.EndpointID]health.Endpoint{1: {State: health.Up}}}
			if agent == "a2" {
				s.Failing = c.says
			}
			for _, r := range wire.SplitReport(head, s, began) {
				tab.Apply(&wire.Part{Report: r, At: now}, nil, now)
			}
		}
		states = MergeReports(tab, states, planOf("a b"), worldLease, now)
		if got := states.Regions["a"].Failing; got != c.want {
			t.Errorf("step %d: %q, want %q", i, got, c.want)
		}
	}
}

// An agent reports no load beyond the bound either.
func TestReportedLoadIsBounded(t *testing.T) {
	for _, c := range []struct{ capacity, load, want float64 }{{100, 80, 80}, {100, 1000, 1000}, {100, 1e300, 1000}, {0, 50, 50}} {
		s := wire.SplitReport(wire.Report{Agent: "x", Region: "a"}, health.Status{Capacity: c.capacity, Load: c.load, HasLoad: true}, time.Now())
		if s[0].Load != c.want {
			t.Errorf("capacity %v, load %v: reported as %v, want %v", c.capacity, c.load, s[0].Load, c.want)
		}
	}
}

// The decision of an agent that cannot read the load counts only if no other agent can read it.
func TestAgentsWithALoadDecide(t *testing.T) {
	for reads, want := range map[bool]health.Overflow{true: health.AllGuests, false: 0} {
		now, tab := time.Now(), NewTable(worldLease)
		for _, r := range []wire.Report{
			{Agent: "a1", HasLoad: reads, Overflow: health.AllGuests.Encode()},
			{Agent: "a2", Overflow: health.Overflow(0).Encode()},
		} {
			r.Region, r.Numbering, r.Parts = "a", wire.Numbering{Incarnation: 1, Sequence: 1}, 1
			tab.Apply(&wire.Part{Report: r, At: now}, nil, now)
		}
		if got := MergeReports(tab, States{Start: now}, planOf("a"), worldLease, now).Regions["a"].Overflow; got != want {
			t.Errorf("a1 reads the load: %v. The overflow is %v, want %v", reads, got, want)
		}
	}
}
