package geo

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"sort"
	"unsafe"
)

// A key is an address as a number: the whole IPv4 address, or the first 64 bits of an IPv6 address. Networks of sites
// are not narrower than that (RFC 4291, section 2.5.4).
type key interface{ uint32 | uint64 }

// keyBits is the length of a key in bits.
func keyBits[K key]() int { return int(unsafe.Sizeof(K(0))) * 8 }

// runs divides one address family into consecutive ranges, each with a value. The first run begins at 0. Neighbours always have different values, so each run is as wide
// as possible.
//
// A city database has 8 million runs, and a director has two of them during a reload. So most runs are packed into five bytes. For queries, see index.
type runs[K key] struct {
	blocks []block[K]
	// The runs after the blocks, which put can still change. Run i ends before starts[i+1].
	starts []K
	values []uint32
}

// A block has blockRuns runs. Each is a number of 40 bits: the value, and then the width of the run as a factor and a power of two. If a run does not fit, the number
// is 0, and the value and the width follow in full.
type block[K key] struct {
	first K
	data  []byte
}

const (
	blockRuns             = 256 // lookup reads at most so many
	valueBits, factorBits = 24, 10
	shortRun, longRun     = 5, 5 + 4 + 8 // bytes
)

// A run is the addresses from first to last.
type run[K key] struct {
	first, last K
	value       uint32
}

// none tells if all addresses have the value 0.
func (r *runs[K]) none() bool { return r.count() == 0 || r.count() == 1 && r.values[0] == 0 }

func (r *runs[K]) count() int { return len(r.blocks)*blockRuns + len(r.starts) }

// put sets the value of all addresses from start on. Calls come with ascending starts, and the first start is 0.
func (r *runs[K]) put(start K, value uint32) {
	n := len(r.starts)
	if n > 0 && r.starts[n-1] == start {
		r.values[n-1] = value // the run that began here is empty
		if n > 1 && r.values[n-2] == value {
			r.starts, r.values = r.starts[:n-1], r.values[:n-1]
		}
		return
	}
	if n > 0 && r.values[n-1] == value {
		return
	}
	r.starts, r.values = append(r.starts, start), append(r.values, value)
	if n == blockRuns+2 {
		r.pack()
	}
}

// pack makes a block of the first runs. Later calls of put change at most the last two.
func (r *runs[K]) pack() {
	var room [blockRuns*longRun + 8]byte
	at := 0
	for i, value := range r.values[:blockRuns] {
		width := uint64(r.starts[i+1] - r.starts[i])
		power := uint64(bits.TrailingZeros64(width))
		if factor := width >> power; factor < 1<<factorBits && value < 1<<valueBits {
			binary.LittleEndian.PutUint64(room[at:], (power<<factorBits|factor)<<valueBits|uint64(value))
			at += shortRun
		} else {
			binary.LittleEndian.PutUint32(room[at+shortRun:], value)
			binary.LittleEndian.PutUint64(room[at+shortRun+4:], width)
			at += longRun
		}
	}
	r.blocks = append(r.blocks, block[K]{r.starts[0], slices.Clone(room[:at])})
	r.starts, r.values = append(r.starts[:0], r.starts[blockRuns:]...), append(r.values[:0], r.values[blockRuns:]...)
}

// A cursor reads runs in ascending order.
type cursor[K key] struct {
	run[K]
	of    *runs[K]
	data  []byte // the rest of a block
	block int    // the next one
	tail  int    // the next position in starts
}

// from returns a cursor before the first run of a block, or before the runs after all blocks.
func (r *runs[K]) from(block int) cursor[K] {
	c := cursor[K]{of: r, block: block}
	if block < len(r.blocks) {
		c.last = r.blocks[block].first - 1
	}
	return c
}

// next moves to the next run. It returns false if there is none.
func (c *cursor[K]) next() bool {
	if len(c.data) == 0 {
		if c.block == len(c.of.blocks) {
			return c.nextUnpacked()
		}
		c.data = c.of.blocks[c.block].data
		c.block++
	}
	value, width, size := unpack(c.data)
	c.first, c.last, c.value, c.data = c.last+1, c.last+K(width), value, c.data[size:]
	return true
}

// unpack reads the first run in the data of a block. size is in bytes.
func unpack(data []byte) (value uint32, width uint64, size int) {
	short := uint64(binary.LittleEndian.Uint32(data)) | uint64(data[4])<<32
	if short == 0 {
		return binary.LittleEndian.Uint32(data[shortRun:]), binary.LittleEndian.Uint64(data[shortRun+4:]), longRun
	}
	return uint32(short) & (1<<valueBits - 1), short >> valueBits & (1<<factorBits - 1) << (short >> (valueBits + factorBits)), shortRun
}

func (c *cursor[K]) nextUnpacked() bool {
	r := c.of
	if c.tail == len(r.starts) {
		return false
	}
	c.run = run[K]{r.starts[c.tail], ^K(0), r.values[c.tail]}
	if c.tail++; c.tail < len(r.starts) {
		c.last = r.starts[c.tail] - 1
	}
	return true
}

// all yields all runs. It is faster than a cursor.
func (r *runs[K]) all(yield func(run[K]) bool) {
	for _, b := range r.blocks {
		for first, data := b.first, b.data; len(data) > 0; {
			value, width, size := unpack(data)
			if !yield(run[K]{first, first + K(width) - 1, value}) {
				return
			}
			first, data = first+K(width), data[size:]
		}
	}
	for c := r.from(len(r.blocks)); c.next() && yield(c.run); {
	}
}

// mapped returns r with each value v replaced by to[v]. It merges neighbours that became equal.
func (r *runs[K]) mapped(to []uint32) *runs[K] {
	out, last := &runs[K]{}, ^uint32(0)
	for run := range r.all {
		if value := to[run.value]; value != last {
			out.put(run.first, value)
			last = value
		}
	}
	return out
}

// lookup returns the value at a, and the length of the widest prefix around a with this value.
func (r *runs[K]) lookup(a K) (value uint32, length int) {
	block := len(r.blocks)
	if block > 0 && a < r.starts[0] {
		block = sort.Search(block, func(i int) bool { return r.blocks[i].first > a }) - 1
	}
	c := r.from(block)
	for c.next() && c.last < a {
	}
	return c.value, widest(a, c.first, c.last)
}

// widest returns the length of the widest prefix around a between first and last. It is one bit longer than the bits that a shares with the nearer of the two addresses
// outside.
func widest[K key](a, first, last K) int {
	if first == 0 && last == ^K(0) {
		return 0
	}
	differ := ^K(0)
	if first > 0 {
		differ = a ^ (first - 1)
	}
	if last < ^K(0) {
		differ = min(differ, a^(last+1))
	}
	return keyBits[K]() - bits.Len64(uint64(differ)) + 1
}

// add sets the value of the addresses from first to last. Calls come in ascending order. Addresses between their ranges
// get the value 0.
func (r *runs[K]) add(first, last K, value uint32) {
	if len(r.starts) == 0 {
		r.put(0, 0)
	}
	r.put(first, value)
	if last+1 != 0 {
		r.put(last+1, 0)
	}
}

// over lays r over under: where r has the value 0, under's value counts.
func (r *runs[K]) over(under *runs[K]) *runs[K] {
	switch {
	case r.none():
		return under
	case under.none():
		return r
	}
	return combine(r, under, func(a, b uint32) uint32 {
		if a == 0 {
			return b
		}
		return a
	})
}

// combine returns runs with the result of value for the values of a and b.
func combine[K key](a, b *runs[K], value func(a, b uint32) uint32) *runs[K] {
	out, x, y := &runs[K]{}, a.from(0), b.from(0)
	x.next()
	y.next()
	for {
		out.put(max(x.first, y.first), value(x.value, y.value))
		end := min(x.last, y.last)
		if end == ^K(0) {
			return out
		}
		if x.last == end {
			x.next()
		}
		if y.last == end {
			y.next()
		}
	}
}

// whole returns r. If it has no run yet, all addresses get the value 0.
func (r *runs[K]) whole() *runs[K] {
	if r.count() == 0 {
		r.put(0, 0)
	}
	return r
}

// size returns the memory that r takes, in bytes.
func (r *runs[K]) size() int {
	n := len(r.starts) * (keyBits[K]()/8 + 4)
	for _, b := range r.blocks {
		n += int(unsafe.Sizeof(b)) + cap(b.data)
	}
	return n
}
