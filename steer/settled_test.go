package steer_test

import (
	"math"
	"slices"
	"testing"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// Each case has the loads that regions would have if they kept their clients, and the loads in the end, in percent of the capacity.
func TestLoadsSettle(t *testing.T) {
	for _, c := range []struct {
		name        string
		steer       string
		loads, want map[string]float64
		down        []string
	}{
		{"no region is full", "nearest", map[string]float64{"us-east": 50, "eu-mid": 70}, map[string]float64{"us-east": 50, "eu-mid": 70, "eu-west": 0}, nil},
		{"one region is full", "nearest", map[string]float64{"eu-mid": 120}, map[string]float64{"eu-mid": 80, "eu-west": 20}, nil}, // eu-west has twice the capacity
		{"the next region is full, too", "nearest", map[string]float64{"eu-mid": 120, "eu-west": 80}, map[string]float64{"eu-mid": 80, "eu-west": 80}, nil},
		{"all regions are full", "nearest", map[string]float64{"us-east": 90, "us-west": 100, "eu-west": 120, "eu-mid": 140, "ap-south": 110},
			map[string]float64{"us-east": 106, "us-west": 106, "eu-west": 106, "eu-mid": 106, "ap-south": 106}, nil},
		{"a region fails", "nearest", map[string]float64{"eu-mid": 60, "eu-west": 60}, map[string]float64{"eu-west": 80, "eu-mid": 0}, []string{"eu-mid"}},
		{"the clients may not leave", "failover", map[string]float64{"us-east": 120}, map[string]float64{"us-east": 120, "us-west": 0}, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			set := loadSet(t, service(c.steer, fiveRegions...))
			for i := range set.Regions {
				set.Regions[i].PassesOn = true
			}
			loads := map[string]float64{}
			for region, percent := range c.loads {
				loads[region] = percent / 100
			}
			v := rank(set).Assume(steer.Assumption{Down: c.down, Loads: loads})
			if !slices.ContainsFunc(set.Regions, func(r zones.Region) bool { return v.Regions[r.Name].Overflow < 0.01 }) {
				t.Error("all regions pass on clients, although one of them must take them")
			}
			for _, r := range set.Regions {
				got := 100 * v.Regions[r.Name].Load / r.Capacity
				if want, ok := c.want[r.Name]; ok && math.Abs(got-want) > 2 {
					t.Errorf("%s has %.0f %%, not %.0f %%", r.Name, got, want)
				}
				t.Logf("%s has %.0f %%, and passes on %s", r.Name, got, steer.PassedOn(v.Regions[r.Name].Overflow))
			}
		})
	}
}

// A service with least-load gives fewer clients to a region that another service fills.
func TestForecastsKnowLeastLoad(t *testing.T) {
	shared, active := service("least-load", "us-west", "us-east"), service("failover", "us-east", "us-west")
	active.Name = "pay"
	set := loadSet(t, shared, active)
	for i := range set.Regions {
		set.Regions[i].ReadsLoad = true
	}
	v := rank(set).Assume(steer.Assumption{Loads: map[string]float64{"us-west": 0.25, "us-east": 0.75}})
	// Both have the same capacity. pay brings 0.5 to us-east, and the other 0.5 are shared by what is free: 2 to 1.
	for region, want := range map[string]float64{"us-west": 1. / 3, "us-east": 2. / 3} {
		r := v.Regions[region]
		if use := r.Load / set.Regions[0].Capacity; math.Abs(use-want) > 0.01 || math.Abs(r.Free-(1-want)) > 0.01 {
			t.Errorf("%s uses %.2f of its capacity and reports %.2f as free, want %.2f and the rest", region, use, r.Free, want)
		}
	}
}
