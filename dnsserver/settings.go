package dnsserver

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/gaissmai/bart"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/valid"
	"github.com/nearcast/nearcast/steer"
)

// Reporter takes one problem of a configuration: its key path, the value, and the accepted values.
type Reporter = func(key string, value any, accepted string)

// Config has the DNS settings of a director. All of them are optional.
type Config struct {
	// The name that a client gets if it asks for the name of the server (NSID, RFC 5001), at most 64 octets. Optional,
	// default: the host's name. With "", clients get no name.
	NSID *string `mapstructure:"nsid"`
	// The answer to queries for id.server and hostname.bind in class CHAOS (RFC 4892), at most 64 octets. Optional,
	// default "": the director refuses such queries.
	ChaosID string `mapstructure:"chaos_id"`
	// The answer to queries for version.server and version.bind in class CHAOS, at most 64 octets. Optional, default "":
	// the director refuses such queries.
	ChaosVersion string `mapstructure:"chaos_version"`
	// Networks from which clients can ask why they get an answer, with "dig TXT _explain.www.geo.example.com". The
	// director refuses others. On the director's own host, use "dig -b 127.0.0.1". Optional, default: loopback.
	ExplainTo []string `mapstructure:"explain_to"`
	// Networks of resolvers whose client subnets (RFC 7871) the director uses. It ignores client subnets from other
	// resolvers. Optional, default: all networks.
	ECSFrom []string `mapstructure:"ecs_from"`
	// A file with secrets for DNS cookies (RFC 9018), one on each line, at most 4. "nearcast keygen cookies" makes one.
	// All directors need the same file. New cookies use the first secret, and cookies with the other secrets are still
	// valid. To change the secret, first add the new one as the second line on all directors. Then move it to the first
	// line on all directors. An hour later, remove the old one. Optional, default: each director makes its own secret when
	// it starts.
	CookieFile string `mapstructure:"cookie_file"`
	// Networks of load balancers that send the address of the client with the PROXY protocol, version 2. From these
	// networks, the director then accepts only packets and connections with this header. Clients in other networks send
	// normal queries. Header and query together can have at most 4096 octets. Optional, default: none.
	ProxyFrom []string `mapstructure:"proxy_from"`
	// Shared secrets that sign messages (TSIG). Optional.
	Keys []KeyConfig `mapstructure:"keys"`
	// Limits the replies to each client network over UDP.
	RateLimit RateLimitConfig `mapstructure:"rate_limit"`
	// The certificate for DNS over TLS.
	TLS TLSConfig `mapstructure:"tls"`
}

// RateLimitConfig limits the replies to client networks over UDP. A client network is an IPv4 /24 or an IPv6 /56.
// Without a limit, attackers could use the director to flood a victim with replies to forged queries. TCP, TLS and
// clients with a valid cookie have no limit.
type RateLimitConfig struct {
	// How many replies a client network gets in a second, 0 to 1000000. A reply counts once for each 256 octets, so a reply of 600 octets counts three times. The director counts positive answers, negative
	// answers, referrals and errors separately. Optional, default 1000. 0 turns the limit off.
	ResponsesPerSecond *int `mapstructure:"responses_per_second"`
	// Some queries over the limit get a short reply, which tells the client to try again over TCP. With 2, it is every second query. With 3, it is every
	// third query, and so on, up to 10. With 0, it is none. All other queries over the limit get no reply.
	// Optional, default 2.
	Slip *int `mapstructure:"slip"`
	// Networks without a limit. Optional, default: loopback.
	Exempt []string `mapstructure:"exempt"`
}

// The limits of a RateLimitConfig.
const (
	defaultRate = 1000 // the most that a network with large resolvers needs, and too little to flood a victim
	maxRate     = 1000000
	defaultSlip = 2
	maxSlip     = 10
)

// TLSConfig is the certificate for DNS over TLS. The director notices if its files change.
type TLSConfig struct {
	// A PEM file with the certificate and its chain.
	Certificate string `mapstructure:"certificate"`
	// A PEM file with the private key of the certificate. Use ECDSA, not RSA: RSA takes more than ten times as long for
	// each connection.
	Key string `mapstructure:"key"`
}

// maxIdentity is the most octets in a text that identifies the server. A longer text would only help attackers who want
// large replies.
const maxIdentity = 64

// Settings is a compiled Config. It is immutable.
type Settings struct {
	nsid         []byte // nil: none
	chaosID      string
	chaosVersion string
	explainTo    *bart.Lite // nil: no client
	ecsFrom      *bart.Lite // nil: all
	proxyFrom    *bart.Lite // nil: none
	cookies      cookieKeys
	rate         int // replies of each class per second; 0: no limit
	slip         int // one in so many replies over the rate is sent; 0: none
	exempt       *bart.Lite
	keys         map[string]*key          // by name
	transfers    map[string]*transferRule // by zone
	challenges   map[string][]*key        // the keys that may change challenges, by zone; only zones that have some
	fed          map[string]*fedRule      // zones that have primaries
	cert         *tls.Certificate         // nil: none
	files        []string
}

// settingsOf returns the settings that belong to the snapshot's zones.
func settingsOf(s *steer.Snapshot) *Settings { return s.Rankings.Settings.(*Settings) }

// Files returns the files that the settings were read from, for watching.
func (s *Settings) Files() []string { return s.files }

// isProxy tells if a is the address of a balancer.
func (s *Settings) isProxy(a netip.Addr) bool { return s.proxyFrom != nil && s.proxyFrom.Contains(a) }

func (s *Settings) certificate() (*tls.Certificate, error) {
	if s.cert == nil {
		return nil, errors.New("the configuration has no certificate any more")
	}
	return s.cert, nil
}

// Compile compiles the configuration at key, with the zones' parts. It reports problems. Paths are relative to dir.
func (c *Config) Compile(key, dir string, zones []ZoneConfig, report Reporter) *Settings {
	s := &Settings{chaosID: c.ChaosID, chaosVersion: c.ChaosVersion, cookies: ownCookieKeys()}
	id := ""
	if c.NSID != nil {
		id = *c.NSID
	} else if host, err := os.Hostname(); err == nil {
		id = host[:min(len(host), maxIdentity)]
	}
	if id != "" {
		s.nsid = []byte(id)
	}
	for name, text := range map[string]string{"nsid": id, "chaos_id": c.ChaosID, "chaos_version": c.ChaosVersion} {
		if len(text) > maxIdentity {
			report(key+"."+name, text, fmt.Sprintf("at most %d octets", maxIdentity))
		}
	}
	s.explainTo = networks(key+".explain_to", orLoopback(c.ExplainTo), report)
	s.exempt = networks(key+".rate_limit.exempt", orLoopback(c.RateLimit.Exempt), report)
	s.rate = bounded(key+".rate_limit.responses_per_second", c.RateLimit.ResponsesPerSecond, defaultRate, maxRate, report)
	s.slip = bounded(key+".rate_limit.slip", c.RateLimit.Slip, defaultSlip, maxSlip, report)
	if c.ECSFrom != nil {
		s.ecsFrom = networks(key+".ecs_from", c.ECSFrom, report)
	}
	if len(c.ProxyFrom) > 0 {
		s.proxyFrom = networks(key+".proxy_from", c.ProxyFrom, report)
	}
	file := func(path string) string {
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		s.files = append(s.files, path)
		return path
	}
	s.keys = compileKeys(key+".keys", c.Keys, file, report)
	s.zones(zones, report)
	if c.TLS.Certificate != "" || c.TLS.Key != "" {
		cert, err := readCertificate(file(c.TLS.Certificate), file(c.TLS.Key))
		if err != nil {
			report(key+".tls", c.TLS.Certificate+", "+c.TLS.Key, "certificate and key, files in PEM that belong together: "+err.Error())
		}
		s.cert = &cert
	}
	if c.CookieFile != "" {
		path := file(c.CookieFile)
		var err error
		s.cookies, err = readCookieKeys(path)
		valid.File(key+".cookie_file", c.CookieFile, "secrets of 32 hexadecimal digits, one a line, at most 4", err, report)
	}
	return s
}

// maxPEM is the most bytes in the files of a certificate and its key.
const maxPEM = 1 << 20

func readCertificate(certificate, key string) (tls.Certificate, error) {
	c, err := file.Read(certificate, maxPEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	k, err := file.Read(key, maxPEM)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(c, k)
}

// With returns a copy of the settings for other zones.
func (s *Settings) With(zones []ZoneConfig, report Reporter) *Settings {
	with := *s
	with.zones(zones, report)
	return &with
}

func (s *Settings) zones(zones []ZoneConfig, report Reporter) {
	s.transfers, s.fed, s.challenges = make(map[string]*transferRule, len(zones)), map[string]*fedRule{}, map[string][]*key{}
	for _, z := range zones {
		s.transfers[z.Name] = compileTransfer(z, s.keys, report)
		if keys := namedKeys(z.Key+".challenges.keys", z.Challenges.Keys, s.keys, report); keys != nil {
			s.challenges[z.Name] = keys
		}
		if len(z.Primaries) > 0 {
			s.fed[z.Name] = compilePrimaries(z, s.keys, report)
		}
	}
}

func orLoopback(texts []string) []string {
	if texts == nil {
		return []string{"127.0.0.0/8", "::1/128"}
	}
	return texts
}

// bounded returns the value of n, which must be 0 to most. It returns otherwise if n is nil.
func bounded(key string, n *int, otherwise, most int, report Reporter) int {
	if n == nil {
		return otherwise
	}
	if *n < 0 || *n > most {
		report(key, *n, fmt.Sprintf("0 to %d", most))
	}
	return *n
}

// networks reads a list of networks and addresses.
func networks(key string, texts []string, report Reporter) *bart.Lite {
	list := &bart.Lite{}
	for i, text := range texts {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			var a netip.Addr
			if a, err = netip.ParseAddr(text); err == nil {
				p = netip.PrefixFrom(a, a.BitLen())
			}
		}
		if err != nil || p.Addr().Is4In6() || p.Addr().Zone() != "" || p != p.Masked() {
			report(fmt.Sprintf("%s[%d]", key, i), text, "a network such as 192.0.2.0/24 or 2001:db8::/32, or an address")
			continue
		}
		list.Insert(p)
	}
	return list
}
