package challenge

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

func add(name, text string) health.ChallengeChange {
	return health.ChallengeChange{Challenge: health.Challenge{Name: name, Text: text}}
}

func remove(name, text string) health.ChallengeChange {
	return health.ChallengeChange{Challenge: health.Challenge{Name: name, Text: text}, Remove: true}
}

func change(t *testing.T, table Table, wall time.Time, changes ...health.ChallengeChange) []wire.Challenge {
	t.Helper()
	entries, err := table.Change(changes, wall, noon)
	if err != nil {
		t.Fatal(err)
	}
	return entries
}

func TestChangesApplyInTheirOrder(t *testing.T) {
	table := Table{}
	change(t, table, noon, add("a", "1"), add("a", "2"), add("b", "1"))
	change(t, table, noon, add("a", "3"), remove("a", ""), add("a", "2"))
	if got := fmt.Sprint(table.Served()); got != "[{a 2} {b 1}]" {
		t.Error(got)
	}
	if table.Expire(noon.Add(Lifetime-1)) || !table.Expire(noon.Add(Lifetime)) || len(table) != 0 {
		t.Errorf("after ten minutes: %v", table)
	}
}

// A director whose clock is late can still remove what another one has added.
func TestAllOrdersGiveTheSameTable(t *testing.T) {
	dice := rand.New(rand.NewPCG(1, 2))
	source := Table{}
	var entries []wire.Challenge
	for range 200 {
		c := add("a", fmt.Sprint(dice.IntN(20)))
		c.Remove = dice.IntN(2) == 0
		entries = append(entries, change(t, source, noon.Add(-time.Duration(dice.IntN(3600))*time.Second), c)...)
		if slices.Contains(source.Served(), c.Challenge) == c.Remove {
			t.Fatalf("%+v has no effect", c)
		}
	}
	for range 20 {
		dice.Shuffle(len(entries), func(i, j int) { entries[i], entries[j] = entries[j], entries[i] })
		other := Table{}
		for _, e := range entries {
			other.Merge(e, noon)
		}
		if !slices.Equal(other.Served(), source.Served()) {
			t.Fatalf("%v, want %v", other.Served(), source.Served())
		}
	}
}

func TestAFullTableChangesNothing(t *testing.T) {
	table := Table{}
	for i := range maxOfName {
		change(t, table, noon, add("a", fmt.Sprint(i)))
	}
	if _, err := table.Change([]health.ChallengeChange{add("b", "1"), add("a", "more")}, noon, noon); !errors.Is(err, ErrFull) || len(table) != maxOfName {
		t.Errorf("%v, %d entries", err, len(table))
	}
	change(t, table, noon, add("a", "0")) // the same update again
	for i := range maxEntries + 10 {      // removals do not keep new challenges out
		table.Merge(wire.Challenge{Challenge: health.Challenge{Name: "c", Text: fmt.Sprint(i)}, Stamp: 1, Removed: true, At: noon}, noon)
	}
	if change(t, table, noon, add("b", "1")); len(table) != maxEntries || len(table.Served()) != maxOfName+1 {
		t.Errorf("%d entries, %d served", len(table), len(table.Served()))
	}
}
