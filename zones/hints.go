package zones

import (
	"maps"
	"net"
	"slices"

	"github.com/miekg/dns"
)

// acceptedHints says how a zone file asks for hints.
const acceptedHints = "ipv4hint and ipv6hint with addresses, or 0.0.0.0 and :: alone to have those of a target in the zones served here"

// hints fills in the address hints of SVCB and HTTPS records that ask for them with 0.0.0.0 or :: (RFC 9460, section
// 7.3). If the target's addresses are in a zone file, they are copied at once. If the target is a service, the RRset
// refers to that service, and each client gets the addresses of its region as hints.
//
// In a zone that the director signs, hints from a service are left out: each combination of addresses would need a signature.
func (l *loader) hints(d *draft) {
	if d.signed {
		return // a changed record would not match its signature
	}
	for _, key := range slices.Sorted(maps.Keys(d.names)) {
		n := l.set.names[key]
		if n == nil || n.Zone != d.zone || n.Cut != nil {
			continue
		}
		for _, t := range []uint16{dns.TypeSVCB, dns.TypeHTTPS} {
			set := n.RRset(t)
			if set == nil {
				continue
			}
			filled := false
			recs := d.find(key, t)
			for i, r := range recs {
				svc, with := l.hint(d, r, n)
				if svc != nil && set.Hints == nil {
					set.Hints = make([]*Service, len(set.RRs))
				}
				if svc != nil {
					set.Hints[i] = svc
				}
				if with != nil {
					recs[i].rr, set.RRs[i], filled = with, with, true
				}
			}
			if !filled {
				continue
			}
			if p, err := Pack(set.RRs, n.Name, "", d.zone.Name); err == nil {
				set.Packed = p
			} else {
				d.problem("", 0, n.Name+": "+err.Error(), "records that fit a message")
			}
		}
	}
}

// hint returns the service that provides one record's hints, or the record with its hints filled in. It returns nil for
// both if the record does not ask for hints.
func (l *loader) hint(d *draft, r record, n *Node) (svc *Service, with dns.RR) {
	rr := SVCB(r.rr)
	if rr == nil || !Hinted(rr) {
		return nil, nil
	}
	target := rr.Target
	if target == "." {
		target = n.Name
	}
	var m Match
	if wire, err := wireName(target); err == nil {
		m = l.set.Find([]byte(wire))
	}
	at := m.Node
	d.zone.borrows = d.zone.borrows || m.Zone != d.zone
	none := m.Kind != Exact && m.Kind != Wildcard || at.Service == nil && at.RRset(dns.TypeA) == nil && at.RRset(dns.TypeAAAA) == nil || at.Service != nil && at.Service.CNAME
	switch {
	case !d.fed && (isMandatory(rr, dns.SVCB_IPV4HINT) || isMandatory(rr, dns.SVCB_IPV6HINT)): // the target may have no addresses
		d.problem(r.file, r.line, "hints of "+target+" that are mandatory", "hints that may be left out, where they are asked for")
		return nil, nil
	case none && !d.fed && !(m.Zone != nil && m.Zone.from.fed): // a fed zone may lack them: only its primaries can fix that
		d.problem(r.file, r.line, "hints of "+target+", which has no addresses here", acceptedHints)
		return nil, nil
	case !none && at.Service != nil && !d.signs:
		return at.Service, nil
	}
	with = dns.Copy(r.rr)
	if none {
		FillHints(SVCB(with))
	} else {
		FillHints(SVCB(with), few(at.RRset(dns.TypeA)), few(at.RRset(dns.TypeAAAA)))
	}
	return nil, with
}

// few returns the RRset, or nil if it is too large for hints: see maxExtra.
func few(set *RRset) *RRset {
	if set != nil && len(set.Packed.Wire) > maxExtra {
		return nil
	}
	return set
}

// SVCB returns the data of an SVCB or HTTPS record, nil for other types.
func SVCB(rr dns.RR) *dns.SVCB {
	switch rr := rr.(type) {
	case *dns.SVCB:
		return rr
	case *dns.HTTPS:
		return &rr.SVCB
	}
	return nil
}

// Hinted tells if a record asks for its target's addresses as hints.
func Hinted(rr *dns.SVCB) bool {
	return slices.ContainsFunc(rr.Value, func(v dns.SVCBKeyValue) bool {
		switch v := v.(type) {
		case *dns.SVCBIPv4Hint:
			return asksForHints(v.Hint)
		case *dns.SVCBIPv6Hint:
			return asksForHints(v.Hint)
		}
		return false
	})
}

func asksForHints(hint []net.IP) bool { return len(hint) == 1 && hint[0].IsUnspecified() }

// mandatory returns the keys that clients must understand to use the record (RFC 9460, section 8).
func mandatory(rr *dns.SVCB) []dns.SVCBKey {
	for _, v := range rr.Value {
		if m, ok := v.(*dns.SVCBMandatory); ok {
			return m.Code
		}
	}
	return nil
}

func isMandatory(rr *dns.SVCB, key dns.SVCBKey) bool { return slices.Contains(mandatory(rr), key) }

// lacks returns a mandatory key that is missing in the record, which is then malformed. ok is false if all are there.
func lacks(rr *dns.SVCB) (key dns.SVCBKey, ok bool) {
	for _, key := range mandatory(rr) {
		if !slices.ContainsFunc(rr.Value, func(v dns.SVCBKeyValue) bool { return v.Key() == key }) {
			return key, true
		}
	}
	return 0, false
}

// FillHints replaces the hints that a record asks for with the addresses of A and AAAA sets. If there are no addresses
// for a hint, the hint is removed, also from the mandatory keys.
func FillHints(rr *dns.SVCB, sets ...*RRset) {
	var v4, v6 []net.IP
	for _, set := range sets {
		if set == nil {
			continue
		}
		for _, a := range set.RRs {
			switch a := a.(type) {
			case *dns.A:
				v4 = append(v4, a.A)
			case *dns.AAAA:
				v6 = append(v6, a.AAAA)
			}
		}
	}
	var values []dns.SVCBKeyValue
	left := map[dns.SVCBKey]bool{} // removed keys
	for _, v := range rr.Value {
		switch hint := v.(type) {
		case *dns.SVCBIPv4Hint:
			if asksForHints(hint.Hint) {
				v, left[v.Key()] = &dns.SVCBIPv4Hint{Hint: v4}, v4 == nil
			}
		case *dns.SVCBIPv6Hint:
			if asksForHints(hint.Hint) {
				v, left[v.Key()] = &dns.SVCBIPv6Hint{Hint: v6}, v6 == nil
			}
		}
		if !left[v.Key()] {
			values = append(values, v)
		}
	}
	rr.Value = nil
	for _, v := range values { // copies share their values, so change none in place
		if m, ok := v.(*dns.SVCBMandatory); ok {
			keys := slices.DeleteFunc(slices.Clone(m.Code), func(key dns.SVCBKey) bool { return left[key] })
			if len(keys) == 0 {
				continue
			}
			v = &dns.SVCBMandatory{Code: keys}
		}
		rr.Value = append(rr.Value, v)
	}
}
