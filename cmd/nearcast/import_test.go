package main

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/agent"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/importer"
	"github.com/nearcast/nearcast/internal/testhelp"
	"github.com/nearcast/nearcast/steer"
)

const awsRecords, awsChecks = "testdata/route53/records.json", "testdata/route53/checks.json"

func textOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// An imported zone answers with the code of a director.
type imported struct {
	*testing.T
	*loaded
	rankings *steer.Rankings
	batch    *dnsserver.BatchContext
}

func importZone(t *testing.T, texts ...string) *imported {
	t.Helper()
	var inputs []importer.Input
	for _, text := range texts {
		inputs = append(inputs, importer.Input{Name: "input", Text: []byte(text)})
	}
	r, err := importer.Route53(inputs)
	if err != nil {
		t.Fatal(err)
	}
	if r.Count(importer.Missing) > 0 {
		t.Fatal(r.Report())
	}
	l, err := source{path: layout(t, map[string]string{"nearcast.yaml": r.Config(), r.ZoneFileName(): r.ZoneFile()})}.load(builtIn())
	if err != nil {
		t.Fatal(err)
	}
	z := &imported{T: t, loaded: l, rankings: l.rankings()}
	z.assume(func(int) bool { return false })
	return z
}

// assume lets servers fail. Only services with a check notice it.
func (z *imported) assume(down outage) {
	v := z.rankings.Assume(steer.Assumption{})
	for _, svc := range z.Set.Services {
		for _, m := range svc.Members {
			region := z.Set.Regions[m.Region].Name
			for _, e := range m.Endpoints() {
				if svc.CheckText != "" && down.has(e) {
					v.Regions[region].Endpoints[health.ID(svc.HealthName(), region, e)] = view.Endpoint{State: health.Down, Since: 1}
				}
			}
		}
	}
	z.batch = &dnsserver.BatchContext{Snapshot: steer.Build(steer.Input{Generation: 1, Rankings: z.rankings, View: v, Hurry: true}), Settings: z.dns, Now: time.Unix(1e9, 0)}
}

// ask returns the sorted values at the end of an answer's CNAMEs.
func (z *imported) ask(name, typ string, client netip.Addr) string {
	q, err := new(dns.Msg).SetQuestion(strings.Replace(name, `\052`, "any", 1), dns.StringToType[typ]).Pack()
	var reply dns.Msg
	if err == nil {
		err = reply.Unpack(dnsserver.Answer(nil, q, client, dnsserver.TCP, z.batch, nil))
	}
	if err != nil {
		z.Fatal(name, err)
	}
	var values []string
	for _, rr := range reply.Answer {
		if rr.Header().Name == reply.Answer[len(reply.Answer)-1].Header().Name {
			values = append(values, strings.TrimPrefix(rr.String(), rr.Header().String()))
		}
	}
	slices.Sort(values)
	return strings.Join(values, " ")
}

// clients returns a client for each place that the test zones name, and some others from all over the world.
func (z *imported) clients() (some []geo.Crowd) {
	seen := map[string]bool{}
	for i, c := range z.table.Crowds() {
		for _, place := range []string{c.Subdivision, c.Country, c.Continent} {
			if slices.Contains([]string{"California", "Texas", "US", "NO", "SE", "DE", "JP", "NA", "EU", "AS", "OC"}, place) && !seen[place] {
				seen[place], some = true, append(some, c)
			}
		}
		if i%250 == 0 {
			some = append(some, c)
		}
	}
	if len(seen) != 11 {
		z.Fatal("the database has only", seen)
	}
	return some
}

// compare asks for all steered and alias names, while servers fail at random. skip tells which names the report lists as different after a failure.
func (z *imported) compare(aws *hostedZone, rounds int, skip string) {
	questions, clients, asked := map[[2]string]bool{}, z.clients(), 0
	for _, s := range aws.ResourceRecordSets {
		if s.SetIdentifier != "" || s.AliasTarget != nil {
			questions[[2]string{s.Name, s.Type}] = true
		}
	}
	for round := range rounds {
		down := outage(func(server int) bool { // no server in the first round, and all in the last
			return rand.New(rand.NewPCG(uint64(round), uint64(server))).IntN(rounds-1) < round
		})
		z.assume(down)
		for q := range questions {
			for _, c := range clients {
				if asked++; round > 0 && q[0] == skip {
					continue
				}
				if got, want := z.ask(q[0], q[1], c.Client), aws.answers(q[0], q[1], c.Location, down); !allows(want, got) {
					z.Errorf("round %d, %s from %s (%s): got %q, Route 53 gives %v", round, q, c.Client, c.Country, got, want)
					break
				}
			}
		}
	}
	z.Logf("%d queries", asked)
}

// The zone has the forms of the examples in the documentation of Route 53.
func TestImportExamples(t *testing.T) {
	t.Parallel()
	z, aws := importZone(t, textOf(t, awsChecks), textOf(t, awsRecords)), new(hostedZone)
	if err := json.Unmarshal([]byte(textOf(t, awsRecords)), aws); err != nil {
		t.Fatal(err)
	}
	private, princeton := netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("128.112.0.1")
	for _, c := range []struct{ name, typ, want string }{
		{"example.com.", "MX", "10 mail.example.net."},
		{"example.com.", "TXT", `"caf\195\169 \"x\" \\101" "two"`},
		{"example.com.", "CAA", `0 issue "ca.example.net"`},
		{"other.example.com.", "A", "192.0.2.99"},
		{`a\@b\.c.example.com.`, "A", "192.0.2.98"},
		{"docs.example.com.", "A", "pages.example.net."},
		{"geo.example.com.", "A", "192.0.2.10"}, // a client without a place gets the default
	} {
		if got := z.ask(c.name, c.typ, private); got != c.want {
			t.Errorf("%s %s: got %q, want %q", c.name, c.typ, got, c.want)
		}
	}

	const networks = 4000
	shares := map[string]float64{}
	for i := range networks {
		shares[z.ask("x.apps.example.com.", "A", netip.AddrFrom4([4]byte{byte(20 + i/256), byte(i), 0, 1}))] += 1.0 / networks
	}
	if len(shares) != 2 || math.Abs(shares["192.0.2.1"]-0.75) > 0.03 {
		t.Errorf("the weights 3, 1 and 0 give %v", shares)
	}
	if w := serviceNamed(z.Set, "www.example.com").Members; math.Abs(w[1].Weight/w[0].Weight-2) > 1e-6 {
		t.Errorf("the weights 10 and 20 behind a latency alias give %v and %v", w[0].Weight, w[1].Weight)
	}
	z.compare(aws, 8, "tree.example.com.")
	z.assume(func(server int) bool { return server < 3 })
	if got := z.ask("x.apps.example.com.", "A", princeton); got != "192.0.2.3" {
		t.Errorf("without the others, the weight 0 does not answer: %s", got)
	}
}

// generatedZone returns a zone with 500 record sets or a few more, and its health checks.
func generatedZone() (z *hostedZone, checks string) {
	z = &hostedZone{[]awsSet{
		{Name: "example.com.", Type: "SOA", TTL: 900, ResourceRecords: []awsValue{{"ns.example.net. h.example.com. 1 7200 900 1209600 86400"}}},
		{Name: "example.com.", Type: "NS", TTL: 900, ResourceRecords: []awsValue{{"ns.example.net."}}},
	}}
	r, server := rand.New(rand.NewPCG(5, 3)), 0
	regions := []string{"us-east-1", "eu-west-1", "ap-south-1", "us-west-2", "ap-southeast-2"}
	locations := []awsLocation{{"EU", "", ""}, {"NA", "", ""}, {"", "US", ""}, {"", "DE", ""}, {"", "JP", ""}, {"", "US", "CA"}, {"", "US", "TX"}}
	routing := func(policy string) (sets []awsSet) {
		for i, n := range r.Perm(len(regions))[:2+r.IntN(3)] {
			sets = append(sets, map[string]awsSet{
				"latency": {Region: regions[n]}, "geoproximity": {GeoProximityLocation: &awsProximity{AWSRegion: regions[n]}},
				"weighted": {Weight: new(r.IntN(3) * 100)}, "shared": {Weight: new(1 + r.IntN(255))}, "multivalue": {MultiValueAnswer: true},
				"failover": {Failover: []string{"SECONDARY", "PRIMARY"}[i%2]}, "geolocation": {GeoLocation: &awsLocation{CountryCode: "*"}},
			}[policy])
		}
		switch policy {
		case "failover":
			return sets[:2]
		case "multivalue":
			return slices.Repeat(sets, 1+r.IntN(4))
		case "geolocation":
			sets = sets[:1]
			for _, n := range r.Perm(len(locations))[:4] {
				sets = append(sets, awsSet{GeoLocation: &locations[n]})
			}
		}
		return sets
	}
	var add func(name string, policies []string, ipv6 bool)
	add = func(name string, policies []string, ipv6 bool) {
		for i, s := range routing(policies[0]) {
			s.Name, s.Type, s.SetIdentifier = name, "A", fmt.Sprint("set ", i)
			s6 := s
			if len(policies) > 1 && i < 2 {
				s.AliasTarget = &awsAlias{fmt.Sprint("in", i, "-", name), true}
				s6.AliasTarget = s.AliasTarget
				add(s.AliasTarget.DNSName, policies[1:], ipv6)
			} else {
				server = server%250 + 1
				s.TTL, s.HealthCheckId, s.ResourceRecords = 60, fmt.Sprint("hc-", server), []awsValue{{fmt.Sprint("192.0.2.", server)}}
				s6 = s
				s6.ResourceRecords = []awsValue{{fmt.Sprintf("2001:db8::%x", server)}}
			}
			if z.ResourceRecordSets = append(z.ResourceRecordSets, s); ipv6 {
				s6.Type = "AAAA"
				z.ResourceRecordSets = append(z.ResourceRecordSets, s6)
			}
		}
	}
	trees := strings.Fields("weighted latency geolocation geoproximity failover multivalue latency/shared failover/weighted geolocation/failover geolocation/weighted failover/failover")
	for i := 0; len(z.ResourceRecordSets) < 500; i++ {
		add(fmt.Sprintf("n%d.example.com.", i), strings.Split(trees[i%len(trees)], "/"), i%3 == 0)
	}
	var all []string
	for n := 1; n <= 250; n++ {
		all = append(all, fmt.Sprintf(`{"Id": "hc-%d", "HealthCheckConfig": {"Type": "TCP", "IPAddress": "192.0.2.%[1]d", "Port": 443}}`, n))
	}
	return z, `{"HealthChecks": [` + strings.Join(all, ",") + "]}"
}

func TestImport500Records(t *testing.T) {
	t.Parallel()
	aws, checks := generatedZone()
	files := []string{checks}
	for at, all := 0, aws.ResourceRecordSets; at < len(all); at += 100 {
		page := map[string]any{"ResourceRecordSets": all[at:min(at+100, len(all))]}
		if at+100 < len(all) {
			next := all[at+100]
			page["IsTruncated"], page["NextRecordName"], page["NextRecordType"], page["NextRecordIdentifier"] = true, next.Name, next.Type, next.SetIdentifier
		}
		text, _ := json.Marshal(page)
		files = append(files, string(text))
	}
	slices.Reverse(files)
	importZone(t, files...).compare(aws, 5, "")
}

// bias_km cannot give the same answers as a bias. But it must come nearer to them than no bias.
func TestImportBias(t *testing.T) {
	t.Parallel()
	for _, bias := range []int{40, -40} {
		aws, _ := generatedZone()
		aws.ResourceRecordSets = aws.ResourceRecordSets[:2]
		biased := &awsProximity{AWSRegion: "eu-west-1", Bias: bias}
		for i, at := range []*awsProximity{biased, {AWSRegion: "ap-south-1"}} {
			aws.ResourceRecordSets = append(aws.ResourceRecordSets, awsSet{
				Name: "www.example.com.", Type: "A", SetIdentifier: at.AWSRegion, TTL: 60, GeoProximityLocation: at, ResourceRecords: []awsValue{{fmt.Sprint("192.0.2.", i+1)}},
			})
		}
		text, _ := json.Marshal(aws)
		z := importZone(t, string(text))
		var moved, movedWithout float64
		for _, c := range z.table.Crowds() {
			biased.Bias = bias
			want := aws.answers("www.example.com.", "A", c.Location, nil)
			if !allows(want, z.ask("www.example.com.", "A", c.Client)) {
				moved += c.People
			}
			biased.Bias = 0
			for answer := range aws.answers("www.example.com.", "A", c.Location, nil) {
				movedWithout += c.People * (1 - want[answer])
			}
		}
		if t.Logf("bias %d: %s of the people move, and %s without bias_km", bias, percent(moved), percent(movedWithout)); moved > movedWithout {
			t.Fail()
		}
	}
}

func TestImportCommand(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	zone, config := filepath.Join(dir, "example.com.zone"), filepath.Join(dir, "nearcast.yaml")
	if err := os.WriteFile(zone, []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	out := try(t, "import", "route53", awsRecords, awsChecks, "--out", dir)
	if left, _ := os.ReadDir(dir); !strings.Contains(out, "example.com.zone exists, so nothing was written") || len(left) != 1 || textOf(t, zone) != "mine" {
		t.Errorf("with a file in the way: %s\nleft: %v", out, left)
	}
	os.Remove(zone)
	out = try(t, "import", "route53", awsRecords, "--out", dir)
	if !strings.Contains(out, "error: the import is not complete") || !strings.HasPrefix(out, textOf(t, filepath.Join(dir, "import-report.txt"))) || textOf(t, config) == "" {
		t.Errorf("without the health checks: %s", out)
	}
}

// All configurations in the guide are valid for directors and agents. Agents understand the exporter's answer that it shows.
func TestMovingGuide(t *testing.T) {
	t.Parallel()
	page := textOf(t, "../../docs/MOVING.md")
	configs := regexp.MustCompile("(?s)```yaml\n(# nearcast.yaml.*?)```").FindAllStringSubmatch(page, -1)
	metrics := regexp.MustCompile("(?s)```\n(# TYPE .*?)```").FindStringSubmatch(page)
	if len(configs) != 2 || metrics == nil {
		t.Fatalf("the guide has %d configurations, and the metrics %q", len(configs), metrics)
	}
	const zone = "@ 60 SOA ns1.example.net. h.example.com. 1 7200 900 1209600 60\n@ 60 NS ns1.example.net.\n"
	var all []*loaded
	for _, c := range configs {
		path := layout(t, map[string]string{"nearcast.yaml": c[1], "example.com.zone": zone, "geo.example.com.zone": zone})
		for _, agent := range []string{"", "eu-west-1"} {
			l, err := source{path: path, agent: agent}.load(builtIn())
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, l)
		}
	}
	exporter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, metrics[1]) }))
	defer exporter.Close()
	r := all[len(all)-1].Regions[0]
	r.Load.URL, r.Backends.URL = exporter.URL, exporter.URL
	var running sync.WaitGroup
	var mesh lastStatus
	t.Cleanup(running.Wait)
	running.Go(func() {
		agent.Run(t.Context(), &mesh, agent.Options{Load: r.Load, Backends: r.Backends, Capacity: r.Capacity, MaxCapacity: r.maxCapacity(), Log: slog.New(slog.DiscardHandler)}, nil)
	})
	if !testhelp.Within(time.Minute, func() bool { s := mesh.Load(); return s != nil && math.Abs(s.Load-1200) < 1 && s.Capacity == 1500 }) {
		t.Errorf("the agent reports %+v, but the guide says a load of 1200 and a capacity of 1500", mesh.Load())
	}
}

// lastStatus is a mesh that keeps what an agent published last.
type lastStatus struct{ atomic.Pointer[health.Status] }

func (m *lastStatus) Publish(s health.Status) { m.Store(&s) }

func (*lastStatus) WitnessTargets() (<-chan struct{}, func() []health.EndpointID) { return nil, nil }
