package health

import "math"

// A Demand is what directors know of the clients of a region. It comes from a sample of the clients that asked in the last minutes.
type Demand struct {
	Share  float64  // the part of all clients that gets the region, 0 to 1
	Before float64  // the part of the same clients that got it before the answers changed last
	Moved  float64  // the sum of all these changes (Share - Before) since the director, or the agent that adds them up, started
	Passed Overflow // what the region passed on then
	Movable
	Total float64 // the load of all regions, in the unit of their capacity
	Level float64 // the load of all regions that these clients can get, divided by the capacity of these regions
}

// Movable has the clients that a region could pass on, together with those that it does pass on. Both numbers are parts of all clients.
type Movable struct {
	Guests float64 // clients that prefer another region, which is full or out of the answers
	Own    float64 // clients that prefer this region
}

// PassedOn returns the part of all clients that the region passes on with an overflow.
func (m Movable) PassedOn(o Overflow) float64 { return o.Guests()*m.Guests + o.Own()*m.Own }

// ToPassOn returns the overflow with which the region passes on a part of all clients, or as many as it may.
func (m Movable) ToPassOn(part float64) Overflow {
	switch {
	case part <= 0 || m == Movable{}:
		return 0
	case part <= m.Guests || m.Own == 0:
		return Overflow(min(part/m.Guests, 1))
	}
	return min(AllGuests+Overflow((part-m.Guests)/m.Own), MaxOverflow)
}

// reserve is how much more than the average each region takes if all are full. Otherwise all would pass on clients, and none would take them.
const (
	reserve         = 0.02
	overloadReserve = 0.005 // above the capacity, each additional client does harm
)

// AllowedUse returns the load that a region may have before it passes on clients, as a part of its capacity: its target, or more if all regions are full. Then
// level is the load of all regions that its clients can get, as a part of their capacity.
func AllowedUse(target, level float64) float64 {
	if level > 1 {
		return level + min(overloadReserve, (level-1)/2)
	}
	return max(target, level+min(reserve*level, (1-level)/2)) // the reserve must not overload a region
}

// An Overflow says which clients a full region passes on. From 0 to 1, it passes on more and more of its guests. From 1 to 2, it also passes on more and more of its own
// clients. So a region never moves its own clients to make room for guests.
type Overflow float64

const (
	AllGuests   Overflow = 1
	MaxOverflow Overflow = 1.98 // a region keeps a few clients, so that it can notice when its load falls
	allClients  Overflow = 2
)

// Guests returns the part of its guests that the region passes on, 0 to 1.
func (o Overflow) Guests() float64 { return float64(min(o, AllGuests)) }

// Own returns the part of its own clients that the region passes on, 0 to 1.
func (o Overflow) Own() float64 { return float64(max(o-AllGuests, 0)) }

// Valid tells if an overflow is between 0 and 2.
func (o Overflow) Valid() bool { return o >= 0 && o <= allClients }

// Encode returns the overflow as reports have it: from 1 (nothing) to 65535 (all). In a report, 0 means that there is none.
func (o Overflow) Encode() uint16 {
	return 1 + uint16(math.Round(float64(min(max(o/allClients, 0), 1))*(math.MaxUint16-1)))
}

// DecodeOverflow returns the overflow in a report.
func DecodeOverflow(reported uint16) Overflow {
	return allClients * Overflow(max(reported, 1)-1) / (math.MaxUint16 - 1)
}

// LeastFree is the free part of a full region. It still gets some clients of a service with least-load. Otherwise it would get all of them back at once.
const LeastFree = 0.05

// FreePart returns the part of a capacity that counts as free.
func FreePart(load, capacity float64) float64 { return min(max(1-load/capacity, LeastFree), 1) }
