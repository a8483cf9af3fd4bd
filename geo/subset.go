package geo

import "encoding/binary"

// Subset returns the map for some of the sites. keep has their positions, ascending. The result ranks them as Table.Rank would, but it shares the networks of m. So it
// takes much less time and memory. The price is that Merge does not merge its networks.
func (m *Map) Subset(keep []uint16) *Map {
	at := make([]uint16, maxSites) // the new position plus 1, by the old one; 0: left out
	for i, site := range keep {
		at[site] = uint16(i + 1)
	}
	sub := &Map{table: m.table, byPlace: m.byPlace, Whole: &Partition{m.Whole.net4, m.Whole.net6, make([]uint32, len(m.Rankings))}}
	number := map[string]uint32{}
	var key []byte
	var kept []uint16 // how many sites are kept up to each position of a ranking
	for i, r := range m.Rankings {
		kept = kept[:0]
		count := uint16(0)
		for _, site := range r.Order {
			count += min(at[site], 1)
			kept = append(kept, count)
		}
		key = binary.LittleEndian.AppendUint32(key[:0], uint32(r.Rule+1))
		for j, site := range r.Order {
			if at[site] > 0 {
				key = binary.LittleEndian.AppendUint16(binary.LittleEndian.AppendUint16(key, at[site]-1), kept[r.Reach[j]]-1)
			}
		}
		n, ok := number[string(key)]
		if !ok {
			n = uint32(len(sub.Rankings))
			number[string(key)], sub.Rankings = n, append(sub.Rankings, decodeRanking(string(key)))
		}
		sub.Whole.via[i] = n
	}
	return sub
}

// rankingOf returns the position in Rankings for a place of the table.
func (m *Map) rankingOf(place int) uint32 {
	if via := m.Whole.via; via != nil {
		return via[m.byPlace[place]]
	}
	return m.byPlace[place]
}
