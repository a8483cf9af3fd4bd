package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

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
	r.seen = stampFiles(r.files)
	if slices.ContainsFunc(r.files, func(f string) bool { return changedSince(f, began) }) {
		r.seen = ""
	}
	return r
}

// changedSince tells if a file, its owner or its mode may have changed since a time.
func changedSince(file string, t time.Time) bool {
	var s unix.Stat_t
	if unix.Stat(file, &s) != nil {
		return false // it does not exist, or cannot be reached
	}
	return time.Unix(s.Ctim.Unix()).After(t.Add(-zones.ClockGrain))
}

// stampFiles returns a text that changes when one of the files changes, or when the process may read it, or no longer may.
func stampFiles(files []string) string {
	var b strings.Builder
	for _, f := range files {
		info, err := os.Stat(f)
		if err == nil {
			err = unix.Access(f, unix.R_OK)
		}
		if err != nil {
			fmt.Fprintf(&b, "%s: %v\n", f, err)
			continue
		}
		size := info.Size()
		if info.IsDir() { // a copy program can keep the time of a folder, although it adds a file
			entries, _ := os.ReadDir(f) // the reload reports the error
			size = int64(len(entries))
		}
		fmt.Fprintf(&b, "%s: %d %d\n", f, size, info.ModTime().UnixNano())
	}
	return b.String()
}

// changedFiles names the files that differ between two stamps.
func changedFiles(before, after string) string {
	var names []string
	for line := range strings.Lines(after) {
		if !strings.Contains(before, line) {
			name, _, _ := strings.Cut(line, ": ")
			names = append(names, name)
		}
	}
	return cmp.Or(list(names), "the list of files")
}
