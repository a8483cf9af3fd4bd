package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// loadGeo compiles the table. If nothing has changed, it reuses the table of prev.
func (l *loaded) loadGeo(dir string, prev *loaded, report zones.Reporter) {
	var sites []geo.Site
	if l.Geo.Overrides != "" { // databases have no regions
		sites = l.sites()
	}
	if l.Set != nil && l.Geo.ASN == "" && slices.ContainsFunc(l.Set.WithTemplates(), func(s *zones.Service) bool {
		return slices.ContainsFunc(s.Rules, func(r zones.Rule) bool { return r.Clients.ASNs != nil })
	}) {
		report("geo.asn", nil, "a database of AS numbers, because a rule has asns")
		return
	}
	if most := l.Geo.MaxMoved; most < 0 || most > 100 {
		report("geo.max_moved", most, "1 to 100 percent")
	}
	l.files = append(l.files, l.Geo.Files(dir)...)
	l.stamp = l.geoStamp()
	var table *geo.Table
	if prev != nil {
		if table = prev.table; table != nil && prev.stamp == l.stamp {
			l.table, l.refusedGeo = table, prev.refusedGeo
			return
		}
	}
	l.table = geo.Load(l.Geo, dir, sites, table, report)
}

// geoStamp returns a text that changes with the geographic data on disk.
func (l *loaded) geoStamp() string {
	var sites []geo.Site
	if l.Geo.Overrides != "" {
		sites = l.sites()
	}
	cfg, files := l.Geo, stampFiles(l.Geo.Files(l.dir))
	if text := cfg.OverridesText; text != nil {
		cfg.OverridesText, files = nil, files+healthmesh.Fingerprint([]byte(*text))
	}
	return fmt.Sprintf("%v %v %s", cfg, sites, files)
}

const (
	defaultMaxMoved = 20 // percent of the world's people
	toldMoves       = 3  // moves that a warning names
)

// limitGeo keeps the table of prev if the new one would send too many people to another region. Both are compared under the new configuration, so that its own
// changes do not count. At the start, prev is nil, and limitGeoAtStart compares.
func (l *loaded) limitGeo(prev *loaded) {
	if l.table == nil || prev == nil || prev.table == nil || prev.table == l.table {
		return
	}
	f, most := steer.CompareTables(l.Set, prev.table, l.table), cmp.Or(l.Geo.MaxMoved, defaultMaxMoved)
	if 100*f.Moved <= float64(most) {
		return
	}
	var moves []string
	for _, m := range f.Moves[:min(len(f.Moves), toldMoves)] {
		moves = append(moves, fmt.Sprintf("%.1f %% in %s from %s to %s", 100*m.People, m.Country, shownRegion(m.From), shownRegion(m.To)))
	}
	l.table = prev.table
	l.refusedGeo = fmt.Sprintf("the new geographic data is not in use, because %.1f %% of the world's people would get another region for %s. geo.max_moved allows %d %%. "+
		"The largest moves: %s. If this is right, run: nearcast accept geo", 100*f.Moved, strings.TrimSuffix(f.Service, "."), most, strings.Join(moves, ", "))
}
