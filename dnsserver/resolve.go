package dnsserver

import (
	"cmp"
	"net/netip"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// A result has the records for one name and type, by section. Both the fast and the slow way write replies from
// results, so their answers cannot differ.
type result struct {
	rcode     int
	aa        bool
	zone      *zones.Zone                        // nil if no zone has the name
	answer    [zones.MaxAnswers + 1]*zones.RRset // with room for the signatures of several regions
	answers   int                                // number of sets in answer
	authority *zones.RRset                       // nil if there is none
	proof     zones.Proof                        // follows authority
	signed    bool                               // the client asks for signatures, and the zone has them
	glue      *zones.RRset                       // additional records that the reply must have; nil if there are none
	extra     []*zones.RRset                     // additional records that the reply may have
	alias     bool                               // the answer is a CNAME in place of the requested records
	renamed   bool                               // the answer is a DNAME above the name
	service   *zones.Service                     // nil if the answer does not depend on the client; otherwise pick is valid
	pick      steer.Pick
	scope     int       // ECS scope, in bits
	ede       *extended // nil if there is none
	truncated bool      // the client shall ask again over TCP, so there are no records
}

// resolve finds the records of a reply for name. This is the name in the query v, or the current end of its aliases.
func (r *result) resolve(b *BatchContext, name []byte, v *query, source netip.Addr) {
	m := b.Snapshot.Set.Find(name)
	if v.qtype == dns.TypeDS && m.Kind == zones.Exact && len(name) == len(m.Zone.Wire) {
		if above := b.Snapshot.Set.Above(m.Zone); above.Zone != nil {
			m = above // the parent zone has the DS (RFC 4035, section 3.1.4.1)
		}
	}
	var overlay *zones.Overlay
	if b.challenges != nil {
		m, overlay = b.challenges.match(name, v.qtype, m, b)
	}
	r.zone, r.aa, r.signed = m.Zone, true, v.do && m.Zone != nil && m.Zone.IsSigned()
	switch m.Kind {
	case zones.NotAuth:
		r.rcode, r.aa, r.ede = dns.RcodeRefused, false, notAuth
	case zones.Unserved:
		r.rcode, r.aa, r.ede = dns.RcodeServerFailure, false, notReady
		if m.Zone.Absent == "" { // see Challenges.End
			r.ede, r.signed = stopping, false
		}
	case zones.Missing:
		r.rcode = dns.RcodeNameError
		r.authority = m.Zone.Negative
	case zones.Referral:
		r.refer(m.Node.Cut, name, v)
	case zones.Renamed:
		r.add(m.Node.DNAME)
		r.renamed = true
	default:
		r.node(b, m.Node, v, source)
		if r.answers == 0 {
			r.authority = cmp.Or(r.pick.Negative, m.Zone.Negative)
			r.scope = 0 // resolvers cache negative answers for all of their clients (RFC 7871, section 7.4)
		}
	}
	switch {
	case !r.signed:
	case r.denies():
		r.authority, r.proof = r.authority.For(true), b.Snapshot.Set.Deny(name, m, overlay)
	case m.Kind == zones.Wildcard:
		r.proof = b.Snapshot.Set.ProveWildcard(name, m, overlay)
	}
}

// denies tells if the name or the type does not exist.
func (r *result) denies() bool {
	return r.aa && r.answers == 0
}

// refer answers for names at or below a delegation. The parent zone has the DS at the cut (RFC 4035, section 3.1.4.1).
// All other queries get a referral.
func (r *result) refer(cut *zones.Cut, name []byte, v *query) {
	if v.qtype == dns.TypeDS && labels(name) == dns.CountLabel(cut.Name) {
		if r.add(cut.DS); cut.DS == nil {
			r.authority = r.zone.Negative
		}
		return
	}
	r.aa = false
	if r.signed {
		cut = cut.Signed
	}
	r.authority, r.glue, r.extra = cut.NS, cut.Glue, cut.Beside
}

func labels(name []byte) (n int) {
	for i := 0; name[i] != 0; i += 1 + int(name[i]) {
		n++
	}
	return n
}

// node answers from the records and the service of a node.
func (r *result) node(b *BatchContext, n *zones.Node, v *query, source netip.Addr) {
	t := v.qtype
	svc := n.Service
	switch {
	case svc != nil && (svc.CNAME && n.RRset(t) == nil || t == dns.TypeA || t == dns.TypeAAAA):
		r.steer(b, svc, t, v, source)
	case t != dns.TypeANY:
		if r.add(n.RRset(t)); r.answers == 0 {
			r.add(n.RRset(dns.TypeCNAME))
		}
	default: // one RRset is enough (RFC 8482, section 4.1)
		if svc != nil {
			r.steer(b, svc, dns.TypeA, v, source)
		}
		if svc != nil && r.answers == 0 {
			r.steer(b, svc, dns.TypeAAAA, v, source)
		}
		if r.answers == 0 && len(n.Sets) > 0 {
			r.add(n.Sets[0])
		}
	}
	r.alias = r.answers > 0 && r.answer[0].Type == dns.TypeCNAME && t != dns.TypeCNAME && t != dns.TypeANY
}

// steer adds the answer of a service for the client. A name can have only one CNAME, so for a service with CNAMEs only
// the first region counts.
func (r *result) steer(b *BatchContext, svc *zones.Service, qtype uint16, v *query, source netip.Addr) {
	r.service = svc
	var scope int
	scope, r.ede = v.pick(&r.pick, b, svc, qtype, source)
	r.scope = max(r.scope, scope)
	if svc.CNAME {
		r.pick.N = 1
	}
	var signatures *zones.RRset
	if r.signed {
		signatures = r.pick.Sign()
	}
	for _, set := range r.pick.Sets[:r.pick.N] {
		r.put(set)
	}
	r.put(signatures)
}

// pick sets p to a service's answer for the client. It returns the scope and the extended error.
func (v *query) pick(p *steer.Pick, b *BatchContext, svc *zones.Service, qtype uint16, source netip.Addr) (scope int, ede *extended) {
	scope = b.Snapshot.PickFor(p, svc, qtype, source, v.ecs.prefix(), b.Now)
	switch {
	case p.FailOpen:
		ede = failOpen
	case b.Snapshot.Stale:
		ede = stale
	}
	return scope, ede
}

// add adds records to the answer, with their signatures if the client gets them. set can be nil.
func (r *result) add(set *zones.RRset) { r.put(set.For(r.signed)) }

func (r *result) put(set *zones.RRset) {
	if set != nil {
		r.answer[r.answers] = set
		r.answers++
		r.extra = set.Extra
	}
}

// hinted tells if the records have hints that depend on the client.
func (r *result) hinted() bool { return r.answers > 0 && r.answer[0].Hints != nil }

// target returns the target of the alias.
func (r *result) target() string { return r.answer[0].RRs[0].(*dns.CNAME).Target }
