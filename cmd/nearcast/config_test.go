package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// patience is how long tests wait for events that normally happen at once. The machine may be busy.
const patience = 20 * time.Second

const testZone = `$ORIGIN geo.example.com.
$TTL 300
@ SOA ns1 hostmaster 1 3600 600 604800 30
@ NS ns1
ns1 A 192.0.2.1
alias CNAME www
child NS ns.child
ns.child A 192.0.2.4
`

// A valid configuration. Tests append their own parts.
const testConfig = `listen: {dns: ["127.0.0.1:0"]}
regions:
  - {name: us-east, location: [38.95, -77.45], capacity: 300}
  - {name: eu-west, location: [53.35, -6.26], capacity: 200}
zones:
  - name: geo.example.com
    file: geo.example.com.zone
    services:
      - name: www
        check: {type: http, port: 8080}
        regions:
          - {region: us-east, addresses: [127.0.1.1, "2001:db8:1::1"]}
          - {region: eu-west, addresses: [127.0.2.1]}
`

// layout writes files into a new folder and returns the path of nearcast.yaml.
func layout(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "nearcast.yaml")
}

// builtIn has only the built-in geographic data. Tests load their configurations with it, because to load these data takes long.
var builtIn = sync.OnceValue(func() *loaded {
	l := new(loaded)
	l.loadGeo("", nil, func(key string, value any, accepted string) { panic(fmt.Sprint(key, value, accepted)) })
	return l
})

func TestMinimal(t *testing.T) {
	path := layout(t, map[string]string{"nearcast.yaml": "listen: {dns: 127.0.0.1:0}\nzones:\n  - {name: geo.example.com, file: z}\n", "z": testZone})
	if _, err := (source{path: path}).load(builtIn()); err != nil {
		t.Error(err)
	}
}

// Each error is reported in one line, with its position, the value, and the accepted values. All errors in a file are
// reported together.
func TestProblems(t *testing.T) {
	with := func(old, new string) string { return strings.Replace(testConfig, old, new, 1) }
	var many strings.Builder
	for i := range health.MaxRegions {
		fmt.Fprintf(&many, "  - {name: r%d, location: [0, 0], capacity: 1}\n", i)
	}
	for name, c := range map[string]struct {
		config string
		want   []string
	}{
		"unknown keys": {with("location:", "lokation:") + "geos: 1\n", []string{
			`:3: regions[0].lokation: unknown key; accepted: agent_keys, backends, bias_km, capacity, keep_clients, load, location, max_capacity, name`, `:3: regions[0].location: missing; accepted: [latitude`, `:14: geos: unknown key; accepted: `}},
		"a key twice":        {with("check:", "ttl: 5\n        ttl: 6\n        check:"), []string{`:11: zones[0].services[0].ttl: a second time; accepted: each key once; the first one is in line 10`}},
		"twice elsewhere":    {"x: {a: 1, a: 2}\n", []string{`nearcast.yaml: line 1: a key for the second time; the first one is in line 1`}},
		"wrong types":        {with("300", "much") + "mesh: {beat: 5, listen: true}\n", []string{`:14: mesh.beat: 5; accepted: a duration`, `:14: mesh.listen: true; accepted: text`, `:3: regions[0].capacity: much; accepted: a number`}},
		"a list for a map":   {"- 1\n", []string{`:1: a list; accepted: a mapping of `}},
		"no YAML":            {"zones: [\n", []string{`nearcast.yaml: yaml: line`}},
		"unknown region":     {with("region: eu-west", "region: mars"), []string{`:13: zones[0].services[0].regions[1].region: mars; accepted: a region of this file`}},
		"a region twice":     {with("name: eu-west", "name: us-east"), []string{`:4: regions[1].name: us-east; accepted: each region once`, `region: eu-west; accepted: a region of this file`}},
		"too many regions":   {with("  - {name: eu-west", many.String()+"  - {name: eu-west"), []string{`: regions: 1026; accepted: at most 1024 regions`}},
		"a service twice":    {with("      - name: www", "      - name: www\n        regions: [{region: us-east, addresses: [127.0.0.1]}]\n      - name: www"), []string{`:11: zones[0].services[1].name: www; accepted: each service once`}},
		"no address":         {with("127.0.2.1", "127.0.2"), []string{`:13: zones[0].services[0].regions[1].addresses[0]: 127.0.2; accepted: an IPv4 or IPv6 address`}},
		"coordinates":        {with("53.35", "153.35"), []string{`:4: regions[1].location: [153.35 -6.26]; accepted: [latitude, longitude] in degrees`}},
		"capacity":           {with("200", "-1"), []string{`:4: regions[1].capacity: -1; accepted: a number above 0`}},
		"capacity 0":         {with("200", "0"), []string{`:4: regions[1].capacity: 0; accepted: a number above 0`}},
		"beside a CNAME":     {with("name: www", "name: alias"), []string{`:9: zones[0].services[0].name: alias; accepted: a name without CNAME`}},
		"under a delegation": {with("name: www", "name: x.child"), []string{`:9: zones[0].services[0].name: x.child; accepted: a name that is not delegated`}},
		"load":               {with("capacity: 200", "capacity: 200, load: {type: pigeon, url: 'http://127.0.0.1/', smooth: 0s}"), []string{`:4: regions[1].load.type: pigeon; accepted: one of json, prometheus, haproxy, nginx, envoy, cpu, memory`, `:4: regions[1].load.smooth: 0s; accepted: a duration above 0`}},
		"load's labels":      {with("capacity: 200", "capacity: 200, load: {metric: busy, url: 'http://127.0.0.1/', labels: {pool: a}}"), []string{`:4: regions[1].load.labels: a mapping; accepted: a list`}},
		"backends": {with("capacity: 200", "capacity: 200, max_capacity: 100, backends: {file: b.json, dns: web, port: 80, capacity: 50, min_live: 101}"), []string{
			`:4: regions[1].backends: 2 sources; accepted: one of static, dns, file and url`, `:4: regions[1].backends.min_live: 101; accepted: 1 to 100`, `:4: regions[1].max_capacity: 100; accepted: at least the region's capacity`}},
		"no zone file":         {with("file: geo.example.com.zone", "file: gone"), []string{`:7: zones[0].file: gone: no such file`}},
		"no SOA":               {with("file: geo.example.com.zone", "file: nosoa"), []string{`:7: zones[0].file: nosoa: no SOA`, `:7: zones[0].file: nosoa: no NS`}},
		"outside the zone":     {with("file: geo.example.com.zone", "file: outside"), []string{`:7: zones[0].file: outside:9: `}},
		"DNS address":          {with("127.0.0.1:0", "localhost:53"), []string{`:1: listen.dns[0]: localhost:53; accepted: "address:port"`}},
		"no database":          {testConfig + "geo: {database: gone.mmdb}\n", []string{`:14: geo.database: gone.mmdb: `}},
		"two databases":        {testConfig + "geo: {database: [gone.mmdb, nosoa]}\n", []string{`:14: geo.database[0]: gone.mmdb: `, `:14: geo.database[1]: nosoa: not a MaxMind DB`}},
		"no AS numbers":        {with("name: www", "name: www\n        rules: [{asns: [64500], regions: [eu-west]}]"), []string{`: geo.asn: missing; accepted: a database of AS numbers, because a rule has asns`}},
		"people who may move":  {testConfig + "geo: {max_moved: 101}\n", []string{`:14: geo.max_moved: 101; accepted: 1 to 100 percent`}},
		"an override":          {testConfig + "geo: {overrides: o.csv}\n", []string{`:14: geo.overrides: o.csv:2: "mars"; accepted: a region of the configuration file`}},
		"check":                {with("type: http", "type: htp"), []string{`:10: zones[0].services[0].check.type: htp; accepted: http, https, http2, tcp, tls, dns, grpc, icmp or exec`}},
		"gossip without a key": {testConfig + "mesh: {listen: 192.0.2.1:7946}\n", []string{`:14: mesh.key_file: missing; accepted: a key file`}},
		"no gossip address":    {testConfig + "mesh: {join: ['192.0.2.1:7946']}\n", []string{`:14: mesh.listen: missing; accepted: an address for gossip, here or as --mesh, `}},
		"a token too short":    {testConfig + "admin_token_file: token\n", []string{`:14: admin_token_file: `}},
		"copies beside this":   {testConfig + "  - {name: fed.example.com, file: fed.zone, primaries: [{address: '192.0.2.1:53'}]}\n", []string{` also has `}},
		"copies above this":    {testConfig + "  - {name: fed.example.com, file: ../fed.zone, primaries: [{address: '192.0.2.1:53'}]}\n", []string{`; accepted: a file in a folder that has only copies of zones`}},
		"copies by a link":     {testConfig + "  - {name: list.example.com, file: copies/list.zone, primaries: [{address: '192.0.2.1:53'}], catalog: {folder: link}}\n", []string{`:14: zones[1].catalog.folder: `}},
		"a key in a zone": {testConfig + "  - {name: example.org, file: leak.zone}\nadmin_token_file: long\n", []string{
			`long:1: neither a type nor a TTL (the text is not shown, since not every user can read the file); accepted: `, `; accepted: files with records: this one has a secret`}},
		"a link to a secret": {testConfig + "geo: {overrides: o.link}\n", []string{
			`text that is not shown, since not every user can read the file; accepted: a network`, `can read the file; accepted: network,region`}},
		"a token not there": {testConfig + "admin_token_file: gone\n", []string{`:14: admin_token_file: `}},
	} {
		t.Run(name, func(t *testing.T) {
			path := layout(t, map[string]string{
				"nearcast.yaml": c.config, "geo.example.com.zone": testZone, "nosoa": "@ 300 IN A 192.0.2.1\n", "token": "short\n",
				"leak.zone": "$TTL 60\n$INCLUDE long\n", "long": "token-of-24-characters-x\n", "outside": testZone + "www.example.org. A 192.0.2.1\n", "o.csv": "# who\n192.0.2.0/24,mars\n",
			})
			for link, to := range map[string]string{"link": ".", "o.link": "long"} {
				if err := os.Symlink(to, filepath.Join(filepath.Dir(path), link)); err != nil {
					t.Fatal(err)
				}
			}
			_, err := source{path: path}.load(builtIn())
			if err == nil {
				t.Fatal("no error")
			}
			lines := strings.Split(err.Error(), "\n")
			for _, want := range c.want {
				if !slices.ContainsFunc(lines, func(l string) bool { return strings.Contains(l, want) }) {
					t.Errorf("no %q in\n%s", want, err)
				}
			}
			if len(lines) != len(c.want) {
				t.Errorf("%d problems, want %d:\n%s", len(lines), len(c.want), err)
			}
		})
	}
}

func TestAgentsNeeds(t *testing.T) {
	path := layout(t, map[string]string{"nearcast.yaml": testConfig, "geo.example.com.zone": testZone})
	_, err := source{path: path, agent: "mars"}.load(nil)
	want := []string{`mesh.listen: missing; accepted: an address for gossip, here or as --mesh`, `--region: mars; accepted: one of us-east, eu-west`}
	for _, w := range want {
		if err == nil || !strings.Contains(err.Error(), w) {
			t.Errorf("%v, want %s", err, w)
		}
	}
	joins := layout(t, map[string]string{"nearcast.yaml": testConfig + "mesh: {join: ['192.0.2.1:7946']}\n", "geo.example.com.zone": testZone})
	if _, err := (source{path: joins, agent: "us-east"}).load(nil); err == nil || strings.Count(err.Error(), "mesh.listen") != 1 {
		t.Errorf("without an address, once: %v", err)
	}
	over := overrides{mesh: "127.0.0.1:0"}
	if _, err := (source{path: path, agent: "us-east", over: over}).load(nil); err != nil {
		t.Errorf("with --mesh: %v", err)
	}
	path = layout(t, map[string]string{"nearcast.yaml": testConfig + "admin_token_file: gone\n", "geo.example.com.zone": testZone})
	if _, err := (source{path: path, agent: "us-east", over: over}).load(nil); err != nil {
		t.Errorf("without the tokens of the API: %v", err)
	}
}

// The table is compiled again only if its sources have changed.
func TestTableIsTakenOver(t *testing.T) {
	path := layout(t, map[string]string{
		"nearcast.yaml": testConfig + "geo: {overrides: o.csv}\n", "geo.example.com.zone": testZone, "o.csv": "192.0.2.0/24,us-east\n",
	})
	from := source{path: path}
	a, err := from.load(nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := from.load(a)
	if err != nil || b.table != a.table {
		t.Fatalf("nothing changed, and the table did: %v", err)
	}
	if err := os.WriteFile(filepath.Join(filepath.Dir(path), "o.csv"), []byte("192.0.2.0/24,eu-west # moved\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := from.load(b)
	if err != nil || c.table == b.table {
		t.Errorf("the overrides changed, and the table did not: %v", err)
	}
}

// Every command has an example and a description.
func TestVerbsHaveExamples(t *testing.T) {
	verbs := newRoot().Commands()
	for len(verbs) > 0 {
		c := verbs[0]
		verbs = append(verbs[1:], c.Commands()...)
		if c.Parent() != nil && c.Parent().Name() == "completion" || c.Name() == "help" {
			continue // from cobra itself
		}
		if c.Short == "" || !strings.Contains(c.Example, "nearcast "+strings.TrimPrefix(c.CommandPath(), "nearcast ")) && c.Name() != "completion" {
			t.Errorf("%s: short %q, example %q", c.CommandPath(), c.Short, c.Example)
		}
	}
}

func TestSplitKey(t *testing.T) {
	if got := fmt.Sprint(splitKey("zones[0].services[12].ttl")); got != "[zones 0 services 12 ttl]" {
		t.Errorf("the parts of the key are %s, want zones, 0, services, 12 and ttl", got)
	}
}

// There is a warning for each changed key of the mesh that needs a restart, and none for the others.
func TestFixedKeys(t *testing.T) {
	witnesses := 5
	for want, change := range map[string]func(*healthmesh.Config){
		"mesh.listen":    func(c *healthmesh.Config) { c.Listen = "127.0.0.1:1" },
		"mesh.advertise": func(c *healthmesh.Config) { c.Advertise = "127.0.0.1:1" },
		"mesh.join":      func(c *healthmesh.Config) { c.Join = []string{"127.0.0.1:1"} },
		"mesh.label":     func(c *healthmesh.Config) { c.Label = "other" },
		"mesh.beat":      func(c *healthmesh.Config) { c.Beat = time.Minute },
		"mesh.lease":     func(c *healthmesh.Config) { c.Lease = time.Minute },
		"":               func(c *healthmesh.Config) { c.Witnesses, c.Directors = &witnesses, []string{"key"} },
	} {
		old, next := new(loaded), new(loaded)
		change(&next.Mesh)
		var changed []string
		for key, same := range old.fixed(next) {
			if !same {
				changed = append(changed, key)
			}
		}
		if got := strings.Join(changed, " "); got != want {
			t.Errorf("warned of %q, want %q", got, want)
		}
	}
}

// check, and a reload, refuse a configuration with which the director would not start.
func TestCheckFindsThatADirectorIsNotListed(t *testing.T) {
	other := wire.NewIdentity()
	path := layout(t, map[string]string{
		"nearcast.yaml":        testConfig + "mesh: {listen: '127.0.0.1:0', identity: self, directors: ['" + other.Public().String() + "']}\n",
		"geo.example.com.zone": testZone, "self": wire.NewIdentity().Private() + "\n",
	})
	if _, err := (source{path: path}).load(nil); err == nil {
		t.Error("the configuration is good, but serve does not start with it")
	}
}

// check warns of a secret that every user can read.
func TestWarningOfASecretThatEveryUserCanRead(t *testing.T) {
	dir, err := os.MkdirTemp("", "nearcast") // one of the test would be closed to others
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	token := filepath.Join(dir, "token")
	for _, err := range []error{os.Chmod(dir, 0o755), os.WriteFile(token, []byte("token-of-24-characters-x\n"), 0o644), os.Chmod(token, 0o644)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	l, err := source{path: layout(t, map[string]string{"nearcast.yaml": testConfig + "admin_token_file: " + token + "\n", "geo.example.com.zone": testZone})}.load(builtIn())
	if err != nil {
		t.Fatal(err)
	}
	if all := strings.Join(l.warnings, "\n"); !strings.Contains(all, ":14: admin_token_file: every user of this machine can read "+token) {
		t.Errorf("warnings: %s", all)
	}
}

// A secret is safe in a folder that only its owner may enter.
func TestNoWarningOfASecretInAClosedFolder(t *testing.T) {
	path := layout(t, map[string]string{
		"nearcast.yaml": testConfig + "admin_token_file: closed/token\n", "geo.example.com.zone": testZone, "closed/token": "token-of-24-characters-x\n",
	})
	if err := os.Chmod(filepath.Join(filepath.Dir(path), "closed/token"), 0o644); err != nil { // #nosec: the folder has 0700
		t.Fatal(err)
	}
	l, err := source{path: path}.load(builtIn())
	if err != nil {
		t.Fatal(err)
	}
	if all := strings.Join(l.warnings, "\n"); strings.Contains(all, "every user") {
		t.Error(all)
	}
}
