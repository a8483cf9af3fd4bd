package dnsserver

import (
	"bytes"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
	"github.com/nearcast/nearcast/zones/dnssec"
)

// buildSigned is build with keys for all zones. The names get challenges.
func buildSigned(t testing.TB, challenges ...string) *BatchContext {
	t.Helper()
	all := slices.DeleteFunc(services(), func(c zones.ServiceConfig) bool { return strings.HasSuffix(c.Name, "half") })
	all[0].Regions[1].Addresses = append(all[0].Regions[1].Addresses, "2001:db8::102")
	set := load(t, append(all, zones.ServiceConfig{Name: "half", Regions: all[0].Regions}), func(c *zones.ZoneConfig) {
		key, err := dnssec.Generate(c.Name+".", nil)
		if err != nil {
			t.Fatal(err)
		}
		c.DNSSEC.Keys, c.Signer = "keys", dnssec.NewSigner(c.Name+".", []*dnssec.Key{key}, time.Unix(noon, 0), nil)
		if c.Name == "geo.example.com" {
			for _, under := range []string{"@", "inner.k8s"} {
				c.Announced = append(c.Announced, zones.AnnouncedConfig{Under: under, Addresses: []string{"192.0.2.0/24", "2001:db8::/32"}})
			}
			c.Announced = append(c.Announced, zones.AnnouncedConfig{Under: "lb", CNAMEs: []string{"example.net"}})
		}
	})
	us, eu := set.Gate("us"), set.Gate("eu")
	for _, name := range someAnnounced {
		targets := []string{"192.0.2.200", "2001:db8::200"}
		if strings.HasSuffix(name, ".lb.") {
			targets = []string{"lb.example.net"}
		}
		for i, g := range []*zones.Gate{us, eu} {
			if name == "only4." {
				targets = targets[:2-i]
			} else if name == "not6." {
				targets = targets[i:]
			}
			if _, ok := g.Admit(zones.Announcement{Name: name + "geo.example.com", Targets: targets}); !ok {
				t.Fatal(g.Problems)
			}
		}
	}
	if _, ok := us.Admit(zones.Announcement{Name: "a.shop.apps.geo.example.com", Targets: []string{"192.0.2.200"}}); ok {
		t.Fatal("an agent can take shop.apps away from its wildcard")
	}
	with, problems := set.With([]*zones.Gate{us, eu})
	if len(problems) != 2 || !strings.Contains(problems[1], "only4") {
		t.Fatal(problems)
	}
	b := buildFrom(t, set, table())
	b.Snapshot = steer.Build(steer.Input{Generation: 2, Rankings: b.Snapshot.Rankings.WithAnnounced(with, nil), View: b.View()})
	var c Challenges
	var texts []health.Challenge
	for _, name := range slices.Sorted(slices.Values(challenges)) {
		texts = append(texts, health.Challenge{Name: challengeLabel + name + "geo.example.com.", Text: "token"})
	}
	c.Set(texts)
	c.Follow(b.Snapshot.Set)
	b.challenges, b.Settings.challenges = c.current(), map[string][]*key{"geo.example.com.": {{}}}
	return b
}

// A validator checks replies as a validating resolver does (RFC 4035, section 5). It shares no code with the server.
type validator struct {
	keys map[string]*dns.DNSKEY // by zone
	nsec []*dns.NSEC            // of the reply
}

func newValidator(set *zones.Set) *validator {
	v := &validator{keys: map[string]*dns.DNSKEY{}}
	for _, z := range set.Zones {
		v.keys[z.Name] = &z.Signer.Keys[0].DNSKEY
	}
	return v
}

// compareNames sorts names as RFC 4034, section 6.1 says.
func compareNames(a, b string) int {
	labels := func(name string) (all [][]byte) {
		wire := make([]byte, maxName)
		for wire = wire[:wireName(wire, name)]; wire[0] != 0; wire = wire[1+wire[0]:] {
			all = slices.Insert(all, 0, wire[1:1+wire[0]])
		}
		return all
	}
	return slices.CompareFunc(labels(a), labels(b), bytes.Compare)
}

// suffix returns the last labels of a name.
func suffix(name string, labels int) string {
	starts := dns.Split(name)
	return name[starts[len(starts)-labels]:]
}

func (v *validator) covering(name string) *dns.NSEC {
	for _, n := range v.nsec {
		last := compareNames(n.NextDomain, n.Hdr.Name) <= 0
		hides := dns.IsSubDomain(n.Hdr.Name, name) && (slices.Contains(n.TypeBitMap, dns.TypeDNAME) || slices.Contains(n.TypeBitMap, dns.TypeNS) && !slices.Contains(n.TypeBitMap, dns.TypeSOA))
		if !hides && compareNames(n.Hdr.Name, name) < 0 && (last && dns.IsSubDomain(n.NextDomain, name) || compareNames(name, n.NextDomain) < 0) {
			return n
		}
	}
	return nil
}

// encloser returns the closest encloser of a name that is proven not to exist, "" without such a proof.
func (v *validator) encloser(name string) string {
	n := v.covering(name)
	if n == nil || dns.IsSubDomain(name, n.NextDomain) {
		return ""
	}
	return suffix(name, max(dns.CompareDomainName(name, n.Hdr.Name), dns.CompareDomainName(name, n.NextDomain)))
}

// lacks tells if a name is proven to exist without a type.
func (v *validator) lacks(name string, qtype uint16) bool {
	for _, n := range v.nsec {
		if compareNames(n.Hdr.Name, name) == 0 {
			wrongSide := qtype == dns.TypeDS && slices.Contains(n.TypeBitMap, dns.TypeSOA) && v.keys[suffix(dns.CanonicalName(name), dns.CountLabel(name)-1)] != nil
			return !wrongSide && qtype != dns.TypeANY && !slices.Contains(n.TypeBitMap, qtype) && !slices.Contains(n.TypeBitMap, dns.TypeCNAME)
		}
	}
	n := v.covering(name)
	return n != nil && dns.IsSubDomain(name, n.NextDomain)
}

// section verifies the RRsets of a section. unsigned tells which of them need no signature.
func (v *validator) section(rrs []dns.RR, unsigned func(*dns.RR_Header) bool) error {
	for _, rr := range rrs {
		h := rr.Header()
		if h.Rrtype == dns.TypeRRSIG || h.Rrtype == dns.TypeOPT || unsigned(h) {
			continue
		}
		set := slices.DeleteFunc(slices.Clone(rrs), func(o dns.RR) bool { return o.Header().Rrtype != h.Rrtype || o.Header().Name != h.Name })
		if set[0] != rr {
			continue
		}
		if !slices.ContainsFunc(rrs, func(o dns.RR) bool {
			sig, ok := o.(*dns.RRSIG)
			if !ok || sig.Hdr.Name != h.Name || sig.Hdr.Ttl != h.Ttl || sig.OrigTtl < h.Ttl || !sig.ValidityPeriod(time.Unix(noon, 0)) || sig.Verify(v.keys[sig.SignerName], set) != nil {
				return false
			}
			own := strings.TrimPrefix(h.Name, "*.")
			return int(sig.Labels) == dns.CountLabel(own) || v.encloser(h.Name) == suffix(h.Name, int(sig.Labels))
		}) {
			return fmt.Errorf("%s %v has no valid signature, or comes from a wildcard without a proof", h.Name, dns.Type(h.Rrtype))
		}
	}
	return nil
}

func (v *validator) check(m *dns.Msg) error {
	name, qtype, cut := m.Question[0].Name, m.Question[0].Qtype, ""
	v.nsec = nil
	for _, rr := range m.Answer {
		zones.FromWire(rr)
	}
	for _, rr := range m.Ns {
		if n, ok := rr.(*dns.NSEC); ok {
			v.nsec = append(v.nsec, n)
		} else if rr.Header().Rrtype == dns.TypeNS {
			cut = rr.Header().Name
		}
	}
	renamed := func(h *dns.RR_Header) bool {
		return h.Rrtype == dns.TypeCNAME && slices.ContainsFunc(m.Answer, func(o dns.RR) bool {
			return o.Header().Rrtype == dns.TypeDNAME && dns.IsSubDomain(o.Header().Name, h.Name)
		})
	}
	for _, err := range []error{
		v.section(m.Answer, renamed),
		v.section(m.Ns, func(h *dns.RR_Header) bool { return h.Rrtype == dns.TypeNS }),
		v.section(m.Extra, func(h *dns.RR_Header) bool { return cut != "" && strings.HasPrefix(strings.ToLower(h.Name), "ns") }),
	} {
		if err != nil {
			return err
		}
	}
	for _, rr := range m.Answer {
		if alias, ok := rr.(*dns.CNAME); ok {
			name = alias.Target
		}
	}
	has := func(t uint16) bool {
		return slices.ContainsFunc(m.Ns, func(rr dns.RR) bool { return rr.Header().Rrtype == t })
	}
	switch encloser := v.encloser(name); {
	case m.Rcode == dns.RcodeNameError && (encloser == "" || v.encloser("*."+encloser) == ""):
		return fmt.Errorf("no proof that %s does not exist", name)
	case m.Rcode == dns.RcodeSuccess && has(dns.TypeSOA) && !v.lacks(name, qtype) && (encloser == "" || !v.lacks("*."+encloser, qtype)):
		return fmt.Errorf("no proof that %s lacks the type", name)
	case cut != "" && !has(dns.TypeDS) && !v.lacks(cut, dns.TypeDS):
		return fmt.Errorf("no DS for %s, and no proof", cut)
	case len(m.Answer)+len(m.Ns) == 0:
		return fmt.Errorf("an empty reply")
	}
	return nil
}

// someAnnounced are new names, one behind a delegation in the chain, names that have other records or none, names below a wildcard, and a wildcard above another subtree.
var someAnnounced = []string{"shop.", "shop2.", "child0.", "info.", "b.deep.", "b.wild.", "own.apps.", "*.k8s.", "one.k8s.", "x.lb.", "only4.", "not6.", "zzzz."}

// someChallenges are below a service, a wildcard's parent, a name from a wildcard, an empty name, names that do not exist, and at the apex.
var someChallenges = []string{"www.", "apps.", "shop.apps.", "b.deep.", "new.", "a.b.newer.", "zzz.", "shop.", ""}

// checkSigned asks with DO, on the fast way and on the slow one. Each reply must be valid.
func checkSigned(t *testing.T, b *BatchContext, v *validator, name string, qtype uint16, source netip.Addr) *dns.Msg {
	t.Helper()
	q, err := new(dns.Msg).SetQuestion(name, qtype).SetEdns0(maxUDP, true).Pack()
	if err != nil {
		return nil
	}
	whole := Answer(nil, q, source, TCP, b, nil)
	m := parse(t, whole)
	if m.Rcode == dns.RcodeRefused || m.Rcode == dns.RcodeNotAuth || m.Rcode == dns.RcodeFormatError || strings.HasPrefix(strings.ToLower(name), "_explain.") {
		return nil
	}
	if err := v.check(m); err != nil {
		t.Fatalf("%v\n%v", err, m)
	}
	checkCut(t, q, Answer(nil, q, source, UDP, b, nil), whole)
	if got, want := all(t, whole), all(t, slow(nil, q, source, TCP, b, nil)); got != want {
		t.Fatalf("%s %v:\nfast %s\nslow %s", name, dns.Type(qtype), got, want)
	}
	return m
}

// Each name of the zones, and names beside and below them, get valid replies for all types. No proof denies a name or a type that another reply has, because resolvers use
// proofs from their caches (RFC 8198).
func TestSignedRepliesAreValid(t *testing.T) {
	b := buildSigned(t, someChallenges...)
	v, made := newValidator(b.Snapshot.Set), b.Snapshot.Set.Zones[0].Signer.Made()
	var names []string
	for _, z := range b.Snapshot.Set.Zones {
		for _, rr := range z.Records {
			if name := rr.Header().Name; !strings.ContainsAny(name, "3456789") && !strings.HasPrefix(name, "vast") {
				names = append(names, name, "x."+name, "0"+strings.TrimPrefix(name, "*"), suffix(name, dns.CountLabel(name)-1))
			}
		}
	}
	for _, name := range slices.Concat(someChallenges, someAnnounced, []string{"inner.k8s.", "k8s."}) {
		name += "geo.example.com."
		names = append(names, name, "x."+name, challengeLabel+name, "x."+challengeLabel+name, "_b."+name)
	}
	slices.Sort(names)
	proofs, exist := map[string]*dns.NSEC{}, map[dns.Question]bool{}
	for _, name := range slices.Compact(names) {
		for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA, dns.TypeTXT, dns.TypeMX, dns.TypeDS, dns.TypeNSEC, dns.TypeRRSIG, dns.TypeHTTPS, dns.TypeANY} {
			m := checkSigned(t, b, v, name, qtype, resolver)
			if m == nil {
				continue
			}
			for _, n := range v.nsec {
				proofs[n.String()] = n
			}
			if len(m.Answer) > 0 && m.Answer[0].Header().Rrtype == qtype && v.nsec == nil && qtype != dns.TypeDS {
				exist[m.Question[0]] = true
			}
		}
	}
	if len(proofs) < 50 || len(exist) < 100 {
		t.Errorf("only %d proofs and %d RRsets", len(proofs), len(exist))
	}
	for _, name := range someChallenges {
		if q := (dns.Question{Name: challengeLabel + name + "geo.example.com.", Qtype: dns.TypeTXT, Qclass: dns.ClassINET}); !exist[q] {
			t.Errorf("%s is not served", q.Name)
		}
	}
	for _, name := range someAnnounced {
		if q := (dns.Question{Name: name + "geo.example.com.", Qtype: dns.TypeA, Qclass: dns.ClassINET}); !exist[q] && name != "x.lb." {
			t.Errorf("%s is not served", q.Name)
		}
	}
	for q := range exist {
		for _, n := range proofs {
			v.nsec = []*dns.NSEC{n}
			parentSide := slices.Contains(n.TypeBitMap, dns.TypeNS) && !slices.Contains(n.TypeBitMap, dns.TypeSOA)
			if !parentSide && (v.encloser(q.Name) != "" || v.lacks(q.Name, q.Qtype) && n.Hdr.Name == q.Name) && q.Name != challengeLabel+"shop.apps.geo.example.com." {
				t.Errorf("%v denies %v", n, q)
			}
		}
	}
	if now := b.Snapshot.Set.Zones[0].Signer.Made(); now != made {
		t.Errorf("queries made %d signatures", now-made)
	}
}

func FuzzSignedZone(f *testing.F) {
	b := buildSigned(f, someChallenges...)
	v := newValidator(b.Snapshot.Set)
	for _, name := range []string{"both", "x.wild", "a.b.moved", "aliasgone", `\000.deep`, "x.walias", "HOPS", "_acme-challenge.www", "x.child", "in"} {
		f.Add(name, dns.TypeA, uint32(0xcb007100))
	}
	f.Fuzz(func(t *testing.T, name string, qtype uint16, from uint32) {
		checkSigned(t, b, v, name+".geo.example.com.", qtype, netip.AddrFrom4([4]byte{byte(from >> 24), byte(from >> 16), byte(from >> 8), byte(from)}))
	})
}

// A client without DO gets no signatures and no proofs. Several regions have one signature together.
func TestSignaturesOnlyIfAsked(t *testing.T) {
	b := buildSigned(t)
	for query, want := range map[string]string{
		"both A": "A A", "both A +do": "A A RRSIG", "gone A +edns": "SOA", "x.wild A": "A", "x.safe A": "NS", "x.safe A +do": "NS DS RRSIG", "cdn NSEC": "NSEC", "@ ANY +do": "NS NS RRSIG",
	} {
		var types []string
		m := parse(t, Answer(nil, ask(t, query), resolver, UDP, b, nil))
		for _, rr := range append(m.Answer, m.Ns...) {
			types = append(types, dns.Type(rr.Header().Rrtype).String())
		}
		if got := strings.Join(types, " "); got != want {
			t.Errorf("%s: %s, want %s", query, got, want)
		}
	}
}

func TestSignedRepliesDoNotAllocate(t *testing.T) {
	s, out := kept(buildSigned(t, "www.")), make([]byte, 0, 2048)
	for _, query := range []string{"ns1 A", "gone A", "x.wild MX", "x.wild TXT", "x.child A", "www AAAA", "both A", "cdn A", "x._acme-challenge.www A"} {
		q := ask(t, query+" +do")
		if n := testing.AllocsPerRun(100, func() { Answer(out, q, resolver, UDP, s, nil) }); n != 0 {
			t.Errorf("%s: %v allocations", query, n)
		}
	}
}

// A flood of signed denials gets no more octets than 256 for each reply that the limit allows.
func TestLimitCountsOctets(t *testing.T) {
	b := buildSigned(t)
	b.Limiter, b.Settings.slip = newLimiter(), 0
	for query, least := range map[string]int{"gone A +do": 300, "ns1 A +do": 999, "aliasgone A +do": 300, "hosts.up MX +do": 200} {
		b.Now = b.Now.Add(time.Minute)
		replies, octets, q := 0, 0, ask(t, query)
		for range 2000 {
			if reply := Answer(nil, q, resolver, UDP, b, nil); reply != nil {
				replies, octets = replies+1, octets+len(reply)
			}
		}
		if replies < least || octets > 1000*limitUnit {
			t.Errorf("%s: %d replies with %d octets", query, replies, octets)
		}
	}
}
