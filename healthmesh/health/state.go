// Package health has the types that all parts of the mesh share: states of endpoints, their reasons, the findings of agents, and the orders of operators.
package health

import (
	"time"

	"github.com/cespare/xxhash/v2"
)

// State is what is known of an endpoint.
type State uint8

// The states. Agents report the first four, and a director may find an endpoint Doubtful.
const (
	Unknown     State = iota // no result yet
	Up                       // its checks succeed
	Down                     // a connection is made, and then its checks fail: status 503, a bad certificate, too few backends
	Unreachable              // no connection is made; of dns and icmp: no reply comes
	Doubtful                 // there was a result once, and now no agent has one
)

// Fails says whether checks fail.
func (s State) Fails() bool { return s == Down || s == Unreachable }

// An EndpointID names one endpoint of one service in one region. It is the xxhash64 of "service NUL region NUL endpoint", so all nodes get the same one.
// The service is absolute and in lower case. The endpoint is an address as netip.Addr prints it, or a host name.
type EndpointID uint64

// ID returns the id of an endpoint.
func ID(service, region, endpoint string) EndpointID {
	return EndpointID(xxhash.Sum64String(service + "\x00" + region + "\x00" + endpoint))
}

func (s State) String() string {
	return [...]string{Unknown: "unknown", Up: "up", Down: "down", Unreachable: "unreachable", Doubtful: "doubtful"}[s]
}

// A Stamp is the time of an event by the clock of the node that reports it: the start of this node, in milliseconds since 1970, plus the
// milliseconds since then. A jump of the wall clock after the start does not change it. It is the same at every node. 0 is unknown.
type Stamp uint64

// AMinuteBefore returns a full minute, one to two minutes earlier. The clocks of agents may differ by that much. Full minutes give all directors
// the same result.
func (s Stamp) AMinuteBefore() Stamp {
	const minute = 60_000
	return max(s/minute, 1)*minute - minute
}

// An Endpoint is what an agent finds of one endpoint.
type Endpoint struct {
	State         State
	Reason        Reason    // of the last change
	At            time.Time // when it began to work or to fail, by the agent's monotonic clock; zero if unknown
	Good          time.Time // when the last check that succeeded began
	LoadAtFailure uint16    // see Endpoint in the package view
}

// Status is an agent's state of its region, that its reports carry.
type Status struct {
	Capacity   float64 // live: the sum of the healthy backends, or the configured capacity if no backends are configured
	Below      bool    // Capacity is below min_live, or not for long enough above it: all Endpoints of the region are down for that reason
	Failing    string  // the backends that fail, and why, for people; "" if all work
	Load       float64 // smoothed, in the unit of Capacity
	HasLoad    bool
	LoadStale  bool                    // Load is the last that could be read
	Free       uint16                  // the free part of Capacity, for services that share clients by it, in 1/65535; 0: not reported
	Overflow   uint16                  // see Overflow.Encode; 0: not reported
	Expected   float64                 // the load when all clients have followed the answers; only with an Overflow
	LoadRead   time.Time               // when Load was read, with its monotonic clock; zero without load
	Suppressed uint32                  // flips of endpoints that flap damping kept from the state, since the agent's start
	Endpoints  map[EndpointID]Endpoint // at most maxEndpoints
}
