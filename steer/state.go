package steer

import (
	"iter"
	"net/netip"
	"slices"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// A State says if a region may answer for one service. It combines evidence and orders.
type State uint8

const (
	Unknown    State = iota // no evidence: it answers only while no region is up
	Up                      // may answer
	Kept                    // evidence says that it cannot answer, but the guard keeps it in the answers
	Draining                // an operator has drained it: out of the answers
	PinnedDown              // an operator has pinned it down: out of the answers
	Down                    // evidence says that it cannot answer
	Waiting                 // it failed or was drained before, or a service that shares its database fails there: it answers only while no other region can
	Degraded                // only for a region as a whole: its services have different states
)

func (s State) String() string {
	return [...]string{"unknown", "up", "kept", "drained", "pinned-down", "down", "waiting", "degraded"}[s]
}

// RegionStates are the possible states of a region as a whole.
var RegionStates = []State{Unknown, Up, Kept, Draining, PinnedDown, Down, Waiting, Degraded}

// A family is the kind of endpoint for which a query asks. A service with host names answers every type with its CNAME.
type family uint8

const (
	ipv4 family = iota
	ipv6
	host
	families
)

// asked returns the families for which clients query a service.
func asked(svc *zones.Service) []family {
	if svc.CNAME {
		return []family{host}
	}
	return []family{ipv4, ipv6}
}

// A memberState is the part of a view that decides the answers of one member of a service. It has no values that change with
// each moment. It is comparable.
type memberState struct {
	state     [families]State                  // only of the families in asked
	endpoints [zones.MaxAddresses]health.State // by position in Member.Addrs; 0 for CNAME
	weight    float64
	left      int64           // when an order to wait was given, in ns since 1970; 0 if none is in force
	allowed   float64         // the part of its client networks that it accepts unless it is full, 0 to 1
	overflow  health.Overflow // 0 if it keeps the clients of this service
	ttl       uint32          // of its records, in seconds: the service's, or less before a planned drain
}

// admits returns the part of the networks of its guests, or of its own clients, that a member accepts. It refuses the others.
func (b *memberState) admits(guests bool) float64 {
	if guests {
		return b.allowed * (1 - b.overflow.Guests())
	}
	return b.allowed * (1 - b.overflow.Own())
}

// allStates returns the states of the members of all services, by Service.Index.
func allStates(set *zones.Set, v *view.View) [][]memberState {
	all := make([][]memberState, len(set.Services))
	for i, svc := range set.Services {
		all[i] = memberStates(svc, set.Regions, v)
	}
	leaveTogether(set, all)
	return all
}

// memberStates returns the states of all members of a service. It first looks at each member alone, and then applies
// the guards.
func memberStates(svc *zones.Service, regions []zones.Region, v *view.View) []memberState {
	all, orders := make([]memberState, len(svc.Members)), effectiveOrders(svc, regions, v)
	for j, m := range svc.Members {
		all[j] = memberStateOf(svc, m, regions[m.Region], v.Regions[regions[m.Region].Name], orders[j])
	}
	weighByFree(svc, regions, v, all)
	for _, f := range asked(svc) {
		guard(svc, regions, v, f, all)
	}
	for j, m := range svc.Members {
		b := &all[j]
		if slices.Contains(b.state[:], Kept) {
			b.overflow = 0 // it stays because the others have no room for its clients
			continue
		}
		b.allowed *= startOf(svc, regions[m.Region].Name, v)
	}
	return all
}

// startOf returns the part of its clients that a region gets by failback_after and slow_start, 0 to 1. Services that are together wait for each other.
func startOf(svc *zones.Service, region string, v *view.View) float64 {
	part := v.Starts.Part(region, svc.HealthName())
	if svc.FailbackAfter > 0 && len(v.Starts) > 0 {
		for _, other := range svc.Together {
			part = min(part, v.Starts.Part(region, other.Name))
		}
	}
	if part > 0 && !passesOn(svc) {
		return 1
	}
	return part
}

// memberStateOf reads what a view says of one member: orders first, then its endpoints. The first line that applies decides:
//
//	order              best endpoint of the family      state
//	pin-down           any                              PinnedDown
//	drain, complete    any                              Draining
//	pin-up             any                              Up
//	none or drain      up                               Up
//	none or drain      unknown or doubtful              Unknown
//	none or drain      down or unreachable              Down
//
// A member that failed or was drained before can have an order to wait for an operator's return. Then it is Waiting where this table says Up or Unknown, except after
// pin-up.
//
// In every state, the member accepts this part of its client networks:
//
//	admit = (1 - drained) x (1 - shed) x (1 - overflow) x started
//
// All four are 0 to 1:
//   - drained is the progress of a drain.
//   - shed is the share of a shed order.
//   - overflow is the part of its guests or own clients that a full region passes on.
//   - started is the progress of a slow_start.
//
// If a member of the service is Kept, overflow and started have no effect, because its clients get errors.
//
// Three rules then look at several members. Services with one database leave a region together (leaveTogether). An order that would leave fewer than min_active has no effect (effectiveOrders). And a member
// may have to stay in the answers against the evidence (guard).
//
// A member that has no endpoint of a family is judged by its others. So it answers with NODATA, and does not send IPv6 clients to a farther
// region than IPv4 clients.
func memberStateOf(svc *zones.Service, m zones.Member, region zones.Region, r *view.Region, order *health.Order) memberState {
	b := memberState{weight: m.Weight, allowed: 1, ttl: svc.TTL}
	if r != nil {
		if r.MaxTTL > 0 && len(svc.Members) > 1 { // without another region, the drain changes nothing
			b.ttl = min(svc.TTL, r.MaxTTL)
		}
		b.weight *= liveShare(r.Capacity, region)
		b.allowed = admit(r, order)
		if region.PassesOn && passesOn(svc) {
			b.overflow = r.Overflow
		}
		for i, e := range endpoints(m) {
			b.endpoints[i] = r.Endpoints[health.ID(svc.HealthName(), region.Name, e.name)].State
		}
	}
	ordered, over := orderedState(r, order)
	if wait := waitOf(svc, r); wait != nil && !isKind(order, health.PinUp) {
		b.left = wait.At.UnixNano()
	}
	for _, f := range asked(svc) {
		if b.state[f] = ordered; !over {
			b.state[f] = stateOf(b.evidence(m, f))
			if b.left != 0 && b.state[f] != Down {
				b.state[f] = Waiting
			}
		}
	}
	return b
}

// better lists the states of endpoints, the best first.
var better = []health.State{health.Up, health.Unknown, health.Doubtful, health.Down, health.Unreachable}

// best returns the best of the given states.
func best(states []health.State) health.State {
	for _, s := range better {
		if slices.Contains(states, s) {
			return s
		}
	}
	return health.Unknown
}

// evidence returns the best state of a member's endpoints in a family. If it has none in the family, all of its
// endpoints count.
func (b *memberState) evidence(m zones.Member, f family) health.State {
	var own, all []health.State
	for i, e := range endpoints(m) {
		all = append(all, b.endpoints[i])
		if e.family == f {
			own = append(own, b.endpoints[i])
		}
	}
	if own == nil {
		return best(all)
	}
	return best(own)
}

func stateOf(evidence health.State) State {
	switch {
	case evidence == health.Up:
		return Up
	case evidence.Fails():
		return Down
	}
	return Unknown
}

// admit returns the part of its clients that orders leave to a region, 0 to 1.
func admit(r *view.Region, order *health.Order) float64 {
	a := 1.0
	if drains(order) {
		a -= r.Drained
	}
	return max(a*(1-shed(r)), 0)
}

// shed returns the part of its clients that a region must shed, 0 to 1.
func shed(r *view.Region) float64 {
	if r.Shed == nil {
		return 0
	}
	return r.Shed.Share
}

func isKind(o *health.Order, kind string) bool { return o != nil && o.Kind == kind }

func drains(o *health.Order) bool { return o != nil && o.Drains() }

// liveShare returns the region's live capacity, divided by its configured capacity. It is above 1 if the region scaled
// out, up to its max_capacity. A region that does not report its live capacity counts with the configured one.
func liveShare(live float64, region zones.Region) float64 {
	if live <= 0 {
		return 1
	}
	return min(live, max(region.MaxCapacity, region.Capacity)) / region.Capacity
}

// orderedState returns the state that an order gives a member. Such a state does not depend on the endpoints.
func orderedState(r *view.Region, order *health.Order) (s State, ordered bool) {
	switch {
	case isKind(order, health.PinDown):
		return PinnedDown, true
	case drains(order) && r.Drained >= 1:
		return Draining, true
	case isKind(order, health.PinUp):
		return Up, true
	}
	return Unknown, false
}

// An endpoint is one endpoint of a member, with its name in the mesh.
type endpoint struct {
	name   string
	addr   netip.Addr
	family family
}

// endpoints returns the endpoints of a member, with their positions in memberState.endpoints. It allocates nothing.
func endpoints(m zones.Member) iter.Seq2[int, endpoint] {
	return func(yield func(int, endpoint) bool) {
		for i, name := range m.Endpoints() {
			e := endpoint{name: name, family: host}
			if m.CNAME == "" {
				e.addr, e.family = m.Addrs[i], familyOfAddr(m.Addrs[i])
			}
			if !yield(i, e) {
				return
			}
		}
	}
}

func familyOfAddr(a netip.Addr) family {
	if a.Is4() {
		return ipv4
	}
	return ipv6
}
