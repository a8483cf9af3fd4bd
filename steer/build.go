package steer

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// Input has all data that a snapshot depends on.
type Input struct {
	Generation uint64
	Rankings   *Rankings
	View       *view.View
	// Previous is the snapshot in use, nil at first. Build reuses its unchanged parts. This saves time and never
	// changes the result.
	Previous *Snapshot
	// Hurry leaves out the slowest part. The snapshot gives the same answers, but some of them are for smaller networks (ECS) until Merge.
	Hurry bool
}

// Build compiles a snapshot. It is pure: with the same zones, geography and view, every director gives the same
// answers. If the view changes no answer, Build returns Previous itself.
func Build(in Input) *Snapshot {
	set := in.Rankings.Set
	s := &Snapshot{
		Generation: in.Generation, Set: set, Rankings: in.Rankings, Stale: in.View.Isolated,
		members: allStates(set, in.View),
		answers: make([][families]answerTable, len(set.Services)),
		records: make([][families][]records, len(set.Services)),
		merged:  merges{},
		shared:  map[recordsKey]*zones.RRset{},
		signed:  map[signedKey]signedSets{},
	}
	if in.Previous != nil && s.SameAnswers(in.Previous) { // most views change only loads
		return in.Previous
	}
	known := map[classKey]classified{}
	for i, svc := range set.Services {
		for _, f := range asked(svc) {
			s.records[i][f] = make([]records, len(svc.Members))
			for j := range svc.Members {
				if p := in.Previous; p != nil && p.Rankings == s.Rankings && p.members[i][j].ttl == s.members[i][j].ttl && p.members[i][j].endpoints == s.members[i][j].endpoints {
					s.records[i][f][j] = p.records[i][f][j]
				}
			}
			s.signAhead(svc, f, in.Previous)
			s.answers[i][f] = s.compileAnswers(svc, f, &in, known)
		}
	}
	return s
}

// SameAnswers tells if two snapshots give the same answer to every query.
func (s *Snapshot) SameAnswers(o *Snapshot) bool {
	return s.Rankings == o.Rankings && s.Stale == o.Stale && slices.EqualFunc(s.members, o.members, slices.Equal)
}

// compileAnswers compiles one service's answers for one family.
func (s *Snapshot) compileAnswers(svc *zones.Service, f family, in *Input, known map[classKey]classified) answerTable {
	if !provides(svc, f) {
		// Every client gets the same NODATA, with the same TTL as the zone's other negative answers.
		return answerTable{choices: []choice{{priorityGroups: priorityGroups{members: []uint16{0}, ends: []int{1}, tier: Up}, options: make([]option, 1)}}}
	}
	r := &s.Rankings.services[svc.Index]
	key, shared := classKeyOf(svc, r, s.members[svc.Index], f)
	c, done := known[key]
	if !done {
		c.class, c.classes = classify(svc, r.rankings, s.members[svc.Index], f)
		if len(c.classes) > 1 {
			if c.network = s.merged.find(r.network, c.class, in.Previous); c.network == nil && !in.Hurry {
				c.network = s.merged.merge(r.network, c.class)
			}
		}
		if shared {
			known[key] = c
		}
	}
	out := answerTable{network: c.network, choices: make([]choice, len(c.classes))}
	if len(c.classes) > 1 && c.network == nil {
		out.network, out.class = r.network.Whole, c.class
	}
	for i, c := range c.classes {
		out.choices[i] = s.newChoice(svc, c, f, in.Previous)
	}
	return out
}

// provides tells if any region of the service has records of the family.
func provides(svc *zones.Service, f family) bool {
	return slices.ContainsFunc(svc.Members, func(m zones.Member) bool { return has(m, f) })
}

func has(m zones.Member, f family) bool {
	for _, e := range endpoints(m) {
		if e.family == f {
			return true
		}
	}
	return false
}

// newChoice prepares the data that a pick from these groups needs. previous can be nil.
func (s *Snapshot) newChoice(svc *zones.Service, c priorityGroups, f family, previous *Snapshot) choice {
	ch := choice{priorityGroups: c, period: periodOf(svc)}
	if c.lastResort != nil {
		ch.options = []option{{set: makeRecords(svc, *c.lastResort, &memberState{ttl: svc.TTL}, true, f)}}
		ch.negative = denial(svc, svc.TTL)
		return ch
	}
	ch.options = make([]option, len(c.members))
	shortest := svc.TTL
	for _, j := range c.members {
		shortest = min(shortest, s.members[svc.Index][j].ttl)
	}
	for i, j := range c.members {
		b := s.members[svc.Index][j]
		if svc.Answers > 1 { // all records of one name and type need the same TTL (RFC 2181, section 5.2)
			b.ttl = shortest
		}
		ch.options[i] = option{s.Rankings.services[svc.Index].seeds[j], b.weight, c.admits(i, &b), s.recordsOf(svc, j, &b, c.failOpen, f)}
	}
	if len(c.members) > 1 {
		ch.signed = s.signedSets(svc, f, shortest, c.failOpen, previous)
	}
	if slices.ContainsFunc(ch.options, func(o option) bool { return o.set == nil }) {
		ch.negative = denial(svc, shortest)
	}
	return ch
}

// admits returns the part of its networks that the member at a position accepts.
func (c priorityGroups) admits(at int, b *memberState) float64 {
	if c.failOpen {
		return 1
	}
	return b.admits(c.areGuests(at))
}

// denial returns the SOA for a type that the regions of an answer do not have. Other regions may have it, so the SOA's TTL is not longer than ttl, the shortest
// TTL of these regions. It is nil if the zone has no records.
func denial(svc *zones.Service, ttl uint32) *zones.RRset {
	static := svc.Zone.Negative
	if static == nil || static.TTL <= ttl {
		return static
	}
	soa := dns.Copy(static.RRs[0])
	soa.Header().Ttl = ttl
	set, err := zones.NewRRset([]dns.RR{soa}, "", "", svc.Zone.Name)
	if err != nil {
		panic(fmt.Sprintf("the SOA of %s that was packed before does not pack: %v", svc.Zone.Name, err))
	}
	return set
}

// records has the records of one member. They are made when a choice needs them. Many choices have the same member.
type records struct {
	made bool
	set  *zones.RRset
}

// recordsOf returns the records of a member in a state. It makes them only if no other choice has them already.
func (s *Snapshot) recordsOf(svc *zones.Service, j uint16, b *memberState, failOpen bool, f family) *zones.RRset {
	if failOpen || b.ttl != s.members[svc.Index][j].ttl {
		return makeRecords(svc, svc.Members[j], b, failOpen, f)
	}
	r := &s.records[svc.Index][f][j]
	if !r.made {
		*r = records{true, s.sharedRecords(svc, svc.Members[j], b, f)}
	}
	return r.set
}

// A recordsKey has all that decides the records of an announced service in one region.
type recordsKey struct {
	zone      *zones.Zone
	endpoints string
	states    [zones.MaxAddresses]health.State
	ttl       uint32
	family    family
}

// sharedRecords calls makeRecords. Announced services share the result, because thousands of them can have the same addresses.
func (s *Snapshot) sharedRecords(svc *zones.Service, m zones.Member, b *memberState, f family) *zones.RRset {
	if svc.Subtree == nil || svc.Zone.Signer.Signs() {
		return makeRecords(svc, m, b, false, f)
	}
	key := recordsKey{svc.Zone, strings.Join(m.Endpoints(), " "), b.endpoints, b.ttl, f}
	if s.shared[key] == nil {
		s.shared[key] = makeRecords(svc, m, b, false, f)
	}
	return s.shared[key]
}

// usedEndpoints returns a bit for each endpoint that is in a member's answers for a family. These are the endpoints in the best state, or all if the service fails open.
func usedEndpoints(m zones.Member, b *memberState, failOpen bool, f family) (used uint32) {
	var states []health.State
	for i, e := range endpoints(m) {
		if e.family == f {
			states = append(states, b.endpoints[i])
		}
	}
	for i, e := range endpoints(m) {
		if e.family == f && (failOpen || b.endpoints[i] == best(states)) {
			used |= 1 << i
		}
	}
	return used
}

// makeRecords returns one member's records of one family, nil if it has none.
func makeRecords(svc *zones.Service, m zones.Member, b *memberState, failOpen bool, f family) *zones.RRset {
	var rrs []dns.RR
	owner, used := svc.Owner(), usedEndpoints(m, b, failOpen, f)
	for i, e := range endpoints(m) {
		if used&(1<<i) != 0 {
			rrs = append(rrs, record(owner, b.ttl, e))
		}
	}
	if rrs == nil {
		return nil
	}
	set, err := svc.Zone.NewRRset(rrs, owner, svc.TTL)
	if err != nil {
		panic(fmt.Sprintf("an endpoint of %s that was checked at load does not pack: %v", svc.Name, err))
	}
	return set
}

func record(name string, ttl uint32, e endpoint) dns.RR {
	h := dns.RR_Header{Name: name, Class: dns.ClassINET, Ttl: ttl}
	switch e.family {
	case ipv4:
		h.Rrtype = dns.TypeA
		return &dns.A{Hdr: h, A: e.addr.AsSlice()}
	case ipv6:
		h.Rrtype = dns.TypeAAAA
		return &dns.AAAA{Hdr: h, AAAA: e.addr.AsSlice()}
	}
	h.Rrtype = dns.TypeCNAME
	return &dns.CNAME{Hdr: h, Target: e.name}
}

// merges has the partitions in use, by the data that they were made from. Services with the same choices share a partition. A snapshot reuses the
// partitions of the previous snapshot.
type merges map[mergeKey]*geo.Partition

type mergeKey struct {
	network *geo.Map
	class   string
}

func keyOf(network *geo.Map, class []uint32) mergeKey {
	b := make([]byte, 0, 4*len(class))
	for _, c := range class {
		b = binary.LittleEndian.AppendUint32(b, c)
	}
	return mergeKey{network, string(b)}
}

// find returns a partition that was made before, nil if there is none.
func (m merges) find(network *geo.Map, class []uint32, previous *Snapshot) *geo.Partition {
	key := keyOf(network, class)
	if m[key] == nil && previous != nil && previous.merged[key] != nil {
		m[key] = previous.merged[key]
	}
	return m[key]
}

func (m merges) merge(network *geo.Map, class []uint32) *geo.Partition {
	p := network.Merge(class)
	m[keyOf(network, class)] = p
	return p
}

// Merge returns the snapshot that Build makes without Hurry. If this is the same one, Merge returns it itself. It reuses what is merged in another snapshot, which can
// be nil.
func (s *Snapshot) Merge(other *Snapshot) *Snapshot {
	merged, changed := *s, false
	merged.merged, merged.answers = maps.Clone(s.merged), slices.Clone(s.answers)
	for i := range merged.answers {
		for f := range merged.answers[i] {
			t := &merged.answers[i][f]
			if t.class == nil {
				continue
			}
			network := s.Rankings.services[i].network
			if t.network = merged.merged.find(network, t.class, other); t.network == nil {
				t.network = merged.merged.merge(network, t.class)
			}
			t.class, changed = nil, true
		}
	}
	if !changed {
		return s
	}
	return &merged
}
