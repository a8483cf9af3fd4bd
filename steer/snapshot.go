// Package steer decides which regions answer. It combines the services (zones), the places of clients (geo) and the
// state of regions (healthmesh) into snapshots, and picks regions from them. It knows nothing of sockets or packets.
//
// A query must be cheap, so Build decides for all places in advance. A change of health costs one pass over the
// rankings. A query only looks up its network, and then the choice.
package steer

import (
	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones"
)

// A Snapshot has zones, geography and choices, compiled for one view. It has all data that a query reads. It is
// immutable.
type Snapshot struct {
	Generation  uint64
	Set         *zones.Set
	Rankings    *Rankings
	Stale       bool                        // no agent has reported for a while, and the last view stays in use
	members     [][]memberState             // by Service.Index and position in Service.Members
	answers     [][families]answerTable     // by Service.Index
	records     [][families][]records       // by Service.Index and position in Service.Members
	shared      map[recordsKey]*zones.RRset // the records of announced services; only Build uses it
	signed      map[signedKey]signedSets    // the signatures of answers with several regions; only Build uses it
	merged      merges                      // the partitions in use, which the next Build may reuse
	since       stateTimes                  // since the keeper began
	answerTimes *answerTimes                // times of answers; belongs to the keeper; nil if no keeper made the snapshot
}

// familyOf returns the family of endpoints for which a query asks. If a service has addresses, only A and AAAA are
// steered.
func familyOf(svc *zones.Service, qtype uint16) family {
	switch {
	case svc.CNAME:
		return host
	case qtype == dns.TypeAAAA:
		return ipv6
	}
	return ipv4
}
