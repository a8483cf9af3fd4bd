package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// loadSteering reads only what decides the answers of services: regions, zones and geography. So an operator can try a configuration on any machine, without the
// keys and addresses of a director.
func loadSteering(path string) (*steer.Rankings, error) {
	l, d, err := loadZones(path)
	if err != nil {
		return nil, err
	}
	if l.loadGeo(l.dir, nil, d.report); d.err() != nil {
		return nil, d.err()
	}
	return l.rankings(), nil
}

// loadZones reads only the regions and the zones.
func loadZones(path string) (*loaded, *document, error) {
	s, err := openSource(path)
	if err != nil {
		return nil, nil, err
	}
	d, c, stored, err := s.parse()
	if err != nil {
		return nil, nil, err
	}
	dir, err := s.dir()
	if err != nil {
		return nil, nil, err
	}
	l := &loaded{dir: dir, stored: stored}
	for _, r := range c.Regions {
		l.regionConfigs = append(l.regionConfigs, r.forZones())
	}
	l.zoneConfigs = l.zones(c, d)
	l.Config, l.own = *c, len(c.Zones)
	l.assemble(l.contentsOf(nil), nil, d.report)
	return l, d, d.err()
}

// errNoPeople is the error for databases with positions alone. With them, the commands would find nothing.
var errNoPeople = errors.New("the geographic databases have no countries, so nearcast cannot tell where people are. Try it without geo.database: then it uses its own")

// forecastOf returns the snapshot that a director makes from a view.
func forecastOf(r *steer.Rankings, v *view.View) *steer.Snapshot {
	return steer.Build(steer.Input{Generation: 1, Rankings: r, View: v})
}

// serviceNamed returns the service that answers for a domain name, nil if there is none. It can be a wildcard.
func serviceNamed(set *zones.Set, name string) *zones.Service {
	name = dns.CanonicalName(name)
	if i := slices.IndexFunc(set.Services, func(s *zones.Service) bool { return s.Name == name }); i >= 0 {
		return set.Services[i]
	}
	wire := make([]byte, 256)
	n, err := dns.PackDomainName(name, wire, 0, nil, false)
	if err != nil {
		return nil
	}
	if m := set.Find(wire[:n]); m.Kind == zones.Wildcard {
		return m.Node.Service
	}
	return nil
}

// noService is the error for a name that no service has.
func noService(set *zones.Set, name string) error {
	for _, svc := range set.Services {
		if first, _, _ := strings.Cut(svc.Name, "."); first == strings.TrimSuffix(name, ".") {
			return fmt.Errorf("no service has the name %q. Use the whole name: %s", name, strings.TrimSuffix(svc.Name, "."))
		}
	}
	return fmt.Errorf("no service has the name %q", name)
}

// regionNames returns the names of all regions, for errors.
func regionNames(set *zones.Set) string {
	var names []string
	for _, r := range set.Regions {
		names = append(names, r.Name)
	}
	return strings.Join(names, ", ")
}

func hasRegion(set *zones.Set, name string) bool {
	return slices.ContainsFunc(set.Regions, func(r zones.Region) bool { return r.Name == name })
}
