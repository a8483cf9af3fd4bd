package zones

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/parallel"
)

// maxTries is how many pairs of signature and key are tried for one RRset. A primary could send thousands with the same tag (CVE-2023-50387).
const maxTries = 8

const signAgain = "a zone that validating resolvers accept. Sign it again, or let the directors sign it (dnssec.keys)"

// checkSigned reports the first problem of a zone that came with signatures. Validating resolvers would reject its answers.
//
// A content is verified only once. So a zone in use stays in use when its signatures end, and does not stop the reload of other zones.
func (d *draft) checkSigned(c *ZoneConfig, content *Content) {
	if len(c.Services) > 0 || len(c.Announced) > 0 {
		d.problem("", 0, "the zone is signed, and its signatures do not cover steered names", "dnssec.keys, so that the directors sign the zone. Or put the steered names into a zone of their own")
		return
	}
	if !c.Now.IsZero() && !content.verified.Load() {
		chain, links := d.chainRecords()
		content.verified.Store(d.verifySignatures(links, c.Now) && d.verifyChain(chain, links))
	}
}

// verifySignatures tells if each RRset has a valid signature by a key of the zone.
func (d *draft) verifySignatures(links map[string][]record, now time.Time) bool {
	var keys []*dns.DNSKEY
	for _, r := range d.find(d.apex, dns.TypeDNSKEY) {
		if key, ok := r.rr.(*dns.DNSKEY); ok {
			keys = append(keys, key)
		}
	}
	if keys == nil {
		d.problem("", 0, "the zone has signatures or NSEC records, but no DNSKEY record", signAgain)
		return false
	}
	byTag := map[uint16][]*dns.DNSKEY{}
	for _, key := range keys {
		byTag[key.KeyTag()] = append(byTag[key.KeyTag()], key)
	}
	all := [][]record{d.entrySignatures()}
	for _, key := range slices.Sorted(maps.Keys(d.names)) {
		for set := range sets(d.names[key]) {
			if t := set[0].rr.Header().Rrtype; d.isOwn(key, t) && t != dns.TypeNSEC {
				all = append(all, d.withSignatures(key, set))
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(links)) {
		all = append(all, links[key])
	}
	faults := make([]string, len(all))
	parallel.Each(len(all), func(i int) { faults[i] = signatureFault(rrsOf(all[i]), byTag, now) })
	i := slices.IndexFunc(faults, func(f string) bool { return f != "" })
	if i >= 0 {
		r := all[i][0]
		d.problem(r.file, r.line, fmt.Sprintf("%s at %s: %s", dns.Type(r.rr.Header().Rrtype), r.rr.Header().Name, faults[i]), signAgain)
	}
	return i < 0
}

// signatureFault says why none of the signatures behind an RRset is valid, "" if one is.
func signatureFault(rrs []dns.RR, keys map[uint16][]*dns.DNSKEY, now time.Time) string {
	n := slices.IndexFunc(rrs, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeRRSIG })
	if n < 0 {
		return "it has no signature"
	}
	labels := dns.CountLabel(rrs[0].Header().Name)
	if name, _ := wireName(rrs[0].Header().Name); isWildcard(name) {
		labels--
	}
	fault, tries := "its signature is from a key that is not in the DNSKEY records", 0
	for _, rr := range rrs[n:] {
		sig := rr.(*dns.RRSIG)
		for _, key := range keys[sig.KeyTag] {
			if tries++; tries > maxTries {
				return fault
			}
			switch err := sig.Verify(key, rrs[:n]); {
			case err == dns.ErrAlg:
				fault = fmt.Sprintf("nearcast cannot verify signatures of algorithm %d", sig.Algorithm)
			case err != nil || int(sig.Labels) != labels:
				fault = "its signature does not match the records"
			case !sig.ValidityPeriod(now):
				fault = fmt.Sprintf("its signature is valid from %s to %s, but this machine has the time %s (all in UTC)", utc(int64(sig.Inception)), utc(int64(sig.Expiration)), utc(now.Unix()))
			default:
				return ""
			}
		}
	}
	return fault
}

func utc(seconds int64) string { return time.Unix(seconds, 0).UTC().Format(time.DateTime) }

// verifyChain tells if the chain is a ring that has each name with its types. Otherwise resolvers would deny records that exist, or reject denials.
func (d *draft) verifyChain(c *chain, links map[string][]record) bool {
	kind := map[bool]string{false: "NSEC", true: "NSEC3"}[c.hashed]
	fail := func(r record, format string, args ...any) bool {
		d.problem(r.file, r.line, fmt.Sprintf(format, args...), signAgain)
		return false
	}
	if c.iterations > maxIterations {
		return fail(d.find(d.apex, dns.TypeNSEC3PARAM)[0], "NSEC3 has %d iterations, more than %d", c.iterations, maxIterations)
	}
	ring := slices.Sorted(maps.Keys(links))
	if ring == nil {
		return fail(record{}, "the zone has signatures, but no %s records", kind)
	}
	for i, key := range ring {
		r := links[key][0]
		if next, _, _ := d.linkData(c, r.rr); next != ring[(i+1)%len(ring)] || len(links[key]) > 1 && links[key][1].rr.Header().Rrtype != dns.TypeRRSIG {
			return fail(r, "%s at %s does not lead to the next %[1]s record", kind, r.rr.Header().Name)
		}
	}
	// check looks at a name that exists. If it may be left out, the link before it must say so (RFC 5155, section 6).
	check := func(r record, name string, want []uint16, optional bool) bool {
		key := c.keyOf(name)
		if set := links[key]; set != nil {
			_, types, _ := d.linkData(c, set[0].rr)
			return slices.Equal(types, want) || fail(set[0], "the %s record for %s lists other types than the name has", kind, textName(name))
		}
		i, _ := slices.BinarySearch(ring, key)
		_, _, optOut := d.linkData(c, links[ring[(i+len(ring)-1)%len(ring)]][0].rr)
		return optional && optOut || fail(r, "%s has no %s record", textName(name), kind)
	}
	for _, name := range slices.Sorted(maps.Keys(d.names)) {
		types := d.typesAt(name)
		if types == nil {
			continue
		}
		r, insecure := d.names[name][0], slices.Equal(types, []uint16{dns.TypeNS})
		// Validators look only at the highest name that is left out.
		for at := name; at == name || c.hashed && d.names[at] == nil; at = parent(at) {
			leftOut := insecure && c.hashed && links[c.keyOf(at)] == nil && links[c.keyOf(parent(at))] == nil
			if !leftOut && !check(r, at, d.typesAt(at), insecure) {
				return false
			}
			if at == d.apex {
				break
			}
		}
	}
	return true
}

// linkData returns what an NSEC or NSEC3 record says: the key of the next link, and the types without RRSIG and NSEC.
func (d *draft) linkData(c *chain, rr dns.RR) (next string, types []uint16, optOut bool) {
	next = "\xff outside of the zone"
	switch rr := rr.(type) {
	case *dns.NSEC:
		if name, err := wireName(rr.NextDomain); err == nil && isWithin(name, d.apex) {
			next = c.keyOf(name)
		}
		types = rr.TypeBitMap
	case *dns.NSEC3:
		next, types, optOut = hashIn(rr.NextDomain), rr.TypeBitMap, rr.Flags&1 != 0
	}
	return next, slices.DeleteFunc(slices.Sorted(slices.Values(types)), isProof), optOut
}
