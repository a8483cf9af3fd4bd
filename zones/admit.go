package zones

import (
	"fmt"
	"math"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// Bounds of what one region announces in one subtree.
const (
	maxAnnouncedEndpoints = 256 // different ones. Agents of eight regions check each of them every second
	leavingShare          = 3   // the bounds are so many times higher for names that leave. They add up for a whole day
)

// An Announcement is what a region says of a name. A name can have several, such as one for IPv4 and one for IPv6.
type Announcement struct {
	Name    string   // with or without the final dot
	Targets []string // addresses, or a host name
	TTL     int      // 0: that of the subtree
	Weight  float64  // 0: the capacity of the region
	Steer   string   // "": the policy of the subtree
	Leaving bool     // the region wants to remove the name, but it is still served
}

// A Gate takes the announcements of one region, and keeps the parts that the zones allow. Agents and directors use the same gate.
type Gate struct {
	Problems []string // what was refused or changed, and why

	set    *Set
	region int                       // position in Set.Regions; -1 if it is not there
	names  map[string]*announcedName // by absolute name, lower case
	used   map[*Subtree]*usage
}

// An announcedName is a name of one region, with all that was admitted for it.
type announcedName struct {
	subtree   *Subtree
	wire      string
	endpoints []string // sorted
	ttl       int
	weight    float64
	steer     string
}

// usage is how much of a subtree one region uses.
type usage struct {
	names     int
	endpoints map[string]bool
}

// Gate returns a gate for the announcements of a region. s must be a set without announced names.
func (s *Set) Gate(region string) *Gate {
	at := slices.IndexFunc(s.Regions, func(r Region) bool { return r.Name == region })
	return &Gate{set: s, region: at, names: map[string]*announcedName{}, used: map[*Subtree]*usage{}}
}

// Admit returns the part of an announcement that is allowed, in a canonical form: in lower case, without final dots, and with sorted targets. ok is false if
// no part is allowed. If a bound is reached, earlier announcements win. So those that leave must come last.
func (g *Gate) Admit(a Announcement) (admitted Announcement, ok bool) {
	a.Name = strings.ToLower(strings.TrimSuffix(a.Name, "."))
	n := g.names[a.Name+"."]
	if n == nil {
		var why string
		if n, why = g.newName(a); n == nil {
			g.problem(a, "is not served: %s", why)
			return a, false
		}
	}
	if a.Targets = g.admitTargets(a, n); len(a.Targets) == 0 {
		return a, false
	}
	if g.names[a.Name+"."] == nil {
		g.names[a.Name+"."] = n
		g.used[n.subtree].names++
	}
	g.admitSettings(&a, n)
	return a, true
}

func (g *Gate) problem(a Announcement, format string, args ...any) {
	g.Problems = append(g.Problems, fmt.Sprintf("%+.253q ", a.Name)+fmt.Sprintf(format, args...))
}

// bound returns a bound for an announcement.
func (a *Announcement) bound(usual int) int {
	if a.Leaving {
		return leavingShare * usual
	}
	return usual
}

// newName returns a name without endpoints, or why the region may not announce it.
func (g *Gate) newName(a Announcement) (n *announcedName, why string) {
	wire, err := wireName(a.Name + ".")
	if err != nil || !isHostName(strings.TrimPrefix(a.Name, "*.")) {
		return nil, `a name can have only letters, digits and "-", and can begin with "*."`
	}
	t := g.set.subtreeOf(wire)
	switch {
	case t == nil:
		return nil, "no item of zones[].announced allows this name"
	case !slices.ContainsFunc(t.Template.Members, func(m Member) bool { return m.Region == g.region }):
		return nil, "announced[].regions does not list this region"
	}
	switch m := g.set.Find([]byte(wire)); {
	case m.Kind == Exact && m.Node.Service != nil:
		return nil, "the configuration has a service with this name"
	case m.Kind == Wildcard && t.signed && wire[m.Encloser:] != parent(wire):
		return nil, fmt.Sprintf("in a signed zone, it would take the names above it away from the wildcard %s", m.Node.Name)
	}
	if accepted, found := g.set.collision(wire, t.Template.Zone, t.Template.CNAME); found != 0 {
		return nil, fmt.Sprintf("the zone file already has %s records for it. Delete them there, or announce another name", dns.Type(found))
	} else if accepted != "" {
		return nil, "it must be " + accepted
	}
	if g.used[t] == nil {
		g.used[t] = &usage{endpoints: map[string]bool{}}
	}
	if most := a.bound(t.maxNames); g.used[t].names >= most {
		return nil, fmt.Sprintf("the region already has %d names under %s Raise announced[].max_names", most, t.Under)
	}
	return &announcedName{subtree: t, wire: wire}, ""
}

// isHostName tells if a name in lower case has only letters, digits and hyphens. So nobody can announce a name such as _acme-challenge.
func isHostName(name string) bool {
	return name != "" && name[len(name)-1] != '.' &&
		!strings.ContainsFunc(name, func(c rune) bool { return (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '-' && c != '.' })
}

// subtreeOf returns the smallest subtree with a name, nil if there is none.
func (s *Set) subtreeOf(wire string) (found *Subtree) {
	for _, t := range s.Subtrees {
		if isWithin(wire, t.wire) && (found == nil || len(t.wire) > len(found.wire)) {
			found = t
		}
	}
	return found
}

// admitTargets adds the allowed targets of an announcement to its name, and returns them.
func (g *Gate) admitTargets(a Announcement, n *announcedName) (allowed []string) {
	if len(a.Targets) == 0 {
		g.problem(a, "is not served: it has no address")
	}
	used, most := g.used[n.subtree], MaxAddresses
	if n.subtree.Template.CNAME {
		most = 1
	}
	told := false
	for _, text := range slices.Sorted(slices.Values(a.Targets)) {
		endpoint, why := n.subtree.endpoint(text)
		at, known := slices.BinarySearch(n.endpoints, endpoint)
		switch {
		case why != "" || known:
		case endpoint == a.Name+".":
			why = "a name cannot point to itself"
		case len(n.endpoints) >= most:
			why = fmt.Sprintf("a name can have at most %d addresses, or 1 host name, in each region", MaxAddresses)
		case !used.endpoints[endpoint] && len(used.endpoints) >= a.bound(maxAnnouncedEndpoints):
			why = fmt.Sprintf("the region already uses %d addresses for this item of zones[].announced. Use fewer, or add an item", len(used.endpoints))
		default:
			n.endpoints, used.endpoints[endpoint] = slices.Insert(n.endpoints, at, endpoint), true
		}
		if why == "" {
			allowed = append(allowed, strings.TrimSuffix(endpoint, "."))
		} else if !told {
			told = true
			g.problem(a, "does not get the address %+.253q: %s", text, why)
		}
	}
	slices.Sort(allowed)
	return slices.Compact(allowed)
}

// endpoint returns a target as Member.Endpoints has it, or why it is not allowed.
func (t *Subtree) endpoint(target string) (endpoint, why string) {
	a, err := netip.ParseAddr(target)
	switch {
	case !t.Template.CNAME && err != nil:
		return "", "it is not an IP address. For host names, use announced[].cnames"
	case !t.Template.CNAME && (a.Is4In6() || a.IsUnspecified() || a.IsMulticast() || !slices.ContainsFunc(t.networks, func(n netip.Prefix) bool { return n.Contains(a) })):
		return "", "it is not in announced[].addresses"
	case !t.Template.CNAME:
		return a.String(), ""
	}
	host := strings.ToLower(strings.TrimSuffix(target, "."))
	if _, err := wireName(host + "."); err != nil || !isHostName(host) || !slices.ContainsFunc(t.domains, func(d string) bool { return strings.HasSuffix("."+host+".", "."+d) }) {
		return "", "it is not a host name below announced[].cnames"
	}
	return host + ".", ""
}

// admitSettings keeps the settings of an announcement within their bounds, and adds them to its name. If a name has several announcements, the lowest numbers count.
func (g *Gate) admitSettings(a *Announcement, n *announcedName) {
	t := n.subtree
	if ttl := min(max(a.TTL, t.minTTL), t.maxTTL); a.TTL != 0 && a.TTL != ttl {
		g.problem(*a, "gets the TTL %d instead of %d: see announced[].min_ttl and max_ttl", ttl, a.TTL)
		a.TTL = ttl
	}
	if capacity := g.set.Regions[g.region].Capacity; !(a.Weight == 0 || a.Weight >= capacity*leastWeight && a.Weight <= capacity) {
		weight := min(max(a.Weight, capacity*leastWeight), capacity)
		if math.IsNaN(weight) {
			weight = capacity
		}
		g.problem(*a, "gets the weight %g: a weight must be a number from %g to the capacity of the region, %g", weight, capacity*leastWeight, capacity)
		a.Weight = weight
	}
	if a.Steer != "" && !slices.ContainsFunc(t.policies, func(p Policy) bool { return p.String() == a.Steer }) {
		g.problem(*a, "keeps the policy %s: announced[].allow_steer does not list %+.20q", t.Template.Policy, a.Steer)
		a.Steer = ""
	}
	n.ttl, n.weight, n.steer = lowest(n.ttl, a.TTL), lowest(n.weight, a.Weight), lowest(n.steer, a.Steer)
}

// leastWeight is the lowest weight as a part of the capacity. A weight of 0 would leave a name without a region.
const leastWeight = 0.001

// lowest returns the lower one of two settings. A zero is no setting.
func lowest[T int | float64 | string](a, b T) (none T) {
	if a == none || b == none {
		return max(a, b)
	}
	return min(a, b)
}

// Has tells if a name was admitted. It is in lower case, and has no final dot.
func (g *Gate) Has(name string) bool { return g.names[name+"."] != nil }

// Names returns how many names were admitted.
func (g *Gate) Names() int { return len(g.names) }

// Endpoints returns the admitted endpoints in a subtree, sorted.
func (g *Gate) Endpoints(t *Subtree) (all []string) {
	if used := g.used[t]; used != nil {
		for e := range used.endpoints {
			all = append(all, e)
		}
	}
	slices.Sort(all)
	return all
}
