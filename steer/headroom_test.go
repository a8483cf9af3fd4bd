package steer_test

import (
	"fmt"
	"testing"

	"github.com/nearcast/nearcast/zones"
)

func TestCarry(t *testing.T) {
	named := func(name string, s zones.ServiceConfig) zones.ServiceConfig {
		s.Name = name
		return s
	}
	all := service("nearest", "us-east", "eu-west", "ap-south") // 300, 200, 100
	narrow := named("narrow", service("nearest", "us-east", "ap-south"))
	elsewhere := named("elsewhere", service("nearest", "eu-west", "ap-south"))
	for _, tt := range []struct {
		name     string
		services []zones.ServiceConfig
		beliefs  string
		share    float64
		want     string
	}{
		{"room for it", []zones.ServiceConfig{all}, "us-east up load=100, eu-west up load=100, ap-south up load=40", 1, ""},
		{"a little more", []zones.ServiceConfig{all}, "us-east up load=101, eu-west up load=100, ap-south up load=40", 1,
			"ap-south, eu-west would get too much load from www.geo.example.com: 241, and at most 240 is allowed (80 % of the capacity of 300)"},
		{"one invents a load", []zones.ServiceConfig{all}, "us-east up load=100, eu-west up load=60, ap-south up load=1000", 1,
			"ap-south, eu-west would get too much load from www.geo.example.com: 260, and at most 240 is allowed (80 % of the capacity of 300)"},
		{"a part of it", []zones.ServiceConfig{all}, "us-east up load=200, eu-west up load=100, ap-south up load=40", 0.5, ""},
		{"scaled in", []zones.ServiceConfig{all}, "us-east up load=160, eu-west up load=60 live=100, ap-south up load=40", 0.5,
			"ap-south, eu-west would get too much load from www.geo.example.com: 180, and at most 160 is allowed (80 % of the capacity of 200)"},
		{"one is down", []zones.ServiceConfig{all}, "us-east up load=100, eu-west down, ap-south up load=40", 1,
			"ap-south would get too much load from www.geo.example.com: 140, and at most 80 is allowed (80 % of the capacity of 100)"},
		{"half of another's endpoints are down", []zones.ServiceConfig{all}, "us-east up load=100, eu-west up load=1 192.0.2.11=down, ap-south up load=40", 1,
			"ap-south would get too much load from www.geo.example.com: 140, and at most 80 is allowed (80 % of the capacity of 100)"},
		{"one is being drained", []zones.ServiceConfig{all}, "us-east up load=100, eu-west up load=10 drain=0.1, ap-south up load=40", 1,
			"ap-south would get too much load from www.geo.example.com: 150, and at most 80 is allowed (80 % of the capacity of 100)"},
		{"one sheds half", []zones.ServiceConfig{all}, "us-east up load=100, eu-west up load=0 shed=0.5, ap-south up load=65", 1,
			"ap-south, eu-west would get too much load from www.geo.example.com: 165, and at most 160 is allowed (80 % of the capacity of 200)"},
		{"one sheds all", []zones.ServiceConfig{all}, "us-east up load=41, eu-west up load=0 shed=1, ap-south up load=40", 1,
			"ap-south would get too much load from www.geo.example.com: 81, and at most 80 is allowed (80 % of the capacity of 100)"},
		{"none is up", []zones.ServiceConfig{all}, "us-east up, eu-west down, ap-south unknown", 1,
			"www.geo.example.com has no other working region"},
		{"none is up for several services", []zones.ServiceConfig{all, named("a", all)}, "us-east up, eu-west down, ap-south down", 1,
			"www.geo.example.com, a.geo.example.com have no other working region"},
		{"it is down itself", []zones.ServiceConfig{all}, "us-east down load=300, eu-west up load=200, ap-south up load=100", 1, ""},
		{"all are down", []zones.ServiceConfig{all}, "us-east down, eu-west down, ap-south down", 1, ""},
		{"it is drained already", []zones.ServiceConfig{all}, "us-east up load=300 drain=1, eu-west up load=200, ap-south up load=100", 1, ""},
		{"none was ever heard of, and each stands in", []zones.ServiceConfig{all}, "us-east unknown, eu-west unknown, ap-south unheard", 1, ""},
		{"loads that are not reported", []zones.ServiceConfig{all}, "us-east up load=290, eu-west up load=10, ap-south up", 1,
			"ap-south, eu-west would get too much load from www.geo.example.com: 300 without that of ap-south, which is not known, and at most 240 is allowed (80 % of the capacity of 300)"},
		{"its own load is not reported", []zones.ServiceConfig{all}, "us-east up, eu-west up load=190, ap-south up load=99", 1, ""},
		{"each set of others must carry it", []zones.ServiceConfig{all, narrow, elsewhere}, "us-east up load=100, eu-west up load=10, ap-south up load=10", 1,
			"ap-south would get too much load from narrow.geo.example.com: 110, and at most 80 is allowed (80 % of the capacity of 100)"},
		{"a service that has only this region keeps its clients", []zones.ServiceConfig{all, named("single", service("nearest", "us-east"))}, "us-east up load=100, eu-west up load=100, ap-south up load=40", 1, ""},
		{"services of one set are one", []zones.ServiceConfig{all, named("a", all), named("b", all), named("c", all)}, "us-east up load=300, eu-west up load=0, ap-south up load=0", 1,
			"ap-south, eu-west would get too much load from www.geo.example.com, a.geo.example.com, b.geo.example.com and 1 more: 300, and at most 240 is allowed (80 % of the capacity of 300)"},
	} {
		set := loadSet(t, tt.services...)
		got := ""
		if err := build(t, set, tt.beliefs).CheckHeadroom(viewOf(t, set, tt.beliefs), "us-east", tt.share); err != nil {
			got = err.Error()
		}
		if got != tt.want {
			t.Errorf("%s:\n got %s\nwant %s", tt.name, got, tt.want)
		}
	}
}

func TestMinActive(t *testing.T) {
	two := service("nearest", "us-east", "eu-west", "ap-south")
	two.MinActive = 2
	one := service("nearest", "us-east", "eu-west")
	one.Name = "one"
	set := loadSet(t, two, one)
	for beliefs, want := range map[string]string{
		"us-east up, eu-west up, ap-south up":                   "",
		"us-east up drain=0.5, eu-west up, ap-south up":         "",
		"us-east up, eu-west up, ap-south up drain=1":           "www.geo.example.com would have too few regions (min_active). First run: nearcast undrain ap-south",
		"us-east up, eu-west down drain=1, ap-south up drain=1": "www.geo.example.com would have too few regions (min_active). First run: nearcast undrain ap-south. one.geo.example.com would have too few regions (min_active). First run: nearcast undrain eu-west",
		"us-east up, eu-west up pin-up, ap-south up":            "",
		"us-east up, eu-west up shed=0.9, ap-south up":          "",
		"us-east up, eu-west up, ap-south up shed=1":            "www.geo.example.com would have too few regions (min_active). First run: nearcast shed ap-south 0%",
		"us-east down, eu-west up drain=0.1, ap-south up":       "www.geo.example.com, one.geo.example.com would have too few regions (min_active). First run: nearcast undrain eu-west",
	} {
		got := ""
		if err := build(t, set, beliefs).MinActive(viewOf(t, set, beliefs), "us-east"); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", beliefs, got, want)
		}
	}
}

// A service whose regions are all needed says what to change. A service with one region does not prevent an order.
func TestMinActiveOfFewRegions(t *testing.T) {
	all, single := service("nearest", "us-east", "eu-west"), service("nearest", "us-east")
	all.MinActive, single.Name = 2, "single"
	const beliefs = "us-east up, eu-west up"
	set := loadSet(t, all, single)
	want := "www.geo.example.com would have too few regions (min_active). First lower min_active"
	if err := build(t, set, beliefs).MinActive(viewOf(t, set, beliefs), "us-east"); err == nil || err.Error() != want {
		t.Errorf("%v\nwant %s", err, want)
	}
}

// An order that takes out the last working region changes no answer.
func TestRemains(t *testing.T) {
	single := service("nearest", "ap-south")
	single.Name = "single"
	set := loadSet(t, service("nearest", "us-east", "eu-west", "ap-south"), single)
	if got, want := build(t, set, "ap-south up drain=1, us-east up").Remains(viewOf(t, set, "ap-south up drain=1, us-east up"), "ap-south"),
		"clients still get ap-south for single.geo.example.com: no other region is configured"; got != want {
		t.Errorf("the only region of a service:\n got %s\nwant %s", got, want)
	}
	const alone = "clients still get us-east for www.geo.example.com: no other region works, so nearcast answers as if all regions worked"
	for beliefs, want := range map[string]string{
		"us-east up drain=1, eu-west up, ap-south down":                  "",
		"us-east up drain=1, eu-west unknown, ap-south down":             "",
		"us-east up drain=1, eu-west down, ap-south down":                alone,
		"us-east up drain=0.5, eu-west down, ap-south down":              alone,
		"us-east up drain=1, eu-west up drain=1, ap-south down":          alone,
		"us-east up pin-down, eu-west up pin-down, ap-south up pin-down": "clients still get us-east for www.geo.example.com, because of min_active",
	} {
		if got := build(t, set, beliefs).Remains(viewOf(t, set, beliefs), "us-east"); got != want {
			t.Errorf("%s:\n got %s\nwant %s", beliefs, got, want)
		}
	}
}

// An order says which loads nobody knows, if they matter for the order.
func TestUnweighed(t *testing.T) {
	const text = "nearcast does not know the load of %s, so it cannot tell if the other regions have room for the clients of us-east. Watch them"
	for _, c := range []struct {
		beliefs, unknown string
		readsLoad        bool
	}{
		{"us-east up load=1, eu-west up load=1, ap-south up load=1", "", true},
		{"us-east up, eu-west up load=1, ap-south up load=1", "us-east", true},
		{"us-east up load=1, eu-west up, ap-south up load=1", "eu-west", true},
		{"us-east up, eu-west up, ap-south up", "us-east, eu-west, ap-south", false},
		{"us-east up load=1, eu-west down, ap-south up load=1", "", true}, // eu-west gets no clients
		{"us-east down, eu-west up, ap-south up", "", true},               // it has no clients
	} {
		set, want := loadSet(t, service("nearest", "us-east", "eu-west", "ap-south")), ""
		for i := range set.Regions {
			set.Regions[i].ReadsLoad = c.readsLoad
		}
		if c.unknown != "" {
			want = fmt.Sprintf(text, c.unknown) + map[bool]string{true: `. "nearcast status" says what to do`, false: ", or set regions[].load"}[c.readsLoad]
		}
		if got := build(t, set, c.beliefs).Unweighed(viewOf(t, set, c.beliefs), "us-east"); got != want {
			t.Errorf("%s:\n got %s\nwant %s", c.beliefs, got, want)
		}
	}
}

// While all checks fail, clients keep their regions. A pin of one region ends this, and the operator must know.
func TestAPinWarnsIfItDrawsAllClients(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west"))
	for states, warns := range map[string]bool{"us-east down, eu-west down": true, "us-east up, eu-west down": false} {
		if got := build(t, set, states).Draws("eu-west"); (got != "") != warns {
			t.Errorf("%s: the warning is %q, want one: %v", states, got, warns)
		}
	}
}
