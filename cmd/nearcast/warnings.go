package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// warn adds a warning about a key: the configuration works, but probably not as the operator expects.
func (d *document) warn(key, text string) {
	d.warnings = append(d.warnings, fmt.Sprintf("%s: %s", position(d.file, d.line(key), key), text))
}

// warnOfSecrets warns of secrets that every user of this machine can read.
func (l *loaded) warnOfSecrets(d *document) {
	for _, s := range l.secrets(l.dir) {
		if file.IsPublic(s.file) {
			d.warn(s.key, fmt.Sprintf("every user of this machine can read %s. Give it to the user that nearcast runs as, and run: chmod 600 %[1]s", s.file))
		}
	}
}

// warnOfKeys warns if gossip is not encrypted, or if only some nodes of the mesh need keys to prove their identity.
func (l *loaded) warnOfKeys(d *document) {
	if path := l.Mesh.KeyFile; path != "" {
		if _, err := os.Stat(file.Absolute(l.dir, path)); errors.Is(err, fs.ErrNotExist) {
			d.warn("mesh.key_file", "the file does not exist, so gossip is not encrypted. Make it with: nearcast keygen mesh --out "+path)
		}
	}
	var without []string
	for _, r := range l.plan.Regions {
		if len(r.Keys) == 0 {
			without = append(without, r.Name)
		}
	}
	const who = "everybody who has the gossip key can join as %s, and also gets each new gossip key. %s"
	switch {
	case len(l.plan.Directors) == 0 && len(without) < len(l.plan.Regions):
		d.warn("mesh", fmt.Sprintf(who, "a director", "List the public keys of all directors in mesh.directors"))
	case len(l.plan.Directors) == 0 && len(without) > 0 && slices.ContainsFunc(append(l.Mesh.Join, l.Mesh.Listen), isRemote):
		d.warn("mesh", "no node has a key of its own. So everybody who has the gossip key can give orders, and report for each region. docs/START.md says how to add keys")
	case len(l.plan.Directors) > 0 && len(without) > 0:
		d.warn("regions", fmt.Sprintf(who, "an agent of "+strings.Join(without[:min(len(without), maxTold)], ", "), "List the public keys of its agents in agent_keys"))
	}
}

// warnOfMesh warns if this node probably gets no reports.
func (l *loaded) warnOfMesh(d *document) {
	switch m := &l.Mesh; {
	case m.Listen == healthmesh.NoGossip:
	case m.Listen == "":
		if slices.ContainsFunc(l.Set.Services, func(s *zones.Service) bool { return s.CheckText != "" }) {
			d.warn("mesh", "mesh.listen is missing. So this director gets no results of health checks, and cannot remove regions that fail")
		}
	case !isRemote(m.Listen) && slices.ContainsFunc(m.Join, isRemote):
		d.warn("mesh.listen", fmt.Sprintf("%s is a local address, so this node cannot reach the other machines in mesh.join. Set mesh.listen to an address that they can reach, or start the node with --mesh ADDRESS:PORT", m.Listen))
	case len(m.Join) > 0 && isRemote(m.Listen) && !slices.ContainsFunc(m.Join, isRemote):
		d.warn("mesh.join", "all of these are loopback addresses, but mesh.listen is not. List the mesh addresses of the directors")
	}
}

// farSouth is a latitude. Nobody has servers south of it.
const farSouth = -60

// warnOfPlaces warns of regions in the Antarctic. Probably, the operator has swapped latitude and longitude.
func (l *loaded) warnOfPlaces(d *document) {
	for i, r := range l.Set.Regions {
		if r.Lat < farSouth {
			d.warn(keyOf("regions", i)+".location", fmt.Sprintf("%s is in the Antarctic. The latitude comes first, then the longitude", r.Name))
		}
	}
}

// shortExpire is the expire time of a zone in seconds below which an operator may not have time to repair a primary.
const shortExpire = 24 * 60 * 60

// warnOfTargets warns of records with a host name that does not exist in the zone. Often, the name is of another zone, and lacks its final dot. It names the first one of a zone.
func (l *loaded) warnOfTargets(d *document) {
	for i, z := range l.Set.Zones[:l.own] {
		if z.SOA != nil && l.Zones[i].Primaries != nil && z.SOA.RRs[0].(*dns.SOA).Expire < shortExpire {
			d.warn(keyOf("zones", i)+".primaries", fmt.Sprintf("the SOA lets the zone expire after %d s. If no primary answers for this time, clients get SERVFAIL. On the primary, set the expire time in the SOA to 604800 (a week) or more", z.SOA.RRs[0].(*dns.SOA).Expire))
		}
		if z.SOA != nil && strings.Contains(z.SOA.RRs[0].(*dns.SOA).Mbox, "@") {
			d.warn(keyOf("zones", i)+".file", `the mail address in the SOA has "@". Write "." in its place: hostmaster.example.com.`)
		}
		inside := "." + z.Name
		for _, rr := range z.Records {
			target := targetOf(rr)
			if strings.HasSuffix(strings.ToLower(target), inside) && l.Set.Lacks(target) {
				d.warn(keyOf("zones", i)+".file", fmt.Sprintf("the %s record of %s names %s, which does not exist. If this is a name of another zone, add its final dot in the zone file",
					dns.Type(rr.Header().Rrtype), rr.Header().Name, target))
				break
			}
		}
	}
}

// targetOf returns the host name in a record, "" if it has none.
func targetOf(rr dns.RR) string {
	switch rr := rr.(type) {
	case *dns.CNAME:
		return rr.Target
	case *dns.MX:
		return rr.Mx
	case *dns.NS:
		return rr.Ns
	case *dns.SRV:
		return rr.Target
	}
	return ""
}

// isRemote tells if an address with a port is not on this machine.
func isRemote(hostPort string) bool {
	a, err := netip.ParseAddrPort(hostPort)
	return hostPort != "" && (err != nil || !a.Addr().IsLoopback())
}

// warnOfServices adds the warnings about services.
func (l *loaded) warnOfServices(d *document) {
	n := 0
	for i, z := range l.Zones[:l.own] {
		for j := range z.Services {
			key := fmt.Sprintf("zones[%d].services[%d]", i, j)
			l.warnOfFamilies(d, key, l.Set.Services[n])
			l.warnOfSharedAddresses(d, key, l.Set.Services[n])
			l.warnOfRules(d, key, l.Set.Services[n])
			l.warnOfShares(d, key, l.Set.Services[n])
			warnOfAnswers(d, key, l.Set.Services[n])
			n++
		}
		if len(z.Challenges.Keys) > 0 && len(z.Transfer.Notify) > 0 {
			d.warn(keyOf("zones", i)+".challenges", "secondaries do not get the challenges. If certificate authorities ask the secondaries, remove this key, and use a primary: see docs/CERTIFICATES.md")
		}
		if len(z.Announced) > 0 && (z.Transfer.Allow != nil || z.Transfer.Keys != nil) {
			d.warn(keyOf("zones", i)+".announced", "transfers of this zone do not have the announced names. If resolvers ask the secondaries, put these names into a zone that only directors serve")
		}
	}
	l.warnOfLoad(d)
}

// warnOfRules warns of rules with countries or subdivisions that the geographic database does not have. Probably, there is a typing error.
func (l *loaded) warnOfRules(d *document, key string, svc *zones.Service) {
	if l.table == nil {
		return
	}
	for i, r := range svc.Rules {
		var unknown []string
		for _, code := range r.Clients.Countries {
			if !l.table.Has(func(at geo.Location) bool { return at.Country == code }) {
				unknown = append(unknown, code)
			}
		}
		for _, name := range r.Clients.Subdivisions {
			if !l.table.Has(geo.InSubdivision([]string{name})) {
				unknown = append(unknown, name)
			}
		}
		if unknown != nil {
			d.warn(fmt.Sprintf("%s.rules[%d]", key, i), "no network in the geographic database is in "+list(unknown)+`. "nearcast geo lookup" shows the names for an address`)
		}
	}
}

// warnOfAnswers warns of a service for which several regions in one answer do not work as the operator may expect.
func warnOfAnswers(d *document, key string, svc *zones.Service) {
	unequal := slices.ContainsFunc(svc.Members, func(m zones.Member) bool { return m.Weight != svc.Members[0].Weight })
	switch {
	case svc.Answers == 1 || svc.Policy == zones.RoundRobin:
	case svc.Policy == zones.Failover && svc.Rules == nil:
		d.warn(key+".answers", `with "steer: failover", an answer always has one region. Remove this key`)
	case unequal:
		d.warn(key+".answers", `the regions have different capacities, but all regions of one answer get the same share of its clients. "nearcast simulate" shows the shares`)
	}
}

// warnOfShares warns of regions without a load in a service that shares clients by it.
func (l *loaded) warnOfShares(d *document, key string, svc *zones.Service) {
	if !steer.NeedsLoad(svc) {
		return
	}
	var without []string
	for _, m := range svc.Members {
		if reflect.ValueOf(l.Regions[m.Region].Load).IsZero() {
			without = append(without, l.Regions[m.Region].Name)
		}
	}
	if without != nil {
		d.warn(key+".steer", fmt.Sprintf("no load is configured for %s, so least-load counts all of their capacity as free. Set regions[].load", list(without)))
	}
}

// warnOfLoad warns of regions that report no load, if any service has checks and several regions.
func (l *loaded) warnOfLoad(d *document) {
	if !slices.ContainsFunc(l.Set.WithTemplates(), func(s *zones.Service) bool { return s.CheckText != "" && len(s.Members) > 1 }) {
		return
	}
	var without []string
	for _, r := range l.Regions {
		if reflect.ValueOf(r.Load).IsZero() {
			without = append(without, r.Name)
		}
	}
	if without != nil {
		d.warn("regions", fmt.Sprintf("no load is configured for %s. So nearcast does not know if the other regions have room for "+
			"the clients of a failed region, and may overload them. Set regions[].load: it says where agents read the load", list(without)))
	}
}

// list returns the first names, and the number of the others.
func list(names []string) string {
	if more := len(names) - maxTold; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxTold], ", "), more)
	}
	return strings.Join(names, ", ")
}

// warnOfFamilies warns of a service in which some regions have addresses of a family and others have none. Client subnets do not help there:
// resolvers may cache the answer "no such record" for all of their clients (RFC 7871, section 7.4).
func (l *loaded) warnOfFamilies(d *document, key string, svc *zones.Service) {
	if svc.CNAME || svc.NoECS {
		return
	}
	for _, family := range []struct {
		name string
		has  func(netip.Addr) bool
	}{{"IPv4", netip.Addr.Is4}, {"IPv6", netip.Addr.Is6}} {
		var with, without string // the first region with such addresses, and the first without
		for _, m := range svc.Members {
			if region := l.Set.Regions[m.Region].Name; slices.ContainsFunc(m.Addrs, family.has) {
				with = cmp.Or(with, region)
			} else {
				without = cmp.Or(without, region)
			}
		}
		if with == "" && svc.LastResort != nil && slices.ContainsFunc(svc.LastResort.Addrs, family.has) {
			d.warn(key+".last_resort", fmt.Sprintf("the %s addresses in last_resort are never used, because no region of %s has an %[1]s address. Remove them from last_resort", family.name, svc.Name))
		}
		if with != "" && without != "" {
			d.warn(key, fmt.Sprintf(`%s has %s addresses in %s and none in %s. Resolvers may cache "none" for all of their clients. Give %[2]s addresses to all regions, or to none`,
				svc.Name, family.name, with, without))
		}
	}
}

// warnOfSharedAddresses warns of regions of a service that have the same address or CNAME. With anycast, this can be right: then the network chooses between them.
func (l *loaded) warnOfSharedAddresses(d *document, key string, svc *zones.Service) {
	first := make(map[string]string) // the first region with an address or CNAME
	for i, m := range svc.Members {
		region := l.Set.Regions[m.Region].Name
		for _, target := range m.Endpoints() {
			if other, taken := first[target]; taken {
				d.warn(fmt.Sprintf("%s.regions[%d]", key, i), fmt.Sprintf("%s has %s in %s and in %s, so it gets the clients of both regions. Correct one of them, unless this is an anycast address",
					svc.Name, target, other, region))
				break
			}
			first[target] = region
		}
	}
}

// logWarnings logs the first warnings of the configuration.
func (l *loaded) logWarnings(log *slog.Logger) {
	for _, w := range l.warnings[:min(len(l.warnings), maxTold)] {
		log.Warn("the configuration is in use, with a warning", "warning", w)
	}
	if more := len(l.warnings) - maxTold; more > 0 {
		log.Warn(`the configuration has more warnings: "nearcast check" lists all`, "more", more)
	}
}
