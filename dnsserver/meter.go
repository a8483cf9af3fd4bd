package dnsserver

import (
	"sync"
	"sync/atomic"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// maxGone is the most counters of each kind that a meter keeps for names that a reload removed. So an operator can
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

// A Meter counts the answers of one worker. Only this worker writes it, and Each may read it from any goroutine. The
// zero Meter is ready to use. A nil Meter counts nothing.
//
// Types and transports are only counted over all zones, and rcodes also for each zone. There may be 100,000 zones, and
// each takes 64 octets here and a few series of metrics, for all possible queries. Counters belong to names, so that
// they survive reloads. A table for the set in use finds them by position.
type Meter struct {
	queries  queryCounts
	notifies [rcodes]atomic.Uint64 // the same queries, only those that are a NOTIFY
	set      *zones.Set            // the set to which zones and services belong; like these, only for the worker
	zones    []zoneCounts          // by Zone.Index
	services []serviceCounts       // by Service.Index
	outside  zoneCounts            // queries outside of all zones

	mu       sync.Mutex             // guards the fields that change with the set
	gone     map[string]*zoneCounts // of zones that are no longer in the set
	answers  map[answerKey]*atomic.Uint64
	failOpen map[string]*atomic.Uint64
}

type queryCounts [len(countedTypes) + 1][rcodes][transports]atomic.Uint64

type zoneCounts [len(zoneRcodes) + 1]atomic.Uint64

type answerKey struct{ service, region string }

type serviceCounts struct {
	answers  []*atomic.Uint64 // by position in Service.Members
	failOpen *atomic.Uint64
}

// query counts a query with the rcode of its reply. z is nil if the name is in no zone.
func (m *Meter) query(set *zones.Set, z *zones.Zone, qtype uint16, rcode int, t Transport) {
	if m == nil {
		return
	}
	m.use(set)
	c := &m.outside
	if z != nil {
		c = &m.zones[z.Index]
	}
	c[rcodeIndex(rcode)].Add(1)
	m.queries[typeIndex(qtype)][rcode][t].Add(1)
}

// notify counts a NOTIFY with the rcode of its reply.
func (m *Meter) notify(rcode int) {
	if m != nil {
		m.notifies[rcode].Add(1)
	}
}

// answer counts the regions in an answer from a service.
func (m *Meter) answer(set *zones.Set, r *result) {
	if m == nil || r.service == nil {
		return
	}
	m.use(set)
	c := &m.services[r.service.Index]
	for i := range r.pick.N {
		if r.pick.Sets[i] != nil && r.pick.Members[i] != steer.LastResort {
			c.answers[r.pick.Members[i]].Add(1)
		}
	}
	if r.pick.FailOpen {
		c.failOpen.Add(1)
	}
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

// use makes the tables for a set, once after each reload.
func (m *Meter) use(set *zones.Set) {
	if m.set == set {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	had, answers, failOpen := m.byZone(), map[answerKey]*atomic.Uint64{}, map[string]*atomic.Uint64{}
	m.set, m.zones, m.services = set, make([]zoneCounts, len(set.Zones)), nil
	for i, z := range set.Zones {
		if c := had[z.Name]; c != nil {
			m.zones[i].copyFrom(c)
			delete(had, z.Name)
		}
	}
	for _, svc := range set.Services {
		c := serviceCounts{failOpen: counter(failOpen, m.failOpen, svc.HealthName())}
		for _, member := range svc.Members {
			key := answerKey{svc.HealthName(), set.Regions[member.Region].Name}
			c.answers = append(c.answers, counter(answers, m.answers, key))
		}
		m.services = append(m.services, c)
	}
	m.gone = map[string]*zoneCounts{}
	for name, c := range had {
		if len(m.gone) == maxGone {
			break
		}
		m.gone[name] = new(zoneCounts) // a copy, because c would keep its whole old table in memory
		m.gone[name].copyFrom(c)
	}
	keepGone(answers, m.answers)
	keepGone(failOpen, m.failOpen)
	m.answers, m.failOpen = answers, failOpen
}

// byZone returns the counters of all zones by name, including removed ones.
func (m *Meter) byZone() map[string]*zoneCounts {
	all := map[string]*zoneCounts{}
	for name, c := range m.gone {
		all[name] = c
	}
	for i := range m.zones {
		all[m.set.Zones[i].Name] = &m.zones[i]
	}
	return all
}

// copyFrom copies the values of counters that are no longer in use.
func (c *zoneCounts) copyFrom(from *zoneCounts) {
	for i := range c {
		c[i].Store(from[i].Load())
	}
}

// counter copies the counter of a key from from to to. If there is none, it makes a new one.
func counter[K comparable, V any](to, from map[K]*V, key K) *V {
	c := from[key]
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

// Each calls its arguments for every counter that is not zero:
//   - query: queries by type, rcode and transport
//   - inZone: the same queries by zone and rcode; zone is "" for queries in no zone
//   - answer: regions in answers
//   - failOpen: answers that failed open
//
// zone, service and region are names, the first two absolute. Each may be called from any goroutine.
func (m *Meter) Each(query func(qtype, rcode string, t Transport, n uint64), inZone func(zone, rcode string, n uint64), answer func(service, region string, n uint64), failOpen func(service string, n uint64)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i := range m.queries {
		for j := range m.queries[i] {
			for t := range m.queries[i][j] {
				if n := m.queries[i][j][t].Load(); n > 0 {
					query(typeName(i), rcodeName(j), Transport(t), n)
				}
			}
		}
	}
	m.outside.each("", inZone)
	for zone, c := range m.byZone() {
		c.each(zone, inZone)
	}
	for key, c := range m.answers {
		if n := c.Load(); n > 0 {
			answer(key.service, key.region, n)
		}
	}
	for service, c := range m.failOpen {
		if n := c.Load(); n > 0 {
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
