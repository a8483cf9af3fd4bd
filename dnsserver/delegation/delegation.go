// Package delegation checks if resolvers can get from a parent zone to the directors. It asks the servers of the parent zone and of the zone
// itself, and compares their replies with the zone's records.
//
// A check first collects replies (parent.go, child.go), and then judges them (judge.go). So it can tell a silent server from a machine that
// reaches no server at all.
package delegation

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"
)

const (
	// DefaultTimeout is the wait for one reply. Resolvers give up on a server sooner.
	DefaultTimeout = 2 * time.Second
	// tries is how often a query is sent. One lost packet must not look like a fault.
	tries = 3
	// maxNames is the most name servers in one NS set that are checked. The largest zones have 13.
	maxNames = 32
	// maxAddresses is the most addresses of one name server that are checked. Most have one or two.
	maxAddresses = 16
	// parallel is how many zones, and how many servers of each, are asked at once. With UDP and TCP, this needs at most 512 sockets.
	parallel = 16
)

// A Zone is a zone that the directors serve.
type Zone struct {
	Name      string           // absolute, lower case
	Records   []dns.RR         // nil if the zone has primaries, and no copy exists yet
	Primaries []netip.AddrPort // if set, Records is only a copy, and can be old
	Signs     bool             // the directors sign it, so they serve a higher serial than Records has
	Also      []netip.Addr     // more addresses of directors, which no NS record leads to
}

// A Checker checks delegations.
type Checker struct {
	Zones     []Zone           // all zones of the directors: one can be the parent of another, or have its name servers
	Resolvers []netip.AddrPort // find the parent zone, and the addresses of name servers; the first one that answers counts
	Port      uint16           // of all name servers
	Timeout   time.Duration    // for one reply
}

// Check returns a report for each of the zones, in their order.
func (c *Checker) Check(ctx context.Context, zones []Zone) []*Report {
	return each(zones, func(z Zone) *Report {
		k := &check{Checker: c, Report: &Report{Zone: z.Name}, zone: z}
		k.askParent(ctx)
		k.findReference(ctx)
		k.askChild(ctx)
		k.World = k.world()
		k.judge()
		return k.Report
	})
}

// A check is the work on one zone.
type check struct {
	*Checker
	*Report
	zone Zone

	parents  []*parentServer
	children []*childServer
	want     contents        // the reference for all comparisons
	source   string          // where want comes from, such as "the zone file"
	outside  map[string]host // the name servers outside of the zone
}

// add records a finding, unless the report has it already.
func (k *check) add(level Level, format string, args ...any) {
	if f := (Finding{level, fmt.Sprintf(format, args...)}); !slices.Contains(k.Findings, f) {
		k.Findings = append(k.Findings, f)
	}
}

// own returns the records of the directors' zone with this name, nil if there are none.
func (c *Checker) own(name string) []dns.RR {
	if i := slices.IndexFunc(c.Zones, func(z Zone) bool { return z.Name == name }); i >= 0 {
		return c.Zones[i].Records
	}
	return nil
}

// each calls f for all items, several at once, and returns the results in the order of the items.
func each[T, R any](items []T, f func(T) R) []R {
	results := make([]R, len(items))
	var group errgroup.Group
	group.SetLimit(parallel)
	for i, item := range items {
		group.Go(func() error { results[i] = f(item); return nil })
	}
	_ = group.Wait() // f has no errors
	return results
}
