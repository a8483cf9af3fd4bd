package announce

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/renameio/v2"

	"github.com/nearcast/nearcast/internal/file"
)

const (
	listSuffix = ".list"
	savePause  = 200 * time.Millisecond // between two writes of the disk, so that a source that changes all the time does not wear it out
	retryPause = 5 * time.Second        // after a write has failed
)

// A Store has the newest list of each region that a node knows. Any number of goroutines may use it.
type Store struct {
	dir, node string
	log       *slog.Logger
	lists     atomic.Pointer[Lists]

	// Each has a token after a list has changed.
	changed, unsaved chan struct{}
	written          chan struct{} // only if this node has changed it

	mu      sync.Mutex       // for changes of lists
	clock   func() time.Time // guarded by mu: the time of the directors; nil until the store is up to date
	current chan struct{}    // closed when clock is set
}

// Open reads the lists in a folder. If dir is "", the store has no disk. node is the name of this node.
func Open(dir, node string, log *slog.Logger) *Store {
	s := &Store{dir: dir, node: node, log: log, changed: make(chan struct{}, 1), unsaved: make(chan struct{}, 1), written: make(chan struct{}, 1), current: make(chan struct{})}
	all := Lists{}
	s.lists.Store(&all)
	if dir == "" {
		return s
	}
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) { // the first start
		return s
	}
	for _, e := range entries {
		region, isList := strings.CutSuffix(e.Name(), listSuffix)
		if !isList {
			continue
		}
		if l, bad := readList(filepath.Join(dir, e.Name())); bad != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", e.Name(), bad))
		} else if l.Region == region {
			all[region] = l
		}
	}
	if err != nil {
		log.Error("saved lists of announced names cannot be read, so this node gets them from other nodes", "folder", dir, "error", err)
	}
	return s
}

func readList(path string) (*List, error) {
	encoded, err := file.Read(path, MaxBytes)
	if err != nil {
		return nil, err
	}
	return Decode(encoded)
}

// Lists returns the newest lists.
func (s *Store) Lists() Lists { return *s.lists.Load() }

// Changed returns a channel that has a token after a list has changed. It is for one reader.
func (s *Store) Changed() <-chan struct{} { return s.changed }

// Written returns a channel that has a token after this node has written a list. It is for one reader.
func (s *Store) Written() <-chan struct{} { return s.written }

// Current returns a channel that is closed when the store is up to date.
func (s *Store) Current() <-chan struct{} { return s.current }

// SetCurrent notes that a director has no newer lists. now is the time of this director. Lists get their times by its clock: with a wrong clock, an agent would make
// orphans that have expired already.
func (s *Store) SetCurrent(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clock == nil {
		close(s.current)
	}
	at := time.Now()
	s.clock = func() time.Time { return now.Add(time.Since(at)) }
}

// Merge takes a list of another node if it is newer. own tells if this node is an agent of the list's region. Such an agent makes a change again that the list undoes.
func (s *Store) Merge(l *List, own bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.Lists().Of(l.Region)
	if !l.Version.After(old.Version) {
		return
	}
	s.put(l)
	now := old.Time // an agent that has just started knows no later time of the directors
	if s.clock != nil {
		now = s.clock()
	}
	if !own || !l.undoes(old, now) {
		return
	}
	if _, err := s.replace(l, old.Live(), now); err != nil {
		s.log.Error("another node has undone a change of the announced names, and this agent cannot repeat the change", "error", err)
	}
}

// undoes tells if l lacks a change that the list before it had, and that is still wanted.
func (l *List) undoes(old *List, now time.Time) bool {
	switch {
	case slices.Contains(l.History, old.Version.Sum):
		return false
	case old.Time.Sub(l.Time) > redoTime: // l comes from a backup, and the region has begun to count again since
		return true
	}
	// An agent that was cut off for long may find many newer versions. Then its source knows better than an old change.
	return old.local && (l.Version.Number-old.Version.Number < maxHistory || now.Sub(old.Time) < redoTime)
}

// redoTime is how far apart the times of two lists must be to tell which one is older. It is needed only if their histories do not tell.
const redoTime = time.Minute

// put puts a list in use. The caller has mu.
func (s *Store) put(l *List) {
	all := maps.Clone(s.Lists())
	all[l.Region] = l
	s.lists.Store(&all)
	poke(s.changed)
	poke(s.unsaved)
}

// ErrNotCurrent says that an agent may have an old list.
var ErrNotCurrent = errors.New("this agent has not reached a director yet, so it does not know which names its region has. Its log says more")

// Announce changes the list of this agent's region. change gets the live records, and returns all that the source wants.
// The result is the number of names whose removal now waits for an operator. The rest of the change is made anyway.
func (s *Store) Announce(region string, change func(live []Record) []Record) (unconfirmed int, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clock == nil {
		return 0, ErrNotCurrent
	}
	base := s.Lists().Of(region)
	return s.replace(base, change(base.Live()), s.clock())
}

// replace writes the list that follows base, unless nothing changes. The caller has mu.
func (s *Store) replace(base *List, wanted []Record, now time.Time) (unconfirmed int, err error) {
	records, unconfirmed := base.replace(wanted, now)
	if slices.EqualFunc(records, base.Records, Record.Equal) {
		return 0, nil
	}
	next, err := base.next(records, s.node, now)
	if err != nil {
		return 0, err
	}
	s.put(next)
	poke(s.written)
	return unconfirmed, nil
}

// Confirm removes names that sources have removed, but that are still served. It is for directors. If region is not "", all removed names of this
// region go, and the unconfirmed names of other regions stay.
func (s *Store) Confirm(names []string, region string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	set := map[string]bool{}
	for _, name := range names {
		set[name] = true
	}
	for _, l := range s.Lists() {
		records := l.confirm(set, region)
		if len(records) == len(l.Records) {
			continue
		}
		next, err := l.next(records, l.By, l.Time) // the live names do not change, so their author and time stay
		if err != nil {
			return err
		}
		s.put(next)
		poke(s.written)
	}
	return nil
}

// Save writes changed lists to the disk until stop is closed. Then it writes the last changes. saved are the lists that the store had after Open.
func (s *Store) Save(saved Lists, stop <-chan struct{}) {
	saved, failing := maps.Clone(saved), false
	for stopped := s.dir == ""; !stopped; {
		select {
		case <-s.unsaved:
		case <-stop:
			stopped = true
		}
		pause := savePause
		if err := s.write(saved); err != nil {
			if !failing {
				s.log.Error("the announced names cannot be saved: see if the disk of the state folder is full", "error", err)
			}
			failing, pause = true, retryPause
			poke(s.unsaved)
		} else if failing {
			failing = false
			s.log.Info("the announced names are saved again")
		}
		select {
		case <-time.After(pause):
		case <-stop:
		}
	}
}

// write writes the lists that differ from the saved ones, and notes them there.
func (s *Store) write(saved Lists) error {
	for region, l := range s.Lists() {
		if saved[region] == l {
			continue
		}
		if err := renameio.WriteFile(filepath.Join(s.dir, region+listSuffix), l.encoded, 0o600); err != nil {
			return err
		}
		saved[region] = l
	}
	return nil
}

// poke puts a token into a channel of capacity 1, unless one is there.
func poke(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
