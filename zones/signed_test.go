package zones

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones/dnssec"
)

const signable = head + `a.b TXT "deep"
Mixed MX 1 Mail.Example.NET.
naptr NAPTR 1 1 "S" "SIP" "" Target.Example.NET.
*foo A 192.0.2.1
*.wild A 192.0.2.2
cut NS ns.cut
ns.cut A 192.0.2.3
`

func newSigner(t testing.TB) *dnssec.Signer {
	key, err := dnssec.Generate("example.", nil)
	if err != nil {
		t.Fatal(err)
	}
	return dnssec.NewSigner("example.", []*dnssec.Key{key}, time.Now(), nil)
}

// loadExample loads a text as the zone "example". It returns the problems as one text.
func loadExample(text string, c ZoneConfig) (*Set, string) {
	var problems []string
	c.Name, c.File, c.Content = "example", "file", ParseContent(text, "example.")
	if c.Signer != nil {
		c.DNSSEC.Keys = "keys"
	}
	set := Load("", []RegionConfig{{Name: "a", Location: []float64{0, 0}, Capacity: 1}, {Name: "b", Location: []float64{0, 0}, Capacity: 1}}, []ZoneConfig{c},
		func(key string, value any, accepted string) {
			problems = append(problems, fmt.Sprintf("%s: %v: %s", key, value, accepted))
		})
	return set, strings.Join(problems, "\n")
}

// The library accepts the signatures of a director. After each change below, resolvers would reject some answers, so the zone is refused.
func TestSignedZonesAreVerified(t *testing.T) {
	signer := newSigner(t)
	set, problems := loadExample(signable, ZoneConfig{Signer: signer})
	if set == nil {
		t.Fatal(problems)
	}
	good := set.Zones[0].Records
	without := func(name string, t uint16) []dns.RR {
		return slices.DeleteFunc(slices.Clone(good), func(rr dns.RR) bool { return rr.Header().Name == name && coveredType(rr) == t })
	}
	signed := func(rrs []dns.RR, text string) []dns.RR {
		rr, _ := dns.NewRR(text)
		return slices.Concat(rrs, []dns.RR{rr}, signer.Sign([]dns.RR{rr}, rr.Header().Ttl))
	}
	plain := func(text string) []dns.RR { return signed(good, text)[:len(good)+1] }
	for _, c := range []struct {
		want    string
		records []dns.RR
		later   time.Duration
	}{
		{"", good, 0},
		{"", good, 6 * 24 * time.Hour},
		{"", plain("glue.cut.example. A 192.0.2.9"), 0},
		{"its signature is valid from", good, 3 * dnssec.Week},
		{"its signature is valid from", good, -3 * dnssec.Week},
		{"TXT at a.b.example.: its signature does not match", plain(`a.b.example. 300 TXT "more"`), 0},
		{"A at a.b.example.: it has no signature", plain("a.b.example. A 192.0.2.9"), 0},
		{"no DNSKEY record", without("example.", dns.TypeDNSKEY), 0},
		{"does not lead to the next NSEC", without("a.b.example.", dns.TypeNSEC), 0},
		{"new.example. has no NSEC record", signed(good, "new.example. A 192.0.2.9"), 0},
		{"the NSEC record for a.b.example. lists other types", signed(good, "a.b.example. A 192.0.2.9"), 0},
		{"no NSEC3 records", signed(good, "example. NSEC3PARAM 1 0 0 -"), 0},
		{"151 iterations", signed(good, "example. NSEC3PARAM 1 0 151 -"), 0},
	} {
		text, err := Text(c.records)
		if err != nil {
			t.Fatal(err)
		}
		set, problems := loadExample(text, ZoneConfig{Now: time.Now().Add(c.later)})
		if !strings.Contains(problems, c.want) || (c.want == "") != (set != nil && set.Zones[0].IsSigned()) || strings.Contains(problems, "\n") {
			t.Errorf("%q, want one problem with %q", problems, c.want)
		}
	}
}

// The signature of the KSK ends first. The one of the ZSK does not help resolvers.
func TestExpiredKSK(t *testing.T) {
	ksk, zsk := newSigner(t).Keys[0], newSigner(t).Keys[0]
	zsk.DNSKEY.Flags = dns.ZONE
	zsk.Tag = zsk.DNSKEY.KeyTag()
	set, _ := loadExample(head+ksk.DNSKEY.String()+"\n", ZoneConfig{Signer: dnssec.NewSigner("example.", []*dnssec.Key{zsk}, time.Now(), nil)})
	keys := set.Find(set.Zones[0].Wire).Node.RRset(dns.TypeDNSKEY).RRs
	old := dnssec.NewSigner("example.", []*dnssec.Key{ksk}, time.Now().Add(-3*dnssec.Week), nil).Sign(keys, keys[0].Header().Ttl)
	text, err := Text(append(set.Zones[0].Records, old...))
	if _, problems := loadExample(text, ZoneConfig{Now: time.Now()}); err != nil || !strings.Contains(problems, "DNSKEY at example.: its signature is valid from") {
		t.Errorf("%v, %q", err, problems)
	}
}

// A director replaces the signatures and keys of another signer, and computes each signature only once.
func TestSigningAgain(t *testing.T) {
	theirs, _ := loadExample(signable, ZoneConfig{Signer: newSigner(t)})
	text, err := Text(theirs.Zones[0].Records)
	if err != nil {
		t.Fatal(err)
	}
	signer := newSigner(t)
	first, problems := loadExample(text, ZoneConfig{Signer: signer})
	if first == nil {
		t.Fatal(problems)
	}
	z, made := first.Zones[0], signer.Made()
	if len(z.Records) != len(theirs.Zones[0].Records) || z.SourceSerial() != theirs.Zones[0].Serial() || z.Serial() <= z.SourceSerial() {
		t.Errorf("serial %d: %v", z.Serial(), z.Records)
	}
	second, _ := loadExample(text+"mixed TXT new\n", ZoneConfig{Signer: signer})
	if removed, added := Diff(z, second.Zones[0]); len(removed) != 2 || len(added) != 4 || signer.Made() != made+2 {
		t.Errorf("one more record made %d signatures, removed %v and added %v", signer.Made()-made, removed, added)
	}
}

func TestWhatCannotBeSigned(t *testing.T) {
	four, both := MemberConfig{Region: "a", Addresses: []string{"192.0.2.1"}}, MemberConfig{Region: "b", Addresses: []string{"192.0.2.2", "2001:db8::2"}}
	for want, c := range map[string]ZoneConfig{
		"regions[1].addresses: [192.0.2.2 2001:db8::2]: only IPv4": {Services: []ServiceConfig{{Name: "www", Regions: []MemberConfig{four, both}}}},
		"last_resort.addresses: [192.0.2.1]: IPv4 and IPv6":        {Services: []ServiceConfig{{Name: "www", Regions: []MemberConfig{both}, LastResort: &LastResortConfig{Addresses: four.Addresses}}}},
	} {
		c.Signer = newSigner(t)
		if _, problems := loadExample(signable, c); !strings.Contains(problems, want) {
			t.Errorf("%q, want %q", problems, want)
		}
	}
}

// BenchmarkSign loads 5,000 names. With their NSEC records, these are 10,000 RRsets.
func BenchmarkSign(b *testing.B) {
	text := head
	for i := range 5000 {
		text += fmt.Sprintf("host%d A 192.0.2.1\n", i)
	}
	for _, name := range []string{"unsigned", "start", "reload"} {
		b.Run(name, func(b *testing.B) {
			var c ZoneConfig
			for b.Loop() {
				if name == "start" || name == "reload" && c.Signer == nil {
					c.Signer = newSigner(b)
				}
				if set, problems := loadExample(text, c); set == nil {
					b.Fatal(problems)
				}
			}
		})
	}
}
