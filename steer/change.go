package steer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// A Change is one difference between two snapshots, for logs and for people.
type Change struct {
	Region   string   // "" if a service starts or stops to fail open
	Services []string // services with this change
	Endpoint string   // "" for the whole region
	From, To string   // for people: the name of a state, or "partly up" if the region refuses some clients
	Cause    string   // for a service that fails open: openText

	wasAnswered, isAnswered bool // clients got, and now get, the region or the endpoint
	alarms                  bool // it needs an operator's attention, because answers now contradict the health checks
}

// leaves tells if clients no longer get the region or the endpoint.
func (c Change) leaves() bool { return c.wasAnswered && !c.isAnswered }

// event says in words what happened to a region or an endpoint.
func (c Change) event() string {
	what := "region"
	if c.Endpoint != "" {
		what = "endpoint"
	}
	switch {
	case c.alarms:
		return what + " fails, but stays in the answers"
	case c.leaves():
		return what + " removed from the answers"
	case !c.wasAnswered && c.isAnswered:
		return what + " added to the answers"
	}
	return what + " changed"
}

func (c Change) String() string {
	what := c.Region
	if c.Endpoint != "" {
		what += " " + c.Endpoint
	}
	services := strings.Join(c.Services, ", ")
	if c.Region == "" {
		if c.alarms {
			return services + ": " + c.Cause
		}
		return services + ": a region is up again, so clients are sent only to regions that are up"
	}
	return fmt.Sprintf("%s %s (was %s) for %s: %s", what, c.To, c.From, services, c.Cause)
}

// Changes lists the differences between two snapshots in the states of regions and endpoints. The causes come from the
// view v. Services with the same change are listed together.
func Changes(before, after *Snapshot, v *view.View) []Change {
	var all []Change
	olds := make(map[string]*zones.Service, len(before.Set.Services))
	for _, svc := range before.Set.Services {
		olds[svc.Name] = svc
	}
	for _, svc := range after.Set.Services {
		old := olds[svc.Name]
		if old == nil {
			continue
		}
		for j := range svc.Members {
			if i := before.member(old, after.regionName(svc, uint16(j))); i >= 0 {
				all = appendMemberChanges(all, before, after, v, old, svc, i, j)
			}
		}
		if was, is := before.openText(old), after.openText(svc); was != is {
			all = appendChange(all, Change{Cause: is, alarms: after.failsOpen(svc)}, svc.Name)
		}
	}
	return all
}

func appendMemberChanges(all []Change, before, after *Snapshot, v *view.View, old, svc *zones.Service, i, j int) []Change {
	was, is := before.members[old.Index][i], after.members[svc.Index][j]
	region := after.regionName(svc, uint16(j))
	if from, to := before.stateName(old, i), after.stateName(svc, j); from != to {
		answered := func(s State) bool { return s == Up || s == Kept }
		stays := after.stateOf(svc, j) == Kept || after.stateOf(svc, j) == Down && after.getsClients(svc, j) // the service can fail open
		return appendChange(all, Change{
			Region: region, From: from, To: to, Cause: after.cause(v, svc, j),
			wasAnswered: answered(before.stateOf(old, i)), isAnswered: stays || answered(after.stateOf(svc, j)), alarms: stays,
		}, svc.Name)
	}
	switch after.stateOf(svc, j) {
	case Draining, PinnedDown, Down:
		return all
	}
	oldNames := old.Members[i].Endpoints()
	for k, e := range endpoints(svc.Members[j]) {
		k0 := slices.Index(oldNames, e.name)
		if k0 < 0 || was.endpoints[k0] == is.endpoints[k] {
			continue
		}
		reason := "checks succeed"
		if r := v.Regions[region]; r != nil && is.endpoints[k] != health.Up {
			reason = r.Endpoints[health.ID(svc.HealthName(), region, e.name)].Reason
		}
		all = appendChange(all, Change{
			Region: region, Endpoint: e.name, From: was.endpoints[k0].String(), To: is.endpoints[k].String(), Cause: reason,
			wasAnswered: was.endpoints[k0] == health.Up, isAnswered: is.endpoints[k] == health.Up,
		}, svc.Name)
	}
	return all
}

// appendChange adds a change. If the list has the same change for another service, it only adds the service.
func appendChange(all []Change, c Change, service string) []Change {
	for i, o := range all {
		if o.Region == c.Region && o.Endpoint == c.Endpoint && o.From == c.From && o.To == c.To && o.Cause == c.Cause {
			all[i].Services = append(o.Services, service)
			return all
		}
	}
	c.Services = []string{service}
	return append(all, c)
}

// best returns the best state of a member over all families. Kept comes first, so that it is always shown.
func (b memberState) best(svc *zones.Service) State {
	for _, state := range []State{Kept, Draining, PinnedDown, Up, Unknown, Waiting} {
		if slices.ContainsFunc(asked(svc), func(f family) bool { return b.state[f] == state }) {
			return state
		}
	}
	return Down
}

// stateName returns the state of a member, or "partly up" if it is up and refuses some of its clients.
func (s *Snapshot) stateName(svc *zones.Service, j int) string {
	if state := s.stateOf(svc, j); state != Up || s.members[svc.Index][j].admits(false) == 1 {
		return state.String()
	}
	return "partly up"
}

func (s *Snapshot) member(svc *zones.Service, region string) int {
	return slices.IndexFunc(svc.Members, func(m zones.Member) bool { return s.Set.Regions[m.Region].Name == region })
}

// failsOpen tells if some clients of a service get answers although none of their regions is up.
func (s *Snapshot) failsOpen(svc *zones.Service) bool {
	return s.noneUp(svc, allMembers(svc)) || slices.ContainsFunc(svc.Rules, func(r zones.Rule) bool { return r.Only && r.Groups != nil && s.noneUp(svc, slices.Concat(r.Groups...)) })
}

// openText says which clients get answers although none of their regions is up, and what to do. It is "" if there are no such clients.
func (s *Snapshot) openText(svc *zones.Service) string {
	if everyone := allMembers(svc); s.noneUp(svc, everyone) {
		return "no region is up, so clients get " + s.instead(svc, everyone, svc.LastResort) + "; repair a region or the health check, or end a drain" + s.orReturn(svc, everyone)
	}
	var parts []string
	for i, r := range svc.Rules {
		if members := slices.Concat(r.Groups...); r.Only && members != nil && s.noneUp(svc, members) {
			parts = append(parts, fmt.Sprintf("no region of rule %d is up, so clients in %s get %s; repair %s, or undrain it%s",
				i+1, &r.Clients, s.instead(svc, members, r.LastResort), strings.Join(s.nameList(svc, members), " or "), s.orReturn(svc, members)))
		}
	}
	return strings.Join(parts, ". ")
}

// instead says what clients get if none of these members is up.
func (s *Snapshot) instead(svc *zones.Service, members []uint16, lastResort *zones.Member) string {
	if lastResort != nil {
		return "the last resort, " + strings.Join(lastResort.Endpoints(), ", ")
	}
	if s.waiting(svc, members) != nil {
		return "a region that waits after a failure or a drain"
	}
	if slices.ContainsFunc(members, func(j uint16) bool { return s.members[svc.Index][j].left != 0 }) {
		return "the region that they had last, although it fails"
	}
	return "answers as if all regions were up, also removed and drained ones"
}

// noneUp tells if clients who may only get these members find none that can answer, for any type of address.
func (s *Snapshot) noneUp(svc *zones.Service, members []uint16) bool {
	return slices.ContainsFunc(asked(svc), func(f family) bool {
		tier, failOpen := tierOf(members, s.members[svc.Index], f)
		return provides(svc, f) && (failOpen || tier == Waiting)
	})
}
