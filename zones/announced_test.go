package zones

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func announcingWorld(c AnnouncedConfig) *world {
	w := goodWorld()
	w.zones[0].Announced = []AnnouncedConfig{c, {Under: "lb", CNAMEs: []string{"elb.example.net"}, Regions: []string{"eu-west"}}}
	return w
}

func announcingSet(t *testing.T) *Set {
	t.Helper()
	set, problems := announcingWorld(AnnouncedConfig{Under: "@", Addresses: []string{"203.0.113.0/24", "2001:db8::/32"}, MaxNames: 3, AllowSteer: []string{"weighted", "failover"}}).load(t)
	if set == nil {
		t.Fatal(problems)
	}
	return set
}

func TestProblemsOfAnnounced(t *testing.T) {
	for want, change := range map[string]func(*AnnouncedConfig){
		".under":          func(c *AnnouncedConfig) { c.Under = "*.x" },
		"[1].under":       func(c *AnnouncedConfig) { c.Under = "LB" },
		".addresses =":    func(c *AnnouncedConfig) { c.Addresses = nil },
		".addresses[0]":   func(c *AnnouncedConfig) { c.Addresses = []string{"203.0.113.1/24"} },
		".regions[1]":     func(c *AnnouncedConfig) { c.Regions = []string{"us-east", "mars"} },
		".max_names":      func(c *AnnouncedConfig) { c.MaxNames = 10001 },
		".min_ttl":        func(c *AnnouncedConfig) { c.MinTTL = 31 },
		".max_ttl":        func(c *AnnouncedConfig) { c.MaxTTL = 29 },
		".allow_steer[0]": func(c *AnnouncedConfig) { c.AllowSteer = []string{"best"} },
		".rules[0].only": func(c *AnnouncedConfig) {
			c.Rules = []RuleConfig{{Countries: []string{"DE"}, Regions: [][]string{{"eu-west"}}, Only: true}}
		},
	} {
		c := AnnouncedConfig{Under: "x", Addresses: []string{"203.0.113.7"}}
		change(&c)
		if set, problems := announcingWorld(c).load(t); set != nil || len(problems) != 1 || !strings.Contains(fmt.Sprint(problems), want) {
			t.Errorf("%s: %v", want, problems)
		}
	}
}

func TestGate(t *testing.T) {
	set := announcingSet(t)
	for _, c := range []struct{ region, name, targets, want, problem string }{
		{"us-east", "Shop.geo.example.com.", "203.0.113.2 2001:DB8::1 203.0.113.2", "2001:db8::1 203.0.113.2", ""},
		{"us-east", "*.shop.geo.example.com", "203.0.113.2 10.0.0.1", "203.0.113.2", "not in announced[].addresses"},
		{"us-east", "x.apps.geo.example.com", "203.0.113.2", "203.0.113.2", ""}, // in place of a configured wildcard
		{"eu-west", "x.lb.geo.example.com", "A.elb.example.net.", "a.elb.example.net", ""},
		{"eu-west", "x.lb.geo.example.com", "a.elb.example.net b.elb.example.net", "a.elb.example.net", "or 1 host name"},
		{"eu-west", "x.lb.geo.example.com", "evilelb.example.net", "", "below announced[].cnames"},
		{"us-east", "x.lb.geo.example.com", "a.elb.example.net", "", "does not list this region"},
		{"mars", "x.geo.example.com", "203.0.113.2", "", "does not list this region"},
		{"us-east", "x.geo.example.com", "a.elb.example.net", "", "not an IP address"},
		{"us-east", "x.geo.example.com", "::ffff:203.0.113.2", "", "not in announced[].addresses"},
		{"us-east", "x.geo.example.com", "2001:db8::1%eth0", "", "not in announced[].addresses"},
		{"us-east", "x.geo.example.com", "", "", "no address"},
		{"us-east", "xgeo.example.com", "203.0.113.2", "", "no item"},
		{"us-east", "www.geo.example.com", "203.0.113.2", "", "has a service"},
		{"us-east", "mail.geo.example.com", "203.0.113.2", "", "already has A records"},
		{"us-east", "alias.geo.example.com", "203.0.113.2", "", "already has CNAME records"},
		{"us-east", "x.cut.geo.example.com", "203.0.113.2", "", "delegates"},
		{"us-east", "_acme-challenge.geo.example.com", "203.0.113.2", "", "only letters"},
		{"us-east", "a.*.geo.example.com", "203.0.113.2", "", "only letters"},
		{"us-east", "a..geo.example.com", "203.0.113.2", "", "only letters"},
		{"us-east", "a.geo.example.com..", "203.0.113.2", "", "only letters"},
		{"us-east", "", "203.0.113.2", "", "only letters"},
	} {
		g := set.Gate(c.region)
		a, ok := g.Admit(Announcement{Name: c.name, Targets: strings.Fields(c.targets)})
		problems := strings.Join(g.Problems, "\n")
		if ok != (c.want != "") || ok && strings.Join(a.Targets, " ") != c.want || !strings.Contains(problems, c.problem) || (problems == "") != (c.problem == "") {
			t.Errorf("%+v: %v %v %s", c, a, ok, problems)
		}
	}
}

func TestBoundsOfAGate(t *testing.T) {
	g := announcingSet(t).Gate("eu-west")
	admit := func(name string, a Announcement) (Announcement, bool) {
		if a.Name = name + ".geo.example.com"; a.Targets == nil {
			a.Targets = []string{"203.0.113.1"}
		}
		return g.Admit(a)
	}
	if a, _ := admit("a", Announcement{TTL: 1, Weight: 1e9, Steer: "round-robin"}); a.TTL != 5 || a.Weight != 200 || a.Steer != "" || len(g.Problems) != 3 {
		t.Errorf("%+v %q", a, g.Problems)
	}
	if a, _ := admit("b", Announcement{TTL: 999, Weight: nan, Steer: "weighted"}); a.TTL != 300 || a.Weight != 200 || a.Steer != "weighted" {
		t.Errorf("%+v", a)
	}
	var many []string
	for i := range 40 {
		many = append(many, fmt.Sprint("203.0.113.", i))
	}
	if a, _ := admit("c", Announcement{Targets: many, Weight: -1}); len(a.Targets) != MaxAddresses || a.Weight <= 0 {
		t.Errorf("%+v", a)
	}
	if _, ok := admit("d", Announcement{}); ok {
		t.Error("more than max_names")
	}
	if _, ok := admit("a", Announcement{Targets: []string{"2001:db8::1"}}); !ok {
		t.Error("the second family of a name counts as a name")
	}
	if _, ok := admit("d", Announcement{Leaving: true}); !ok {
		t.Error("a name that leaves has no room")
	}
}

func TestWith(t *testing.T) {
	base := announcingSet(t)
	us, eu := base.Gate("us-east"), base.Gate("eu-west")
	for _, name := range []string{"a", "*.mail", "c"} {
		us.Admit(Announcement{Name: name + ".geo.example.com", Targets: []string{"203.0.113.1"}, TTL: 60})
	}
	eu.Admit(Announcement{Name: "c.geo.example.com", Targets: []string{"2001:db8::2", "203.0.113.2"}, TTL: 10, Weight: 50, Steer: "failover"})
	set, problems := base.With([]*Gate{eu, us})
	find := func(s *Set, name string) Match {
		wire, _ := wireName(name + ".geo.example.com.")
		return s.Find([]byte(wire))
	}
	a, star, c := find(set, "a").Node.Service, find(set, "x.y.mail"), find(set, "c").Node.Service
	if problems != nil || star.Kind != Wildcard || star.Node.Service != a || len(a.Names) != 2 || a.TTL != 60 || len(set.Services) != len(base.Services)+2 {
		t.Errorf("names with the same addresses must share a service: %+v %+v %q", a, star, problems)
	}
	if len(c.Members) != 2 || c.TTL != 10 || c.Policy != Failover || c.Members[0].Weight != 300 || c.Members[1].Weight != 50 || c.HealthName() != a.HealthName() ||
		!slices.Equal(c.Members[1].Endpoints(), []string{"203.0.113.2", "2001:db8::2"}) || set.Services[c.Index] != c {
		t.Errorf("%+v", c)
	}
	if find(base, "a").Kind != Missing || find(base, "x.mail").Kind != Missing || find(set, "mail").Node.Sets == nil {
		t.Error("the set of the configuration has changed")
	}
	us = base.Gate("us-east")
	us.Admit(Announcement{Name: "c.geo.example.com", Targets: []string{"203.0.113.1"}, Steer: "weighted"})
	if set, problems = base.With([]*Gate{us, eu}); len(problems) != 1 || find(set, "c").Node.Service.Policy != Nearest {
		t.Errorf("regions that choose different policies: %q", problems)
	}
}

func TestANameHidesNoWildcard(t *testing.T) {
	base := announcingSet(t)
	us, eu := base.Gate("us-east"), base.Gate("eu-west")
	us.Admit(Announcement{Name: "*.z.geo.example.com", Targets: []string{"203.0.113.1"}})
	for _, name := range []string{"a.b.z", "c.z", "*.d.e.z"} {
		eu.Admit(Announcement{Name: name + ".geo.example.com", Targets: []string{"203.0.113.2"}})
	}
	set, _ := base.With([]*Gate{eu, us})
	for address, names := range map[string]string{"203.0.113.1": "x.z b.z x.b.z x.a.b.z x.c.z e.z d.e.z x.e.z", "203.0.113.2": "a.b.z c.z x.d.e.z"} {
		for name := range strings.FieldsSeq(names) {
			wire, _ := wireName(name + ".geo.example.com.")
			if n := set.Find([]byte(wire)).Node; n == nil || n.Service == nil || n.Service.Members[0].Addrs[0].String() != address {
				t.Errorf("%s does not have %s", name, address)
			}
		}
	}
}

func TestAWildcardStopsAtASmallerSubtree(t *testing.T) {
	base := announcingSet(t)
	us, eu := base.Gate("us-east"), base.Gate("eu-west")
	us.Admit(Announcement{Name: "*.geo.example.com", Targets: []string{"203.0.113.1"}})
	eu.Admit(Announcement{Name: "a.lb.geo.example.com", Targets: []string{"a.elb.example.net"}})
	set, _ := base.With([]*Gate{eu, us})
	for name, want := range map[string]Kind{"x": Wildcard, "a.lb": Exact, "x.lb": Missing, "x.a.lb": Missing} {
		wire, _ := wireName(name + ".geo.example.com.")
		if got := set.Find([]byte(wire)).Kind; got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}
