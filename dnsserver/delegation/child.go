package delegation

import (
	"context"
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

// A childServer is an address that the zone or its parent gives for a name server of the zone.
type childServer struct {
	server
	ours bool     // the zone names it, not only the parent
	lame string   // why it has no authority; "" if it has, or if there is no reply
	soa  *dns.SOA // nil without an authoritative reply
	ns   []string // nil if unknown
	keys *keySet  // nil if unknown
}

// findReference sets the records that everything else must match. They come from the zone file. If the zone has primaries, they come from the
// newest one. If none answers, they come from the newest name server, because the copy on this machine can be old or missing.
func (k *check) findReference(ctx context.Context) {
	k.want, k.source = read(k.zone.Records, k.Zone, k.Zone), "the zone file"
	if len(k.zone.Primaries) == 0 {
		return
	}
	k.source = "the copy of the zone"
	if c, from := k.newest(ctx, k.zone.Primaries); c.soa != nil {
		k.want, k.source = c, "the primary "+from.Addr().String()
		return
	}
	k.add(Untested, "No primary answers queries from this machine, so the check cannot see if the directors have the newest serial. Let the primaries answer this machine without a key.")
	var servers []netip.AddrPort
	for _, s := range k.findChildren(ctx) {
		if s.ours || k.want.soa == nil {
			servers = append(servers, netip.AddrPortFrom(s.addr, k.Port))
		}
	}
	if c, from := k.newest(ctx, servers); c.soa != nil && (k.want.soa == nil || newer(c.soa.Serial, k.want.soa.Serial)) {
		k.want, k.source = c, "the server "+from.Addr().String()
	}
}

// newest returns the contents with the highest serial, and their server. They have no SOA if no server answers.
func (k *check) newest(ctx context.Context, servers []netip.AddrPort) (best contents, from netip.AddrPort) {
	for i, c := range each(servers, func(at netip.AddrPort) contents { return k.fetch(ctx, at) }) {
		if c.soa != nil && (best.soa == nil || newer(c.soa.Serial, best.soa.Serial)) {
			best, from = c, servers[i]
		}
	}
	return best, from
}

// fetch asks a server for the contents of the zone. They are empty unless all queries succeed.
func (k *check) fetch(ctx context.Context, at netip.AddrPort) contents {
	var rrs []dns.RR
	get := func(name string, qtype uint16) bool {
		r, err := k.ask(ctx, udp, at, query(name, qtype))
		if err != nil || r.Rcode != dns.RcodeSuccess && r.Rcode != dns.RcodeNameError {
			return false
		}
		rrs = slices.Concat(rrs, r.Answer, r.Extra) // a name below a cut has only glue
		return r.Authoritative || name != k.Zone
	}
	if !get(k.Zone, dns.TypeSOA) || !get(k.Zone, dns.TypeNS) {
		return contents{}
	}
	for name := range read(rrs, k.Zone, k.Zone).addrs {
		if !get(name, dns.TypeA) || !get(name, dns.TypeAAAA) {
			return contents{}
		}
	}
	return read(rrs, k.Zone, k.Zone)
}

// findChildren returns all addresses that the zone or a server of the parent gives for the zone's name servers. It sets outside.
func (k *check) findChildren(ctx context.Context) (servers []*childServer) {
	names, glue := slices.Clone(k.want.ns), map[string][]netip.Addr{}
	for _, p := range k.parents {
		names = append(names, without(p.delegation.ns, names)...)
		for name, addrs := range p.delegation.addrs {
			glue[name] = union(glue[name], addrs)
		}
	}
	names = names[:min(len(names), 2*maxNames)] // enough for the old and the new provider
	outside := slices.DeleteFunc(slices.Clone(names), k.inside)
	k.outside = map[string]host{}
	for i, h := range each(outside, func(name string) host { return k.lookup(ctx, name) }) {
		k.outside[outside[i]] = h
	}
	for _, name := range names {
		h := k.outside[name]
		own := union(k.want.addrs[name], h.addrs, h.planned)
		for _, addr := range union(own, glue[name]) {
			ours := slices.Contains(k.want.ns, name) && (slices.Contains(own, addr) || h.err != nil)
			servers = append(servers, &childServer{server: server{name: name, addr: addr}, ours: ours})
		}
	}
	for _, addr := range k.zone.Also {
		servers = append(servers, &childServer{server: server{name: "--also", addr: addr}, ours: true})
	}
	return servers
}

// inside tells if a name is at or below the apex of the zone. Resolvers can find such a name server only through glue.
func (k *check) inside(name string) bool { return dns.IsSubDomain(k.Zone, name) }

// askChild asks all name servers of the zone for its SOA and NS records.
func (k *check) askChild(ctx context.Context) {
	k.children = each(k.findChildren(ctx), func(s *childServer) *childServer {
		k.probe(ctx, &s.server, k.Zone, dns.TypeSOA)
		for _, r := range []*dns.Msg{s.replies[udp], s.replies[tcp]} { // different programs can listen on the two
			if r == nil || r.Truncated {
				continue
			}
			if s.soa = read(r.Answer, k.Zone, k.Zone).soa; s.soa == nil || !r.Authoritative {
				s.soa, s.lame = nil, whyLame(r)
				return s
			}
		}
		if r, transport := s.reply(); r != nil {
			if r, err := k.ask(ctx, transport, netip.AddrPortFrom(s.addr, k.Port), query(k.Zone, dns.TypeNS)); err == nil {
				s.ns = read(r.Answer, k.Zone, k.Zone).ns
			}
			s.keys = k.askKeys(ctx, transport, s.addr)
		}
		return s
	})
}
