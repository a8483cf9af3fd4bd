package zones

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// With returns the set with the names that the gates have admitted. The gates must be from s, at most one for each region. Names with the same regions, endpoints and
// settings share one service. So thousands of names behind the same load balancers cost as much as one. In a signed zone, each name has its own service, because it has its own signatures.
//
// The zones stay the same, with their serials. So transfers do not have these names.
func (s *Set) With(gates []*Gate) (with *Set, problems []string) {
	byRegion, names := make([]*Gate, len(s.Regions)), map[string]*announcedName{}
	for _, g := range gates {
		if g.region >= 0 {
			byRegion[g.region] = g
			maps.Copy(names, g.names)
		}
	}
	if len(names) == 0 {
		return s, nil
	}
	with = &Set{Zones: s.Zones, Services: slices.Clone(s.Services), Regions: s.Regions, Subtrees: s.Subtrees, names: maps.Clone(s.names), above: s.above, labels: s.labels}
	type key struct {
		subtree *Subtree
		parts   string
	}
	services := map[key]*Service{}
	var parts []*announcedName // by position in the members of the template; nil for a region that does not announce the name
	var encoded []byte
	added := map[*Zone][]addition{}
	for _, name := range slices.SortedFunc(maps.Keys(names), wildcardsFirst) {
		t := names[name].subtree
		if t.Template.Zone.Absent != "" {
			continue
		}
		parts, encoded = parts[:0], encoded[:0]
		for _, m := range t.Template.Members {
			var n *announcedName
			if g := byRegion[m.Region]; g != nil {
				n = g.names[name]
			}
			parts, encoded = append(parts, n), n.encode(encoded)
		}
		z := t.Template.Zone
		if z.Signer.Signs() {
			if !t.keepCommonFamilies(parts) {
				problems = append(problems, fmt.Sprintf("%q does not get all of its addresses. In a signed zone, all regions and each last_resort need the same kinds: IPv4, IPv6, or both", name[:len(name)-1]))
			}
			if !slices.ContainsFunc(parts, func(n *announcedName) bool { return n != nil }) {
				continue
			}
			encoded = append(encoded, name...)
		}
		svc := services[key{t, string(encoded)}]
		if svc == nil {
			var agree bool
			if svc, agree = t.service(parts); !agree {
				problems = append(problems, fmt.Sprintf("%q has the policy %s, because its regions choose different ones", name[:len(name)-1], svc.Policy))
			}
			svc.Index = len(with.Services)
			services[key{t, string(encoded)}], with.Services = svc, append(with.Services, svc)
		}
		svc.Names = append(svc.Names, name)
		if z.Signer.Signs() {
			added[z] = append(added[z], with.addSignedName(s, names[name].wire, svc)...)
		} else {
			with.addName(s, names[name].wire, svc)
		}
	}
	with.addToChains(s, added)
	for _, svc := range with.Services[len(s.Services):] {
		slices.Sort(svc.Names)
		svc.Name = svc.Names[0]
	}
	return with, problems
}

// wildcardsFirst sorts a wildcard before all names that it covers. "*" is before all other characters of a host name.
func wildcardsFirst(a, b string) int {
	return cmp.Or(strings.Count(a, ".")-strings.Count(b, "."), strings.Compare(a, b))
}

// addName gives a name a service. In a zone file, a name hides a wildcard from its parents and from all names below them (RFC 4592). Here it does not: one region
// could otherwise take names away that another region serves.
func (s *Set) addName(base *Set, key string, svc *Service) {
	top := key
	if isWildcard(key) {
		top = parent(key)
	}
	cover := s.Find([]byte(top))
	var missing []string
	for up := parent(top); cover.Kind == Wildcard && s.names[up] == nil; up = parent(up) {
		missing = append(missing, up)
	}
	s.ownNode(base, key, svc.Zone).Service = svc
	for _, up := range missing {
		delete(s.names, up)
	}
	if top != key {
		s.stopAtSubtrees(key, svc.Subtree)
	}
	switch n := s.names[top]; {
	case cover.Kind != Wildcard:
	case top == key:
		n.star = cover.Node
	default:
		n.Sets, n.Service = cover.Node.Sets, cover.Node.Service
	}
}

// addSignedName is addName for a signed zone. Here, a name hides a wildcard as in a zone file, because validators insist on it. It returns what the chain needs.
func (s *Set) addSignedName(base *Set, key string, svc *Service) []addition {
	z := svc.Zone
	s.ownNode(base, key, z).Service = svc
	added := []addition{{place{z.chain.keyOf(key), key}, svc.Members[0].types()}}
	for _, t := range s.Subtrees { // see stopAtSubtrees
		if !isWildcard(key) || t == svc.Subtree {
			continue
		}
		if m := s.Find([]byte(t.wire)); m.Kind == Wildcard && m.Node == s.names[key] {
			s.ownNode(base, t.wire, z)
			added = append(added, addition{place: place{z.chain.keyOf(t.wire), t.wire}})
		}
	}
	return added
}

// addToChains makes the chains of signed zones with announced names.
func (s *Set) addToChains(base *Set, added map[*Zone][]addition) {
	s.chains = map[*Zone]*chain{}
	for z, names := range added {
		changed := z.relink(z.chain, names)
		s.chains[z] = z.chain.withLinks(changed)
		for _, l := range changed {
			if key := l.owner(); s.names[key] != nil && s.names[key].Zone == z { // otherwise it is the apex of another zone
				s.ownNode(base, key, z).setLink(l)
			}
		}
	}
}

// keepCommonFamilies removes from the parts of a name the addresses of a family that not all clients could get. Most clients need IPv4. So if any region has it, regions
// without it are removed. It returns false if it removed anything.
func (t *Subtree) keepCommonFamilies(parts []*announcedName) (unchanged bool) {
	if t.Template.CNAME {
		return true
	}
	familyOf := func(address string) uint16 {
		if strings.Contains(address, ":") {
			return dns.TypeAAAA
		}
		return dns.TypeA
	}
	lastResorts := []*Member{t.Template.LastResort}
	for _, r := range t.Template.Rules {
		lastResorts = append(lastResorts, r.LastResort)
	}
	has := func(n *announcedName, f uint16) bool {
		return n != nil && slices.ContainsFunc(n.endpoints, func(e string) bool { return familyOf(e) == f })
	}
	var all []uint16 // the families that stay; the regions with the first one stay
	for _, f := range addressTypes {
		offered := slices.ContainsFunc(parts, func(n *announcedName) bool { return has(n, f) })
		lacks := slices.ContainsFunc(lastResorts, func(m *Member) bool { return m != nil && !slices.Contains(m.types(), f) }) ||
			all != nil && slices.ContainsFunc(parts, func(n *announcedName) bool { return has(n, all[0]) && !has(n, f) })
		if offered && !lacks {
			all = append(all, f)
		}
	}
	unchanged = true
	for i, n := range parts {
		if n == nil {
			continue
		}
		kept := *n
		kept.endpoints = slices.DeleteFunc(slices.Clone(n.endpoints), func(e string) bool { return !slices.Contains(all, familyOf(e)) })
		if parts[i], unchanged = &kept, unchanged && len(kept.endpoints) == len(n.endpoints); all == nil || !has(n, all[0]) {
			parts[i], unchanged = nil, false
		}
	}
	return unchanged
}

// stopAtSubtrees keeps an announced wildcard out of smaller subtrees. They can belong to other regions.
func (s *Set) stopAtSubtrees(wildcard string, own *Subtree) {
	for _, t := range s.Subtrees {
		if m := s.Find([]byte(t.wire)); t != own && m.Kind == Wildcard && m.Node == s.names[wildcard] {
			s.names[t.wire], s.labels = m.Zone.empty, max(s.labels, dns.CountLabel(t.Under))
		}
	}
}

// Announces tells if the set has an announced name.
func (s *Set) Announces(name string) bool {
	wire, err := wireName(dns.Fqdn(name))
	n := s.names[wire]
	return err == nil && n != nil && n.Service != nil && n.Service.Subtree != nil
}

// encode appends all that decides the answers of a region for a name. n can be nil.
func (n *announcedName) encode(b []byte) []byte {
	if n != nil {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(append(b, 1), uint32(n.ttl)), math.Float64bits(n.weight))
		b = append(b, n.steer...)
		for _, e := range n.endpoints {
			b = append(append(b, ' '), e...)
		}
	}
	return append(b, 0)
}

// ownNode returns the node of a name, which the caller may change. s shares its nodes with base, so ownNode copies those that it has to change.
func (s *Set) ownNode(base *Set, key string, z *Zone) *Node {
	own := func(key string) *Node {
		n := s.names[key]
		if n != nil && n != z.empty && n == base.names[key] {
			n = new(*n)
			s.names[key] = n
		}
		return n
	}
	own(key)
	if !isWildcard(key) {
		return s.node(key, z)
	}
	own(parent(key))
	n := s.node(key, z)
	s.node(parent(key), z).star = n
	return n
}

// service returns the service for a name, from what each region of the template announces. agree is false if the regions choose different policies.
func (t *Subtree) service(parts []*announcedName) (s *Service, agree bool) {
	s, agree = new(*t.Template), true
	s.Members, s.Rules = nil, nil
	ttl, steer := 0, ""
	at := make([]int, len(parts)) // position in the service, by position in the template; -1: none
	for i, n := range parts {
		if at[i] = -1; n == nil {
			continue
		}
		at[i] = len(s.Members)
		s.Members = append(s.Members, n.member(t.Template.Members[i]))
		agree = agree && (steer == "" || n.steer == "" || steer == n.steer)
		ttl, steer = lowest(ttl, n.ttl), cmp.Or(steer, n.steer)
	}
	if s.TTL = cmp.Or(uint32(ttl), s.TTL); agree && steer != "" {
		s.Policy = Policy(slices.Index(policyNames[:], steer))
	}
	for _, r := range t.Template.Rules {
		groups := r.Groups
		r.Groups = nil
		for _, all := range groups {
			var group []uint16
			for _, i := range all {
				if at[i] >= 0 {
					group = append(group, uint16(at[i]))
				}
			}
			if group != nil {
				r.Groups = append(r.Groups, group)
			}
		}
		s.Rules = append(s.Rules, r)
	}
	return s, agree
}

// member returns a member of the template with the endpoints and the weight of the name.
func (n *announcedName) member(m Member) Member {
	m.Weight = cmp.Or(n.weight, m.Weight)
	if n.subtree.Template.CNAME {
		m.CNAME = n.endpoints[0]
	} else {
		for _, e := range n.endpoints {
			m.Addrs = append(m.Addrs, netip.MustParseAddr(e))
		}
		slices.SortFunc(m.Addrs, netip.Addr.Compare)
	}
	m.endpoints = m.Endpoints()
	return m
}
