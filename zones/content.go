package zones

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A Content is the content of a zone file when it was read, with its problems. It is immutable. All sets that are made
// from it share its records.
type Content struct {
	records  []record
	files    []string // the zone file and the files that it includes, even if they could not be read
	stamps   []stamp  // by position in files, if all could be read
	problems []flaw
	missing  bool            // the file does not exist
	given    bool            // from a transfer, not from a file
	damaged  bool            // the copy does not match its seal
	private  map[string]bool // files whose text errors must not quote
	sum      []byte          // SHA-256 of all files; nil for a transferred text
	verified *atomic.Bool    // its signatures were found valid: see checkSigned
}

// A flaw is one problem in a zone file.
type flaw struct {
	file            string // relative to the zone file's folder
	line            int    // 0 for the file as a whole
	found, accepted string
}

// A stamp tells one version of a file from another.
type stamp struct {
	size int64
	time time.Time
	new  bool // the file was so new that the next version may get the same time
}

// ClockGrain is how far a new file's time may lie behind the clock.
const ClockGrain = 20 * time.Millisecond

func stampOf(info fs.FileInfo) stamp {
	return stamp{info.Size(), info.ModTime(), time.Since(info.ModTime()) < ClockGrain}
}

// ReadContent reads the zone file at path. origin is the zone's name, absolute and in lower case.
func ReadContent(path, origin string) *Content {
	c := &Content{}
	c.read(origin, func(r *zoneReader) { c.missing = errors.Is(r.readFile(path, origin), fs.ErrNotExist) })
	return c
}

// ParseContent reads the text of a zone that was transferred.
func ParseContent(text, origin string) *Content {
	c := &Content{given: true}
	c.read(origin, func(r *zoneReader) {
		_ = r.file(text, scope{origin: origin}) // errTooMuch has been reported
	})
	return c
}

// scratches have room for the longest record.
var scratches = sync.Pool{New: func() any { return new([1 << 16]byte) }}

func (c *Content) read(origin string, read func(*zoneReader)) {
	scratch := scratches.Get().(*[1 << 16]byte)
	defer scratches.Put(scratch)
	r := &zoneReader{scratch: scratch[:]}
	r.problem = func(file string, line int, found, accepted string) {
		c.problems = append(c.problems, flaw{file, line, found, accepted})
	}
	read(r)
	c.verified = new(atomic.Bool)
	c.records, c.files, c.stamps, c.damaged, c.private = slices.Clone(r.records), r.files, r.stamps, r.damaged, r.private
	if r.sum != nil {
		c.sum = r.sum.Sum(nil)
	}
}

// Sum returns the SHA-256 of the zone file with all files that it includes. Two directors with the same files have the same sum.
func (c *Content) Sum() []byte { return c.sum }

// At returns the content of a transferred text after it has been written to the file at path.
func (c *Content) At(path string) *Content {
	at := *c
	at.given, at.files, at.stamps = false, []string{path}, []stamp{{new: true}}
	if info, err := os.Stat(path); err == nil {
		at.stamps[0] = stamp{size: info.Size(), time: info.ModTime()} // no other process writes this file
	}
	return &at
}

// Files returns the zone file and the files that it includes, even if they could not be read.
func (c *Content) Files() []string { return c.files }

// IsGood tells if the file was read without problems. It does not check the meaning of the records.
func (c *Content) IsGood() bool { return c.err() == nil }

// IsMissing tells if the file did not exist.
func (c *Content) IsMissing() bool { return c.missing }

// written returns the time of the zone file when it was read. For a transferred text that is not written yet, it
// returns the current time.
func (c *Content) written() time.Time {
	if c.given {
		return time.Now()
	}
	return c.stamps[0].time
}

// Changed tells if the file may have changed since it was read.
func (c *Content) Changed() bool {
	if !c.IsGood() {
		return true
	}
	for i, f := range c.files {
		info, err := os.Stat(f)
		if s := c.stamps[i]; err != nil || s.new || s.size != info.Size() || !s.time.Equal(info.ModTime()) {
			return true
		}
	}
	return false
}

// err returns the problems of the file, nil if there are none.
func (c *Content) err() (err error) {
	if c.damaged {
		err = errDamaged
	}
	for _, p := range c.problems {
		err = errors.Join(err, fmt.Errorf("line %d: %s", p.line, p.found))
	}
	return err
}

// A copy begins with a seal, a checksum of its text. So a truncated or changed copy is never served. A file without a
// seal comes from an operator.
const sealStart = "; a copy made by nearcast; SHA-256 of the lines below: "

var errDamaged = errors.New("it was damaged or changed after nearcast wrote it; to serve it anyway, remove its first line")

// Seal returns the text of a zone with its seal, as it is written to the file of the copy.
func Seal(text string) string { return sealStart + digest(text) + "\n" + text }

func isDamaged(text string) bool {
	rest, sealed := strings.CutPrefix(text, sealStart)
	sum, below, _ := strings.Cut(rest, "\n")
	return sealed && sum != digest(below)
}

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}
