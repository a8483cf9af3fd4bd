// Package overflow decides which part of its clients a full region passes on to other regions.
//
// This is hard because the load follows the answers late: resolvers keep old answers until their TTL ends, and connections last longer. A controller that looks only
// at the load would pass on more and more clients while the first ones still leave, and then take all of them back. So this one has a model of the delay. It compares the
// load with the clients that the region had in the answers a while ago. This gives the load of a client. With it, the Controller computes how many clients the region can have.
package overflow

import (
	"math"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// The model of the load.
const (
	connections = 90 * time.Second // how long connections last after the answer has changed, at most. Longer ones make the load swing: see docs/STEERING.md
	smooth      = 5 * time.Second  // time constant for the load of a client
	stages      = 4                // of the model: more of them make the delay sharper
	few         = 0.005            // a region with a smaller part of all clients does not know their load well. So the average client of all regions counts, too
	busy        = 0.25             // part of the capacity. Below it, health checks and other work can cause much of the load
	heaviest    = 5                // clients of one region can cause so many times the load of an average client
	forgets     = 10 * time.Minute // how long the model works without a measured load. The region then needs the same time to take back all of its own clients
)

// The decision. All clients of a resolver move together, so a region can rarely have exactly the load that it wants.
const (
	above, below = 0.02, 0.06       // how much the expected load may differ from the wanted one, as a part of it, before clients move
	release      = 2 * time.Minute  // time constant for taking clients back. Otherwise, a large resolver would move back and forth
	negotiation  = 15 * time.Second // after it became full, a region takes clients back at once for so long. Regions need some seconds to share the clients of a failed one
	heavyGuests  = 2.5              // new guests may bring so many times their expected load
	tolerance    = 1.1              // even then, the load must stay within so many times the wanted one
	mostUnused   = 0.1              // of the wanted load. If more is unused, a region takes clients back at once
	forgetStep   = 0.02             // of the overflow: see Forget
)

// A Controller is the state of the decision. The zero Controller passes on nothing.
type Controller struct {
	early        float64 // the part of all clients that the smoothed load shows, if clients follow the answers at once
	late         delayed // the same if they wait for the TTL, and their connections last long
	perPart      float64 // the load if the region had all clients; 0: not known
	share, moved float64 // of the last demand
	wasBusy      bool    // when the region had clients last
	begun        bool

	decision   health.Overflow
	negotiated time.Duration // how much of the time for negotiation is used
	unread     time.Duration // since the last measured load
	forgotten  float64       // see Forget
}

// delayed is what a value was a while ago. Each stage follows the one before it.
type delayed [stages]float64

// follow takes the present value, which lasted for some time, and returns the delayed one.
func (d *delayed) follow(value float64, lasted, delay time.Duration) float64 {
	for i := range d {
		d[i] = approach(d[i], value, lasted, delay/stages)
		value = d[i]
	}
	return value
}

// begin forgets all estimates. The region has had a part of all clients for long.
func (c *Controller) begin(share float64) {
	for i := range stages {
		c.late[i] = share
	}
	c.early, c.perPart = share, 0
}

// rescale adapts what the controller knows to other queries. If more clients ask for the region, or somebody invents them, the load of the region has not changed by
// that. So all of its clients together have the same load as before. Only new answers change the load.
func (c *Controller) rescale(d *health.Demand) {
	switch before := d.Share - (d.Moved - c.moved); {
	case before < few: // too few for a ratio, or only an error of rounding
	case c.perPart == 0, max(c.share, c.late[stages-1]) < few: // until now, nothing was known of the region's clients
		c.begin(before)
	case c.share >= few:
		factor := before / c.share
		for i := range stages {
			c.late[i] *= factor
		}
		c.early *= factor
		c.perPart /= factor
	}
	c.share, c.moved, c.forgotten = d.Share, d.Moved, 0
}

// Resume continues with the decision of the agent's last process, until directors tell the demand. If the load is far below the target, the region keeps its own clients.
func (c *Controller) Resume(last health.Overflow, r Region) {
	if c.decision = last; !r.Unread && tolerance*r.Load < r.Target*r.Capacity {
		c.decision = min(last, health.AllGuests)
	}
}

// Decided says whether the controller has a decision.
func (c *Controller) Decided() bool { return c.begun || c.decision > 0 }

// Decision returns which clients the region passes on.
func (c *Controller) Decision() health.Overflow { return c.decision }

// Expected returns the load when all clients have followed the answers, 0 if it is not known.
func (c *Controller) Expected() float64 { return c.perPart * c.share }

// A Region is what the decision depends on.
type Region struct {
	Load, Capacity float64
	Unread         bool          // the load cannot be read now
	Target         float64       // the part of the capacity above which the region passes on clients
	TTL            time.Duration // of the answers
	Smooth         time.Duration // the time constant with which the load is smoothed
	Demand         health.Demand
}

// Update takes what a region was like for some time since the last call, and says whether the decision changed.
func (c *Controller) Update(r Region, lasted time.Duration) (changed bool) {
	if c.unread += lasted; !r.Unread {
		c.unread = 0
	} else if c.perPart == 0 || c.unread >= forgets {
		return c.Forget(lasted)
	}
	d := &r.Demand
	c.rescale(d)
	if !c.begun {
		c.begin(d.Share)
		c.decision, c.begun = d.Passed, true // perhaps by the agent's last process
	}
	c.early = approach(c.early, d.Share, lasted, max(r.Smooth, time.Nanosecond))
	late := c.late.follow(d.Share, lasted, r.Smooth+r.TTL/2+connections/2)
	if !r.Unread {
		c.estimate(&r, min(d.Share, c.early, late), max(d.Share, c.early, late), lasted)
	}
	was := c.decision
	if was > 0 {
		c.negotiated = min(c.negotiated+lasted, negotiation)
	} else { // slowly, so that a region near its target does not negotiate all the time
		c.negotiated = max(c.negotiated-lasted/(release/negotiation), 0)
	}
	c.decision = c.decide(&r, late, lasted)
	return c.decision != was
}

// estimate corrects the load of a client. The region now has between least and most of all clients, because nobody knows how fast they follow the answers. So the estimate
// changes only if no number between these two explains the load.
func (c *Controller) estimate(r *Region, least, most float64, lasted time.Duration) {
	if d := &r.Demand; d.Share+d.Own+d.Guests == 0 { // the region is out of the answers, so its load says nothing about clients
		if !c.wasBusy {
			c.perPart = d.Total // it expects average ones
		}
		return
	}
	c.wasBusy = r.Load >= busy*r.Capacity
	perPart := func(share float64) float64 { return (r.Load + max(few-share, 0)*r.Demand.Total) / max(share, few) }
	low, high := perPart(most), perPart(least)
	if c.perPart == 0 {
		c.perPart = low
	}
	c.perPart = approach(c.perPart, min(max(c.perPart, low), high), lasted, smooth)
	c.perPart = min(c.perPart, heaviest*max(r.Demand.Total, r.Load))
}

// decide returns the next decision. arrived is the part of all clients whose load the agents have certainly seen. The other variables are parts of all clients, too.
func (c *Controller) decide(r *Region, arrived float64, lasted time.Duration) health.Overflow {
	switch {
	case c.perPart == 0 && r.Unread:
		return c.decision
	case c.perPart == 0: // the region has no load
		return 0
	}
	d := &r.Demand
	asking := d.Share + d.PassedOn(d.Passed)
	room := health.AllowedUse(r.Target, d.Level) * r.Capacity / c.perPart
	// A query does not show how many users are behind it. So the last guests come step by step, unless the other regions are just as full.
	guestRoom := max(arrived+(tolerance*room-arrived)/heavyGuests, health.AllowedUse(0, d.Level)*r.Capacity/c.perPart)
	now, wanted := d.PassedOn(c.decision), max(asking-room, min(asking-guestRoom, d.Guests))
	switch {
	case wanted > now+above*room, wanted < now && c.negotiated < negotiation:
		return d.ToPassOn(wanted)
	case wanted < now-below*room, wanted <= 0:
		// While no other region takes clients, the decision grows without any effect. So it can be far too high when one takes them again.
		return d.ToPassOn(min(approach(now, wanted, lasted, release), wanted+mostUnused*room))
	}
	return c.decision
}

// Forget lets the region take its clients back slowly, because the demand or the load is not known. It says whether the decision changed.
func (c *Controller) Forget(lasted time.Duration) (changed bool) {
	c.perPart, c.share = 0, 0
	if c.forgotten += lasted.Seconds() / forgets.Seconds(); c.forgotten < forgetStep || c.decision == 0 {
		return false
	}
	c.decision, c.forgotten = max(c.decision-health.Overflow(c.forgotten), 0), 0
	return true
}

// approach moves an average towards a value that lasted for some time.
func approach(average, value float64, lasted, constant time.Duration) float64 {
	return average - (value-average)*math.Expm1(-lasted.Seconds()/constant.Seconds())
}
