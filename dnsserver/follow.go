package dnsserver

import (
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// maxAliases is the most names in a chain of aliases that the server follows. Valid zones have fewer, and resolvers do
// not follow more (Unbound and BIND 11).
const maxAliases = 12

// follow answers from the zones. It follows aliases as long as they stay in these zones. The rcode and the authority
// section are those for the last name (RFC 6604, section 3). The AA flag is about the first name (RFC 1035, section
// 4.1.1).
func (req *request) follow() (first *zones.Zone) {
	owner, name := req.reply.Question[0].Name, req.v.low
	n := req.v.nameLen
	for i := 0; ; i++ {
		var r result
		r.resolve(req.batch, name[:n], &req.v, req.source)
		end := ""
		if i == 0 {
			first, req.reply.Authoritative = r.zone, r.aa
		} else {
			end = req.ends(&r, owner)
		}
		if req.traced {
			req.visits = append(req.visits, visit{owner, end, r})
		}
		if end != "" {
			return first
		}
		req.add(&r, owner)
		target := ""
		switch {
		case r.renamed:
			if target = req.rename(&r, owner); req.v.qtype == dns.TypeCNAME || req.v.qtype == dns.TypeANY {
				return first // the new CNAME itself is the answer
			}
		case r.alias:
			target = r.target()
		}
		if target == "" || i+1 == maxAliases {
			return first
		}
		owner = target
		n = wireName(name[:], owner)
	}
}

// ends says why the reply ends before the name owner, to which an alias led. It returns the rest of a sentence that begins with this name,
// or "" if the reply goes on. If the reply ends, the resolver asks for the name by itself.
func (req *request) ends(r *result, owner string) string {
	switch {
	case r.zone == nil:
		return "is in none of the zones served here"
	case req.hides(r.zone):
		return "is in a zone that this client may not read"
	case r.answers > 0 && req.owns(owner):
		return "is in the answer already: the aliases form a loop"
	case r.denies() && req.v.ecs.data != nil && req.scope > 0:
		// The aliases are for this client subnet alone. Resolvers would keep the denial for all (RFC 7871, section 7.4).
		return "has no such records; the resolver finds that out with its own query"
	}
	return ""
}

// rename adds the CNAME that the DNAME of r makes for owner, a name below it. It returns the new name. If that has more
// than 255 octets, rename returns "" and sets the rcode (RFC 6672, sections 2.2 and 3.1).
func (req *request) rename(r *result, owner string) (target string) {
	dname := r.answer[0].RRs[0].(*dns.DNAME)
	if target = zones.Rename(dname, owner); target == "" {
		req.reply.Rcode = dns.RcodeYXDomain
		return ""
	}
	req.reply.Answer = append(req.reply.Answer, &dns.CNAME{
		Hdr: dns.RR_Header{Name: owner, Rrtype: dns.TypeCNAME, Class: dns.ClassINET, Ttl: dname.Hdr.Ttl}, Target: target,
	})
	return target
}

// owns tells if the answer has a CNAME with that name. Then the aliases form a loop.
func (req *request) owns(name string) bool {
	return slices.ContainsFunc(req.reply.Answer, func(rr dns.RR) bool {
		return rr.Header().Rrtype == dns.TypeCNAME && strings.EqualFold(rr.Header().Name, name)
	})
}

// add adds the records for one name of the chain.
func (req *request) add(r *result, owner string) {
	req.reply.Rcode = r.rcode
	req.scope = max(req.scope, r.scope)
	if req.ede == nil {
		req.ede = r.ede
	}
	req.meter.answer(req.snapshot.Set, r)
	req.batch.note(r.service, &r.pick)
	before := req.reply.Answer
	for _, set := range r.answer[:r.answers] {
		rrs := make([]dns.RR, len(set.RRs))
		for i, rr := range set.RRs {
			rrs[i] = dns.Copy(rr)
		}
		req.hint(set, rrs)
		for _, rr := range rrs {
			if !r.renamed {
				rr.Header().Name = owner // a wildcard's record gets the name in the query
			}
			if !has(before, rr) { // a DNAME may rename twice, and may itself be the record at the end
				req.reply.Answer = append(req.reply.Answer, rr)
			}
		}
	}
	if r.authority != nil {
		req.reply.Ns = append(req.reply.Ns, r.authority.RRs...)
	}
	for _, set := range r.proof {
		if set != nil && !has(req.reply.Ns, set.RRs[0]) { // several names of the chain can need the same proof
			req.reply.Ns = append(req.reply.Ns, set.RRs...)
		}
	}
	if r.glue != nil {
		req.reply.Extra = append(req.reply.Extra, r.glue.RRs...)
	}
	for _, set := range r.extra {
		rrs := set.RRs
		if own := rrs[0].Header().Name; r.answers > 0 && own == r.answer[0].RRs[0].Header().Name { // it may be a wildcard
			rrs = slices.Clone(rrs)
			for i := range rrs {
				rrs[i] = dns.Copy(rrs[i])
				rrs[i].Header().Name = owner
			}
		}
		req.extra = append(req.extra, rrs)
	}
}

// hint fills in the hints with the addresses of this client's region, in copies of the records. So the hints always
// match the client's answers for A and AAAA, and have no longer TTL.
func (req *request) hint(set *zones.RRset, rrs []dns.RR) {
	ttl := set.TTL
	for i, svc := range set.Hints {
		if svc == nil {
			continue
		}
		var addresses []*zones.RRset
		for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
			var p steer.Pick
			scope, ede := req.v.pick(&p, req.batch, svc, qtype, req.source)
			req.batch.note(svc, &p)
			req.scope = max(req.scope, scope)
			if req.ede == nil {
				req.ede = ede
			}
			if p.Negative != nil {
				ttl = min(ttl, p.Negative.TTL)
			}
			for _, a := range p.Sets[:p.N] {
				if a != nil {
					addresses = append(addresses, a)
					ttl = min(ttl, a.TTL)
				}
			}
		}
		zones.FillHints(zones.SVCB(rrs[i]), addresses...)
	}
	for _, rr := range rrs {
		rr.Header().Ttl = ttl
	}
}

// has tells if rrs have a record.
func has(rrs []dns.RR, rr dns.RR) bool {
	return slices.ContainsFunc(rrs, func(have dns.RR) bool { return dns.IsDuplicate(have, rr) })
}
