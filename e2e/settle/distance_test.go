package settle

import "github.com/nearcast/nearcast/internal/testhelp"

// distance returns how far the users are from their regions on average, in km.
func distance(clients []*cache, users []float64) float64 {
	sum, all := 0.0, 0.0
	for i, c := range clients {
		sum += users[i] * c.km[c.region]
		all += users[i]
	}
	return sum / all
}

// leastDistance returns the same for the best answers with which no region has more than its room.
func leastDistance(clients []*cache, users, room []float64) float64 {
	distances := make([][]float64, len(clients))
	for i, c := range clients {
		distances[i] = c.km
	}
	return testhelp.LeastDistance(distances, users, room)
}
