package geo

import (
	"encoding/binary"
	"net/netip"
	"slices"
)

// A lists value says which lists of networks contain a location: two bytes for each, in ascending order.
type lists string

// with returns s with list i, which is not below any in s.
func (s lists) with(i int) lists {
	if s.has(i) {
		return s
	}
	return lists(binary.BigEndian.AppendUint16([]byte(s), uint16(i)))
}

func (s lists) has(i int) bool {
	for ; s != ""; s = s[2:] {
		if int(s[0])<<8|int(s[1]) == i {
			return true
		}
	}
	return false
}

// InList tells if the location is in list i of those that Table.WithLists got.
func (l Location) InList(i int) bool { return l.lists.has(i) }

// A List is some networks: the named ones, and all networks of some autonomous systems.
type List struct {
	Networks []netip.Prefix
	ASNs     []uint32
}

// WithLists returns the table with lists of networks, at most 65,536. Its locations know which lists they are in. IPv6 networks count up to their first
// 64 bits.
func (t *Table) WithLists(all []List) *Table {
	sets, in4, in6 := []lists{""}, flattened[uint32](nil), flattened[uint64](nil)
	number := map[lists]uint32{"": 0}
	for i, l := range all {
		add := func(set uint32) uint32 {
			with := sets[set].with(i)
			n, ok := number[with]
			if !ok {
				n = uint32(len(sets))
				number[with], sets = n, append(sets, with)
			}
			return n
		}
		net4, net6 := spansOf(l.Networks)
		named := func(set, in uint32) uint32 {
			if in == 0 {
				return set
			}
			return add(set)
		}
		in4, in6 = combine(in4, flattened(net4), named), combine(in6, flattened(net6), named)
		if len(l.ASNs) > 0 && t.asn != nil {
			ofSystem := func(set, asn uint32) uint32 {
				if !slices.Contains(l.ASNs, asn) {
					return set
				}
				return add(set)
			}
			in4, in6 = combine(in4, t.asn.net4, ofSystem), combine(in6, t.asn.net6, ofSystem)
		}
	}
	out := *t
	out.places = places{spots: slices.Clone(t.places.spots), areas: slices.Clone(t.places.areas)}
	spotNo, areaNo := map[[2]uint32]uint32{}, map[area]uint32{}
	place := func(place, set uint32) uint32 {
		if set == 0 {
			return place
		}
		n, ok := spotNo[[2]uint32{place, set}]
		if !ok {
			n = uint32(len(out.places.spots))
			spotNo[[2]uint32{place, set}] = n
			out.places.spots = append(out.places.spots, out.places.listed(place, sets[set], areaNo))
		}
		return n
	}
	out.net4, out.net6 = combine(t.net4, in4, place), combine(t.net6, in6, place)
	return &out
}

// listed returns a copy of a place that is in lists. areaNo has the numbers of the areas that it added.
func (p *places) listed(place uint32, in lists, areaNo map[area]uint32) spot {
	s := p.spots[place]
	a := p.areas[s.area]
	a.lists = in
	no, ok := areaNo[a]
	if !ok {
		no = uint32(len(p.areas))
		areaNo[a], p.areas = no, append(p.areas, a)
	}
	s.area = no
	return s
}

// spansOf returns the ranges of networks, each with the value 1.
func spansOf(networks []netip.Prefix) (net4 []span[uint32], net6 []span[uint64]) {
	for _, n := range networks {
		if n.Addr().Is4() {
			first, last := range4(n)
			net4 = append(net4, span[uint32]{first, last, 1})
		} else {
			first, last := range6(n)
			net6 = append(net6, span[uint64]{first, last, 1})
		}
	}
	return net4, net6
}
