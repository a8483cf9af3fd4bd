package zones

import (
	"slices"

	"github.com/miekg/dns"
)

// An Overlay has TXT records that are in a zone for some minutes, with the changes of its chain. The director signs the zone. Without these changes, a resolver
// could conclude from a proof for another name that the records do not exist (RFC 8198). It is immutable.
type Overlay struct {
	zone  *Zone
	texts map[string]*Node // the names with records
	names map[string]*Node // those of them that are in the chain, and the new names above them
	links []link           // the new and the changed ones, sorted
}

// NewOverlay returns the overlay for some RRsets of type TXT. Their names are in z, and in lower case. It leaves out those whose names are not vacant.
func (s *Set) NewOverlay(z *Zone, sets [][]dns.RR) *Overlay {
	o := &Overlay{zone: z, texts: map[string]*Node{}, names: map[string]*Node{}}
	var added []place
	for _, rrs := range sets {
		name := rrs[0].Header().Name
		key, err := wireName(name)
		if err != nil {
			continue
		}
		m := s.Find([]byte(key))
		if m.Zone != z || !m.IsVacant() {
			continue
		}
		set, err := z.NewRRset(rrs, name, rrs[0].Header().Ttl)
		if err != nil {
			continue
		}
		o.texts[key] = &Node{Name: name, Zone: z, Sets: []*RRset{set}}
		if m.Kind == Wildcard && key[m.Encloser:] != parent(key) {
			continue // in the chain, it would make its parent exist. Then validators would reject the wildcard's answers for the parent
		}
		added, o.names[key] = append(added, place{z.chain.keyOf(key), key}), o.texts[key]
		for up := parent(key); len(key)-len(up) < m.Encloser && o.names[up] == nil; up = parent(up) {
			o.names[up] = z.empty
		}
	}
	slices.SortFunc(added, inOrder)
	for len(added) > 0 {
		at, n := before(z.chain.links, []byte(added[0].order)), 1
		for n < len(added) && before(z.chain.links, []byte(added[n].order)) == at {
			n++
		}
		o.insert(z.chain.links[at], added[:n])
		added = added[n:]
	}
	return o
}

// insert puts nodes into the chain, behind one of its links.
func (o *Overlay) insert(after link, nodes []place) {
	old := after.set.RRs[0].(*dns.NSEC)
	pack := func(rrs []dns.RR, owner string) *RRset {
		set, err := NewRRset(rrs, owner, "", o.zone.Name)
		if err != nil {
			panic("zones: an NSEC record for checked names does not pack: " + err.Error())
		}
		return set
	}
	signed := func(name, next string, types []uint16) []dns.RR {
		nsec := []dns.RR{o.zone.newNSEC(name, next, types)}
		return append(nsec, o.zone.Signer.Sign(nsec, old.Hdr.Ttl)...)
	}
	o.links = append(o.links, link{after.key, pack(signed(old.Hdr.Name, textName(nodes[0].name), old.TypeBitMap), "")})
	for i, p := range nodes {
		n, next := o.names[p.name], old.NextDomain
		if i+1 < len(nodes) {
			next = textName(nodes[i+1].name)
		}
		rrs := signed(n.Name, next, []uint16{dns.TypeTXT})
		nsec := pack(rrs[:1], n.Name)
		nsec.Signed = pack(rrs, n.Name)
		n.Sets, o.links = append(n.Sets, nsec, pack(rrs[1:], n.Name)), append(o.links, link{p.order, pack(rrs, "")})
	}
}

// linksOf returns the changes of a zone's chain. There are none if o is nil, or for another version of the zone.
func (o *Overlay) linksOf(z *Zone) []link {
	if o == nil || o.zone != z {
		return nil
	}
	return o.links
}

// Match returns the match for a query, from its match in the zone. Names that are not in the chain have their records only for queries of type TXT.
func (o *Overlay) Match(name []byte, qtype uint16, m Match) Match {
	if !m.IsVacant() {
		return m
	}
	if n := o.texts[string(name)]; n != nil && qtype == dns.TypeTXT {
		return Match{Kind: Exact, Zone: m.Zone, Node: n}
	}
	for at := 0; o.zone == m.Zone && (at == 0 || at < m.Encloser); at += 1 + int(name[at]) {
		if n := o.names[string(name[at:])]; n != nil {
			return n.match(at)
		}
	}
	return m
}

// IsVacant tells if the name is in a zone, and has no records of its own there.
func (m Match) IsVacant() bool {
	return m.Kind == Missing || m.Kind == Wildcard || m.Kind == Exact && m.Node.Sets == nil && m.Node.Service == nil
}
