package dnssec

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
)

const zone = "example."

var noon = time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)

func generate(t testing.TB, others ...*Key) *Key {
	k, err := Generate(zone, others)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func record(text string) []dns.RR {
	rr, err := dns.NewRR(text)
	if err != nil {
		panic(err)
	}
	return []dns.RR{rr}
}

// saved writes keys to a folder, and reads them again.
func saved(t *testing.T, keys []*Key) []*Key {
	t.Helper()
	dir := t.TempDir()
	for _, k := range keys {
		for end, text := range map[string]string{PublicEnd: k.PublicText(), PrivateEnd: k.PrivateText()} {
			if err := os.WriteFile(filepath.Join(dir, k.Name()+end), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	keys, err := OpenFolder(dir).Keys(zone, true)
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// At each moment, signatures have been valid for a week, and will be for another one. Two directors make the same ones, and the version grows when they change.
func TestWeeks(t *testing.T) {
	keys, rrs := []*Key{generate(t)}, record("www.example. A 192.0.2.1")
	s, last := NewSigner(zone, keys, noon, nil), ""
	for now := noon; now.Before(noon.Add(3 * Week)); now = now.Add(5 * time.Hour) {
		before := s.Version()
		if !s.IsCurrent(now) {
			s = NewSigner(zone, keys, now, s)
		}
		sig := s.Sign(rrs, 3600)[0].(*dns.RRSIG)
		if err := sig.Verify(&keys[0].DNSKEY, rrs); err != nil || !sig.ValidityPeriod(now.Add(-Week)) || !sig.ValidityPeriod(now.Add(Week)) {
			t.Fatalf("%v: %v: %v", now, err, sig)
		}
		if other := NewSigner(zone, saved(t, keys), now, nil).Sign(rrs, 3600)[0]; other.String() != sig.String() {
			t.Fatalf("two directors differ:\n%v\n%v", sig, other)
		}
		if last != "" && (sig.String() != last) != (s.Version() > before) {
			t.Fatalf("%v: version %d after %d", now, s.Version(), before)
		}
		last = sig.String()
	}
	if s.Made() != 4 {
		t.Errorf("%d signatures in four weeks", s.Made())
	}
}

// worldOf returns a world with a name server for each folder, and a parent with DS records for some keys.
func worldOf(now time.Time, parent []*Key, folders ...[]*Key) *World {
	w := &World{LongestTTL: 72 * time.Hour, Parents: []Parent{{Name: "parent"}}}
	for _, k := range parent {
		ds := k.DS()
		ds.Hdr.Ttl = 86400
		w.Parents[0].DS = append(w.Parents[0].DS, ds)
	}
	for i, keys := range folders {
		soa := record("example. SOA ns. h. 1 1 1 1 1")
		s := Server{Name: fmt.Sprint("ns", i), SOA: append(soa, NewSigner(zone, keys, now, nil).Sign(soa, 3600)...)}
		for _, k := range keys {
			if k.IsPublished() {
				s.Keys = append(s.Keys, &k.DNSKEY)
			}
		}
		w.Servers = append(w.Servers, s)
	}
	return w
}

// A roll takes no step before all directors, the parent and the caches are ready.
func TestRoll(t *testing.T) {
	old := generate(t)
	old.Times[SyncPublish] = noon
	first, fresh, now := saved(t, []*Key{old}), generate(t, old), noon
	keys := []*Key{old, fresh}
	if err := BeginRoll(keys[:1], fresh, now); err != nil || BeginRoll(keys, generate(t), now) == nil || BeginUnsign(keys, now) == nil {
		t.Fatalf("one change must begin, and no second one: %v", err)
	}
	version := uint32(0)
	for _, c := range []struct {
		after   time.Duration
		lagging bool
		parent  []*Key
		text    string
		records string // the numbers of DNSKEY records and of signatures, and whom CDS names
	}{
		{0, true, first, "Not ready: ns1", "2 2 old"},
		{Week, true, first, "Not ready: ns1", "2 2 old"},
		{0, false, first, "resolvers have the new key", "2 2 old"},
		{50 * time.Minute, true, first, "Not ready: ns1", "2 2 old"},
		{20 * time.Minute, false, first, "resolvers have the new key", "2 2 old"},
		{61 * time.Minute, false, first, "waits for the parent", "2 2 new"},
		{time.Hour, false, keys, "waits for the parent", "2 2 new"},
		{0, false, keys[1:], "forgotten", "2 2 new"},
		{25 * time.Hour, false, keys[1:], "forgotten", "2 2 new"},
		{48 * time.Hour, false, keys[1:], "The roll is done", "1 1 new"},
		{Week, false, keys[1:], "no change", "1 1 new"},
	} {
		now = now.Add(c.after)
		other := keys
		if c.lagging {
			other = first
		}
		step := Next(keys, worldOf(now, c.parent, keys, other), now)
		keys = saved(t, keys)
		s := NewSigner(zone, keys, now, nil)
		published, named := 0, ""
		for _, rr := range s.Records(3600) {
			switch rr := rr.(type) {
			case *dns.DNSKEY:
				published++
			case *dns.CDS:
				named += map[uint16]string{old.Tag: "old", fresh.Tag: "new"}[rr.KeyTag]
			}
		}
		if got := fmt.Sprint(published, len(s.Sign(record("example. TXT x"), 3600)), " ", named); !strings.Contains(step.Text, c.text) || got != c.records || s.Version() < version {
			t.Fatalf("%v: %q, records %s, version %d; want %q, %s", now, step.Text, got, s.Version(), c.text, c.records)
		}
		version = s.Version()
	}
}

// The new key never signs the stolen one, and the DNSKEY records change only when resolvers have the new DS record and the new signatures.
func TestEmergency(t *testing.T) {
	old := generate(t)
	fresh, now := generate(t, old), noon
	keys, before := []*Key{old, fresh}, saved(t, []*Key{old})
	if err := BeginEmergency(keys[:1], fresh, worldOf(now, keys[:1]), now); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		after     time.Duration
		parent    []*Key
		text      string
		published *Key
	}{
		{0, keys[:1], "keep the old one", old},
		{Week, keys, "Wait until", old},
		{25 * time.Hour, keys, "takes the place", fresh},
		{0, keys, "Wait until", fresh},
		{2 * time.Hour, keys, "Then remove all DS", fresh},
		{0, keys[1:], "Wait until", fresh},
		{Week, keys[1:], "The roll is done", fresh},
	} {
		now = now.Add(c.after)
		step := Next(keys, worldOf(now, c.parent, keys), now)
		s := NewSigner(zone, keys, now, nil)
		published := slices.DeleteFunc(s.Records(60), func(rr dns.RR) bool { return rr.Header().Rrtype != dns.TypeDNSKEY })
		sigs := s.Sign(published, 60)
		if !strings.Contains(step.Text, c.text) || len(published) != 1 || len(sigs) != 1 || sigs[0].(*dns.RRSIG).Verify(&c.published.DNSKEY, published) != nil || Lost(before, keys) != nil {
			t.Fatalf("%v: %q, %v, %v; want %q", now, step.Text, published, sigs, c.text)
		}
		before = saved(t, keys)
	}
	if past := NewSigner(zone, before, noon.Add(-Week), nil); len(past.ofKeys) != 1 || past.ofKeys[0].Tag != fresh.Tag {
		t.Error("a clock that is behind brings the stolen key back")
	}
	if fresh.Times[Delete] = now; Lost(before, keys[:1]) == nil || Lost(keys, before) != nil || BeginEmergency(keys, generate(t), &World{}, now) == nil {
		t.Error("the loss of the key in use is not found, or retired keys can be replaced")
	}
}

// The switch of an emergency roll changes three files. A director must not use a folder that has only some of them.
func TestHalfCopiedEmergency(t *testing.T) {
	keys := []*Key{generate(t), generate(t), generate(t)}
	keys[1].DNSKEY.Flags = dns.ZONE
	keys[1].Tag = keys[1].DNSKEY.KeyTag()
	if err := BeginEmergency(keys[:2], keys[2], &World{}, noon); err != nil {
		t.Fatal(err)
	}
	before := saved(t, keys)
	SwitchNow(keys, noon.Add(time.Hour))
	for copied := range 8 {
		mix := slices.Clone(keys)
		for i, k := range keys {
			if copied>>i&1 == 0 {
				mix[i] = WithTag(before, k.Tag)
			}
		}
		if err := Check(mix, noon); (err == nil) != (copied == 0 || copied == 7) {
			t.Errorf("with the files %03b: %v", copied, err)
		}
	}
}

// A zone can have a single key with the flags of a ZSK. It must still sign the DNSKEY records during a roll, because the DS record names it.
func TestRollOfAZSK(t *testing.T) {
	old := generate(t)
	old.DNSKEY.Flags = dns.ZONE
	keys := []*Key{old, generate(t, old)}
	if err := BeginRoll(keys[:1], keys[1], noon); err != nil {
		t.Fatal(err)
	}
	if s := NewSigner(zone, keys, noon, nil); len(s.ofKeys) != 2 || len(s.ofOther) != 2 {
		t.Errorf("%d keys sign the keys, and %d the other records", len(s.ofKeys), len(s.ofOther))
	}
}

// The DS record is gone when the wait for it begins. So its TTL must come from an earlier look.
func TestUnsign(t *testing.T) {
	keys := []*Key{generate(t)}
	if err := BeginUnsign(keys, noon); err != nil {
		t.Fatal(err)
	}
	if rrs := NewSigner(zone, keys, noon, nil).Records(60); !slices.ContainsFunc(rrs, func(rr dns.RR) bool { return strings.HasSuffix(rr.String(), "CDS\t0 0 0 00") }) {
		t.Errorf("no request to remove the DS record: %v", rrs)
	}
	for hour, parent := range [][]*Key{keys, nil, nil, keys, nil, nil, nil, nil} {
		now := noon.Add(time.Duration(hour) * 735 * time.Minute) // two steps are more than the TTL of the DS record, but the TTL of the keys counts, too
		step := Next(keys, worldOf(now, parent, keys), now)
		keys = saved(t, keys)
		if last := hour == 7; step.Done != last || Check(keys, now) != nil || NewSigner(zone, keys, now, nil).Signs() == last {
			t.Fatalf("%v: %+v, %v", now, step, Check(keys, now))
		}
	}
}

func TestBadKeys(t *testing.T) {
	k, other := generate(t), generate(t)
	for want, files := range map[string][2]string{
		"does not have the private key":   {k.PublicText(), other.PrivateText()},
		"not have the private key that":   {k.PublicText(), "Private-key-format: v1.3\nAlgorithm: 8\nModulus: AQAB\n"},
		"the private key that belongs":    {k.PublicText(), "Private-key-format: v1.3\nAlgorithm: 15\n"},
		"no valid DNSKEY record":          {k.PrivateText(), k.PrivateText()},
		"another key than its name":       {other.PublicText(), other.PrivateText()},
		"Delete is no time":               {"; Delete: tomorrow\n" + k.PublicText(), k.PrivateText()},
		".private is missing":             {k.PublicText(), ""},
		"it has no key in use":            {"; Created: 20200101000000\n" + k.PublicText(), k.PrivateText()},
		"a time in the future (Inactive)": {"; Inactive: 20300101000000 (Tue Jan  1)\n" + k.PublicText(), k.PrivateText()},
	} {
		dir := t.TempDir()
		for i, end := range []string{PublicEnd, PrivateEnd} {
			if files[i] != "" {
				if err := os.WriteFile(filepath.Join(dir, k.Name()+end), []byte(files[i]), 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
		keys, err := OpenFolder(dir).Keys(zone, true)
		if err == nil {
			err = Check(keys, noon)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// No file makes the readers panic.
func FuzzKeyFiles(f *testing.F) {
	k := generate(f)
	f.Add(k.PublicText(), k.PrivateText())
	f.Add("example. DNSKEY 256 3 8 AwEAAQ==", "Private-key-format: v1.2\nAlgorithm: 8\nModulus: Dw==\nPublicExponent: Aw==\nPrivateExponent: Aw==\nPrime1: Aw==\nPrime2: BQ==\n")
	f.Fuzz(func(t *testing.T, public, private string) {
		if k, err := parsePublic(public, zone); err == nil {
			_ = k.parsePrivate(private)
		}
		_, _ = fromPrivate([]byte(private), zone, dns.ZONE, dns.RSASHA256)
	})
}
