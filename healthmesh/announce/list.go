// Package announce has the lists of names that regions announce. It says how a list changes, keeps the lists on disk, and takes names from external-dns or from a
// file. It does not know which names a zone allows, or how lists travel.
package announce

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// The bounds of a list.
const (
	maxRecords = 100_000        // 10,000 names with both families and their ownership records, and as many that leave
	maxValues  = 6 * maxRecords // keys and addresses
	maxText    = 24 << 20       // bytes, as JSON
	MaxBytes   = 2 << 20        // encoded
	maxHistory = 32             // versions: agents that write at the same time notice it after one or two
)

// TXT is the type of the ownership records of external-dns. A list only stores them.
const TXT = "TXT"

// A Record is one name and type in a list.
type Record struct {
	Name    string   `json:"name"` // lower case, without the final dot
	Type    string   `json:"type"` // A, AAAA, CNAME or TXT
	Targets []string `json:"targets"`
	TTL     int      `json:"ttl,omitempty"` // 0: not set, like Weight and Steer
	Weight  float64  `json:"weight,omitempty"`
	Steer   string   `json:"steer,omitempty"`

	// The source has removed a name if one of these is set.
	Unconfirmed bool  `json:"unconfirmed,omitempty"` // it removed too many at once. The name is served until an operator confirms
	Removed     int64 `json:"removed,omitempty"`     // when, in seconds since 1970. The name is served only as an orphan
}

// IsLive tells if the source of the list still has the record.
func (r *Record) IsLive() bool { return !r.Unconfirmed && r.Removed == 0 }

// Equal tells if two records are the same.
func (r Record) Equal(o Record) bool {
	return r.Name == o.Name && r.Type == o.Type && slices.Equal(r.Targets, o.Targets) && r.TTL == o.TTL && r.Weight == o.Weight && r.Steer == o.Steer &&
		r.Unconfirmed == o.Unconfirmed && r.Removed == o.Removed
}

func compareRecords(a, b Record) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Type, b.Type))
}

// A Version identifies a list of a region. The zero Version is before all others.
//
// The number grows by 1 with each change. It does not come from a clock. So a node that has an old list cannot replace a newer one by writing.
type Version struct {
	Number uint64 `json:"number"`
	Sum    uint64 `json:"sum"` // of the content. It decides between two lists that were written at the same time
}

// After tells if a list with this version replaces one with another.
func (v Version) After(o Version) bool {
	return cmp.Or(cmp.Compare(v.Number, o.Number), cmp.Compare(v.Sum, o.Sum)) > 0
}

// A List has all names that one region announces. It is immutable.
type List struct {
	Version Version   `json:"-"`
	Region  string    `json:"region"`
	By      string    `json:"by"` // the agent that wrote its live records
	Time    time.Time `json:"time"`
	History []uint64  `json:"history"` // the sums of the last lists that this one was made from, the newest last
	Records []Record  `json:"records"` // sorted by name and type

	encoded []byte
	local   bool // this process has written it
}

// IsLocal tells if this process has written the list.
func (l *List) IsLocal() bool { return l.local }

// Lists are the lists of all regions that have one, by region. They are immutable.
type Lists map[string]*List

// Of returns the list of a region. It is empty if the region has none.
func (all Lists) Of(region string) *List {
	if l := all[region]; l != nil {
		return l
	}
	return &List{Region: region}
}

// Live returns the records that the source still has.
func (l *List) Live() []Record {
	return slices.DeleteFunc(slices.Clone(l.Records), func(r Record) bool { return !r.IsLive() })
}

// next returns the list that follows l.
func (l *List) next(records []Record, by string, now time.Time) (*List, error) {
	slices.SortFunc(records, compareRecords)
	next := &List{Region: l.Region, By: by, Time: now.UTC().Truncate(time.Second), Records: records, local: true}
	next.History = append(slices.Clone(l.History[max(len(l.History)+1-maxHistory, 0):]), l.Version.Sum)
	text, err := json.Marshal(next)
	if err != nil {
		return nil, err
	}
	b := bytes.NewBuffer(binary.BigEndian.AppendUint64([]byte{listFormat}, l.Version.Number+1))
	w := gzip.NewWriter(b)
	_, _ = w.Write(text) // a buffer takes everything
	_ = w.Close()
	if isTooLarge(text) || b.Len() > MaxBytes {
		return nil, fmt.Errorf("the list of %s would be too large, with %d records. Announce fewer names, or confirm removed ones with: nearcast accept region %[1]s", l.Region, len(records))
	}
	next.encoded = b.Bytes()
	next.Version = VersionOf(next.encoded)
	return next, nil
}

// An encoded list is listFormat, the number of its version (8 bytes), and the list as JSON, compressed with gzip.
const (
	listFormat = 1
	headBytes  = 1 + 8
)

// Encoded returns the list as it travels, and as it is on disk.
func (l *List) Encoded() []byte { return l.encoded }

// VersionOf returns the version of an encoded list. This is much faster than Decode.
func VersionOf(encoded []byte) Version {
	if len(encoded) < headBytes {
		return Version{}
	}
	return Version{binary.BigEndian.Uint64(encoded[1:]), xxhash.Sum64(encoded)}
}

// Decode reads an encoded list. The list keeps encoded.
func Decode(encoded []byte) (*List, error) {
	l := &List{Version: VersionOf(encoded), encoded: encoded}
	// The highest number grows with the clock. So the thief of a key cannot use the last one.
	if n := l.Version.Number; n == 0 || n > uint64(health.LatestTime().UnixMilli()) || encoded[0] != listFormat || len(encoded) > MaxBytes {
		return nil, fmt.Errorf("not a list that this version can read (%d bytes, number %d)", len(encoded), n)
	}
	r, err := gzip.NewReader(bytes.NewReader(encoded[headBytes:]))
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(r, maxText+1))
	if err != nil {
		return nil, err
	}
	if isTooLarge(text) {
		return nil, fmt.Errorf("a list with more than %d bytes or %d records", maxText, maxRecords)
	}
	if err := json.Unmarshal(text, l); err != nil {
		return nil, err
	}
	if len(l.Records) > maxRecords || len(l.History) > maxHistory || !health.ValidName(l.Region, health.MaxRegionName) || !health.ValidName(l.By, health.MaxName) ||
		!slices.IsSortedFunc(l.Records, compareRecords) {
		return nil, fmt.Errorf("a list of %+.63q that no node writes", l.Region)
	}
	return l, nil
}

// isTooLarge checks the bounds of a list before it is decoded, because short values need much more memory than text.
func isTooLarge(text []byte) bool {
	return len(text) > maxText || bytes.Count(text, []byte("{")) > maxRecords+1 || bytes.Count(text, []byte(",")) > maxValues
}
