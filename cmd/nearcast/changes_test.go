package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/nearcast/nearcast/zones"
)

// A reload says what the new configuration no longer has.
func TestRemovedNames(t *testing.T) {
	set := func(regions int, services ...string) *zones.Set {
		s := &zones.Set{}
		for i := range regions {
			s.Regions = append(s.Regions, zones.Region{Name: fmt.Sprint("r", i)})
		}
		for _, name := range services {
			s.Services = append(s.Services, &zones.Service{Name: name})
		}
		return s
	}
	withMembers := func(regions int, members ...zones.Member) *zones.Set {
		s := set(regions, "www")
		s.Services[0].Members = members
		return s
	}
	r0, r1 := zones.Member{Region: 0}, zones.Member{Region: 1}
	for _, c := range []struct {
		old, next *zones.Set
		want      string
	}{
		{set(2, "api", "www"), set(3, "www", "api"), ""},
		{set(2, "api", "www"), set(1, "www"), "; removed: region r1, service api"},
		{withMembers(2, r0, r1), withMembers(2, r0), "; removed: r1 from service www"},
		{withMembers(2, r0, r1), withMembers(1, r0), "; removed: region r1"},
		{set(13), set(1), "; removed: region r1, region r2, region r3, region r4, region r5, region r6, region r7, region r8, region r9, region r10 and 2 more"},
	} {
		if got := removedNames(c.old, c.next); got != c.want {
			t.Errorf("%q, want %q", got, c.want)
		}
	}
}

// A reload names the services with other settings.
func TestChangedParts(t *testing.T) {
	load := func(old, with string) *loaded {
		l, err := source{path: layout(t, map[string]string{"nearcast.yaml": "listen: {dns: ['127.0.0.1:0']}\n" + strings.Replace(trialConfig, old, with, 1), "geo.example.com.zone": testZone})}.load(builtIn())
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	before := load("", "")
	for _, c := range []struct{ old, with, want string }{
		{"", "", ""},
		{"name: six,", "name: six, ttl: 7,", "; changed: service six.geo.example.com. (ttl from not set to 7)"},
		{"name: six,", "name: six, check: {type: http, path: /new, headers: [{name: Authorization, value: secret}]},", "; changed: service six.geo.example.com. (check.headers[0].name, check.headers[0].value, check.path from not set to /new, and 1 more)"},
		{"capacity: 200", "capacity: 201", "; changed: regions or mesh"},
	} {
		if got := changedParts(before, load(c.old, c.with)); got != c.want {
			t.Errorf("with %q: %q, want %q", c.with, got, c.want)
		}
	}
}
