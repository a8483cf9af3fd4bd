package zones

import (
	"slices"

	"github.com/miekg/dns"
)

// Find looks up a name in wire format, in lower case, uncompressed, with the root's zero octet. It follows RFC 4592 and
// RFC 6672, section 3.2, which replaces RFC 1034, section 4.3.2. It does not allocate.
//
// The longest suffix of the name that is a node decides. This node is one of:
//   - the name itself
//   - the cut or the DNAME above it
//   - the closest encloser; its child "*" answers for the missing name
//
// Cuts and DNAMEs have no nodes below them. The nodes of a zone inside another zone belong to the inner zone.
func (s *Set) Find(name []byte) Match {
	if n := s.names[string(name)]; n != nil {
		return n.match(0)
	}
	labels := 0
	for i := 0; name[i] != 0; i += 1 + int(name[i]) {
		labels++
	}
	for at := 0; labels > 0; {
		at, labels = at+1+int(name[at]), labels-1
		if labels > s.labels {
			continue
		}
		if n := s.names[string(name[at:])]; n != nil {
			return n.match(at)
		}
	}
	return Match{}
}

// match returns the result for a name. n is the node with the longest suffix of that name, and at is the offset of this
// suffix.
func (n *Node) match(at int) Match {
	switch {
	case n.Zone.Absent != "":
		return Match{Kind: Unserved, Zone: n.Zone}
	case n.Cut != nil:
		return Match{Kind: Referral, Zone: n.Zone, Node: n}
	case at == 0:
		return Match{Kind: Exact, Zone: n.Zone, Node: n}
	case n.DNAME != nil:
		return Match{Kind: Renamed, Zone: n.Zone, Node: n}
	case n.star != nil:
		return Match{Kind: Wildcard, Zone: n.Zone, Node: n.star, Encloser: at}
	}
	return Match{Kind: Missing, Zone: n.Zone, Encloser: at}
}

// Above returns the result for the apex of a zone in its parent zone, normally a delegation. It has no Zone if the set has no parent zone.
func (s *Set) Above(z *Zone) Match { return s.above[string(z.Wire)] }

// findParents completes the results of Above. A parent zone has set them for the apexes at which it has records.
func (s *Set) findParents() {
	for _, z := range s.Zones {
		if len(z.Wire) == 1 || s.Above(z).Zone != nil {
			continue
		}
		if m := s.undelegated(string(z.Wire)); m.Zone != nil {
			s.above[string(z.Wire)] = m
		}
	}
}

// undelegated returns what the parent zone answers for an apex where it has no records, as for any other missing name.
func (s *Set) undelegated(apex string) Match {
	m, label := s.Find([]byte(parent(apex))), len(apex)-len(parent(apex))
	if m.Kind == Exact {
		return m.Node.match(label)
	}
	m.Encloser += label
	return m
}

// RRset returns the node's records of one type, nil if it has none.
func (n *Node) RRset(qtype uint16) *RRset {
	for _, set := range n.Sets {
		if set.Type == qtype {
			return set
		}
	}
	return nil
}

// Types returns the types of the name's static and steered records, in ascending order (RFC 4034, section 4.1.2). At a
// cut, these are the parent zone's types.
func (n *Node) Types() (types []uint16) {
	for _, set := range n.Sets {
		types = append(types, set.Type)
	}
	if n.Cut != nil {
		types = append(types, dns.TypeNS)
		if n.Cut.DS != nil {
			types = append(types, dns.TypeDS)
		}
	}
	if n.Service != nil {
		for _, m := range n.Service.Members {
			types = append(types, m.types()...)
		}
	}
	slices.Sort(types)
	return slices.Compact(types)
}

func (m *Member) types() (types []uint16) {
	if m.CNAME != "" {
		return []uint16{dns.TypeCNAME}
	}
	for _, a := range m.Addrs {
		if a.Is4() {
			types = append(types, dns.TypeA)
		} else {
			types = append(types, dns.TypeAAAA)
		}
	}
	return types
}

// Lacks tells if a host name is in one of the zones, but does not exist there.
func (s *Set) Lacks(name string) bool {
	wire, err := wireName(dns.Fqdn(name))
	return err == nil && s.Find([]byte(wire)).Kind == Missing
}
