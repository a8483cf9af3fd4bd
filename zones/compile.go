package zones

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/miekg/dns"
)

// maxMembers is the most records with the same name and type. A record takes at least 12 octets, so more do not fit
// into a message.
const maxMembers = maxPacked / 12

// maxNames is the most names of one zone, with those above the names that have records. Each such name takes about 50 octets of memory. A million PTR records
// of IPv6 addresses can have 20 million.
const maxNames = 24 << 20

// A draft is a zone during compilation: its records by name, before it is clear which names become nodes.
type draft struct {
	zone    *Zone
	apex    string // in wire format, as every name here
	names   map[string][]record
	broken  bool            // its file has errors, so it has no nodes
	apexes  map[string]bool // of all zones of the set, with this one
	fed     bool            // it has primaries
	signed  bool            // it came with signatures, and keeps them
	signs   bool            // the director signs it, or would with the keys
	hashed  []record        // its NSEC3 records and their signatures. Their names do not exist (RFC 5155, section 7.2.8)
	problem func(file string, line int, found, accepted string)
}

// add adds the records of the zone file.
func (d *draft) add(records []record) {
	var last, key string
	for _, r := range records {
		if name := r.rr.Header().Name; name != last {
			last = name
			var err error
			if key, err = wireName(name); err != nil {
				d.problem(r.file, r.line, fmt.Sprintf("owner name %s: %v", name, err), "a domain name")
				last = ""
				continue
			}
		}
		if !isWithin(key, d.apex) {
			d.problem(r.file, r.line, last+" is outside the zone", "names in "+d.zone.Name)
			continue
		}
		if coveredType(r.rr) == dns.TypeNSEC3 {
			r.rr = as(r.rr, textName(key), r.rr.Header().Ttl)
			d.hashed = append(d.hashed, r)
			continue
		}
		d.names[key] = append(d.names[key], r)
	}
}

// check reports the problems in the zone's records, name by name.
func (d *draft) check() {
	keys := make([]string, 0, len(d.names))
	for key := range d.names {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, key := range keys {
		d.tidy(key)
		d.checkName(key)
	}
	soa, ns := d.find(d.apex, dns.TypeSOA), d.find(d.apex, dns.TypeNS)
	if soa == nil {
		d.problem("", 0, "no SOA record", "one SOA at "+d.zone.Name)
	}
	if ns == nil {
		d.problem("", 0, "no NS record at the apex", "at least one NS at "+d.zone.Name)
	}
}

// fewRecords is the size of a set up to which it is faster to compare all pairs.
const fewRecords = 16

// tidy sorts a name's records by type and removes duplicates. It gives all records of a type their lowest TTL (RFC
// 2181, section 5).
func (d *draft) tidy(key string) {
	recs := d.names[key]
	slices.SortStableFunc(recs, byType)
	kept, name := recs[:0], textName(key)
	for set := range sets(recs) {
		if len(set) > maxMembers {
			d.problem(set[0].file, set[0].line, fmt.Sprintf("%d records of one name and type", len(set)), fmt.Sprintf("at most %d", maxMembers))
			continue
		}
		ttl := set[0].rr.Header().Ttl
		start, alike := len(kept), map[string][]record{} // by their text in lower case: names are equal in any case
		for _, r := range set {
			ttl = min(ttl, r.rr.Header().Ttl)
			others, text := kept[start:], ""
			if len(set) > fewRecords {
				text = strings.ToLower(strings.TrimPrefix(r.rr.String(), r.rr.Header().String()))
				others = alike[text]
			}
			if slices.ContainsFunc(others, func(o record) bool { return dns.IsDuplicate(o.rr, r.rr) }) {
				continue
			}
			if kept = append(kept, r); len(set) > fewRecords {
				alike[text] = append(others, r)
			}
		}
		for i := range kept[start:] {
			if h := kept[start+i].rr.Header(); h.Rrtype == dns.TypeRRSIG { // each has the TTL of the records that it covers
				ttl = h.Ttl
			}
			kept[start+i].rr = as(kept[start+i].rr, name, ttl)
		}
	}
	d.names[key] = kept
}

func byType(a, b record) int { return cmp.Compare(a.rr.Header().Rrtype, b.rr.Header().Rrtype) }

// as returns a record with the given name and TTL. If it has others, as returns a changed copy, because other sets may
// share the record.
func as(rr dns.RR, name string, ttl uint32) dns.RR {
	if h := rr.Header(); h.Name == name && h.Ttl == ttl {
		return rr
	}
	rr = dns.Copy(rr)
	rr.Header().Name, rr.Header().Ttl = name, ttl
	return rr
}

// sets yields the runs of records of one type.
func sets(recs []record) func(yield func([]record) bool) {
	return func(yield func([]record) bool) {
		for i, j := 0, 0; i < len(recs); i = j {
			for j = i; j < len(recs) && recs[j].rr.Header().Rrtype == recs[i].rr.Header().Rrtype; j++ {
			}
			if !yield(recs[i:j]) {
				return
			}
		}
	}
}

// checkName reports the problems in one name's records.
func (d *draft) checkName(key string) {
	recs := d.names[key]
	cname := d.find(key, dns.TypeCNAME)
	for set := range sets(recs) {
		r := set[len(set)-1]
		t := r.rr.Header().Rrtype
		name := r.rr.Header().Name
		switch {
		case t == dns.TypeSOA && key != d.apex:
			d.problem(r.file, r.line, "SOA at "+name, "SOA only at "+d.zone.Name)
		case len(set) > 1 && (t == dns.TypeSOA || t == dns.TypeCNAME || t == dns.TypeDNAME):
			d.problem(r.file, r.line, fmt.Sprintf("%d %s records at %s", len(set), dns.Type(t), name), "one")
		case t == dns.TypeNS && isWildcard(key):
			d.problem(r.file, r.line, "NS at the wildcard "+name, "NS at names without \"*\" (RFC 4592, section 4.2)")
		case (t == dns.TypeSVCB || t == dns.TypeHTTPS) && !d.fed: // otherwise the primaries must fix it
			d.checkMandatory(set)
		}
	}
	if cname == nil {
		return
	}
	for _, r := range recs {
		switch r.rr.Header().Rrtype {
		case dns.TypeCNAME, dns.TypeRRSIG, dns.TypeNSEC, dns.TypeKEY: // RFC 2181, section 10.1; RFC 4034
		default:
			d.problem(r.file, r.line, fmt.Sprintf("%s has a CNAME and a record of type %s", r.rr.Header().Name, dns.Type(r.rr.Header().Rrtype)), "a CNAME and no other data")
			return
		}
	}
}

// checkMandatory reports malformed SVCB and HTTPS records (RFC 9460, section 8).
func (d *draft) checkMandatory(set []record) {
	for _, r := range set {
		if key, ok := lacks(SVCB(r.rr)); ok {
			d.problem(r.file, r.line, fmt.Sprintf("%s at %s: the list \"mandatory\" contains %v, but the record has no such key", dns.Type(r.rr.Header().Rrtype), r.rr.Header().Name, key), "each mandatory key with a value")
		}
	}
}

// find returns the records of a name and type from the zone file, nil if there are none. A name's records are sorted by type.
func (d *draft) find(key string, t uint16) []record {
	recs := d.names[key]
	from := sort.Search(len(recs), func(i int) bool { return recs[i].rr.Header().Rrtype >= t })
	to := from + sort.Search(len(recs)-from, func(i int) bool { return recs[from+i].rr.Header().Rrtype > t })
	if from == to {
		return nil
	}
	return recs[from:to]
}

// hider returns the highest name that hides key from this zone, "" if there is none. A name is hidden by a delegation
// or by one of apexes, at the name or above it, and by a DNAME above it.
func (d *draft) hider(key string, apexes map[string]bool) (hider string) {
	for at := key; ; at = parent(at) {
		below := at != key && d.find(at, dns.TypeDNAME) != nil
		if at == d.apex {
			if below {
				hider = at
			}
			return hider
		}
		if below || apexes[at] || d.find(at, dns.TypeNS) != nil {
			hider = at
		}
	}
}

// build makes the zone's nodes. The draft has been checked.
func (d *draft) build(s *Set) {
	before := len(s.names)
	for key, recs := range d.names {
		if len(s.names)-before > maxNames {
			d.problem(recs[0].file, recs[0].line, "too many names", fmt.Sprintf("at most %d, with the names above those that have records", maxNames))
			s.node(d.apex, d.zone)
			return
		}
		switch above := d.hider(key, d.apexes); {
		case !slices.ContainsFunc(recs, func(r record) bool { return r.rr.Header().Rrtype != dns.TypeRRSIG }): // a signature that was left behind makes no name
		case above == "":
			d.records(s.node(key, d.zone), key, recs)
		case d.apexes[above] && above != d.apex:
			s.node(parent(above), d.zone) // the names above the inner zone exist
			if above == key {
				s.above[key] = d.at(key, recs)
			}
		case above == key:
			n := s.node(key, d.zone)
			n.Cut = d.cut(key, n.Name)
		}
	}
	d.finish(s.names[d.apex])
}

// at returns the records of this zone at the apex of a zone inside it.
func (d *draft) at(key string, recs []record) Match {
	n := &Node{Name: textName(key), Zone: d.zone}
	if d.find(key, dns.TypeNS) != nil {
		n.Cut = d.cut(key, n.Name)
	} else {
		d.records(n, key, recs)
	}
	return n.match(0)
}

// records gives a node the records of its name.
func (d *draft) records(n *Node, key string, recs []record) {
	fresh := *d.packer(n.Name, "")
	for set := range sets(recs) {
		if isProof(set[0].rr.Header().Rrtype) {
			continue // see addSignatures
		}
		k := fresh
		rrset := d.pack(&k, set)
		if rrset == nil {
			continue
		}
		if n.Sets = append(n.Sets, rrset); rrset.Type == dns.TypeDNAME {
			n.DNAME = rrset
		}
	}
}

// finish sets the zone's SOA and the SOA for negative answers.
func (d *draft) finish(apex *Node) {
	d.zone.SOA = apex.RRset(dns.TypeSOA)
	soa := dns.Copy(d.zone.SOA.RRs[0]).(*dns.SOA)
	soa.Hdr.Ttl = min(soa.Hdr.Ttl, soa.Minttl)
	d.zone.Negative = d.pack(d.packer("", ""), []record{{rr: soa}})
}

// cut makes the delegation at a name.
func (d *draft) cut(key, name string) *Cut {
	ns := d.find(key, dns.TypeNS)
	k := d.packer("", name)
	c := &Cut{Name: name, NS: d.pack(k, ns)}
	if ds := d.find(key, dns.TypeDS); ds != nil {
		c.DS = d.pack(d.packer("", name), ds)
	}
	d.addresses(c, key, k, false)
	return c
}

// addresses adds the addresses of the name servers to a delegation. k has packed its NS.
func (d *draft) addresses(c *Cut, key string, k *Packer, signatures bool) {
	var glue []record
	var beside [][]record
	room := maxExtra
	for _, r := range d.find(key, dns.TypeNS) {
		host, err := wireName(r.rr.(*dns.NS).Ns)
		if err != nil || !isWithin(host, d.apex) {
			continue // Pack accepted the name before, so there is no error
		}
		for _, t := range []uint16{dns.TypeA, dns.TypeAAAA} {
			addresses := d.find(host, t)
			if isWithin(host, key) {
				glue = append(glue, addresses...)
			} else if addresses != nil && len(addresses)*dns.Len(addresses[0].rr) <= room {
				room -= len(addresses) * dns.Len(addresses[0].rr)
				if signatures && d.hider(host, nil) == "" {
					addresses = d.withSignatures(host, addresses)
				}
				beside = append(beside, addresses)
			}
		}
	}
	if len(glue) > 0 {
		c.Glue = d.pack(k, glue)
	}
	for _, addresses := range beside {
		if set := d.pack(k, addresses); set != nil {
			c.Beside = append(c.Beside, set)
		}
	}
}

// packer returns a packer for owner and cut, as described at Pack.
func (d *draft) packer(owner, cut string) *Packer {
	k, err := newPackerIn(d.apex, owner, cut)
	if err != nil {
		panic("zones: names that were checked: " + err.Error())
	}
	return k
}

// pack makes an RRset, nil if the records do not fit a message.
func (d *draft) pack(k *Packer, recs []record) *RRset {
	set, err := k.RRset(rrsOf(recs))
	if err != nil {
		d.problem(recs[0].file, recs[0].line, err.Error(), "records that fit a message")
		return nil
	}
	return set
}

func rrsOf(recs []record) []dns.RR {
	rrs := make([]dns.RR, len(recs))
	for i, r := range recs {
		rrs[i] = r.rr
	}
	return rrs
}

// node returns the node of a name, which the caller may change. It also creates the missing names above it (RFC 4592, section 2.2.2).
func (s *Set) node(key string, z *Zone) *Node {
	if n := s.names[key]; n != nil && n != n.Zone.empty {
		return n
	}
	n := &Node{Name: textName(key), Zone: z}
	s.names[key] = n
	s.labels = max(s.labels, dns.CountLabel(n.Name))
	if isWildcard(key) {
		s.node(parent(key), z).star = n
	}
	for up := key; up != string(z.Wire); {
		if up = parent(up); s.names[up] != nil {
			break
		}
		if s.names[up] = z.empty; isWildcard(up) {
			s.node(up, z)
		}
	}
	return n
}
