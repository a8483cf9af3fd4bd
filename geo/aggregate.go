package geo

import (
	"cmp"
	"math"
	"slices"

	"github.com/nearcast/nearcast/geo/compact"
)

// maxLabelText is the most octets of a subdivision's name in the compact form. Longer texts are not names.
const maxLabelText = 255

// Compact aggregates the table for the embedded database. A label is a country and subdivision, at the mean position of
// its addresses. Each /24 and /48 gets the label that most of its addresses have. The date comes from the first source.
func (t *Table) Compact() *compact.Data {
	a := aggregator{table: t, labelOf: make([]uint32, len(t.places.spots)), numbers: map[area]uint32{}, means: make([]mean, 1)}
	a.label()
	d := &compact.Data{V4: aggregate(t.net4, a.labelOf, unit4), V6: aggregate(t.net6, a.labelOf, unit6)}
	a.positions()
	d.V6 = slices.DeleteFunc(d.V6, func(r compact.Run) bool { return r.Label == 0 })
	a.sortLabels(d)
	if s := t.sources; len(s) > 0 {
		d.Built = s[0].Built
	}
	return d
}

// An aggregator groups a table's places into labels.
type aggregator struct {
	table   *Table
	labelOf []uint32 // by place; 0: unknown
	numbers map[area]uint32
	areas   []area // by label, minus one
	means   []mean // by label
}

// label assigns a label to every place.
func (a *aggregator) label() {
	for i := range a.table.places.spots {
		l := a.table.places.location(uint32(i))
		if !l.Known || l.Region != "" {
			continue
		}
		key := area{country: l.Country, subdivision: l.Subdivision}
		if len(key.country) != 2 {
			key.country = ""
		}
		if len(key.subdivision) > maxLabelText {
			key.subdivision = ""
		}
		n, ok := a.numbers[key]
		if !ok {
			a.areas = append(a.areas, key)
			n = uint32(len(a.areas))
			a.numbers[key], a.means = n, append(a.means, mean{})
		}
		a.labelOf[i] = n
	}
}

// positions computes the mean position of every label from its IPv4 addresses, which show better than IPv6 networks
// where people are. It uses IPv6 networks only for labels without IPv4 addresses.
func (a *aggregator) positions() {
	addWeights(a, a.table.net4, 1)
	addWeights(a, a.table.net6, 1e-30)
}

func addWeights[K key](a *aggregator, r *runs[K], weight float64) {
	for run := range r.all {
		if n := a.labelOf[run.value]; n > 0 {
			a.means[n].add(a.table.places.location(run.value).Point, weight*(float64(run.last-run.first)+1))
		}
	}
}

// sortLabels numbers the labels by the number of their runs, the most used first. So most numbers in the file are
// short.
func (a *aggregator) sortLabels(d *compact.Data) {
	used := make([]int, len(a.areas)+1)
	for _, runs := range [][]compact.Run{d.V4, d.V6} {
		for _, r := range runs {
			used[r.Label]++
		}
	}
	var order []uint32
	for n := 1; n < len(used); n++ {
		if used[n] > 0 {
			order = append(order, uint32(n))
		}
	}
	slices.SortFunc(order, func(x, y uint32) int {
		ax, ay := a.areas[x-1], a.areas[y-1]
		return cmp.Or(cmp.Compare(used[y], used[x]), cmp.Compare(ax.country, ay.country), cmp.Compare(ax.subdivision, ay.subdivision))
	})
	to := make([]uint32, len(used))
	for i, n := range order {
		to[n] = uint32(i + 1)
		p := a.means[n].point()
		d.Labels = append(d.Labels, compact.Label{
			Country: a.areas[n-1].country, Subdivision: a.areas[n-1].subdivision,
			Lat: int(math.Round(p.Lat * spotUnits)), Lon: int(math.Round(p.Lon * spotUnits)),
		})
	}
	for _, runs := range [][]compact.Run{d.V4, d.V6} {
		for i := range runs {
			runs[i].Label = to[runs[i].Label]
		}
	}
}

// aggregate rounds runs to units of 1<<unit keys. If a unit has several labels, it gets the one that most of its keys
// have. If two labels have the same number of keys, the first one counts.
func aggregate[K key](r *runs[K], labelOf []uint32, unit int) []compact.Run {
	var out []compact.Run
	put := func(start, count uint64, label uint32) {
		if n := len(out); n > 0 && out[n-1].Label == label && out[n-1].Start+out[n-1].Count == start {
			out[n-1].Count += count
		} else if count > 0 {
			out = append(out, compact.Run{Start: start, Count: count, Label: label})
		}
	}
	var votes []vote
	whole := K(1) << unit
	for run := range r.all {
		first, last, label := run.first, run.last, labelOf[run.value]
		if inUnit := first & (whole - 1); inUnit != 0 { // complete the unit that other runs began
			n := min(uint64(whole-inUnit), uint64(last-first)+1)
			votes = cast(votes, label, n)
			if uint64(inUnit)+n < uint64(whole) {
				continue
			}
			put(uint64(first>>unit), 1, winner(votes))
			votes = votes[:0]
			if first|(whole-1) == last {
				continue
			}
			first = first | (whole - 1) + 1
		}
		if first == 0 && last == ^K(0) { // the number of all keys does not fit into a K
			put(0, uint64(last>>unit)+1, label)
			break
		}
		units := (uint64(last-first) + 1) >> unit
		put(uint64(first>>unit), units, label)
		if rest := uint64(last-first) + 1 - units<<unit; rest > 0 {
			votes = cast(votes, label, rest)
		}
	}
	return out
}

// A vote is the number of keys in a unit with the same label.
type vote struct {
	label uint32
	keys  uint64
}

func cast(votes []vote, label uint32, keys uint64) []vote {
	for i := range votes {
		if votes[i].label == label {
			votes[i].keys += keys
			return votes
		}
	}
	return append(votes, vote{label, keys})
}

func winner(votes []vote) uint32 {
	best := vote{}
	for _, v := range votes {
		if v.keys > best.keys {
			best = v
		}
	}
	return best.label
}
