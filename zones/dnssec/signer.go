package dnssec

import (
	"crypto/sha256"
	"encoding/binary"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/parallel"
)

// Week is how long a director uses the same signatures. They are valid from a week before that to a week after it. So its clock can be wrong by almost a week.
const Week = 7 * 24 * time.Hour

// MaxKeyTTL is the longest TTL of DNSKEY, CDS and CDNSKEY records, in seconds. A roll waits for it.
const MaxKeyTTL = 3600

// A Signer signs the records of one zone, for one week. Any number of goroutines may use it.
type Signer struct {
	Zone string
	Keys []*Key // all keys of the zone, also those that are not in use

	week            time.Time // when it began
	version         uint32
	ofKeys, ofOther []*Key // sign DNSKEY, CDS and CDNSKEY; sign all other records
	cache           *cache
}

// NewSigner returns the signer for a moment. Check must have accepted the keys. It reuses the signatures of previous, which can be nil.
func NewSigner(zone string, keys []*Key, now time.Time, previous *Signer) *Signer {
	// Each zone begins its week at another hour, so that a director with many zones does not sign all of them at once.
	sum := sha256.Sum256([]byte(zone))
	first := time.Unix(0, 0).Add(time.Duration(binary.BigEndian.Uint32(sum[:])) % (Week / time.Hour) * time.Hour)
	weeks := now.Sub(first) / Week
	s := &Signer{Zone: zone, Keys: keys, week: first.Add(weeks * Week), version: uint32(weeks), cache: &cache{}}
	if previous != nil && previous.week.Equal(s.week) {
		s.cache = previous.cache
	} else if previous != nil {
		s.cache.made.Store(previous.Made())
	}
	for _, k := range keys {
		s.version++
		for _, e := range changes {
			if k.has(e) {
				s.version++
			}
		}
		// Is there a key of the other kind, KSK or ZSK, that does the other half of the work? A key from a roll neither gives nor takes work.
		shares := !k.has(Roll) && slices.ContainsFunc(keys, func(o *Key) bool {
			return o.IsEntry() != k.IsEntry() && o.DNSKEY.Algorithm == k.DNSKEY.Algorithm && o.Signs() && !o.has(Roll)
		})
		if k.IsInUse() && (k.IsEntry() || !shares) {
			s.ofKeys = append(s.ofKeys, k)
		}
		if k.Signs() && (!k.IsEntry() || !shares) {
			s.ofOther = append(s.ofOther, k)
		}
	}
	return s
}

// Equal tells if two signers make the same records. Both can be nil.
func (s *Signer) Equal(o *Signer) bool {
	return s == o || s != nil && o != nil && s.cache == o.cache && reflect.DeepEqual(s.Keys, o.Keys) // only signers of the same week share a cache
}

// IsCurrent tells if the signer is for the week of a moment.
func (s *Signer) IsCurrent(now time.Time) bool {
	return !now.Before(s.week) && now.Before(s.week.Add(Week))
}

// Signs tells if the zone has signatures. It has none after all keys were retired. s can be nil.
func (s *Signer) Signs() bool { return s != nil && s.ofKeys != nil }

// Version is a number that grows by one in each week, with each key, and with each event of a key. It is added to the zone's serial, so that secondaries get new signatures.
func (s *Signer) Version() uint32 { return s.version }

// Made returns how many signatures were computed for the zone, by this signer and those before it.
func (s *Signer) Made() uint64 { return s.cache.made.Load() }

// Records returns the DNSKEY, CDS and CDNSKEY records of the zone.
func (s *Signer) Records(ttl uint32) (rrs []dns.RR) {
	header := func(t uint16) dns.RR_Header {
		return dns.RR_Header{Name: s.Zone, Rrtype: t, Class: dns.ClassINET, Ttl: min(ttl, MaxKeyTTL)}
	}
	forParent := func(key dns.DNSKEY, ds dns.DS) {
		key.Hdr, ds.Hdr = header(dns.TypeCDNSKEY), header(dns.TypeCDS)
		rrs = append(rrs, &dns.CDNSKEY{DNSKEY: key}, &dns.CDS{DS: ds})
	}
	ends := slices.ContainsFunc(s.Keys, func(k *Key) bool { return k.IsPublished() && k.has(Unsign) })
	if ends {
		forParent(dns.DNSKEY{Protocol: 3, PublicKey: "AA=="}, dns.DS{Digest: "00"}) // RFC 8078, section 4, with its errata
	}
	for _, k := range s.Keys {
		if key := k.DNSKEY; k.IsPublished() {
			key.Hdr = header(dns.TypeDNSKEY)
			rrs = append(rrs, &key)
		}
		if k.IsForParent() && !ends {
			forParent(k.DNSKEY, *k.DS())
		}
	}
	return rrs
}

// SignZone returns the signatures for each RRset of the zone. It computes only those that the last call did not.
func (s *Signer) SignZone(sets [][]dns.RR) [][]dns.RR {
	all, ids := make([][]dns.RR, len(sets)), make([][]id, len(sets))
	parallel.Each(len(sets), func(i int) { all[i], ids[i] = s.signatures(sets[i], sets[i][0].Header().Ttl) })
	zone := make(map[id]string, len(sets))
	for i := range all {
		for j, sig := range all[i] {
			zone[ids[i][j]] = sig.(*dns.RRSIG).Signature
		}
	}
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	s.cache.zone = zone
	return all
}

// Sign returns the signatures for an RRset. They also hold if it is sent with any TTL below ttl, so a shorter TTL costs no signature.
func (s *Signer) Sign(rrs []dns.RR, ttl uint32) []dns.RR {
	sigs, ids := s.signatures(rrs, ttl)
	for i, sig := range sigs {
		s.cache.keep(ids[i], sig.(*dns.RRSIG).Signature)
	}
	return sigs
}

// signatures takes the signatures of an RRset from the cache, or computes them.
func (s *Signer) signatures(rrs []dns.RR, ttl uint32) (sigs []dns.RR, ids []id) {
	c, keys := canonicalOf(rrs, ttl), s.ofOther
	if t := c.header.Rrtype; c.header.Name == s.Zone && (t == dns.TypeDNSKEY || t == dns.TypeCDS || t == dns.TypeCDNSKEY) {
		keys = s.ofKeys
	}
	for _, k := range keys {
		sig, data := k.prepare(c, s.week)
		id := sha256.Sum256(append(data, k.DNSKEY.PublicKey...))
		if sig.Signature = s.cache.find(id); sig.Signature == "" {
			var err error
			if sig.Signature, err = k.sign(data); err != nil {
				panic("dnssec: a key that signed before does not sign: " + err.Error())
			}
			s.cache.made.Add(1)
		}
		sigs, ids = append(sigs, sig), append(ids, id)
	}
	return sigs, ids
}

// An id is the hash of all that a signature depends on.
type id = [sha256.Size]byte

// maxRecent is how many signatures of steered answers a cache keeps at least. It keeps at most twice as many, in about 100 MB. Endpoints that fail and return can ask for
// ever new ones.
const maxRecent = 1 << 18

// A cache has the signatures of a zone.
type cache struct {
	mu            sync.RWMutex
	zone          map[id]string // from the last SignZone
	recent, older map[id]string // from Sign
	made          atomic.Uint64
}

// find returns a signature, "" if the cache does not have it.
func (c *cache) find(key id) string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, m := range [...]map[id]string{c.zone, c.recent, c.older} {
		if signature, ok := m[key]; ok {
			return signature
		}
	}
	return ""
}

func (c *cache) keep(key id, signature string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.recent == nil || len(c.recent) >= maxRecent {
		c.older, c.recent = c.recent, map[id]string{}
	}
	c.recent[key] = signature
}
