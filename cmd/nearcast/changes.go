package main

import (
	"cmp"
	"fmt"
	"maps"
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
		if was, ok := before[name]; !ok {
			names = append(names, "service "+name+" (new)")
		} else if !reflect.DeepEqual(was, settings) {
			names = append(names, "service "+name+changedKeys(was, settings))
		}
	}
	slices.Sort(names)
	return names
}

const maxChangedKeys = 3 // that a reload names for one service

// shownValues are the keys whose values a reload names. Others, such as the headers of a check, can have secrets.
var shownValues = []string{"type", "port", "path", "host", "ttl", "steer", "need", "region", "addresses", "cname", "weight"}

// changedKeys says which keys differ between two settings, so that an operator can go back without a copy of the old file.
func changedKeys(old, next any) string {
	was, is := map[string]string{}, map[string]string{}
	flatten("", reflect.ValueOf(old), was)
	flatten("", reflect.ValueOf(next), is)
	all := maps.Clone(was)
	maps.Copy(all, is)
	var changes []string
	for _, key := range slices.Sorted(maps.Keys(all)) {
		switch {
		case was[key] == is[key]:
		case slices.Contains(shownValues, key[strings.LastIndex(key, ".")+1:]):
			changes = append(changes, fmt.Sprintf("%s from %.100s to %.100s", key, cmp.Or(was[key], "not set"), cmp.Or(is[key], "not set")))
		default:
			changes = append(changes, key)
		}
	}
	if more := len(changes) - maxChangedKeys; more > 0 {
		changes = append(changes[:maxChangedKeys], fmt.Sprintf("and %d more", more))
	}
	if changes == nil {
		return ""
	}
	return " (" + strings.Join(changes, ", ") + ")"
}

// flatten notes the values that are set, by their keys.
func flatten(key string, v reflect.Value, into map[string]string) {
	switch {
	case v.IsZero():
	case v.Kind() == reflect.Pointer && v.Elem().Kind() != reflect.Struct: // it is set, even if it points to zero
		into[key] = fmt.Sprint(v.Elem())
	case v.Kind() == reflect.Pointer:
		flatten(key, v.Elem(), into)
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		for i := range v.Len() {
			flatten(fmt.Sprintf("%s[%d]", key, i), v.Index(i), into)
		}
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if tag, ok := field.Tag.Lookup("mapstructure"); ok && tag != "-" {
				name, _, _ := strings.Cut(tag, ",")
				flatten(strings.Trim(key+"."+name, "."), value, into)
			}
		}
	default:
		into[key] = fmt.Sprint(v)
	}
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
