package geo

import (
	_ "embed"
	"iter"
	"slices"
	"sync"

	"github.com/nearcast/nearcast/geo/compact"
)

// embeddedData is the embedded database.
//
//go:embed data/embedded.gz
var embeddedData []byte

// DataLicense is the notice that must accompany the embedded database and all output from it.
const DataLicense = "Contains IP geolocation data by DB-IP (https://db-ip.com), IP to City Lite, June 2026, CC BY 4.0; " +
	"modified: aggregated to provinces, /24 and /48. Contains data from GeoNames (https://www.geonames.org), CC BY 4.0."

// compileEmbedded compiles the embedded database.
func compileEmbedded(g *gazetteer) (*compiled, error) {
	p, err := compact.Open(embeddedData)
	if err != nil {
		return nil, err
	}
	c := noNetworks()
	c.addCompact(&compact.Data{Built: p.Built, Source: p.Source, Labels: p.Labels}, p.V4.All(), p.V6.All(), g)
	return c, nil
}

// addCompact adds the runs v4 and v6, with the other fields of d.
func (c *compiled) addCompact(d *compact.Data, v4, v6 iter.Seq[compact.Run], g *gazetteer) {
	numbers := make([]uint32, len(d.Labels)+1)
	for i, l := range d.Labels {
		numbers[i+1] = g.number(Location{
			Point: Point{float64(l.Lat) / spotUnits, float64(l.Lon) / spotUnits}, Known: true,
			Country: l.Country, Continent: ContinentOf(l.Country), Subdivision: l.Subdivision,
		})
	}
	var networks4, networks6 int
	var both sync.WaitGroup // a director that restarts waits for this
	both.Go(func() { networks4 = add(c.net4, v4, unit4, numbers) })
	both.Go(func() { networks6 = add(c.net6, v6, unit6, numbers) })
	both.Wait()
	c.source = Source{Name: embeddedName, Type: d.Source, Built: d.Built, Networks: networks4 + networks6, Located: 1}
}

// add adds runs of units of 1<<unit keys. It returns how many of them have a label.
func add[K key](to *runs[K], from iter.Seq[compact.Run], unit int, numbers []uint32) (networks int) {
	end, all := uint64(0), uint64(1)<<(keyBits[K]()-unit)
	for r := range from {
		if r.Start != end {
			to.put(K(end<<unit), 0)
		}
		to.put(K(r.Start<<unit), numbers[r.Label])
		end = r.Start + r.Count
		networks += min(int(r.Label), 1)
	}
	if end != all {
		to.put(K(end<<unit), 0)
	}
	return networks
}

// A unit of the compact form is a /24 or a /48. These are the bits of a key below it.
const (
	unit4 = 8
	unit6 = 16
)

// FromCompact compiles a database of the compact form.
func FromCompact(d *compact.Data) *Table {
	g := newGazetteer()
	c := noNetworks()
	c.addCompact(d, slices.Values(d.V4), slices.Values(d.V6), g)
	return newTable(g.places, c, noNetworks(), c.source)
}
