package dnsserver

import (
	"cmp"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// maxGone is the most counters of each kind that a server keeps for names that a reload removed. So an operator can
// remove a large zone and restore it, and its counters do not go backwards.
const maxGone = 1024

// Query types are counted by name, rare ones together. Clients choose the type, and must not be able to fill a table.
var countedTypes = [...]uint16{
	dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypeNS, dns.TypeSOA, dns.TypeMX, dns.TypeTXT, dns.TypeSRV, dns.TypeHTTPS,
	dns.TypeSVCB, dns.TypeCAA, dns.TypeDS, dns.TypeDNSKEY, dns.TypePTR, dns.TypeANY,
}

const otherType = len(countedTypes)

// rcodes is the number of counted rcodes. BADCOOKIE is the largest that Answer returns.
const rcodes = dns.RcodeBadCookie + 1

// The rcodes that are counted for each zone. All others are counted together.
var zoneRcodes = [...]int{
	dns.RcodeSuccess, dns.RcodeNameError, dns.RcodeServerFailure, dns.RcodeRefused, dns.RcodeYXDomain, dns.RcodeNotAuth, dns.RcodeBadCookie,
}

const otherRcode = len(zoneRcodes)

// counters has the numbers of a server's answers. All workers share it.
//
// Types and transports are only counted over all zones, and rcodes also for each zone. There may be 100,000 zones, and
// each takes 64 octets here and a few series of metrics, for all possible queries.
type counters struct {
	queries  [len(countedTypes) + 1][rcodes][transports]atomic.Uint64
	notifies [rcodes]atomic.Uint64 // the same queries, only those that are a NOTIFY
	outside  zoneCounts            // queries outside of all zones

	making        sync.Mutex // held while a table is made
	newest, older atomic.Pointer[counterTable]
}

// A counterTable finds the counters of one set by position. Counters belong to names, so the table of the next set has the same ones. It is immutable.
type counterTable struct {
	set      weak.Pointer[zones.Set] // an older table must not keep its set in memory
	zones    []*zoneCounts           // by Zone.Index
	services []serviceCounts         // by Service.Index

	// The same counters by name, and some whose names are no longer in the set.
	inZone   map[string]*zoneCounts
	answers  map[answerKey]*atomic.Uint64
	failOpen map[string]*atomic.Uint64
}

type zoneCounts [len(zoneRcodes) + 1]atomic.Uint64

type answerKey struct{ service, region string }

type serviceCounts struct {
	answers  []*atomic.Uint64 // by position in Service.Members
	failOpen *atomic.Uint64
}

// A Meter counts the answers of one goroutine, and adds them to the shared counters in flush. If all workers changed the counters with each query, their memory would
// move from core to core each time. A nil Meter counts nothing.
type Meter struct {
	counters *counters
	set      *zones.Set // of table; nil after flush
	table    *counterTable
	tallies  [2 + regionTallies]tally // of a type, a zone, and regions
}

const regionTallies = 8 // few services have more regions

// A tally is a number that is not yet added to its counter.
type tally struct {
	counter *atomic.Uint64
	n       uint64
}

func (t *tally) add(counter *atomic.Uint64) {
	if t.counter != counter {
		t.flush()
		t.counter = counter
	}
	t.n++
}

func (t *tally) flush() {
	if t.n > 0 {
		t.counter.Add(t.n)
		t.n = 0
	}
}

func (c *counters) meter() Meter { return Meter{counters: c} }

func (m *Meter) flush() {
	for i := range m.tallies {
		m.tallies[i].flush()
	}
	m.set = nil
}

// query counts a query with the rcode of its reply. z is nil if the name is in no zone.
func (m *Meter) query(set *zones.Set, z *zones.Zone, qtype uint16, rcode int, t Transport) {
	if m == nil {
		return
	}
	c := &m.counters.outside
	if z != nil {
		c = m.tableOf(set).zones[z.Index]
	}
	m.tallies[0].add(&m.counters.queries[typeIndex(qtype)][rcode][t])
	m.tallies[1].add(&c[rcodeIndex(rcode)])
}

// notify counts a NOTIFY with the rcode of its reply.
func (m *Meter) notify(rcode int) {
	if m != nil {
		m.counters.notifies[rcode].Add(1)
	}
}

// answer counts the regions in an answer from a service.
func (m *Meter) answer(set *zones.Set, r *result) {
	if m == nil || r.service == nil {
		return
	}
	c := &m.tableOf(set).services[r.service.Index]
	for i, member := range r.pick.Members[:r.pick.N] {
		if r.pick.Sets[i] != nil && member != steer.LastResort {
			m.tallies[2+member%regionTallies].add(c.answers[member])
		}
	}
	if r.pick.FailOpen {
		c.failOpen.Add(1)
	}
}

func (m *Meter) tableOf(set *zones.Set) *counterTable {
	if m.set != set {
		m.set, m.table = set, m.counters.tableOf(set)
	}
	return m.table
}

// one counts a single query, for callers without a meter.
func (c *counters) one(set *zones.Set, z *zones.Zone, qtype uint16, rcode int, t Transport) {
	m := c.meter()
	m.query(set, z, qtype, rcode, t)
	m.flush()
}

func typeIndex(qtype uint16) int {
	for i, t := range countedTypes {
		if t == qtype {
			return i
		}
	}
	return otherType
}

func rcodeIndex(rcode int) int {
	for i, r := range zoneRcodes {
		if r == rcode {
			return i
		}
	}
	return otherRcode
}

// tableOf returns the table for a set. With many zones, it takes long to make one. So Server.Expect does that before a worker needs it.
func (c *counters) tableOf(set *zones.Set) *counterTable {
	if t := c.find(set); t != nil {
		return t
	}
	c.making.Lock()
	defer c.making.Unlock()
	if t := c.find(set); t != nil {
		return t
	}
	before := c.current()
	t := before.next(set)
	c.older.Store(before)
	c.newest.Store(t)
	return t
}

func (c *counters) find(set *zones.Set) *counterTable {
	if t := c.newest.Load(); t != nil && t.set.Value() == set {
		return t
	}
	if t := c.older.Load(); t != nil && t.set.Value() == set {
		return t
	}
	return nil
}

func (c *counters) current() *counterTable { return cmp.Or(c.newest.Load(), &counterTable{}) }

// next returns the table for another set.
func (t *counterTable) next(set *zones.Set) *counterTable {
	n := &counterTable{
		set: weak.Make(set), zones: make([]*zoneCounts, set.Indexes()),
		inZone: make(map[string]*zoneCounts, len(set.Zones)), answers: map[answerKey]*atomic.Uint64{}, failOpen: map[string]*atomic.Uint64{},
	}
	for _, z := range set.Zones {
		n.zones[z.Index] = counter(n.inZone, t.inZone, z.Name)
	}
	for _, svc := range set.Services {
		c := serviceCounts{failOpen: counter(n.failOpen, t.failOpen, svc.HealthName())}
		for _, member := range svc.Members {
			c.answers = append(c.answers, counter(n.answers, t.answers, answerKey{svc.HealthName(), set.Regions[member.Region].Name}))
		}
		n.services = append(n.services, c)
	}
	keepGone(n.inZone, t.inZone)
	keepGone(n.answers, t.answers)
	keepGone(n.failOpen, t.failOpen)
	return n
}

// counter copies the counter of a key from from to to. If there is none, it makes a new one.
func counter[K comparable, V any](to, from map[K]*V, key K) *V {
	c := cmp.Or(to[key], from[key])
	if c == nil {
		c = new(V)
	}
	to[key] = c
	return c
}

// keepGone keeps up to maxGone of the counters that are no longer in use.
func keepGone[K comparable, V any](to, from map[K]*V) {
	kept := 0
	for key, c := range from {
		if to[key] == nil && kept < maxGone {
			to[key] = c
			kept++
		}
	}
}

// each calls its arguments for every counter that is not zero:
//   - query: queries by type, rcode and transport
//   - inZone: the same queries by zone and rcode; zone is "" for queries in no zone
//   - answer: regions in answers
//   - failOpen: answers that failed open
//
// zone, service and region are names, the first two absolute.
func (c *counters) each(query func(qtype, rcode string, t Transport, n uint64), inZone func(zone, rcode string, n uint64), answer func(service, region string, n uint64), failOpen func(service string, n uint64)) {
	table := c.current()
	for i := range c.queries {
		for j := range c.queries[i] {
			for t := range c.queries[i][j] {
				if n := c.queries[i][j][t].Load(); n > 0 {
					query(typeName(i), rcodeName(j), Transport(t), n)
				}
			}
		}
	}
	c.outside.each("", inZone)
	for zone, counts := range table.inZone {
		counts.each(zone, inZone)
	}
	for key, count := range table.answers {
		if n := count.Load(); n > 0 {
			answer(key.service, key.region, n)
		}
	}
	for service, count := range table.failOpen {
		if n := count.Load(); n > 0 {
			failOpen(service, n)
		}
	}
}

func (c *zoneCounts) each(zone string, inZone func(zone, rcode string, n uint64)) {
	for i := range c {
		if n := c[i].Load(); n > 0 {
			rcode := "other"
			if i != otherRcode {
				rcode = rcodeName(zoneRcodes[i])
			}
			inZone(zone, rcode, n)
		}
	}
}

func typeName(i int) string {
	if i == otherType {
		return "other"
	}
	return dns.TypeToString[countedTypes[i]]
}

// rcodeName returns an rcode's name. 16 has two names; without TSIG keys it is BADVERS.
func rcodeName(rcode int) string {
	if rcode == dns.RcodeBadVers {
		return "BADVERS"
	}
	return dns.RcodeToString[rcode]
}
