package dnsserver

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/zones"
)

// ChallengesConfig says who may answer the challenges of certificate authorities in a zone.
type ChallengesConfig struct {
	// Names of keys in dns.keys. An update (RFC 2136) with one of these keys can add and remove TXT records of names that begin with "_acme-challenge". So the owner of such
	// a key can get certificates for all names of the zone.
	Keys []string `mapstructure:"keys"`
}

const (
	challengeLabel = "_acme-challenge."
	challengeTTL   = 10 // seconds. The TTL of the update is ignored, so that caches soon forget an old record
)

// Challenges has the TXT records for certificate authorities. The zero value has none. Any number of goroutines may use it.
//
// They are not names of the zones, because a name also makes the names above it exist. So _acme-challenge.shop.apps would hide the wildcard *.apps from shop.apps, and its
// users would get no address.
type Challenges struct {
	names atomic.Pointer[challengeNames]
}

// challengeNames has a node for each name with challenges, and an empty node for each name above these. The keys are in wire format. It is immutable.
type challengeNames map[string]*zones.Node

// Set replaces all challenges. They must be sorted by name.
func (c *Challenges) Set(all []health.Challenge) {
	names, empty := challengeNames{}, &zones.Node{}
	for len(all) > 0 {
		name := all[0].Name
		var rrs []dns.RR
		for ; len(all) > 0 && all[0].Name == name; all = all[1:] {
			rrs = append(rrs, &dns.TXT{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeTXT, Class: dns.ClassINET, Ttl: challengeTTL}, Txt: []string{all[0].Text}})
		}
		set, err := zones.NewRRset(rrs, name, "", ".")
		if err != nil || !isChallengeName(name) {
			continue // only the thief of a director's key sends such a one
		}
		var buf [maxName]byte
		wire := buf[:wireName(buf[:], name)]
		names[string(wire)] = &zones.Node{Name: name, Sets: []*zones.RRset{set}}
		for wire = wire[1+int(wire[0]):]; len(wire) > 1 && names[string(wire)] == nil; wire = wire[1+int(wire[0]):] {
			names[string(wire)] = empty
		}
	}
	c.names.Store(&names)
}

// current returns the names, nil if there are none. c can be nil.
func (c *Challenges) current() challengeNames {
	if c == nil {
		return nil
	}
	if names := c.names.Load(); names != nil && len(*names) > 0 {
		return *names
	}
	return nil
}

// match returns the match for a name, from its match in the zones. Records of the zone come first. A name above a challenge exists only if it would be missing: resolvers
// that ask for one label after the other stop at NXDOMAIN (RFC 8020).
func (c challengeNames) match(name []byte, m zones.Match, s *Settings) zones.Match {
	n := c[string(name)]
	if n == nil || !isVacant(m) || n.Sets == nil && m.Kind != zones.Missing || s.challenges[m.Zone.Name] == nil {
		return m
	}
	return zones.Match{Kind: zones.Exact, Zone: m.Zone, Node: n}
}

// isVacant tells if a name is in a zone, and has no records of its own there.
func isVacant(m zones.Match) bool {
	return m.Kind == zones.Missing || m.Kind == zones.Wildcard || m.Kind == zones.Exact && m.Node.Sets == nil && m.Node.Service == nil
}

// isChallengeName tells if an absolute name in lower case can have challenges.
func isChallengeName(name string) bool {
	return strings.HasPrefix(name, challengeLabel) && isPlainText(name)
}

// isPlainText tells if a text is the same in a zone file and in a message.
func isPlainText(text string) bool {
	return health.ValidName(text, health.MaxChallengeText) && !strings.ContainsAny(text, `\"`)
}

// namedKeys returns the keys of a list of names at a key path.
func namedKeys(at string, names []string, keys map[string]*key, report Reporter) (all []*key) {
	for i, name := range names {
		if k := keys[dns.CanonicalName(name)]; k != nil {
			all = append(all, k)
		} else {
			report(fmt.Sprintf("%s[%d]", at, i), name, "the name of one of dns.keys")
		}
	}
	return all
}
