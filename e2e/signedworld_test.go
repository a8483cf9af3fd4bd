package e2e

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/testhelp"
)

const signedZone = "geo.example.com."

var signedDirectors = []netip.Addr{ourServer, netip.MustParseAddr("45.0.2.1")}

// A signedInternet has a signed root, and two directors that sign geo.example.com. The operator's files are in dir, and each director has a copy. Three regions have an agent each.
type signedInternet struct {
	*internet
	bin       string
	ttl       int // of all records, also in the root
	root      *os.Process
	serial    int // of the root
	stops     [2]func()
	endpoints map[string]net.Listener
}

const signedConfig = `dns: {rate_limit: {responses_per_second: 0}, keys: [{name: acme, secret_file: acme.key}]}
mesh: {join: [127.0.0.1:7000, 127.0.0.1:7001]}
regions:
  - {name: us-east, location: [38.95, -77.45], capacity: 300}
  - {name: eu-west, location: [53.35, -6.26], capacity: 200}
  - {name: ap-south, location: [19.08, 72.88], capacity: 100}
zones:
  - name: geo.example.com
    file: geo.zone
    dnssec: {keys: keys}
    transfer: {allow: [0.0.0.0/0]}
    challenges: {keys: [acme]}
    announced: [{under: k8s, addresses: [192.0.2.0/24], ttl: TTL, min_ttl: 1}]
    services:
      - name: www
        ttl: TTL
        check: &check {type: tcp, port: 80, interval: 200ms, timeout: 2s, hold_down: 200ms}
        regions: &regions
          - {region: us-east, addresses: [192.0.2.101]}
          - {region: eu-west, addresses: [192.0.2.102]}
          - {region: ap-south, addresses: [192.0.2.103]}
      - {name: "*.apps", ttl: TTL, check: *check, regions: *regions}
      - name: pair
        ttl: TTL
        check: *check
        steer: weighted
        answers: 2
        regions:
          - {region: us-east, addresses: [192.0.2.101, 192.0.2.104]}
          - {region: eu-west, addresses: [192.0.2.102]}
          - {region: ap-south, addresses: [192.0.2.103]}
`

func newSignedInternet(t *testing.T, ttl int) *signedInternet {
	t.Helper()
	bin, err := clocked()
	if err != nil {
		t.Fatal(err)
	}
	n := &signedInternet{internet: &internet{newNamespace(t), t, t.TempDir()}, bin: bin, ttl: ttl, endpoints: map[string]net.Listener{}}
	n.write(n.dir, "nearcast.yaml", strings.ReplaceAll(signedConfig, "TTL", fmt.Sprint(ttl)))
	n.write(n.dir, "acme.key", updateSecret)
	n.write(n.dir, "geo.zone", fmt.Sprintf(`$TTL %d
@ SOA ns1 hostmaster 2026010101 14400 3600 604800 %[1]d
@ NS ns1
@ NS ns2
@ MX 10 mail
@ A 44.0.3.1
ns1 A 44.0.2.1
ns2 A 45.0.2.1
mail A 44.0.3.1
info TXT "a static name"
alias CNAME www
*.wild A 192.0.2.8
*foo A 192.0.2.9
a.b.deep A 192.0.2.7
www HTTPS 1 . alpn=h2 ipv4hint=0.0.0.0
`, ttl))
	ds := dsIn(runIn(t, n.dir, bin, "keygen", "dnssec", signedZone, "--out", "keys"))
	key := strings.TrimSpace(runIn(t, n.dir, "dnssec-keygen", "-q", "-a", "13", "-f", "KSK", "."))
	n.write(n.dir, "anchor", runIn(t, n.dir, "grep", "-v", "^;", key+".key"))
	n.setDS(ds)
	n.root = n.startRoot()
	for _, last := range "1234" {
		n.setEndpoint("192.0.2.10"+string(last), true)
	}
	t.Cleanup(func() {
		for _, ln := range n.endpoints {
			ln.Close()
		}
	})
	for d := range signedDirectors {
		runIn(t, n.dir, "mkdir", directorName(d))
		runIn(t, n.dir, "cp", "nearcast.yaml", "geo.zone", "acme.key", directorName(d))
		n.copyKeys(d)
		n.startDirector(d)
	}
	for i, region := range []string{"us-east", "eu-west", "ap-south"} {
		n.announce(i, "shop", "*.preview")
		cmd := n.Command(bin, "agent", "-c", filepath.Join(n.dir, "nearcast.yaml"), "--announce", filepath.Join(n.dir, fmt.Sprint("names-", i)), "--region", region, "--mesh", fmt.Sprint("127.0.0.1:", 7010+i))
		startCommand(t, region, cmd, nil, nil)
	}
	n.waitRegions(3)
	for _, d := range signedDirectors {
		n.until("all lists have arrived", func() bool {
			out, _ := n.run("explain", "shop.k8s."+signedZone, "--client", someClient.String(), "--server", d.String()+":8053")
			return strings.Contains(out, "us-east") && strings.Contains(out, "eu-west") && strings.Contains(out, "ap-south")
		})
	}
	return n
}

// announce makes a region announce names below k8s.
func (n *signedInternet) announce(region int, names ...string) {
	text := ""
	for _, name := range names {
		text += fmt.Sprintf("- {name: '%s.k8s.geo.example.com', addresses: [192.0.2.10%d]}\n", name, region+1)
	}
	n.write(n.dir, fmt.Sprint("names-", region), text)
}

// waitServed waits until both directors have a name below k8s.
func (n *signedInternet) waitServed(name string) {
	n.t.Helper()
	for _, d := range signedDirectors {
		n.until(name+" is served", func() bool {
			return address(n.Ask(someClient, d, new(dns.Msg).SetQuestion(name+".k8s."+signedZone, dns.TypeA))) != ""
		})
	}
}

// dsIn returns the line with a DS record.
func dsIn(text string) string { return regexp.MustCompile(`(?m)^.*\tDS\t.*\n`).FindString(text) }

// setDS signs the root with these DS records of the zone. If the root runs, setDS waits until it has them.
func (n *signedInternet) setDS(records string) {
	n.t.Helper()
	n.serial++
	text := strings.NewReplacer(" 1 3600 600 604800 300", fmt.Sprintf(" %d 3600 600 604800 %d", n.serial, n.ttl), "com. 3600 ", fmt.Sprint("com. ", n.ttl, " "), "com.\t3600\t", fmt.Sprint("com. ", n.ttl, " "))
	n.write(n.dir, "root.unsigned", text.Replace(rootZone+records))
	runIn(n.t, n.dir, "dnssec-signzone", "-S", "-z", "-o", ".", "-f", "root.zone", "root.unsigned")
	if n.root == nil {
		return
	}
	if err := n.root.Signal(syscall.SIGHUP); err != nil {
		n.t.Fatal(err)
	}
	n.until("the root has the new version", func() bool {
		return strings.Contains(lastData(n.Ask(someClient, rootServer, new(dns.Msg).SetQuestion(".", dns.TypeSOA))), fmt.Sprintf("host.root. %d ", n.serial))
	})
}

func (n *signedInternet) until(what string, holds func() bool) {
	n.t.Helper()
	if !testhelp.Within(deadline, holds) {
		n.t.Fatalf("not so within %v: %s", deadline, what)
	}
}

func (n *signedInternet) folder(d int) string { return filepath.Join(n.dir, directorName(d)) }

func (n *signedInternet) copyKeys(d int) { runIn(n.t, n.dir, "cp", "-r", "keys", n.folder(d)) }

func (n *signedInternet) startDirector(d int) {
	at := signedDirectors[d].String()
	cmd := n.Command(n.bin, "serve", "-c", filepath.Join(n.folder(d), "nearcast.yaml"), "--name", directorName(d), "--dns", at+":53", "--admin", at+":8053", "--mesh", fmt.Sprint("127.0.0.1:", 7000+d))
	cmd.Env = append(os.Environ(), "NEARCAST_CLOCK="+filepath.Join(n.folder(d), "clock"))
	n.stops[d] = startCommand(n.t, directorName(d), cmd, []string{signedZone}, n.asker(signedDirectors[d]))
}

// setEndpoint makes an endpoint accept connections, or refuse them.
func (n *signedInternet) setEndpoint(addr string, works bool) {
	if !works {
		n.endpoints[addr].Close()
		return
	}
	ln, err := n.Listen("tcp4", addr+":80")
	if err != nil {
		n.t.Fatal(err)
	}
	n.endpoints[addr] = ln
	go func() { // until ln is closed
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			conn.Close()
		}
	}()
}

// run runs the program on the operator's machine.
func (n *signedInternet) run(args ...string) (string, error) {
	cmd := n.Command(n.bin, args...)
	cmd.Dir = n.dir
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// waitStatus waits until the status of both directors has a text so many times.
func (n *signedInternet) waitStatus(text string, times int) {
	n.t.Helper()
	for _, d := range signedDirectors {
		n.until(fmt.Sprintf("%v says %d times %q", d, times, text), func() bool {
			out, _ := n.run("status", "--server", d.String()+":8053")
			return strings.Count(out, text) == times
		})
	}
}

func (n *signedInternet) waitRegions(working int) {
	n.t.Helper()
	for _, d := range signedDirectors {
		n.until(fmt.Sprintf("%v has %d regions that work", d, working), func() bool {
			out, _ := n.run("status", "--server", d.String()+":8053")
			_, www, _ := strings.Cut(out, "service www.")
			www, _, _ = strings.Cut(www, "\n\n")
			return strings.Count(www, " up (") == working
		})
	}
}

// signatures returns how many signatures a director has made.
func (n *signedInternet) signatures(d int) int {
	text, err := n.get(signedDirectors[d].String()+":8053", "/metrics")
	if err != nil {
		n.t.Fatal(err)
	}
	return int(metricIn(n.t, text, "nearcast_signatures_total"))
}

// transfer returns the zone of a director.
func (n *signedInternet) transfer(d int) string {
	conn, err := n.Dial("tcp4", signedDirectors[d].String()+":53")
	if err != nil {
		n.t.Fatal(err)
	}
	return transferOver(n.t, &dns.Conn{Conn: conn}, signedZone)
}

// sameZone waits until both directors have the same zone, and lets other programs check it.
func (n *signedInternet) sameZone() {
	n.t.Helper()
	n.until("both directors have the same zone", func() bool { return n.transfer(0) == n.transfer(1) })
	verifyZone(n.t, signedZone, n.transfer(0))
}

// A validating is a resolver that runs, and validates.
type validating struct {
	resolver
	addr netip.Addr
}

// startValidators starts all resolvers, each at its own address. They use cached proofs for other names (RFC 8198), and keep nothing longer than its TTL.
func (n *signedInternet) startValidators() (all []validating) {
	anchor := runIn(n.t, n.dir, "cat", "anchor")
	key := strings.Join(strings.Fields(anchor)[slices.Index(strings.Fields(anchor), "13")+1:], "")
	for i, r := range resolvers() {
		addr, folder := netip.AddrFrom4([4]byte{44, 0, 4, byte(1 + i)}), n.t.TempDir()
		n.IP(n.t, "addr replace "+addr.String()+"/32 dev lo")
		n.write(folder, "root.hints", rootHints)
		n.write(folder, "anchor", anchor)
		n.write(folder, "anchor.lua", "readTrustAnchorsFromFile('FOLDER/anchor', 0)\n")
		n.write(folder, r.file, strings.NewReplacer(
			"44.0.4.1", addr.String(),
			`"subnetcache iterator"`, "\"subnetcache validator iterator\"\n  trust-anchor-file: FOLDER/anchor\n  aggressive-nsec: yes",
			"dnssec=off", "dnssec=validate\nlua-config-file=FOLDER/anchor.lua\naggressive-nsec-cache-size=100000\ndisable-packetcache=yes",
			"dnssec-validation no;", "dnssec-validation yes;\n  synth-from-dnssec yes;",
			"controls { };", fmt.Sprintf("controls { };\ntrust-anchors { . static-key 257 3 13 %q; };", key),
			"trust_anchors.remove('.')", "trust_anchors.remove('.')\ntrust_anchors.add_file('FOLDER/anchor', true)",
			"10 * MB", "10 * MB\ncache.min_ttl(0)",
		).Replace(r.config))
		var args []string
		for _, a := range r.args {
			args = append(args, strings.ReplaceAll(a, "FOLDER", folder))
		}
		startCommand(n.t, r.name, n.Command(r.name, args...), []string{signedZone}, n.asker(addr))
		all = append(all, validating{r, addr})
	}
	return all
}

// resolve asks a resolver. It returns the rcode, "secure" or "insecure", and the data of the answer's last record that is no signature.
func (n *signedInternet) resolve(v validating, from netip.Addr, name string, qtype uint16) string {
	m, err := n.Ask(from, v.addr, new(dns.Msg).SetQuestion(name+"."+signedZone, qtype).SetEdns0(1232, true))
	if err != nil {
		return err.Error()
	}
	m.Answer = slices.DeleteFunc(m.Answer, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeRRSIG })
	rcode, data, _ := strings.Cut(lastData(m, nil), " ")
	return strings.TrimSpace(rcode + map[bool]string{true: " secure ", false: " insecure "}[m.AuthenticatedData] + data)
}
