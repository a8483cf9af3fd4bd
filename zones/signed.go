package zones

import (
	"cmp"
	"encoding/base32"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// This file prepares the replies of a zone whose draft has signatures. They came with the zone (verify.go), or the director made them (sign.go).

// addSignatures gives all records of the zone their signed form, and makes its chain.
func (d *draft) addSignatures(s *Set) {
	if d.find(d.apex, dns.TypeRRSIG) == nil {
		return
	}
	if d.zone.chain = d.newChain(); d.zone.chain == nil {
		return // the zone was not verified, so nobody serves it
	}
	for key := range d.names {
		n := s.names[key]
		if d.apexes[key] && key != d.apex {
			n = s.above[key].Node
		}
		switch {
		case n == nil || n.Zone != d.zone || n.Name != textName(key):
		case n.Cut != nil:
			d.signCut(n.Cut, key)
		default:
			d.signNode(n, key)
		}
	}
	d.entrySignatures()
	soa := d.withSignatures(d.apex, []record{{rr: d.zone.Negative.RRs[0]}})
	d.zone.Negative.Signed = d.pack(d.packer("", ""), soa)
}

// withSignatures returns the records of a name and type, followed by their signatures with the same TTL.
func (d *draft) withSignatures(key string, set []record) []record {
	return d.covered(set, d.find(key, dns.TypeRRSIG))
}

// entrySignatures returns the DNSKEY records, followed by the signatures that a DS record can lead to. The signature of a ZSK must not hide that the one of the KSK has expired.
func (d *draft) entrySignatures() []record {
	keys, sigs := d.find(d.apex, dns.TypeDNSKEY), d.find(d.apex, dns.TypeRRSIG)
	if keys == nil {
		return nil
	}
	entries := map[uint16]bool{}
	for _, r := range keys {
		if key, ok := r.rr.(*dns.DNSKEY); ok && key.Flags&dns.SEP != 0 {
			entries[key.KeyTag()] = true
		}
	}
	byEntries := slices.DeleteFunc(slices.Clone(sigs), func(r record) bool { sig, ok := r.rr.(*dns.RRSIG); return !ok || !entries[sig.KeyTag] })
	if set := d.covered(keys, byEntries); len(set) > len(keys) {
		return set
	}
	return d.covered(keys, sigs)
}

// covered returns a set, followed by its signatures. It finds them in others. It notes when the last of them ends.
func (d *draft) covered(set, others []record) []record {
	h, all := set[0].rr.Header(), slices.Clone(set)
	var ends time.Time
	for _, r := range others {
		if sig, ok := r.rr.(*dns.RRSIG); ok && sig.TypeCovered == h.Rrtype {
			all = append(all, record{as(sig, h.Name, h.Ttl), r.file, r.line})
			if t := time.Unix(int64(sig.Expiration), 0); t.After(ends) {
				ends = t
			}
		}
	}
	if z := d.zone; !ends.IsZero() && (z.Expires.IsZero() || ends.Before(z.Expires)) {
		z.Expires = ends
	}
	return all
}

// signNode signs the records of a node, and adds its NSEC and RRSIG records. A query for RRSIG gets the signatures of one RRset, as a query for ANY gets one RRset (RFC 8482, section 7).
func (d *draft) signNode(n *Node, key string) {
	if nsec := d.find(key, dns.TypeNSEC); nsec != nil {
		if set := d.pack(d.packer(n.Name, ""), nsec); set != nil {
			n.Sets = append(n.Sets, set)
		}
	}
	var first []record
	for _, set := range n.Sets {
		all := d.withSignatures(key, d.find(key, set.Type))
		if set.Signed = d.pack(d.packer(n.Name, ""), all); len(first) == 0 {
			first = all[len(set.RRs):]
		}
	}
	if len(first) > 0 {
		if set := d.pack(d.packer(n.Name, ""), first); set != nil {
			n.Sets = append(n.Sets, set)
		}
	}
}

// signCut makes the referral with signatures (RFC 4035, section 3.1.4).
func (d *draft) signCut(c *Cut, key string) {
	authority := slices.Clone(d.find(key, dns.TypeNS))
	if c.DS != nil {
		ds := d.withSignatures(key, d.find(key, dns.TypeDS))
		authority, c.DS.Signed = append(authority, ds...), d.pack(d.packer("", c.Name), ds)
	} else {
		for _, set := range d.zone.chain.deny([]byte(key), Match{Kind: Referral}, nil) {
			for i := 0; set != nil && i < len(set.RRs); i++ {
				authority = append(authority, record{rr: set.RRs[i]})
			}
		}
	}
	k := d.packer("", c.Name)
	c.Signed = &Cut{Name: c.Name, NS: d.pack(k, authority), DS: c.DS.For(true)}
	d.addresses(c.Signed, key, k, true)
}

// newChain returns the chain that the zone uses. It returns nil if the chain is missing or too large.
func (d *draft) newChain() *chain {
	c, sets := d.chainRecords()
	for key, set := range sets {
		packed := d.pack(d.packer("", ""), set)
		if packed == nil {
			return nil
		}
		c.links = append(c.links, link{key, packed})
	}
	if c.links == nil {
		return nil
	}
	slices.SortFunc(c.links, func(a, b link) int { return cmp.Compare(a.key, b.key) })
	return c
}

var base32Hex = base32.HexEncoding.WithPadding(base32.NoPadding)

// chainRecords returns a chain without links, and by key the records for them, with their signatures. During a change, a zone can have several chains. Then the first
// NSEC3PARAM record names the one in use.
func (d *draft) chainRecords() (*chain, map[string][]record) {
	c, sets := &chain{apex: len(d.apex)}, map[string][]record{}
	params := d.find(d.apex, dns.TypeNSEC3PARAM)
	i := slices.IndexFunc(params, func(r record) bool {
		p, ok := r.rr.(*dns.NSEC3PARAM)
		return ok && p.Flags == 0 && p.Hash == dns.SHA1
	})
	if i < 0 {
		for key := range d.names {
			if nsec := d.find(key, dns.TypeNSEC); nsec != nil {
				sets[c.keyOf(key)] = d.withSignatures(key, nsec)
			}
		}
		return c, sets
	}
	p := params[i].rr.(*dns.NSEC3PARAM)
	salt, _ := hex.DecodeString(p.Salt) // the record was packed before
	c.hashed, c.salt, c.iterations = true, string(salt), int(p.Iterations)
	byName := map[string][]record{}
	for _, r := range d.hashed {
		byName[r.rr.Header().Name] = append(byName[r.rr.Header().Name], r)
	}
	for name, recs := range byName {
		label, zone, _ := strings.Cut(name, ".")
		i := slices.IndexFunc(recs, func(r record) bool {
			n, ok := r.rr.(*dns.NSEC3)
			return ok && n.Hash == p.Hash && n.Iterations == p.Iterations && strings.EqualFold(n.Salt, p.Salt)
		})
		if key := hashIn(label); i >= 0 && key != "" && cmp.Or(zone, ".") == d.zone.Name {
			sets[key] = d.covered(recs[i:i+1], recs)
		}
	}
	return c, sets
}

// hashIn returns the hash that a label of NSEC3 stands for, "" if it is none.
func hashIn(label string) string {
	hash, err := base32Hex.DecodeString(strings.ToUpper(label))
	if err != nil {
		return ""
	}
	return string(hash)
}

// isOwn tells if the zone has authority for the records of a name and type, so that they need signatures (RFC 4035, section 2.2).
func (d *draft) isOwn(key string, t uint16) bool {
	hider := d.hider(key, nil)
	return t != dns.TypeRRSIG && (hider == "" || hider == key && (t == dns.TypeDS || t == dns.TypeNSEC))
}

// typesAt returns the types that the chain must list for a name, sorted, without RRSIG and NSEC. It returns nil for a name that a delegation or a DNAME hides.
func (d *draft) typesAt(key string) (types []uint16) {
	hider := d.hider(key, nil)
	for set := range sets(d.names[key]) {
		if t := set[0].rr.Header().Rrtype; !isProof(t) && (hider == "" || hider == key && (t == dns.TypeNS || t == dns.TypeDS)) {
			types = append(types, t)
		}
	}
	return types
}
