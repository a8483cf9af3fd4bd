package delegation

import (
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

// A parentServer is one address of a server of the parent zone.
type parentServer struct {
	server
	lame       string   // why its reply is of no use; "" if it is, or if there is no reply
	known      bool     // delegation is the server's delegation; it has no NS records if the zone is not delegated
	hidden     bool     // the server serves the zone too, so it gives no referral
	alias      bool     // the parent zone answers with a CNAME for the name of the zone
	delegation contents // without a SOA
	ds         []uint16 // key tags, sorted
	dsRecords  []*dns.DS
	dsKnown    bool
}

// askParent finds the parent zone, and asks all of its servers.
func (k *check) askParent(ctx context.Context) {
	names, err := k.findParent(ctx)
	if err != nil {
		k.add(Untested, "The parent zone was not found (%v). Name a resolver that works with --resolver.", err)
		return
	}
	for i, h := range each(names, func(name string) host { return k.lookup(ctx, name) }) {
		addrs := h.addrs
		if len(addrs) == 0 {
			addrs = h.planned
		}
		if len(addrs) == 0 {
			k.add(Untested, "The resolver has no address for %s, a server of the parent zone. Tell the operator of %s.", shown(names[i]), shown(k.Parent))
		}
		for _, addr := range addrs {
			k.parents = append(k.parents, &parentServer{server: server{name: names[i], addr: addr}})
		}
	}
	each(k.parents, func(p *parentServer) *parentServer { k.askParentServer(ctx, p); return p })
}

// findParent sets Parent to the closest zone above, and returns its name servers. It asks nothing about the zone itself. So a broken delegation
// cannot disturb it, and resolvers do not cache that the zone is missing.
func (k *check) findParent(ctx context.Context) ([]string, error) {
	for name := k.Zone; name != "."; {
		name = above(name)
		rrs, err := k.resolve(ctx, name, dns.TypeNS)
		names := read(rrs, name, name).ns
		if names == nil { // a zone of the directors is the parent, also before its own delegation exists
			names = read(k.own(name), name, name).ns
		}
		if names != nil {
			k.Parent = name
			return names, nil
		}
		if err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the resolver knows no zone above %s", shown(k.Zone))
}

// askParentServer asks one server for the delegation and for DS records.
func (k *check) askParentServer(ctx context.Context, p *parentServer) {
	k.probe(ctx, &p.server, k.Zone, dns.TypeNS)
	r, transport := p.reply()
	if r == nil {
		return
	}
	referral := read(slices.Concat(r.Ns, r.Extra), k.Zone, k.Parent)
	switch {
	case r.Rcode == dns.RcodeSuccess && len(r.Answer) == 0 && referral.ns != nil && referral.soa == nil && !r.Authoritative:
		p.known, p.delegation = true, referral
	case !r.Authoritative || r.Rcode != dns.RcodeSuccess && r.Rcode != dns.RcodeNameError:
		p.lame = whyLame(r)
		return
	case find[*dns.NS](r.Answer, k.Zone) != nil:
		p.hidden = true
	default:
		p.known, p.dsKnown, p.alias = true, true, find[*dns.CNAME](r.Answer, k.Zone) != nil
		return
	}

	// The parent zone answers for DS, also on a server that has both zones (RFC 4035, section 3.1.4.1).
	r, err := k.ask(ctx, transport, netip.AddrPortFrom(p.addr, k.Port), query(k.Zone, dns.TypeDS))
	if err != nil || !r.Authoritative || r.Rcode != dns.RcodeSuccess && r.Rcode != dns.RcodeNameError {
		return
	}
	if find[*dns.SOA](r.Ns, k.Zone) != nil {
		p.hidden, p.lame = false, "it serves only the child zone"
		return
	}
	p.dsRecords = find[*dns.DS](r.Answer, k.Zone)
	for _, ds := range p.dsRecords {
		p.ds = append(p.ds, ds.KeyTag)
	}
	slices.Sort(p.ds)
	p.ds, p.dsKnown = slices.Compact(p.ds), true
	if !p.hidden {
		return
	}
	if r.Rcode == dns.RcodeNameError {
		p.known = true
	} else if rrs := k.own(k.Parent); k.serves(ctx, p, transport, rrs) {
		p.known, p.delegation = true, read(rrs, k.Zone, k.Parent)
	}
}

// serves tells if a server has the version of the parent zone that the records show.
func (k *check) serves(ctx context.Context, p *parentServer, transport string, rrs []dns.RR) bool {
	ours := find[*dns.SOA](rrs, k.Parent)
	if ours == nil {
		return false
	}
	r, err := k.ask(ctx, transport, netip.AddrPortFrom(p.addr, k.Port), query(k.Parent, dns.TypeSOA))
	return err == nil && slices.ContainsFunc(find[*dns.SOA](r.Answer, k.Parent), func(soa *dns.SOA) bool { return dns.IsDuplicate(soa, ours[0]) })
}
