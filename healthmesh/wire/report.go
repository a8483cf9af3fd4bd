package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// The bounds of a report. A full part with the longest names and a signature takes maxReport bytes. The packets of memberlist have 1400 bytes. The rest is
// for headers, the longest label, and encryption.
const (
	endpointsPerPart = health.MaxEndpoints / MaxParts
	MaxParts         = 255                                             // parts of one report
	EndpointBytes    = 8 + 1 + 1 + 2 + 5 + 5 + 2                       // id, state, reason and its detail, since, good, busy
	headBytes        = 1 + 1 + 8 + 8 + 8 + 8 + 1 + 1 + 16 + 4 + 2 + 10 // version, flags, incarnation, ahead, sequence, elapsed, part, parts, capacity and load, suppressed, free, overflow and expected load
	maxBodyBytes     = headBytes + 1 + health.MaxName + 1 + health.MaxRegionName + 2 + endpointsPerPart*EndpointBytes
	MaxReport        = maxBodyBytes + SignatureBytes

	MaxSequence = 1 << 62   // a report each nanosecond for a century. A larger number would leave none for the next reports
	maxElapsed  = 1<<40 - 1 // 34 years in milliseconds
)

// MaxIncarnation returns the largest incarnation that is accepted. An incarnation is a time in milliseconds since 1970, by the clock of its agent.
func MaxIncarnation() uint64 { return uint64(health.LatestTime().UnixMilli()) }

// reportVersion is the first byte of a report; others are refused.
const reportVersion = 3

// The flags of a report.
const (
	flagLeaving = 1 << iota
	flagLoad
	flagStale
	flagFailing
	flagFree
	flagOverflow
	flagAhead
	flagsKnown = flagLeaving | flagLoad | flagStale | flagFailing | flagFree | flagOverflow | flagAhead
)

// A Numbering orders the reports of one agent: the incarnation counts its lives, the sequence the reports of one life.
type Numbering struct{ Incarnation, Sequence uint64 }

func (n Numbering) After(o Numbering) bool {
	return n.Incarnation > o.Incarnation || n.Incarnation == o.Incarnation && n.Sequence > o.Sequence
}

// A Report is one part of what one agent says of its region. All parts of a report have one number and repeat
// all but the endpoints, so that any of them tells that the agent lives.
type Report struct {
	Agent, Region string
	Numbering
	Ahead          uint64 // how far the incarnation is ahead of the agent's clock, in milliseconds: the clock may have been wrong before
	Elapsed        uint64 // of this life, by the agent's monotonic clock, in milliseconds
	Part, Parts    uint8  // Part counts from 0
	Leaving        bool   // the agent's last report of this life
	Capacity, Load float64
	HasLoad        bool
	LoadStale      bool               // Load is the last that could be read
	Free           uint16             // Status.Free
	Overflow       uint16             // Status.Overflow
	Expected       float64            // Status.Expected; only with an Overflow
	Suppressed     uint32             // flips of endpoints that were kept from the state, in this life
	Failing        string             // Status.Failing, only in a part without endpoints: so it fits into a packet
	Endpoints      []ReportedEndpoint // ascending by ID; of the agent's region, and of others that it witnesses
}

// Stamp is when something came to be that is so since a time of the life of the reporter.
func (r *Report) Stamp(since uint64) health.Stamp {
	return health.Stamp(r.Incarnation - r.Ahead + since)
}

// ReportedEndpoint is one endpoint in a report.
type ReportedEndpoint struct {
	ID            health.EndpointID
	State         health.State
	Reason        health.Reason
	Since         uint64 // when it began to work, to fail, or to be unknown, in milliseconds of the agent's life
	Good          uint64 // when the last check that succeeded began, the same way; 0 if none did
	LoadAtFailure uint16 // see Endpoint in the package view
}

// SameState says whether two entries differ at most in when the last check succeeded, which changes all the time.
func (e ReportedEndpoint) SameState(o ReportedEndpoint) bool {
	e.Good = o.Good
	return e == o
}

// SplitReport makes the report of a status: as many parts as its endpoints need, at least one. Endpoints past
// maxEndpoints are left out; the caller has refused them before. born is when the life began that r has the number of.
func SplitReport(r Report, s health.Status, born time.Time) []Report {
	all := make([]ReportedEndpoint, 0, len(s.Endpoints))
	for id, e := range s.Endpoints {
		elapsed := func(at time.Time) uint64 { return uint64(min(max(at.Sub(born).Milliseconds(), 0), int64(r.Elapsed))) }
		all = append(all, ReportedEndpoint{ID: id, State: e.State, Reason: e.Reason.OrOther(), Since: elapsed(e.At), Good: elapsed(e.Good), LoadAtFailure: e.LoadAtFailure})
	}
	slices.SortFunc(all, func(a, b ReportedEndpoint) int {
		if a.ID < b.ID {
			return -1
		}
		return 1
	})
	all = all[:min(len(all), health.MaxEndpoints)]
	r.Capacity, r.HasLoad, r.LoadStale, r.Suppressed = health.Amount(s.Capacity), s.HasLoad, s.HasLoad && s.LoadStale, s.Suppressed
	if s.HasLoad {
		r.Load, r.Free = health.BoundLoad(health.Amount(s.Load), r.Capacity), s.Free
	}
	if r.Overflow = s.Overflow; r.Overflow > 0 {
		r.Expected = health.BoundLoad(health.Amount(s.Expected), r.Capacity)
	}
	chunks := slices.Collect(slices.Chunk(all, endpointsPerPart))
	failing := health.ValidText(s.Failing, health.MaxFailing) && len(chunks) < MaxParts
	if failing || len(chunks) == 0 {
		chunks = append(chunks, nil)
	}
	parts := make([]Report, len(chunks))
	for i, c := range chunks {
		parts[i] = r
		parts[i].Part, parts[i].Parts, parts[i].Endpoints = uint8(i), uint8(len(chunks)), c
	}
	if failing {
		parts[len(parts)-1].Failing = s.Failing
	}
	return parts
}

// Encode appends the report to b: all fields of fixed width, big-endian, so that a report has exactly one form.
func (r Report) Encode(b []byte) []byte {
	var flags byte
	if r.Leaving {
		flags |= flagLeaving
	}
	if r.HasLoad {
		flags |= flagLoad
	}
	if r.LoadStale {
		flags |= flagStale
	}
	if r.Failing != "" {
		flags |= flagFailing
	}
	if r.Free > 0 {
		flags |= flagFree
	}
	if r.Overflow > 0 {
		flags |= flagOverflow
	}
	if r.Ahead > 0 {
		flags |= flagAhead
	}
	b = append(b, reportVersion, flags)
	b = binary.BigEndian.AppendUint64(b, r.Incarnation)
	if r.Ahead > 0 {
		b = binary.BigEndian.AppendUint64(b, r.Ahead)
	}
	b = binary.BigEndian.AppendUint64(b, r.Sequence)
	b = binary.BigEndian.AppendUint64(b, r.Elapsed)
	b = append(b, r.Part, r.Parts)
	b = binary.BigEndian.AppendUint64(b, math.Float64bits(r.Capacity))
	b = binary.BigEndian.AppendUint64(b, math.Float64bits(r.Load))
	b = binary.BigEndian.AppendUint32(b, r.Suppressed)
	if r.Free > 0 {
		b = binary.BigEndian.AppendUint16(b, r.Free)
	}
	if r.Overflow > 0 {
		b = binary.BigEndian.AppendUint16(b, r.Overflow)
		b = binary.BigEndian.AppendUint64(b, math.Float64bits(r.Expected))
	}
	b = append(append(b, byte(len(r.Agent))), r.Agent...)
	b = append(append(b, byte(len(r.Region))), r.Region...)
	if r.Failing != "" {
		b = append(append(b, byte(len(r.Failing))), r.Failing...)
	}
	b = binary.BigEndian.AppendUint16(b, uint16(len(r.Endpoints)))
	for _, e := range r.Endpoints {
		b = binary.BigEndian.AppendUint64(b, uint64(e.ID))
		b = append(b, byte(e.State), byte(e.Reason.Code))
		b = binary.BigEndian.AppendUint16(b, e.Reason.Detail)
		b = appendUint40(b, e.Since)
		b = appendUint40(b, e.Good)
		b = binary.BigEndian.AppendUint16(b, e.LoadAtFailure)
	}
	return b
}

func appendUint40(b []byte, n uint64) []byte {
	return binary.BigEndian.AppendUint32(append(b, byte(n>>32)), uint32(n))
}

// DecodeReport reads a report, and returns what of b is signed and the signature, which is empty or of signatureBytes. It accepts
// what encode writes and nothing else: decode and encode are each other's inverse.
func DecodeReport(b []byte) (r Report, body, signature []byte, err error) {
	if len(b) > MaxReport {
		return Report{}, nil, nil, fmt.Errorf("report of %d bytes, at most %d are accepted", len(b), MaxReport)
	}
	d := Decoder{Rest: b}
	if v := d.Uint8(); v != reportVersion {
		return Report{}, nil, nil, fmt.Errorf("report of version %d, only %d is known", v, reportVersion)
	}
	flags := d.Uint8()
	r.Leaving, r.HasLoad, r.LoadStale = flags&flagLeaving != 0, flags&flagLoad != 0, flags&flagStale != 0
	r.Incarnation = d.Uint64()
	if flags&flagAhead != 0 {
		r.Ahead = d.Uint64()
	}
	r.Sequence, r.Elapsed = d.Uint64(), d.Uint64()
	r.Part, r.Parts = d.Uint8(), d.Uint8()
	r.Capacity, r.Load, r.Suppressed = d.amount(), d.amount(), d.uint32()
	if flags&flagFree != 0 {
		r.Free = d.uint16()
	}
	if flags&flagOverflow != 0 {
		r.Overflow, r.Expected = d.uint16(), d.amount()
	}
	r.Agent, r.Region = d.Name(health.MaxName), d.Name(health.MaxRegionName)
	if flags&flagFailing != 0 {
		r.Failing = d.text(health.MaxFailing, health.ValidText)
	}
	n := int(d.uint16())
	rest := len(d.Rest) - n*EndpointBytes
	if d.Err == nil && (n > endpointsPerPart || rest != 0 && rest != SignatureBytes) {
		return Report{}, nil, nil, fmt.Errorf("report of %d endpoints in %d bytes", n, len(d.Rest))
	}
	if d.Err != nil {
		return Report{}, nil, nil, d.Err
	}
	if n > 0 {
		r.Endpoints = make([]ReportedEndpoint, 0, n)
	}
	for i := range n {
		e := ReportedEndpoint{health.EndpointID(d.Uint64()), health.State(d.Uint8()), health.Reason{Code: health.ReasonCode(d.Uint8()), Detail: d.uint16()}, d.uint40(), d.uint40(), d.uint16()}
		if e.State > health.Unreachable || !e.Reason.Valid() || max(e.Since, e.Good) > r.Elapsed || i > 0 && e.ID <= r.Endpoints[i-1].ID {
			return Report{}, nil, nil, fmt.Errorf("report with endpoint %x in state %d for reason %v since %d ms", e.ID, e.State, e.Reason, e.Since)
		}
		r.Endpoints = append(r.Endpoints, e)
	}
	body, signature = b[:len(b)-rest], b[len(b)-rest:]
	switch {
	case flags&^flagsKnown != 0 || !r.HasLoad && (r.Load != 0 || r.LoadStale || r.Free != 0),
		(flags&flagFree != 0) != (r.Free != 0) || (flags&flagOverflow != 0) != (r.Overflow != 0) || (flags&flagAhead != 0) != (r.Ahead != 0):
		return Report{}, nil, nil, fmt.Errorf("report with flags %#x and load %v", flags, r.Load)
	case r.Failing != "" && len(r.Endpoints) > 0:
		return Report{}, nil, nil, fmt.Errorf("report with failing backends and %d endpoints in one part", len(r.Endpoints))
	case r.Parts > MaxParts || r.Part >= r.Parts:
		return Report{}, nil, nil, fmt.Errorf("part %d of %d of a report", r.Part, r.Parts)
	case r.Ahead > r.Incarnation || r.Incarnation > MaxIncarnation() || r.Sequence > MaxSequence || r.Elapsed > maxElapsed:
		return Report{}, nil, nil, fmt.Errorf("report numbered (%d, %d), %d ms old", r.Incarnation, r.Sequence, r.Elapsed)
	}
	return r, body, signature, nil
}

var errShort = errors.New("message ends early")

// Decoder reads fields off the front of b; after the first error it reads zeros.
type Decoder struct {
	Rest []byte
	Err  error
}

func (d *Decoder) Bytes(n int) []byte {
	if d.Err != nil || len(d.Rest) < n {
		if d.Err == nil {
			d.Err = errShort
		}
		return make([]byte, min(n, 8))
	}
	field := d.Rest[:n]
	d.Rest = d.Rest[n:]
	return field
}

func (d *Decoder) Uint8() uint8   { return d.Bytes(1)[0] }
func (d *Decoder) uint16() uint16 { return binary.BigEndian.Uint16(d.Bytes(2)) }
func (d *Decoder) uint32() uint32 { return binary.BigEndian.Uint32(d.Bytes(4)) }
func (d *Decoder) uint40() uint64 { return uint64(d.Uint8())<<32 | uint64(d.uint32()) }
func (d *Decoder) Uint64() uint64 { return binary.BigEndian.Uint64(d.Bytes(8)) }

// amount reads a number that is finite and not negative; a negative zero would have two forms.
func (d *Decoder) amount() float64 {
	f := math.Float64frombits(d.Uint64())
	if d.Err == nil && (math.IsNaN(f) || math.IsInf(f, 0) || math.Signbit(f)) {
		d.Err = fmt.Errorf("amount %v, only finite ones from 0 are accepted", f)
		return 0
	}
	return f
}

// Name reads a length and as many bytes of printable ASCII, without spaces.
func (d *Decoder) Name(longest int) string { return d.text(longest, health.ValidName) }

func (d *Decoder) text(longest int, valid func(s string, longest int) bool) string {
	n := int(d.Uint8())
	s := string(d.Bytes(n))
	if d.Err == nil && !valid(s, longest) {
		d.Err = fmt.Errorf("text %q, 1 to %d printable characters are accepted", s, longest)
	}
	return s
}
