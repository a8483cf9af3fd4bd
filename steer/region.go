package steer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/view"
)

// A RegionStatus is the state of one region as a whole, with its cause.
type RegionStatus struct {
	State State
	Cause string
}

// A sameStatus lists the services in which a region has one status.
type sameStatus struct {
	RegionStatus
	services []string
}

// Regions returns the status of each region, by position in Set.Regions. The causes come from the view v: pass the newest one. A region
// that has different states in its services is Degraded.
func (s *Snapshot) Regions(v *view.View) []RegionStatus {
	statuses := make([][]sameStatus, len(s.Set.Regions))
	for _, svc := range s.Set.Services {
		for j, m := range svc.Members {
			statuses[m.Region] = addService(statuses[m.Region], RegionStatus{s.stateOf(svc, j), s.cause(v, svc, j)}, svc.AllNames())
		}
	}
	all := make([]RegionStatus, len(s.Set.Regions))
	for i, region := range s.Set.Regions {
		switch r := v.Regions[region.Name]; {
		case len(statuses[i]) > 0:
			all[i] = together(statuses[i])
		case r == nil || r.Heard.IsZero() || r.Silent:
			all[i] = RegionStatus{Unknown, "no service uses this region, and no agent of it reports"}
		default:
			all[i] = RegionStatus{Up, "no service uses this region"}
		}
	}
	return all
}

// addService adds a service to the entry with the same status.
func addService(all []sameStatus, status RegionStatus, names []string) []sameStatus {
	i := slices.IndexFunc(all, func(s sameStatus) bool { return s.RegionStatus == status })
	if i < 0 {
		return append(all, sameStatus{status, slices.Clone(names)})
	}
	all[i].services = append(all[i].services, names...)
	return all
}

// together returns the status of a region from the statuses that it has in its services.
func together(statuses []sameStatus) RegionStatus {
	if len(statuses) == 1 {
		return statuses[0].RegionStatus
	}
	state := statuses[0].State
	var parts []string
	for i, s := range statuses {
		if s.State != state {
			state = Degraded
		}
		if i < namedServices {
			parts = append(parts, fmt.Sprintf("%s for %s: %s", s.State, listed(s.services), s.Cause))
		}
	}
	if more := len(statuses) - namedServices; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more causes: see the services", more))
	}
	return RegionStatus{state, strings.Join(parts, "; ")}
}
