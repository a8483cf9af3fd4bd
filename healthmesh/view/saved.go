package view

import (
	"fmt"
	"maps"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A SavedRegion is what a director keeps of a region over a restart.
type SavedRegion struct {
	LastWord  health.Stamp                   `json:"last_word,omitempty"` // of the newest report of the region's agents
	Left      bool                           `json:"left,omitempty"`      // that report says that its agent leaves
	Capacity  float64                        `json:"capacity"`
	Overflow  health.Overflow                `json:"overflow,omitempty"`
	Endpoints map[health.EndpointID]Endpoint `json:"endpoints,omitempty"`
}

func (r SavedRegion) Check(name string) error {
	if !health.ValidName(name, health.MaxRegionName) || len(r.Endpoints) > health.MaxEndpoints {
		return fmt.Errorf("region %q with %d endpoints", name, len(r.Endpoints))
	}
	for id, e := range r.Endpoints {
		if e.State > health.Doubtful {
			return fmt.Errorf("region %q with endpoint %x in state %d", name, id, e.State)
		}
	}
	return nil
}

// RestoreRegions returns the regions to believe in until they are heard.
func RestoreRegions(saved map[string]SavedRegion) map[string]*Region {
	all := make(map[string]*Region, len(saved))
	for name, r := range saved {
		endpoints := maps.Clone(r.Endpoints)
		for id, e := range endpoints {
			e.Overruled = e.OwnFailure != ""
			endpoints[id] = e
		}
		all[name] = &Region{name: name, OutOfDate: true, LastReport: r.LastWord, AgentsLeft: r.Left, Capacity: health.Amount(r.Capacity), Overflow: min(max(r.Overflow, 0), health.MaxOverflow), Endpoints: endpoints}
	}
	return all
}

func SaveRegions(regions map[string]*Region) map[string]SavedRegion {
	all := make(map[string]SavedRegion, len(regions))
	for name, r := range regions {
		all[name] = SavedRegion{r.LastReport, r.AgentsLeft, r.Capacity, r.Overflow, r.Endpoints}
	}
	return all
}
