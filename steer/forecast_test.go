package steer_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// Services with the same TrafficKey have the same forecast. simulate computes it only once for them. Services with another forecast have another key.
func TestTrafficKey(t *testing.T) {
	changed := func(change func(*zones.ServiceConfig)) zones.ServiceConfig {
		s := service("nearest", "us-east", "eu-west", "ap-south")
		change(&s)
		return s
	}
	band := 9000.
	last := &zones.LastResortConfig{Addresses: []string{"192.0.2.99"}}
	services := []zones.ServiceConfig{
		changed(func(*zones.ServiceConfig) {}),
		changed(func(s *zones.ServiceConfig) { s.TTL = 60 }),
		changed(func(s *zones.ServiceConfig) { s.BandKM = &band }),
		changed(func(s *zones.ServiceConfig) { s.Regions = s.Regions[1:] }),
		changed(func(s *zones.ServiceConfig) { s.Regions = s.Regions[:1]; s.LastResort = last }),
		changed(func(s *zones.ServiceConfig) { s.Regions = s.Regions[:1] }),
		changed(func(s *zones.ServiceConfig) {
			s.Rules = []zones.RuleConfig{{Countries: []string{"US"}, Regions: [][]string{{"us-east"}}, Only: true}}
		}),
		changed(func(s *zones.ServiceConfig) {
			s.Rules = []zones.RuleConfig{{Countries: []string{"US"}, Regions: [][]string{{"us-east"}}, Only: true, LastResort: last}}
		}),
	}
	for _, policy := range []string{"failover", "weighted", "round-robin"} {
		services = append(services, service(policy, "us-east", "eu-west", "ap-south"))
	}
	for i := range services {
		services[i].Name = string(rune('a' + i))
	}
	set := loadSet(t, services...)
	ranked := rank(set)
	s := steer.Build(steer.Input{Rankings: ranked, View: steer.Assume(set, steer.Assumption{Down: []string{"us-east"}})})
	keys, forecasts := map[string]*steer.Forecast{}, 0
	for _, svc := range set.Services {
		of := func(c geo.Crowd) steer.Answerer { return s.Answerer(svc, c) }
		f, key := s.Compare(svc, ranked.Table.Crowds(), of, of), s.TrafficKey(svc)
		f.Service = ""
		if keys[key] == nil {
			forecasts++
			keys[key] = f
		}
		if !reflect.DeepEqual(keys[key], f) {
			t.Errorf("%s has the key of a service with another forecast: %+v and %+v", svc.Name, f, keys[key])
		}
	}
	if want := len(services) - 1; forecasts != want { // only the TTL of the second one is different
		t.Errorf("%d services have %d keys, want %d", len(services), forecasts, want)
	}
}

// The distance before a change comes from the old configuration, because the new one may not have the region.
func TestDistancesBeforeAndAfter(t *testing.T) {
	snapshot := func(regions ...string) *steer.Snapshot {
		set := loadSet(t, service("failover", regions...))
		return steer.Build(steer.Input{Rankings: rank(set), View: steer.Assume(set, steer.Assumption{})})
	}
	compare := func(before, after *steer.Snapshot) []steer.Traffic {
		svc := after.Set.Services[0]
		return after.Compare(svc, world().Crowds(), func(c geo.Crowd) steer.Answerer { return before.Answerer(before.Set.Services[0], c) },
			func(c geo.Crowd) steer.Answerer { return after.Answerer(svc, c) }).Regions
	}
	before, after := snapshot("us-east", "eu-west"), snapshot("eu-west", "ap-south")
	old, now := compare(before, before)[0], compare(after, after)[0]
	if old.KM < 5000 || old.KMBefore != old.KM {
		t.Errorf("without a change: %+v", old)
	}
	want := []steer.Traffic{{Region: "eu-west", After: now.After, KM: now.KM}, {Region: "us-east", Before: old.Before, KMBefore: old.KMBefore}}
	if got := compare(before, after); !slices.Equal(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}
