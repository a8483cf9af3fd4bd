// Package challenge has the answers to the challenges of certificate authorities that directors share. It knows nothing of the network or of DNS.
package challenge

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// The bounds of a table.
const (
	// Lifetime is how long a challenge is served if its client does not remove it. A removal is remembered as long, so that an old copy cannot come back.
	Lifetime = 10 * time.Minute

	maxServed = 1000 // at once: ten certificates with the most names that authorities allow
	maxOfName = 100  // their reply has 5.6 kB
	// maxEntries includes removals, and challenges that other directors took at the same time.
	maxEntries = wire.MaxChallenges
)

// A Table has the last change of each challenge. Of two changes, the one with the higher stamp wins, so all directors get the same table in any order. One goroutine
// owns a table.
type Table map[health.Challenge]wire.Challenge

// ErrFull says that a table has no room for another challenge.
var ErrFull = fmt.Errorf("too many challenges: at most %d, and %d for one name", maxServed, maxOfName)

var errTooManyChanges = errors.New("too many changes in one update")

// Change makes all changes of a client, or none. It returns the entries that other directors need. Each has a new stamp, also if it was there before. wall is the time by
// the wall clock.
func (t Table) Change(changes []health.ChallengeChange, wall, now time.Time) ([]wire.Challenge, error) {
	removed := map[health.Challenge]bool{}
	for _, c := range changes {
		if c.Text != "" {
			removed[c.Challenge] = c.Remove
			continue
		}
		for known := range t {
			if known.Name == c.Name && !t[known].Removed {
				removed[known] = true
			}
		}
		for earlier := range removed {
			if earlier.Name == c.Name {
				removed[earlier] = true
			}
		}
	}
	next := maps.Clone(t)
	var changed []wire.Challenge
	for c, isRemoved := range removed {
		next[c] = wire.Challenge{Challenge: c, Stamp: max(uint64(max(wall.UnixMilli(), 0)), t[c].Stamp+1), Removed: isRemoved, At: now}
		changed = append(changed, next[c])
	}
	if err := next.check(changed); err != nil {
		return nil, err
	}
	for _, c := range changed {
		t.Merge(c, now)
	}
	return changed, nil
}

// check returns an error if a table is too large after some changes. Removals are always possible.
func (t Table) check(changed []wire.Challenge) error {
	served, ofName := 0, map[string]int{}
	for c, e := range t {
		if !e.Removed {
			served++
			ofName[c.Name]++
		}
	}
	if slices.ContainsFunc(changed, func(c wire.Challenge) bool { return !c.Removed && (served > maxServed || ofName[c.Name] > maxOfName) }) {
		return ErrFull
	}
	if len(changed) > maxEntries-maxServed {
		return errTooManyChanges
	}
	return nil
}

// Merge takes an entry if it is newer than the known one. If the table is full, the oldest removal makes room.
func (t Table) Merge(c wire.Challenge, now time.Time) (changed bool) {
	known, isKnown := t[c.Challenge]
	if now.Sub(c.At) >= Lifetime || isKnown && !c.Replaces(known) {
		return false
	}
	if !isKnown && len(t) >= maxEntries {
		var oldest wire.Challenge
		for _, e := range t {
			if e.Removed && (!oldest.Removed || e.At.Before(oldest.At)) {
				oldest = e
			}
		}
		if !oldest.Removed {
			return false
		}
		delete(t, oldest.Challenge)
	}
	t[c.Challenge] = c
	return true
}

// Expire drops the entries whose time is over.
func (t Table) Expire(now time.Time) (changed bool) {
	before := len(t)
	maps.DeleteFunc(t, func(_ health.Challenge, e wire.Challenge) bool { return now.Sub(e.At) >= Lifetime })
	return len(t) < before
}

// All returns all entries, in no order.
func (t Table) All() []wire.Challenge { return slices.Collect(maps.Values(t)) }

// Served returns the challenges that are not removed, sorted.
func (t Table) Served() (all []health.Challenge) {
	for c, e := range t {
		if !e.Removed {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b health.Challenge) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Text, b.Text))
	})
	return all
}
