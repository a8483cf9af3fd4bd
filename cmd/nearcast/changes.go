package main

import (
	"reflect"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// changedParts says in words which parts of a new configuration change the answers, "" if none does.
func changedParts(old, next *loaded) string {
	digest := next.plan.Digest
	digest[view.DigestKeyFile] = old.plan.Digest[view.DigestKeyFile] // the gossip key changes no answer
	parts := old.plan.Digest.Differences(digest)
	if parts == nil {
		return ""
	}
	if names := changedServices(old, next); names != nil {
		digest[view.DigestServices] = old.plan.Digest[view.DigestServices]
		parts = append(old.plan.Digest.Differences(digest), list(names))
	}
	return "; changed: " + strings.Join(parts, ", ")
}

// changedServices names the services that are new, or have other settings.
func changedServices(old, next *loaded) (names []string) {
	before := old.serviceSettings()
	for name, settings := range next.serviceSettings() {
		if !reflect.DeepEqual(before[name], settings) {
			names = append(names, "service "+name)
		}
	}
	slices.Sort(names)
	return names
}

// serviceSettings returns what the file says of each service, by its domain name.
func (l *loaded) serviceSettings() map[string]any {
	all := map[string]any{}
	for _, z := range l.Zones[:l.own] {
		for _, settings := range z.Services {
			all[l.Set.Services[len(all)].Name] = settings
		}
	}
	return all
}

// removedNames says in words which regions, zones and services a new configuration no longer has, and which regions a service no longer has. It returns "" if nothing is missing.
func removedNames(old, next *zones.Set) string {
	have := map[string]bool{}
	for _, name := range namesOf(next) {
		have[name] = true
	}
	removed := slices.DeleteFunc(namesOf(old), func(name string) bool { return have[name] })
	regionsOf := map[string][]string{} // by service
	for _, svc := range next.Services {
		for _, m := range svc.Members {
			regionsOf[svc.Name] = append(regionsOf[svc.Name], next.Regions[m.Region].Name)
		}
	}
	for _, svc := range old.Services {
		for _, m := range svc.Members {
			region := old.Regions[m.Region].Name
			if now, stays := regionsOf[svc.Name]; stays && have["region "+region] && !slices.Contains(now, region) {
				removed = append(removed, region+" from service "+svc.Name)
			}
		}
	}
	if len(removed) == 0 {
		return ""
	}
	return "; removed: " + list(removed)
}

func namesOf(s *zones.Set) (all []string) {
	for _, r := range s.Regions {
		all = append(all, "region "+r.Name)
	}
	for _, z := range s.Zones {
		all = append(all, "zone "+z.Name)
	}
	for _, svc := range s.Services {
		all = append(all, "service "+svc.Name)
	}
	return all
}
