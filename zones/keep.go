package zones

import (
	"reflect"
	"sync/atomic"
)

// An origin has what a zone was compiled from, apart from its keys and its services.
type origin struct {
	content    *atomic.Bool // stands for its Content; nil if Load read the file
	fed, signs bool
	inner      string // the apexes of the zones directly inside it. They hide its records
}

// A steering has the configuration of all regions and services. Services have numbers and limits across zones. So if one changes, all zones with services are compiled again.
type steering struct {
	regions []RegionConfig
	zones   []ZoneConfig // only their names and services
}

func steeringOf(regions []RegionConfig, zones []ZoneConfig) steering {
	s := steering{regions: regions}
	for i := range zones {
		if c := &zones[i]; isSteered(c) {
			s.zones = append(s.zones, ZoneConfig{Name: c.Name, Services: c.Services, Announced: c.Announced})
		}
	}
	return s
}

func isSteered(c *ZoneConfig) bool { return len(c.Services) > 0 || len(c.Announced) > 0 }

// keep takes the unchanged zones and their nodes from the set before. It gives the other zones their Index. The result is by position.
func (l *loader) keep(before *Set, all []*Zone, configs []ZoneConfig) (kept []bool) {
	l.noteInnerZones(all)
	sameSteering := reflect.DeepEqual(before.steering, l.set.steering)
	kept, taken := make([]bool, len(all)), make([]bool, before.Indexes()+len(all))
	for i, z := range all {
		if z == nil {
			continue
		}
		apex := before.names[string(z.Wire)]
		if apex == nil {
			continue
		}
		old := apex.Zone
		if steered := isSteered(&configs[i]) || old.services != nil || old.subtrees != nil; old.canReplace(z) && (sameSteering || !steered) {
			all[i], kept[i], taken[old.Index] = old, true, true
		}
	}
	for key, n := range before.names {
		if taken[n.Zone.Index] {
			l.set.names[key], l.set.labels = n, before.labels
		}
	}
	for apex, m := range before.above {
		if taken[m.Zone.Index] {
			l.set.above[apex] = m
		}
	}
	free := 0
	for i, z := range all {
		if z == nil || kept[i] {
			continue
		}
		for taken[free] {
			free++
		}
		z.Index, taken[free] = free, true
	}
	return kept
}

// canReplace tells if a compiled zone is what a new one would become.
func (z *Zone) canReplace(next *Zone) bool {
	return z.Name == next.Name && z.from == next.from && z.from.content != nil && z.Catalog == next.Catalog && z.Signer.Equal(next.Signer) &&
		!z.borrows && z.Absent == "" && (!z.from.fed || z.Left() > 0)
}

func (l *loader) noteInnerZones(all []*Zone) {
	inner := map[string][]byte{}
	for _, z := range all {
		if z == nil {
			continue
		}
		for up := string(z.Wire); len(up) > 1; {
			if up = parent(up); l.apexes[up] {
				inner[up] = append(inner[up], z.Wire...)
				break
			}
		}
	}
	for _, z := range all {
		if z != nil {
			z.from.inner = string(inner[string(z.Wire)])
		}
	}
}

// Indexes returns a number above the Index of all zones.
func (s *Set) Indexes() (n int) {
	for _, z := range s.Zones {
		n = max(n, z.Index+1)
	}
	return n
}
