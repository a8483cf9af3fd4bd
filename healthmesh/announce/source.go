package announce

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// maxProblems is how many problems the log has for one change of a source.
const maxProblems = 20

// A Source writes the list of an agent's region. It gets the names from external-dns, or from a file.
type Source struct {
	Store  *Store
	Region string
	Log    *slog.Logger
	// Admit returns the parts of the records that the zones allow, and a text for each problem. If there are too many names, earlier records win.
	Admit func([]Record) (admitted []Record, problems []string)
	// Domains returns the names at and below which the region may announce, without final dots.
	Domains func() []string

	mu     sync.Mutex
	logged map[string]bool // guarded by mu: the problems of the last admit

	// AnnounceFile owns these.
	file     []Record  // what the file said last
	modified time.Time // of the file; zero before it was read
	isOld    bool      // another agent has newer names, so the file waits until it changes
}

// admit returns the allowed parts of some records, sorted, and logs new problems. The names that are announced already come first: a new name must not push them out.
func (s *Source) admit(records []Record, live []Record) (admitted []Record, problems []string) {
	announced := namesOf(live)
	var old, added []Record
	for _, r := range slices.SortedStableFunc(slices.Values(records), compareRecords) {
		if announced[r.Name] {
			old = append(old, r)
		} else {
			added = append(added, r)
		}
	}
	admitted, problems = s.Admit(append(old, added...))
	slices.SortStableFunc(admitted, compareRecords)
	return admitted, problems
}

// logProblems logs the problems that the source did not have the last time.
func (s *Source) logProblems(problems []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	logged, fresh := make(map[string]bool, len(problems)), 0
	for _, p := range problems {
		if !s.logged[p] && !logged[p] {
			if fresh++; fresh <= maxProblems {
				s.Log.Warn("a name was dropped or changed, because the zone does not allow all of it", "problem", p)
			}
		}
		logged[p] = true
	}
	if s.logged = logged; fresh > maxProblems {
		s.Log.Warn("more names were dropped or changed", "number", fresh-maxProblems)
	}
}

// write changes the list, and logs the result.
func (s *Source) write(change func(live []Record) []Record) error {
	before := s.Store.Lists().Of(s.Region)
	unconfirmed, err := s.Store.Announce(s.Region, change)
	if err != nil {
		return err
	}
	if after := s.Store.Lists().Of(s.Region); after.Version != before.Version {
		s.Log.Info("the region announces a new list", "version", after.Version.Number, "names", len(namesOf(after.Live())), "names_before", len(namesOf(before.Live())))
	}
	if unconfirmed > 0 {
		return fmt.Errorf("%d names are still served, because they are more than %d %% of the names of %s. All other changes are in use. "+
			"If the removal is a mistake, repair external-dns or the file. Otherwise run: nearcast accept region %[3]s",
			unconfirmed, MaxRemoved, s.Region)
	}
	return nil
}
