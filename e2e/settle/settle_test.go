// Package settle simulates users, resolvers with caches, directors and agents. It shows how the load of regions settles after a change.
package settle

import (
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// The event of each scenario is at this second. Before it, everything is steady.
const event = 300

// A scenario is what happens in the world.
type scenario struct {
	name   string
	use    float64                          // the load of each region at the start, as a part of its capacity
	demand func(second, zone int) float64   // of the users in a time zone, compared with the start; nil: always the same
	down   func(second int) (region string) // "" for none; nil: none ever
	end    int                              // second
	seed   uint64                           // of the resolvers

	forged func(second int, clients []*cache, ask func(*cache))           // asks for clients that do not exist
	lies   func(second int, v *view.View)                                 // after the event, changes what directors see
	agents int                                                            // of each region; 0: one
	reads  func(second int, r *region, agent int) (load float64, ok bool) // after the event, nil: the real load
}

// factor returns the demand of the users in a time zone, compared with the start.
func (sc *scenario) factor(second, zone int) float64 {
	if sc.demand == nil {
		return 1
	}
	return sc.demand(second, zone)
}

// load returns the load that users cause, by time zone.
func (sc *scenario) load(second int, users [timeZones]float64) (load float64) {
	for zone, n := range users {
		load += n * sc.factor(second, zone)
	}
	return load
}

func failing(region string) func(int) string {
	return func(s int) string {
		if s < event {
			return ""
		}
		return region
	}
}

// asia has the time zones from Iran to Japan.
func asia(zone int) bool { return zone >= 15 && zone <= 21 }

var scenarios = []scenario{
	{name: "Demand in Asia doubles", use: 0.45, end: event + 450, demand: func(s, zone int) float64 {
		if s >= event && asia(zone) {
			return 2
		}
		return 1
	}},
	{name: "A region fails, and all together use 55 %", use: 0.55, end: event + 450, down: failing("eu-mid")},
	{name: "A region fails, and all together use 70 %", use: 0.70, end: event + 450, down: failing("ap-south")},
}

// sun lets the demand follow the sun, with a day of eight hours. If regions passed on no clients, some would have more load than their capacity.
var sun = scenario{name: "Demand follows the sun", use: 0.6, end: 8 * 3600, demand: func(s, zone int) float64 {
	const day = 8 * 3600
	return 1 + 0.7*math.Sin(2*math.Pi*(float64(s)/day+float64(zone)/timeZones))
}}

var world = sync.OnceValue(func() *geo.Table {
	return geo.Load(geo.Config{}, "", nil, nil, func(key string, value any, accepted string) { panic(fmt.Sprint(key, value, accepted)) })
})

const (
	settles = 5 * ttl // seconds after the event
	tooMuch = 1.1     // times the load that is wanted
	swing   = 0.04    // the least change of the load that counts as a change of direction, as a part of the capacity. One resolver can cause smaller ones

	forecastError = 0.12 // the forecast knows where people are, and not who uses which resolver
)

// figures say how good a run was, or how good it must be. The wanted load is the target, or the average of all regions if this is higher.
type figures struct {
	flooded float64 // the highest load, divided by the wanted one. If the event itself gave a region more, that is the divisor
	settled float64 // the highest load after the time to settle, divided by the wanted one
	uneven  float64 // if all regions are full: the largest difference from the average in the end, as a part of the capacity
	farther float64 // the average distance of users, divided by the least possible one
	turns   float64 // changes of direction
}

var bounds = figures{flooded: tooMuch, settled: tooMuch, uneven: 0.06, farther: 1.2, turns: 2}

// After a change, the load of each region settles within five TTLs. No region is flooded in the meantime.
func TestLoadSettles(t *testing.T) {
	for _, sc := range scenarios {
		t.Run(sc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := run(t, sc)
				r.check(t, bounds)
				r.checkForecast(t)
			})
		})
	}
}

// The demand doubles everywhere at once, so all regions are full.
func TestAllDemandDoubles(t *testing.T) {
	testhelp.Long(t)
	synctest.Test(t, func(t *testing.T) {
		run(t, scenario{use: 0.45, end: event + 450, demand: func(s, _ int) float64 { return float64(1 + min(s/event, 1)) }}).check(t, bounds)
	})
}

// Directors cannot see which resolvers are large. With bad luck, several large ones get the same region. These bounds are for such cases.
var unlucky = figures{flooded: 1.2, settled: 1.2, uneven: 0.1, farther: 1.25, turns: 3}

// The resolvers of a scenario are a random choice. This test tries others.
func TestOtherResolvers(t *testing.T) {
	testhelp.Long(t)
	for _, sc := range scenarios {
		for sc.seed = 1; sc.seed <= 7; sc.seed++ {
			t.Run(fmt.Sprintf("%s, choice %d", sc.name, sc.seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { run(t, sc).check(t, unlucky) })
			})
		}
	}
}

func TestEachRegionFails(t *testing.T) {
	testhelp.Long(t)
	overloaded := unlucky // above their capacity, regions have little reserve, so they pass on clients more often
	overloaded.turns = 4
	for use, most := range map[float64]figures{0.55: unlucky, 0.7: unlucky, 0.9: overloaded} {
		for _, region := range places {
			t.Run(fmt.Sprintf("%s at %.0f %%", region.Name, 100*use), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					run(t, scenario{use: use, end: event + 450, down: failing(region.Name)}).check(t, most)
				})
			})
		}
	}
}

// While demand moves around the world, no region gets much more than its target.
func TestLoadFollowsTheSun(t *testing.T) {
	testhelp.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := run(t, sun)
		if r.alone <= 1 {
			t.Errorf("without a controller, no region has more than %.0f %%", 100*r.alone)
		}
		highest, at, where := 0.0, 0, 0
		for s := event; s < len(r.loads); s++ {
			for i, load := range r.loads[s] {
				if load > highest {
					highest, at, where = load, s, i
				}
			}
		}
		t.Logf("without a controller, a region has %.0f %%; with it, %s has %.0f %% after %d s", 100*r.alone, places[where].Name, 100*highest, at)
		if highest > tooMuch*target {
			t.Errorf("%s has a load of %.0f %% after %d s", places[where].Name, 100*highest, at)
		}
	})
}

// turns returns how often a load changed its direction. The event itself does not count.
func turns(loads []float64) (n int) {
	low, high, direction := loads[0], loads[0], 0
	for _, load := range loads {
		low, high = min(low, load), max(high, load)
		switch {
		case direction <= 0 && load-low >= swing:
			n, direction, high = n-direction, 1, load
		case direction >= 0 && high-load >= swing:
			n, direction, low = n+direction, -1, load
		}
	}
	return n
}

// after returns the loads of a region, for each second since the event.
func (r *result) after(region int) (loads []float64) {
	for _, all := range r.loads[event:] {
		loads = append(loads, all[region])
	}
	return loads
}

// check holds a run against bounds.
func (r *result) check(t *testing.T, most figures) {
	level := r.level[len(r.level)-1]
	got, wanted, highest := figures{farther: r.km / r.least}, max(target, level), 0.0
	for i := range places {
		loads := r.after(i)
		highest, got.turns = max(highest, slices.Max(loads)), max(got.turns, float64(turns(loads)))
		got.flooded = max(got.flooded, slices.Max(loads)/max(wanted, loads[0]))
		got.settled = max(got.settled, slices.Max(loads[settles:])/wanted)
		if last := loads[len(loads)-1]; level > target && last > 0.01 {
			got.uneven = max(got.uneven, math.Abs(last-level))
		}
	}
	t.Logf("highest load %.2f, wanted %.2f, %.0f km (least %.0f), %+.3v", highest, wanted, r.km, r.least, got)
	for what, c := range map[string]struct{ got, most float64 }{
		"the highest load, divided by the wanted one":                 {got.flooded, most.flooded},
		"the highest load after five TTLs, divided by the wanted one": {got.settled, most.settled},
		"the difference between a full region and the average":        {got.uneven, most.uneven},
		"the distance of users, divided by the least possible one":    {got.farther, most.farther},
		"the changes of direction":                                    {got.turns, most.turns},
	} {
		if c.got > c.most {
			t.Errorf("%s: %.3g, want at most %g", what, c.got, c.most)
		}
	}
}

// checkForecast compares the loads in the end with those that "nearcast simulate" shows.
func (r *result) checkForecast(t *testing.T) {
	last := r.loads[len(r.loads)-1]
	t.Logf("loads %.2f, forecast %.2f", last, r.forecast)
	for i, region := range places {
		if math.Abs(last[i]-r.forecast[i]) > forecastError {
			t.Errorf("%s has a load of %.0f %%, and the forecast is %.0f %%", region.Name, 100*last[i], 100*r.forecast[i])
		}
	}
}
