package steer

import (
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

func (e *Explanation) add(stage, format string, args ...any) {
	e.Stages = append(e.Stages, Stage{stage, fmt.Sprintf(format, args...)})
}

// stages describes the effect of each stage, in the order in which they ran.
func (x *explainer) stages(e *Explanation, l geo.Location) {
	svc, g := x.svc, x.choice
	var states, order []string
	for _, c := range e.Candidates {
		states = append(states, c.Region+" "+c.State)
		order = append(order, c.Region)
	}
	e.add("state", "%s", strings.Join(states, ", "))
	if text := x.guardText(x.view, svc, x.pick.family); text != "" {
		e.add("guard", "%s", text)
	}
	rank, group := describeRanking(svc, l, len(g.nearest()))
	if i := x.Rankings.services[svc.Index].preference.Rule(l); i >= 0 {
		e.add("rule", "%s", x.ruleText(i))
		rank = fmt.Sprintf("rule %d, then %s", i+1, rank)
		if slices.ContainsFunc(svc.Rules[i].Groups, func(g []uint16) bool { return slices.Contains(g, x.choice.members[0]) }) {
			group = "the first live region of the rule, and those in brackets with it"
		}
	}
	if x.Rankings.services[svc.Index].preference.Anchors != nil {
		rank += fmt.Sprintf(" (as seen from the region that is nearest to the client, because the announced names have more than %d different sets of regions)", maxExact)
	}
	e.add("rank", "%s: %s", rank, strings.Join(order, ", "))
	if g.lastResort != nil {
		e.add("group", "no region is up, so the last resort answers: %s", strings.Join(g.lastResort.Endpoints(), ", "))
		return
	}
	if g.tier == Waiting {
		e.add("group", "%s (no region is up, so a region that waits answers)", x.names(svc, g.members))
	} else if g.failOpen {
		e.add("group", "%s (no region is up, so all count as up)", x.names(svc, g.members))
	} else {
		e.add("group", "%s (%s)", x.names(svc, g.nearest()), group)
	}
	if text := x.spillText(svc, g.priorityGroups); text != "" {
		e.add("spill", "%s", text)
	}
	x.picked(e)
	if text := x.ttlText(); text != "" {
		e.add("ttl", "%s", text)
	}
}

// ttlText says why the answer has a shorter TTL than others of the service. Otherwise it returns "".
func (x *explainer) ttlText() string {
	var leaving []string
	for _, j := range x.choice.members {
		if x.members[x.svc.Index][j].ttl < x.svc.TTL && (x.svc.Answers > 1 || slices.Contains(x.pick.Members[:x.pick.N], j)) {
			leaving = append(leaving, x.regionName(x.svc, j))
		}
	}
	for _, set := range x.pick.Sets[:x.pick.N] {
		if set != nil && set.TTL < x.svc.TTL && leaving != nil {
			return fmt.Sprintf("%d s instead of %d s, so that clients leave %s in time: a drain is planned", set.TTL, x.svc.TTL, strings.Join(leaving, ", "))
		}
	}
	return ""
}

// picked names the picked regions, and says if they have records.
func (x *explainer) picked(e *Explanation) {
	members := x.pick.Members[:x.pick.N]
	how := "the only region in the group"
	if len(x.choice.members) > 1 {
		_, share := shareNetwork(x.client.Addr)
		network, _ := x.client.Addr.Prefix(share)
		how = describePick(x.svc, network)
	}
	var empty []uint16
	for i, j := range members {
		if x.pick.Sets[i] == nil {
			empty = append(empty, j)
		}
	}
	if empty != nil {
		how += fmt.Sprintf("; no %s records in %s", x.pick.family, x.names(x.svc, empty))
	}
	e.add("pick", "%s, %s", x.names(x.svc, members), how)
}

// String describes the place and names the network with this place.
func (p Place) String() string {
	switch {
	case p.Override != "":
		return fmt.Sprintf("region %s, by an override that includes %s", p.Override, p.Network)
	case !p.Known:
		return "unknown to the database"
	}
	where := ""
	for _, part := range []string{p.Subdivision, p.Country} {
		if part != "" {
			where += part + ", "
		}
	}
	return fmt.Sprintf("%s%.2f, %.2f, the place of %s", where, p.Latitude, p.Longitude, p.Network)
}

// ruleText describes a rule of the service, counted from 1.
func (x *explainer) ruleText(i int) string {
	r := &x.svc.Rules[i]
	var groups []string
	for _, members := range r.Groups {
		groups = append(groups, strings.Join(x.nameList(x.svc, members), " and "))
	}
	text := fmt.Sprintf("number %d, for %s: first %s", i+1, &r.Clients, strings.Join(groups, ", then "))
	if r.Groups == nil {
		return fmt.Sprintf("number %d, for %s: none of its regions announces this name", i+1, &r.Clients)
	}
	if r.Only {
		return text + ", and no other region"
	}
	return text + ", then the others"
}

// guardText names the members that the guard keeps in the answers.
func (s *Snapshot) guardText(v *view.View, svc *zones.Service, f family) string {
	var parts []string
	for j := range svc.Members {
		if s.members[svc.Index][j].state[f] == Kept {
			parts = append(parts, s.regionName(svc, uint16(j))+" stays in the answers, "+s.keptWhy(v, svc, j, f))
		}
	}
	if parts == nil {
		return ""
	}
	return strings.Join(parts, "; ")
}

// spillText names each region that refuses a part of its clients, and says where these clients go.
func (s *Snapshot) spillText(svc *zones.Service, g priorityGroups) string {
	var parts []string
	for at, j := range g.members {
		if a := g.admits(at, &s.members[svc.Index][j]); a < 1 {
			clients := "its clients"
			if g.areGuests(at) && s.members[svc.Index][j].overflow > 0 {
				clients = "the clients that come from other regions"
			}
			parts = append(parts, fmt.Sprintf("%s takes %.0f %% of %s", s.regionName(svc, j), 100*a, clients))
		}
	}
	if further := g.members[g.ends[0]:]; len(further) > 0 {
		parts = append(parts, "the other clients go to "+s.names(svc, further))
	}
	return strings.Join(parts, "; ")
}

func (s *Snapshot) names(svc *zones.Service, members []uint16) string {
	return strings.Join(s.nameList(svc, members), ", ")
}

func (s *Snapshot) nameList(svc *zones.Service, members []uint16) (names []string) {
	for _, j := range members {
		names = append(names, s.regionName(svc, j))
	}
	return names
}

// explain says which address decides, and why.
func (c *Client) explain(a Asker) string {
	source := fmt.Sprintf("%v, the address that sends the query", a.Source)
	switch c.reason {
	case bySubnet:
		return fmt.Sprintf("%v, the client subnet in the query", a.Subnet)
	case emptySubnet:
		return source + ": the client subnet in the query is empty (/0)"
	case subnetsOff:
		return source + ": this service ignores client subnets (ecs: off)"
	case privateSubnet:
		return fmt.Sprintf("%v. The client subnet %v is private, and neither a rule nor geo.overrides names it, so the resolver's address decides", a.Source, a.Subnet)
	}
	return source
}
