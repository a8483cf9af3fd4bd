package zones

import (
	"slices"

	"github.com/miekg/dns"
)

// This file adds names to the chain of a zone that the director has signed: announced names (with.go) and challenges (overlay.go).

// An addition is a name that gets more types. It can be new.
type addition struct {
	place
	types []uint16
}

// relink returns the links that additions make or change, sorted.
func (z *Zone) relink(c *chain, added []addition) (changed []link) {
	slices.SortFunc(added, func(a, b addition) int { return inOrder(a.place, b.place) })
	for len(added) > 0 {
		at := before(c.links, []byte(added[0].order))
		old := c.links[at].set.RRs[0].(*dns.NSEC)
		key, name, types := c.links[at].key, old.Hdr.Name, old.TypeBitMap
		end := func(next string) {
			nsec := []dns.RR{z.newNSEC(name, next, types)}
			changed = append(changed, link{key, z.mustPack(append(nsec, z.Signer.Sign(nsec, old.Hdr.Ttl)...), "")})
		}
		for ; len(added) > 0 && before(c.links, []byte(added[0].order)) == at; added = added[1:] {
			if a := added[0]; a.order != key {
				end(textName(a.name))
				key, name, types = a.order, textName(a.name), nil
			}
			types = slices.Concat(types, added[0].types)
		}
		end(old.NextDomain)
	}
	return changed
}

// mustPack is NewRRset for records of the chain.
func (z *Zone) mustPack(rrs []dns.RR, owner string) *RRset {
	set, err := NewRRset(rrs, owner, "", z.Name)
	if err != nil {
		panic("zones: an NSEC record for checked names does not pack: " + err.Error())
	}
	return set
}

// setLink makes a node answer with a new link: in queries for NSEC and RRSIG, and in referrals without a DS.
func (n *Node) setLink(l link) {
	z, rrs := n.Zone, l.set.RRs
	if n.Cut != nil {
		n.Cut = n.Cut.withProof(z, rrs)
		return
	}
	nsec, signatures := z.mustPack(rrs[:1], n.Name), n.RRset(dns.TypeRRSIG)
	if nsec.Signed = z.mustPack(rrs, n.Name); signatures == nil || coveredType(signatures.RRs[0]) == dns.TypeNSEC {
		signatures = z.mustPack(rrs[1:], n.Name)
	}
	n.Sets = append(slices.DeleteFunc(slices.Clone(n.Sets), func(s *RRset) bool { return isProof(s.Type) }), nsec, signatures)
}

// withProof returns the delegation with another proof that it has no DS.
func (c *Cut) withProof(z *Zone, proof []dns.RR) *Cut {
	k, err := newPacker("", c.Name, z.Name)
	if err != nil || c.DS != nil {
		return c
	}
	next, signed := *c, &Cut{Name: c.Name}
	if signed.NS, err = k.RRset(slices.Concat(c.NS.RRs, proof)); err == nil && c.Glue != nil {
		signed.Glue, err = k.RRset(c.Glue.RRs)
	}
	if err != nil {
		return c // its records fill a whole message
	}
	for _, addresses := range c.Signed.Beside {
		if set, err := k.RRset(addresses.RRs); err == nil {
			signed.Beside = append(signed.Beside, set)
		}
	}
	next.Signed = signed
	return &next
}

// withLinks returns the chain with the result of relink.
func (c *chain) withLinks(changed []link) *chain {
	next := *c
	next.links = make([]link, 0, len(c.links)+len(changed))
	for _, l := range c.links {
		for ; len(changed) > 0 && changed[0].key <= l.key; changed = changed[1:] {
			next.links = append(next.links, changed[0])
		}
		if n := len(next.links); n == 0 || next.links[n-1].key != l.key {
			next.links = append(next.links, l)
		}
	}
	next.links = append(next.links, changed...)
	return &next
}
