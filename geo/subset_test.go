package geo

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

// A subset of a map has the same rankings as a map of these sites alone. Its prefixes are never wider.
func TestSubset(t *testing.T) {
	table, rng := syntheticTable(5000), rand.New(rand.NewPCG(1, 2))
	for range 10 {
		all := Preference{Sites: someSites(rng, 9), By: Criterion(rng.IntN(3)), BandKM: 3000 * rng.Float64()}
		if all.By != GreatCircle {
			all.BandKM = 0
		}
		rule := Rule{Matches: func(l Location) bool { return l.Country < "30" }, Groups: [][]uint16{{4, 1}, {7}}, Only: rng.IntN(2) == 0}
		some, own := all, rule
		some.Sites, own.Groups = nil, nil
		var keep []uint16
		for i, site := range all.Sites {
			if i == 0 || rng.IntN(2) == 0 {
				keep, some.Sites = append(keep, uint16(i)), append(some.Sites, site)
			}
		}
		for _, group := range rule.Groups {
			var kept []uint16
			for _, site := range group {
				if at := slices.Index(keep, site); at >= 0 {
					kept = append(kept, uint16(at))
				}
			}
			own.Groups = append(own.Groups, kept)
		}
		all.Rules, some.Rules = []Rule{rule}, []Rule{own}
		got, want := table.Rank(all).Subset(keep), table.Rank(some)
		class := make([]uint32, len(got.Rankings))
		for i := range class {
			class[i] = rng.Uint32N(3)
		}
		merged := got.Merge(class)
		for range 2000 {
			a := randomAddr(rng)
			i, bits := got.Whole.Lookup(a)
			j, widest := want.Whole.Lookup(a)
			if c, _ := merged.Lookup(a); !reflect.DeepEqual(got.Rankings[i], want.Rankings[j]) || bits < widest || c != class[i] {
				t.Fatalf("sites %v, %v: %+v in /%d, class %d; want %+v in /%d, class %d", keep, a, got.Rankings[i], bits, c, want.Rankings[j], widest, class[i])
			}
		}
	}
}
