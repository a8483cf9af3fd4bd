package main

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/zones"
)

const maxChecks = 8 // for one service: each is a connection to each endpoint

// validChecks reports the errors in the checks of a service at key. It returns the checks with their default values.
func (s Service) validChecks(key string, report zones.Reporter) []check.Check {
	one := s.Check.Validate(key+".check", report)
	several := s.Checks != nil
	switch {
	case several && one.Type != "":
		report(key+".checks", len(s.Checks), "either check or checks")
	case several && (len(s.Checks) == 0 || len(s.Checks) > maxChecks):
		report(key+".checks", len(s.Checks), fmt.Sprintf("1 to %d checks", maxChecks))
	}
	if s.Need != 0 && !several {
		report(key+".need", int(s.Need), "all, any or a number, only together with checks")
	}
	if several && int(s.Need) > len(s.Checks) {
		report(key+".need", int(s.Need), fmt.Sprintf("at most as many as there are checks, %d", len(s.Checks)))
	}
	if one.Type != "" {
		return []check.Check{one}
	}
	var all []check.Check
	for i, c := range s.Checks {
		at := keyOf(key+".checks", i)
		c = c.Validate(at, report)
		if c.Type == "" {
			report(at+".type", c.Type, check.Types)
		}
		if slices.ContainsFunc(all, func(o check.Check) bool { return reflect.DeepEqual(o, c) }) {
			report(at, "the same as one before", "each check once")
		}
		all = append(all, c)
	}
	return all
}

// describeChecks says to people what the checks of a service ask. need is how many of them must succeed, 0 for all.
func describeChecks(checks []check.Check, need int) string {
	var parts []string
	for _, c := range checks {
		parts = append(parts, c.Summary())
	}
	text := strings.Join(parts, ", ")
	if need > 0 {
		text = fmt.Sprintf("%d of: %s", need, text)
	}
	return text
}

// rights are the rights that only agents need.
type rights struct {
	programs bool // to run programs
	echoes   bool // to send and receive ICMP
	devices  bool // to take packets from network devices, only until the sockets are open
}

// rights returns the rights that a node needs for its configuration. Directors make no checks.
func (s source) rights(c *Config) (r rights) {
	if s.agent == "" {
		return rights{devices: len(c.Listen.XDP) > 0}
	}
	var all []check.Check
	for _, z := range c.Zones {
		for _, svc := range z.Services {
			all = append(append(all, svc.Checks...), svc.Check)
		}
		for _, a := range z.Announced {
			all = append(all, a.Check)
		}
	}
	for _, region := range c.Regions {
		all = append(all, region.Backends.Check)
	}
	return rights{
		programs: slices.ContainsFunc(all, check.Check.RunsProgram), echoes: slices.ContainsFunc(all, check.Check.SendsEchoes),
	}
}
