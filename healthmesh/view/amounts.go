package view

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// setAmounts sets capacity and load to what fresh agents report, within bounds. The bound of a load without a reported capacity comes from
// the configured capacity.
func (c *merger) setAmounts(r *Region, fresh []*KnownAgent) {
	a := loadOf(fresh)
	r.Capacity = c.plan.bound(r.name, a.capacity)
	bounded := func(load float64) float64 {
		return health.BoundLoad(load, cmp.Or(r.Capacity, c.plan.bound(r.name, math.Inf(1))))
	}
	r.Load, r.HasLoad, r.LoadStale = bounded(a.load), a.hasLoad, a.stale
	r.Free, r.Suppressed, r.Failing = a.free, a.suppressed, a.failing
	if r.Expected = bounded(a.expected); a.overflow > 0 {
		r.Overflow, r.overflowed = health.DecodeOverflow(a.overflow), c.now
	}
}

// OverflowKept is how long a full region passes on clients after its agents stopped saying so. They may only restart. But a region
// whose agents are gone for good must get its clients back.
const OverflowKept = 10 * time.Minute

// A regionLoad is what agents of one region report together.
type regionLoad struct {
	// Medians, so that one agent of three cannot move them.
	capacity, load, free, expected float64
	overflow                       uint16 // 0 if no agent reports it
	hasLoad, stale                 bool
	suppressed                     uint32
	failing                        string // of the first agent that finds any
}

func loadOf(agents []*KnownAgent) (a regionLoad) {
	var capacities, loads, free, expected []float64
	var overflows []uint16
	// An agent that cannot read the load only estimates it. Its decision counts only if no other agent knows more.
	measured := slices.ContainsFunc(agents, func(a *KnownAgent) bool { return a.lastPart().HasLoad && a.lastPart().Overflow > 0 })
	for _, agent := range agents {
		p := agent.lastPart()
		a.suppressed += p.Suppressed
		if p.Capacity > 0 {
			capacities = append(capacities, p.Capacity)
		}
		if p.HasLoad {
			loads, a.hasLoad, a.stale = append(loads, p.Load), true, a.stale || p.LoadStale
		}
		if p.Free > 0 {
			free = append(free, float64(p.Free)/math.MaxUint16)
		}
		if p.Overflow > 0 && p.HasLoad == measured {
			overflows, expected = append(overflows, p.Overflow), append(expected, p.Expected)
		}
		for _, p := range agent.parts {
			if p != nil && a.failing == "" {
				a.failing = p.Failing
			}
		}
	}
	a.capacity, a.load, a.free = median(capacities), median(loads), median(free)
	a.overflow, a.expected = median(overflows), median(expected)
	return a
}

// median returns the middle value, the lower one of two, or 0 if there is none.
func median[N float64 | uint16](all []N) N {
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[(len(all)-1)/2]
}
