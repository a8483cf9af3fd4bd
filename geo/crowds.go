package geo

import (
	"cmp"
	_ "embed"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"sync"
)

// peopleCSV has lines "country,thousands of people", from GeoNames.
//
//go:embed data/people.csv
var peopleCSV string

var people = sync.OnceValue(func() map[string]float64 {
	m := map[string]float64{}
	for line := range strings.Lines(peopleCSV) {
		country, number, _ := strings.Cut(strings.TrimSpace(line), ",")
		n, err := strconv.ParseFloat(number, 64)
		if err != nil {
			panic(fmt.Sprintf("geo: embedded number of people %q", line))
		}
		m[country] = n
	}
	return m
})

// A Crowd is the people at one place.
type Crowd struct {
	Location
	Client netip.Addr // one of their addresses
	People float64    // their part of the world's population, 0 to 1
}

// Crowds returns the world's people by place. The people of a country are spread over its places like its IPv4 addresses. Places without IPv4 addresses have
// no people.
func (t *Table) Crowds() []Crowd {
	all, clients := []Crowd{}, clientsOf(t.net4, len(t.places.spots))
	for place, n := range t.people() {
		if n > 0 {
			all = append(all, Crowd{t.places.location(uint32(place)), clients[place], n})
		}
	}
	return all
}

// Clients returns one client of each place for each of its address families, also of places without people.
func (t *Table) Clients() (all []Crowd) {
	for _, clients := range [][]netip.Addr{clientsOf(t.net4, len(t.places.spots)), clientsOf(t.net6, len(t.places.spots))} {
		for place, client := range clients {
			if client.IsValid() {
				all = append(all, Crowd{Location: t.places.location(uint32(place)), Client: client})
			}
		}
	}
	return all
}

// clientsOf returns an address of each place, from the middle of its longest run. It is not valid if the place has none.
func clientsOf[K key](net *runs[K], places int) []netip.Addr {
	all, longest := make([]netip.Addr, places), make([]K, places)
	for r := range net.all {
		if more := r.last - r.first; more > longest[r.value] || !all[r.value].IsValid() {
			all[r.value], longest[r.value] = address(r.first+more/2+more%2), more
		}
	}
	return all
}

// A Place is a location with its ranking. It may have no people, for example if it has only IPv6 networks, or private ones.
type Place struct {
	Location
	Ranking int     // position in Map.Rankings
	People  float64 // part of the world's people, 0 to 1
}

// Places returns all places of the map's table.
func (m *Map) Places() []Place {
	all := make([]Place, len(m.byPlace))
	for i, n := range m.table.people() {
		all[i] = Place{m.table.places.location(uint32(i)), int(m.rankingOf(i)), n}
	}
	return all
}

// People returns the part of the world's people that each ranking is for, by position in Rankings.
func (m *Map) People() []float64 {
	all := make([]float64, len(m.Rankings))
	for place, n := range m.table.people() {
		all[m.rankingOf(place)] += n
	}
	return all
}

// people returns the part of the world's people at each place, 0 everywhere if the table has no countries.
func (t *Table) people() []float64 {
	at, inCountry, sum := addresses(t.net4, len(t.places.spots)), map[string]float64{}, 0.0
	country := func(place int) string { return t.places.location(uint32(place)).Country }
	for place, n := range at {
		inCountry[country(place)] += n
	}
	for place, n := range at {
		if n > 0 {
			at[place] = people()[country(place)] * n / inCountry[country(place)]
			sum += at[place]
		}
	}
	for place := range at {
		at[place] /= cmp.Or(sum, 1)
	}
	return at
}

// addresses counts the addresses of each place.
func addresses[K key](net *runs[K], places int) []float64 {
	at := make([]float64, places)
	for r := range net.all {
		at[r.value] += float64(r.last-r.first) + 1
	}
	return at
}

// sampleSize is the number of clients in a sample. A part of the people that it gives is less than 1 % wrong.
const sampleSize = 1 << 15

// Sample returns clients that stand for equal parts of the world's people. They are spread over all networks of each place. So they show what another table
// changes, even if it divides the places of this one. Half of the people have IPv6 if their place has it.
func (t *Table) Sample() []Crowd {
	with4, with6 := t.people(), make([]float64, len(t.places.spots))
	for place, n := range addresses(t.net6, len(with6)) {
		if n > 0 {
			with4[place] /= 2
			with6[place] = with4[place]
		}
	}
	all := append(sample(t, t.net4, with4), sample(t, t.net6, with6)...)
	for i := range all {
		all[i].People = 1 / float64(len(all))
	}
	return all
}

// sample returns clients of one address family. people has the part of the people at each place.
func sample[K key](t *Table, net *runs[K], people []float64) (all []Crowd) {
	const step = 1. / sampleSize
	at, next := addresses(net, len(people)), step/2 // people until the next client
	for r := range net.all {
		place, size := r.value, float64(r.last-r.first)
		here := people[place] * (size + 1) / at[place]
		for ; next < here; next += step {
			all = append(all, Crowd{Location: t.places.location(place), Client: address(r.first + K(next/here*size))})
		}
		next -= here
	}
	return all
}

// Only returns a small table that gives these clients the same places as t. Their addresses ascend, as in a sample. The places of other clients are wrong.
func (t *Table) Only(clients []Crowd) *Table {
	g, net4, net6 := newGazetteer(), &runs[uint32]{}, &runs[uint64]{}
	net4.put(0, 0)
	net6.put(0, 0)
	for _, c := range clients {
		l, _ := t.Locate(c.Client)
		if c.Client.Is4() {
			net4.put(key4(c.Client), g.number(l))
		} else {
			net6.put(key6(c.Client), g.number(l))
		}
	}
	out := newTable(g.places, &compiled{net4: net4, net6: net6}, noNetworks())
	out.asn = t.asn
	return out
}
