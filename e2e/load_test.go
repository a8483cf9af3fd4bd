package e2e

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// The bounds for a settled world. They are twice as wide as in e2e/settle, which simulates the same with more resolvers.
const (
	loadSettles  = 10 * loadTTL // seconds after a change
	loadTooMuch  = 1.2          // times the load that is wanted
	loadFarther  = 1.4          // times the least possible distance of users
	loadTurns    = 4            // changes of direction
	loadTurnSize = 0.1          // part of the capacity; smaller changes are resolvers that come and go
	loadServed   = 0.95         // part of the users with a connection. Users without one would hide the load
	loadNextMost = 1.1          // times the target: the load of regions that get clients from a full one
)

// The region that fails is the next one for clients of the full region, and the other way round.
const (
	failsInLoad = 0
	fullInLoad  = 1
)

// A loadPhase begins with a change. Then everything stays as it is.
type loadPhase struct {
	name   string
	lasts  int // seconds
	change func(w *loadWorld)
	gentle bool // only the full region has more clients, so it must never fill the others
}

// loadPhases take ten minutes together.
var loadPhases = []loadPhase{
	{name: "all users come", lasts: 120, change: func(w *loadWorld) {
		for area := range loadAreas {
			w.addUsers(area)
		}
	}},
	{name: "the demand in " + loadAreas[fullInLoad].name + " doubles", lasts: 160, change: func(w *loadWorld) { w.addUsers(fullInLoad) }, gentle: true},
	{name: loadAreas[failsInLoad].name + " fails", lasts: 160, change: func(w *loadWorld) { w.fail(failsInLoad) }},
	{name: loadAreas[failsInLoad].name + " works again", lasts: 160, change: func(w *loadWorld) { w.repair(failsInLoad) }},
}

// A loadSample is what the world was like in one second.
type loadSample struct {
	loads []float64 // of the regions, as parts of their capacity
	level float64   // of all regions that work
	users float64   // the part of the users with a connection
}

// A full region passes clients on, and the loads settle after each change. Directors and agents are real processes. The backends have limited capacity, and the resolvers have
// caches.
func TestFullRegion(t *testing.T) {
	testhelp.Long(t)
	w := newLoadWorld(t)
	t.Log("load in % of the capacity, and in brackets the part of the clients that the region passes on")
	t.Log(loadHeader())
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	second := 0
	for _, p := range loadPhases {
		t.Logf("%4d s  %s", second, p.name)
		p.change(w)
		samples := make([]loadSample, p.lasts)
		for i := range samples {
			<-tick.C
			samples[i] = w.sample()
			if second++; second%loadTTL == 0 {
				t.Log(w.row(second, samples[i]))
			}
		}
		p.check(t, smoothSamples(samples))
		km, least := w.distance()
		t.Logf("users are %.0f km from their region, and at least %.0f km are necessary", km, least)
		if km > loadFarther*least {
			t.Errorf("%s: users are more than %g times as far away as necessary", p.name, loadFarther)
		}
	}
}

// smoothSamples returns the mean of the last TTL for each second.
func smoothSamples(samples []loadSample) []loadSample {
	means := make([]loadSample, len(samples))
	for i := range samples {
		window := samples[max(0, i+1-loadTTL) : i+1]
		m := loadSample{loads: make([]float64, len(loadAreas))}
		for _, s := range window {
			for r, load := range s.loads {
				m.loads[r] += load / float64(len(window))
			}
			m.level += s.level / float64(len(window))
			m.users += s.users / float64(len(window))
		}
		means[i] = m
	}
	return means
}

// check holds the time after the change against the bounds.
func (p *loadPhase) check(t *testing.T, after []loadSample) {
	t.Helper()
	for r, area := range loadAreas {
		for s, now := range after {
			most := math.Inf(1)
			if s >= loadSettles {
				most = loadTooMuch * max(loadTarget, now.level)
			}
			if p.gentle && r != fullInLoad {
				most = loadNextMost * loadTarget
			}
			if now.loads[r] > most {
				t.Errorf("%s: %d s later, %s has a load of %.0f %%, and all regions together have %.0f %%", p.name, s, area.name, 100*now.loads[r], 100*now.level)
				break
			}
		}
		if turns := turnsOf(after, r); turns > loadTurns+1 { // the first one is the change itself
			t.Errorf("%s: the load of %s changed its direction %d times", p.name, area.name, turns)
		}
	}
	for s, now := range after {
		if s >= loadSettles && now.users < loadServed {
			t.Errorf("%s: %d s later, only %.0f %% of the users have a connection", p.name, s, 100*now.users)
			break
		}
	}
}

// turnsOf returns how often the load of a region changed its direction.
func turnsOf(samples []loadSample, region int) (turns int) {
	from, rising := samples[0].loads[region], false
	for _, s := range samples {
		load := s.loads[region]
		if up := load > from; math.Abs(load-from) > loadTurnSize && up != rising {
			rising = up
			turns++
		}
		if (load > from) == rising {
			from = load
		}
	}
	return turns
}

// loadHeader and row make the table that "go test -v" shows.
func loadHeader() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%6s", "time")
	for _, a := range loadAreas {
		fmt.Fprintf(&b, "  %9s     ", a.name)
	}
	return b.String() + "   all  users served  failures"
}

func (w *loadWorld) row(second int, s loadSample) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%4d s", second)
	passed := w.passedOn()
	for r, load := range s.loads {
		text := ""
		if part := passed[loadAreas[r].name]; part > 0 {
			text = fmt.Sprintf("(%.0f)", 100*part)
		}
		fmt.Fprintf(&b, "  %9.0f %4s", 100*load, text)
	}
	fmt.Fprintf(&b, "   %3.0f  %12.0f  %8d", 100*s.level, 100*s.users, w.failures.Swap(0))
	return b.String()
}
