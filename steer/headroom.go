package steer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

const (
	namedServices = 3 // services that an error names if it applies to many
)

// CheckHeadroom checks if the other regions can take over a share (0 to 1) of a region's load. It returns nil if they can, and
// otherwise an error with the services for which they cannot.
//
// Only regions that are up for all kinds of addresses, by evidence or a pin, can take over load, and only if no order
// takes them out. If a service has no such region, its regions without evidence count instead, because they answer
// then. Together, the regions must stay within the target_load of their live capacity. A region that sheds load offers only the
// rest of its capacity. A service that sends no clients to the region, for example because it is down, needs no room. Neither does a service that has
// only this region, because its clients stay.
//
// A region reports one load for all of its services, and the load of each service is not known. So CheckHeadroom assumes the
// worst case: for each service, the other regions must be able to carry the whole share. This may be too strict, so the
// caller can let an operator insist. Regions that other orders took out also count with the load that they still have, because it moves, too. A load that is not reported counts as 0, and the error names its region. A region counts
// with at most its capacity as load.
func (s *Snapshot) CheckHeadroom(v *view.View, region string, share float64) error {
	moved := 0.0
	if r := v.Regions[region]; r != nil && r.HasLoad {
		moved = r.Load * share
	}
	services := map[string][]string{} // by the names of the other regions
	var sets []string                 // the keys of services, in the order of services
	others := map[string][]zones.Region{}
	drained := map[string]float64{} // load that is on its way from regions that other orders took out
	for _, svc := range s.Set.Services {
		if len(svc.Members) == 1 || !s.sendsClients(svc, region) {
			continue
		}
		left := s.survivors(v, svc, region)
		key := regionNames(left)
		drained[key] = max(drained[key], s.drainedLoad(v, svc, region))
		if services[key] == nil {
			sets, others[key] = append(sets, key), left
		}
		services[key] = append(services[key], svc.AllNames()...)
	}
	var problems []string
	for _, key := range sets {
		switch tooMuch, text := overload(v, others[key], moved+drained[key]); {
		case len(others[key]) == 0 && len(services[key]) == 1:
			problems = append(problems, listed(services[key])+" has no other working region")
		case len(others[key]) == 0:
			problems = append(problems, listed(services[key])+" have no other working region")
		case tooMuch:
			problems = append(problems, fmt.Sprintf("%s would get too much load from %s: %s", regionNames(others[key]), listed(services[key]), text))
		}
	}
	if problems == nil {
		return nil
	}
	return errors.New(strings.Join(problems, ". "))
}

// drainedLoad returns the load that regions of a service still have after orders took them out, without one region.
func (s *Snapshot) drainedLoad(v *view.View, svc *zones.Service, without string) (load float64) {
	for _, m := range svc.Members {
		name := s.Set.Regions[m.Region].Name
		if r := v.Regions[name]; name != without && r != nil && r.HasLoad && takesOut(r.Order) {
			load += r.Load
		}
	}
	return load
}

// sendsClients tells if a service sends clients to a region because of the region's own state. If no region works, this
// is false for all: they answer, but an order changes nothing.
func (s *Snapshot) sendsClients(svc *zones.Service, region string) bool {
	j := s.member(svc, region)
	return j >= 0 && slices.ContainsFunc(asked(svc), func(f family) bool {
		b := s.members[svc.Index][j]
		return b.state[f] == Kept && s.getsClients(svc, j) || b.answers(s.members[svc.Index], f)
	})
}

// Unweighed returns a warning if a region has clients, but the load of this region or of the others is not known. Then nobody can tell if the
// others can take over. Otherwise it returns "".
func (s *Snapshot) Unweighed(v *view.View, region string) string {
	concerned := map[string]bool{} // the region, and those that get its clients
	for _, svc := range s.Set.Services {
		if s.sendsClients(svc, region) {
			concerned[region] = true
			for _, r := range s.survivors(v, svc, region) {
				concerned[r.Name] = true
			}
		}
	}
	var unknown []string
	remedy := ", or set regions[].load"
	for _, r := range s.Set.Regions {
		if seen := v.Regions[r.Name]; concerned[r.Name] && (seen == nil || !seen.HasLoad) {
			unknown = append(unknown, r.Name)
			if r.ReadsLoad {
				remedy = `. "nearcast status" says what to do`
			}
		}
	}
	if unknown == nil {
		return ""
	}
	return fmt.Sprintf("nearcast does not know the load of %s, so it cannot tell if the other regions have room for the clients of %s. Watch them%s",
		listed(unknown), region, remedy)
}

// Draws returns a warning if a region would get the clients of other regions after a pin-up, because no region of a service works. Otherwise it returns "".
func (s *Snapshot) Draws(region string) string {
	var services []string
	for _, svc := range s.Set.Services {
		if len(svc.Members) > 1 && s.member(svc, region) >= 0 && s.noneUp(svc, allMembers(svc)) {
			services = append(services, svc.AllNames()...)
		}
	}
	if services == nil {
		return ""
	}
	return fmt.Sprintf("no other region is up for %s, so %s now also gets their clients. If only the health check is wrong, pin all regions up, or none", listed(services), region)
}

// CannotReadLoad tells if agents of a region run, but cannot read its load. seen is what the view says of the region; it can be nil.
func CannotReadLoad(region zones.Region, seen *view.Region) bool {
	return region.ReadsLoad && seen != nil && len(seen.Agents) > 0 && (!seen.HasLoad || seen.LoadStale)
}

// Remains returns a warning if a region stays in answers after an order took it out. Otherwise it returns "". There are four
// reasons. A service may have no other region. If none of the other regions may work, a service answers as if all regions worked. The same holds for the regions of a
// rule that allows no others. And an order has no effect on a service that would have fewer than its min_active regions.
func (s *Snapshot) Remains(v *view.View, region string) string {
	var only, alone, needed, parts []string
	for _, svc := range s.Set.Services {
		j := s.member(svc, region)
		if j < 0 {
			continue
		}
		if len(svc.Members) == 1 {
			only = append(only, svc.AllNames()...)
		} else if r := v.Regions[region]; r != nil && takesOut(r.Order) && effectiveOrders(svc, s.Set.Regions, v)[j] == nil {
			needed = append(needed, svc.AllNames()...)
		} else if svc.LastResort == nil && !s.hasOther(v, svc, allMembers(svc), region) {
			alone = append(alone, svc.AllNames()...)
		} else {
			parts = append(parts, s.remainsByRule(v, svc, region)...)
		}
	}
	if only != nil {
		parts = append(parts, fmt.Sprintf("clients still get %s for %s: no other region is configured", region, listed(only)))
	}
	if alone != nil {
		parts = append(parts, fmt.Sprintf("clients still get %s for %s: no other region works, so nearcast answers as if all regions worked", region, listed(alone)))
	}
	if needed != nil {
		parts = append(parts, fmt.Sprintf("clients still get %s for %s, because of min_active", region, listed(needed)))
	}
	return strings.Join(parts, "; ")
}

// remainsByRule lists the clients who still get a region because a rule allows them no other region that may work.
func (s *Snapshot) remainsByRule(v *view.View, svc *zones.Service, region string) (warnings []string) {
	for i, r := range svc.Rules {
		members := slices.Concat(r.Groups...)
		if r.Only && r.LastResort == nil && slices.Contains(members, uint16(s.member(svc, region))) && !s.hasOther(v, svc, members, region) {
			warnings = append(warnings, fmt.Sprintf("clients in %s still get %s for %s: rule %d allows no other region that works", &r.Clients, region, listed(svc.AllNames()), i+1))
		}
	}
	return warnings
}

// hasOther tells if another one of some regions of a service may work, for every type of address.
func (s *Snapshot) hasOther(v *view.View, svc *zones.Service, members []uint16, region string) bool {
	return !slices.ContainsFunc(asked(svc), func(f family) bool {
		return !slices.ContainsFunc(members, func(j uint16) bool {
			other, state := s.regionName(svc, j), s.members[svc.Index][j].state[f]
			return other != region && (state == Up || state == Unknown || state == Waiting) && !gone(v.Regions[other])
		})
	})
}

// survivors returns the members of a service that can take over load from a region.
func (s *Snapshot) survivors(v *view.View, svc *zones.Service, region string) (left []zones.Region) {
	for j, m := range svc.Members {
		other, b := s.Set.Regions[m.Region], s.members[svc.Index][j]
		if other.Name == region || gone(v.Regions[other.Name]) {
			continue
		}
		if !slices.ContainsFunc(asked(svc), func(f family) bool { return !b.answers(s.members[svc.Index], f) }) {
			left = append(left, other)
		}
	}
	slices.SortFunc(left, func(a, b zones.Region) int { return strings.Compare(a.Name, b.Name) })
	return left
}

// gone tells if orders take all clients from a region.
func gone(r *view.Region) bool { return r != nil && (takesOut(r.Order) || shed(r) == 1) }

// answers tells if a member's state is the best one in the service, and lets it answer.
func (b memberState) answers(all []memberState, f family) bool {
	return b.state[f] == Up || b.state[f] == Unknown && !slices.ContainsFunc(all, func(o memberState) bool { return o.state[f] == Up })
}

// overload says whether a load is too much for regions, in addition to their own. If it is, text has the load, the limit and the capacity.
func overload(v *view.View, regions []zones.Region, moved float64) (tooMuch bool, text string) {
	capacity, allowed, load := 0.0, 0.0, moved
	var unknown []zones.Region // their load is not reported
	for _, r := range regions {
		seen := v.Regions[r.Name] // nil: nothing was heard of it, but it is pinned up
		if seen == nil {
			seen = &view.Region{}
		}
		live := r.Capacity * liveShare(seen.Capacity, r)
		capacity += live * (1 - shed(seen))
		allowed += r.TargetLoad * live * (1 - shed(seen))
		if seen.HasLoad {
			load += min(seen.Load, live) // one region cannot invent the load of all. At worst, it says that it is full
		} else {
			unknown = append(unknown, r)
		}
	}
	if moved <= 0 || load <= allowed*(1+1e-9) {
		return false, ""
	}
	without := ""
	if unknown != nil {
		without = fmt.Sprintf(" without that of %s, which is not known", regionNames(unknown))
	}
	return true, fmt.Sprintf("%s%s, and at most %s is allowed (%.0f %% of the capacity of %s)",
		Amount(load), without, Amount(allowed), 100*allowed/capacity, Amount(capacity))
}

// Amount returns a load or a capacity as text, without digits that nobody needs.
func Amount(x float64) string {
	switch {
	case x >= 100:
		return fmt.Sprintf("%.0f", x)
	case x < 0.0005: // an average comes close to 0 and never reaches it
		return "0"
	}
	return fmt.Sprintf("%.3g", x)
}

func regionNames(regions []zones.Region) string {
	names := make([]string, len(regions))
	for i, r := range regions {
		names[i] = r.Name
	}
	return strings.Join(names, ", ")
}

// listed returns the first services without the dot at the end, and the number of the others.
func listed(services []string) string {
	var names []string
	for _, name := range services[:min(len(services), namedServices)] {
		names = append(names, strings.TrimSuffix(name, "."))
	}
	if more := len(services) - namedServices; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}

// MinActive checks if a region may be drained, pinned down or told to shed all load. If this would leave services with
// fewer than their min_active regions, the order would have no effect on them. Then MinActive returns an error that says
// what to do first. Services that have only this region do not count: there is nothing to do first, and Remains names them.
func (s *Snapshot) MinActive(v *view.View, region string) error {
	var steps []string
	short := map[string][]string{} // services by the first step to take
	for _, svc := range s.Set.Services {
		if len(svc.Members) == 1 || s.member(svc, region) < 0 {
			continue
		}
		left := 0
		for _, m := range svc.Members {
			if name := s.Set.Regions[m.Region].Name; name != region && !gone(v.Regions[name]) {
				left++
			}
		}
		if left >= svc.Active {
			continue
		}
		step := s.firstStep(v, svc, region)
		if short[step] == nil {
			steps = append(steps, step)
		}
		short[step] = append(short[step], svc.AllNames()...)
	}
	if steps == nil {
		return nil
	}
	var parts []string
	for _, step := range steps[:min(len(steps), namedServices)] {
		parts = append(parts, fmt.Sprintf("%s would have too few regions (min_active). First %s", listed(short[step]), step))
	}
	return errors.New(strings.Join(parts, ". "))
}

// firstStep says how a service gets another region, so that an order can take out this one. It prefers to end the order for
// a healthy region.
func (s *Snapshot) firstStep(v *view.View, svc *zones.Service, region string) string {
	var healthy, failing string // commands
	for j, m := range svc.Members {
		name := s.Set.Regions[m.Region].Name
		if name == region || !gone(v.Regions[name]) {
			continue
		}
		command := "run: nearcast shed " + name + " 0%"
		if takesOut(v.Regions[name].Order) {
			command = "run: nearcast undrain " + name
		}
		if s.members[svc.Index][j].evidence(m, asked(svc)[0]) == health.Up {
			healthy = cmp.Or(healthy, command)
		} else {
			failing = cmp.Or(failing, command)
		}
	}
	return cmp.Or(healthy, failing, "lower min_active")
}
