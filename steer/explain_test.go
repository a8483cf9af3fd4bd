package steer_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// The text of explanations, stage by stage, for each way to choose an answer.
func TestExplanations(t *testing.T) {
	three := []string{"us-east", "eu-west", "ap-south"}
	up := "us-east up, eu-west up, ap-south up"
	noECS := service("nearest", three...)
	noECS.ECS = "off"
	for _, tt := range []struct {
		name    string
		svc     zones.ServiceConfig
		beliefs string
		qname   string
		qtype   uint16
		client  string
		region  string
		want    []string // expected in the stages and the candidates' reasons
	}{
		{"nearest", service("nearest", three...), up, "www", dns.TypeA, amsterdam + "/32", "eu-west",
			[]string{"rank nearest: eu-west, us-east, ap-south", "group eu-west (the first live region; no other shares its clients)", "pick eu-west, the only region in the group", "us-east: not needed, because another region comes first. Own state: checks succeed"}},
		{"failover", service("failover", three...), "us-east down, eu-west up, ap-south up", "www", dns.TypeA, mumbai + "/32", "eu-west",
			[]string{"rank failover: us-east, eu-west, ap-south", "group eu-west (the first live region)", "us-east: status 503"}},
		{"weighted", service("weighted", three...), up, "www", dns.TypeA, mumbai + "/32", "",
			[]string{"rank weighted, in no order: ", "group us-east, eu-west, ap-south (all live regions)", "by the hash of 117.192.0.0/20", "shares these clients with other regions, and this client goes to another one. Own state: checks succeed"}},
		{"returned", service("nearest", three...), "us-east up, eu-west up start=0.125, ap-south up", "www", dns.TypeA, amsterdam + "/32", "",
			[]string{"eu-west takes 12 % of its clients; the other clients go to us-east", "returned, and gets 12 % of its clients for now (slow_start); checks succeed"}},
		{"drained", service("nearest", three...), "us-east up, eu-west drained, ap-south up", "www", dns.TypeA, amsterdam + "/32", "us-east",
			[]string{"eu-west drained", "eu-west: drained at test"}},
		{"all refuse", service("failover", "us-east", "eu-west"), "us-east up shed=1, eu-west up shed=1", "www", dns.TypeA, amsterdam + "/32", "us-east",
			[]string{"us-east takes 0 % of its clients", "us-east: gets this client, because no region takes its network", "eu-west: does not get this client, because it takes only a part of its clients"}},
		{"fail open", service("nearest", three...), "us-east down, eu-west down, ap-south down", "www", dns.TypeA, amsterdam + "/32", "eu-west",
			[]string{"group eu-west (no region is up, so all count as up)", "eu-west: gets this client although its state is down, because no region that it may use is up: status 503"}},
		{"never heard of", service("nearest", three...), "us-east up, eu-west unknown, ap-south unknown", "www", dns.TypeA, amsterdam + "/32", "us-east",
			[]string{"eu-west: nothing is known of it, and other regions are up: no result yet"}},
		{"no client subnets", noECS, up, "www", dns.TypeA, amsterdam + "/32", "eu-west",
			[]string{"client 193.0.6.139, the address that sends the query: this service ignores client subnets (ecs: off)"}},
		{"a private client", service("nearest", three...), up, "www", dns.TypeA, "10.1.2.0/24", "",
			[]string{"client 10.1.2.0. The client subnet 10.1.2.0/24 is private, and neither a rule nor geo.overrides names it, so the resolver's address decides"}},
		{"unknown place", service("nearest", three...), up, "www", dns.TypeA, "0.0.0.1/32", "",
			[]string{"rank nearest, but the client's place is unknown: "}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			set := loadSet(t, tt.svc)
			e, err := build(t, set, tt.beliefs).Explain(viewOf(t, set, tt.beliefs), tt.qname+".geo.example.com", tt.qtype, asker(tt.client))
			if err != nil {
				t.Fatal(err)
			}
			if tt.region != "" && e.Region != tt.region {
				t.Errorf("region %s, want %s", e.Region, tt.region)
			}
			got := text(e)
			for _, w := range tt.want {
				if !strings.Contains(got, w) {
					t.Errorf("no %q in\n%s", w, got)
				}
			}
		})
	}
}

// If regions lack records of the queried type, the explanation says so, and its table matches the answer.
func TestExplanationsWithoutIPv6(t *testing.T) {
	regions := []string{"us-east", "eu-west"}
	none, some := service("nearest", regions...), service("nearest", regions...)
	for i := range regions {
		none.Regions[i].Addresses = none.Regions[i].Addresses[:1]
	}
	some.Regions[1].Addresses = some.Regions[1].Addresses[:1]
	for _, tt := range []struct {
		name       string
		svc        zones.ServiceConfig
		region     string
		candidates int
		want       []string
	}{
		{"in no region", none, "", 0, []string{"pick no region, since none has AAAA records"}},
		{"not in the nearest", some, "eu-west", 2, []string{"pick eu-west, the only region in the group; no AAAA records in eu-west", "eu-west: picked, but it has no AAAA records; "}},
	} {
		set, up := loadSet(t, tt.svc), "us-east up, eu-west up"
		e, err := build(t, set, up).Explain(viewOf(t, set, up), "www.geo.example.com.", dns.TypeAAAA, asker(amsterdam+"/32"))
		if err != nil {
			t.Fatal(err)
		}
		if e.Region != tt.region || len(e.Candidates) != tt.candidates {
			t.Errorf("%s: region %q of %d, want %q of %d", tt.name, e.Region, len(e.Candidates), tt.region, tt.candidates)
		}
		for _, w := range tt.want {
			if !strings.Contains(text(e), w) {
				t.Errorf("%s: no %q in\n%s", tt.name, w, text(e))
			}
		}
	}
}

// If no region has any evidence, the explanation must not blame the missing evidence for one region only.
func TestExplanationWithoutEvidence(t *testing.T) {
	set, unknown := loadSet(t, service("nearest", "us-east", "eu-west")), "us-east unknown, eu-west unknown"
	e, err := build(t, set, unknown).Explain(viewOf(t, set, unknown), "www.geo.example.com.", dns.TypeA, asker(amsterdam+"/32"))
	if err != nil {
		t.Fatal(err)
	}
	if want := "us-east: not needed, because another region comes first. Own state: "; !strings.Contains(text(e), want) {
		t.Errorf("no %q in\n%s", want, text(e))
	}
}

// asker returns an asker with the given address or network.
func asker(prefix string) steer.Asker {
	p := netip.MustParsePrefix(prefix)
	return steer.Asker{Source: p.Addr(), Subnet: p}
}

// text returns an explanation's stages and reasons, one on each line.
func text(e *steer.Explanation) string {
	var b strings.Builder
	for _, s := range e.Stages {
		b.WriteString(s.Name + " " + s.Effect + "\n")
	}
	for _, c := range e.Candidates {
		b.WriteString(c.Region + ": " + c.Reason + "\n")
	}
	return b.String()
}
