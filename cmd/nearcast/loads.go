package main

import (
	"fmt"
	"io"
	"strconv"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

const maxTriedLoad = 1000 // percent of the capacity. With more, all regions would be full

// regionLoads returns loads for a forecast, as parts of the capacity. They come as percentages.
func regionLoads(percent map[string]float64, set *zones.Set) (map[string]float64, error) {
	if percent == nil {
		return nil, nil
	}
	loads := make(map[string]float64, len(percent))
	for name, p := range percent {
		switch {
		case !hasRegion(set, name):
			return nil, fmt.Errorf("%q is not one of the regions %s", name, regionNames(set))
		case !(p >= 0 && p <= maxTriedLoad):
			return nil, fmt.Errorf("%s: %g: 0 to %d percent", name, p, maxTriedLoad)
		}
		loads[name] = p / 100
	}
	return loads, nil
}

// parseLoads reads the loads of a command line.
func parseLoads(texts map[string]string, set *zones.Set) (map[string]float64, error) {
	if texts == nil {
		return nil, nil
	}
	percent := make(map[string]float64, len(texts))
	for name, text := range texts {
		p, err := strconv.ParseFloat(text, 64)
		if err != nil {
			return nil, fmt.Errorf("--load %s=%s: a number is needed, such as %s=120", name, text, name)
		}
		percent[name] = p
	}
	return regionLoads(percent, set)
}

// loadIn returns the load of a region in a view, as a part of its capacity.
func loadIn(v *view.View, set *zones.Set, region string) float64 {
	for _, r := range set.Regions {
		if r.Name == region {
			return v.Regions[region].Load / r.Capacity
		}
	}
	return 0 // the last resort
}

// printLoads prints the loads of all regions in a forecast.
func printLoads(w io.Writer, set *zones.Set, v *view.View, loads map[string]float64) {
	table(w, "REGION\tLOAD BEFORE\tLOAD AFTER\tPASSES ON", len(set.Regions), func(i int) string {
		r := set.Regions[i]
		passed := "no clients, because regions[].load is not set for this region"
		if r.PassesOn {
			passed = steer.PassedOn(v.Regions[r.Name].Overflow)
		} else if r.ReadsLoad {
			passed = "no clients: see regions[].keep_clients and regions[].target_load"
		}
		return fmt.Sprintf("%s\t%.0f %%\t%.0f %%\t%s", r.Name, 100*loads[r.Name], 100*loadIn(v, set, r.Name), passed)
	})
	fmt.Fprintln(w)
}
