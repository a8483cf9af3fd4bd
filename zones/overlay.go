package zones

import (
	"github.com/miekg/dns"
)

// An Overlay has TXT records that are in a zone for some minutes, with the changes of its chain. The director signs the zone. Without these changes, a resolver
// could conclude from a proof for another name that the records do not exist (RFC 8198). It is immutable.
type Overlay struct {
	chain *chain           // that it changes
	texts map[string]*Node // the names with records
	names map[string]*Node // the names in the chain, and the new names above them
	links []link           // the new and the changed ones, sorted
}

// NewOverlay returns the overlay for some RRsets of type TXT. Their names are in z, and in lower case. It leaves out those whose names are not vacant.
func (s *Set) NewOverlay(z *Zone, sets [][]dns.RR) *Overlay {
	o := &Overlay{chain: s.chainOf(z), texts: map[string]*Node{}, names: map[string]*Node{}}
	var added []addition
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
		added, o.names[key] = append(added, addition{place{z.chain.keyOf(key), key}, []uint16{dns.TypeTXT}}), o.texts[key]
		for up := parent(key); len(key)-len(up) < m.Encloser && o.names[up] == nil; up = parent(up) {
			o.names[up] = z.empty
		}
	}
	o.links = z.relink(o.chain, added)
	for _, l := range o.links {
		if n := o.names[l.owner()]; n != nil && n != z.empty {
			n.setLink(l)
		}
	}
	return o
}

// linksOf returns the changes of a chain. There are none if o is nil, or for another version of the zone.
func (o *Overlay) linksOf(c *chain) []link {
	if o == nil || o.chain != c {
		return nil
	}
	return o.links
}

// Match returns the match for a query, from its match in s. Names that are not in the chain have their records only for queries of type TXT.
func (o *Overlay) Match(s *Set, name []byte, qtype uint16, m Match) Match {
	if !m.IsVacant() {
		return m
	}
	if n := o.texts[string(name)]; n != nil && qtype == dns.TypeTXT {
		return Match{Kind: Exact, Zone: m.Zone, Node: n}
	}
	for at := 0; o.chain == s.chainOf(m.Zone) && (at == 0 || at < m.Encloser); at += 1 + int(name[at]) {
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
