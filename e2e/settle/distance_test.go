package settle

import "math"

// distance returns how far the users are from their regions on average, in km.
func distance(clients []*cache, users []float64) float64 {
	sum, all := 0.0, 0.0
	for i, c := range clients {
		sum += users[i] * c.km[c.region]
		all += users[i]
	}
	return sum / all
}

// leastDistance returns a distance that no answers can beat if no region may have more than its room. It is the dual of a linear program: users pay a price in km for
// regions without room, and take the cheapest one. For any prices, the result is at most the optimum of the program. So bad prices can only make a test too strict.
func leastDistance(clients []*cache, users, room []float64) (best float64) {
	all, prices := 0.0, make([]float64, len(room))
	for _, n := range users {
		all += n
	}
	const rounds, firstStep = 1000, 4000.0 // km. Prices can be as high as the distance between continents, so the steps must not shrink too fast
	for round := range rounds {
		sum, load := 0.0, make([]float64, len(room))
		for i, c := range clients {
			cheapest, cost := 0, math.Inf(1)
			for region, km := range c.km {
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
