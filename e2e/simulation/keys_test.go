package simulation

import (
	"testing"
	"time"
)

// Two directors are apart, and each is forced to use another gossip key. Then both restart, so neither knows the card of the other's process. They must still come together.
func TestDirectorsWithDifferentKeysMeetAfterRestarts(t *testing.T) {
	worlds := makeWorlds(t)
	serveLoads(t)
	const ms = time.Millisecond
	s := draw(1)
	for len(s.regions) != 2 || s.directors != 2 {
		s = draw(s.seed + 1)
	}
	s.encrypted, s.weather = true, weather{}
	s.events = []event{
		{kind: partition, nodes: []int{0}, at: 6000 * ms, lasts: 14400 * ms},
		{kind: rekeying, nodes: []int{1}, at: 8400 * ms, lasts: 3000 * ms},
		{kind: rekeying, nodes: []int{0}, at: 16600 * ms, lasts: 2100 * ms},
		{kind: crash, nodes: []int{0}, at: 20200 * ms, lasts: 9400 * ms},
		{kind: crash, nodes: []int{1}, at: 25400 * ms, lasts: 5000 * ms},
	}
	if v := simulate(t, worlds, s); v != nil {
		t.Fatalf("%v\n%s%s", v, s, v.log)
	}
}
