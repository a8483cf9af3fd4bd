package steer

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
)

const (
	weightSmooth       = 10 * time.Second // time constant. It is longer than the second in which agents answer a new demand
	leastWeighed       = 0.02             // with a smaller part of all clients, the load of a region says too little about them
	lightest, heaviest = 0.5, 3           // bounds of a weight: a load can be in the wrong unit
	mostApart          = 1.15             // how many times higher or lower than all others one weight can be. So the thief of one region's key cannot choose it
)

// clientWeights say how much load a client causes, compared with others, by the name of the region that it prefers. A resolver asks once in each TTL, by day and by
// night. So queries alone do not show that the guests from a busy region bring more load than the own clients of a quiet one.
type clientWeights map[string]float64

func (w clientWeights) of(region string) float64 { return cmp.Or(w[region], 1) }

// corrected returns weights that explain the loads better. If a region expects more load than others for the same share, its clients get more weight. The clients
// of a region without a load or a share keep their weight, so it is still known after a failure.
func (w clientWeights) corrected(v *view.View, demands map[string]health.Demand, lasted time.Duration) clientWeights {
	measured := clientWeights{}
	for name, d := range demands {
		if r := v.Regions[name]; r != nil && r.Expected > 0 && d.Before >= leastWeighed {
			measured[name] = w.of(name) * r.Expected / d.Before // its agents know only the last demand
		}
	}
	next, sorted := make(clientWeights, len(demands)), slices.Sorted(maps.Values(measured))
	for name := range demands {
		next[name] = w.of(name)
		if weight := measured[name]; weight > 0 && len(sorted) > 2 {
			weight = min(max(weight, sorted[1]/mostApart), sorted[len(sorted)-2]*mostApart)
			weight = min(max(weight/sorted[(len(sorted)-1)/2], lightest), heaviest)
			next[name] -= (weight - next[name]) * math.Expm1(-lasted.Seconds()/weightSmooth.Seconds())
		}
	}
	return next
}
