package zones

import "github.com/miekg/dns"

// maxExtra is the most octets of additional records for one answer. More hardly fit into a UDP reply of 1232 octets, together with the answer. Each answer has its
// own copy of them in memory, so without a limit a short zone file could fill it.
const maxExtra = 800

var addressTypes = []uint16{dns.TypeA, dns.TypeAAAA}

// extras adds to the zone's RRsets the addresses that clients will ask for next. The nodes of the set exist, and hints
// are filled in.
func (d *draft) extras(s *Set) {
	for key := range d.names {
		n := s.names[key]
		if n == nil || n.Zone != d.zone {
			continue
		}
		for _, set := range n.Sets {
			switch set.Type {
			case dns.TypeNS, dns.TypeMX, dns.TypeSRV, dns.TypeSVCB, dns.TypeHTTPS:
				d.extra(s, n, set, false)
				if set.Signed != nil && !isWildcard(key) {
					d.extra(s, n, set.Signed, true)
				}
			}
		}
	}
}

// extra adds the addresses of the names in a node's RRset, each name once. If a wildcard matches a name, the records
// get that name. Steered addresses are left out, because they depend on the client. With signatures, addresses from wildcards are left out, too, because they would need proofs.
func (d *draft) extra(s *Set, n *Node, set *RRset, signatures bool) {
	k := d.packer(n.Name, "")
	seen, size := map[string]bool{}, 0
	for _, rr := range set.RRs {
		name, types := wanted(rr)
		own := name == "."
		if own {
			name = n.Name
		}
		host, err := wireName(name)
		if types == nil || err != nil || seen[host] || isWildcard(host) && !own {
			continue
		}
		seen[host] = true
		m := s.Find([]byte(host))
		if m.Zone != d.zone || m.Kind != Exact && (m.Kind != Wildcard || signatures) {
			continue
		}
		for _, t := range types {
			found := m.Node.RRset(t).For(signatures)
			if found == nil || found == set || found.Hints != nil || size+len(found.Packed.Wire) > maxExtra {
				continue
			}
			size += len(found.Packed.Wire)
			if k.out.Count == 0 {
				if _, err := k.pack(set.RRs); err != nil {
					return // Pack accepted the name before
				}
			}
			extra, err := k.RRset(named(found.RRs, m.Node.Name, textName(host)))
			if err != nil {
				return // the names have too many addresses, and additional records are optional
			}
			set.Extra = append(set.Extra, extra)
		}
	}
}

// wanted returns the name and types that a client will ask for after it received rr (RFC 1035, section 3.3; RFC 2782;
// RFC 9460, section 4.1). The name "." means rr's own name. There are no types if the client needs nothing more.
func wanted(rr dns.RR) (name string, types []uint16) {
	switch rr := rr.(type) {
	case *dns.NS:
		name = rr.Ns
	case *dns.MX:
		name = rr.Mx
	case *dns.SRV:
		name = rr.Target
	}
	switch svcb := SVCB(rr); {
	case svcb != nil && svcb.Priority > 0:
		return svcb.Target, addressTypes
	case svcb != nil && svcb.Target != ".": // an alias for this name
		return svcb.Target, append([]uint16{rr.Header().Rrtype}, addressTypes...)
	case name == "" || name == ".":
		return "", nil
	}
	return name, addressTypes
}

// named returns the records of owner under another name.
func named(rrs []dns.RR, owner, name string) []dns.RR {
	if name == owner {
		return rrs
	}
	other := make([]dns.RR, len(rrs))
	for i, rr := range rrs {
		other[i] = dns.Copy(rr)
		other[i].Header().Name = name
	}
	return other
}
