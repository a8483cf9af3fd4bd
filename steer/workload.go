package steer

import (
	"slices"

	"github.com/nearcast/nearcast/zones"
)

// A workload is the load of the regions, and the services that together cause it. Each of them has the same number of clients.
type workload struct {
	services []*trial
	regions  []zones.Region // each has the largest capacity that one of the services can use
	loads    []float64      // by region: without a loss
	density  []float64      // by region: its load, divided by the part of the people who get it, summed over the services
}

// newWorkload returns a workload in which each region with clients has the same load, as a part of its capacity.
func newWorkload(regions []zones.Region, load float64, services ...*trial) *workload {
	w := &workload{services, slices.Clone(regions), make([]float64, len(regions)), make([]float64, len(regions))}
	people := make([]float64, len(regions))
	for i := range w.regions {
		w.regions[i].Capacity = 0
	}
	for _, t := range services {
		for _, m := range t.svc.Members {
			r := &w.regions[m.Region]
			r.Capacity = max(r.Capacity, m.Weight)
		}
		for i, o := range t.normal {
			for j, share := range o.shares {
				people[t.svc.Members[j].Region] += share * t.people[i]
			}
		}
	}
	for i, n := range people {
		if n > 0 {
			w.loads[i] = load * w.regions[i].Capacity
			w.density[i] = w.loads[i] / n
		}
	}
	return w
}

// lose returns the load of each region after a loss that all services have tried. Regions that get more than their capacity are problems, if another region of the same clients has
// room.
func (w *workload) lose(l *loss, found findings) []float64 {
	loads := slices.Clone(w.loads)
	for _, t := range w.services {
		for n, i := range t.affected {
			w.move(loads, t, i, &t.after[n])
		}
	}
	if full := make([]bool, len(w.regions)); w.markFull(full, loads) {
		return w.settle(l, full, found)
	}
	for _, t := range w.services {
		report := found.reporter(t, l, len(w.services))
		for j, member := range t.svc.Members {
			if loads[member.Region] <= w.regions[member.Region].Capacity+rounding {
				continue
			}
			people := 0.0 // those who now get this region, and could get another one
			for n, i := range t.affected {
				if part := t.after[n].shares[j] * t.people[i]; part > 0 && slices.ContainsFunc(t.rankings[i].Order, func(k uint16) bool {
					return l.states[t.svc.Index][k].state[t.families[0]] == Up && w.hasRoom(loads, t.svc.Members[k].Region)
				}) {
					people += part
				}
			}
			t.reportOverload(uint16(j), people, report)
		}
	}
	return loads
}

func (w *workload) hasRoom(loads []float64, region int) bool {
	return loads[region] < w.regions[region].Capacity-rounding
}

// move moves the load of a ranking's clients to where they are after a loss.
func (w *workload) move(loads []float64, t *trial, ranking int, after *outcome) {
	sum := 0.0
	for j, share := range t.normal[ranking].shares {
		region := t.svc.Members[j].Region
		part := share * t.people[ranking] * w.density[region]
		loads[region] -= part
		sum += part
	}
	for j, share := range after.shares {
		loads[t.svc.Members[j].Region] += share * sum
	}
}

// markFull marks the regions that have so much load that they pass on clients. It returns true if one of them was not marked before.
func (w *workload) markFull(full []bool, loads []float64) (more bool) {
	for _, t := range w.services {
		for _, m := range t.svc.Members {
			if r := &w.regions[m.Region]; !full[m.Region] && passesOn(t.svc) && r.PassesOn && loads[m.Region] > r.TargetLoad*r.Capacity+rounding {
				full[m.Region], more = true, true
			}
		}
	}
	return more
}

// passOn lets the marked regions pass on clients. To save time, it looks only at the clients of marked and lost regions. It also returns where the cohorts of each
// service end.
func (w *workload) passOn(l *loss, full []bool) (b *balance, ends []int) {
	b = newBalance(w.regions)
	copy(b.fixed, w.loads)
	for _, t := range w.services {
		states, rankings := slices.Clone(l.passing()[t.svc.Index]), slices.Clone(t.affected)
		for j, m := range t.svc.Members {
			if full[m.Region] {
				rankings = append(rankings, t.users[j]...)
			} else {
				states[j].overflow = 0
			}
		}
		slices.Sort(rankings)
		b.add(t.svc, t.ranked, slices.Compact(rankings), states, t.usual, func(ranking int, usual uint16) float64 {
			region := t.svc.Members[usual].Region
			load := t.people[ranking] * t.normal[ranking].shares[usual] * w.density[region]
			b.fixed[region] -= load
			return load
		})
		ends = append(ends, len(b.cohorts))
	}
	b.settle()
	return b, ends
}

// settle returns the loads of the regions after full regions have passed on clients. Like lose, it reports regions that still get more than their capacity.
func (w *workload) settle(l *loss, full []bool, found findings) []float64 {
	b, ends := w.passOn(l, full)
	for w.markFull(full, b.load) { // at most once for each region
		b, ends = w.passOn(l, full)
	}
	first := 0 // cohort of the service
	for n, t := range w.services {
		people := make([]float64, len(w.regions)) // those who get a region with too much load, and could get another one
		for i := first; i < ends[n]; i++ {
			c := &b.cohorts[i]
			b.spread(c, func(to *candidate, load float64, _ bool) {
				if b.load[to.region] > w.regions[to.region].Capacity+rounding && slices.ContainsFunc(b.sets[c.set], func(k int) bool { return w.hasRoom(b.load, k) }) {
					people[to.region] += load / w.density[t.svc.Members[c.usual].Region]
				}
			})
		}
		for j, member := range t.svc.Members {
			t.reportOverload(uint16(j), people[member.Region], found.reporter(t, l, len(w.services)))
		}
		first = ends[n]
	}
	return b.load
}

func (t *trial) reportOverload(j uint16, people float64, report reporter) {
	if people == 0 {
		return
	}
	region := t.regionName(j)
	remedy := "give " + region + " more capacity, or let other regions share its clients (band_km, or a rule with several regions in one group: [[a, b], c])"
	if r := &t.regions[t.svc.Members[j].Region]; !r.ReadsLoad && !r.PassesOn && passesOn(t.svc) {
		remedy = "give " + region + " more capacity, or set regions[].load, so that it passes on clients when it is full"
	}
	report(people, Problem{Kind: overloaded, subject: region, Text: region + " gets more than its capacity, although another region has room", Remedy: remedy})
}
