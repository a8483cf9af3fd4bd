package load

import (
	"math"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A region's free capacity decides how many clients it gets from services with "steer: least-load". Its clients follow late: resolvers keep old answers until the
// TTL ends, and connections last longer. So the free capacity changes only from time to time, and after each change all clients have followed.
//
// A full region reacts more: at 90 % of its capacity, a tenth more clients are nearly all that is free. So each change goes only a part of the way to what is measured,
// and this part is the free part itself. Then the clients that follow bring the load to where the change went (TestFreeCapacitySettles).
const (
	freePause  = 5 * time.Minute // between changes. Clients follow within a TTL and the time that their connections last
	freeSmooth = time.Minute     // time constant of the average load
	freeStep   = 0.02            // smaller relative changes are not reported, because each one moves clients
)

// free decides which part of a region's capacity is reported as free. The zero value has reported none.
type free struct {
	load     float64 // average, in the unit of capacity
	since    time.Duration
	reported uint16 // see health.Status.Free
}

// update takes the load that a region had for some time. It tells if the result changed.
func (f *free) update(load, capacity float64, lasted time.Duration) (changed bool) {
	first := f.reported == 0
	if first {
		f.load = load
	}
	f.load = smooth(f.load, load, lasted, freeSmooth)
	if f.since += lasted; f.since < freePause && !first {
		return false
	}
	f.since = 0
	part, was := health.FreePart(f.load, capacity), float64(f.reported)/math.MaxUint16
	next := was + part*(part-was)
	if first {
		next = part
	}
	if math.Abs(next-was) <= freeStep*was {
		return false
	}
	f.reported = uint16(math.Round(next * math.MaxUint16))
	return true
}
