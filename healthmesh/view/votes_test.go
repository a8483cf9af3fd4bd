package view

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// The agents of one region cannot take out an endpoint of another region, if its own agents find it up. If its own agents are silent, one
// other region that reaches the endpoint is enough to keep it.
func Test_no_region_takes_out_another(t *testing.T) {
	plan := planOf("a a6 b b6 c c6 d d6")
	rapid.Check(t, func(t *rapid.T) {
		now := time.Now()
		tab := NewTable(5 * time.Second)
		heard := rapid.SampledFrom([]string{"a", "b", "c", "ab", "ac", "bc", "abc"}).Draw(t, "heard")
		say := func(agent string, finds func(*PlanEndpoint) health.State) {
			r := wire.Report{Agent: agent, Region: agent[:1], Numbering: wire.Numbering{Incarnation: 1, Sequence: 1}, Elapsed: 1e6, Parts: 1}
			for _, id := range slices.Sorted(maps.Keys(plan.endpoints)) {
				r.Endpoints = append(r.Endpoints, wire.ReportedEndpoint{ID: id, State: finds(plan.endpoints[id]), Good: 1e6})
			}
			if v := tab.Apply(&wire.Part{Report: r, At: now}, nil, now); v != Applied {
				t.Fatal(v)
			}
		}
		for honest := range strings.SplitSeq(heard, "") {
			say(honest, func(*PlanEndpoint) health.State { return health.Up })
		}
		for n := range rapid.IntRange(1, 4).Draw(t, "liars") {
			say(fmt.Sprint("d", n), func(*PlanEndpoint) health.State {
				return health.State(rapid.IntRange(0, int(health.Unreachable)).Draw(t, "lie"))
			})
		}
		found := MergeReports(tab, States{Start: now.Add(-time.Hour)}, plan, 5*time.Second, now)
		for _, region := range []string{"a", "b", "c"} {
			for id, e := range found.Regions[region].Endpoints {
				if e.State != health.Up {
					t.Fatalf("endpoint %s of %s is %v: %s", nameOf(plan.endpoints[id]), region, e.State, e.Reason)
				}
			}
		}
	})
}

// Where a region is bound to keys, regions for which anybody can speak do not vote on it, nor take the duty to look from those that may.
func Test_who_has_no_key_does_not_vote_on_who_has_one(t *testing.T) {
	w := newWorld(t, "a b x y z")
	for i := range w.plan.Regions[:2] {
		w.plan.Regions[i].Keys = []wire.PublicKey{{byte(i)}}
	}
	w.plan = w.plan.Indexed()
	const lies = "x: a=unreachable b=up x=up, y: a=unreachable x=down y=up, z: a=unreachable x=down z=up"
	w.take(step{3, "a: a=up, b: b=up x=down, " + lies, "a=up b=up x=up y=up z=up"}, step{9, "b: a=up b=up x=down, " + lies, "a=up b=up x=up y=up z=up, silent: a"})
	agents := []AgentKey{{"a", "a-1"}, {"b", "b-1"}, {"x", "x-1"}, {"y", "y-1"}, {"z", "z-1"}}
	for _, a := range agents {
		mine := slices.Contains(w.plan.WitnessTargets(a, agents), endpointOf("a"))
		if mine != (a.Region == "b") {
			t.Errorf("%s checks a: %v", a.Name, mine)
		}
	}
}

// One witness cannot invent how full all regions were when a silent region failed.
func Test_one_witness_cannot_invent_how_full_all_were(t *testing.T) {
	plan, now, tab := planOf("a b c d"), time.Now(), NewTable(5*time.Second)
	for _, witness := range []struct {
		region string
		since  uint64
		busy   uint16
	}{{"a", 1, math.MaxUint16}, {"c", 9e5, 300}, {"d", 9e5, 300}} {
		r := wire.Report{Agent: "1", Region: witness.region, Numbering: wire.Numbering{Incarnation: 1, Sequence: 1}, Elapsed: 1e6, Parts: 1}
		for _, id := range slices.Sorted(maps.Keys(plan.endpoints)) {
			e := wire.ReportedEndpoint{ID: id, State: health.Up, Good: 1e6}
			if id == endpointOf("b") {
				e = wire.ReportedEndpoint{ID: id, State: health.Down, Since: witness.since, LoadAtFailure: witness.busy}
			}
			r.Endpoints = append(r.Endpoints, e)
		}
		if v := tab.Apply(&wire.Part{Report: r, At: now}, nil, now); v != Applied {
			t.Fatal(v)
		}
	}
	found := MergeReports(tab, States{Start: now.Add(-time.Hour)}, plan, 5*time.Second, now).Regions["b"].Endpoints[endpointOf("b")]
	if found.State != health.Down || found.LoadAtFailure > 300 {
		t.Errorf("b is %v, busy %d: %s", found.State, found.LoadAtFailure, found.Reason)
	}
}

// Two regions get no connection to a silent one. Only one of them can prove that its own network works. This must not count less than if neither could.
func Test_one_sure_vote_does_not_cancel_the_votes_of_isolated_agents(t *testing.T) {
	w := newWorld(t, "a b c d")
	const allUp = "a=up b=up c=up d=up"
	w.take(
		step{8, "a: " + allUp + ", b: " + allUp + ", c: " + allUp + ", d: " + allUp, allUp},
		step{6, "b: a=unreachable b=up c=up d=up, c: a=unreachable b=unreachable c=up d=unreachable, d: d=up", "a=unreachable b=up c=up d=up, silent: a"},
	)
}

// A witness that reports a timeout must have reached another endpoint when this one had already failed. The earlier it gives up, the later this must be.
func Test_a_timeout_counts_only_if_the_witness_was_not_cut_off(t *testing.T) {
	silent := vote{e: &wire.ReportedEndpoint{State: health.Unreachable, Reason: health.Reason{Code: health.ReasonTimeout}, Since: 10_000}}
	for _, c := range []struct {
		falling time.Duration
		reached uint64
		want    bool
	}{
		{0, 6_900, false},
		{0, 7_000, true},
		{1500 * time.Millisecond, 8_000, false},
		{1500 * time.Millisecond, 8_500, true},
	} {
		if got := (connection{last: c.reached}).proves(&PlanEndpoint{Falling: c.falling}, silent); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
