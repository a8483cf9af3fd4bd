package geo

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"sync"

	"github.com/nearcast/nearcast/internal/parallel"
)

// maxSites is the most sites in one ranking. No operator has as many regions, and the number fits into the 16 bits of a
// Ranking.
const maxSites = 1024

// A Ranking is an order of sites that many places may share.
type Ranking struct {
	// Order has the sites' positions, nearest first.
	Order []uint16
	// Reach[i] is the last position j >= i in Order whose site is at most the band farther away than Order[i]. If
	// Order[i] is the first site of a group, the group is Order[i..Reach[i]].
	Reach []uint16
	// Rule is the position of the rule that decided, -1 if none did.
	Rule int
}

// A Preference says how sites are ranked for a location. Rules come first, and then the distance.
type Preference struct {
	Sites  []Site // at most 1024
	By     Criterion
	BandKM float64 // sites that are at most this much farther away than the first of a group share its clients
	Rules  []Rule  // the first rule that matches the location counts
	// Anchors make the rankings coarse, so that there are few of them: each location counts as if it were at the nearest anchor. Mostly nil.
	Anchors []Point
}

// A Criterion is what the sites are ranked by. Sites with the same distance keep their order.
type Criterion uint8

const (
	// GreatCircle is the great-circle distance minus the site's bias. If an override names a site, this site comes first and alone, and the others
	// follow by their distance from it. If the location has no position, all sites are equally far.
	GreatCircle Criterion = iota
	Position              // the position in Preference.Sites, so that each site is a group of its own
	None                  // all sites are equally far
)

// A Rule names the sites that come first for some locations.
type Rule struct {
	Matches func(Location) bool
	Groups  [][]uint16 // positions in Preference.Sites, the best group first; no site twice
	Only    bool       // no other sites follow
}

// Rank compiles a ranking of the sites for each place.
func (t *Table) Rank(p Preference) *Map {
	if len(p.Sites) > maxSites {
		panic("geo: more sites than a ranking holds")
	}
	m := &Map{table: t, byPlace: make([]uint32, len(t.places.spots))}
	workers := parallel.Cores()
	parts := make([]distinctRankings, workers)
	var wg sync.WaitGroup
	for w := range workers {
		wg.Go(func() {
			lo, hi := len(m.byPlace)*w/workers, len(m.byPlace)*(w+1)/workers
			parts[w].rank(&t.places, newRanker(&p), lo, m.byPlace[lo:hi])
		})
	}
	wg.Wait()
	m.join(parts)
	return newMap(t, m.Rankings, m.byPlace)
}

// join numbers the rankings of all parts. It follows the order of the places, so the numbers do not depend on how the
// work was split.
func (m *Map) join(parts []distinctRankings) {
	number := map[string]uint32{}
	at := 0
	for _, p := range parts {
		to := make([]uint32, len(p.keys))
		for i, k := range p.keys {
			n, ok := number[k]
			if !ok {
				n = uint32(len(m.Rankings))
				number[k], m.Rankings = n, append(m.Rankings, decodeRanking(k))
			}
			to[i] = n
		}
		for range p.places {
			m.byPlace[at] = to[m.byPlace[at]]
			at++
		}
	}
}

// distinctRankings has the different rankings of some of the places, encoded, in order of appearance.
type distinctRankings struct {
	keys   []string
	places int
}

func (p *distinctRankings) rank(all *places, r *ranker, first int, out []uint32) {
	number := map[string]uint32{}
	p.places = len(out)
	for i := range out {
		key := r.rank(all.location(uint32(first + i)))
		n, ok := number[string(key)]
		if !ok {
			n = uint32(len(p.keys))
			k := string(key)
			number[k], p.keys = n, append(p.keys, k)
		}
		out[i] = n
	}
}

// Rank returns the ranking for one location, as Table.Rank does for all.
func (p *Preference) Rank(l Location) Ranking { return decodeRanking(string(newRanker(p).rank(l))) }

// Rule returns the position of the rule for a location, -1 if none matches.
func (p *Preference) Rule(l Location) int {
	return slices.IndexFunc(p.Rules, func(r Rule) bool { return r.Matches(l) })
}

// Distances returns the great-circle distance to each site in km, NaN if the location has no position.
func (p *Preference) Distances(l Location) []float64 {
	km := make([]float64, len(p.Sites))
	for i := range km {
		km[i] = math.NaN()
		if l.Known {
			km[i] = distance(unit(l.Point), unit(p.Sites[i].Point))
		}
	}
	return km
}

// A ranker computes rankings for one location after the other.
type ranker struct {
	*Preference
	at      []vector
	anchors []vector
	km      []float64 // by site
	order   []uint16  // all sites, the nearest first
	key     []byte
}

func newRanker(p *Preference) *ranker {
	r := &ranker{Preference: p, at: make([]vector, len(p.Sites)), km: make([]float64, len(p.Sites)), order: make([]uint16, len(p.Sites))}
	for i, s := range p.Sites {
		r.at[i] = unit(s.Point)
	}
	for _, a := range p.Anchors {
		r.anchors = append(r.anchors, unit(a))
	}
	return r
}

// rank returns the encoded ranking for l. It is valid until the next call.
func (r *ranker) rank(l Location) []byte {
	r.measure(l)
	for i := range r.order {
		r.order[i] = uint16(i)
	}
	slices.SortFunc(r.order, func(a, b uint16) int {
		return cmp.Or(cmp.Compare(r.km[a], r.km[b]), cmp.Compare(a, b))
	})
	i := r.Rule(l)
	r.key = binary.LittleEndian.AppendUint32(r.key[:0], uint32(i+1))
	rest := r.order
	if i >= 0 {
		rule := &r.Rules[i]
		for _, group := range rule.Groups {
			last := r.encoded() + len(group) - 1
			for _, site := range group {
				r.encode(site, last)
			}
		}
		if rule.Only {
			return r.key
		}
		rest = slices.DeleteFunc(rest, func(site uint16) bool {
			return slices.ContainsFunc(rule.Groups, func(g []uint16) bool { return slices.Contains(g, site) })
		})
	}
	first, reach := r.encoded(), 0
	for i, site := range rest {
		for reach = max(reach, i); reach+1 < len(rest) && r.km[rest[reach+1]] <= r.km[site]+r.BandKM; reach++ {
		}
		r.encode(site, first+reach)
	}
	return r.key
}

// measure sets the distance of each site.
func (r *ranker) measure(l Location) {
	from := unit(l.Point)
	if len(r.anchors) > 0 {
		from = slices.MinFunc(r.anchors, func(a, b vector) int { return cmp.Compare(distance(from, a), distance(from, b)) })
	}
	for i, s := range r.Sites {
		switch {
		case r.By == Position:
			r.km[i] = float64(i)
		case r.By == None || !l.Known:
			r.km[i] = 0
		case l.Region != "" && s.Name == l.Region:
			r.km[i] = math.Inf(-1)
		default:
			r.km[i] = distance(from, r.at[i]) - s.BiasKM
		}
	}
}

// siteBytes is the size of one site in an encoded ranking, and of the rule before the first site.
const siteBytes = 4

// encoded returns the number of sites in the key.
func (r *ranker) encoded() int { return len(r.key)/siteBytes - 1 }

// encode adds a site with its reach.
func (r *ranker) encode(site uint16, reach int) {
	r.key = binary.LittleEndian.AppendUint16(r.key, site)
	r.key = binary.LittleEndian.AppendUint16(r.key, uint16(reach))
}

func decodeRanking(key string) Ranking {
	rule, sites := binary.LittleEndian.Uint32([]byte(key)), []byte(key[siteBytes:])
	n := len(sites) / siteBytes
	both := make([]uint16, 2*n)
	r := Ranking{Order: both[:n:n], Reach: both[n:], Rule: int(rule) - 1}
	for i := range n {
		r.Order[i] = binary.LittleEndian.Uint16(sites[siteBytes*i:])
		r.Reach[i] = binary.LittleEndian.Uint16(sites[siteBytes*i+2:])
	}
	return r
}

// earthKM is the mean radius of the Earth (IUGG).
const earthKM = 6371.0088

// A vector is a point on the unit sphere.
type vector [3]float64

func unit(p Point) vector {
	lat, lon := p.Lat*math.Pi/180, p.Lon*math.Pi/180
	around := math.Cos(lat)
	return vector{around * math.Cos(lon), around * math.Sin(lon), math.Sin(lat)}
}

// distance returns the great-circle distance in km. It computes it from the chord between the two points.
func distance(a, b vector) float64 {
	x, y, z := a[0]-b[0], a[1]-b[1], a[2]-b[2]
	half := math.Sqrt(x*x+y*y+z*z) / 2
	return 2 * earthKM * arcSine(min(half, 1))
}

// arcSine is math.Asin for 0 to 1, but faster. A distance is less than a metre wrong (Abramowitz and Stegun, formula 4.4.46).
func arcSine(x float64) float64 {
	const a0, a1, a2, a3, a4, a5, a6, a7 = 1.5707963050, -0.2145988016, 0.0889789874, -0.0501743046, 0.0308918810, -0.0170881256, 0.0066700901, -0.0012624911
	return a0 - math.Sqrt(1-x)*(a0+x*(a1+x*(a2+x*(a3+x*(a4+x*(a5+x*(a6+x*a7)))))))
}
