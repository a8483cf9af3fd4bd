// Package geo finds the place of a client. It owns the databases and the operator's overrides. It maps a network to its
// place, to a ranking of sites, and to the widest prefix with the same result. It knows nothing of DNS, health or
// services.
//
// The database is large and seldom changes. Sites are few and seldom change. Health changes often. So the work has
// three steps:
//   - Table, once per database: network -> location.
//   - Map, once per set of sites: location -> ranking.
//   - Partition, once per change of health: network -> class. This takes one pass, which merges neighbours that
//     became equal.
//
// So a Partition is small, and the bounds of a run give the ECS scope.
package geo

import (
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"
)

// Config says where the places of networks come from.
type Config struct {
	// One or more .mmdb files: MaxMind City or Country, DB-IP, or IPinfo. The first file that knows a network decides.
	// Optional, default: the embedded database.
	Database []string `mapstructure:"database"`
	// A .mmdb file with the AS number of each network, of MaxMind, DB-IP or IPinfo. Only rules with asns need it. Optional.
	ASN string `mapstructure:"asn"`
	// A CSV file with lines "network,region" or "network,latitude,longitude". Its lines override the position in the databases. A network keeps its country, so
	// rules with countries still match. If networks overlap, the smallest one decides. To set the region of a private network, such as 10.1.2.0/24, add a line for it. nearcast uses a private client subnet only if this file or a rule lists it. Otherwise, it uses the address of
	// the resolver. Optional.
	Overrides string `mapstructure:"overrides"`
	// The text of Overrides, if this file is not on disk.
	OverridesText *string `mapstructure:"-" json:"-"`
	// A percentage, 1 to 100. Before a director uses new databases or overrides, it compares them with the old ones. If more than this percentage of the world's people would get
	// another region for at least one service, it keeps the old ones. Then "nearcast status" says who would move. To use the new ones, run "nearcast accept geo". 100 is no limit. Optional, default 20.
	MaxMoved int `mapstructure:"max_moved"`
}

// Reporter takes one problem: key path, value, and what is accepted.
type Reporter = func(key string, value any, accepted string)

// A Point is a position in degrees: latitude -90 to 90, longitude -180 to 180.
type Point struct{ Lat, Lon float64 }

// A Location is what the databases and overrides tell about a network. The zero Location is "unknown".
type Location struct {
	Point
	Known       bool   // Point is valid
	Country     string // ISO 3166-1 alpha-2, "" if unknown
	Continent   string // AF AN AS EU NA OC SA, "" if unknown
	Subdivision string // as the database writes it, "" if unknown
	Region      string // the region an override names, "" if none
	lists       lists  // see InList
}

// A Source is one file that a table was made from.
type Source struct {
	Name     string    `json:"name"`     // path, or "embedded"
	Type     string    `json:"type"`     // as the database names it
	Built    time.Time `json:"built"`    // the database's date
	Networks int       `json:"networks"` // networks of IPv4 and IPv6 that have a record
	Located  float64   `json:"located"`  // share of networks with a position, 0 to 1
}

// A Site is a region for distance calculations.
type Site struct {
	Name string
	Point
	BiasKM float64 // subtracted from every distance to it
}

// A Table maps each network of the whole address space to its location. It is immutable.
type Table struct {
	sources []Source
	places  places
	net4    *runs[uint32]
	net6    *runs[uint64]
	asn     *compiled // AS numbers; nil if there is no database of them
	fences  fences
	sum     []byte // of the overrides file
}

// newTable makes a table from places and the networks that refer to them. networks already includes the overrides.
func newTable(p places, networks, overrides *compiled, sources ...Source) *Table {
	return &Table{sources: sources, places: p, fences: newFences(overrides), sum: overrides.sum, net4: networks.net4.whole(), net6: networks.net6.whole()}
}

// Sources returns the files that the table was made from.
func (t *Table) Sources() []Source { return t.sources }

// Sum identifies the data of the table. The sum does not depend on the paths of the files.
func (t *Table) Sum() string {
	sum := fmt.Sprintf("%x", t.sum)
	for _, s := range t.sources {
		sum += fmt.Sprintf(" %s %d %d", s.Type, s.Built.Unix(), s.Networks)
	}
	return sum
}

// Locate returns the location of an address and the widest network around it with the same location.
func (t *Table) Locate(addr netip.Addr) (Location, netip.Prefix) {
	var place uint32
	var bits int
	if addr.Is4() {
		place, bits = t.net4.lookup(key4(addr))
	} else {
		place, bits = t.net6.lookup(key6(addr))
	}
	network, _ := addr.Prefix(bits) // bits are of addr's family
	return t.places.location(place), network
}

// Has tells if any network has a location that matches.
func (t *Table) Has(matches func(Location) bool) bool {
	for i := range t.places.spots {
		if matches(t.places.location(uint32(i))) {
			return true
		}
	}
	return false
}

// Size returns the memory that the table takes, in bytes.
func (t *Table) Size() int { return t.net4.size() + t.net6.size() + t.places.size() }

// A Map maps each location of a table to a ranking of sites. It is immutable.
type Map struct {
	Rankings []Ranking // all different
	table    *Table
	byPlace  []uint32 // see rankingOf

	// Whole maps each network to its ranking.
	Whole *Partition
}

func newMap(t *Table, rankings []Ranking, byPlace []uint32) *Map {
	return &Map{rankings, t, byPlace, &Partition{net4: fenced(t.net4.mapped(byPlace), t.fences.net4), net6: fenced(t.net6.mapped(byPlace), t.fences.net6)}}
}

// Merge compiles a Partition, where class[r] is the class of ranking r. Neighbours with the same class become one network. It takes some milliseconds.
func (m *Map) Merge(class []uint32) *Partition {
	if !slices.ContainsFunc(class, func(c uint32) bool { return c != class[0] }) { // without borders, there are no fences
		return &Partition{net4: same[uint32](class[0]), net6: same[uint64](class[0])}
	}
	if m.Whole.via != nil { // see Subset
		via := make([]uint32, len(m.Whole.via))
		for i, ranking := range m.Whole.via {
			via[i] = class[ranking]
		}
		return &Partition{m.Whole.net4, m.Whole.net6, via}
	}
	return &Partition{net4: m.Whole.net4.mapped(class), net6: m.Whole.net6.mapped(class)}
}

// A Partition maps each network to its class. It is immutable.
type Partition struct {
	net4 *index[uint32]
	net6 *index[uint64]
	via  []uint32 // the class for each value of the runs, if they belong to another partition; otherwise nil
}

// Lookup returns the class of an address: IPv4, or IPv6 by its first 64 bits. It also returns the length of the widest
// prefix around it with the same class, in bits of addr's family. This is 0 if the whole family has the same class. The
// prefix never crosses the borders of private or IPv4-wrapping networks (see fences). Lookup does not allocate.
func (p *Partition) Lookup(addr netip.Addr) (class uint32, bits int) {
	value, bits := lookup(p.net4, p.net6, addr)
	if class = value &^ markFence; p.via != nil {
		class = p.via[class]
	}
	return class, bits
}

// Size returns the memory that the partition takes, in bytes.
func (p *Partition) Size() int { return p.net4.size() + p.net6.size() }

func lookup(net4 *index[uint32], net6 *index[uint64], addr netip.Addr) (value uint32, bits int) {
	if addr.Is4() {
		return net4.lookup(key4(addr))
	}
	return net6.lookup(key6(addr))
}

func key4(a netip.Addr) uint32 {
	b := a.As4()
	return binary.BigEndian.Uint32(b[:])
}

func key6(a netip.Addr) uint64 {
	b := a.As16()
	return binary.BigEndian.Uint64(b[:])
}

// address returns the address with a key.
func address[K key](k K) netip.Addr {
	if keyBits[K]() == 32 {
		return netip.AddrFrom4([4]byte(binary.BigEndian.AppendUint32(nil, uint32(k))))
	}
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], uint64(k))
	return netip.AddrFrom16(b)
}

// range4 and range6 return a network's first and last key.
func range4(p netip.Prefix) (first, last uint32) {
	first = key4(p.Masked().Addr())
	return first, first | uint32(uint64(math.MaxUint32)>>p.Bits())
}

func range6(p netip.Prefix) (first, last uint64) {
	first = key6(p.Masked().Addr())
	return first, first | math.MaxUint64>>min(p.Bits(), 64)
}
