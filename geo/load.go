package geo

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oschwald/maxminddb-golang/v2/mmdbdata"

	"github.com/nearcast/nearcast/internal/file"
)

// embeddedName is the name of the embedded database as a source.
const embeddedName = "embedded"

// Load compiles the configured databases and overrides. Paths are relative to dir. sites are the regions that overrides
// may name. prev is the table in use, nil if any valid data will do: see refuseShrunk. Load reports every problem, and returns nil if
// there was one.
func Load(cfg Config, dir string, sites []Site, prev *Table, report Reporter) *Table {
	failed := false
	problem := func(key string, value any, accepted string) {
		failed = true
		report(key, value, accepted)
	}
	g := newGazetteer()
	var sources []Source
	overrides := loadOverrides(cfg, dir, sites, g, problem)
	networks := noNetworks()
	for i, path := range cfg.Database {
		db, err := readDatabase(file.Absolute(dir, path), locationsOf(g))
		if err != nil {
			problem(databaseKey(i, len(cfg.Database)), path+": "+err.Error(), "a .mmdb file of MaxMind, DB-IP or IPinfo with positions or countries")
			continue
		}
		db.source.Name = path
		networks = networks.over(db)
		sources = append(sources, db.source)
	}
	var asn *compiled
	if cfg.ASN != "" {
		var err error
		if asn, err = readDatabase(file.Absolute(dir, cfg.ASN), asNumbers); err != nil {
			problem("geo.asn", cfg.ASN+": "+err.Error(), "a .mmdb file of MaxMind, DB-IP or IPinfo with AS numbers")
		} else {
			asn.source.Name = cfg.ASN
			sources = append(sources, asn.source)
		}
	}
	if !failed && prev != nil {
		refuseShrunk(sources, prev.sources, problem)
	}
	if failed {
		return nil
	}
	if len(cfg.Database) == 0 {
		db, err := compileEmbedded(g)
		if err != nil {
			problem("geo.database", "the embedded database: "+err.Error(), "a .mmdb file, since the embedded one is broken")
			return nil
		}
		networks = db
		sources = append(sources, db.source)
	}
	networks = overrides.movedIn(networks, g)
	t := newTable(g.places, networks, overrides, sources...)
	t.asn = asn
	return t
}

// locationsOf reads locations. The values are their numbers in the gazetteer.
func locationsOf(g *gazetteer) valueReader {
	var r recordReader
	return valueReader{
		read: func(c mmdbdata.Cursor) (uint32, error) {
			l, err := r.readLocation(c)
			if err == nil && len(g.spots) > maxSpots {
				err = fmt.Errorf("more than %d different locations", maxSpots)
			}
			return g.number(l), err
		},
		isLocated: func(place uint32) bool { return g.spots[place].lat != spotNoIdea },
	}
}

// noNetworks returns an empty database.
func noNetworks() *compiled { return &compiled{net4: &runs[uint32]{}, net6: &runs[uint64]{}} }

// loadOverrides reads the overrides into a partition. They take precedence over the databases.
func loadOverrides(cfg Config, dir string, sites []Site, g *gazetteer, problem Reporter) *compiled {
	path := cfg.Overrides
	if path == "" {
		return noNetworks()
	}
	report := func(line int, found, accepted string) {
		at := path
		if line > 0 {
			at = fmt.Sprintf("%s:%d", path, line)
		}
		problem("geo.overrides", at+": "+found, accepted)
	}
	if cfg.OverridesText != nil {
		return parseOverrides(strings.NewReader(*cfg.OverridesText), sites, g, report)
	}
	return readOverrides(file.Absolute(dir, path), sites, g, report)
}

// over returns the networks of both, where c takes precedence over under.
func (c *compiled) over(under *compiled) *compiled {
	return &compiled{net4: c.net4.over(under.net4), net6: c.net6.over(under.net6)}
}

// movedIn returns the networks of databases with the places of overrides. Each network keeps its country and province, because rules use them: data must not leave a
// country because somebody corrected a position.
func (c *compiled) movedIn(databases *compiled, g *gazetteer) *compiled {
	type pair struct{ override, place uint32 }
	known := map[pair]uint32{}
	moved := func(override, place uint32) uint32 {
		if override == 0 || place == 0 {
			return max(override, place)
		}
		n, ok := known[pair{override, place}]
		if !ok {
			to, from := g.location(override), g.location(place)
			to.Country, to.Continent, to.Subdivision = from.Country, from.Continent, from.Subdivision
			n = g.number(to)
			known[pair{override, place}] = n
		}
		return n
	}
	return &compiled{net4: moveIn(c.net4, databases.net4, moved), net6: moveIn(c.net6, databases.net6, moved)}
}

func moveIn[K key](overrides, databases *runs[K], moved func(override, place uint32) uint32) *runs[K] {
	if overrides.none() || databases.none() {
		return overrides.over(databases)
	}
	return combine(overrides, databases, moved)
}

// refuseShrunk reports databases that have less than half as many networks as those that they replace. Then the
// download was probably truncated, or it is another product. A file replaces the one in use with the same path. Files
// with new paths together replace the files that the configuration no longer names.
func refuseShrunk(sources, inUse []Source, problem Reporter) {
	now, before := networksByPath(sources, inUse), networksByPath(inUse, sources)
	for _, path := range slices.Sorted(maps.Keys(now)) {
		if n := now[path]; n < before[path]/2 {
			problem("geo.database", fmt.Sprintf("%s: %d networks, less than half of the %d in use", cmp.Or(path, "the new files"), n, before[path]),
				"a whole database; to change to a smaller one, run: nearcast accept geo")
		}
	}
}

// Shrunk says which databases have less than half as many networks as those of prev, "" if none has: see refuseShrunk.
func (t *Table) Shrunk(prev *Table) (problem string) {
	refuseShrunk(t.sources, prev.sources, func(_ string, found any, _ string) { problem = fmt.Sprint(found) })
	return problem
}

// networksByPath counts the networks of each database file. Files whose paths are missing in others are counted
// together, as "".
func networksByPath(sources, others []Source) map[string]int {
	all := map[string]int{}
	for _, s := range sources {
		switch {
		case s.Name == embeddedName: // only an operator changes from or to it, so it cannot be a bad download
		case slices.ContainsFunc(others, func(o Source) bool { return o.Name == s.Name }):
			all[s.Name] += s.Networks
		default:
			all[""] += s.Networks
		}
	}
	return all
}

func databaseKey(i, n int) string {
	if n == 1 {
		return "geo.database"
	}
	return fmt.Sprintf("geo.database[%d]", i)
}

// Files returns the paths that cfg names, for watching.
func (cfg Config) Files(dir string) []string {
	var files []string
	for _, path := range cfg.Database {
		files = append(files, file.Absolute(dir, path))
	}
	if cfg.ASN != "" {
		files = append(files, file.Absolute(dir, cfg.ASN))
	}
	if cfg.Overrides != "" && cfg.OverridesText == nil {
		files = append(files, file.Absolute(dir, cfg.Overrides))
	}
	return files
}
