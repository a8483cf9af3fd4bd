package steer_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// Each configuration has a mistake. Nearly all show only when one region or two are lost. Without the mistake, Prove finds nothing.
func TestProveFindsEachMistake(t *testing.T) {
	const load = 0.1 // so low that only the regions that are too small get too much
	all := func() zones.ServiceConfig { return service("nearest", fiveRegions...) }
	fence := func(c zones.RuleConfig, regions ...string) zones.RuleConfig {
		c.Only = true
		for _, r := range regions {
			c.Regions = append(c.Regions, []string{r})
		}
		return c
	}
	dutch := zones.RuleConfig{Countries: []string{"NL"}}
	last := func(addresses ...string) *zones.LastResortConfig {
		return &zones.LastResortConfig{Addresses: addresses}
	}
	hosts := func(s zones.ServiceConfig) zones.ServiceConfig {
		for i := range s.Regions {
			s.Regions[i].Addresses, s.Regions[i].CNAME = nil, s.Regions[i].Region+".example.net"
		}
		return s
	}
	loadFile := func(s zones.ServiceConfig) *zones.Set { // a service with host names can use the service shop as its last resort
		if s.Regions[0].CNAME == "" {
			return loadSet(t, s)
		}
		shop := all()
		shop.Name = "shop"
		return loadSet(t, s, shop)
	}
	const elsewhere, elsewhere6 = "203.0.113.1", "2001:db8:ffff::1"
	for _, c := range []struct {
		name    string
		service func() zones.ServiceConfig
		mistake func(*zones.ServiceConfig)
		lost    string // the smallest loss that shows it
		text    string
	}{
		{"only one region", func() zones.ServiceConfig { return service("nearest", "us-east", "eu-west") },
			func(s *zones.ServiceConfig) { s.Regions = s.Regions[:1] }, "us-east", "it is the only region"},
		{"a rule for a country allows one region", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(dutch, "eu-mid", "eu-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].Regions = s.Rules[0].Regions[:1] }, "eu-mid", "rule 1 (countries NL) allows only eu-mid"},
		{"a rule for networks allows one region", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Networks: []string{"193.0.6.0/24"}}, "eu-mid", "eu-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].Regions = s.Rules[0].Regions[1:] }, "eu-west", "rule 1 (networks 193.0.6.0/24) allows only eu-west"},
		{"a rule for a state allows one region", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Subdivisions: []string{"New Jersey"}}, "us-east", "us-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].Regions = s.Rules[0].Regions[:1] }, "us-east", "rule 1 (subdivisions New Jersey) allows only us-east"},
		{"only one region has IPv6", func() zones.ServiceConfig { return service("failover", "us-east", "eu-west", "us-west") },
			func(s *zones.ServiceConfig) {
				for i := range s.Regions[1:] {
					s.Regions[i+1].Addresses = s.Regions[i+1].Addresses[:1]
				}
			}, "us-east", "clients with IPv6 alone get no address, because eu-west has none"},
		{"the second region of a rule has no IPv6", func() zones.ServiceConfig {
			s := service("failover", "us-east", "us-west", "eu-west", "eu-mid")
			s.Rules = []zones.RuleConfig{fence(dutch, "eu-mid", "eu-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Regions[2].Addresses = s.Regions[2].Addresses[:1] }, "eu-mid", "clients with IPv6 alone get no address, because eu-west has none"},
		{"the third region has no IPv4", func() zones.ServiceConfig { return service("failover", "us-east", "eu-west", "us-west") },
			func(s *zones.ServiceConfig) { s.Regions[2].Addresses = s.Regions[2].Addresses[1:] }, "us-east eu-west", "clients with IPv4 alone get no address, because us-west has none"},
		{"the last resort has no IPv6", func() zones.ServiceConfig {
			s := service("failover", "us-east", "eu-west")
			s.LastResort = last(elsewhere, elsewhere6)
			return s
		}, func(s *zones.ServiceConfig) { s.LastResort = last(elsewhere) }, "us-east eu-west", "clients with IPv6 alone get no address, because the last_resort has none"},
		{"the last resort has only the other type of address", func() zones.ServiceConfig {
			s := service("failover", "us-east", "eu-west")
			for i := range s.Regions {
				s.Regions[i].Addresses = s.Regions[i].Addresses[:1]
			}
			s.LastResort = last(elsewhere)
			return s
		}, func(s *zones.ServiceConfig) { s.LastResort = last(elsewhere6) }, "us-east eu-west", "clients with IPv4 alone get no address, because the last_resort has none"},
		{"the first region of a rule never has IPv4", func() zones.ServiceConfig {
			s := service("failover", fiveRegions...)
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Countries: []string{"IN"}}, "ap-south", "eu-mid")}
			return s
		}, func(s *zones.ServiceConfig) { s.Regions[4].Addresses = s.Regions[4].Addresses[1:] }, "", "clients with IPv4 alone get no address, because ap-south has none"},
		{"the only region of a rule has only IPv6", func() zones.ServiceConfig {
			s := service("failover", fiveRegions...)
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Countries: []string{"IN"}}, "ap-south", "eu-mid")}
			return s
		}, func(s *zones.ServiceConfig) {
			s.Regions[4].Addresses, s.Rules[0].Regions = s.Regions[4].Addresses[1:], s.Rules[0].Regions[:1]
		}, "ap-south", "rule 1 (countries IN) allows only ap-south"},
		{"two regions have the same address", all, func(s *zones.ServiceConfig) {
			s.Regions[3].Addresses = []string{s.Regions[2].Addresses[0]}
			s.Regions = s.Regions[2:4]
		}, "eu-west", "eu-mid and eu-west both have the address 192.0.2.21"},
		{"two regions have the same host name", func() zones.ServiceConfig {
			return zones.ServiceConfig{Name: "www", Steer: "failover", Regions: []zones.MemberConfig{{Region: "us-east", CNAME: "a.example.net"}, {Region: "eu-west", CNAME: "b.example.net"}}}
		}, func(s *zones.ServiceConfig) { s.Regions[1].CNAME = "a.example.net" }, "us-east", "eu-west and us-east both have the address a.example.net."},
		{"the last resort is in one of the regions", func() zones.ServiceConfig {
			s := service("failover", "us-east", "eu-west")
			s.LastResort = last(elsewhere, elsewhere6)
			return s
		}, func(s *zones.ServiceConfig) { s.LastResort = last("192.0.2.11", "2001:db8:1::1") }, "us-east eu-west", "the last_resort is in eu-west"},
		{"the last resort of a rule is in a region that the rule excludes", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(dutch, "eu-mid", "eu-west")}
			s.Rules[0].LastResort = last(elsewhere, elsewhere6)
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].LastResort = last("192.0.2.1", elsewhere6) }, "eu-west eu-mid",
			"clients get us-east, although rule 1 (countries NL) allows only eu-mid and eu-west: its last_resort has an address of us-east"},
		{"the last resort of a rule is a service with regions that the rule excludes", func() zones.ServiceConfig {
			s := hosts(all())
			s.Rules = []zones.RuleConfig{fence(dutch, "eu-mid", "eu-west")}
			s.Rules[0].LastResort = &zones.LastResortConfig{CNAME: "sorry.example.org"}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].LastResort.CNAME = "shop.geo.example.com" }, "eu-west eu-mid",
			"clients can get us-east, although rule 1 (countries NL) allows only eu-mid and eu-west: its last_resort is shop.geo.example.com, which can send them there"},
		{"the last resort of a rule is in a region of the rule", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(dutch, "eu-mid", "eu-west")}
			s.Rules[0].LastResort = last(elsewhere, elsewhere6)
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].LastResort = last("192.0.2.31", "2001:db8:3::1") }, "eu-west eu-mid", "the last_resort is in eu-mid"},
		{"a rule for a continent comes before one for a country", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(dutch, "eu-mid", "eu-west"), {Continents: []string{"EU"}, Regions: [][]string{{"eu-mid", "eu-west"}}}}
			return s
		}, func(s *zones.ServiceConfig) { slices.Reverse(s.Rules) }, "eu-west eu-mid",
			"although rule 2 (countries NL) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"a rule for a large network comes before one for a part of it", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Networks: []string{"193.0.6.0/24"}}, "eu-mid", "eu-west"), {Networks: []string{"193.0.0.0/16"}, Regions: [][]string{{"us-west"}}}}
			return s
		}, func(s *zones.ServiceConfig) { slices.Reverse(s.Rules) }, "",
			"although rule 2 (networks 193.0.6.0/24) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"a small network is an exception, but a large one is not", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{{Networks: []string{"193.0.6.0/24"}, Regions: [][]string{{"us-west"}}}, fence(zones.RuleConfig{Networks: []string{"193.0.0.0/16"}}, "eu-mid", "eu-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].Networks = []string{"193.0.0.0/16"} }, "",
			"although rule 2 (networks 193.0.0.0/16) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"two rules have the same country", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{{Countries: []string{"BE"}, Regions: [][]string{{"eu-west"}, {"eu-mid"}}}, fence(zones.RuleConfig{Countries: []string{"NL", "DE"}}, "eu-mid", "eu-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].Countries = []string{"BE", "NL"} }, "eu-west eu-mid",
			"although rule 2 (countries NL, DE) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"a rule for a province comes before one for its country, and lets clients leave its regions", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Subdivisions: []string{"Bavaria"}}, "eu-mid", "eu-west"), fence(zones.RuleConfig{Countries: []string{"DE"}}, "eu-mid", "eu-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].Only = false }, "eu-west eu-mid", "although rule 2 (countries DE) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"a rule for a network comes before one for its country, and lets clients leave its regions", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{{Networks: []string{"88.198.0.0/16"}, Regions: [][]string{{"eu-mid"}, {"us-east"}}}, fence(zones.RuleConfig{Countries: []string{"DE"}}, "eu-mid", "eu-west")}
			return s // the rule that names us-east is an exception
		}, func(s *zones.ServiceConfig) { s.Rules[0].Regions = s.Rules[0].Regions[:1] }, "eu-west eu-mid", "although rule 2 (countries DE) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"a rule for a large IPv6 network comes before one for a part of it", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Networks: []string{"2001:db8:77::/48"}}, "eu-mid", "eu-west"), {Networks: []string{"2001:db8::/32"}, Regions: [][]string{{"us-west"}}}}
			return s
		}, func(s *zones.ServiceConfig) { slices.Reverse(s.Rules) }, "", "although rule 2 (networks 2001:db8:77::/48) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"a rule for a large private network comes before one for a part of it", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Networks: []string{"10.1.0.0/16"}}, "eu-mid", "eu-west"), {Networks: []string{"10.0.0.0/8"}, Regions: [][]string{{"eu-mid", "eu-west"}}}}
			return s
		}, func(s *zones.ServiceConfig) { slices.Reverse(s.Rules) }, "eu-west eu-mid", "although rule 2 (networks 10.1.0.0/16) allows only eu-mid and eu-west: rule 1 matches them first"},
		{"a country has another code", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{fence(zones.RuleConfig{Countries: []string{"GB"}}, "eu-mid", "eu-west")}
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].Countries[0] = "UK" }, "", "rule 1 (countries UK) allows only eu-mid and eu-west, but no client matches it"},
		{"the last resort has a private address of a region", func() zones.ServiceConfig {
			s := service("failover", "us-east", "eu-west")
			s.Regions[0].Addresses, s.Regions[1].Addresses = []string{"10.0.0.1"}, []string{"10.0.0.2"}
			s.LastResort = last("10.0.0.3")
			return s
		}, func(s *zones.ServiceConfig) { s.LastResort = last("10.0.0.2") }, "us-east eu-west", "the last_resort is in eu-west"},
		{"the last resort of a rule has a private address of a region that the rule excludes", func() zones.ServiceConfig {
			s := all()
			s.Regions[0].Addresses[0] = "10.0.0.1"
			s.Rules = []zones.RuleConfig{fence(dutch, "eu-mid", "eu-west")}
			s.Rules[0].LastResort = last("10.0.0.3", elsewhere6)
			return s
		}, func(s *zones.ServiceConfig) { s.Rules[0].LastResort = last("10.0.0.1", elsewhere6) }, "eu-west eu-mid", "its last_resort has an address of us-east"},
		{"a standby region is too small", func() zones.ServiceConfig { return service("failover", "us-east", "eu-west", "us-west") },
			func(s *zones.ServiceConfig) { s.Regions[1].Weight = new(10.0) }, "us-east", "eu-west gets more than its capacity"},
		{"the second standby region is too small", func() zones.ServiceConfig { return service("failover", "us-east", "eu-west", "us-west", "eu-mid") },
			func(s *zones.ServiceConfig) { s.Regions[2].Weight = new(10.0) }, "us-east eu-west", "us-west gets more than its capacity"},
		{"a rule sends a continent to a small region", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{{Continents: []string{"AS"}, Regions: [][]string{{"ap-south"}, {"eu-mid"}}}}
			return s
		}, func(s *zones.ServiceConfig) { s.Regions[3].Weight = new(1.0) }, "ap-south", "eu-mid gets more than its capacity"},
		{"the next region is small", func() zones.ServiceConfig { return service("nearest", "us-east", "us-west", "eu-west") },
			func(s *zones.ServiceConfig) { s.Regions[1].Weight = new(20.0) }, "us-east", "us-west gets more than its capacity"},
		{"a rule shares clients among regions with one address", func() zones.ServiceConfig {
			s := all()
			s.Rules = []zones.RuleConfig{{Countries: []string{"NL"}, Regions: [][]string{{"eu-mid", "eu-west"}}, Only: true}}
			return s
		}, func(s *zones.ServiceConfig) { s.Regions[2].Addresses = s.Regions[3].Addresses }, "eu-west", "eu-mid and eu-west both have the address"},
	} {
		t.Run(c.name, func(t *testing.T) {
			good := c.service()
			if p := rank(loadFile(good)).Prove(load); len(p.Problems) > 0 {
				t.Errorf("without the mistake: %+v", p.Problems)
			}
			bad := c.service()
			c.mistake(&bad)
			p := rank(loadFile(bad)).Prove(load)
			if !slices.ContainsFunc(p.Problems, func(p steer.Problem) bool {
				return strings.Join(p.Lost, " ") == c.lost && strings.Contains(p.Text, c.text)
			}) {
				t.Errorf("not found without %s: %s. Found: %+v", c.lost, c.text, p.Problems)
			}
		})
	}
}

// Each mistake is in the second of two services. Without the mistake, Prove finds nothing.
func TestProveFindsMistakesOfTwoServices(t *testing.T) {
	failover := func(name string, regions ...string) zones.ServiceConfig {
		s := service("failover", regions...)
		s.Name = name
		for i, r := range regions { // each region has its own address, in both services
			s.Regions[i].Addresses = []string{fmt.Sprintf("192.0.2.%d", slices.Index(fiveRegions, r)+1)}
		}
		return s
	}
	hosts := failover("www", "us-east", "eu-west")
	hosts.LastResort = &zones.LastResortConfig{CNAME: "shop.geo.example.com"}
	for i := range hosts.Regions {
		hosts.Regions[i].Addresses, hosts.Regions[i].CNAME = nil, hosts.Regions[i].Region+".example.net"
	}
	fenced, open := hosts, failover("shop", "eu-west", "us-east", "us-west")
	fenced.Rules = []zones.RuleConfig{{Countries: []string{"NL"}, Regions: [][]string{{"eu-west"}, {"us-east"}}, Only: true, LastResort: hosts.LastResort}}
	shut := open
	shut.Rules = []zones.RuleConfig{{Countries: []string{"NL"}, Regions: [][]string{{"eu-west"}, {"us-east"}}, Only: true}}
	for _, c := range []struct {
		name            string
		www, shop, good zones.ServiceConfig
		services        int // that have the problem
		text            string
	}{
		{"both have the same small standby region", failover("www", "us-east", "eu-mid", "ap-south"), failover("shop", "us-west", "eu-mid", "ap-south"), failover("shop", "us-west", "eu-west", "ap-south"),
			2, "eu-mid gets more than its capacity"},
		{"the last resort is a service with the same regions", hosts, failover("shop", "us-east", "eu-west"), failover("shop", "us-east", "eu-west", "us-west"),
			1, "the last_resort is in us-east"},
		{"the last resort of a rule is a service without this rule", fenced, open, shut, 1, "clients can get us-west, although rule 1 (countries NL) allows only eu-west and us-east"},
	} {
		t.Run(c.name, func(t *testing.T) {
			const load = 0.3 // in the first case, eu-mid gets 90 % from each of the other two regions
			if p := rank(loadSet(t, c.www, c.good)).Prove(load); len(p.Problems) > 0 {
				t.Errorf("without the mistake: %+v", p.Problems)
			}
			p := rank(loadSet(t, c.www, c.shop)).Prove(load)
			if len(p.Problems) != 1 || len(p.Problems[0].Services) != c.services || len(p.Problems[0].Lost) != 2 || !strings.Contains(p.Problems[0].Text, c.text) {
				t.Errorf("want one problem: %s. Found: %+v", c.text, p.Problems)
			}
		})
	}
}

// A region that can pass on clients gets no more than its capacity, as long as others have room.
func TestProveKnowsThatFullRegionsPassOnClients(t *testing.T) {
	s := service("nearest", "us-east", "us-west", "eu-west")
	s.Regions[1].Weight = new(20.0)
	set := loadSet(t, s)
	if p := rank(set).Prove(0.1); len(p.Problems) == 0 {
		t.Error("us-west keeps its clients, and no problem was found")
	}
	for i := range set.Regions {
		set.Regions[i].PassesOn = true
	}
	p := rank(set).Prove(0.1)
	if len(p.Problems) > 0 {
		t.Errorf("%+v", p.Problems)
	}
	if worst := p.Worst[0]; worst.Load > 0.9 {
		t.Errorf("%+v", worst)
	}
}
