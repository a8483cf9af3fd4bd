package overflow

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A region has a capacity of 100. Its clients follow the answers within a TTL of 30 s, and their connections last for a while. The region always settles at its target.
func TestAFullRegionSettles(t *testing.T) {
	const ttl, minutes = 30, 20
	for _, connections := range []int{1, 60, 180} {
		t.Run(fmt.Sprintf("connections last %d s", connections), func(t *testing.T) {
			var c Controller
			shares := make([]float64, 60*minutes) // the part of all clients that answers gave the region, by second
			load, turns, rising := 0.0, 0, false
			for s := range shares {
				all := 200.0 // the load of all clients
				if s >= 300 {
					all = 400
				}
				shares[s] = 0.3 * (1 - c.Decision().Own())
				followed := 0.0
				for ago := range ttl + connections {
					followed += shares[max(s-ago, 0)] / float64(ttl+connections)
				}
				before := c.Decision().Own()
				load = all * followed
				c.Update(Region{Load: load, Capacity: 100, Target: 0.8, TTL: ttl * time.Second, Demand: health.Demand{
					Share: shares[s], Moved: shares[s] - shares[0], Movable: health.Movable{Own: 0.3}, Passed: c.Decision(), Total: all,
				}}, time.Second)
				if part := c.Decision().Own(); part != before && (part > before) != rising {
					rising = !rising
					turns++
				}
				if settled := s >= 300+5*(ttl+connections); settled && math.Abs(load-80) > 8 {
					t.Fatalf("after %d s, the load is %.0f, and the region passes on %.0f %%", s-300, load, 100*c.Decision().Own())
				}
			}
			if turns > 4 {
				t.Errorf("the region changed its mind %d times", turns)
			}
		})
	}
}

// A region without clients does not know how heavy they are. It must not refuse them.
func TestAnIdleRegionTakesClients(t *testing.T) {
	var c Controller
	r := Region{Load: 0.1, Capacity: 100, Target: 0.8, TTL: 30 * time.Second, Demand: health.Demand{Total: 120}}
	for range 600 {
		c.Update(r, time.Second)
	}
	r.Demand.Share, r.Demand.Own = 0.3, 0.3
	for s := range 60 {
		r.Load = float64(s) / 2
		if c.Update(r, time.Second); c.Decision().Own() > 0 {
			t.Fatalf("after %d s, with a load of %.0f, it passes on %.0f %%", s, r.Load, 100*c.Decision().Own())
		}
	}
}

// After a restart, an agent goes on with the part that directors still apply.
func TestARestartChangesNothing(t *testing.T) {
	var c Controller
	r := Region{Load: 80, Capacity: 100, Target: 0.8, TTL: 30 * time.Second, Demand: health.Demand{Share: 0.2, Movable: health.Movable{Own: 0.3}, Passed: health.AllGuests + 1./3, Total: 400}}
	for range 60 {
		c.Update(r, time.Second)
		if math.Abs(c.Decision().Own()-1./3) > above {
			t.Fatalf("it passes on %.2f", c.Decision().Own())
		}
	}
}

// If no director tells the demand any more, the region takes its clients back in small steps.
func TestWithoutNewsTheRegionTakesItsClientsBack(t *testing.T) {
	var c Controller
	c.Update(Region{Load: 80, Capacity: 100, Target: 0.8, Demand: health.Demand{Share: 0.2, Movable: health.Movable{Own: 0.3}, Passed: health.AllGuests + 0.5, Total: 400}}, time.Second)
	changes := 0
	for range int(forgets / time.Second) {
		before := c.Decision().Own()
		if c.Forget(time.Second) {
			changes++
		}
		if before-c.Decision().Own() > 2*forgetStep {
			t.Fatalf("from %.2f to %.2f", before, c.Decision().Own())
		}
	}
	if c.Expected() != 0 {
		t.Errorf("it still expects a load of %.0f", c.Expected())
	}
	if c.Decision().Own() != 0 || changes > 1/forgetStep {
		t.Errorf("it passes on %.2f after %d changes", c.Decision().Own(), changes)
	}
}

// The region already has clients, for example from another DNS server. The first queries come from elsewhere, and then its own clients ask, too. They bring no new load.
func TestTheFirstQueriesMoveNobody(t *testing.T) {
	var c Controller
	r := Region{Load: 40, Capacity: 100, Target: 0.8, Smooth: 10 * time.Second, TTL: 30 * time.Second, Demand: health.Demand{Total: 150}}
	for s := range 600 {
		if s == 20 {
			r.Demand.Share, r.Demand.Before, r.Demand.Own = 0.05, 0.05, 0.05
		}
		if s >= 40 {
			share := min(0.01*float64(s-34), 0.3)
			r.Demand.Share, r.Demand.Before, r.Demand.Own = share, share, share
		}
		if c.Update(r, time.Second); c.Decision().Own() > 0 {
			t.Fatalf("after %d s, it passes on %.0f %%", s, 100*c.Decision().Own())
		}
	}
}

// A neighbour fails. The region passes on the guests for which it has no room, and keeps its own clients. It does this even if it cannot read its load, but not for ever.
func TestGuestsArePassedOnFirst(t *testing.T) {
	for _, unread := range []bool{false, true} {
		var c Controller
		r := Region{Load: 60, Capacity: 100, Target: 0.8, TTL: 30 * time.Second, Demand: health.Demand{Share: 0.2, Movable: health.Movable{Own: 0.2}, Total: 300}}
		c.Update(r, time.Second)
		r.Unread, r.Demand.Share, r.Demand.Moved, r.Demand.Guests = unread, 0.4, 0.2, 0.2
		c.Update(r, time.Second)
		if o := c.Decision(); o.Own() > 0 || o.Guests() < 2./3 || o.Guests() > 0.9 {
			t.Errorf("it passes on %.2f of its guests and %.2f of its own clients, want a little more than two thirds and none", o.Guests(), o.Own())
		}
		for range 2 * forgets / time.Second {
			c.Update(r, time.Second)
		}
		if unread && (c.Decision() > 0 || c.Expected() > 0) {
			t.Errorf("long after the last reading, the overflow is %.2f and the expected load %.0f, want none", c.Decision(), c.Expected())
		}
	}
}

// A region with much room leaves the answers, and returns. It must not believe that it is full, however fast its clients follow.
func TestARegionThatReturnsIsNotFull(t *testing.T) {
	const leaves, smoothing = 100, 10 * time.Second
	for _, out := range []int{3, 30, 300} { // seconds
		for _, cached := range []int{1, 30} { // seconds
			var c Controller
			var shares []float64
			r := Region{Load: 60, Capacity: 100, Target: 0.8, Smooth: smoothing, TTL: 30 * time.Second}
			for s := range leaves + out + 200 {
				share, load := 0.3, 3.0 // health checks cause load, too
				if s >= leaves && s < leaves+out {
					share = 0
				}
				shares = append(shares, share)
				for ago := range cached {
					load += 190 * shares[max(s-ago, 0)] / float64(cached)
				}
				r.Load = approach(r.Load, load, time.Second, smoothing)
				// The numbers of several directors do not add up exactly.
				r.Demand = health.Demand{Share: share, Moved: 0.999 * (share - 0.3), Movable: health.Movable{Own: share}, Total: 200}
				if c.Update(r, time.Second); c.Decision() > 0 {
					t.Errorf("out for %d s, caches for %d s: %d s after its return, it expects a load of %.0f, want 60", out, cached, s-leaves-out, c.Expected())
					break
				}
			}
		}
	}
}

// A full region is drained for a minute. When it returns, it still knows that it has no room for all of its clients.
func TestAFullRegionReturnsFull(t *testing.T) {
	var c Controller
	all := health.Movable{Own: 0.6}
	r := Region{Load: 80, Capacity: 100, Target: 0.8, TTL: 30 * time.Second, Demand: health.Demand{Share: 0.4, Movable: all, Passed: health.AllGuests + 1./3, Total: 100}}
	c.Update(r, time.Second)
	r.Load, r.Demand = 0, health.Demand{Moved: -0.4, Total: 100}
	for range 60 {
		c.Update(r, time.Second)
	}
	r.Demand = health.Demand{Share: 0.6, Moved: 0.2, Movable: all, Total: 100}
	r.Load = 20
	if c.Update(r, time.Second); math.Abs(c.Decision().Own()-1./3) > 0.05 {
		t.Errorf("it passes on %.2f of its clients, want a third", c.Decision().Own())
	}
}

// Directors are silent for a moment, and then the load cannot be read. So the region must take its clients back slowly.
func TestWithoutAnEstimateTheRegionTakesItsClientsBackSlowly(t *testing.T) {
	var c Controller
	r := Region{Load: 80, Capacity: 100, Target: 0.8, Demand: health.Demand{Share: 0.2, Movable: health.Movable{Own: 0.4}, Passed: health.AllGuests + 0.5, Total: 400}}
	c.Update(r, time.Second)
	c.Forget(time.Second)
	r.Unread = true
	for range 60 {
		c.Update(r, time.Second)
	}
	if own := c.Decision().Own(); own < 0.35 || own > 0.45 {
		t.Errorf("after a minute, it passes on %.0f %% of its own clients, want about 40 %%", 100*own)
	}
}
