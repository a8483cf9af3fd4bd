package zones

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// AnnouncedConfig is a part of a zone in which agents may announce names.
type AnnouncedConfig struct {
	// A name relative to the zone, such as "apps". Agents may announce this name, and all names below it. "@" is the whole zone. If several entries match a name, the one with the
	// longest "under" counts. Agents cannot replace the services of this file, or the addresses in the zone file.
	Under string `mapstructure:"under"`
	// The networks in which announced addresses must be, such as 203.0.113.0/24. Each entry has either addresses or cnames.
	Addresses []string `mapstructure:"addresses"`
	// Use this if your load balancers have host names instead of addresses. An announced host name must be below one of these domains. Example: elb.eu-west-1.amazonaws.com.
	CNAMEs []string `mapstructure:"cnames"`
	// The regions that may announce these names. With "steer: failover", the first one is the preferred one. Optional, default: all regions, in the order of this file.
	Regions []string `mapstructure:"regions"`
	// How many of these names each region may announce, 1 to 10000. Optional, default 1000.
	MaxNames int `mapstructure:"max_names"`
	// TTL of the answers in seconds, 1 to 86400. Optional, default 30.
	TTL int `mapstructure:"ttl"`
	// The lowest TTL that a region may choose for a name. Optional, default 5, or ttl if that is lower.
	MinTTL int `mapstructure:"min_ttl"`
	// The highest TTL that a region may choose for a name. Optional, default 300, or ttl if that is higher.
	MaxTTL int `mapstructure:"max_ttl"`
	// How nearcast chooses the region: see services[].steer. Optional, default nearest.
	Steer string `mapstructure:"steer"`
	// Other values of "steer" that a region may choose for a name. Optional, default: none.
	AllowSteer []string `mapstructure:"allow_steer"`
	// See services[].band_km. Optional, default 250.
	BandKM *float64 `mapstructure:"band_km"`
	// See services[].ecs. Optional, default on.
	ECS string `mapstructure:"ecs"`
	// See services[].last_resort. Optional.
	LastResort *LastResortConfig `mapstructure:"last_resort"`
	// See services[].rules. For each name, nearcast skips the regions that do not announce it. So a rule with "only: true" needs its own last_resort. Optional.
	Rules []RuleConfig `mapstructure:"rules"`
	// CheckText: see ServiceConfig. Not a key of its own.
	CheckText string `mapstructure:"-"`
}

// Defaults and limits of announced names.
const (
	defaultMaxNames = 1000
	highestMaxNames = 10_000 // the list of a region has room for so many, also with the ownership records of external-dns
	defaultMinTTL   = 5
	defaultMaxTTL   = 300
)

// A Subtree is a part of a zone in which agents may announce names.
type Subtree struct {
	Under string // absolute, lower case
	// Template has the settings for the services of this subtree. Its members are all regions that may announce, without endpoints. It answers no query.
	Template *Service

	wire           string // of Under
	signed         bool   // directors sign its zone
	networks       []netip.Prefix
	domains        []string // absolute, lower case
	maxNames       int
	minTTL, maxTTL int
	policies       []Policy // that regions may choose
}

// HealthName returns the name under which agents check and report the endpoints of the service. All announced names of a subtree have the same one. So an
// address is checked once, however many names it has.
func (s *Service) HealthName() string {
	if s.Subtree != nil {
		return s.Subtree.Template.Name
	}
	return s.Name
}

// Owner returns the name that the records of the service are packed for. An announced service has many names, so it has the wildcard of its zone. In a signed zone, it has one name.
func (s *Service) Owner() string {
	if s.Subtree != nil && !s.Zone.Signer.Signs() {
		return "*." + strings.TrimPrefix(s.Zone.Name, ".")
	}
	return s.Name
}

// Title names the service for people.
func (s *Service) Title() string {
	if more := len(s.Names) - 1; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.TrimSuffix(s.Name, "."), more)
	}
	return s.Name
}

// AllNames returns the names that the service answers. The caller must not change the result.
func (s *Service) AllNames() []string {
	if s.Names != nil {
		return s.Names
	}
	return []string{s.Name}
}

// WithTemplates returns the services, and the templates of the subtrees.
func (s *Set) WithTemplates() []*Service {
	all := slices.Clone(s.Services)
	for _, t := range s.Subtrees {
		all = append(all, t.Template)
	}
	return all
}

// subtrees checks where agents may announce names in a zone. d is nil if the zone has no valid name.
func (l *loader) subtrees(zone int, d *draft, configs []AnnouncedConfig) {
	for i := range configs {
		c, key := &configs[i], fmt.Sprintf("zones[%d].announced[%d]", zone, i)
		t := &Subtree{maxNames: cmp.Or(c.MaxNames, defaultMaxNames)}
		if t.maxNames < 1 || t.maxNames > highestMaxNames {
			l.report(key+".max_names", c.MaxNames, fmt.Sprintf("1 to %d", highestMaxNames))
		}
		l.allowedTargets(key, c, t)
		l.template(key, c, t)
		l.allowedSettings(key, c, t)
		if d == nil {
			continue
		}
		wire, ok := l.serviceName(key+".under", c.Under, d.zone)
		switch {
		case !ok:
		case isWildcard(wire):
			l.report(key+".under", c.Under, `a name without "*": the names below it are allowed anyway`)
		case slices.ContainsFunc(l.set.Subtrees, func(o *Subtree) bool { return o.wire == wire }):
			l.report(key+".under", c.Under, "each name once")
		default:
			t.wire, t.Under, t.signed = wire, textName(wire), d.signs
			t.Template.Name, t.Template.Zone = "announced:"+t.Under, d.zone // no configured service can have this name
			l.set.Subtrees, d.zone.subtrees = append(l.set.Subtrees, t), append(d.zone.subtrees, t)
		}
	}
}

// allowedTargets checks which addresses or host names may be announced.
func (l *loader) allowedTargets(key string, c *AnnouncedConfig, t *Subtree) {
	if (len(c.Addresses) == 0) == (len(c.CNAMEs) == 0) {
		l.report(key+".addresses", c.Addresses, "either addresses, such as [203.0.113.0/24], or cnames")
	}
	for i, text := range c.Addresses {
		n, err := netip.ParsePrefix(text)
		if a, notOne := netip.ParseAddr(text); notOne == nil {
			n, err = netip.PrefixFrom(a, a.BitLen()), nil
		}
		if err != nil || n.Masked() != n || n.Addr().Is4In6() {
			l.report(fmt.Sprintf("%s.addresses[%d]", key, i), text, "an address, or a network such as 203.0.113.0/24")
		}
		t.networks = append(t.networks, n)
	}
	for i, text := range c.CNAMEs {
		at := fmt.Sprintf("%s.cnames[%d]", key, i)
		if wire, ok := l.name(at, text); ok && isWildcard(wire) {
			l.report(at, text, `a domain without "*", such as elb.amazonaws.com`)
		} else if ok {
			t.domains = append(t.domains, textName(wire))
		}
	}
}

// template checks the settings that all names of a subtree share.
func (l *loader) template(key string, c *AnnouncedConfig, t *Subtree) {
	as := &ServiceConfig{TTL: c.TTL, Steer: c.Steer, BandKM: c.BandKM, ECS: c.ECS, LastResort: c.LastResort, Rules: c.Rules, CheckText: c.CheckText}
	s := l.settings(key, as)
	s.Subtree, s.CNAME, t.Template = t, len(c.CNAMEs) > 0, s
	names := c.Regions
	if names == nil {
		for _, r := range l.set.Regions {
			names = append(names, r.Name)
		}
	}
	if len(names) == 0 {
		l.report(key+".regions", []string{}, "at least one region")
	}
	for i, name := range names {
		at := l.region(name)
		if at >= 0 && !slices.Contains(names[:i], name) {
			s.Members = append(s.Members, Member{Region: at, Weight: l.set.Regions[at].Capacity})
			as.Regions = append(as.Regions, MemberConfig{Region: name})
		} else if c.Regions != nil {
			l.report(fmt.Sprintf("%s.regions[%d]", key, i), name, "a region of this file, and each one once")
		}
	}
	l.rules(key, as, s)
	for i, r := range s.Rules {
		if r.Only && r.LastResort == nil {
			l.report(fmt.Sprintf("%s.rules[%d].only", key, i), true, "only: true together with a last_resort. These clients get it for names that no region of the rule announces")
		}
	}
}

// allowedSettings checks the bounds of the settings that regions may choose.
func (l *loader) allowedSettings(key string, c *AnnouncedConfig, t *Subtree) {
	ttl := int(t.Template.TTL)
	t.minTTL, t.maxTTL = cmp.Or(c.MinTTL, min(defaultMinTTL, ttl)), cmp.Or(c.MaxTTL, max(defaultMaxTTL, ttl))
	if c.MinTTL < 0 || c.MinTTL > ttl {
		l.report(key+".min_ttl", c.MinTTL, fmt.Sprintf("1 to the ttl, %d", ttl))
	}
	if c.MaxTTL != 0 && (c.MaxTTL < ttl || c.MaxTTL > maxServiceTTL) {
		l.report(key+".max_ttl", c.MaxTTL, fmt.Sprintf("the ttl, %d, to %d", ttl, maxServiceTTL))
	}
	t.policies = []Policy{t.Template.Policy}
	for i, name := range c.AllowSteer {
		if p := slices.Index(policyNames[:], name); p >= 0 {
			t.policies = append(t.policies, Policy(p))
		} else {
			l.report(fmt.Sprintf("%s.allow_steer[%d]", key, i), name, "one of "+strings.Join(policyNames[:], ", "))
		}
	}
}

// Allows tells if a name of the subtree can have a policy.
func (t *Subtree) Allows(p Policy) bool { return slices.Contains(t.policies, p) }
