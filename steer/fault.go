package steer

import (
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// The causes of a fault.
const (
	causeEndpoint    = "endpoint"    // it can be reached, but its checks fail
	causeUnreachable = "unreachable" // no agent gets a connection
	causeSilence     = "silence"     // no agent reports on it
)

// A fault is a member that fails in one family. The guard decides if it leaves the answers.
type fault struct {
	member        int
	region        string
	state         health.State // Down, Unreachable or Doubtful
	began         health.Stamp // when its last endpoint failed, the same at every director; 0 if unknown: then it counts as the first fault
	at            time.Time    // the same by this node's clock; zero if unknown
	loadAtFailure uint16       // see view.Endpoint
}

func (f fault) cause() string {
	switch f.state {
	case health.Unreachable:
		return causeUnreachable
	case health.Doubtful:
		return causeSilence
	}
	return causeEndpoint
}

// faultOf returns the fault of a member. state is the state of its best endpoints in the family.
func faultOf(svc *zones.Service, member int, r *view.Region, region string, state health.State, f family) fault {
	one := fault{member: member, region: region, state: state}
	m := svc.Members[member]
	own := has(m, f)
	for _, e := range endpoints(m) {
		if own && e.family != f {
			continue
		}
		end := r.Endpoints[health.ID(svc.HealthName(), region, e.name)]
		if end.Since >= one.began {
			one.began, one.at = end.Since, end.At
		}
		one.loadAtFailure = max(one.loadAtFailure, end.LoadAtFailure)
	}
	return one
}
