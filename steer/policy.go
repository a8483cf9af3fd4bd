package steer

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// A policy says how a service ranks its regions, and how those that are equally good share the clients.
type policy struct {
	rankBy geo.Criterion
	turns  bool // each client network gets the next region after each TTL. Otherwise, it keeps its region
	free   bool // free capacity decides how many clients a region gets. Otherwise, all of its capacity does
	keeps  bool // a full region keeps its clients, because the next region may be a standby, or have another database
}

// policies has a row for each policy. The functions below say what it means for the rest of this package.
var policies = [...]policy{
	zones.Nearest:    {rankBy: geo.GreatCircle},
	zones.Failover:   {rankBy: geo.Position, keeps: true},
	zones.Weighted:   {rankBy: geo.None},
	zones.RoundRobin: {rankBy: geo.None, turns: true},
	zones.LeastLoad:  {rankBy: geo.None, free: true},
}

func policyOf(svc *zones.Service) *policy { return &policies[svc.Policy] }

// NeedsLoad tells if the load of its regions decides how a service shares its clients.
func NeedsLoad(svc *zones.Service) bool { return policyOf(svc).free }

// passesOn tells if a full region may pass on clients of a service.
func passesOn(svc *zones.Service) bool { return !policyOf(svc).keeps }

// dependsOnPlace tells if a service ranks its regions by the place of the client.
func dependsOnPlace(svc *zones.Service) bool {
	by := policyOf(svc).rankBy
	return by != geo.None && by != geo.Position || svc.Rules != nil
}

// periodOf returns the seconds after which a client network gets the next region, 0 if it keeps its region.
func periodOf(svc *zones.Service) uint64 {
	if policyOf(svc).turns {
		return uint64(svc.TTL)
	}
	return 0
}

// usualWeight is the weight of a member while all regions work and have no load.
func usualWeight(svc *zones.Service, j uint16) float64 {
	if policyOf(svc).turns {
		return 1
	}
	return svc.Members[j].Weight
}

// mostByFree is how many times as many clients a region can get or lose by its free capacity, compared with the others. A region's load is its own word, and a
// thief of its key must not get the clients of all regions.
const mostByFree = 2

// weighByFree changes the weights of members, which so far are their live capacities. With the policy least-load, only the free part counts. A region that does not report it counts as
// free. The middle one of all decides what the others can get.
func weighByFree(svc *zones.Service, regions []zones.Region, v *view.View, all []memberState) {
	if !policyOf(svc).free {
		return
	}
	free := make([]float64, len(all))
	for j, m := range svc.Members {
		free[j] = 1
		if r := v.Regions[regions[m.Region].Name]; r != nil && r.Free > 0 {
			free[j] = r.Free
		}
	}
	for j, part := range nearTheMiddle(free) {
		all[j].weight *= part
	}
}

// nearTheMiddle limits the free parts of some regions by mostByFree. It overwrites them.
func nearTheMiddle(free []float64) []float64 {
	middle := slices.Sorted(slices.Values(free))[(len(free)-1)/2]
	for j := range free {
		free[j] = min(max(free[j], middle/mostByFree), middle*mostByFree)
	}
	return free
}

// describePick says, for explanations, how a service chose the region for a client network.
func describePick(svc *zones.Service, network netip.Prefix) string {
	if policyOf(svc).turns {
		return fmt.Sprintf("whose turn it is for %v. After %d s, it is the turn of the next region", network, svc.TTL)
	}
	return fmt.Sprintf("by the hash of %v", network)
}

// describeRanking says, for explanations, how a service's policy ranks the regions for a location, and which regions form
// its first group. first is the number of regions in this group.
func describeRanking(svc *zones.Service, l geo.Location, first int) (rank, group string) {
	switch by := policyOf(svc).rankBy; {
	case by == geo.None:
		return svc.Policy.String() + ", in no order", "all live regions"
	case by == geo.Position:
		return svc.Policy.String(), "the first live region"
	case l.Region != "":
		rank = "an override names " + l.Region
	case !l.Known:
		return svc.Policy.String() + ", but the client's place is unknown", "all live regions"
	default:
		rank = svc.Policy.String()
	}
	if first == 1 {
		return rank, "the first live region; no other shares its clients"
	}
	return rank, fmt.Sprintf("the first live region, and those that share its clients; band_km is %g", svc.BandKM)
}
