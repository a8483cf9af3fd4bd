// Package dnsserver implements the DNS server: sockets, parsing, EDNS, limits, and replies made from a snapshot. It
// does not know how a snapshot is made.
package dnsserver

import (
	"net/netip"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/dnsserver/udp"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// A BatchContext has the data that all queries of a batch share. Only accepted changes during the batch.
type BatchContext struct {
	Snapshot *steer.Snapshot
	Settings *Settings
	View     func() *view.View                  // for explanations
	Now      time.Time                          // for cookies and rates
	Limiter  *limiter                           // nil: no rate limit
	Journals journals                           // recent changes of the zones, by name
	Notified func(zone string, from netip.Addr) // called for zones with a newer version at their primaries; may be nil

	challenges    *challengeNames // nil: there are none
	refusedUpdate func(*update)   // called for updates with a valid signature that are refused; may be nil
	// accepted is set by Answer if it has accepted an update. The caller must finish it, and send the reply.
	accepted *update

	tick int64 // Now in the form of the snapshot's record of answers; 0: answers are not recorded
}

// note records that a service's regions were in an answer.
func (b *BatchContext) note(svc *zones.Service, p *steer.Pick) {
	if svc != nil {
		b.Snapshot.Answered(svc, p, b.tick)
	}
}

// The limits for the size of a reply, in octets.
const (
	plainUDP = 512 // without EDNS (RFC 1035, section 4.2.1); also the least size with EDNS (RFC 6891, section 6.2.3)
	maxUDP   = udp.MaxReply
	maxTCP   = 65535 // the largest number in the length field before the message
)

// Answer answers a query. It appends the reply to the query q from source to out, and returns the result. It returns
// nil if the packet gets no reply: it is no query, its client is over the rate limit, or it is an update whose reply comes later. All transports use this
// function, except for transfers of zones, which have many messages (tcpListener.transfer). meter may be nil.
//
// Plain queries use the fast way. It reads the packet in place and copies packed records. It needs no lock and no
// clock, and no allocation if out has room. All other queries use the slow way, with the same lookups.
func Answer(out, q []byte, source netip.Addr, t Transport, b *BatchContext, meter *Meter) []byte {
	if !isQuery(q) {
		return nil
	}
	if reply, done := fast(out, q, source, t, b, meter); done {
		return reply
	}
	return slow(out, q, source, t, b, meter)
}

// isQuery rejects packets without a header, and replies. Otherwise two servers could answer each other for ever.
func isQuery(q []byte) bool { return len(q) >= headerLen && q[2]&flagQR == 0 }

// fast answers a plain query. done is false if the query is not plain, or if packed records alone cannot make its
// reply.
func fast(out, q []byte, source netip.Addr, t Transport, b *BatchContext, meter *Meter) (reply []byte, done bool) {
	var v query
	if !v.read(q) || isExplain(v.name()) || v.qtype == dns.TypeAXFR || v.qtype == dns.TypeIXFR {
		return nil, false
	}
	v.admit(b, source, t)
	var r result
	r.resolve(b, v.name(), &v, source)
	if r.renamed || r.hinted() || t.isStream() && r.reach(&v) > zones.MaxPointer || r.zone != nil && r.zone.Catalog || r.alias && r.follows(b.Snapshot) {
		return nil, false
	}
	if b.isLimited(t, &v, source) {
		switch b.limit(t, &v, source, classOf(r.rcode, r.answers > 0, r.aa), r.reach(&v)) {
		case drop:
			return nil, true
		case slip:
			rcode := v.slipRcode()
			r = result{rcode: rcode, aa: r.aa, zone: r.zone, truncated: rcode == dns.RcodeSuccess}
		}
	}
	set := b.Snapshot.Set
	meter.query(set, r.zone, v.qtype, r.rcode, t)
	meter.answer(set, &r)
	b.note(r.service, &r.pick)
	return r.write(out, q, &v, v.limit(t)), true
}

// follows tells if the alias in the answer leads to a name in the zones.
func (r *result) follows(s *steer.Snapshot) bool {
	var buf [maxName]byte
	n := wireName(buf[:], r.target())
	return n > 0 && s.Set.Find(buf[:n]).Zone != nil
}

// wireName writes an absolute name into b in wire format, in lower case. It returns its length, 0 if b is too small.
func wireName(b []byte, name string) int {
	n, err := dns.PackDomainName(name, b, 0, nil, false)
	if err != nil {
		return 0
	}
	for i, c := range b[:n] { // lengths of labels are below 'A', so they do not change
		if 'A' <= c && c <= 'Z' {
			b[i] = c + 'a' - 'A'
		}
	}
	return n
}
