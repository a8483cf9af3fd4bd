package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/internal/parallel"
	"github.com/nearcast/nearcast/zones"
)

// filesRead has the files from which a configuration was read.
type filesRead struct {
	files []string // including those that could not be read
	seen  string   // stamp of files; "" if one of them changed while they were read
}

// readSince returns a filesRead for files that were read after began.
func readSince(began time.Time, files ...string) filesRead {
	slices.Sort(files)
	r := filesRead{files: slices.Compact(files)}
	if seen, changed := stampSince(r.files, began); !changed {
		r.seen = seen
	}
	return r
}

// stampFiles returns a text that changes when one of the files changes, or when the process may read it, or no longer may.
func stampFiles(files []string) string {
	stamp, _ := stampSince(files, time.Now())
	return stamp
}

// stampSince is stampFiles. It also tells if a file, its owner or its mode may have changed since a time.
func stampSince(files []string, t time.Time) (stamp string, changed bool) {
	lines := make([]string, len(files))
	var newer atomic.Bool
	parallel.Each(len(files), func(i int) {
		var s unix.Stat_t
		f := files[i]
		err := unix.Stat(f, &s)
		if err == nil {
			if time.Unix(s.Ctim.Unix()).After(t.Add(-zones.ClockGrain)) {
				newer.Store(true)
			}
			err = unix.Access(f, unix.R_OK)
		}
		if err != nil {
			lines[i] = fmt.Sprintf("%s: %v\n", f, err)
			return
		}
		if s.Mode&unix.S_IFMT == unix.S_IFDIR { // a copy program can keep the time of a folder, although it adds a file
			entries, _ := os.ReadDir(f) // the reload reports the error
			s.Size = int64(len(entries))
		}
		lines[i] = fmt.Sprintf("%s: %d %d\n", f, s.Size, s.Mtim.Nano())
	})
	return strings.Join(lines, ""), newer.Load()
}

// changedFiles names the files that differ between two stamps.
func changedFiles(before, after string) string {
	var names []string
	same := map[string]bool{}
	for line := range strings.Lines(before) {
		same[line] = true
	}
	for line := range strings.Lines(after) {
		if !same[line] {
			name, _, _ := strings.Cut(line, ": ")
			names = append(names, name)
		}
	}
	return cmp.Or(list(names), "the list of files")
}
