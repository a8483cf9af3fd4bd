package delegation

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones/dnssec"
)

// maxKeys is the most keys and signatures in one reply that are looked at. A zone has a handful.
const maxKeys = 16

// A keySet has the keys that one name server has for the zone.
type keySet struct {
	all     []*dns.DNSKEY
	entries []*dns.DNSKEY // with a valid signature of all
	wanted  []*dns.CDS
	soa     []dns.RR // with its signatures
}

// askKeys asks a name server for its keys. It returns nil if there is no reply.
func (k *check) askKeys(ctx context.Context, transport string, addr netip.Addr) *keySet {
	var answers, last []dns.RR
	for _, qtype := range []uint16{dns.TypeDNSKEY, dns.TypeCDS, dns.TypeSOA} {
		q := query(k.Zone, qtype)
		q.IsEdns0().SetDo()
		r, err := k.ask(ctx, transport, netip.AddrPortFrom(addr, k.Port), q)
		if err != nil || r.Rcode != dns.RcodeSuccess || !r.Authoritative {
			return nil
		}
		last = r.Answer[:min(len(r.Answer), 2*maxKeys)]
		answers = append(answers, last...)
	}
	set := &keySet{all: find[*dns.DNSKEY](answers, k.Zone), wanted: find[*dns.CDS](answers, k.Zone), soa: last}
	var rrs []dns.RR
	for _, key := range set.all {
		rrs = append(rrs, key)
	}
	for _, key := range set.all {
		if slices.ContainsFunc(find[*dns.RRSIG](answers, k.Zone), func(sig *dns.RRSIG) bool { return sig.ValidityPeriod(time.Now()) && sig.Verify(key, rrs) == nil }) {
			set.entries = append(set.entries, key)
		}
	}
	return set
}

// isEntry tells if validators get from a DS record to the server's keys.
func (s *keySet) isEntry(ds *dns.DS) bool {
	return slices.ContainsFunc(s.entries, func(key *dns.DNSKEY) bool { return dnssec.Names(ds, key) })
}

// forParent returns the DS records that the server asks for with CDS. Without CDS records, it returns a DS for each key that signs the DNSKEY records.
func (s *keySet) forParent() (all []*dns.DS) {
	for _, cds := range s.wanted {
		if cds.Algorithm != 0 { // otherwise it asks for none
			ds := cds.DS
			ds.Hdr.Rrtype = dns.TypeDS
			all = append(all, &ds)
		}
	}
	hasKSK := slices.ContainsFunc(s.entries, func(key *dns.DNSKEY) bool { return key.Flags&dns.SEP != 0 })
	for _, key := range s.entries {
		if s.wanted == nil && (key.Flags&dns.SEP != 0 || !hasKSK) {
			all = append(all, key.ToDS(dns.SHA256))
		}
	}
	return all
}

// world returns what the servers have. It leaves out an address to which this machine has no route, if another address of the same name answered.
func (k *check) world() *dnssec.World {
	w := &dnssec.World{}
	for _, s := range k.children {
		switch {
		case s.keys != nil:
			w.Servers = append(w.Servers, dnssec.Server{Name: s.String(), Addr: s.addr.String(), Keys: s.keys.all, SOA: s.keys.soa})
		case s.errs[udp] != errNoRoute || !slices.ContainsFunc(k.children, func(o *childServer) bool { return o.name == s.name && o.keys != nil }):
			w.Servers = append(w.Servers, dnssec.Server{Name: s.String(), Addr: s.addr.String(), Silent: true})
		}
	}
	for _, p := range k.parents {
		if p.errs[udp] != errNoRoute || !slices.ContainsFunc(k.parents, func(o *parentServer) bool { return o.name == p.name && o.dsKnown }) {
			w.Parents = append(w.Parents, dnssec.Parent{Name: p.String(), Addr: p.addr.String(), Silent: !p.dsKnown, DS: p.dsRecords})
		}
	}
	return w
}

// judgeKeys compares the DS records of the parent with the keys of each name server. It adds the DS records that the zone asks for to the records for the parent.
func (k *check) judgeKeys() {
	var known, unsigned []*childServer
	for _, s := range k.children {
		switch {
		case s.keys != nil && s.keys.entries == nil:
			known, unsigned = append(known, s), append(unsigned, s)
		case s.keys != nil:
			known = append(known, s)
		case s.ours && s.soa != nil:
			k.add(Untested, "%s did not answer the queries for DNSKEY and CDS. Run the check again.", s)
		}
	}
	allSign := known != nil && unsigned == nil
	var wanted []*dns.DS
	if allSign { // a DS that not all servers fit would make some answers invalid
		wanted = slices.DeleteFunc(known[0].keys.forParent(), func(ds *dns.DS) bool {
			return slices.ContainsFunc(known, func(s *childServer) bool { return !s.keys.isEntry(ds) })
		})
	}
	for _, ds := range wanted {
		ds.Hdr.Ttl = k.want.ttl
		k.Records = append(k.Records, ds)
	}
	if allSign && slices.ContainsFunc(k.parents, func(p *parentServer) bool { return p.ds != nil }) {
		k.judgeMix(known)
	}
	for _, p := range k.parents {
		lacks := slices.ContainsFunc(wanted, func(ds *dns.DS) bool { return !slices.Contains(p.ds, ds.KeyTag) })
		switch {
		case !p.dsKnown || known == nil:
		case p.ds != nil:
			k.judgeDS(p, known, len(unsigned) == len(known))
			k.dsDiffers = k.dsDiffers || lacks || len(wanted) == 0
		case lacks && !k.Missing:
			k.add(Warning, "The zone is signed, but the parent zone has no DS record, so resolvers do not check the signatures. Add the DS record below.")
			k.dsDiffers = true
		case len(unsigned) > 0 && len(unsigned) < len(known):
			k.add(Warning, "There are no valid signatures at %s. Add no DS record until all name servers sign with the same key.", list(unsigned))
		case allSign && known[0].keys.forParent() != nil && len(wanted) == 0:
			k.add(Fault, "The name servers sign with different keys, so add no DS record. Delete the key folder on all directors but one, copy its folder to them, and restart them.")
		}
	}
}

// judgeMix reports a name server whose signatures do not fit the keys of another one. A resolver can get the keys from one, and an answer from the other.
func (k *check) judgeMix(servers []*childServer) {
	for _, s := range servers {
		for _, other := range servers {
			if !slices.ContainsFunc(other.keys.all, func(key *dns.DNSKEY) bool { return dnssec.IsSignedBy(s.keys.soa, key) }) {
				k.add(Fault, "%s signs with a key that %s does not have, so validating resolvers reject some answers. Give all name servers the same keys, also the ZSK.", s, other)
				return
			}
		}
	}
}

// judgeDS checks the DS records of one server of the parent.
func (k *check) judgeDS(p *parentServer, servers []*childServer, noneSigns bool) {
	if noneSigns && servers[0].keys.all == nil {
		k.add(Fault, "The parent zone has a DS record (key tag %s), but the zone is not signed, so validating resolvers reject its answers. Remove the DS record, or sign the zone with this key.", list(p.ds))
		return
	}
	rejected := slices.DeleteFunc(slices.Clone(servers), func(s *childServer) bool { return slices.ContainsFunc(p.dsRecords, s.keys.isEntry) })
	switch {
	case noneSigns:
		k.add(Fault, "No name server has a valid signature of its keys, so validating resolvers reject all answers. See if the signatures have expired, and if the clocks are right.")
	case len(rejected) == len(servers):
		k.add(Fault, "The DS record in the parent zone (key tag %s) fits no key that signs the zone, so validating resolvers reject all answers. Replace it, or restore the key.", list(p.ds))
	case len(rejected) > 0:
		k.add(Fault, "The DS record in the parent zone (key tag %s) fits no key that %s signs with, so validating resolvers reject these answers. Give all name servers the same keys, and check their clocks.", list(p.ds), list(rejected))
	default:
		for _, ds := range p.dsRecords {
			if !slices.ContainsFunc(servers, func(s *childServer) bool { return s.keys.isEntry(ds) }) {
				k.add(Warning, "The parent zone has a DS record for the key %d, which does not sign the zone. Remove it, unless this is your spare key.", ds.KeyTag)
			}
		}
	}
}
