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

// Orphans returns the orphans, sorted by name. serves tells if a region serves a name: it announces the name, and the zone allows it.
func (all Lists) Orphans(now time.Time, serves func(name string) bool) []Orphan {
	last := map[string]Orphan{}
	for _, region := range slices.Sorted(maps.Keys(all)) {
		for _, r := range all[region].Records {
			if r.Removed != 0 && now.Before(r.expires()) && r.expires().After(last[r.Name].Until) && !serves(r.Name) {
				last[r.Name] = Orphan{r.Name, region, r.expires().UTC()}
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

// confirm returns the records of the list after an operator has confirmed the removal of some names. If region is not "", the unconfirmed names of other regions stay.
// Their older addresses go anyway: otherwise the name would get these as an orphan.
func (l *List) confirm(names map[string]bool, region string) []Record {
	return slices.DeleteFunc(slices.Clone(l.Records), func(r Record) bool {
		return names[r.Name] && (r.Removed != 0 || r.Unconfirmed && (region == "" || region == l.Region))
	})
}
