package steer

import (
	"cmp"
	"maps"
	"slices"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

// maxExact is how many different sets of regions are ranked exactly for announced names. Each costs up to a millisecond after a change of health. These are the sets with
// the most names. For the other sets, a client counts as if it were in the nearest region of the subtree.
const maxExact = 128

// A mapKey has all that decides the map of an announced service.
type mapKey struct {
	subtree *zones.Subtree
	policy  zones.Policy
	members string // a byte for each member of the template: 1 if the service has it. "": all members
	coarse  bool   // see maxExact
}

// WithAnnounced returns the rankings for a set that zones.Set.With made from r.Set. It reuses the maps of previous, which can be nil.
func (r *Rankings) WithAnnounced(set *zones.Set, previous *Rankings) *Rankings {
	if set == r.Set {
		return r
	}
	next := *r
	next.Set, next.services, next.announced = set, slices.Clone(r.services), map[mapKey]*geo.Map{}
	var known map[mapKey]*geo.Map
	if previous != nil && previous.Table == r.Table {
		known = previous.announced
	}
	lists, announced := listsOf(r.Set), set.Services[len(r.Set.Services):]
	templates := map[*zones.Subtree]ranked{}
	for _, t := range set.Subtrees {
		templates[t] = ranked{preference: preference(t.Template, set.Regions, lists), private: privateNetworksOf(t.Template)}
	}
	for i, key := range mapKeys(announced) {
		svc := announced[i]
		// The rules of a template are slow to compile, and the same for all of its services.
		withoutRules, template := *svc, templates[svc.Subtree]
		withoutRules.Rules = nil
		one := newRanked(&withoutRules, set.Regions, lists)
		for j, rule := range template.preference.Rules {
			rule.Groups = svc.Rules[j].Groups
			one.preference.Rules = append(one.preference.Rules, rule)
		}
		if one.private = template.private; key.subtree != nil {
			if key.coarse {
				one.preference.Anchors = anchors(template.preference.Sites)
			}
			one.network = next.mapOf(key, known, lists)
			one.rankings = one.network.Rankings
		}
		next.services = append(next.services, one)
	}
	return &next
}

// mapKeys returns the key of each service. It is zero for a service that needs no map.
func mapKeys(services []*zones.Service) []mapKey {
	keys, names := make([]mapKey, len(services)), map[mapKey]int{}
	for i, svc := range services {
		if !dependsOnPlace(svc) {
			continue
		}
		keys[i] = mapKey{subtree: svc.Subtree, policy: svc.Policy}
		all := svc.Subtree.Template.Members
		if len(svc.Members) == len(all) {
			continue
		}
		has, rest := make([]byte, len(all)), svc.Members
		for j, m := range all {
			if len(rest) > 0 && rest[0].Region == m.Region {
				has[j], rest = 1, rest[1:]
			}
		}
		if keys[i].members = string(has); len(svc.Members) > 1 { // one region has few rankings anyway
			names[keys[i]] += len(svc.Names)
		}
	}
	byUse := slices.SortedFunc(maps.Keys(names), func(a, b mapKey) int {
		return cmp.Or(names[b]-names[a], cmp.Compare(a.subtree.Under, b.subtree.Under), cmp.Compare(a.members, b.members), cmp.Compare(a.policy, b.policy))
	})
	coarse := map[mapKey]bool{}
	for _, key := range byUse[min(len(byUse), maxExact):] {
		coarse[key] = true
	}
	for i, key := range keys {
		keys[i].coarse = coarse[key]
	}
	return keys
}

// mapOf returns the map for a key, and notes that it is in use. A map for some members is a subset of the map for all.
func (r *Rankings) mapOf(key mapKey, known map[mapKey]*geo.Map, lists networkLists) *geo.Map {
	m := cmp.Or(r.announced[key], known[key])
	if key.members != "" {
		all := r.mapOf(mapKey{subtree: key.subtree, policy: key.policy, coarse: key.coarse}, known, lists)
		if m == nil {
			var keep []uint16
			for j, has := range []byte(key.members) {
				if has == 1 {
					keep = append(keep, uint16(j))
				}
			}
			m = all.Subset(keep)
		}
	} else if m == nil {
		template := *key.subtree.Template
		template.Policy = key.policy
		p := preference(&template, r.Set.Regions, lists)
		if key.coarse {
			p.Anchors = anchors(p.Sites)
		}
		m = r.Table.Rank(p)
	}
	r.announced[key] = m
	return m
}

func anchors(sites []geo.Site) []geo.Point {
	all := make([]geo.Point, len(sites))
	for i, s := range sites {
		all[i] = s.Point
	}
	return all
}
