package felt

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// A resolver has the default settings of its program, except that it does not validate and knows the root of this world.
type resolver struct {
	name    string
	place   place
	machine int
	command string
	file    string
	config  string
}

const (
	unboundConfig = `server:
  interface: 0.0.0.0
  access-control: 0.0.0.0/0 allow
  username: ""
  chroot: ""
  directory: ""
  pidfile: ""
  use-syslog: no
  root-hints: ../root.hints
`
	recursorConfig = `local-address=0.0.0.0
query-local-address=0.0.0.0,::
allow-from=0.0.0.0/0
hint-file=../root.hints
socket-dir=.
dnssec=off
dont-query=
security-poll-suffix=
`
	bindConfig = `options { allow-recursion { any; }; dnssec-validation no; pid-file none; session-keyfile none; };
controls { };
zone "." { type hint; file "../root.hints"; };
`
)

// The resolvers with client subnets are in Amsterdam. So their users get Frankfurt only if the subnet works. BIND cannot send client subnets.
var resolvers = []resolver{
	{"Unbound", vienna, 10, "unbound -d -c config", "config", unboundConfig + "  module-config: iterator\n"},
	{"Unbound, ECS", amsterdam, 11, "unbound -d -c config", "config", unboundConfig + "  module-config: \"subnetcache iterator\"\n  client-subnet-zone: example.com\n"},
	{"BIND", vienna, 12, "named -g -c config", "config", bindConfig},
	{"PowerDNS Recursor", vienna, 13, "pdns_recursor --config-dir=.", "recursor.conf", recursorConfig},
	{"PowerDNS Recursor, ECS", amsterdam, 14, "pdns_recursor --config-dir=.", "recursor.conf", recursorConfig + "ecs-add-for=0.0.0.0/0\nedns-subnet-allow-list=example.com\n"},
}

func (r resolver) addr() string { return r.place.v4(r.machine) }

func (w *world) startResolver(r resolver) {
	w.t.Helper()
	name, args := fmt.Sprint("resolver-", r.machine), strings.Fields(r.command)
	w.write("root.hints", ". 3600000 NS root.\nroot. 3600000 A "+amsterdam.v4(rootAt)+"\n")
	w.write(name+"/"+r.file, r.config)
	w.start(name, w.add(name, r.place, r.machine).Command(args[0], args[1:]...))
	w.until(func() error {
		_, err := w.ask(r.addr(), "root.", dns.TypeA)
		return err
	})
}

var errNoAddress = errors.New("no address")

// ask sends a query from the users' machine, and returns the addresses in the reply.
func (w *world) ask(server, name string, qtype uint16) (addrs []string, err error) {
	conn, err := w.home.Dial("udp", net.JoinHostPort(server, "53"))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	r, _, err := new(dns.Client).ExchangeWithConn(new(dns.Msg).SetQuestion(name, qtype), &dns.Conn{Conn: conn})
	if err != nil {
		return nil, fmt.Errorf("%s at %s: %w", name, server, err)
	}
	for _, rr := range r.Answer {
		addrs = append(addrs, dns.Field(rr, 1))
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("%s at %s: %w, %s", name, server, errNoAddress, dns.RcodeToString[r.Rcode])
	}
	return addrs, nil
}

// routerWait is how long the router waits for a resolver. Clients ask again earlier.
const routerWait = 10 * time.Second

// startRouter starts what a home router without a cache does: it passes each query on to the resolver of its user. So one client program can stand for users of all resolvers.
func (w *world) startRouter(using []resolver) {
	w.t.Helper()
	var conn *net.UDPConn
	var err error
	w.home.Do(func() {
		conn, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.MustParseAddrPort("127.0.0.1:53")))
	})
	if err != nil {
		w.t.Fatal(err)
	}
	var running sync.WaitGroup
	w.t.Cleanup(func() { conn.Close(); running.Wait() })
	running.Go(func() {
		for {
			query := make([]byte, dns.DefaultMsgSize)
			n, from, err := conn.ReadFromUDPAddrPort(query)
			if err != nil {
				return
			}
			running.Go(func() {
				if reply, err := w.forward(query[:n], using); err == nil {
					_, _ = conn.WriteToUDPAddrPort(reply, from) // fails after the end of the test
				}
			})
		}
	})
}

// forward returns the reply of the user's resolver. It overwrites the query.
func (w *world) forward(query []byte, using []resolver) (reply []byte, err error) {
	var q dns.Msg
	if err := q.Unpack(query); err != nil || len(q.Question) != 1 {
		return nil, errors.New("bad query")
	}
	var user int
	if _, err := fmt.Sscanf(q.Question[0].Name, "user%d.", &user); err != nil { // a browser asks for its vendor
		return new(dns.Msg).SetRcode(&q, dns.RcodeNameError).Pack()
	}
	conn, err := w.home.Dial("udp", using[user%len(using)].addr()+":53")
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if _, err := conn.Write(query); err != nil {
		return nil, err
	}
	if err := conn.SetReadDeadline(time.Now().Add(routerWait)); err != nil {
		return nil, err
	}
	n, err := conn.Read(query[:cap(query)])
	return query[:n], err
}
