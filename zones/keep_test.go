package zones

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"pgregory.net/rapid"

	"github.com/nearcast/nearcast/zones/dnssec"
)

var (
	someApexes = []string{"example.", "in.example.", "a.in.example.", "x.cut.example.", "other."}
	someLines  = []string{
		"in NS ns.example.net.", "in TXT hidden", "a.in TXT deep", "cut NS ns.example.net.", "* TXT star", "m A 192.0.2.7", "m A 192.0.2.8", "@ MX 1 m", "@ MX 2 m.in",
		"h HTTPS 1 host ipv4hint=0.0.0.0", "h HTTPS 2 host.other. ipv4hint=0.0.0.0", "h HTTPS 3 www ipv4hint=0.0.0.0",
	}
)

// describeSet returns all that queries can see of a set.
func describeSet(s *Set) string {
	var b strings.Builder
	var set func(*RRset)
	set = func(r *RRset) {
		if r == nil {
			return
		}
		for _, rr := range r.RRs {
			if _, differs := rr.(*dns.RRSIG); !differs {
				fmt.Fprintln(&b, rr)
			}
		}
		for _, svc := range r.Hints {
			fmt.Fprintln(&b, "hint", svc != nil && s.Services[svc.Index] == svc)
		}
		for _, more := range append(slices.Clone(r.Extra), r.Signed) {
			set(more)
		}
	}
	match := func(m Match) {
		if fmt.Fprintln(&b, m.Kind, m.Encloser, slices.Index(s.Zones, m.Zone)); m.Node == nil {
			return
		}
		for _, r := range m.Node.Sets {
			set(r)
		}
		if fmt.Fprintln(&b, slices.Index(s.Services, m.Node.Service)); m.Node.Cut != nil {
			set(m.Node.Cut.NS)
		}
	}
	for _, apex := range someApexes {
		for _, label := range []string{"", "in.", "a.in.", "cut.", "m.", "h.", "www.", "new.", "a.b.c.d.e."} {
			match(s.Find(wire(label + apex)))
		}
	}
	for _, z := range s.Zones {
		match(s.Above(z))
		fmt.Fprintln(&b, z.Name, z.Absent, z.IsSigned(), len(z.Records), z.Serial())
	}
	for i, svc := range s.Services {
		fmt.Fprintln(&b, svc.Name, svc.Index == i, slices.Index(s.Zones, svc.Zone), svc.TTL, svc.Members)
	}
	return b.String()
}

// After any changes, Reload gives what Load gives, and the set before stays as it was.
func TestReloadIsLoad(t *testing.T) {
	signers := map[string][]*dnssec.Signer{}
	for _, apex := range someApexes {
		key, err := dnssec.Generate(apex, nil)
		if err != nil {
			t.Fatal(err)
		}
		first := dnssec.NewSigner(apex, []*dnssec.Key{key}, time.Now(), nil)
		signers[apex] = []*dnssec.Signer{nil, nil, first, dnssec.NewSigner(apex, first.Keys, time.Now().Add(dnssec.Week), first)}
	}
	rapid.Check(t, func(t *rapid.T) {
		regions := goodWorld().regions
		var configs []ZoneConfig
		var before *Set
		for range 12 {
			apex := rapid.SampledFrom(someApexes).Draw(t, "zone")
			configs = slices.Clone(configs)
			i := slices.IndexFunc(configs, func(c ZoneConfig) bool { return c.Name == apex })
			change := rapid.IntRange(0, 6).Draw(t, "change")
			if i < 0 {
				i, change = rapid.IntRange(0, len(configs)).Draw(t, "position"), 0
				configs = slices.Insert(configs, i, ZoneConfig{Name: apex, File: "zone"})
			}
			switch c := &configs[i]; change {
			case 0, 1, 2:
				lines := rapid.SliceOfN(rapid.SampledFrom(someLines), 0, 4).Draw(t, "lines")
				c.Content = ParseContent(head+strings.Join(append(lines, fmt.Sprint("host A 192.0.2.", rapid.IntRange(1, 2).Draw(t, "host"))), "\n"), apex)
			case 3:
				configs = slices.Delete(configs, i, i+1)
			case 4:
				c.Services = nil
				if ttl := rapid.IntRange(0, 2).Draw(t, "ttl"); ttl > 0 {
					c.Services = []ServiceConfig{{Name: "www", TTL: ttl, Regions: []MemberConfig{{Region: "us-east", Addresses: []string{"192.0.2.3"}}}}}
				}
			case 5:
				if c.Signer, c.DNSSEC.Keys = rapid.SampledFrom(signers[apex]).Draw(t, "signer"), ""; c.Signer != nil {
					c.DNSSEC.Keys = "keys"
				}
			case 6:
				regions = []RegionConfig{regions[1], regions[0]}
			}
			was := ""
			if before != nil {
				was = describeSet(before)
			}
			var wantProblems, problems reports
			want, got := Load("", regions, configs, wantProblems.add), Reload(before, "", regions, configs, problems.add)
			if !slices.Equal(problems, wantProblems) || want != nil && describeSet(got) != describeSet(want) {
				t.Fatalf("Reload differs from Load. Its problems: %q; those of Load: %q", problems, wantProblems)
			}
			if before != nil && describeSet(before) != was {
				t.Fatal("Reload has changed the set before")
			}
			if got == nil {
				continue
			}
			indexes := map[int]bool{}
			for _, z := range got.Zones {
				indexes[z.Index] = true
			}
			if before = got; len(indexes) != len(got.Zones) || got.Indexes() > len(someApexes) {
				t.Fatalf("%d zones have the indexes %v", len(got.Zones), indexes)
			}
		}
	})
}

func TestReloadCompilesOnlyTheChangedZone(t *testing.T) {
	w := goodWorld()
	w.zones[0].Content = ParseContent(w.files["geo.zone"], "geo.example.com.")
	for _, apex := range []string{"example.com.", "in.geo.example.com.", "other."} {
		w.zones = append(w.zones, ZoneConfig{Name: apex, File: "zone", Content: ParseContent(head, apex)})
	}
	before, _ := w.load(t)
	compiled := func(configs []ZoneConfig) (names []string) {
		var r reports
		after := Reload(before, "", w.regions, configs, r.add)
		if after == nil {
			t.Fatal(r)
		}
		for _, z := range after.Zones {
			if !slices.Contains(before.Zones, z) {
				names = append(names, z.Name)
			}
		}
		return names
	}
	for i, z := range before.Zones {
		configs := slices.Clone(w.zones)
		configs[i].Content = ParseContent(head+"new TXT record\n", z.Name)
		if got := compiled(configs); !slices.Equal(got, []string{z.Name}) {
			t.Errorf("a change of %s compiles %v", z.Name, got)
		}
	}
	if got := compiled(append([]ZoneConfig{{Name: "first.", File: "zone", Content: ParseContent(head, "first.")}}, w.zones...)); len(got) != 1 {
		t.Errorf("a new zone compiles %v", got)
	}
}
