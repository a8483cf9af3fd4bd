package e2e

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// primaries start servers for geo.example.com that the key "tools" may update, and that notify a port.
var primaries = map[string]func(t *testing.T, dir string, write func(name, text string), port, notify int){
	"BIND": func(t *testing.T, dir string, write func(name, text string), port, notify int) {
		write("named.conf", fmt.Sprintf(`options { directory %q; pid-file none; listen-on port %d { 127.0.0.1; }; listen-on-v6 { none; }; recursion no; notify explicit; }; controls { };`, dir, port)+
			strings.NewReplacer("/var/lib/bind", dir, "allow-transfer { 192.0.2.1; 192.0.2.2; }", "allow-transfer { 127.0.0.1; }",
				"also-notify { 192.0.2.1; 192.0.2.2; }", fmt.Sprintf("also-notify { 127.0.0.1 port %d; }", notify)).Replace(guideBlock(t, "update-policy")))
		startServer(t, "named", port, []string{"geo.example.com."}, "named", "-f", "-c", filepath.Join(dir, "named.conf"))
	},
	"Knot": func(t *testing.T, dir string, write func(name, text string), port, notify int) {
		write("knot.conf", fmt.Sprintf(`server:
  listen: 127.0.0.1@%[1]d
  rundir: %[2]q
database:
  storage: %[2]q
log:
  - target: stderr
    any: error
key:
  - id: tools
    algorithm: hmac-sha256
    secret: %[3]s
remote:
  - id: nearcast
    address: 127.0.0.1@%[4]d
acl:
  - id: tools
    key: tools
    action: [update, transfer]
  - id: directors
    address: 127.0.0.1
    action: transfer
zone:
  - domain: geo.example.com
    file: "%[2]s/geo.example.com.zone"
    acl: [tools, directors]
    notify: nearcast
    zonefile-sync: -1
`, port, dir, updateSecret, notify))
		startServer(t, "knotd", port, []string{"geo.example.com."}, "knotd", "-c", filepath.Join(dir, "knot.conf"))
	},
	"PowerDNS": func(t *testing.T, dir string, write func(name, text string), port, notify int) {
		write("pdns.conf", fmt.Sprintf("launch=gsqlite3\ngsqlite3-database=%[1]s/db\ngsqlite3-dnssec=yes\nsocket-dir=%[1]s\nlocal-address=127.0.0.1\nlocal-port=%d\ndnsupdate=yes\nprimary=yes\n"+
			"only-notify=\nalso-notify=%s\nsecurity-poll-suffix=\ncache-ttl=0\nquery-cache-ttl=0\nnegquery-cache-ttl=0\n", dir, port, local(notify)))
		setUp := exec.Command("sh", "-ec", `sqlite3 db < /usr/share/pdns-backend-sqlite3/schema/schema.sqlite3.sql
			u() { pdnsutil --config-dir=. "$@"; }; z=geo.example.com
			u load-zone $z $z.zone; u set-kind $z primary; u import-tsig-key tools hmac-sha256 `+updateSecret+`; u set-meta $z TSIG-ALLOW-DNSUPDATE tools; u set-meta $z TSIG-ALLOW-AXFR tools
			u set-meta $z NOTIFY-DNSUPDATE 1; u set-meta $z SOA-EDIT-DNSUPDATE INCREASE`)
		setUp.Dir = dir
		if out, err := setUp.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		startServer(t, "pdns", port, []string{"geo.example.com."}, "pdns_server", "--config-dir="+dir)
	},
}

// startPrimary starts a primary in a folder of its own, and returns its port.
func startPrimary(t *testing.T, kind string, notify int) int {
	dir, write := workFolder(t)
	port := freePorts(t, 1)[0]
	write("geo.example.com.zone", fedZone(1, "first"))
	primaries[kind](t, dir, write, port, notify)
	return port
}

// startBeforePrimary starts a primary, and a director with the configuration of the guide and the service www. It returns the port of the director.
func startBeforePrimary(t *testing.T, kind string) int {
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	dir, write := workFolder(t)
	p := freePorts(t, 2)
	primary := startPrimary(t, kind, p[0])
	write("tools.key", updateSecret)
	write("nearcast.yaml", fmt.Sprintf("listen: {dns: [%q], admin: %q}\nregions: [{name: us, location: [39, -77], capacity: 1}]", local(p[0]), local(p[1]))+
		strings.NewReplacer("192.0.2.9", fmt.Sprintf("%q", local(primary)), "/var/lib/nearcast", dir).Replace(guideBlock(t, "update_keys"))+
		"    services: [{name: www, regions: [{region: us, addresses: [192.0.2.101]}]}]\n")
	startServer(t, "nearcast", p[0], []string{"geo.example.com."}, bin, "serve", "-c", filepath.Join(dir, "nearcast.yaml"))
	return p[0]
}

// Terraform reads a change back at once, with a signed query. octoDNS reads the zone, and sends many changes in one message.
func TestToolsChangeRecords(t *testing.T) {
	t.Parallel()
	need(t, "peers")
	port := startBeforePrimary(t, "BIND")
	if got := outcome(signedExchange("udp", port, "tools.", updateOf("!info TXT x", "+info 300 TXT second"))); got != "NOERROR" {
		t.Fatal(got)
	}
	if r, err := signedExchange("udp", port, "tools.", new(dns.Msg).SetQuestion("info.geo.example.com.", dns.TypeTXT)); err != nil || r.IsTsig() == nil || !strings.Contains(sorted(r.Answer), "second") {
		t.Errorf("%v %v", r, err)
	}

	changes := []string{"+www 300 MX 10 mail.example.net."} // a steered name can have other types
	for i := range 999 {
		changes = append(changes, fmt.Sprintf("+h%d 300 A 192.0.2.7", i))
	}
	if got := outcome(signedExchange("tcp", port, "tools.", updateOf(changes...))); got != "NOERROR" {
		t.Fatal(got)
	}
	if zone := sorted(transferWith(t, port, "tools.")); strings.Count(zone, "192.0.2.7") != 999 || strings.Contains(zone, "192.0.2.101") || !strings.Contains(zone, "mail.example.net.") {
		t.Errorf("the transfer must have all changes, and no steered address:\n%.2000s", zone)
	}
	for _, change := range []string{"+www 300 A 192.0.2.7", "!www A 192.0.2.101", "+www 300 CNAME info", "+www 300 NS ns.example.net."} {
		if got := outcome(signedExchange("udp", port, "tools.", updateOf(change))); !strings.HasPrefix(got, "REFUSED this name belongs to a service") {
			t.Errorf("%s: %s", change, got)
		}
	}
}

// generatedUpdates returns commands for nsupdate. Few names and values make prerequisites and conflicts likely.
func generatedUpdates(n int) string {
	dice := rand.New(rand.NewPCG(2136, 1))
	pick := func(of ...string) string { return of[dice.IntN(len(of))] }
	name := func() string {
		if dice.IntN(60) == 0 {
			return "outside.example.net."
		}
		return pick("a", "B", "c.a", "d.e.f", "*.g", "_acme-challenge.a", "_sip._tcp") + ".geo.example.com."
	}
	record := func() string {
		return pick("A 192.0.2.1", "A 192.0.2.2", "AAAA 2001:db8::1", "TXT one", `TXT "two words"`, "MX 10 mail.example.net.", "CNAME target.example.net.", "SRV 1 1 5060 sip.example.net.", `CAA 0 issue "ca.example"`)
	}
	kind := func() string { return strings.Fields(record())[0] }
	var b strings.Builder
	b.WriteString("zone geo.example.com.\ncheck-names no\n")
	for range n {
		for range max(dice.IntN(6)-3, 0) {
			fmt.Fprintln(&b, "prereq", pick("nxdomain "+name(), "yxdomain "+name(), "nxrrset "+name()+" "+kind(), "yxrrset "+name()+" "+kind(), "yxrrset "+name()+" "+record()))
		}
		for range 1 + dice.IntN(3) {
			add := "add " + name() + pick(" 60 ", " 300 ") + record()
			fmt.Fprintln(&b, "update", pick(add, add, add, "delete "+name(), "delete "+name()+" "+kind(), "delete "+name()+" "+record()))
		}
		b.WriteString("send\nanswer\n")
	}
	return b.String()
}

// nsupdate gets the same replies from a primary, and from a director before another primary of this kind. Afterwards, both have the same records.
func TestGeneratedUpdates(t *testing.T) {
	testhelp.Long(t) // the primaries write each change to the disk
	need(t, "acme")
	const updates = 2000
	for kind := range primaries {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var replies [2][]string
			var zones [2]string
			for i, port := range []int{startPrimary(t, kind, freePorts(t, 1)[0]), startBeforePrimary(t, kind)} {
				cmd := exec.CommandContext(t.Context(), "nsupdate", "-y", "hmac-sha256:tools:"+updateSecret)
				cmd.Stdin = strings.NewReader(fmt.Sprintf("server 127.0.0.1 %d\n", port) + generatedUpdates(updates))
				out, _ := cmd.CombinedOutput() // it fails if any update is refused
				if replies[i] = regexp.MustCompile(`status: \w+`).FindAllString(string(out), -1); len(replies[i]) != updates || strings.Contains(string(out), "TSIG error") {
					t.Fatalf("%d replies:\n%s", len(replies[i]), tail(out, 2000))
				}
				zones[i] = sorted(transferWith(t, port, "tools."))
			}
			counts := map[string]int{}
			for i, direct := range replies[0] {
				if counts[direct]++; direct != replies[1][i] {
					t.Fatalf("update %d: %s from the primary, %s from the director", i, direct, replies[1][i])
				}
			}
			if t.Log(counts); len(counts) < 6 || !slices.Contains(replies[0], "status: NOERROR") {
				t.Error("the updates are too alike")
			}
			if zones[0] != zones[1] {
				t.Errorf("the primary has\n%s\nthe director has\n%s", zones[0], zones[1])
			}
		})
	}
}
