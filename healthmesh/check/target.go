package check

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A Target is one endpoint, and how it is checked.
type Target struct {
	ID       health.EndpointID
	Name     string  // for logs: "www.geo.example.com. 127.0.1.1"
	Service  string  // absolute name
	Group    string  // of an announced endpoint: the name under which the mesh knows all of its services; otherwise ""
	Region   string  // that the endpoint is in
	Endpoint string  // address or host name
	Checks   []Check // with their defaults filled in; without any, the target is not checked, and reported only where its region's backends are watched
	Need     int     // how many of Checks must succeed; 0: all
}

// Remote says whether agents of other regions can check the target. They cannot run its programs.
func (t Target) Remote() bool {
	return slices.ContainsFunc(t.Checks, func(c Check) bool { return c.Type != "" && !c.RunsProgram() })
}

// Falling returns how long before its report of a timeout an agent of another region has certainly lost the connection. Two checks have failed by then, and
// the first one can have worked for half of its time.
func (t Target) Falling() time.Duration {
	shortest := health.WitnessTimeout
	for _, c := range t.Checks {
		if c.mayBeSilent(t.Endpoint) {
			shortest = min(shortest, c.Silence()*3/2)
		}
	}
	return shortest
}

// Rising returns the longest time in which its region's agents notice that the endpoint works again.
func (t Target) Rising() (longest time.Duration) {
	for _, c := range t.Checks {
		longest = max(longest, time.Duration(c.Rise)*c.Interval*11/10+c.Timeout) // intervals are up to a tenth longer
	}
	return longest
}

// host is the name by which the endpoint is asked.
func (t Target) host(c Check) string {
	if c.Host != "" {
		return c.Host
	}
	name := strings.TrimSuffix(t.Service, ".")
	if rest, ok := strings.CutPrefix(name, "*"); ok {
		name = "wildcard" + rest
	}
	return name
}

// Key is equal for checks that differ in nothing, so that these are run once.
func (t Target) Key(c Check) string {
	host, about := "", ""
	if kinds[c.Type].has("host") {
		host = t.host(c)
	}
	if c.Type == Exec {
		about = t.Service + " " + t.Region // the program is told
	}
	return fmt.Sprintf("%q %q %q %+v", t.Endpoint, host, about, c)
}
