package geo

import (
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// someRuns returns a random partition. Its bounds lie close together, so that it has neighbours and short runs.
func someRuns[K key](t *rapid.T, values uint32) *runs[K] {
	bound := rapid.Custom(func(t *rapid.T) K {
		top := K(rapid.SampledFrom([]uint64{0, 0x20, 0x2001, 0x3fff, 0x7f, 0xff, 0xffff}).Draw(t, "top"))
		return top<<(keyBits[K]()-16) + K(rapid.Uint64Range(0, 300).Draw(t, "low"))
	})
	r := &runs[K]{}
	r.put(0, rapid.Uint32Range(0, values-1).Draw(t, "first"))
	starts := rapid.SliceOfN(bound, 0, 60).Draw(t, "starts")
	slices.Sort(starts)
	for _, s := range starts {
		r.put(s, rapid.Uint32Range(0, values-1).Draw(t, "value"))
	}
	return r
}

// at returns the expected result of lookup. It goes through all runs.
func (r *runs[K]) at(a K) uint32 {
	v := r.values[0]
	for i, s := range r.starts {
		if s <= a {
			v = r.values[i]
		}
	}
	return v
}

// probes returns the addresses around every bound of the partitions.
func probes[K key](rs ...*runs[K]) []K {
	all := []K{0, ^K(0)}
	for _, r := range rs {
		for _, s := range r.starts {
			all = append(all, s-1, s, s+1)
		}
	}
	return all
}

func testRuns[K key](t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		r := someRuns[K](t, 3)
		for i := range r.starts[1:] {
			if r.starts[i] >= r.starts[i+1] || r.values[i] == r.values[i+1] {
				t.Fatalf("runs %d and %d are not ascending and different: %v", i, i+1, r)
			}
		}
		under := someRuns[K](t, 3)
		over := r.over(under)
		to := []uint32{5, 6, 5}
		mapped := newIndex(r).mapped(to)
		for _, a := range probes(r, under) {
			want := r.at(a)
			if want == 0 {
				want = under.at(a)
			}
			if got, _ := over.lookup(a); got != want {
				t.Fatalf("over at %x: %d, want %d", a, got, want)
			}
			if got, _ := mapped.lookup(a); got != to[r.at(a)] {
				t.Fatalf("mapped at %x: %d, want %d", a, got, to[r.at(a)])
			}
			checkWidest(t, r, a)
		}
	})
}

// checkWidest checks that the prefix has only one value, and that the prefix that is one bit shorter has several.
func checkWidest[K key](t *rapid.T, r *runs[K], a K) {
	v, bits := r.lookup(a)
	if fast, length := newIndex(r).lookup(a); fast != v || length != bits {
		t.Fatalf("at %x: %d and %d bits, but the index has %d and %d bits", a, v, bits, fast, length)
	}
	if v != r.at(a) {
		t.Fatalf("at %x: %d, want %d", a, v, r.at(a))
	}
	uniform := func(bits int) bool {
		host := ^K(0)
		if bits > 0 {
			host = K(1)<<(keyBits[K]()-bits) - 1
		}
		first, last := a&^host, a|host
		for _, p := range append(probes(r), first, last) {
			if p >= first && p <= last && r.at(p) != v {
				return false
			}
		}
		return true
	}
	if !uniform(bits) || bits > 0 && uniform(bits-1) {
		t.Fatalf("at %x: prefix of %d bits is not the widest of one value: %v", a, bits, r)
	}
}

func TestRuns4(t *testing.T) { testRuns[uint32](t) }
func TestRuns6(t *testing.T) { testRuns[uint64](t) }

// Packed runs, and their index, have the same values as a plain list. Some runs are too wide for five bytes, and some are replaced.
func testManyRuns[K key](t *testing.T) {
	const n = 1 << 16
	rng, r := rand.New(rand.NewPCG(1, 1)), &runs[K]{}
	var want []run[K]
	for i := range uint32(n) {
		next := run[K]{K(i) << (keyBits[K]() - 16), ^K(0), i + rng.Uint32N(2)<<31}
		if i > 0 {
			next.first |= K(rng.Uint64()) >> 16 &^ (1<<rng.IntN(keyBits[K]()-15) - 1)
			for range rng.IntN(3) {
				r.put(next.first, want[i-1].value+rng.Uint32N(2))
			}
			want[i-1].last = next.first - 1
		}
		r.put(next.first, next.value)
		want = append(want, next)
	}
	if got := slices.Collect(r.all); !slices.Equal(got, want) || r.count() != n || len(r.blocks) < n/blockRuns-2 {
		t.Fatalf("%d runs in %d blocks differ from the %d that were put", len(got), len(r.blocks), n)
	}
	fast := newIndex(r)
	if cells := len(fast.cells) - 1; cells < n/runsPerCell {
		t.Fatalf("index of %d cells", cells)
	}
	for _, run := range want {
		for _, a := range []K{run.first, run.first + (run.last-run.first)/2, run.last} {
			value, bits := r.lookup(a)
			if same, length := fast.lookup(a); value != run.value || same != value || length != bits {
				t.Fatalf("at %x: %d/%d, and %d/%d in the index; want %d", a, value, bits, same, length, run.value)
			}
		}
	}
}

func TestManyRuns4(t *testing.T) { testManyRuns[uint32](t) }
func TestManyRuns6(t *testing.T) { testManyRuns[uint64](t) }

func TestLookupDoesNotAllocate(t *testing.T) {
	table := syntheticTable(5000)
	m := table.Rank(Preference{Sites: someSites(rand.New(rand.NewPCG(1, 1)), 8), BandKM: 250})
	p := m.Merge(make([]uint32, len(m.Rankings)))
	a4, a6 := netip.MustParseAddr("9.9.9.9"), netip.MustParseAddr("2620:fe::9")
	if n := testing.AllocsPerRun(1000, func() {
		p.Lookup(a4)
		p.Lookup(a6)
		table.Locate(a4)
		NewClient(a6, 56)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
