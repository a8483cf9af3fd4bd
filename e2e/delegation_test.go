package e2e

import (
	"cmp"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// The zone of docs/START.md, and its delegation.
const (
	childSOA  = "$TTL 3600\n@ SOA ns1 hostmaster 1 3600 600 604800 30\n"
	childZone = childSOA + "@ NS ns1\n@ NS ns2\nns1 A 192.0.2.1\nns2 A 192.0.2.2\n"
	bothNS    = "geo NS ns1.geo\ngeo NS ns2.geo\n"
	firstGlue = "ns1.geo A 192.0.2.1\n"
	delegated = bothNS + firstGlue + "ns2.geo A 192.0.2.2\n"
	parentTop = "$TTL 3600\n@ SOA a hostmaster 1 3600 600 604800 30\n@ NS a\n@ NS b\na A 198.51.100.1\nb A 198.51.100.2\n"
	geoOnly   = "[{name: geo.example.com, file: geo.zone}]"
)

// A delegationCase is a small Internet. NSD is the root, and Unbound is the resolver. BIND (a) and NSD (b) serve example.com. Two directors serve
// geo.example.com. Empty fields mean that all is right.
type delegationCase struct {
	name             string
	parent, parentB  string // the delegation; parentB is at NSD, if it differs
	child, child2    string // the zone file; child2 is at the second director, if it differs
	zones, zones2    string // the key "zones"; the same
	onParent         string // "a" or "ab": these servers of the parent also serve the child zone
	ipv6             bool   // 2001:db8::/32 has a route, and the first director also listens on 2001:db8::1
	drop             string // a rule of nftables for packets that get lost
	args             []string
	good             bool     // the exit status is 0
	verdict          string   // the start of the first line, after the zone's name
	findings, prints []string // patterns: one for each finding, in their order; and for other output
}

var delegationCases = []delegationCase{
	{name: "good", good: true, verdict: "the delegation is good"},
	{name: "not delegated", parent: ";", verdict: "not delegated yet, the directors are ready"},
	{name: "not delegated, and a director is down", parent: ";", child: strings.Replace(childZone, "2.2", "2.9", 1), verdict: "not delegated yet, 1 fault",
		findings: []string{`fault: ns2.geo.example.com \(192.0.2.9\) does not answer over UDP \(port closed\) or TCP \(port closed\). Check that the address`}},
	{name: "an alias in its place", parent: "geo CNAME a\n", verdict: "not delegated yet", findings: []string{`warning: .* with a CNAME. Remove it`}},
	{name: "missing glue", parent: bothNS + firstGlue, verdict: "1 fault",
		findings: []string{`fault: The parent zone lacks the glue 192.0.2.2 for ns2.geo.example.com, .* Add it to the parent zone`}},
	{name: "wrong address", parent: bothNS + firstGlue + "ns2.geo A 192.0.2.22\n", verdict: "1 fault",
		findings: []string{`fault: The parent zone has the wrong address 192.0.2.22 for ns2.geo.example.com: the zone file has 192.0.2.2. Correct the glue`},
		prints:   []string{`only in parent +ns2.geo.example.com +192.0.2.22 +port closed`}},
	{name: "lame server", zones2: "[{name: other.example.com, file: geo.zone}]", verdict: "1 fault",
		findings: []string{`fault: ns2.geo.example.com \(192.0.2.2\) is lame: .*REFUSED.* its configuration has the zone`}},
	{name: "TCP blocked", drop: "ip daddr 192.0.2.2 tcp dport 53", verdict: "1 fault",
		findings: []string{`fault: ns2.geo.example.com \(192.0.2.2\) does not answer over TCP \(timeout\), .* Open port 53`}},
	{name: "UDP blocked", drop: "ip daddr 192.0.2.1 udp dport 53", verdict: "1 fault",
		findings: []string{`fault: ns1.geo.example.com \(192.0.2.1\) does not answer over UDP \(timeout\), .* Open port 53`}},
	{name: "forgotten DS", parent: delegated + "geo DS 4711 13 2 " + strings.Repeat("ab", 32) + "\n", verdict: "1 fault",
		findings: []string{`fault: The parent zone has a DS record \(key tag 4711\), .* Remove the DS record,`}},
	{name: "other NS", parent: "geo NS ns1.geo\ngeo NS old.example.net.\n" + firstGlue, verdict: "2 faults",
		findings: []string{`fault: .* has an NS record for old.example.net, .* Remove it`, `fault: .* has no NS record for ns2.geo.example.com, .* Add it`}},
	{name: "old serial", child: strings.Replace(childZone, " 1 ", " 2 ", 1), child2: childZone, verdict: "1 fault",
		findings: []string{`fault: ns2.* has serial 1, but the zone file has 2. Copy the current zone file`}},
	{name: "other NS at a director", child2: childZone + "@ NS old.example.net.\n", verdict: "1 fault",
		findings: []string{`fault: ns2.* has the name servers .*old.example.net, .* Raise the serial`}},
	{name: "parents disagree", parentB: ";", verdict: "2 faults",
		findings: []string{`fault: .* disagree: a.example.com \(198.51.100.1\) against b.example.com`, `fault: The parent zone at b.example.com .* has no delegation`}},
	{name: "a parent is down", drop: "ip daddr 198.51.100.2 th dport 53 ip saddr != 44.0.4.1", good: true, verdict: "the delegation is good",
		findings: []string{`warning: The parent's server b.example.com .* does not answer over UDP \(timeout\) or TCP`}},
	{name: "names outside", child: childSOA + "@ NS one.example.net.\n@ NS two\n@ NS two.example.com.\ntwo A 192.0.2.2\n", good: true, verdict: "the delegation is good",
		parent: "geo NS one.example.net.\ngeo NS two\ngeo NS two.geo\ntwo A 192.0.2.2\ntwo.geo A 192.0.2.2\n",
		prints: []string{`director +one.example.net +192.0.2.1 +answers`, `NS +two.geo.example.com.\ntwo.geo.example.com. .* 192.0.2.2\n$`}},
	{name: "bad names outside", child: childSOA + "@ NS one.example.net.\n@ NS alias.example.net.\n@ NS typo.example.net.\n", verdict: "2 faults",
		parent:   "geo NS one.example.net.\ngeo NS alias.example.net.\ngeo NS typo.example.net.\n",
		findings: []string{`fault: The name server alias.example.net is an alias`, `fault: Resolvers find no address for the name server typo.example.net`}},
	{name: "IPv6", ipv6: true, child: childZone + "ns1 AAAA 2001:db8::1\nns2 AAAA 2001:db8::2\n", parent: delegated + "ns2.geo AAAA 2001:db8::2\n", verdict: "2 faults",
		findings: []string{`fault: .* lacks the glue 2001:db8::1 for ns1`, `fault: ns2.geo.example.com \(2001:db8::2\) does not answer .* port 53.$`},
		prints:   []string{`2001:db8::1 +answers +answers +serial 1`, `IN +AAAA +2001:db8::1`}},
	{name: "no IPv6 here", child: childZone + "ns1 AAAA 2001:db8::1\n", parent: delegated + "ns1.geo AAAA 2001:db8::1\n", good: true,
		verdict: "no fault found, but not everything was tested", findings: []string{`not tested: This machine has no IPv6 route`}},
	{name: "broken IPv6 here", ipv6: true, drop: "meta nfproto ipv6", child: childZone + "ns1 AAAA 2001:db8::1\n", good: true,
		parent: delegated + "ns1.geo AAAA 2001:db8::1\na AAAA 2001:db8::a\n", verdict: "no fault found, but not everything was tested",
		findings: []string{`not tested: No server answers this machine over IPv6 and UDP`, `not tested: .* IPv6 and TCP`}},
	{name: "only the resolver answers here", drop: "th dport 53 ip daddr != 44.0.4.1 ip saddr != 44.0.4.1", verdict: "could not be checked",
		findings: []string{`not tested: .* IPv4 and UDP`, `not tested: .* IPv4 and TCP`}},
	{name: "no resolver", args: []string{"--resolver", "44.0.4.9"}, child: childZone + "@ NS one.example.net.\n", verdict: "could not be checked",
		findings: []string{`not tested: The parent zone was not found .*44.0.4.9:53.* --resolver`, `not tested: Addresses of .* one.example.net`},
		prints:   []string{`192.0.2.2 +answers +answers`, `IN +NS`}},
	{name: "one parent has both zones", onParent: "a", parent: bothNS + firstGlue, verdict: "1 fault",
		findings: []string{`fault: .* lacks the glue`, `not tested: .* glue at a.example.com \(198.51.100.1\) cannot be seen`}},
	{name: "all parents have both zones", onParent: "ab", parent: delegated + "geo DS 4711 13 2 " + strings.Repeat("ab", 32) + "\n", verdict: "1 fault",
		findings: []string{`fault: .* DS record`, `not tested: .* glue at a.example.com .*, b.example.com .* cannot be seen`}},
	{name: "directors have both zones", child: childZone + "sub NS ns1\n", verdict: "the delegation is good",
		zones:    "[{name: geo.example.com, file: geo.zone}, {name: sub.geo.example.com, file: sub.zone}, {name: new.geo.example.com, file: sub.zone}]",
		findings: []string{`fault: The parent zone has no NS record for ns2.geo.example.com`},
		prints:   []string{`\nsub.geo.example.com: 1 fault`, `\nnew.geo.example.com: not delegated yet, the directors are ready`}},
	{name: "primary", onParent: "a", zones: "[{name: geo.example.com, file: copies/geo.zone, primaries: [{address: 198.51.100.1}]}]", zones2: geoOnly,
		child: strings.Replace(childZone, " 1 ", " 2 ", 1), child2: childZone, verdict: "1 fault",
		findings: []string{`fault: ns2.* has serial 1, but the primary 198.51.100.1 has 2. .*nearcast status`, `not tested: .* cannot be seen`}},
	{name: "primary out of reach", onParent: "a", zones: "[{name: geo.example.com, file: copies/geo.zone, primaries: [{address: 198.51.100.1}]}]",
		drop: "ip daddr 198.51.100.1 udp dport 53 ip saddr != 44.0.4.1", good: true, verdict: "no fault found", prints: []string{`IN +A +192.0.2.2`},
		findings: []string{`warning: .* over UDP`, `not tested: No primary answers`, `not tested: .* cannot be seen`}},
}

// "check --delegation" names each fault with its remedy, and nothing else.
func TestDelegation(t *testing.T) {
	testhelp.Long(t)
	need(t, "root")
	need(t, "resolvers")
	need(t, "nft")
	for i, c := range delegationCases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			out, good := c.run(t, fmt.Sprintf("nearcast-%d-delegation-%d", os.Getpid(), i))
			defer func() {
				if t.Failed() {
					t.Log("\n" + out)
				}
			}()
			if good != c.good || !strings.HasPrefix(out, "geo.example.com: "+c.verdict) {
				t.Errorf("success is %v; want %v and %q", good, c.good, c.verdict)
			}
			findings := regexp.MustCompile(`(?m)^(fault|warning|not tested): .*`).FindAllString(out, -1)
			if !slices.EqualFunc(c.findings, findings, func(pattern, line string) bool { return regexp.MustCompile(pattern).MatchString(line) }) {
				t.Errorf("want the findings %q", c.findings)
			}
			for _, pattern := range c.prints {
				if !regexp.MustCompile(pattern).MatchString(out) {
					t.Errorf("want %q", pattern)
				}
			}
			if c.name == "not delegated" {
				if page, err := os.ReadFile("../docs/START.md"); err != nil || !strings.Contains(string(page), "$ nearcast check --delegation\n"+out+"```") {
					t.Errorf("docs/START.md shows other output (%v)", err)
				}
			}
		})
	}
}

// run builds the Internet, and runs the check in it. The check has a folder of its own, like the machine of an operator.
func (c delegationCase) run(t *testing.T, name string) (out string, good bool) {
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	n := &internet{namespace: &namespace{lab.AddNamespace(t, name)}, t: t}
	n.IP(t, "route add local 0.0.0.0/0 dev lo", "addr add 44.0.4.1/32 dev lo", "addr add 198.51.100.1/32 dev lo")
	first := `"192.0.2.1:53"`
	if c.ipv6 {
		n.IP(t, "route add local 2001:db8::/32 dev lo", "addr add 2001:db8::1/128 dev lo nodad")
		first += `, "[2001:db8::1]:53"`
	}
	child, zones := cmp.Or(c.child, childZone), cmp.Or(c.zones, geoOnly)
	c.startParents(n, child)

	folder := func(listen, zones, child string) string {
		dir := t.TempDir()
		n.write(dir, "geo.zone", child)
		n.write(dir, "sub.zone", childSOA+"@ NS ns1.geo.example.com.\n@ NS ns2.geo.example.com.\n")
		n.write(dir, "nearcast.yaml", listen+"\nzones: "+zones+"\n")
		return filepath.Join(dir, "nearcast.yaml")
	}
	director := func(addr, listen, zones, child string) {
		path := folder(fmt.Sprintf("listen: {dns: [%s], admin: '%s:8053'}", listen, addr), zones, child)
		zone := regexp.MustCompile(`name: ([^,]+)`).FindStringSubmatch(zones)[1] + "."
		startCommand(t, "nearcast", n.Command(bin, "serve", "-c", path), []string{zone}, n.asker(netip.MustParseAddr(addr)))
	}
	director("192.0.2.1", first, zones, child)
	director("192.0.2.2", `"192.0.2.2:53"`, cmp.Or(c.zones2, zones), cmp.Or(c.child2, child))

	if c.drop != "" {
		rules := "add table inet t; add chain inet t in { type filter hook input priority 0; }; add rule inet t in " + c.drop + " drop"
		if out, err := n.Command("nft", rules).CombinedOutput(); err != nil {
			t.Fatalf("nft: %v\n%s", err, out)
		}
	}
	path := folder("", zones, child)
	n.write(filepath.Dir(path), "resolv.conf", "nameserver 44.0.4.1\n")
	const withResolver = `mount --bind resolv.conf /etc/resolv.conf && exec "$@"` // "ip netns exec" gives the command its own mounts
	check := n.Command("sh", append([]string{"-c", withResolver, "sh", bin, "check", "--delegation"}, c.args...)...)
	check.Dir = filepath.Dir(path)
	text, err := check.CombinedOutput()
	return string(text), err == nil
}

// startParents starts the root, both servers of example.com, and the resolver.
func (c delegationCase) startParents(n *internet, child string) {
	t := n.t
	nsd := func(addr string, zones map[string]string) {
		dir := t.TempDir()
		config := "server:\n ip-address: " + addr + `
 username: ""
 zonesdir: FOLDER
 pidfile: ""
 database: ""
 xfrdfile: "FOLDER/xfrd.state"
 xfrdir: FOLDER
 zonelistfile: "FOLDER/zone.list"
remote-control:
 control-enable: no
`
		var names []string
		for name, text := range zones {
			n.write(dir, name+"zone", text)
			config, names = config+fmt.Sprintf("zone:\n name: %q\n zonefile: %q\n", name, name+"zone"), append(names, name)
		}
		n.write(dir, "nsd.conf", config)
		startCommand(t, "nsd", n.Command("nsd", "-d", "-c", filepath.Join(dir, "nsd.conf")), names, n.asker(netip.MustParseAddr(addr)))
	}
	nsd(rootServer.String(), map[string]string{".": "$TTL 3600\n. SOA a.root. host.root. 1 3600 600 604800 300\n" + rootHints + `example.com. NS a.example.com.
example.com. NS b.example.com.
a.example.com. A 198.51.100.1
b.example.com. A 198.51.100.2
one.example.net. A 192.0.2.1
alias.example.net. CNAME one.example.net.
`})

	parent := cmp.Or(c.parent, delegated)
	atB := map[string]string{"example.com.": parentTop + cmp.Or(c.parentB, parent) + "\n"}
	if strings.Contains(c.onParent, "b") {
		atB["geo.example.com."] = child
	}
	nsd("198.51.100.2", atB)

	dir, names := t.TempDir(), []string{"example.com."}
	config := `options { directory "FOLDER"; listen-on { 198.51.100.1; }; listen-on-v6 { none; }; recursion no; pid-file none; session-keyfile none;
  notify no; allow-transfer { any; }; dnssec-validation no; check-integrity no; };
controls { };
zone "example.com" { type primary; file "parent.zone"; };
`
	if strings.Contains(c.onParent, "a") {
		config, names = config+`zone "geo.example.com" { type primary; file "geo.zone"; };`, append(names, "geo.example.com.")
	}
	n.write(dir, "parent.zone", parentTop+parent+"\n")
	n.write(dir, "geo.zone", child)
	n.write(dir, "named.conf", config)
	startCommand(t, "named", n.Command("named", "-g", "-n", "1", "-c", filepath.Join(dir, "named.conf")), names, n.asker(netip.MustParseAddr("198.51.100.1")))

	n.write(dir, "root.hints", rootHints)
	n.write(dir, "unbound.conf", `server:
 interface: 44.0.4.1
 outgoing-interface: 44.0.4.1
 access-control: 0.0.0.0/0 allow
 do-ip6: no
 username: ""
 chroot: ""
 pidfile: ""
 use-syslog: no
 module-config: iterator
 root-hints: FOLDER/root.hints
`)
	startCommand(t, "unbound", n.Command("unbound", "-d", "-c", filepath.Join(dir, "unbound.conf")), []string{"example.com."}, n.asker(resolverAt))
}
