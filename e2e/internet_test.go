package e2e

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// The addresses in the simulated Internet of these tests.
var (
	rootServer  = netip.MustParseAddr("44.0.1.1")
	ourServer   = netip.MustParseAddr("44.0.2.1")
	ourAdmin    = "44.0.2.1:8053"
	narrower    = netip.MustParseAddr("44.0.6.1")
	resolverAt  = netip.MustParseAddr("44.0.4.1")
	someClient  = netip.MustParseAddr("44.0.5.1")
	rootHints   = ". 3600000 NS a.root.\na.root. 3600000 A 44.0.1.1\n"
	clientCount = 10000
)

// An internet is a namespace with a root server and nearcast. nearcast serves geo.example.com on two addresses, with a
// delegation from the root.
type internet struct {
	*namespace
	t   *testing.T
	dir string
}

func newInternet(t *testing.T) *internet {
	t.Helper()
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	n := &internet{newNamespace(t), t, t.TempDir()}
	n.write(n.dir, "root.zone", rootZone)
	n.startRoot()
	n.write(n.dir, "geo.zone", `$TTL 3600
@ SOA ns1 hostmaster 2026010101 14400 3600 1209600 3600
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
`)
	n.write(n.dir, "narrow.zone", `$TTL 3600
@ SOA ns hostmaster 1 14400 3600 1209600 3600
@ NS ns
ns A 44.0.6.1
`)
	const services = `    services:
      - name: www
        ttl: 3600
        regions:
          - {region: us-east, addresses: [192.0.2.101]}
          - {region: eu-west, addresses: [192.0.2.102]}
          - {region: ap-south, addresses: [192.0.2.103]}
`
	n.write(n.dir, "nearcast.yaml", `listen: {dns: ["44.0.2.1:53", "45.0.2.1:53"], admin: "44.0.2.1:8053"}
dns: {rate_limit: {responses_per_second: 0}}
regions:
  - {name: us-east, location: [38.95, -77.45], capacity: 300}
  - {name: eu-west, location: [53.35, -6.26], capacity: 200}
  - {name: ap-south, location: [19.08, 72.88], capacity: 100}
zones:
  - name: geo.example.com
    file: geo.zone
`+services+`  - name: narrow.example.com
    file: narrow.zone
`+services)
	startCommand(t, "nearcast", n.Command(bin, "serve", "-c", filepath.Join(n.dir, "nearcast.yaml")), []string{"geo.example.com."}, n.asker(ourServer))
	return n
}

const rootZone = `. 86400 SOA a.root. host.root. 1 3600 600 604800 300
. 86400 NS a.root.
a.root. 86400 A 44.0.1.1
geo.example.com. 3600 NS ns1.geo.example.com.
geo.example.com. 3600 NS ns2.geo.example.com.
ns1.geo.example.com. 3600 A 44.0.2.1
ns2.geo.example.com. 3600 A 45.0.2.1
narrow.example.com. 3600 NS ns.narrow.example.com.
ns.narrow.example.com. 3600 A 44.0.6.1
1.2.0.44.in-addr.arpa. 3600 PTR ns1.geo.example.com.
1.2.0.45.in-addr.arpa. 3600 PTR ns2.geo.example.com.
`

// startRoot serves the file root.zone.
func (n *internet) startRoot() *os.Process {
	n.write(n.dir, "nsd.conf", `server:
  ip-address: 44.0.1.1
  server-count: 1
  username: ""
  zonesdir: FOLDER
  pidfile: ""
  database: ""
  xfrdfile: "FOLDER/xfrd.state"
  zonelistfile: "FOLDER/zone.list"
  rrl-ratelimit: 0
remote-control:
  control-enable: no
zone:
  name: "."
  zonefile: root.zone
`)
	cmd := n.Command("nsd", "-d", "-c", filepath.Join(n.dir, "nsd.conf"))
	startCommand(n.t, "nsd", cmd, []string{"."}, n.asker(rootServer))
	return cmd.Process
}

// write writes a file. It replaces FOLDER in the text by the folder's path.
func (n *internet) write(folder, name, text string) {
	n.t.Helper()
	if err := os.WriteFile(filepath.Join(folder, name), []byte(strings.ReplaceAll(text, "FOLDER", folder)), 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// asker returns a function that sends queries to a server from some client.
func (n *internet) asker(server netip.Addr) func(*dns.Msg) (*dns.Msg, error) {
	return func(q *dns.Msg) (*dns.Msg, error) { return n.Ask(someClient, server, q) }
}

// regions returns nearcast's own answer for a name, for each client's network.
func (n *internet) regions(clients []netip.Addr, name string) map[netip.Addr]string {
	var mu sync.Mutex
	own := map[netip.Addr]string{}
	n.each(clients, func(c netip.Addr) {
		q := new(dns.Msg).SetQuestion(name, dns.TypeA)
		q.SetEdns0(1232, false)
		q.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: 24, Address: net.IP(network24(c).Addr().AsSlice())}}
		r, err := n.Ask(someClient, ourServer, q)
		mu.Lock()
		defer mu.Unlock()
		own[c] = address(r, err)
	})
	return own
}

// narrow serves the zone narrow.example.com with nearcast's answers, but with a scope as long as the client subnet.
// Simple servers do this.
func (n *namespace) narrow(t *testing.T) (stop func()) {
	t.Helper()
	var in, out *net.UDPConn
	n.Do(func() {
		var err error
		if in, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(narrower, 53))); err != nil {
			t.Fatal(err)
		}
		if out, err = net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(ourServer, 53))); err != nil {
			t.Fatal(err)
		}
	})
	var running sync.WaitGroup
	running.Go(func() {
		b := make([]byte, dns.MaxMsgSize)
		for {
			size, asker, err := in.ReadFromUDPAddrPort(b)
			if err != nil {
				return // the socket was closed
			}
			if _, err := out.Write(b[:size]); err != nil {
				return
			}
			out.SetReadDeadline(time.Now().Add(deadline))
			if size, err = out.Read(b); err != nil {
				return
			}
			if reply, err := scopeIsSource(b[:size]); err != nil {
				t.Error(err)
			} else if _, err := in.WriteToUDPAddrPort(reply, asker); err != nil {
				t.Error(err)
			}
		}
	})
	return func() {
		in.Close()
		out.Close()
		running.Wait()
	}
}

// scopeIsSource sets the scope in a reply to the length of the client subnet.
func scopeIsSource(reply []byte) ([]byte, error) {
	var m dns.Msg
	if err := m.Unpack(reply); err != nil {
		return nil, err
	}
	if o := m.IsEdns0(); o != nil {
		for _, option := range o.Option {
			if e, ok := option.(*dns.EDNS0_SUBNET); ok {
				e.SourceScope = e.SourceNetmask
			}
		}
	}
	return m.Pack()
}

// queries returns the number of queries for the zone that nearcast has answered.
func (n *namespace) queries(t *testing.T) int {
	t.Helper()
	text, err := n.get(ourAdmin, "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	return int(metricIn(t, text, "nearcast_dns_queries_total"))
}

// get requests a page in the namespace.
func (n *namespace) get(host, path string) (string, error) {
	conn, err := n.Dial("tcp4", host)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(deadline)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.0\r\nHost: %s\r\n\r\n", path, host); err != nil {
		return "", err
	}
	var b strings.Builder
	_, err = io.Copy(&b, conn)
	return b.String(), err
}
