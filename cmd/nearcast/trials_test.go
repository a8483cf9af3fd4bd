package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"
)

const trialConfig = `regions:
  - {name: us-east, location: [38.95, -77.45], capacity: 300}
  - {name: eu-west, location: [53.35, -6.26], capacity: 200}
zones:
  - name: geo.example.com
    file: geo.example.com.zone
    services:
      - {name: near, regions: &both [{region: us-east, addresses: [192.0.2.1]}, {region: eu-west, addresses: [192.0.2.2]}]}
      - {name: shared, steer: weighted, regions: *both}
      - {name: two, answers: 2, steer: weighted, regions: *both}
      - {name: six, regions: [{region: us-east, addresses: ["2001:db8:1::1"]}, {region: eu-west, addresses: ["2001:db8:2::1"]}]}
      - {name: turns, steer: round-robin, regions: *both}
      - {name: resolver, ecs: "off", regions: *both}
      - {name: "*.apps", regions: *both}
      - {name: last, last_resort: {addresses: [192.0.2.9]}, regions: *both}
`

// try runs a command, and returns what it prints, and its error.
func try(t *testing.T, args ...string) string {
	t.Helper()
	var out bytes.Buffer
	root := newRoot()
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(args)
	if err := root.Execute(); err != nil {
		out.WriteString("error: " + err.Error())
	}
	return out.String()
}

// A test passes only if all clients of its place get an expected region.
func TestPolicyTests(t *testing.T) {
	t.Parallel()
	path := layout(t, map[string]string{"nearcast.yaml": trialConfig, "geo.example.com.zone": testZone})
	rankings, err := loadSteering(path)
	if err != nil {
		t.Fatal(err)
	}
	for test, want := range map[string]string{
		"service: near.geo.example.com, client: {country: DE}, expect: eu-west":                                    "1 test passed",
		"service: near.geo.example.com, client: 193.0.6.139, expect: us-east":                                      "client 193.0.6.139 gets eu-west, not us-east\n",
		"service: near.geo.example.com, client: {country: DE}, down: eu-west, expect: us-east":                     "1 test passed",
		"service: near.geo.example.com, client: {subdivision: US-NV}, expect: us-east":                             "1 test passed",
		"service: near.geo.example.com, client: {country: XX}, expect: us-east":                                    "the database has no clients in XX\n",
		"service: six.geo.example.com, client: {country: DE}, expect: eu-west":                                     "1 test passed",
		"service: a.apps.geo.example.com, client: {country: DE}, expect: eu-west":                                  "1 test passed",
		"service: b.a.geo.example.com, client: {country: DE}, expect: eu-west":                                     "no service has the name",
		"service: six.geo.example.com, client: 193.0.6.139, expect: eu-west":                                       "1 test passed",
		"service: two.geo.example.com, client: 193.0.6.139, expect: us-east":                                       "client 193.0.6.139 gets eu-west, not us-east\n",
		"service: shared.geo.example.com, client: {country: DE}, expect: [us-east, eu-west]":                       "1 test passed",
		"service: shared.geo.example.com, client: {country: DE}, expect: us-east":                                  "eu-west, not us-east\n",
		"service: shared.geo.example.com, client: {country: DE}, expect: eu-west":                                  "us-east, not eu-west\n",
		"service: shared.geo.example.com, client: {continent: EU}, drained: us-east, expect: eu-west":              "1 test passed",
		"service: near.geo.example.com, client: {country: DE}, down: [us-east, eu-west], expect: [last_resort]":    "gets eu-west, not last_resort\n",
		"service: near.geo.example.com, client: {country: DE}, down: [us-east, eu-west], expect: eu-west, name: x": "1 test passed",
	} {
		file := filepath.Join(t.TempDir(), "test.yaml")
		if err := os.WriteFile(file, []byte("- {"+test+"}\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		tests, err := readPolicyTests(file)
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		err = runPolicyTests(&out, file, tests, rankings, false)
		if got := fmt.Sprintln(out.String(), err); !strings.Contains(got, want) || (err == nil) != (want == "1 test passed") {
			t.Errorf("%s: %s, want %s", test, got, want)
		}
	}
}

// Text of files that others write cannot change the operator's terminal.
func TestTerminalCodesInFilesAreQuoted(t *testing.T) {
	t.Parallel()
	const code = "\x1b[2K"
	path := layout(t, map[string]string{"nearcast.yaml": trialConfig, "geo.example.com.zone": testZone,
		"tests.yaml": `[{name: "a\x1b[2K\nb", service: near.geo.example.com, client: {country: DE}, expect: us-east}]`})
	if out := try(t, "test", filepath.Join(filepath.Dir(path), "tests.yaml"), "-c", path); !strings.Contains(out, `tests.yaml:1: "a\x1b[2K\nb": client`) {
		t.Errorf("the name of a policy test: %q", out)
	}
	for name, files := range map[string]map[string]string{
		"$INCLUDE":    {"nearcast.yaml": trialConfig, "geo.example.com.zone": testZone + "$INCLUDE x" + code + "\n"},
		"an override": {"nearcast.yaml": "geo: {overrides: networks.csv}\n" + trialConfig, "geo.example.com.zone": testZone, "networks.csv": "192.0.2.0/24,1" + code + ",2\n"},
	} {
		if _, err := (source{path: layout(t, files)}).load(builtIn()); err == nil || strings.Contains(err.Error(), code) || !strings.Contains(err.Error(), `\x1b[2K`) {
			t.Errorf("%s: %q", name, err)
		}
	}
}

// Full regions pass on clients in tests and forecasts, too, unless they have no load source.
func TestTrialsWithLoads(t *testing.T) {
	t.Parallel()
	withLoad := strings.ReplaceAll(trialConfig, "capacity: 200", "capacity: 200, load: {json: busy, url: 'http://127.0.0.1/'}")
	path := layout(t, map[string]string{"nearcast.yaml": withLoad, "without.yaml": trialConfig, "geo.example.com.zone": testZone,
		"test.yaml":   "- {service: near.geo.example.com, client: {country: DE}, load: {eu-west: 160}, expect: eu-west}\n",
		"wrong.yaml":  "- {service: near.geo.example.com, client: {country: DE}, load: {eu: 160}, expect: eu-west}\n",
		"twice.yaml":  "- {a: 1, a: 2}\n",
		"two.yaml":    "- {service: near.geo.example.com, client: {country: DE}, expect: eu-west}\n---\n# nothing\n---\n- {}\n",
		"enough.yaml": "- {service: near.geo.example.com, client: {country: DE}, load: {eu-west: 60}, expect: eu-west}\n",
	})
	in := func(name string) string { return filepath.Join(filepath.Dir(path), name) }
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"test", in("test.yaml"), "-c", path}, "share regions, so some get us-east, not eu-west"},
		{[]string{"test", in("test.yaml"), "-c", in("without.yaml")}, "1 test passed"},
		{[]string{"test", in("enough.yaml"), "-c", path}, "1 test passed"},
		{[]string{"test", in("wrong.yaml"), "-c", path}, `load: "eu" is not one of the regions us-east, eu-west`},
		{[]string{"test", in("two.yaml"), "-c", path}, "so that all tests are in one list"},
		{[]string{"test", in("twice.yaml"), "-c", path}, "line 1: a key for the second time"},
		{[]string{"simulate", "-c", path, "--load", "eu-west=160"}, "eu-west  160 %        80 %"},
		{[]string{"simulate", "-c", in("without.yaml"), "--load", "eu-west=160"}, "eu-west  160 %        160 %       no clients"},
		{[]string{"simulate", "-c", path, "--load", "eu-west=160", "--json"}, `"load": 0.8`},
		{[]string{"simulate", "-c", path, "--load", "eu-west=much"}, "a number is needed"},
		{[]string{"simulate", "-c", path, "--load", "eu-west=-1"}, "0 to 1000 percent"},
	} {
		if got := try(t, c.args...); !strings.Contains(got, c.want) {
			t.Errorf("%v: %s, want %s", c.args, got, c.want)
		}
	}
}

// Nobody moves between a configuration and the director that uses it.
func TestSimulateAgainstItsOwnDirector(t *testing.T) {
	t.Parallel()
	config := "listen: {dns: \"127.0.0.1:0\", admin: \"127.0.0.1:0\"}\n" + trialConfig
	path := layout(t, map[string]string{"nearcast.yaml": config, "geo.example.com.zone": testZone})
	s := serveFile(t, path)
	got := try(t, "simulate", "-c", path, "--against", s.addr, "--max-moved", "0.1")
	if strings.Contains(got, "error") || !strings.Contains(got, "eu-west") || strings.Contains(got, elsewhere) || strings.Contains(got, "(ECS)") || !strings.Contains(got, "resolver.geo.example.com. is left out") {
		t.Errorf("somebody moves between a file and its own director, or a service is compared that cannot be: %s", got)
	}
	if got := try(t, "simulate", "-c", path, "--against", s.addr, "--max-moved", "5", "--down", "eu-west", "--service", "six.geo.example.com"); !strings.Contains(got, "error: six.geo.example.com.: ") {
		t.Errorf("too many people move, and the command does not fail with the name of the service: %s", got)
	}
}

// A comparison with a DNS server survives lost connections. It accepts the name of the server, and warns if the server ignores client subnets.
func TestSimulateAgainstAServer(t *testing.T) {
	t.Parallel()
	path := layout(t, map[string]string{"nearcast.yaml": trialConfig, "geo.example.com.zone": testZone})
	for _, subnets := range []bool{true, false} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var queries atomic.Int64
		server := &dns.Server{Listener: l, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			if queries.Add(1)%50 == 1 {
				_ = w.Close()
				return
			}
			r := new(dns.Msg).SetReply(q)
			r.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Question[0].Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(192, 0, 2, 1)}}
			if subnets {
				r.Extra = q.Extra
			}
			_ = w.WriteMsg(r)
		})}
		go server.ActivateAndServe()
		t.Cleanup(func() { _ = server.Shutdown() })
		_, port, _ := net.SplitHostPort(l.Addr().String())
		got := try(t, "simulate", "-c", path, "--against", "localhost:"+port, "--service", "near.geo.example.com")
		if strings.Contains(got, "error") || !strings.Contains(got, "us-east  100.0 %") || strings.Contains(got, "ignores client subnets (ECS) for near.geo.example.com") == subnets {
			t.Errorf("client subnets %v: %s", subnets, got)
		}
	}
	if got, want := try(t, "simulate", "-c", path, "--against", "old/nearcast.yaml"), "--against old/nearcast.yaml: there is no such file, and no DNS server"; !strings.Contains(got, want) {
		t.Errorf("%s, want %s", got, want)
	}
}

// Services with the same regions share a table.
func TestSimulatePrintsEqualServicesOnce(t *testing.T) {
	t.Parallel()
	path := layout(t, map[string]string{"nearcast.yaml": trialConfig, "geo.example.com.zone": testZone})
	if got, want := try(t, "simulate", "-c", path, "--down", "eu-west"), "near.geo.example.com, six.geo.example.com, "; !strings.Contains(got, want) {
		t.Errorf("no %q in %s", want, got)
	}
}

// A comparison also shows the end of a rule for some networks, and of a service.
func TestSimulateAgainstAnOlderFile(t *testing.T) {
	t.Parallel()
	rule := strings.Replace(trialConfig, "{name: near,", "{name: near, rules: [{networks: [0.0.0.0/1], regions: [us-east], only: true}],", 1)
	path := layout(t, map[string]string{"nearcast.yaml": trialConfig, "rule.yaml": rule, "geo.example.com.zone": testZone,
		"few.yaml": strings.Split(trialConfig, "      - {name: shared")[0]})
	in := func(name string) string { return filepath.Join(filepath.Dir(path), name) }
	moved := func(config, against string) string {
		got := try(t, "simulate", "-c", config, "--against", against, "--service", "near.geo.example.com", "--max-moved", "1")
		_, after, _ := strings.Cut(got, "error: ")
		return after
	}
	if with, without := moved(in("rule.yaml"), path), moved(path, in("rule.yaml")); with == "" || with != without {
		t.Errorf("with the rule: %s. Without it: %s", with, without)
	}
	if got := try(t, "simulate", "-c", in("few.yaml"), "--against", path); !strings.Contains(got, "shared.geo.example.com. is gone: only "+path+" has it") {
		t.Errorf("the comparison does not say that a service is gone: %s", got)
	}
	if got := try(t, "simulate", "-c", in("few.yaml"), "--against", path, "--max-moved", "5"); !strings.Contains(got, "error: the new configuration lacks these services: shared.geo.example.com., ") {
		t.Errorf("services are gone, and the command does not fail: %s", got)
	}
	if got := try(t, "simulate", "-c", path, "--json"); !strings.Contains(got, `"moves": []`) || strings.Contains(got, "null") {
		t.Errorf("want an empty list of moves, and no null, in %s", got)
	}
}

// A rule sends German IPv6 clients away before the rule for their country. A test and a comparison must both show it.
func TestTrialsSeeIPv6Clients(t *testing.T) {
	t.Parallel()
	rules := "rules: [{networks: ['2003::/19'], regions: [us-east]}, {countries: [DE], regions: [eu-west], only: true}],"
	path := layout(t, map[string]string{"nearcast.yaml": trialConfig, "geo.example.com.zone": testZone,
		"rule.yaml": strings.Replace(trialConfig, "{name: near,", "{name: near, "+rules, 1),
		"test.yaml": "- {service: near.geo.example.com, client: {country: DE}, expect: eu-west}\n"})
	in := func(name string) string { return filepath.Join(filepath.Dir(path), name) }
	if got := try(t, "test", in("test.yaml"), "-c", in("rule.yaml")); !strings.Contains(got, "client 2003:") {
		t.Errorf("the test does not name an IPv6 client: %s", got)
	}
	for _, files := range [][2]string{{in("rule.yaml"), path}, {path, in("rule.yaml")}} {
		if got := try(t, "simulate", "-c", files[0], "--against", files[1], "--service", "near.geo.example.com", "--max-moved", "0.05"); !strings.Contains(got, "error: near.") {
			t.Errorf("too few people move: %s", got)
		}
	}
}
