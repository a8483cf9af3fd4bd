// Package compact implements the file format of the embedded database. It stores the places of networks in a few
// megabytes, for provinces, /24 and /48.
//
// The file is part of the repository and is read once at start, so it must be small above all. Runs of networks are
// stored as streams of small numbers. Each stream has numbers of one kind, which gzip compresses well, and which are
// decoded in order.
//
// The file has "ncgeo1\n", and then these uvarints, compressed with gzip (RFC 1952; encoding/binary):
//   - built (Unix seconds), length and octets of the source's name
//   - number of labels, and for each: country (2 octets, or a 0 octet for none), length and octets of the
//     subdivision, latitude and longitude in 0.01 degrees (zigzag); the most used label first
//   - number of IPv4 runs, all their lengths in /24, all their labels; they cover the whole address space
//   - number of IPv6 runs, the gaps before them in /48, their lengths in /48, their labels
//
// Label 0 means "nothing known". Label n is entry n of the table.
package compact

import (
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"
)

const magic = "ncgeo1\n"

// The sizes of the address spaces, in the units of runs.
const (
	Units4 = 1 << 24 // of /24
	Units6 = 1 << 48 // of /48
)

// The limits of a file. They limit the memory that a corrupt file can make the reader allocate.
const (
	maxLabels = 1 << 16
	maxRuns   = 1 << 23
	maxText   = 255
	maxRaw    = 64 << 20 // octets unpacked; the file of June 2026 has 16 MiB
)

// Data is a database.
type Data struct {
	Built  time.Time // to the second
	Source string
	Labels []Label
	V4     []Run // ascending, without gaps or overlaps, over the whole space
	V6     []Run // ascending, without overlaps; networks between the runs are unknown
}

// A Label is a place that many networks share.
type Label struct {
	Country     string // two letters, or ""
	Subdivision string
	Lat, Lon    int // in 0.01 degrees
}

// A Run is Count units from Start on with the same label. Label 0 means none, n means Labels[n-1].
type Run struct {
	Start, Count uint64
	Label        uint32
}

// Encode writes d.
func Encode(w io.Writer, d *Data) error {
	if _, err := io.WriteString(w, magic); err != nil {
		return err
	}
	zip, err := gzip.NewWriterLevel(w, gzip.BestCompression)
	if err != nil {
		return err
	}
	e := encoder{w: bufio.NewWriter(zip)}
	e.number(uint64(d.Built.Unix()))
	e.text(d.Source)
	e.number(uint64(len(d.Labels)))
	for _, l := range d.Labels {
		e.label(l)
	}
	e.number(uint64(len(d.V4)))
	e.each(d.V4, func(r Run) uint64 { return r.Count })
	e.each(d.V4, func(r Run) uint64 { return uint64(r.Label) })
	e.number(uint64(len(d.V6)))
	end := uint64(0)
	e.each(d.V6, func(r Run) uint64 {
		gap := r.Start - end
		end = r.Start + r.Count
		return gap
	})
	e.each(d.V6, func(r Run) uint64 { return r.Count })
	e.each(d.V6, func(r Run) uint64 { return uint64(r.Label) })
	return errors.Join(e.err, e.w.Flush(), zip.Close())
}

type encoder struct {
	w   *bufio.Writer
	err error // the first
}

func (e *encoder) write(b []byte) {
	if e.err == nil {
		_, e.err = e.w.Write(b)
	}
}

func (e *encoder) number(n uint64) { e.write(binary.AppendUvarint(nil, n)) }

func (e *encoder) text(s string) {
	if len(s) > maxText && e.err == nil {
		e.err = fmt.Errorf("a text of %d octets, more than %d", len(s), maxText)
	}
	e.number(uint64(len(s)))
	e.write([]byte(s))
}

func (e *encoder) label(l Label) {
	if l.Country == "" {
		e.write([]byte{0})
	} else {
		e.write([]byte(l.Country)[:2])
	}
	e.text(l.Subdivision)
	e.write(binary.AppendVarint(nil, int64(l.Lat)))
	e.write(binary.AppendVarint(nil, int64(l.Lon)))
}

func (e *encoder) each(runs []Run, value func(Run) uint64) {
	for _, r := range runs {
		e.number(value(r))
	}
}

// ErrCorrupt is in every error of Decode that comes from the data.
var ErrCorrupt = errors.New("corrupt database")

// Decode reads the output of Encode.
func Decode(b []byte) (*Data, error) {
	p, err := Open(b)
	if err != nil {
		return nil, err
	}
	d := &Data{Built: p.Built, Source: p.Source, Labels: p.Labels}
	d.V4, d.V6 = slices.AppendSeq(make([]Run, 0, p.V4.n), p.V4.All()), slices.AppendSeq(make([]Run, 0, p.V6.n), p.V6.All())
	return d, nil
}

// Packed is a database whose runs are unpacked one by one. Unpacked, the runs of the embedded database take 100 MB.
type Packed struct {
	Built  time.Time
	Source string
	Labels []Label
	V4, V6 PackedRuns
}

// PackedRuns are the runs of one address family.
type PackedRuns struct {
	n                    int
	gaps, counts, labels column // gaps is empty for IPv4
}

// All returns the runs in ascending order.
func (p PackedRuns) All() iter.Seq[Run] {
	return func(yield func(Run) bool) {
		gaps, counts, labels := p.gaps, p.counts, p.labels
		end, gap, label := uint64(0), uint64(0), uint64(0)
		for len(counts) > 0 {
			if len(gaps) > 0 {
				gap, gaps = gaps.next()
			}
			r := Run{Start: end + gap}
			r.Count, counts = counts.next()
			label, labels = labels.next()
			r.Label = uint32(label)
			end = r.Start + r.Count
			if !yield(r) {
				return
			}
		}
	}
}

// A column has valid numbers.
type column []byte

// next returns the first number and the others.
func (c column) next() (uint64, column) {
	if c[0] < 0x80 { // most are short
		return uint64(c[0]), c[1:]
	}
	return c.long()
}

func (c column) long() (uint64, column) {
	n, size := binary.Uvarint(c)
	return n, c[size:]
}

// Open reads the output of Encode, and checks all of it, also gzip's checksum.
func Open(b []byte) (*Packed, error) {
	zipped, ok := bytes.CutPrefix(b, []byte(magic))
	if !ok {
		return nil, fmt.Errorf("%w: not of this form", ErrCorrupt)
	}
	zip, err := gzip.NewReader(bytes.NewReader(zipped))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	length := binary.LittleEndian.Uint32(b[len(b)-4:]) // at the end of gzip's form; the checksum is not verified yet
	var raw bytes.Buffer
	raw.Grow(min(int(length), 8*len(b)) + bytes.MinRead)
	if _, err := raw.ReadFrom(io.LimitReader(zip, maxRaw+1)); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	d := decoder{b: raw.Bytes()}
	out := d.packed()
	if len(d.b) > 0 {
		d.fail("%d octets after the end, or more than %d in all", len(d.b), maxRaw)
	}
	if d.err != nil {
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, d.err)
	}
	return out, nil
}

type decoder struct {
	b   []byte // what is left
	err error  // the first
}

var errShort = errors.New("it ends early")

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf(format, args...)
	}
}

// number reads a number that is at most most.
func (d *decoder) number(most uint64) uint64 {
	if d.err != nil {
		return 0
	}
	var n uint64
	if len(d.b) > 0 && d.b[0] < 0x80 { // most are short
		n, d.b = uint64(d.b[0]), d.b[1:]
	} else {
		v, size := binary.Uvarint(d.b)
		if size <= 0 {
			d.fail("%w", errShort)
			return 0
		}
		n, d.b = v, d.b[size:]
	}
	if n > most {
		d.fail("%d where at most %d makes sense", n, most)
		return 0
	}
	return n
}

func (d *decoder) text(n uint64) string {
	if d.err != nil || uint64(len(d.b)) < n {
		d.fail("%w", errShort)
		return ""
	}
	s := string(d.b[:n])
	d.b = d.b[n:]
	return s
}

func (d *decoder) packed() *Packed {
	out := &Packed{Built: time.Unix(int64(d.number(1<<40)), 0).UTC()}
	out.Source = d.text(d.number(maxText))
	for range d.number(maxLabels) {
		if d.err != nil {
			return out
		}
		out.Labels = append(out.Labels, d.label())
	}
	out.V4 = d.runs(out, Units4, false)
	out.V6 = d.runs(out, Units6, true)
	return out
}

// runs reads the runs of an address family with so many units. Only with gaps may they leave out some.
func (d *decoder) runs(p *Packed, units uint64, withGaps bool) PackedRuns {
	n := int(d.number(maxRuns))
	r := PackedRuns{n: n}
	if withGaps {
		r.gaps = d.column(n)
	}
	r.counts, r.labels = d.column(n), d.column(n)
	gaps, counts, labels := decoder{b: r.gaps}, decoder{b: r.counts}, decoder{b: r.labels}
	end := uint64(0)
	for range n {
		if withGaps {
			end += gaps.number(units - end)
		}
		count := counts.number(units - end)
		if count == 0 {
			counts.fail("an empty run")
			break
		}
		end += count
		labels.number(uint64(len(p.Labels)))
	}
	d.err = cmp.Or(d.err, gaps.err, counts.err, labels.err)
	if !withGaps && n > 0 && end != units {
		d.fail("IPv4 is covered up to %d of %d", end, units)
	}
	return r
}

// column returns the next n numbers.
func (d *decoder) column(n int) column {
	size := 0
	for ; n > 0 && size < len(d.b); size++ {
		if d.b[size] < 0x80 { // the last octet of a number
			n--
		}
	}
	if n > 0 {
		d.fail("%w", errShort)
	}
	c := d.b[:size]
	d.b = d.b[size:]
	return c
}

func (d *decoder) label() Label {
	var l Label
	if first := d.text(1); first != "\x00" {
		l.Country = first + d.text(1)
	}
	l.Subdivision = d.text(d.number(maxText))
	l.Lat, l.Lon = d.degrees(9000), d.degrees(18000)
	return l
}

func (d *decoder) degrees(most int64) int {
	if d.err != nil {
		return 0
	}
	n, size := binary.Varint(d.b)
	if size <= 0 || n < -most || n > most {
		d.fail("%d hundredths of a degree, or it ends early", n)
		return 0
	}
	d.b = d.b[size:]
	return int(n)
}
