package testhelp

import "math"

// LeastDistance returns a distance that no answers can beat if no region may have more than its room. It is the dual of a linear program: users pay a price in km for
// regions without room, and take the cheapest one. For any prices, the result is at most the optimum of the program. So bad prices can only make a test too strict.
// distances has the km from each group of users to each region.
func LeastDistance(distances [][]float64, users, room []float64) (best float64) {
	all, prices := 0.0, make([]float64, len(room))
	for _, n := range users {
		all += n
	}
	const rounds, firstStep = 1000, 4000.0 // km. Prices can be as high as the distance between continents, so the steps must not shrink too fast
	for round := range rounds {
		sum, load := 0.0, make([]float64, len(room))
		for i := range users {
			cheapest, cost := 0, math.Inf(1)
			for region, km := range distances[i] {
				if room[region] > 0 && km+prices[region] < cost {
					cheapest, cost = region, km+prices[region]
				}
			}
			sum += users[i] * cost
			load[cheapest] += users[i]
		}
		for region, price := range prices {
			sum -= price * room[region]
		}
		best = max(best, sum/all)
		for region := range prices {
			if room[region] > 0 {
				prices[region] = max(prices[region]+firstStep*(1-float64(round)/rounds)*(load[region]/room[region]-1), 0)
			}
		}
	}
	return best
}
