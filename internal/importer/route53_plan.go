package importer

import (
	"errors"
	"math"
	"reflect"
	"slices"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

var errNested = errors.New("one service cannot express this tree of aliases")

// allClients are the networks of a rule that matches each client.
var allClients = []string{"0.0.0.0/0", "::/0"}

// A plan turns a tree into the policy, the regions and the rules of a service.
type plan struct {
	*draft
	*zones.ServiceConfig
	checked []*node // the leaves that became regions
}

// A group has leaves that share clients. Their parts add up to 1.
type group []share

type share struct {
	leaf *node
	part float64
}

func (p *plan) steer(n *node) error {
	if n.policy == failover && len(n.branches) == 2 {
		// Agents check all regions of a service, but not its last resort. So a secondary without a check is safe there.
		primary, secondary := n.branches[0].to, n.branches[1].to
		if secondary.isLeaf() && (primary.isChecked() && !secondary.isChecked() || primary.dependsOnPlace()) {
			if secondary.isChecked() {
				p.note(Differs, "the record %q becomes the last_resort, which has no health check", n.branches[1].SetIdentifier)
			}
			if p.LastResort != nil {
				return errNested
			}
			p.LastResort = new(secondary.answer())
			return p.steer(primary)
		}
	}
	switch n.policy {
	case latency, geoproximity:
		return p.byDistance(n)
	case geolocation:
		return p.byLocation(n)
	case multivalue:
		p.Steer, p.Answers = "round-robin", zones.MaxAnswers
		for _, l := range n.leaves() {
			p.add(group{{l, 1}}, nil)
		}
		return nil
	}
	groups, err := p.groups(n)
	if err != nil {
		return err
	}
	names := p.addAll(groups)
	if p.Steer = "failover"; len(p.Regions) > len(names) {
		if p.Steer = "weighted"; len(names) > 1 {
			p.Rules = []zones.RuleConfig{{Networks: allClients, Regions: names}}
		}
	}
	return nil
}

func (n *node) dependsOnPlace() bool {
	return n.policy.byDistance() || n.policy == geolocation
}

// groups returns the leaves of a tree that does not depend on the client. A group gets clients only if all groups before it fail.
func (p *plan) groups(n *node) (all []group, _ error) {
	switch n.policy {
	case "":
		return []group{{{n, 1}}}, nil
	case failover:
		for _, b := range n.branches {
			groups, err := p.groups(b.to)
			if err != nil {
				return nil, err
			}
			all = append(all, groups...)
		}
		return all, nil
	case weighted:
		// Records with the weight 0 share the clients equally if all others fail.
		var active, standby group
		for _, b := range n.branches {
			g, err := p.oneGroup(b.to)
			if err != nil {
				return nil, err
			}
			if len(g) > 1 && b.to.isChecked() {
				p.note(Differs, "if an endpoint of %s fails, all other endpoints share its clients. Route 53 keeps these clients in this group", b.AliasTarget.DNSName)
			}
			if *b.Weight == 0 {
				standby = standby.with(g, 1)
			} else {
				active = active.with(g, float64(*b.Weight))
			}
		}
		for _, g := range []group{active, standby} {
			if len(g) > 1 {
				p.notes = append(p.notes, Note{Differs, "weighted records", "a client network keeps its answer, and the weights decide how many networks get each answer. Route 53 chooses again for each query"})
			}
			if g != nil {
				all = append(all, g.normal())
			}
		}
		return all, nil
	}
	return nil, errNested
}

func (p *plan) oneGroup(n *node) (group, error) {
	groups, err := p.groups(n)
	if err != nil || len(groups) > 1 {
		return nil, errNested
	}
	return groups[0], nil
}

// with adds the leaves of another group, which has a weight. Leaves with the same answer become one.
func (g group) with(other group, weight float64) group {
	for _, s := range other {
		if i := slices.IndexFunc(g, func(o share) bool { return reflect.DeepEqual(o.leaf.answer(), s.leaf.answer()) }); i >= 0 {
			both := *g[i].leaf
			both.health = slices.Concat(both.health, s.leaf.health)
			g[i] = share{&both, g[i].part + weight*s.part}
		} else {
			g = append(g, share{s.leaf, weight * s.part})
		}
	}
	return g
}

// normal makes the parts add up to 1.
func (g group) normal() group {
	sum := 0.0
	for _, s := range g {
		sum += s.part
	}
	for i := range g {
		g[i].part /= sum
	}
	return g
}

// byDistance gives each branch the regions at one place. With band_km 0, only regions at the same place share clients.
func (p *plan) byDistance(n *node) error {
	p.Steer, p.BandKM = "nearest", new(0.0)
	if n.policy == latency {
		p.notes = append(p.notes, Note{Differs, "latency records", `clients get the nearest region in km. Route 53 measures the latency. "nearcast simulate --against" shows who would move`})
	}
	places, err := p.placesOf(n.branches)
	if err != nil {
		return err
	}
	for i, b := range n.branches {
		g, err := p.oneGroup(b.to)
		if err != nil {
			return err
		}
		p.add(g, &places[i])
	}
	return nil
}

// byLocation writes a rule for each location, the smallest first. If a location fails, Route 53 tries the larger ones around it, and no others.
func (p *plan) byLocation(n *node) error {
	p.Steer = "weighted" // it decides only for clients without a rule
	p.notes = append(p.notes, Note{Differs, "geolocation records", "nearcast has another geographic database, so some clients are in another country or continent"})
	regions := map[geoLocation][][]string{}
	for _, b := range n.branches {
		groups, err := p.groups(b.to)
		if err != nil {
			return err
		}
		regions[*b.GeoLocation] = p.addAll(groups)
	}
	if regions[everywhere] == nil {
		p.note(Differs, "there is no default record, so Route 53 gives no address to clients in other locations. nearcast gives them one of the regions")
	}
	var subdivisions, countries, continents, rest []zones.RuleConfig
	for _, b := range n.branches {
		at := *b.GeoLocation
		rule := zones.RuleConfig{Only: true, LastResort: p.LastResort}
		for _, around := range []geoLocation{at, {CountryCode: at.CountryCode}, {ContinentCode: geo.ContinentOf(at.CountryCode)}, everywhere} {
			rule.Regions = appendNew(rule.Regions, regions[around])
		}
		switch {
		case at == everywhere:
			rule.Networks = allClients
			rest = append(rest, rule)
		case at.SubdivisionCode != "":
			rule.Subdivisions = []string{at.CountryCode + "-" + at.SubdivisionCode}
			subdivisions = addRule(subdivisions, rule)
		case at.CountryCode != "":
			rule.Countries = []string{at.CountryCode}
			countries = addRule(countries, rule)
		default:
			rule.Continents = []string{at.ContinentCode}
			continents = addRule(continents, rule)
		}
	}
	p.Rules = slices.Concat(subdivisions, countries, continents, rest)
	return nil
}

// addRule adds a rule to others of its kind. Rules with the same regions become one.
func addRule(all []zones.RuleConfig, r zones.RuleConfig) []zones.RuleConfig {
	i := slices.IndexFunc(all, func(o zones.RuleConfig) bool { return reflect.DeepEqual(o.Regions, r.Regions) })
	if i < 0 {
		return append(all, r)
	}
	o := &all[i]
	o.Subdivisions, o.Countries, o.Continents = append(o.Subdivisions, r.Subdivisions...), append(o.Countries, r.Countries...), append(o.Continents, r.Continents...)
	return all
}

// appendNew appends groups of regions, without the regions that are already there.
func appendNew(all, more [][]string) [][]string {
	for _, names := range more {
		have := slices.Concat(all...)
		if names = slices.DeleteFunc(slices.Clone(names), func(n string) bool { return slices.Contains(have, n) }); len(names) > 0 {
			all = append(all, names)
		}
	}
	return all
}

func (p *plan) addAll(groups []group) (names [][]string) {
	for _, g := range groups {
		names = appendNew(names, [][]string{p.add(g, nil)})
	}
	return names
}

// add makes each leaf of a group a region of the service, and returns their names. at is their place, nil if it does not matter.
// Then a leaf uses a region that already has its answer and weight.
func (p *plan) add(g group, at *region) (names []string) {
	for _, s := range g {
		a := s.leaf.answer()
		m := zones.MemberConfig{Addresses: a.Addresses, CNAME: a.CNAME}
		if len(g) > 1 {
			const digits = 1e6 // enough for a weight of 1 in 255 on two levels
			m.Weight = new(max(math.Round(100*s.part*digits), 1) / digits)
		}
		i := slices.IndexFunc(p.Regions, func(o zones.MemberConfig) bool {
			o.Region = ""
			return at == nil && reflect.DeepEqual(o, m)
		})
		if i < 0 {
			m.Region = p.useRegion(at, s.leaf)
			i, p.Regions = len(p.Regions), append(p.Regions, m)
		}
		names, p.checked = append(names, p.Regions[i].Region), append(p.checked, s.leaf)
	}
	return names
}
