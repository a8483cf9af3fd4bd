package e2e

import (
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// The steered names for the resolvers. nearcast answers the first one. Answers for the second one always have a scope
// as long as the client subnet.
const wideName, narrowName = "www.geo.example.com.", "www.narrow.example.com."

// A resolver is a recursive DNS server with its configuration.
type resolver struct {
	name    string
	sendECS bool
	config  string // FOLDER stands for the resolver's own folder
	file    string
	args    []string
}

func resolvers() []resolver {
	return []resolver{
		{name: "unbound", sendECS: true, file: "unbound.conf", args: []string{"-d", "-c", "FOLDER/unbound.conf"}, config: `server:
  interface: 44.0.4.1
  outgoing-interface: 44.0.4.1
  access-control: 0.0.0.0/0 allow
  do-daemonize: no
  username: ""
  chroot: ""
  pidfile: ""
  use-syslog: no
  root-hints: FOLDER/root.hints
  module-config: "subnetcache iterator"
  send-client-subnet: 44.0.2.1
  send-client-subnet: 45.0.2.1
  send-client-subnet: 44.0.6.1
  client-subnet-always-forward: yes
  max-ecs-tree-size-ipv4: 100000
  do-not-query-localhost: no
remote-control:
  control-enable: no
`},
		{name: "pdns_recursor", sendECS: true, file: "recursor.conf", args: []string{"--config-dir=FOLDER"}, config: `local-address=44.0.4.1
query-local-address=44.0.4.1
allow-from=0.0.0.0/0
daemon=no
hint-file=FOLDER/root.hints
socket-dir=FOLDER
dnssec=off
dont-query=
security-poll-suffix=
ecs-add-for=0.0.0.0/0
edns-subnet-allow-list=geo.example.com,narrow.example.com
ecs-ipv4-bits=24
ecs-ipv4-cache-bits=24
max-cache-entries=1000000
loglevel=3
`},
		{name: "named", file: "named.conf", args: []string{"-g", "-c", "FOLDER/named.conf"}, config: `options {
  directory "FOLDER";
  listen-on { 44.0.4.1; };
  listen-on-v6 { none; };
  query-source address 44.0.4.1;
  allow-query { any; };
  recursion yes;
  allow-recursion { any; };
  dnssec-validation no;
  pid-file none;
  session-keyfile none;
  empty-zones-enable no;
};
controls { };
zone "." { type hint; file "FOLDER/root.hints"; };
`},
		{name: "kresd", file: "kresd.conf", args: []string{"-n", "-c", "FOLDER/kresd.conf", "FOLDER"}, config: `net.listen('44.0.4.1', 53)
net.outgoing_v4('44.0.4.1')
net.ipv6 = false
modules = {'hints'}
modules.unload('priming')
modules.unload('ta_update')
modules.unload('ta_signal_query')
modules.unload('ta_sentinel')
trust_anchors.remove('.')
cache.storage = 'lmdb://FOLDER'
cache.size = 10 * MB
hints.root({['a.root.'] = '44.0.1.1'})
`},
	}
}

// Real resolvers find the zone through the delegation from the root, and answer static and steered names. If they send
// client subnets, each client gets its own region, usually from the cache.
func TestResolvers(t *testing.T) {
	testhelp.Long(t)
	need(t, "root")
	need(t, "resolvers")
	n := newInternet(t)
	clients := drawClients(rand.New(rand.NewPCG(1, 2)), clientCount)
	own := map[string]map[netip.Addr]string{wideName: n.regions(clients, wideName), narrowName: n.regions(clients, narrowName)}
	regions := map[string]int{}
	for _, a := range own[wideName] {
		regions[a]++
	}
	if len(regions) != 3 {
		t.Fatalf("the clients' regions are %v, want all three", regions)
	}
	networks := map[netip.Prefix]bool{}
	for _, c := range clients {
		networks[network24(c)] = true
	}
	stopNarrowing := n.narrow(t)
	defer stopNarrowing()

	for _, r := range resolvers() {
		t.Run(r.name, func(t *testing.T) {
			folder := t.TempDir()
			n.write(folder, "root.hints", rootHints)
			n.write(folder, r.file, r.config)
			var args []string
			for _, a := range r.args {
				args = append(args, strings.ReplaceAll(a, "FOLDER", folder))
			}
			stop := startCommand(t, r.name, n.Command(r.name, args...), []string{"geo.example.com."}, n.asker(resolverAt))
			defer stop()
			for _, c := range []struct {
				name  string
				qtype uint16
				want  string
			}{
				{"info.geo.example.com.", dns.TypeTXT, `NOERROR "a static name"`},
				{"x.wild.geo.example.com.", dns.TypeA, "NOERROR 192.0.2.8"},
				{"gone.geo.example.com.", dns.TypeA, "NXDOMAIN"},
				{"info.geo.example.com.", dns.TypeAAAA, "NOERROR"},
				{"www.geo.example.com.", dns.TypeA, "NOERROR 192.0.2.10"},
				{"www.geo.example.com.", dns.TypeAAAA, "NOERROR"},
				{"alias.geo.example.com.", dns.TypeA, "NOERROR 192.0.2.10"},
			} {
				m, err := n.Ask(someClient, resolverAt, new(dns.Msg).SetQuestion(c.name, c.qtype))
				if got := lastData(m, err); !strings.HasPrefix(got, c.want) || c.want == "NOERROR" && got != c.want {
					t.Errorf("%s %v: %s, want %s", c.name, dns.Type(c.qtype), got, c.want)
				}
			}
			if !r.sendECS {
				return
			}
			hits := func(name string) float64 {
				before := n.queries(t)
				var wrong atomic.Int64
				n.each(clients, func(c netip.Addr) {
					m, err := n.Ask(c, resolverAt, new(dns.Msg).SetQuestion(name, dns.TypeA))
					if got, want := address(m, err), own[name][c]; got != want && wrong.Add(1) <= 10 {
						t.Errorf("%s, client %v: %s, its region has %s", name, c, lastData(m, err), want)
					}
				})
				asked := n.queries(t) - before
				hits := 1 - float64(asked)/float64(len(clients))
				t.Logf("%s: %d clients in %d networks of /24: %d wrong, %d queries to nearcast: %.1f %% from the cache",
					name, len(clients), len(networks), wrong.Load(), asked, 100*hits)
				return hits
			}
			wide, bySource := hits(wideName), hits(narrowName)
			if wide < 5*bySource {
				t.Errorf("hit rate %.1f %%, want at least 5 times that with scope = source, %.1f %%", 100*wide, 100*bySource)
			}
		})
	}
}

// drawClients returns random clients from all parts of the address space.
func drawClients(random *rand.Rand, n int) []netip.Addr {
	networks := make([]uint32, 10*n)
	for i := range networks {
		for {
			networks[i] = random.Uint32() &^ 0xFF
			first := networks[i] >> 24
			if first != 0 && first != 10 && first != 127 && first < 224 && networks[i]>>16 != 0xC0A8 && networks[i]>>20 != 0xAC1 && networks[i]>>16 != 0x2C00 {
				break
			}
		}
	}
	var clients []netip.Addr
	for range n {
		var b [4]byte
		binary.BigEndian.PutUint32(b[:], networks[random.IntN(len(networks))]|uint32(1+random.IntN(254)))
		clients = append(clients, netip.AddrFrom4(b))
	}
	return clients
}

func network24(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, 24).Masked() }

// each calls f for all clients, a few at the same time.
func (n *namespace) each(clients []netip.Addr, f func(netip.Addr)) {
	var wg sync.WaitGroup
	for i := range lab.Threads {
		wg.Go(func() {
			for j := i; j < len(clients); j += lab.Threads {
				f(clients[j])
			}
		})
	}
	wg.Wait()
}

// address returns the address in a reply.
func address(m *dns.Msg, err error) string {
	_, data, _ := strings.Cut(lastData(m, err), " ")
	return data
}

// lastData returns a reply's rcode and the data of its last record.
func lastData(m *dns.Msg, err error) string {
	if err != nil {
		return "error: " + err.Error()
	}
	text := dns.RcodeToString[m.Rcode]
	if len(m.Answer) > 0 {
		rr := m.Answer[len(m.Answer)-1]
		text += " " + strings.TrimPrefix(rr.String(), rr.Header().String())
	}
	return text
}
