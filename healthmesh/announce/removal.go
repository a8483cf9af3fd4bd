package announce

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Two rules protect names from a source that goes wrong. Both are written into the list. So all directors decide alike, also those that missed some versions.
const (
	// OrphanTime is how long a name keeps its last addresses after the last region has removed it. Such a name is an orphan.
	OrphanTime = 24 * time.Hour
	// MaxRemoved is the percentage of its names that a region can remove at once, if it has more than fewNames. More need the confirmation of an operator.
	MaxRemoved = 30
	fewNames   = 10
)

// maxClockError is how far the clocks of directors may differ.
const maxClockError = time.Hour

// replace returns the records of the list after its source has changed. wanted are all records of the source. unconfirmed is the number of names that this change
// removes in vain.
func (l *List) replace(wanted []Record, now time.Time) (records []Record, unconfirmed int) {
	had, stays := namesOf(l.Live()), namesOf(wanted)
	removed := 0
	for name := range had {
		if !stays[name] {
			removed++
		}
	}
	if len(had) > fewNames && 100*removed > MaxRemoved*len(had) {
		unconfirmed = removed
	}
	records = slices.Clone(wanted)
	for _, r := range l.Records {
		switch {
		case r.Type == TXT, stays[r.Name], r.Removed != 0 && !now.Before(r.expires()):
			continue
		case r.IsLive() && unconfirmed > 0:
			r.Unconfirmed = true
		case r.IsLive():
			r.Removed = now.Unix()
		}
		records = append(records, r)
	}
	slices.SortFunc(records, compareRecords)
	return records, unconfirmed
}

// expires returns until when a removed record can be served.
func (r *Record) expires() time.Time { return time.Unix(r.Removed, 0).Add(OrphanTime) }

// namesOf returns the names that have addresses or a host name.
func namesOf(records []Record) map[string]bool {
	names := make(map[string]bool, len(records))
	for _, r := range records {
		if r.Type != TXT {
			names[r.Name] = true
		}
	}
	return names
}

// An Orphan is a name that no region announces any more.
type Orphan struct {
	Name   string    `json:"name"`   // without the final dot
	Region string    `json:"region"` // the region that removed it last. The name keeps the addresses of this region
	Until  time.Time `json:"until"`  // when directors stop serving it
}

// Orphans returns the orphans, sorted by name. keeps tells if a removed record can be an orphan: the zone allows it, and no region serves its name.
func (all Lists) Orphans(now time.Time, keeps func(region string, r Record) bool) []Orphan {
	last, ranks := map[string]Orphan{}, map[string]int64{}
	for _, region := range slices.Sorted(maps.Keys(all)) {
		for _, r := range all[region].Records {
			rank := r.Removed
			if rank > now.Add(maxClockError).Unix() {
				rank = 1 // a false time must not win against all true ones
			}
			if rank > ranks[r.Name] && now.Before(r.expires()) && keeps(region, r) {
				last[r.Name], ranks[r.Name] = Orphan{r.Name, region, r.expires().UTC()}, rank
			}
		}
	}
	return slices.SortedFunc(maps.Values(last), func(a, b Orphan) int { return cmp.Compare(a.Name, b.Name) })
}

// Unconfirmed returns the names whose removal waits for an operator, sorted.
func (l *List) Unconfirmed() (names []string) {
	for _, r := range l.Records {
		if r.Unconfirmed {
			names = append(names, r.Name)
		}
	}
	return slices.Compact(names)
}

// confirm returns the records of the list after an operator has confirmed the removal of some names, or of all that a region has removed.
// Older addresses of these names in other regions go, too: otherwise the name would get these as an orphan.
func (l *List) confirm(names map[string]bool, region string) []Record {
	return slices.DeleteFunc(slices.Clone(l.Records), func(r Record) bool {
		return region == l.Region && !r.IsLive() || names[r.Name] && (r.Removed != 0 || r.Unconfirmed && region == "")
	})
}
