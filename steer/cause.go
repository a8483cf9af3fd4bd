package steer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// cause explains a member's state and share to people. It names the orders, guards and evidence that decided.
func (s *Snapshot) cause(v *view.View, svc *zones.Service, j int) string {
	r := v.Regions[s.regionName(svc, uint16(j))]
	if r == nil {
		return noResult
	}
	order := effectiveOrders(svc, s.Set.Regions, v)[j]
	parts := orderCauses(r, order)
	if state, ordered := orderedState(r, order); ordered && state != Up {
		return strings.Join(parts, "; ")
	}
	if r.Order != nil && order == nil {
		parts = append(parts, barred(svc, r.Order))
	}
	if b := &s.members[svc.Index][j]; b.overflow > 0 && b.allowed > 0 {
		parts = append(parts, overflowCause(v, r))
	}
	if started := startOf(svc, s.regionName(svc, uint16(j)), v); started == 0 && s.stateOf(svc, j) == Up {
		parts = append(parts, "works again, and gets its clients back later (failback_after)")
	} else if 0 < started && started < 1 && s.members[svc.Index][j].allowed < 1 {
		parts = append(parts, fmt.Sprintf("returned, and gets %.0f %% of its clients for now (slow_start)", 100*started))
	}
	parts = append(parts, s.evidence(v, r, svc, j))
	if text := s.waitCause(v, svc, j); text != "" {
		parts = append(parts, text)
	}
	for _, f := range asked(svc) {
		if s.members[svc.Index][j].state[f] == Kept && s.getsClients(svc, j) {
			parts = append(parts, "stays in the answers, "+s.keptWhy(v, svc, j, f))
			break
		}
	}
	return strings.Join(parts, "; ")
}

// overflowCause says why a region passes on clients. It names the load that the agents expect if this is higher than the present one: they do not wait until the region has
// too much load.
func overflowCause(v *view.View, r *view.Region) string {
	passes := "passes on " + PassedOn(r.Overflow)
	switch {
	case !r.HasLoad && r.Expected > 0:
		return fmt.Sprintf("its load cannot be read. The agents expect a load of %s, so it %s", Amount(r.Expected), passes)
	case !r.HasLoad && v.Freeze != nil:
		return "was full when it last reported a load, so it still " + passes
	case !r.HasLoad:
		return fmt.Sprintf("was full when it last reported a load, so it still %s, for up to %.0f minutes", passes, view.OverflowKept.Minutes())
	case r.Overflow <= health.AllGuests:
		return passes + ", to limit its load"
	case r.Expected > r.Load:
		return fmt.Sprintf("would be full, so it %s, and then expects a load of %s", passes, Amount(r.Expected))
	}
	return "full, so it " + passes
}

// PassedOn names the clients that a region passes on.
func PassedOn(o health.Overflow) string {
	if o > 0 && o <= health.AllGuests {
		return fmt.Sprintf("%.0f %% of the clients that come from other regions", 100*o.Guests())
	}
	return fmt.Sprintf("%.0f %% of its clients", 100*o.Own())
}

// keptWhy says why the guard keeps a member in the answers of a family.
func (s *Snapshot) keptWhy(v *view.View, svc *zones.Service, j int, f family) string {
	if s.members[svc.Index][j].evidence(svc.Members[j], f) == health.Doubtful {
		return fmt.Sprintf("since at most %d %% of the capacity may leave without a failed check (max_automatic_removal)", svc.Removal)
	}
	load, capacity := s.loadWithout(v, svc, j, f)
	if load <= capacity { // the view is newer than the snapshot, or the weights of the service are not capacities
		return "because the other regions have no room for its clients"
	}
	return fmt.Sprintf("because the other regions would have load %s, with a capacity of %s", Amount(load), Amount(capacity))
}

// loadWithout returns the load that the other regions would have without member j, and their capacity. Like the guard, it uses the load that the
// agents reported with the failure.
func (s *Snapshot) loadWithout(v *view.View, svc *zones.Service, j int, f family) (load, capacity float64) {
	name := s.regionName(svc, uint16(j))
	r := v.Regions[name]
	if r == nil {
		return 0, 0
	}
	all := 0.0 // the capacity of the other regions, also of those that are out
	for i, m := range svc.Members {
		region := s.Set.Regions[m.Region]
		if i == j {
			continue
		}
		live := region.Capacity
		if other := v.Regions[region.Name]; other != nil {
			live *= liveShare(other.Capacity, region)
		}
		all += live
		if state := s.members[svc.Index][i].state[f]; state == Up || state == Kept {
			capacity += live
		}
	}
	return all * float64(faultOf(svc, j, r, name, health.Down, f).loadAtFailure) / 1000, capacity
}

// orderCauses describes the orders that affect a region, with their progress.
func orderCauses(r *view.Region, order *health.Order) (parts []string) {
	switch {
	case drains(order) && r.Drained < 1:
		parts = append(parts, fmt.Sprintf("draining, %.0f %% done: %s", 100*r.Drained, order))
	case order != nil:
		parts = append(parts, order.String())
	}
	if r.Planned != nil {
		parts = append(parts, "planned: "+r.Planned.String())
	}
	if r.Shed != nil {
		parts = append(parts, r.Shed.String())
	}
	return parts
}

// barred says that an order has no effect on a service.
func barred(svc *zones.Service, o *health.Order) string {
	if len(svc.Members) == 1 {
		return o.String() + " (no effect on this service: it has no other region)"
	}
	return fmt.Sprintf("%s (no effect on this service: min_active is %d)", o, svc.Active)
}

const noResult = "no result yet"

// hidesFailure tells if a freeze keeps a member in the answers although all of its endpoints fail.
func (s *Snapshot) hidesFailure(v *view.View, svc *zones.Service, j int) bool {
	region := s.regionName(svc, uint16(j))
	r := v.Regions[region]
	return v.Freeze != nil && r != nil && s.members[svc.Index][j].best(svc) == Up && s.getsClients(svc, j) && !slices.ContainsFunc(svc.Members[j].Endpoints(), func(name string) bool {
		return !r.Endpoints[health.ID(svc.HealthName(), region, name)].Hidden.Fails()
	})
}

// evidence describes the state of a member's endpoints. It names the endpoints that fail, unless all fail in the same
// way.
func (s *Snapshot) evidence(v *view.View, r *view.Region, svc *zones.Service, j int) string {
	var bad []string
	alike, up, hidden := map[string]bool{}, 0, false
	for _, e := range endpoints(svc.Members[j]) {
		end := r.Endpoints[health.ID(svc.HealthName(), s.regionName(svc, uint16(j)), e.name)]
		hidden = hidden || end.Hidden != health.Unknown
		if end.State == health.Up {
			up++
			if end.Hidden.Fails() {
				bad = append(bad, fmt.Sprintf("%s fails (%s), but a freeze keeps it in the answers", e.name, end.HiddenReason))
			}
			if end.Overruled {
				bad = append(bad, fmt.Sprintf("%s works (%s), although the region's own agents find: %s", e.name, end.Reason, end.OwnFailure))
			}
			continue
		}
		reason := cmp.Or(end.Reason, noResult)
		bad = append(bad, fmt.Sprintf("%s %s: %s", e.name, end.State, reason))
		if end.State == health.Unreachable {
			reason = "unreachable: " + reason
		}
		alike[reason] = true
	}
	text := strings.Join(bad, "; ")
	if up > 0 && len(alike) > 0 {
		text = fmt.Sprintf("%d of %d endpoints up; %s", up, len(svc.Members[j].Endpoints()), text)
	}
	switch {
	case up == 0 && len(alike) == 1:
		for reason := range alike {
			text = reason
		}
	case text == "" && svc.CheckText == "" && !r.Silent:
		text = "not checked"
	case text == "" && r.Silent:
		text = "other regions check it and find it up, no agent of this region reports"
	case text == "":
		text = "checks succeed"
	}
	switch {
	case v.Freeze != nil && hidden:
		text += " (" + v.Freeze.String() + "; without the freeze, the state would change)"
	case v.Freeze != nil:
		text += " (" + v.Freeze.String() + ")"
	case r.OutOfDate:
		text += " (as known before this director started)"
	}
	return text
}
