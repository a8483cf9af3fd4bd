package main

import (
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/parallel"
	"github.com/nearcast/nearcast/zones"
)

// assemble makes the set from the zones in the file and the members of catalogs. content provides the zones' contents.
// prev is the configuration in use, nil at the start.
func (l *loaded) assemble(content func(z zones.ZoneConfig, path string) *zones.Content, prev *loaded, report zones.Reporter) {
	l.Zones, l.zoneConfigs = slices.Clip(l.Zones[:l.own]), slices.Clone(l.zoneConfigs[:l.own]) // another configuration can have the same ones
	fill := func(all []zones.ZoneConfig) {
		parallel.Each(len(all), func(i int) {
			if z := all[i]; z.File != "" {
				all[i].Content = content(z, file.Absolute(l.dir, z.File))
			}
		})
	}
	fill(l.zoneConfigs)
	inUse := map[string]bool{}
	var before *zones.Set
	if prev != nil {
		before = prev.Set
		for _, file := range prev.copies() {
			inUse[file] = true
		}
	}
	l.leftOut = l.addMembers(func(file string) bool {
		_, err := os.Stat(file)
		return inUse[file] || err == nil
	})
	fill(l.zoneConfigs[l.own:])
	if l.serves {
		l.setTime(time.Now())
	}
	l.positions = make(map[string]int, len(l.zoneConfigs))
	for i, z := range l.zoneConfigs {
		l.positions[dns.CanonicalName(z.Name)] = i
	}
	l.Set = zones.Reload(before, l.dir, l.regionConfigs, l.zoneConfigs, report)
}

// contents returns the contents in use.
func (l *loaded) contents() map[contentKey]*zones.Content {
	if l == nil {
		return nil
	}
	all := make(map[contentKey]*zones.Content, len(l.zoneConfigs))
	for _, z := range l.zoneConfigs {
		all[contentKey{z.Name, file.Absolute(l.dir, z.File)}] = z.Content
	}
	return all
}

// A contentKey identifies a content. One file may serve several zones.
type contentKey struct{ zone, path string }

// reread returns a function that provides the current contents of files. It reuses the contents of unchanged files. If
// a copy has become invalid, it keeps the content in use.
func (l *loaded) reread() func(z zones.ZoneConfig, path string) *zones.Content {
	in := l.contents()
	return func(z zones.ZoneConfig, path string) *zones.Content {
		have := in[contentKey{z.Name, path}]
		if have != nil && !have.Changed() {
			return have
		}
		now := zones.ReadContent(path, dns.CanonicalName(z.Name))
		if z.Fed && have != nil && have.IsGood() && !now.IsGood() && !now.IsMissing() {
			return have
		}
		return now
	}
}

// zones validates the checks and returns the zones in the form that package zones needs.
func (l *loaded) zones(c *Config, d *document) []zones.ZoneConfig {
	all := make([]zones.ZoneConfig, 0, len(c.Zones))
	for i, z := range c.Zones {
		for j, svc := range z.Services {
			checks := svc.validChecks(fmt.Sprintf("zones[%d].services[%d]", i, j), d.report)
			svc.CheckText = describeChecks(checks, int(svc.Need))
			l.checks, l.needs = append(l.checks, checks), append(l.needs, int(svc.Need))
			z.ZoneConfig.Services = append(z.ZoneConfig.Services, svc.ServiceConfig)
		}
		for j, a := range z.Announced {
			checks := Service{Check: a.Check}.validChecks(fmt.Sprintf("zones[%d].announced[%d]", i, j), d.report)
			a.CheckText = describeChecks(checks, 0)
			l.announcedChecks, z.ZoneConfig.Announced = append(l.announcedChecks, checks), append(z.ZoneConfig.Announced, a.AnnouncedConfig)
		}
		z.ZoneConfig.Fed, z.ZoneConfig.Catalog = len(z.Primaries) > 0, z.Catalog != nil
		all = append(all, z.ZoneConfig)
	}
	return all
}
