package announce

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

var noon = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// agentStore returns the store of an agent whose directors have the time now.
func agentStore(name string, now time.Time) *Store {
	s := Open("", name, slog.New(slog.DiscardHandler))
	s.SetCurrent(now)
	return s
}

// names returns a record for each number in a range.
func names(from, to int) (all []Record) {
	for i := from; i < to; i++ {
		all = append(all, Record{Name: fmt.Sprintf("n%03d", i), Type: "A", Targets: []string{"192.0.2.1"}})
	}
	return all
}

func announce(t testing.TB, s *Store, region string, records []Record) (unconfirmed int) {
	t.Helper()
	unconfirmed, err := s.Announce(region, func([]Record) []Record { return records })
	if err != nil {
		t.Fatal(err)
	}
	return unconfirmed
}

// send gives a store the list of another one, as the mesh does.
func send(t *testing.T, from, to *Store, region string) {
	t.Helper()
	l, err := Decode(from.Lists()[region].Encoded())
	if err != nil {
		t.Fatal(err)
	}
	to.Merge(l, to.node != "d")
}

func TestLargeRemovalsWait(t *testing.T) {
	for _, c := range []struct{ had, from, to, unconfirmed int }{
		{10, 0, 0, 0}, {11, 0, 0, 11}, {11, 3, 11, 0}, {11, 4, 11, 4}, {100, 30, 100, 0}, {100, 31, 100, 31},
		{100, 40, 900, 40}, // new names do not make up for them
	} {
		s := agentStore("a", noon)
		announce(t, s, "eu", names(0, c.had))
		if got := announce(t, s, "eu", names(c.from, c.to)); got != c.unconfirmed {
			t.Errorf("%+v: %d", c, got)
		}
		announce(t, s, "eu", names(c.from, c.to+1))
		if l := s.Lists()["eu"]; len(l.Unconfirmed()) != max(c.unconfirmed-max(1-c.to, 0), 0) || len(l.Live()) != c.to+1-c.from {
			t.Errorf("%+v: after the next change, %d names wait, and %d are live", c, len(l.Unconfirmed()), len(l.Live()))
		}
	}
}

func TestOrphans(t *testing.T) {
	us, eu, director := agentStore("a", noon), agentStore("b", noon.Add(time.Hour)), agentStore("d", noon)
	for region, s := range map[string]*Store{"us": us, "eu": eu} {
		announce(t, s, region, names(0, 2))
		announce(t, s, region, nil)
		send(t, s, director, region)
	}
	orphans := func(after time.Duration) string {
		return fmt.Sprint(director.Lists().Orphans(noon.Add(after), func(_ string, r Record) bool { return r.Name != "n001" }))
	}
	if got := orphans(OrphanTime + time.Minute); got != "[{n000 eu 2030-01-02 13:00:00 +0000 UTC}]" {
		t.Errorf("the region that removed it last must keep it for a day: %s", got)
	}
	if got := orphans(OrphanTime + time.Hour); got != "[]" {
		t.Errorf("after a day: %s", got)
	}
	if err := director.Confirm([]string{"n000"}, "eu"); err != nil || orphans(0) != "[]" {
		t.Errorf("after the confirmation: %s %v", orphans(0), err)
	}
	later := agentStore("a", noon.Add(OrphanTime))
	send(t, us, later, "us")
	if announce(t, later, "us", names(5, 6)); len(later.Lists()["us"].Records) != 1 {
		t.Errorf("expired records stay: %v", later.Lists()["us"].Records)
	}
}

// An agent that writes on an old list loses. It then makes its change again, so the rules for removals apply.
func TestOldListsLose(t *testing.T) {
	a, b := agentStore("a", noon), agentStore("b", noon.Add(time.Hour))
	announce(t, a, "eu", names(0, 10))
	announce(t, a, "eu", names(0, 20))
	announce(t, b, "eu", names(20, 21))
	send(t, b, a, "eu")
	if l := a.Lists()["eu"]; l.By != "a" {
		t.Fatalf("the old list won: %+v", l)
	}
	send(t, a, b, "eu")
	send(t, b, a, "eu")
	send(t, a, b, "eu")
	if l := a.Lists()["eu"]; l.Version != b.Lists()["eu"].Version || l.Version.Number != 3 || len(l.Live()) != 1 || len(l.Unconfirmed()) != 20 {
		t.Errorf("%+v", l)
	}
	if _, err := Open("", "c", slog.Default()).Announce("eu", nil); err != ErrNotCurrent {
		t.Errorf("before it reached a director: %v", err)
	}
}

// All nodes have lost their disks, and the region has begun to count again. Then a director comes back from a backup.
func TestAListFromABackupLoses(t *testing.T) {
	backup, a, b := agentStore("a", noon), agentStore("a", noon.Add(time.Hour)), agentStore("b", noon.Add(time.Hour))
	for i := range 5 {
		announce(t, backup, "eu", names(0, i+1))
	}
	announce(t, a, "eu", names(7, 8))
	for _, s := range []*Store{b, Open("", "just-started", slog.New(slog.DiscardHandler))} {
		send(t, a, s, "eu")
		send(t, backup, s, "eu")
		if l := s.Lists()["eu"]; l.Version.Number != 6 || !slices.EqualFunc(l.Live(), names(7, 8), Record.Equal) {
			t.Errorf("%s: %+v", s.node, l)
		}
	}
}

func TestARegionConfirmsAllThatItRemoved(t *testing.T) {
	a, director := agentStore("a", noon), agentStore("d", noon)
	announce(t, a, "eu", names(0, 3))
	announce(t, a, "eu", names(0, 1))
	send(t, a, director, "eu")
	if err := director.Confirm(nil, "eu"); err != nil || len(director.Lists()["eu"].Records) != 1 || director.Lists()["eu"].By != "a" {
		t.Errorf("%v %+v", err, director.Lists()["eu"])
	}
}

func TestATimeInTheFutureWinsNoOrphan(t *testing.T) {
	director := agentStore("d", noon)
	for region, now := range map[string]time.Time{"us": noon, "eu": noon.AddDate(1, 0, 0)} {
		s := agentStore("a", now)
		announce(t, s, region, names(0, 1))
		announce(t, s, region, nil)
		send(t, s, director, region)
	}
	if got := director.Lists().Orphans(noon, func(string, Record) bool { return true }); len(got) != 1 || got[0].Region != "us" {
		t.Error(got)
	}
}

// An agent that was stopped for long has an old file.
func TestAnOldFileWaitsForATouch(t *testing.T) {
	a, b, log, path := agentStore("a", noon), agentStore("b", noon), new(testhelp.Log), filepath.Join(t.TempDir(), "names.yaml")
	announce(t, a, "eu", names(0, 3))
	send(t, a, b, "eu")
	if err := os.WriteFile(path, []byte("[{name: old, addresses: [192.0.2.1]}]"), 0o600); err != nil {
		t.Fatal(err)
	}
	source := &Source{Store: b, Region: "eu", Log: log.Logger(), Admit: func(r []Record) ([]Record, []string) { return r, nil }}
	for _, c := range []struct {
		modified time.Duration
		names    int
	}{{-time.Hour, 3}, {-time.Hour, 3}, {time.Hour, 1}} {
		if err := errors.Join(os.Chtimes(path, noon, noon.Add(c.modified)), source.AnnounceFile(path)); err != nil || len(b.Lists()["eu"].Live()) != c.names || log.Count("run touch on it") != 1 {
			t.Errorf("%+v: %v %+v\n%s", c, err, b.Lists()["eu"], log)
		}
	}
}

// A reload can allow other names of an old file. The file is still old.
func TestAnOldFileWaitsAfterAReload(t *testing.T) {
	a, b, path := agentStore("a", noon), agentStore("b", noon), filepath.Join(t.TempDir(), "names.yaml")
	announce(t, a, "eu", names(0, 3))
	send(t, a, b, "eu")
	text := "[{name: old, addresses: [192.0.2.1]}, {name: older, addresses: [192.0.2.1]}]"
	if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, noon, noon.Add(-time.Hour))); err != nil {
		t.Fatal(err)
	}
	source := &Source{Store: b, Region: "eu", Log: new(testhelp.Log).Logger()}
	for allowed := range 3 {
		source.Admit = func(r []Record) ([]Record, []string) { return r[:allowed], nil }
		if err := source.AnnounceFile(path); err != nil || b.Lists()["eu"].By != "a" {
			t.Fatalf("%d names allowed: %v %+v", allowed, err, b.Lists()["eu"])
		}
	}
}

func TestDisk(t *testing.T) {
	dir, log := t.TempDir(), new(testhelp.Log)
	s, stop := Open(dir, "a", log.Logger()), make(chan struct{})
	s.SetCurrent(noon)
	Open(filepath.Join(dir, "not made yet"), "a", log.Logger())
	if log.Count("cannot be read") != 0 {
		t.Errorf("at the first start:\n%s", log)
	}
	var saving sync.WaitGroup
	saving.Go(func() { s.Save(Lists{}, stop) })
	announce(t, s, "us", names(0, 1))
	announce(t, s, "eu", names(0, 3))
	close(stop)
	saving.Wait()
	path := filepath.Join(dir, "us.list")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text[len(text)/2]++
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := Open(dir, "a", log.Logger()).Lists(); len(got) != 1 || got["eu"].Version != s.Lists()["eu"].Version || log.Count("us.list") != 1 {
		t.Errorf("%v\n%s", got, log)
	}
}

func TestFile(t *testing.T) {
	for text, want := range map[string]string{
		"[]": "",
		`[{"name": "A.b.", "addresses": ["::1", "192.0.2.1"], "ttl": 5}, {name: c, cname: d}]`: "a.b A, a.b AAAA, c CNAME",
		"":                                    "the file is empty",
		"# later\n":                           "the file is empty",
		"\n- {name: a, address: [192.0.2.1]}": "line 2: an unknown key",
		"- {name: a}":                         "entry 1",
		"- {name: a, cname: b}\n- {name: A., cname: b}": "second time",
		"[]\n---\n[]": "second part",
	} {
		records, err := parseFile([]byte(text))
		slices.SortFunc(records, compareRecords)
		var got []string
		for _, r := range records {
			got = append(got, r.Name+" "+r.Type)
		}
		if err == nil && strings.Join(got, ", ") != want || err != nil && (want == "" || !strings.Contains(err.Error(), want)) {
			t.Errorf("%q: %q %v, want %q", text, got, err, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	s := agentStore("a", noon)
	announce(f, s, "eu", names(0, 3))
	f.Add(s.Lists()["eu"].Encoded())
	f.Fuzz(func(t *testing.T, encoded []byte) {
		l, err := Decode(encoded)
		if err != nil {
			return
		}
		s := agentStore("b", noon)
		s.Merge(l, true)
		if announce(t, s, l.Region, names(7, 9)); !s.Lists()[l.Region].Version.After(l.Version) {
			t.Error("the list cannot be replaced")
		}
	})
}
