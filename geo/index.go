package geo

import "math/bits"

// An index has runs in the form that queries need. Run i begins at starts[i], ends before starts[i+1], and has values[i].
type index[K key] struct {
	starts []K
	values []uint32
	cells  []uint32 // cells[i] is the run that contains the address base + i<<shift
	base   K
	shift  uint
}

func newIndex[K key](from *runs[K]) *index[K] {
	r := &index[K]{starts: make([]K, 0, from.count()), values: make([]uint32, 0, from.count())}
	for run := range from.all {
		r.starts, r.values = append(r.starts, run.first), append(r.values, run.value)
	}
	return r.finish()
}

// same returns an index in which all addresses have one value.
func same[K key](value uint32) *index[K] {
	return (&index[K]{starts: []K{0}, values: []uint32{value}}).finish()
}

// mapped returns r with each value v replaced by to[v]. Marks of fences stay. It merges neighbours that became equal.
func (r *index[K]) mapped(to []uint32) *index[K] {
	last, n := ^uint32(0), 0     // no value has all bits
	for _, v := range r.values { // count first, because the result is kept and should have no unused room
		c := to[v&^markFence] | v&markFence
		if c != last {
			n++
		}
		last = c
	}
	// This loop has no branch that the processor could guess wrongly. Each run is written, and stays only if its value is new.
	starts, values := make([]K, n+1), make([]uint32, n+1)
	last, n = ^uint32(0), 0
	for i, v := range r.values {
		c := to[v&^markFence] | v&markFence
		starts[n], values[n] = r.starts[i], c
		if c != last {
			n++
		}
		last = c
	}
	return (&index[K]{starts: starts[:n], values: values[:n]}).finish()
}

// Indices cover all of IPv4, and the global unicast addresses of IPv6, 2000::/3 (RFC 4291, section 2.4). Other
// addresses are found by binary search only.
const (
	indexBase6  = 0x2000 << 48
	indexSpan6  = 61 // bits
	indexSpan4  = 32
	indexBits4  = 18 // at most: 1 MiB
	indexBits6  = 20 // at most: 4 MiB
	runsPerCell = 4  // an index with fewer runs per cell gains nothing
)

// finish makes the cells. Small partitions get few, because a director keeps one partition for each distinct
// choice.
func (r *index[K]) finish() *index[K] {
	base, span, most := K(0), indexSpan4, indexBits4
	if keyBits[K]() == 64 {
		b := uint64(indexBase6)
		base, span, most = K(b), indexSpan6, indexBits6
	}
	n := min(most, bits.Len(uint(len(r.starts)/runsPerCell)))
	r.base, r.shift = base, uint(span-n)
	r.cells = make([]uint32, 1<<n+1)
	at := 0
	for i := range r.cells {
		cell := base + K(i)<<r.shift
		if i == len(r.cells)-1 { // after the span, and maybe after the address space: use its last address
			cell--
		}
		for at+1 < len(r.starts) && r.starts[at+1] <= cell {
			at++
		}
		r.cells[i] = uint32(at)
	}
	return r
}

// lookup returns the value at a, and the length of the widest prefix around a with this value.
func (r *index[K]) lookup(a K) (value uint32, length int) {
	starts := r.starts
	lo, hi := uint32(0), uint32(len(starts)-1)
	if i := uint64(a-r.base) >> (r.shift & 63); i < uint64(len(r.cells)-1) {
		lo, hi = r.cells[i], r.cells[i+1]
	}
	for lo < hi { // the run that contains a is in lo..hi
		mid := (lo + hi + 1) >> 1
		if starts[mid] <= a {
			lo = mid
		} else {
			hi = mid - 1
		}
	}
	last := ^K(0)
	if int(lo)+1 < len(starts) {
		last = starts[lo+1] - 1
	}
	return r.values[lo], widest(a, starts[lo], last)
}

// size returns the memory that r takes, in bytes.
func (r *index[K]) size() int {
	return len(r.starts)*keyBits[K]()/8 + 4*len(r.values) + 4*len(r.cells)
}
