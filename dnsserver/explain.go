package dnsserver

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// An Explanation is a reply with the reasons for it.
type Explanation struct {
	Name       string   `json:"name"`       // the name in the query
	Type       string   `json:"type"`       // the record type in the query
	Client     string   `json:"client"`     // the address that sends the query, or the client subnet in it
	Generation uint64   `json:"generation"` // number of the snapshot that answers
	Rcode      string   `json:"rcode"`      // the status of the reply, such as NOERROR
	Answers    []string `json:"answers"`    // the data of the records in the reply
	Scope      int      `json:"scope"`      // the reply's ECS scope (RFC 7871), in bits
	Network    string   `json:"network"`    // the network in the scope: its clients may get this reply from a cache

	steer.Explanation // from the last service in the reply; but Stages are for the whole reply
}

// A visit records the result for one name on the way to an answer.
type visit struct {
	name   string
	end    string // why the reply ends before this name, from ends; "" if the reply goes on
	result result
}

// Explain answers a question like any other query, and adds the reasons. The client is the address that sends the
// query. If it is a network, Explain uses it as the client subnet of a query from its first address. Zone transfers
// have no explanation.
func Explain(b *BatchContext, name string, qtype uint16, client netip.Prefix) (*Explanation, error) {
	if client.IsSingleIP() {
		return explain(b, name, qtype, client.Addr(), subnet{})
	}
	ecs := subnetOf(client)
	return explain(b, name, qtype, client.Addr(), ecs)
}

func explain(b *BatchContext, name string, qtype uint16, source netip.Addr, ecs subnet) (*Explanation, error) {
	if qtype == dns.TypeAXFR || qtype == dns.TypeIXFR {
		return nil, errors.New("zone transfers cannot be explained; ask for a type of record, such as A")
	}
	q, err := new(dns.Msg).SetQuestion(dns.Fqdn(name), qtype).Pack()
	if err != nil {
		return nil, fmt.Errorf("%q is not a domain name: %w", name, err)
	}
	unsent := *b
	unsent.tick = 0 // so the answer is not recorded
	req := newRequest(q, source, TCP, &unsent, nil)
	req.v.ecs = ecs
	req.traced = true
	req.answer()
	return req.explanation(), nil
}

// explanation returns the reply with its reasons.
func (req *request) explanation() *Explanation {
	client := netip.PrefixFrom(req.source, req.source.BitLen())
	e := &Explanation{
		Name: dns.CanonicalName(req.reply.Question[0].Name), Type: dns.Type(req.v.qtype).String(), Client: req.source.String(),
		Generation: req.snapshot.Generation, Rcode: rcodeName(req.reply.Rcode), Answers: []string{}, Scope: req.scope,
		Explanation: steer.Explanation{Candidates: []steer.Candidate{}, Stages: []steer.Stage{}},
	}
	if req.v.ecs.data != nil {
		client = req.v.ecs.prefix()
		e.Client = client.String()
	}
	network, err := client.Addr().Prefix(req.scope)
	if err != nil {
		panic("dnsserver: a scope longer than the address: " + err.Error())
	}
	e.Network = network.String()
	for _, rr := range req.reply.Answer {
		e.Answers = append(e.Answers, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	view := req.batch.View()
	for i := range req.visits {
		e.visited(req, &req.visits[i], view)
	}
	if req.visits == nil && req.ede != nil {
		e.stage("zone", req.ede.text)
	}
	switch denied := req.reply.Authoritative && len(e.Answers) == 0; {
	case denied:
		e.stage("scope", "/0: resolvers cache negative answers for all of their clients")
	case len(e.Answers) > 0 && req.v.ecs.data != nil:
		e.stage("scope", fmt.Sprintf("/%d: a resolver may keep the answer for its clients in %s", e.Scope, e.Network))
	case len(e.Answers) > 0:
		e.stage("scope", fmt.Sprintf("/%d: all clients in %s get this answer", e.Scope, e.Network))
	}
	return e
}

func (e *Explanation) stage(name, effect string) {
	e.Stages = append(e.Stages, steer.Stage{Name: name, Effect: effect})
}

// visited adds the effect of one name on the reply.
func (e *Explanation) visited(c *request, v *visit, view *view.View) {
	switch r := &v.result; {
	case v.end != "":
		e.stage("zone", v.name+" "+v.end)
	case r.service != nil:
		why := c.snapshot.ExplainPick(view, r.service, &r.pick, steer.Asker{Source: c.source, Subnet: c.v.ecs.prefix()})
		why.Stages = append(e.Stages, why.Stages...)
		why.FailOpen = why.FailOpen || e.FailOpen
		e.Explanation = *why
	default:
		e.stage("zone", r.describe(v.name, e.Type))
	}
}

// describe says what the zones have for a name without a service.
func (r *result) describe(name, qtype string) string {
	switch {
	case r.zone == nil:
		return "in none of the zones served here"
	case r.zone.Absent != "":
		return "the zone has no records: " + r.zone.Absent
	case r.rcode == dns.RcodeNameError:
		return "the zone has no such name"
	case !r.aa:
		return "delegated at " + r.authority.RRs[0].Header().Name
	case r.renamed:
		dname := r.answer[0].RRs[0].(*dns.DNAME)
		return "renamed by the DNAME at " + dname.Hdr.Name + " to " + cmp.Or(zones.Rename(dname, name), "a name of more than 255 octets")
	case r.alias:
		return "an alias of " + r.target()
	case r.answers == 0:
		return "the name has no " + qtype + " records"
	case r.hinted():
		return "answered from the zone file; the hints are the addresses that A and AAAA queries get"
	}
	return "answered from the zone file"
}
