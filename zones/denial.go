package zones

import (
	"cmp"
	"crypto/sha1"

	"github.com/miekg/dns"
)

// A chain has the NSEC or NSEC3 records of a zone. Each says that no name exists between its own and the next one.
type chain struct {
	links []link // sorted by key; at least one
	apex  int    // the length of the zone's name

	// Only with NSEC3.
	hashed     bool
	salt       string
	iterations int
}

// A link is one record of a chain.
type link struct {
	key string // see chain.key
	set *RRset // the record and its signatures, packed for any name in the zone
}

// owner returns the name of a link in wire format.
func (l link) owner() string {
	name, _ := wireName(l.set.RRs[0].Header().Name) // it was packed
	return name
}

// chainOf returns the chain of a zone, with the announced names of the set.
func (s *Set) chainOf(z *Zone) *chain { return cmp.Or(s.chains[z], z.chain) }

// maxIterations is the most extra rounds of the hash of NSEC3. Each query for a missing name costs three hashes. Most validators ignore zones with more (RFC 9276).
const maxIterations = 150

// maxKey is the most octets of a link's key, and of a name with the longest salt.
const maxKey = 2 * maxName

// key writes the place of a name in the chain into room. With NSEC, the keys of names sort like the names (RFC 4034, section 6.1): labels from right to left, each
// followed by a zero. With NSEC3, the key is the hash (RFC 5155, section 5).
func (c *chain) key(room *[maxKey]byte, name []byte) []byte {
	if c.hashed {
		sum := sha1.Sum(append(append(room[:0], name...), c.salt...))
		for range c.iterations {
			sum = sha1.Sum(append(append(room[:0], sum[:]...), c.salt...))
		}
		return append(room[:0], sum[:]...)
	}
	var starts [maxName / 2]uint8
	n := 0
	for at := 0; at < len(name)-c.apex; at += 1 + int(name[at]) {
		starts[n] = uint8(at)
		n++
	}
	key := room[:0]
	for n--; n >= 0; n-- {
		at := int(starts[n])
		for _, b := range name[at+1 : at+1+int(name[at])] {
			if b <= 1 { // so that only the end of a label is zero
				key = append(key, 1)
				b++
			}
			key = append(key, b)
		}
		key = append(key, 0)
	}
	return key
}

func (c *chain) keyOf(name string) string {
	var room [maxKey]byte
	return string(c.key(&room, []byte(name)))
}

// before returns the position of the last link whose key is not greater than key, -1 if there is none.
func before(links []link, key []byte) int {
	lo, hi := 0, len(links)
	for lo < hi {
		if mid := int(uint(lo+hi) >> 1); links[mid].key <= string(key) {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	return lo - 1
}

// find returns the record of a name, or else the one that covers the name. The links in changed have priority.
func (c *chain) find(name []byte, changed []link) (set *RRset, matches bool) {
	var room [maxKey]byte
	key := c.key(&room, name)
	l := &c.links[len(c.links)-1] // the chain is a ring
	if i := before(c.links, key); i >= 0 {
		l = &c.links[i]
	}
	if i := before(changed, key); i >= 0 && changed[i].key >= l.key {
		l = &changed[i]
	}
	return l.set, l.key == string(key)
}

// A Proof has the records that show what does not exist. They are at its beginning.
type Proof [3]*RRset

func (p *Proof) add(set *RRset) {
	for i, have := range p {
		if have == nil || have == set {
			p[i] = set
			return
		}
	}
}

// IsSigned tells if the zone has signatures. They can come from its file, or from the director.
func (z *Zone) IsSigned() bool { return z.chain != nil }

// Deny returns the proof that a name or a type does not exist in a signed zone (RFC 4035, section 3.1.3; RFC 5155, section 7.2). m is the match of the name.
// o can be nil. Deny does not allocate.
func (s *Set) Deny(name []byte, m Match, o *Overlay) Proof {
	c := s.chainOf(m.Zone)
	return c.deny(name, m, o.linksOf(c))
}

func (c *chain) deny(name []byte, m Match, changed []link) (p Proof) {
	exists, encloser := m.Kind != Wildcard && m.Kind != Missing, m.Encloser
	if exists || !c.hashed {
		set, matches := c.find(name, changed)
		if exists && (matches || !c.hashed) {
			return Proof{set}
		}
		if !c.hashed {
			p.add(set)
		}
	}
	if c.hashed {
		if exists { // the chain has opted out of it
			encloser = 1 + int(name[0])
		}
		encloser = c.proveEncloser(&p, name, encloser)
	}
	if !exists {
		var star [maxName]byte // the encloser is shorter than the name
		set, _ := c.find(append(append(star[:0], 1, '*'), name[encloser:]...), changed)
		p.add(set)
	}
	return p
}

// proveEncloser adds the records that show the longest suffix of a name that is in an NSEC3 chain (RFC 5155, section 7.2.1). It is at the offset from or behind it.
func (c *chain) proveEncloser(p *Proof, name []byte, from int) (encloser int) {
	for encloser = from; ; encloser += 1 + int(name[encloser]) {
		if set, matches := c.find(name[encloser:], nil); matches || len(name)-encloser <= c.apex {
			p.add(set)
			break
		}
	}
	set, _ := c.find(nextCloser(name, encloser), nil)
	p.add(set)
	return encloser
}

// nextCloser returns the suffix of a name that has one more label than the suffix at encloser.
func nextCloser(name []byte, encloser int) []byte {
	at := 0
	for at+1+int(name[at]) < encloser {
		at += 1 + int(name[at])
	}
	return name[at:]
}

// ProveWildcard returns the proof that the wildcard of m may answer for a name in a signed zone: no nearer name exists. o can be nil. It does not allocate.
func (s *Set) ProveWildcard(name []byte, m Match, o *Overlay) Proof {
	c := s.chainOf(m.Zone)
	if c.hashed {
		name = nextCloser(name, m.Encloser)
	}
	set, _ := c.find(name, o.linksOf(c))
	return Proof{set}
}

// isProof tells if records of a type say something about other records of their name.
func isProof(t uint16) bool { return t == dns.TypeRRSIG || t == dns.TypeNSEC || t == dns.TypeNSEC3 }

// coveredType returns the type of a record, and for a signature the type that it covers.
func coveredType(rr dns.RR) uint16 {
	if sig, ok := rr.(*dns.RRSIG); ok {
		return sig.TypeCovered
	}
	return rr.Header().Rrtype
}
