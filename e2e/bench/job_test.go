//go:build linux && (amd64 || arm64)

package bench

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/maxmind/mmdbwriter"
	"github.com/maxmind/mmdbwriter/mmdbtype"
	"github.com/oschwald/maxminddb-golang/v2"
)

// All servers have the same job: www.geo.example has eight regions, by the continent or the country of the client. Region N has the address 192.0.2.N.
const name = "www.geo.example."

var regions = []struct {
	N        int
	Lat, Lon float64
}{{1, 38.95, -77.45}, {2, -23.55, -46.63}, {3, 50.11, 8.68}, {4, -33.92, 18.42}, {5, 19.08, 72.88}, {6, -33.87, 151.21}, {7, 35.68, 139.69}, {8, 51.51, -0.13}}

type rule struct {
	Continent, Country string
	Region             byte
}

// The first rule that matches counts.
var rules = []rule{{"AS", "JP", 7}, {"EU", "GB", 8}, {"NA", "", 1}, {"SA", "", 2}, {"EU", "", 3}, {"AF", "", 4}, {"AS", "", 5}, {"OC", "", 6}}

// A client is an IPv4 /24 with the region that it must get.
type client struct {
	network netip.Addr
	region  byte
}

// A job is a database with clients in it.
type job struct {
	database string
	networks int // of IPv4 in the database
	clients  []client
}

const maxClients = 100_000

// newJob draws clients from the database of the flag -db. Without the flag, it makes a small database.
func newJob(t *testing.T) *job {
	t.Helper()
	if *database == "" {
		return drawClients(t, smallDatabase(t))
	}
	return drawClients(t, *database)
}

func drawClients(t *testing.T, path string) *job {
	t.Helper()
	path, err := filepath.Abs(path)
	must(t, err)
	db, err := maxminddb.Open(path)
	must(t, err)
	defer db.Close()
	j, dice := &job{database: path}, rand.New(rand.NewPCG(1, 2))
	var drawn []netip.Addr
	for n := range db.NetworksWithin(netip.MustParsePrefix("0.0.0.0/0")) {
		must(t, n.Err())
		j.networks++
		if p := n.Prefix(); p.Bits() > 24 || !p.Addr().IsGlobalUnicast() || p.Addr().IsPrivate() {
			continue
		} else if len(drawn) < maxClients {
			drawn = append(drawn, p.Addr())
		} else if i := dice.IntN(j.networks); i < maxClients {
			drawn[i] = p.Addr()
		}
	}
	dice.Shuffle(len(drawn), func(a, b int) { drawn[a], drawn[b] = drawn[b], drawn[a] })
	for _, a := range drawn {
		var continent, country string
		found := db.Lookup(a)
		must(t, found.DecodePath(&continent, "continent", "code"))
		must(t, found.DecodePath(&country, "country", "iso_code"))
		if i := slices.IndexFunc(rules, func(r rule) bool { return r.Continent == continent && (r.Country == "" || r.Country == country) }); i >= 0 {
			j.clients = append(j.clients, client{a, rules[i].Region})
		}
	}
	if len(j.clients) == 0 {
		t.Fatalf("%s has no networks with continent.code and country.iso_code. Use a city database of MaxMind or DB-IP", path)
	}
	return j
}

// smallDatabase makes a database with 4,096 networks.
func smallDatabase(t *testing.T) string {
	t.Helper()
	tree, err := mmdbwriter.New(mmdbwriter.Options{DatabaseType: "GeoLite2-City"})
	must(t, err)
	places, dice := []string{"AS JP", "EU GB", "NA US", "SA BR", "EU DE", "AF ZA", "AS IN", "OC AU"}, rand.New(rand.NewPCG(3, 4))
	for i := range 4096 {
		place := places[dice.IntN(len(places))]
		_, network, err := net.ParseCIDR(fmt.Sprintf("%d.%d.0.0/16", 20+i/256, i%256))
		must(t, err)
		must(t, tree.Insert(network, mmdbtype.Map{
			"continent": mmdbtype.Map{"code": mmdbtype.String(place[:2])},
			"country":   mmdbtype.Map{"iso_code": mmdbtype.String(place[3:])},
		}))
	}
	f, err := os.Create(filepath.Join(t.TempDir(), "small.mmdb"))
	must(t, err)
	_, err = tree.WriteTo(f)
	must(t, err)
	must(t, f.Close())
	return f.Name()
}

// A query is a packet, with the region that the reply must have. Region 0 is any.
type query struct {
	packet []byte
	region byte
}

// withSubnets returns a query for each client.
func (j *job) withSubnets() (all []query) {
	for _, c := range j.clients {
		a := c.network.As4()
		all = append(all, query{withOption(8, 0, 1, 24, 0, a[0], a[1], a[2]), c.region})
	}
	return all
}

// anyRegion returns the queries for a server that does not follow the rules.
func anyRegion(all []query) []query {
	all = slices.Clone(all)
	for i := range all {
		all[i].region = 0
	}
	return all
}

const question = "\x03www\x03geo\x07example\x00\x00\x01\x00\x01"

// plainQuery has no EDNS.
const plainQuery = "\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00" + question

// record is an A record, without the last octet of its address.
const record = "\xc0\x0c\x00\x01\x00\x01\x00\x00\x00\x3c\x00\x04\xc0\x00\x02"

func plain() []query { return []query{{packet: []byte(plainQuery)}} }

// withOption returns a query with one EDNS option.
func withOption(code byte, data ...byte) []byte {
	q := append([]byte(plainQuery), 0, 0, 41, 4, 208, 0, 0, 0, 0, 0, byte(4+len(data)), 0, code, 0, byte(len(data)))
	q[11] = 1
	return append(q, data...)
}

// isRight tells if a reply has the question, and one A record with the right region. If the query has a client subnet, the reply must repeat it.
func (q *query) isRight(reply []byte) bool {
	const (
		head   = "\x84\x00\x00\x01\x00\x01" // QR, AA and no error; one question, one answer
		at     = len(plainQuery) + len(record)
		subnet = 11 // octets of the option, which all servers put last
	)
	if len(reply) <= at || string(reply[2:8]) != head || string(reply[12:at]) != question+record {
		return false
	}
	if region := reply[at]; region < 1 || int(region) > len(regions) || q.region != 0 && region != q.region {
		return false
	}
	if len(q.packet) != len(plainQuery)+11+subnet {
		return true
	}
	want, got := q.packet[len(q.packet)-subnet:], reply[len(reply)-subnet:]
	return string(got[:7]) == string(want[:7]) && string(got[8:]) == string(want[8:]) // all but the scope
}
