package zones

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/miekg/dns"
)

// forSigning returns the records of a zone file as the director needs them. If it has keys for the zone, it raises the serial, and replaces the signatures and keys of another signer.
// DNSKEY records in a file without signatures stay: a move between two signers needs them. If such a file has CDS or CDNSKEY records, the director adds none.
func (d *draft) forSigning(recs []record) []record {
	signed := slices.ContainsFunc(recs, func(r record) bool { return isProof(r.rr.Header().Rrtype) })
	signer := d.zone.Signer
	if !d.signs && signer == nil {
		d.signed = signed
		return recs
	}
	all, ttl, ownCDS := make([]record, 0, len(recs)), uint32(0), false
	for _, r := range recs {
		h := r.rr.Header()
		forParent := h.Rrtype == dns.TypeCDS || h.Rrtype == dns.TypeCDNSKEY
		isKey := (forParent || h.Rrtype == dns.TypeDNSKEY) && dns.CanonicalName(h.Name) == d.zone.Name
		if isProof(h.Rrtype) || h.Rrtype == dns.TypeNSEC3PARAM || h.Rrtype == dns.TypeZONEMD || isKey && signed {
			continue
		}
		if soa, ok := r.rr.(*dns.SOA); ok && signer != nil {
			raised := *soa
			raised.Serial += signer.Version()
			r.rr, ttl = &raised, h.Ttl
		}
		all, ownCDS = append(all, r), ownCDS || isKey && forParent
	}
	if signer != nil {
		for _, rr := range signer.Records(ttl) {
			if !ownCDS || rr.Header().Rrtype == dns.TypeDNSKEY {
				all = append(all, record{rr: rr})
			}
		}
	}
	return all
}

// checkFamilies reports a service in a signed zone that gives only some clients addresses of a family. The proof that the others get none would hold for all clients.
func (l *loader) checkFamilies(key string, s *Service) {
	if len(s.Members) == 0 {
		return
	}
	want := slices.Compact(s.Members[0].types())
	check := func(key string, m *Member) {
		if m != nil && m.Addrs != nil && want != nil && !s.CNAME && !slices.Equal(slices.Compact(m.types()), want) {
			families := map[uint16]string{dns.TypeA: "only IPv4", dns.TypeAAAA: "only IPv6"}[want[0]]
			if len(want) > 1 {
				families = "IPv4 and IPv6"
			}
			l.report(key+".addresses", m.Addrs, families+", as in the first region. In a signed zone, all clients must get the same kinds of addresses")
		}
	}
	for i := range s.Members {
		check(fmt.Sprintf("%s.regions[%d]", key, i), &s.Members[i])
	}
	check(key+".last_resort", s.LastResort)
	for i, r := range s.Rules {
		check(fmt.Sprintf("%s.rules[%d].last_resort", key, i), r.LastResort)
	}
}

// A place is a name in wire format, with its key in a chain.
type place struct{ order, name string }

func inOrder(a, b place) int { return cmp.Compare(a.order, b.order) }

// sign adds an NSEC chain and signatures to the draft, and to the records for transfers. The chain has the steered names, too. Health changes no name and no type, so it never
// changes the chain.
func (d *draft) sign() {
	z, c := d.zone, &chain{apex: len(d.apex)}
	types, steered := map[string][]uint16{}, [][]dns.RR{}
	for key := range d.names {
		if at := d.typesAt(key); at != nil {
			types[key] = at
		}
	}
	for _, svc := range z.services {
		key, _ := wireName(svc.Name) // it was checked
		types[key] = append(types[key], svc.Members[0].types()...)
		rrs := svc.Unsteered()
		for _, t := range slices.Compact(svc.Members[0].types()) {
			steered = append(steered, slices.DeleteFunc(slices.Clone(rrs), func(rr dns.RR) bool { return rr.Header().Rrtype != t }))
		}
	}
	names := make([]place, 0, len(types))
	for key := range types {
		names = append(names, place{c.keyOf(key), key})
	}
	slices.SortFunc(names, inOrder)
	var all [][]dns.RR
	var owners []string // by position in all
	for i, p := range names {
		for set := range sets(d.names[p.name]) {
			if d.isOwn(p.name, set[0].rr.Header().Rrtype) {
				all, owners = append(all, rrsOf(set)), append(owners, p.name)
			}
		}
		nsec := z.newNSEC(textName(p.name), textName(names[(i+1)%len(names)].name), types[p.name])
		all, owners = append(all, []dns.RR{nsec}), append(owners, p.name)
	}
	before := len(z.Records)
	for i, sigs := range z.Signer.SignZone(append(all, steered...)) {
		if i < len(all) && all[i][0].Header().Rrtype == dns.TypeNSEC {
			sigs = append([]dns.RR{all[i][0]}, sigs...)
		}
		z.Records = append(z.Records, sigs...)
		for j := 0; i < len(all) && j < len(sigs); j++ {
			d.names[owners[i]] = append(d.names[owners[i]], record{rr: sigs[j]})
		}
	}
	z.Steered += len(z.Records) - before
	for _, p := range names {
		slices.SortStableFunc(d.names[p.name], byType)
	}
}

// newNSEC returns the link of a name with some types. It has the TTL of negative answers (RFC 9077).
func (z *Zone) newNSEC(name, next string, types []uint16) *dns.NSEC {
	types = append(slices.Clone(types), dns.TypeRRSIG, dns.TypeNSEC)
	slices.Sort(types)
	return &dns.NSEC{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeNSEC, Class: dns.ClassINET, Ttl: z.Negative.TTL}, NextDomain: next, TypeBitMap: slices.Compact(types)}
}

// NewRRset is the function NewRRset for records that are not in the zone file. If the director signs the zone, the result has a signed form. ttl is the longest TTL of these records.
func (z *Zone) NewRRset(rrs []dns.RR, owner string, ttl uint32) (*RRset, error) {
	set, err := NewRRset(rrs, owner, "", z.Name)
	if err == nil && z.Signer.Signs() {
		set.Signed, err = NewRRset(slices.Concat(rrs, z.Signer.Sign(rrs, ttl)), owner, "", z.Name)
	}
	return set, err
}
