package delegation

import (
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

// contents are the records that matter for the delegation of one zone. All lists are sorted, and all names are in lower case.
type contents struct {
	soa   *dns.SOA // nil if there is none
	ns    []string
	ttl   uint32                  // of the NS records
	addrs map[string][]netip.Addr // by name in ns
}

// read picks the contents for a zone from records. It takes only addresses of names at or below bailiwick.
func read(rrs []dns.RR, zone, bailiwick string) contents {
	c := contents{addrs: map[string][]netip.Addr{}}
	for _, soa := range find[*dns.SOA](rrs, zone) {
		c.soa = soa
	}
	for _, ns := range find[*dns.NS](rrs, zone) {
		c.ns, c.ttl = append(c.ns, dns.CanonicalName(ns.Ns)), ns.Hdr.Ttl
	}
	slices.Sort(c.ns)
	c.ns = slices.Compact(c.ns)
	c.ns = c.ns[:min(len(c.ns), maxNames)]
	for _, name := range c.ns {
		if dns.IsSubDomain(bailiwick, name) {
			c.addrs[name] = addresses(rrs, name)
		}
	}
	return c
}

// find returns the records of one type and name.
func find[T dns.RR](rrs []dns.RR, name string) (found []T) {
	for _, rr := range rrs {
		if t, ok := rr.(T); ok && dns.CanonicalName(rr.Header().Name) == name {
			found = append(found, t)
		}
	}
	return found
}

// addresses returns the addresses of a name.
func addresses(rrs []dns.RR, name string) (addrs []netip.Addr) {
	for _, a := range find[*dns.A](rrs, name) {
		if addr, ok := netip.AddrFromSlice(a.A); ok {
			addrs = append(addrs, addr.Unmap())
		}
	}
	for _, a := range find[*dns.AAAA](rrs, name) {
		if addr, ok := netip.AddrFromSlice(a.AAAA); ok {
			addrs = append(addrs, addr)
		}
	}
	return union(addrs)
}

// union returns the addresses of all lists, sorted.
func union(lists ...[]netip.Addr) []netip.Addr {
	all := slices.Concat(lists...)
	slices.SortFunc(all, netip.Addr.Compare)
	all = slices.Compact(all)
	return all[:min(len(all), maxAddresses)]
}

// without returns the items of a that b does not have.
func without[T comparable](a, b []T) []T {
	return slices.DeleteFunc(slices.Clone(a), func(x T) bool { return slices.Contains(b, x) })
}

// newer tells if serial a comes after serial b (RFC 1982).
func newer(a, b uint32) bool { return int32(a-b) > 0 }

// above returns the name without its first label.
func above(name string) string {
	if i, end := dns.NextLabel(name, 0); !end {
		return name[i:]
	}
	return "."
}

// forParent returns the NS records and the glue that the parent zone needs.
func (c contents) forParent(zone string) (rrs []dns.RR) {
	header := func(name string, t uint16) dns.RR_Header {
		return dns.RR_Header{Name: name, Rrtype: t, Class: dns.ClassINET, Ttl: c.ttl}
	}
	for _, name := range c.ns {
		rrs = append(rrs, &dns.NS{Hdr: header(zone, dns.TypeNS), Ns: name})
	}
	for _, name := range c.ns {
		for _, a := range c.addrs[name] {
			if a.Is4() {
				rrs = append(rrs, &dns.A{Hdr: header(name, dns.TypeA), A: a.AsSlice()})
			} else {
				rrs = append(rrs, &dns.AAAA{Hdr: header(name, dns.TypeAAAA), AAAA: a.AsSlice()})
			}
		}
	}
	return rrs
}
