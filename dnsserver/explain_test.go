package dnsserver

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
)

// For every question, an explanation has the same reply as the client gets. Its table of regions matches the reply.
func TestExplanationIsTheReply(t *testing.T) {
	s := buildAll(t)
	names := []string{
		"@", "ns1", "info", "mail", "alias", "alias3", "aliasgone", "aliasnodata", "aliasout", "aliasother", "aliaschild", "aliaswww", "loop", "long1",
		"gone", "below.ns1", "b.deep", "x.wild", "*.wild", "x.walias", "near.wild", "a.b.moved", "z.moved", "moved", "www.home",
		"child", "x.child", "safe", "x.safe", "in", "ns.in", "www.example.org.", "www.example.com.", ".", "com.",
		"www", "dual", "four", "six", "half", "downhalf", "both", "one", "bound", "x.apps", "extra", "down", "web",
		"cdn", "cdns", "hop", "hops", "towww", "downhop", "downwww", "near", "here", "some6", "tosome6", "togone", "_explain.near",
	}
	clients := []string{
		"8.8.8.8/32", "203.0.113.7/32", "2a01::1/128", "10.1.2.3/32", "10.9.9.9/32", // these addresses send the query themselves
		"1.2.3.0/24", "203.0.113.0/24", "2a00:1::/48", "64:ff9b::cb00:7100/120", "10.1.2.0/24", "10.9.9.0/24", "fd00:2::/48", "0.0.0.0/0",
	}
	for _, name := range names {
		for _, qtype := range []string{"A", "AAAA", "CNAME", "TXT", "MX", "NS", "SOA", "DS", "HTTPS", "ANY"} {
			for _, client := range clients {
				query := name + " " + qtype
				network := netip.MustParsePrefix(client)
				if !network.IsSingleIP() {
					query += " +ecs=" + client
				}
				reply := parse(t, Answer(nil, ask(t, query), network.Addr(), TCP, s, nil))
				e, err := Explain(s, reply.Question[0].Name, reply.Question[0].Qtype, network)
				if err != nil {
					t.Fatal(err)
				}
				if got, want := explained(e, reply), replied(reply); got != want {
					t.Errorf("%s from %s:\nexplained %s\n  replied %s", query, client, got, want)
				}
				if i := slices.IndexFunc(e.Candidates, func(c steer.Candidate) bool { return c.Region == e.Region }); e.Region != "" && (i < 0 || e.Candidates[i].Share == 0) {
					t.Errorf("%s from %s: region %s answers, the table is %+v", query, client, e.Region, e.Candidates)
				}
			}
		}
	}
}

// explained returns the reply in an explanation as text. Without a client subnet, the reply has no scope.
func explained(e *Explanation, reply *dns.Msg) string {
	bits := scope(reply)
	if bits != "none" {
		bits = fmt.Sprint(e.Scope)
	}
	return fmt.Sprint(e.Rcode, " scope ", bits, " ", slices.Sorted(slices.Values(e.Answers)))
}

// scope returns the scope of a reply's client subnet.
func scope(m *dns.Msg) string {
	if opt := m.IsEdns0(); opt != nil {
		return fmt.Sprint(opt.Option[0].(*dns.EDNS0_SUBNET).SourceScope)
	}
	return "none"
}

func replied(m *dns.Msg) string {
	var answers []string
	for _, rr := range m.Answer {
		answers = append(answers, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	return fmt.Sprint(dns.RcodeToString[m.Rcode], " scope ", scope(m), " ", slices.Sorted(slices.Values(answers)))
}

// The explanation in TXT records matches the same client's reply for the name's addresses.
func TestExplanationByDNSIsTheReply(t *testing.T) {
	s := buildAll(t)
	s.Settings.explainTo = networks("", []string{"0.0.0.0/0", "::/0"}, nil)
	for _, name := range []string{"ns1", "alias", "gone", "info", "x.wild", "a.b.moved", "www", "four", "half", "near", "here", "some6", "tosome6", "togone", "hop", "down", "six AAAA"} {
		for _, from := range []string{"8.8.8.8", "203.0.113.7", "2a01::1", "10.1.2.3"} {
			for _, flag := range []string{"", " +ecs=1.2.3.0/24", " +ecs=203.0.113.0/24", " +ecs=10.1.2.0/24", " +ecs=10.9.9.0/24", " +ecs=0.0.0.0/0", " +ecs=64:ff9b::102:300/120"} {
				name, qtype, _ := strings.Cut(name, " ")
				if qtype == "" {
					qtype = "A"
				}
				source := netip.MustParseAddr(from)
				reply := parse(t, Answer(nil, ask(t, name+" "+qtype+flag), source, TCP, s, nil))
				why := parse(t, Answer(nil, ask(t, "_explain."+name+" TXT"+flag), source, TCP, s, nil))
				var answers []string
				for _, rr := range reply.Answer {
					answers = append(answers, strings.TrimPrefix(rr.String(), rr.Header().String()))
				}
				want := strings.Join(answers, ", ")
				if answers == nil {
					want = "no records, " + dns.RcodeToString[reply.Rcode]
				}
				if text := why.Answer[0].(*dns.TXT).Txt[0]; !strings.HasSuffix(text, ": "+want) || scope(why) != scope(reply) {
					t.Errorf("%s%s from %s: %s, scope %s; explained: %s, scope %s", name, flag, from, want, scope(reply), text, scope(why))
				}
			}
		}
	}
}

// For each name on the way, an explanation says which part of the reply comes from it, and which address decides.
func TestExplanationStages(t *testing.T) {
	s := buildAll(t)
	const direct = "203.0.113.7/32"
	for _, c := range []struct {
		name, qtype, client string
		want                []string // stages
	}{
		{"near", "A", direct, []string{"client: 203.0.113.7, the address that sends the query", "place: region eu, by an override that includes 203.0.113.0/26", "pick: eu, the only region in the group", "scope: /26: all clients in 203.0.113.0/26 get this answer"}},
		{"near", "A", "203.0.113.0/26", []string{"client: 203.0.113.0/26, the client subnet in the query", "scope: /26: a resolver may keep the answer for its clients in 203.0.113.0/26"}},
		{"near", "A", "10.1.2.0/24", []string{"client: 10.1.2.0/24, the client subnet in the query", "place: region eu, by an override that includes 10.1.2.0/24", "scope: /24: a resolver may keep the answer for its clients in 10.1.2.0/24"}},
		{"near", "A", "10.9.9.0/24", []string{"client: 10.9.9.0. The client subnet 10.9.9.0/24 is private, and neither a rule nor geo.overrides names it, so the resolver's address decides", "scope: /13: a resolver may keep the answer for its clients in 10.8.0.0/13"}},
		{"here", "A", "1.2.3.0/24", []string{"client: 1.2.3.0, the address that sends the query: this service ignores client subnets (ecs: off)", "scope: /0: a resolver may keep the answer for its clients in 0.0.0.0/0"}},
		{"near", "A", "0.0.0.0/0", []string{"client: 0.0.0.0, the address that sends the query: the client subnet in the query is empty (/0)"}},
		{"near", "AAAA", direct, []string{"service: near.geo.example.com.", "pick: no region, since none has AAAA records", "scope: /0: resolvers cache negative answers for all of their clients"}},
		{"some6", "AAAA", direct, []string{"pick: eu, the only region in the group; no AAAA records in eu", "scope: /0: resolvers cache negative answers for all of their clients"}},
		{"tosome6", "AAAA", "203.0.113.0/24", []string{"service: tosome6.geo.example.com.", "zone: some6.geo.example.com. has no such records; the resolver finds that out with its own query"}},
		{"hop", "A", direct, []string{"service: hop.geo.example.com.", "service: www.geo.example.com."}},
		{"alias", "A", direct, []string{"zone: an alias of mail.geo.example.com.", "zone: answered from the zone file"}},
		{"aliasout", "A", direct, []string{"zone: an alias of www.example.net.", "zone: www.example.net. is in none of the zones served here"}},
		{"loop", "A", direct, []string{"zone: an alias of loop2.geo.example.com.", "zone: an alias of loop.geo.example.com.", "zone: loop.geo.example.com. is in the answer already: the aliases form a loop"}},
		{"a.b.moved", "A", direct, []string{"zone: renamed by the DNAME at moved.geo.example.com. to a.b.deep.geo.example.com.", "zone: answered from the zone file"}},
		{"dual", "HTTPS", direct, []string{"zone: answered from the zone file; the hints are the addresses that A and AAAA queries get"}},
		{"info", "A", direct, []string{"zone: the name has no A records"}},
		{"gone", "A", direct, []string{"zone: the zone has no such name", "scope: /0: resolvers cache negative answers for all of their clients"}},
		{"x.child", "A", direct, []string{"zone: delegated at child.geo.example.com."}},
		{"child", "DS", direct, []string{"zone: the name has no DS records"}},
		{"www.example.com.", "A", direct, []string{"zone: in none of the zones served here"}},
		{"_explain.near", "TXT", direct, []string{"zone: not for this client"}},
	} {
		question := parse(t, ask(t, c.name+" "+c.qtype)).Question[0]
		e, err := Explain(s, question.Name, question.Qtype, netip.MustParsePrefix(c.client))
		if err != nil {
			t.Fatal(err)
		}
		var stages []string
		for _, s := range e.Stages {
			stages = append(stages, s.Name+": "+s.Effect)
		}
		for _, want := range c.want {
			if !slices.Contains(stages, want) {
				t.Errorf("%s %s from %s: no %q in\n%s", c.name, c.qtype, c.client, want, strings.Join(stages, "\n"))
			}
		}
	}
}

// Only clients that the configuration lists get explanations over DNS.
func TestExplanationByDNS(t *testing.T) {
	s := buildNear(t)
	local := netip.MustParseAddr("127.0.0.9")
	for _, c := range []struct {
		query  string
		source netip.Addr
		want   string
	}{
		{"_explain.near TXT +edns", resolver, "REFUSED | - | - | opt 1232 ede 18 not for this client"},
		{"_explain.near A", resolver, "REFUSED"},
		{"_explain.near A", local, "NOERROR aa"},
		{"_explain.near A +ecs=203.0.113.0/24", local, "NOERROR aa | - | - | opt 1232 ecs 203.0.113.0/24/0"},
		{"_explain.www.example.com. TXT +edns", local, "REFUSED | - | - | opt 1232 ede 20 in no zone of this server"},
		{"_explain.x.child TXT", resolver, "NOERROR | - | child 300 ns ns.child, child 300 ns ns1 | ns.child 300 a 192.0.2.4, ns1 300 a 192.0.2.53"},
		{"_explain.child TXT", local, "NOERROR | - | child 300 ns ns.child, child 300 ns ns1 | ns.child 300 a 192.0.2.4, ns1 300 a 192.0.2.53"},
		{"_explain.gone TXT", local, `NOERROR aa | _explain.gone 0 txt "gone a for 127.0.0.9: no records, nxdomain", ` +
			`_explain.gone 0 txt "scope: /0: resolvers cache negative answers for all of their clients", _explain.gone 0 txt "snapshot 1", _explain.gone 0 txt "zone: the zone has no such name"`},
	} {
		if ways["fast"](nil, ask(t, c.query), c.source, TCP, s, nil) != nil {
			t.Errorf("%s: the fast way answers", c.query)
		}
		if got := brief(parse(t, Answer(nil, ask(t, c.query), c.source, TCP, s, nil))); got != c.want {
			t.Errorf("%s from %v:\n got %s\nwant %s", c.query, c.source, got, c.want)
		}
	}
}
