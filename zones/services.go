package zones

import (
	"cmp"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Defaults and limits of configuration values.
const (
	maxRegionName    = 63    // a DNS label's limit, since region names may be used as labels later
	maxBiasKM        = 20000 // about half the Earth's circumference: two places cannot be farther apart
	maxBandKM        = 20000
	defaultBandKM    = 250
	defaultTTL       = 30
	maxServiceTTL    = 86400 // a day; clients see a change of health only after the TTL
	defaultAnswers   = 1
	defaultRemoval   = 50 // percent
	defaultActive    = 1
	defaultTarget    = 0.8
	maxSlowStart     = time.Hour
	maxFailbackAfter = 12 * time.Hour
)

// MaxAnswers is the most regions in one answer. Eight regions with a few addresses each fit into a UDP reply of 1232 octets.
const MaxAnswers = 8

// MaxAddresses is the most addresses of one region in one service. So many AAAA records fit into 1232 octets.
const MaxAddresses = 32

// regions checks the regions. It keeps regions with problems, so that services that use them are not reported, too.
func (l *loader) regions(configs []RegionConfig) {
	for i, c := range configs {
		key := fmt.Sprintf("regions[%d]", i)
		r := Region{Name: c.Name, Capacity: c.Capacity, MaxCapacity: c.Capacity, TargetLoad: defaultTarget, PassesOn: c.PassesOn, ReadsLoad: c.ReadsLoad, BiasKM: c.BiasKM}
		switch {
		case !isRegionName(c.Name):
			l.report(key+".name", c.Name, "1 to 63 of a-z, 0-9 and \"-\"")
		case l.region(c.Name) >= 0:
			l.report(key+".name", c.Name, "each region once")
		}
		if p := c.Location; len(p) == 2 && math.Abs(p[0]) <= 90 && math.Abs(p[1]) <= 180 {
			r.Lat, r.Lon = p[0], p[1]
		} else {
			l.report(key+".location", c.Location, "[latitude, longitude] in degrees, -90 to 90 and -180 to 180")
		}
		if !isPositive(c.Capacity) {
			l.report(key+".capacity", c.Capacity, "a number above 0")
		}
		if c.MaxCapacity != nil {
			if r.MaxCapacity = *c.MaxCapacity; !isPositive(r.MaxCapacity) || r.MaxCapacity < c.Capacity {
				l.report(key+".max_capacity", r.MaxCapacity, "at least the region's capacity")
			}
		}
		if c.TargetLoad != nil {
			if r.TargetLoad = *c.TargetLoad / 100; !(r.TargetLoad >= 0.01 && r.TargetLoad <= 1) {
				l.report(key+".target_load", *c.TargetLoad, "1 to 100")
			}
		}
		if !(math.Abs(c.BiasKM) <= maxBiasKM) {
			l.report(key+".bias_km", c.BiasKM, fmt.Sprintf("-%d to %d", maxBiasKM, maxBiasKM))
		}
		if slow := OrZero(c.SlowStart); slow < 0 || slow > maxSlowStart {
			l.report(key+".slow_start", slow, "0s to 1h")
		}
		l.set.Regions = append(l.set.Regions, r)
	}
}

// region returns the position of the region with that name, -1 if there is none.
func (l *loader) region(name string) int {
	return slices.IndexFunc(l.set.Regions, func(r Region) bool { return r.Name == name })
}

func isRegionName(s string) bool {
	return s != "" && len(s) <= maxRegionName && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

func isPositive(x float64) bool { return x > 0 && !math.IsInf(x, 1) }

// services checks a zone's services and adds them to their nodes. d is nil if the zone has no valid name.
func (l *loader) services(zone int, d *draft, configs []ServiceConfig) {
	seen := map[string]bool{}
	all := make([]*Service, len(configs))
	defer l.groupServices(zone, d, configs, all)
	for i := range configs {
		c, key := &configs[i], fmt.Sprintf("zones[%d].services[%d]", zone, i)
		s := l.service(key, c)
		if d == nil {
			continue
		}
		if d.signs {
			l.checkFamilies(key, s)
		}
		wire, ok := l.serviceName(key+".name", c.Name, d.zone)
		switch {
		case !ok:
			continue
		case seen[wire]:
			l.report(key+".name", c.Name, "each service once")
			continue
		case s.CNAME && wire == d.apex:
			l.report(key+".name", c.Name, "a name below the zone's own name, which has SOA and NS records and so cannot have a CNAME")
			continue
		}
		seen[wire] = true
		s.Index, s.Name, s.Zone = len(l.set.Services), textName(wire), d.zone
		all[i] = s
		for j, m := range s.Members {
			if m.CNAME == s.Name {
				l.report(fmt.Sprintf("%s.regions[%d].cname", key, j), c.Regions[j].CNAME, "a name other than the service's own")
			}
		}
		if d.broken {
			continue // without nodes, nothing can collide
		}
		if d.zone.Absent != "" {
			l.addService(s) // it has an index, but is answered only when its zone has records
			continue
		}
		if taken, t := l.set.collision(wire, s.Zone, s.CNAME); taken != "" {
			if found := d.find(wire, t); found != nil {
				taken += fmt.Sprintf("; see line %d of %s", found[0].line, cmp.Or(found[0].file, "that file"))
			}
			l.report(key+".name", c.Name, taken)
			continue
		}
		l.addService(s)
		l.set.node(wire, d.zone).Service = s
	}
}

func (l *loader) addService(s *Service) {
	l.set.Services, s.Zone.services = append(l.set.Services, s), append(s.Zone.services, s)
}

// serviceName returns the absolute name of a service in wire format.
func (l *loader) serviceName(key, name string, z *Zone) (string, bool) {
	switch {
	case name == "@":
		return string(z.Wire), true
	case name == "" || strings.HasSuffix(name, "."):
		l.report(key, name, "a name relative to "+z.Name+", or \"@\"")
		return "", false
	}
	relative, ok := l.name(key, name)
	if !ok {
		return "", false
	}
	if short, whole := strings.CutSuffix("."+strings.ToLower(name)+".", "."+z.Name); whole {
		l.report(key, name, fmt.Sprintf("the name without the zone: %q", cmp.Or(strings.TrimPrefix(short, "."), "@")))
		return "", false
	}
	if strings.Contains(name, ".*") {
		l.report(key, name, "\"*\" as the first label only: elsewhere it does not stand for other labels (RFC 4592)")
		return "", false
	}
	wire := strings.TrimSuffix(relative, "\x00") + string(z.Wire)
	if len(wire) > maxName {
		l.report(key, name, "a name that with "+z.Name+" has at most 255 octets")
		return "", false
	}
	return wire, true
}

// collision says why a service cannot have a name, "" if it can. A service with addresses owns A and AAAA there. A
// service with CNAMEs owns the whole name. The result t is the type of the records that are in the way, 0 if there is another reason.
func (s *Set) collision(wire string, z *Zone, cname bool) (accepted string, t uint16) {
	m := s.Find([]byte(wire))
	switch {
	case m.Kind == Referral:
		return "a name that is not delegated; the zone file delegates " + m.Node.Name, 0
	case m.Kind == Renamed:
		return "a name that is not below the DNAME at " + m.Node.Name, 0
	case m.Zone != z:
		return "a name of this zone; it is in the zone " + m.Zone.Name, 0
	case m.Kind != Exact:
		return "", 0
	}
	for _, set := range m.Node.Sets {
		if t := set.Type; cname || t == dns.TypeA || t == dns.TypeAAAA || t == dns.TypeCNAME {
			return fmt.Sprintf("a name without %s records in the zone file", dns.Type(t)), t
		}
	}
	return "", 0
}

// service checks everything in a service except its name.
func (l *loader) service(key string, c *ServiceConfig) *Service {
	s := l.settings(key, c)
	l.members(key, c, s)
	l.rules(key, c, s)
	return s
}

// settings checks the keys of a service that do not name regions.
func (l *loader) settings(key string, c *ServiceConfig) *Service {
	s := &Service{
		TTL: uint32(cmp.Or(c.TTL, defaultTTL)), BandKM: defaultBandKM, Answers: cmp.Or(c.Answers, defaultAnswers), CheckText: c.CheckText,
		Removal: cmp.Or(c.MaxAutomaticRemoval, defaultRemoval), Active: cmp.Or(c.MinActive, defaultActive),
	}
	if c.TTL < 0 || c.TTL > maxServiceTTL {
		l.report(key+".ttl", c.TTL, fmt.Sprintf("1 to %d seconds", maxServiceTTL))
	}
	if c.Answers < 0 || c.Answers > MaxAnswers {
		l.report(key+".answers", c.Answers, fmt.Sprintf("1 to %d", MaxAnswers))
	}
	if c.MaxAutomaticRemoval < 0 || c.MaxAutomaticRemoval > 100 {
		l.report(key+".max_automatic_removal", c.MaxAutomaticRemoval, "1 to 100 percent")
	}
	if n := len(c.Regions); c.MinActive < 0 || c.MinActive > n && n > 0 {
		l.report(key+".min_active", c.MinActive, fmt.Sprintf("1 to %d, the number of the service's regions", n))
	}
	if policy := slices.Index(policyNames[:], c.Steer); policy >= 0 {
		s.Policy = Policy(policy)
	} else if c.Steer != "" {
		l.report(key+".steer", c.Steer, "one of "+strings.Join(policyNames[:], ", "))
	}
	if s.Manual = c.Failback == "manual"; s.Manual && !s.Policy.hasStandbys() {
		l.report(key+".failback", c.Failback, "auto, or manual if steer is failover")
	} else if c.Failback != "" && c.Failback != "auto" && !s.Manual {
		l.report(key+".failback", c.Failback, "auto or manual")
	}
	if s.FailbackAfter = OrZero(c.FailbackAfter); s.FailbackAfter < 0 || s.FailbackAfter > maxFailbackAfter || s.Manual && s.FailbackAfter > 0 {
		l.report(key+".failback_after", s.FailbackAfter, "0s to 12h, and only with failback auto")
	}
	if s.NoECS = c.ECS == "off"; c.ECS != "" && c.ECS != "on" && c.ECS != "off" {
		l.report(key+".ecs", c.ECS, "on or off")
	}
	if b := c.BandKM; b != nil {
		if s.BandKM = *b; !(*b >= 0 && *b <= maxBandKM) {
			l.report(key+".band_km", *b, fmt.Sprintf("0 to %d", maxBandKM))
		} else if !s.Policy.hasBand() {
			l.report(key+".band_km", *b, "band_km with steer nearest only")
		}
	}
	return s
}

// rules checks the rules and the last resort of a service that has its members.
func (l *loader) rules(key string, c *ServiceConfig, s *Service) {
	s.LastResort = l.lastResort(key+".last_resort", c.LastResort, s)
	if n := len(c.Rules); n > maxRules {
		l.report(key+".rules", fmt.Sprintf("%d rules", n), fmt.Sprintf("at most %d", maxRules))
		return
	}
	for i := range c.Rules {
		s.Rules = append(s.Rules, l.rule(fmt.Sprintf("%s.rules[%d]", key, i), &c.Rules[i], c.Regions, s))
	}
}

// members checks the regions of a service.
func (l *loader) members(key string, c *ServiceConfig, s *Service) {
	if len(c.Regions) == 0 {
		l.report(key+".regions", []string{}, "at least one region")
	}
	seen := map[string]bool{}
	for i := range c.Regions {
		mc, key := &c.Regions[i], fmt.Sprintf("%s.regions[%d]", key, i)
		m := Member{Region: l.region(mc.Region)}
		switch {
		case m.Region < 0:
			l.report(key+".region", mc.Region, "a region of this file")
		case seen[mc.Region]:
			l.report(key+".region", mc.Region, "each region once in a service")
		case mc.Weight == nil:
			m.Weight = l.set.Regions[m.Region].Capacity
		}
		seen[mc.Region] = true
		if mc.Weight != nil {
			if m.Weight = *mc.Weight; !isPositive(m.Weight) {
				l.report(key+".weight", m.Weight, "a number above 0")
			}
		}
		l.endpoint(key, mc, &m)
		for _, a := range m.Addrs {
			if s.Answers > 1 && slices.ContainsFunc(s.Members, func(o Member) bool { return slices.Contains(o.Addrs, a) }) {
				l.report(key+".addresses", a, "addresses that no other region of the service has, since its answers hold several regions")
			}
		}
		m.endpoints = m.Endpoints()
		s.Members = append(s.Members, m)
	}
	l.alike(key, c, s)
}

// endpoint checks the addresses or the CNAME of one region.
func (l *loader) endpoint(key string, c *MemberConfig, m *Member) {
	switch {
	case len(c.Addresses) > 0 && c.CNAME != "":
		l.report(key+".cname", c.CNAME, "either addresses or cname")
	case len(c.Addresses) > MaxAddresses:
		l.report(key+".addresses", fmt.Sprintf("%d addresses", len(c.Addresses)), fmt.Sprintf("at most %d", MaxAddresses))
	case len(c.Addresses) > 0:
		l.addresses(key+".addresses", c.Addresses, m)
	case c.CNAME == "":
		l.report(key+".addresses", []string{}, "addresses or a cname")
	default:
		if wire, ok := l.name(key+".cname", c.CNAME); ok {
			m.CNAME = textName(wire)
			switch {
			case isWildcard(wire):
				l.report(key+".cname", c.CNAME, "a host name without \"*\"")
			case dns.CountLabel(m.CNAME) < 2: // the name is absolute, so "mail" would not be a name in the zone
				l.report(key+".cname", c.CNAME, "a whole host name, such as lb.example.net")
			}
		}
	}
}

func (l *loader) addresses(key string, texts []string, m *Member) {
	for i, text := range texts {
		a, err := netip.ParseAddr(text)
		accepted := ""
		switch {
		case err != nil:
			accepted = "an IPv4 or IPv6 address"
		case a.Zone() != "":
			accepted = "an address without a zone"
		case a.Is4In6():
			accepted = "the IPv4 address itself, " + a.Unmap().String()
		case a.IsUnspecified() || a.IsMulticast():
			accepted = "the address of a host"
		case slices.Contains(m.Addrs, a):
			accepted = "each address once"
		}
		if accepted != "" {
			l.report(fmt.Sprintf("%s[%d]", key, i), text, accepted)
			continue
		}
		m.Addrs = append(m.Addrs, a)
	}
	slices.SortStableFunc(m.Addrs, func(a, b netip.Addr) int { return cmp.Compare(a.BitLen(), b.BitLen()) })
}

// alike reports services in which some regions have addresses and others a CNAME. It ignores regions with both or
// neither, which are reported elsewhere.
func (l *loader) alike(key string, c *ServiceConfig, s *Service) {
	first := true
	for i := range c.Regions {
		m := &c.Regions[i]
		if (len(m.Addresses) > 0) == (m.CNAME != "") {
			continue
		}
		switch cname := m.CNAME != ""; {
		case first:
			s.CNAME, first = cname, false
		case cname && !s.CNAME:
			l.report(fmt.Sprintf("%s.regions[%d].cname", key, i), m.CNAME, "addresses, as the regions before it have")
			return
		case !cname && s.CNAME:
			l.report(fmt.Sprintf("%s.regions[%d].addresses", key, i), m.Addresses, "a cname, as the regions before it have")
			return
		}
	}
}

// name checks a domain name of the configuration, with or without the final dot, and returns it in wire format. These
// names must be plain, because they also appear in logs, metrics and URLs.
func (l *loader) name(key, name string) (string, bool) {
	if !isPlain(name) {
		l.report(key, name, "a domain name of letters, digits, \"-\", \"_\" and \"/\"")
		return "", false
	}
	wire, err := wireName(dns.Fqdn(name))
	if err != nil {
		l.report(key, name, "a domain name: labels of 1 to 63 octets, 255 octets in all")
		return "", false
	}
	return wire, true
}

// isPlain tells if a name has only plain characters. "*" is plain: as the first label it makes a wildcard, elsewhere it
// is an ordinary label (RFC 4592, section 2.1.1).
func isPlain(name string) bool {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_/"
	for label := range strings.SplitSeq(name, ".") {
		if label != "*" && strings.Trim(label, plain) != "" {
			return false
		}
	}
	return name != ""
}
