package zones

import (
	"maps"
	"slices"

	"github.com/miekg/dns"
)

// records returns all records of a zone for transfers.
func (l *loader) records(d *draft) []dns.RR {
	size := len(d.hashed)
	for _, recs := range d.names {
		size += len(recs)
	}
	all := make([]dns.RR, 0, size)
	for _, r := range d.find(d.apex, dns.TypeSOA) {
		all = append(all, r.rr)
	}
	for _, key := range slices.Sorted(maps.Keys(d.names)) {
		n := l.set.names[key]
		for _, r := range d.names[key] {
			switch t := r.rr.Header().Rrtype; {
			case t == dns.TypeSOA:
				continue
			case n != nil && n.Zone == d.zone && (t == dns.TypeSVCB || t == dns.TypeHTTPS):
				all = append(all, n.RRset(t).unsteered(r.rr))
			default:
				all = append(all, r.rr)
			}
		}
	}
	all = append(all, rrsOf(d.hashed)...)
	static := len(all)
	for _, svc := range d.zone.services {
		all = append(all, svc.Unsteered()...)
	}
	d.zone.Steered = len(all) - static
	return all
}

// Unsteered returns the records that a server without steering can serve for the service. These are the addresses of
// all regions. With policy failover, or with host names instead of addresses, only the first region counts.
func (s *Service) Unsteered() (rrs []dns.RR) {
	members := s.Members
	if s.CNAME || s.Policy.hasStandbys() {
		members = members[:1]
	}
	for _, m := range members {
		header := func(t uint16) dns.RR_Header {
			return dns.RR_Header{Name: s.Name, Rrtype: t, Class: dns.ClassINET, Ttl: s.TTL}
		}
		if m.CNAME != "" {
			rrs = append(rrs, &dns.CNAME{Hdr: header(dns.TypeCNAME), Target: m.CNAME})
		}
		for _, a := range m.Addrs {
			if a.Is4() {
				rrs = append(rrs, &dns.A{Hdr: header(dns.TypeA), A: a.AsSlice()})
			} else {
				rrs = append(rrs, &dns.AAAA{Hdr: header(dns.TypeAAAA), AAAA: a.AsSlice()})
			}
		}
	}
	return dns.Dedup(rrs, nil)
}

// unsteered returns a record for servers without steering. Hints from a service become the addresses of Unsteered.
func (s *RRset) unsteered(rr dns.RR) dns.RR {
	if s == nil || s.Hints == nil {
		return rr
	}
	i := slices.Index(s.RRs, rr)
	if i < 0 || s.Hints[i] == nil {
		return rr
	}
	svc := s.Hints[i]
	rr = dns.Copy(rr)
	FillHints(SVCB(rr), &RRset{RRs: svc.Unsteered()})
	return rr
}

// Serial is the zone's version.
func (z *Zone) Serial() uint32 { return z.SOA.RRs[0].(*dns.SOA).Serial }

// SourceSerial is the serial in the zone file, or at the primaries. If the director has keys for the zone, it serves a higher one.
func (z *Zone) SourceSerial() uint32 {
	if z.Signer != nil {
		return z.Serial() - z.Signer.Version()
	}
	return z.Serial()
}

// Diff returns the records that were removed and added between two versions of a zone, without their SOAs.
func Diff(before, after *Zone) (removed, added []dns.RR) {
	was, is := before.Records, after.Records
	if len(was) == len(is) { // most records are shared between versions, so compare only those with different pointers
		was, is = nil, nil
		for i, rr := range after.Records {
			if before.Records[i] != rr {
				was, is = append(was, before.Records[i]), append(is, rr)
			}
		}
	}
	return without(was, is), without(is, was)
}

// without returns the records of rrs that others does not have.
func without(rrs, others []dns.RR) (left []dns.RR) {
	have := make(map[string]bool, len(others))
	for _, rr := range others {
		have[rr.String()] = true
	}
	for _, rr := range rrs {
		if rr.Header().Rrtype != dns.TypeSOA && !have[rr.String()] {
			left = append(left, rr)
		}
	}
	return left
}
