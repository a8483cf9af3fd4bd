package dnsserver

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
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

	mu    sync.Mutex         // guards the fields below, and orders the changes of names
	ended bool               // see End
	all   []health.Challenge // sorted by name
	zones *zones.Set         // in use; nil before the server starts
}

// challengeNames has the challenges in the form that queries need. It is immutable.
type challengeNames struct {
	nodes  map[string]*zones.Node    // by name in wire format: a node for each name with challenges, and an empty node for each name above these
	signed map[string]*zones.Overlay // by name of the zone, if the director signs it
	ended  bool
}

// Set replaces all challenges. They must be sorted by name.
func (c *Challenges) Set(all []health.Challenge) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.Clone(all)
	c.compile()
}

// End says that new challenges do not arrive any more, because the director stops. From then on, it does not deny a name that can have challenges. It answers SERVFAIL, so
// that resolvers ask another director.
func (c *Challenges) End() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended = true
	c.compile()
}

// Follow signs the challenges for a new version of the zones, with their announced names.
func (c *Challenges) Follow(set *zones.Set) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.zones = set
	c.compile()
}

func (c *Challenges) compile() {
	names, empty := &challengeNames{map[string]*zones.Node{}, map[string]*zones.Overlay{}, c.ended}, &zones.Node{}
	signed := map[*zones.Zone][][]dns.RR{}
	for all := c.all; len(all) > 0; {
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
		if c.zones != nil {
			if z := c.zones.Find(wire).Zone; z != nil && z.IsSigned() && z.Signer.Signs() {
				signed[z] = append(signed[z], rrs)
			}
		}
		names.nodes[string(wire)] = &zones.Node{Name: name, Sets: []*zones.RRset{set}}
		for wire = wire[1+int(wire[0]):]; len(wire) > 1 && names.nodes[string(wire)] == nil; wire = wire[1+int(wire[0]):] {
			names.nodes[string(wire)] = empty
		}
	}
	for z, sets := range signed {
		names.signed[z.Name] = c.zones.NewOverlay(z, sets)
	}
	if len(names.nodes) == 0 && !c.ended {
		names = nil
	}
	c.names.Store(names)
}

// current returns the names, nil if there are none. c can be nil.
func (c *Challenges) current() *challengeNames {
	if c == nil {
		return nil
	}
	return c.names.Load()
}

// match returns the match for a query, from its match in the zones. Records of the zone come first. A name above a challenge exists only if it would be missing: resolvers
// that ask for one label after the other stop at NXDOMAIN (RFC 8020). The overlay is for the proofs in a signed zone, and can be nil.
func (c *challengeNames) match(name []byte, qtype uint16, m zones.Match, b *BatchContext) (zones.Match, *zones.Overlay) {
	if m.Zone == nil || b.Settings.challenges[m.Zone.Name] == nil {
		return m, nil
	}
	if c.ended && m.IsVacant() && bytes.HasPrefix(name, []byte("\x0f_acme-challenge")) {
		return zones.Match{Kind: zones.Unserved, Zone: m.Zone}, nil
	}
	if m.Zone.IsSigned() {
		o := c.signed[m.Zone.Name]
		if o != nil {
			m = o.Match(b.Snapshot.Set, name, qtype, m)
		}
		return m, o
	}
	if n := c.nodes[string(name)]; n != nil && m.IsVacant() && (n.Sets != nil || m.Kind == zones.Missing) {
		m = zones.Match{Kind: zones.Exact, Zone: m.Zone, Node: n}
	}
	return m, nil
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
