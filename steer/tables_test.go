package steer_test

import (
	"math"
	"os"
	"path/filepath"
	"testing"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// If a new table puts everybody at one region, all people of the other regions move there. Services that do not choose by distance do not count.
func TestCompareTables(t *testing.T) {
	weighted, near := service("weighted", "us-east", "eu-west"), service("nearest", fiveRegions...)
	weighted.Name, near.Rules = "weighted", []zones.RuleConfig{{Countries: []string{"DE"}, Regions: [][]string{{"us-west"}}}}
	set := loadSet(t, weighted, near)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "o.csv"), []byte("0.0.0.0/0,us-east\n::/0,us-east\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	all := geo.Load(geo.Config{Overrides: "o.csv"}, dir, []geo.Site{steer.Site(set.Regions[0])}, nil, func(key string, value any, accepted string) { t.Error(key, value, accepted) })

	ranked, svc := rank(set), set.Services[1]
	now := steer.Build(steer.Input{Rankings: ranked, View: steer.Assume(set, steer.Assumption{})})
	answerer := func(c geo.Crowd) steer.Answerer { return now.Answerer(svc, c) }
	want := 1.0
	for _, r := range now.Compare(svc, ranked.Table.Crowds(), answerer, answerer).Regions {
		if r.Region == "us-east" {
			want -= r.Before
		}
	}
	f := steer.CompareTables(set, world(), all)
	if f.Service != svc.Name || math.Abs(f.Moved-want) > 0.01 {
		t.Errorf("%.3f of the people move for %q, want %.3f", f.Moved, f.Service, want)
	}
	moved := 0.0
	for _, m := range f.Moves {
		if moved += m.People; m.To != "us-east" || m.Country == "DE" { // a rule keeps DE in us-west
			t.Errorf("%+v", m)
		}
	}
	if math.Abs(moved-f.Moved) > 1e-9 {
		t.Errorf("the moves have %.3f of the people, want %.3f", moved, f.Moved)
	}
	if f := steer.CompareTables(set, world(), world()); f.Moved != 0 {
		t.Errorf("%.3f of the people move, although nothing changed", f.Moved)
	}
	if f := steer.CompareTables(set, all, world()); math.Abs(f.Moved-want) > 0.02 { // overrides leave each network in its country, so its people are known
		t.Errorf("without the overrides, %.3f of the people move back, want %.3f", f.Moved, want)
	}
}
