package geo

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/maxmind/mmdbwriter"
	"github.com/oschwald/geoip2-golang/v2"
	"github.com/oschwald/maxminddb-golang/v2"
)

// cityRows returns n random networks of both families. They do not overlap. Many of their places share a country.
func cityRows(rng *rand.Rand, n int) []row {
	rows := make([]row, n)
	for i := range rows {
		var a netip.Addr
		bits := 24 + rng.IntN(9)
		if i%2 == 0 {
			a = netip.AddrFrom4([4]byte{byte(1 + i>>16), byte(i >> 8), byte(i), byte(rng.Uint32())})
		} else {
			b := [16]byte{0x20, 0x01, byte(4 + i>>16), byte(i >> 8), byte(i)}
			binary.BigEndian.PutUint16(b[5:], uint16(rng.Uint32()))
			a, bits = netip.AddrFrom16(b), 40+rng.IntN(25)
		}
		p, _ := a.Prefix(bits)
		place := rng.IntN(n/3 + 1)
		country := []string{"FR", "DE", "JP", "US"}[place%4]
		rows[i] = row{p.String(), nested(country, fmt.Sprint(country, place%50), float64(place%900)/10-45, float64(place%1700)/10-85)}
	}
	return rows
}

// A database gives the same locations as with MaxMind's own reader, for all record sizes of the search tree.
func TestDatabaseIsReadAsByItsVendor(t *testing.T) {
	for _, o := range []mmdbwriter.Options{{RecordSize: 24}, {RecordSize: 28}, {RecordSize: 32}, {RecordSize: 24, IPVersion: 4}} {
		rng := rand.New(rand.NewPCG(uint64(o.RecordSize), uint64(o.IPVersion)))
		rows := cityRows(rng, 600)
		if o.IPVersion == 4 {
			rows = slices.DeleteFunc(rows, func(r row) bool { return strings.Contains(r.network, ":") })
		}
		path := filepath.Join(t.TempDir(), "db.mmdb")
		o.DatabaseType = "GeoLite2-City"
		writeDatabaseAs(t, path, o, rows...)
		table := mustLoad(t, Config{Database: []string{path}}, "")
		vendor, err := geoip2.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer vendor.Close()
		for _, r := range rows {
			p := netip.MustParsePrefix(r.network)
			for _, a := range []netip.Addr{p.Addr(), p.Addr().Prev(), lastOf(p), lastOf(p).Next()} {
				want, err := vendor.City(a)
				if err != nil {
					t.Fatal(err)
				}
				got, _ := table.Locate(a)
				if got.Known != want.Location.HasCoordinates() || got.Country != want.Country.ISOCode ||
					got.Known && (got.Subdivision != want.Subdivisions[0].Names.English ||
						math.Abs(got.Lat-*want.Location.Latitude) > 1e-9 || math.Abs(got.Lon-*want.Location.Longitude) > 1e-9) {
					t.Fatalf("%d bits, IP version %d: %s is in %+v, want %+v", o.RecordSize, o.IPVersion, a, got, want)
				}
			}
		}
	}
}

func lastOf(p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for i := p.Bits(); i < len(b)*8; i++ {
		b[i/8] |= 0x80 >> (i % 8)
	}
	a, _ := netip.AddrFromSlice(b)
	return a
}

// If a /64 has several narrower networks, the first one counts for the whole /64, but not for the next /64.
func TestNarrowNetworks(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db.mmdb")
	writeDatabase(t, path, "City",
		row{"2001:db8:0:1::/66", nested("FR", "X", 48, 2)}, row{"2001:db8:0:1:8000::/66", nested("DE", "Y", 50, 8)},
		row{"2001:db8:0:2:8000::/66", nested("DE", "Y", 50, 8)}, row{"2001:db8:0:3::/66", nested("FR", "X", 48, 2)})
	table := mustLoad(t, Config{Database: []string{path}}, "")
	for addr, want := range map[string]string{
		"2001:db8:0:1:8000::": "2001:db8:0:1::/64 EU/FR/X 48.00,2.00",
		"2001:db8:0:2::":      "2001:db8:0:2::/64 EU/DE/Y 50.00,8.00",
		"2001:db8:0:3::":      "2001:db8:0:3::/64 EU/FR/X 48.00,2.00",
		"2001:db8:0:4::":      "2001:db8:0:4::/62 //",
	} {
		if got := place(table, addr); got != want {
			t.Errorf("%s: %s, want %s", addr, got, want)
		}
	}
}

// loadDamaged loads a file that may be damaged. It must be read, or refused with one problem.
func loadDamaged(t *testing.T, path string, file []byte) *Table {
	t.Helper()
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	table, problems := load(Config{Database: []string{path}}, "", nil, nil)
	if (table == nil) != (len(problems) == 1) || len(problems) > 1 {
		t.Fatalf("a table: %v; problems: %q", table != nil, problems)
	}
	return table
}

func smallDatabase(t testing.TB) (path string, file []byte) {
	path = filepath.Join(t.TempDir(), "db.mmdb")
	writeDatabase(t, path, "City", cityRows(rand.New(rand.NewPCG(5, 5)), 60)...)
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return path, file
}

// A damaged database is refused or read, but never makes the program fail. A truncated one is always refused.
func TestDamagedDatabases(t *testing.T) {
	path, good := smallDatabase(t)
	if loadDamaged(t, path, good) == nil {
		t.Fatal("the whole file was refused")
	}
	rng := rand.New(rand.NewPCG(6, 6))
	const files = 1000
	refused := 0
	for range files {
		file := slices.Clone(good)
		for range 1 + rng.IntN(3) {
			file[rng.IntN(len(file))] ^= byte(1 + rng.IntN(255))
		}
		if loadDamaged(t, path, file) == nil {
			refused++
		}
		if n := rng.IntN(len(good)); loadDamaged(t, path, good[:n]) != nil {
			t.Fatalf("the first %d octets of %d were read as a database", n, len(good))
		}
	}
	t.Logf("%d of %d files with wrong octets were refused", refused, files)
	if refused < files/2 {
		t.Errorf("%d of %d files with wrong octets were refused, too few", refused, files)
	}
}

func TestSearchTreeWithALoop(t *testing.T) {
	path, file := smallDatabase(t)
	clear(file[:7]) // now both records of the first node point to this node
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	_, problems := load(Config{Database: []string{path}}, "", nil, nil)
	if len(problems) != 1 || !strings.Contains(problems[0], "lead back into it") {
		t.Errorf("want one problem with a tree that leads back into itself, got %q", problems)
	}
}

// A small file cannot take long to read: its records could point to the same large map again and again.
func TestRecordsWithManyPointers(t *testing.T) {
	entries := func(n int) string {
		return "\xfe" + string([]byte{byte((n - 285) >> 8), byte(n - 285)}) + strings.Repeat("\x40\x40", n)
	} // a map of empty texts
	const toFirst = "\x20\x00"
	for name, c := range map[string]struct{ data, want string }{
		"few values":        {entries(300) + "\xe1\x47country" + toFirst, ""},
		"many values":       {entries(300) + "\xe2\x47country" + toFirst + "\x49continent" + toFirst, "record 2 of its data: more than 500 values"},
		"a pointer":         {entries(300) + toFirst, "record 1 of its data: a pointer in place of a record"},
		"a record too long": {"\xe0" + entries(maxRecord/2), "record 2 of its data: 8195 bytes, more than 8192"},
	} {
		_, err := readRecords([]byte(strings.Repeat("\x00", separatorSize)+c.data), locationsOf(newGazetteer()).read)
		if (err == nil) != (c.want == "") || err != nil && err.Error() != c.want {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

func FuzzDatabase(f *testing.F) {
	path, good := smallDatabase(f)
	f.Add(good)
	f.Add(good[:len(good)/2])
	f.Fuzz(func(t *testing.T, file []byte) {
		if len(file) == 0 {
			return
		}
		loadDamaged(t, path, file)
	})
}

// BenchmarkDatabase compares the time to load a database with the time that maxminddb needs to iterate over its
// networks.
func BenchmarkDatabase(b *testing.B) {
	const networks = 200_000
	path := filepath.Join(b.TempDir(), "db.mmdb")
	writeDatabase(b, path, "City", cityRows(rand.New(rand.NewPCG(7, 7)), networks)...)
	db, err := maxminddb.Open(path)
	if err != nil {
		b.Fatal(err)
	}
	defer db.Close()
	var load, walk time.Duration
	b.ReportAllocs()
	for b.Loop() {
		start := time.Now()
		mustLoad(b, Config{Database: []string{path}}, "")
		loaded := time.Now()
		for r := range db.Networks() {
			if r.Err() != nil {
				b.Fatal(r.Err())
			}
		}
		load, walk = load+loaded.Sub(start), walk+time.Since(loaded)
	}
	b.ReportMetric(float64(load)/float64(walk), "load/walk")
}
