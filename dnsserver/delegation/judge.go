package delegation

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// judge turns the replies into findings.
func (k *check) judge() {
	k.Records = k.want.forParent(k.Zone)
	k.judgeNames()
	k.judgeParents()
	k.judgeChildren()
	k.judgeKeys()
}

// judgeNames checks that each name server of the zone has an address.
func (k *check) judgeNames() {
	if k.want.soa == nil {
		k.add(Untested, "The records of the zone are unknown, because this machine has no copy of it. Run the check on a director.")
	}
	if len(k.want.ns) == 1 {
		k.add(Warning, "The zone has only one name server, so it fails when this server fails. Add an NS record for a second director.")
	}
	for _, name := range k.want.ns {
		switch h := k.outside[name]; {
		case k.inside(name):
			if len(k.want.addrs[name]) == 0 {
				k.add(Fault, "The name server %s has no address in %s. Add an A or AAAA record for it.", shown(name), k.source)
			}
		case h.alias:
			k.add(Fault, "The name server %s is an alias (CNAME), which resolvers need not follow. Use its real name in the NS record.", shown(name))
		case h.err != nil && (len(h.addrs) > 0 || errors.As(h.err, new(failure))):
			k.add(Untested, "Addresses of the name server %s may be missing (%v). Try another --resolver.", shown(name), h.err)
		case len(h.addrs) > 0:
		case h.err != nil:
			k.add(Fault, "The name server %s does not resolve (%v). Check the zone that has this name, or try another --resolver.", shown(name), h.err)
		case len(h.planned) > 0:
			k.add(Fault, "Resolvers find no address for the name server %s. Delegate the zone that has this name first.", shown(name))
		default:
			k.add(Fault, "Resolvers find no address for the name server %s. Add an A or AAAA record to the zone that has this name.", shown(name))
		}
	}
}

// judgeParents checks the servers of the parent zone, and their delegations. A parent's server that fails is only a warning: resolvers use
// the others, and the operator of the directors often cannot repair it.
func (k *check) judgeParents() {
	var versions [][]*parentServer // servers with the same delegation
	var hidden []*parentServer
	for _, p := range k.parents {
		k.addRow("parent", &p.server, p.describe())
		if failed := k.failures(&p.server); failed != "" {
			k.add(Warning, "The parent's server %s does not answer over %s. Tell the operator of %s.", p, failed, shown(k.Parent))
		}
		if p.lame != "" {
			k.add(Warning, "The parent's server %s does not serve %s (%s). Tell the operator of that zone.", p, shown(k.Parent), p.lame)
		}
		if (p.known || p.hidden) && !p.dsKnown {
			k.add(Untested, "The parent's server %s did not answer the query for DS. Run the check again.", p)
		}
		if p.known {
			if i := slices.IndexFunc(versions, func(v []*parentServer) bool { return k.same(v[0], p) }); i >= 0 {
				versions[i] = append(versions[i], p)
			} else {
				versions = append(versions, []*parentServer{p})
			}
		} else if p.hidden {
			hidden = append(hidden, p)
		}
	}
	if len(versions) > 1 {
		var groups []string
		for _, v := range versions {
			groups = append(groups, list(v))
		}
		k.add(Fault, "The servers of the parent zone disagree: %s. If the zone changed just now, wait. Otherwise check its serial and its transfers.", strings.Join(groups, " against "))
	}
	for _, v := range versions {
		who := "The parent zone"
		if len(versions) > 1 {
			who += " at " + list(v)
		}
		if v[0].alias {
			k.add(Warning, "%s answers for %s with a CNAME. Remove it when you add the NS records, unless it comes from a wildcard.", who, shown(k.Zone))
		}
		if v[0].delegation.ns == nil {
			k.Missing = len(versions) == 1
			if !k.Missing {
				k.add(Fault, "%s has no delegation of %s. Add the records below.", who, shown(k.Zone))
			}
		} else if k.want.soa != nil {
			for _, p := range v { // glue for names outside of the zone can differ
				k.compare(who, p.delegation)
			}
		}
	}
	if hidden != nil {
		k.add(Untested, "The NS records and the glue at %s cannot be seen, because both zones are served there. Compare the parent zone with the records below.", list(hidden))
	}
	k.Incomplete = k.want.soa == nil || !slices.ContainsFunc(k.parents, func(p *parentServer) bool { return p.dsKnown })
}

// same tells if two servers have the same delegation. It ignores glue for names outside of the zone, because servers may leave it out.
func (k *check) same(a, b *parentServer) bool {
	for _, name := range a.delegation.ns {
		if k.inside(name) && !slices.Equal(a.delegation.addrs[name], b.delegation.addrs[name]) {
			return false
		}
	}
	return slices.Equal(a.delegation.ns, b.delegation.ns) && (!a.dsKnown || !b.dsKnown || slices.Equal(a.ds, b.ds))
}

// compare finds the differences between a delegation and the zone.
func (k *check) compare(who string, d contents) {
	if extra := without(d.ns, k.want.ns); len(extra) > 0 {
		k.add(Fault, "%s has an NS record for %s, but %s has none. Remove it from the parent zone, or add it to the zone.", who, names(extra), k.source)
	}
	if missing := without(k.want.ns, d.ns); len(missing) > 0 {
		k.add(Fault, "%s has no NS record for %s, but %s has one. Add it to the parent zone.", who, names(missing), k.source)
	}
	for _, name := range k.want.ns {
		glue, want, source := d.addrs[name], k.want.addrs[name], k.source
		if h, ok := k.outside[name]; ok && h.err == nil {
			want, source = h.addrs, "the resolver"
		}
		if !slices.Contains(d.ns, name) || len(want) == 0 {
			continue
		}
		if wrong := without(glue, want); len(wrong) > 0 {
			k.add(Fault, "%s has the wrong address %s for %s: %s has %s. Correct the glue in the parent zone.", who, list(wrong), shown(name), source, list(want))
		} else if missing := without(want, glue); len(missing) > 0 && k.inside(name) {
			k.add(Fault, "%s lacks the glue %s for %s, so resolvers cannot find this address. Add it to the parent zone.", who, list(missing), shown(name))
		}
	}
}

// judgeChildren checks the name servers of the zone. If only the parent names a server, compare has reported this, and the server is only listed.
func (k *check) judgeChildren() {
	update := "Copy the current zone file to all directors, and run \"nearcast reload\" there."
	start := "Check that this address belongs to a director, and that its configuration has the zone."
	if len(k.zone.Primaries) > 0 {
		update = "If the zone changed just now, wait. Otherwise \"nearcast status\" on that director shows why transfers fail."
		start = "Check that this address belongs to a director. \"nearcast status\" there shows if transfers fail."
	}
	if k.zone.Signs {
		update += " Also compare the key folders, and the clocks."
	}
	serial, source := k.wantedSerial()
	for _, s := range k.children {
		role := "director"
		if !s.ours {
			role = "only in parent"
		}
		k.addRow(role, &s.server, s.describe())
		if !s.ours {
			continue
		}
		switch failed := k.failures(&s.server); {
		case failed == "":
		case s.replies[udp] == nil && s.replies[tcp] == nil:
			k.add(Fault, "%s does not answer over %s. Check that the address is right, that a director listens there, and that firewalls allow port %d.%s", s, failed, k.Port, k.doubt(s.addr))
		default:
			k.add(Fault, "%s does not answer over %s, but resolvers need both UDP and TCP. Open port %d for both in the firewalls.", s, failed, k.Port)
		}
		if s.lame != "" {
			k.add(Fault, "%s is lame: it does not serve the zone (%s). %s", s, s.lame, start)
		}
		switch {
		case s.soa == nil:
		case s.soa.Serial != serial:
			k.add(Fault, "%s has serial %d, but %s has %d. %s", s, s.soa.Serial, source, serial, update)
		case s.ns == nil:
			k.add(Fault, "%s did not answer the query for NS. Check its rate limit and its firewalls.", s)
		case !slices.Equal(s.ns, k.want.ns):
			k.add(Fault, "%s has the name servers %s, but %s has %s with the same serial. Raise the serial. %s", s, names(s.ns), k.source, names(k.want.ns), update)
		}
	}
	if !slices.ContainsFunc(k.children, func(s *childServer) bool { return s.ours && s.soa != nil }) {
		k.Incomplete = true
	}
}

// wantedSerial returns the serial that all name servers must have, and who has it. If directors sign the zone, it depends on their keys. Then they must only agree.
func (k *check) wantedSerial() (serial uint32, source string) {
	if k.want.soa != nil {
		serial, source = k.want.soa.Serial, k.source
	}
	for _, s := range k.children {
		if k.zone.Signs && s.ours && s.soa != nil && newer(s.soa.Serial, serial) {
			serial, source = s.soa.Serial, s.String()
		}
	}
	return serial, source
}

// failures names the transports over which a server fails, such as "TCP (timeout)". If this machine is the likely cause, it leaves the
// transport out, and adds a finding that says so.
func (k *check) failures(s *server) string {
	var failed []string
	for _, transport := range []string{udp, tcp} {
		switch err := s.errs[transport]; {
		case err == nil:
		case err == errNoRoute:
			k.add(Untested, "This machine has no %s route to the addresses that show \"not tested\". Run the check on a machine that has one.", family(s.addr))
		case k.blocked(s.addr, transport):
			k.add(Untested, "No server answers this machine over %s and %s, not even a server of the parent zone. Run the check from another network.", family(s.addr), strings.ToUpper(transport))
		default:
			failed = append(failed, fmt.Sprintf("%s (%v)", strings.ToUpper(transport), err))
		}
	}
	return strings.Join(failed, " or ")
}

// blocked tells if this machine seems to reach nobody over a transport, in the family of addr. The parent's servers are the witnesses, unless
// they serve the zone too.
func (k *check) blocked(addr netip.Addr, transport string) bool {
	return !k.reached(addr, transport) && slices.ContainsFunc(k.parents, func(p *parentServer) bool {
		return family(p.addr) == family(addr) && p.errs[transport] != errNoRoute &&
			!slices.ContainsFunc(k.children, func(s *childServer) bool { return s.addr == p.addr })
	})
}

// reached tells if any server in the family of addr has replied over the transport.
func (k *check) reached(addr netip.Addr, transport string) bool {
	replied := func(s *server) bool { return family(s.addr) == family(addr) && s.replies[transport] != nil }
	return slices.ContainsFunc(k.parents, func(p *parentServer) bool { return replied(&p.server) }) ||
		slices.ContainsFunc(k.children, func(s *childServer) bool { return replied(&s.server) })
}

// doubt returns one more sentence for a silent server, if nothing shows that its address family works on this machine.
func (k *check) doubt(addr netip.Addr) string {
	if k.reached(addr, udp) || k.reached(addr, tcp) {
		return ""
	}
	return fmt.Sprintf(" No other %s address answered, so also check the network of this machine.", family(addr))
}

func family(addr netip.Addr) string {
	if addr.Is4() {
		return "IPv4"
	}
	return "IPv6"
}

func (k *check) addRow(role string, s *server, has string) {
	state := func(transport string) string {
		switch err := s.errs[transport]; {
		case err == nil:
			return "answers"
		case err == errNoRoute || k.blocked(s.addr, transport):
			return "not tested"
		default:
			return err.Error()
		}
	}
	k.rows = append(k.rows, []string{role, shown(s.name), s.addr.String(), state(udp), state(tcp), has})
}

func (p *parentServer) describe() string {
	switch {
	case p.lame != "":
		return "lame: " + p.lame
	case p.known && p.delegation.ns == nil:
		return "no delegation"
	case p.known && p.ds != nil:
		return fmt.Sprintf("%d NS, DS", len(p.delegation.ns))
	case p.known:
		return fmt.Sprintf("%d NS", len(p.delegation.ns))
	case p.hidden:
		return "both zones"
	}
	return "-"
}

func (s *childServer) describe() string {
	switch {
	case s.lame != "":
		return "lame: " + s.lame
	case s.soa != nil:
		return fmt.Sprintf("serial %d", s.soa.Serial)
	}
	return "-"
}
