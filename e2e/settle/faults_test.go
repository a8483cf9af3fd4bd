package settle

import (
	"testing"
	"testing/synctest"

	"github.com/nearcast/nearcast/healthmesh/overflow"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// rush gives Europe so many users that its region is full, and passes on clients when the fault begins. The other regions have room.
func rush(_, zone int) float64 {
	if zone >= 11 && zone <= 13 {
		return 2
	}
	return 1
}

// Agents may read a wrong load, or none. Each case begins at the event. No region may get much more than its target.
func TestWrongLoads(t *testing.T) {
	testhelp.Long(t)
	const victim, most = "eu-mid", 0.95 // of the capacity
	minutes := func(s int) int { return (s - event) / 60 }
	for _, c := range []struct {
		name   string
		agents int
		reads  func(second int, r *region, agent int) (float64, bool)
	}{
		{"the load doubles for 15 s", 1, func(s int, r *region, _ int) (float64, bool) {
			if r.name == victim && s < event+15 {
				return 2 * r.seen, true
			}
			return r.seen, true
		}},
		{"the load cannot be read for two minutes", 1, func(s int, r *region, _ int) (float64, bool) {
			return r.seen, r.name != victim || minutes(s) >= 2
		}},
		{"an agent lies", 1, func(_ int, r *region, _ int) (float64, bool) {
			if r.name == victim {
				return 4 * r.capacity, true // its clients go elsewhere
			}
			return r.seen, true
		}},
		{"an agent starts again each minute", 1, func(s int, r *region, _ int) (float64, bool) {
			if r.name == victim && s%60 == 0 {
				r.agents[0].Controller = overflow.Controller{}
			}
			return r.seen, true
		}},
		{"two agents disagree by 20 %", 2, func(_ int, r *region, agent int) (float64, bool) {
			if r.name == victim {
				return r.seen * (0.9 + 0.2*float64(agent)), true // directors believe the lower one
			}
			return r.seen, true
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := run(t, scenario{use: 0.5, demand: rush, end: event + 600, agents: c.agents, reads: c.reads})
				for i, region := range places {
					highest, at := 0.0, 0
					for s := event; s < len(r.loads); s++ {
						if r.loads[s][i] > highest {
							highest, at = r.loads[s][i], s-event
						}
					}
					t.Logf("%s: at most %.2f, after %d s; in the end %.2f", region.Name, highest, at, r.loads[len(r.loads)-1][i])
					if highest > most {
						t.Errorf("%s has a load of %.0f %% after %d s", region.Name, 100*highest, at)
					}
				}
			})
		})
	}
}

// A region fails, and the agents of another one cannot read its load. They go on with their last estimate.
func TestAFailureWithoutALoad(t *testing.T) {
	testhelp.Long(t)
	synctest.Test(t, func(t *testing.T) {
		run(t, scenario{use: 0.7, end: event + 450, down: failing("ap-south"), reads: func(_ int, r *region, _ int) (float64, bool) {
			return r.seen, r.name != "eu-mid"
		}}).check(t, unlucky)
	})
}

// Anybody can ask for clients that do not exist, with the subnets of his choice. Directors cannot tell them from real ones. But agents also read the load. So no region gets
// more than its capacity.
func TestForgedQueries(t *testing.T) {
	testhelp.Long(t)
	const queries = 2000 // in a second; the real resolvers send about 170
	for _, c := range []struct {
		name   string
		use    float64
		demand func(second, zone int) float64
	}{
		{"no region is full", 0.7, nil},
		{"a region is full", 0.5, rush},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				near := map[int][]*cache{}
				r := run(t, scenario{use: c.use, demand: c.demand, end: event + 900, forged: func(s int, clients []*cache, ask func(*cache)) {
					if s < event {
						return
					}
					if s == event {
						for _, c := range clients {
							if c.subnet.IsValid() {
								near[c.region] = append(near[c.region], c)
							}
						}
					}
					victims := near[(s-event)/150%len(places)] // another region every few minutes
					for i := range queries {
						ask(victims[(s*queries+i)%len(victims)])
					}
				}})
				for i, region := range places {
					highest, at := 0.0, 0
					for s := event; s < len(r.loads); s++ {
						if r.loads[s][i] > highest {
							highest, at = r.loads[s][i], s-event
						}
					}
					t.Logf("%s: at most %.2f, after %d s; before %.2f, in the end %.2f", region.Name, highest, at, r.loads[event][i], r.loads[len(r.loads)-1][i])
					if highest > 1 {
						t.Errorf("%s has a load of %.0f %% after %d s", region.Name, 100*highest, at)
					}
				}
			})
		})
	}
}
