package main

import (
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
	return "; changed: " + strings.Join(parts, ", ")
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
