package zones

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

// With returns the set with the names that the gates have admitted. The gates must be from s, at most one for each region. Names with the same regions, endpoints and
// settings share one service. So thousands of names behind the same load balancers cost as much as one.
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
	with = &Set{Zones: s.Zones, Services: slices.Clone(s.Services), Regions: s.Regions, Subtrees: s.Subtrees, names: maps.Clone(s.names), labels: s.labels}
	type key struct {
		subtree *Subtree
		parts   string
	}
	services := map[key]*Service{}
	var parts []*announcedName // by position in the members of the template; nil for a region that does not announce the name
	var encoded []byte
	for _, name := range slices.Sorted(maps.Keys(names)) {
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
		svc := services[key{t, string(encoded)}]
		if svc == nil {
			var agree bool
			if svc, agree = t.service(parts); !agree {
				problems = append(problems, fmt.Sprintf("%q has the policy %s, because its regions choose different ones", name[:len(name)-1], svc.Policy))
			}
			svc.Index, svc.Name = len(with.Services), name
			services[key{t, string(encoded)}], with.Services = svc, append(with.Services, svc)
		}
		svc.Names = append(svc.Names, name)
		with.ownNode(s, names[name].wire, svc.Zone).Service = svc
	}
	return with, problems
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
