package zones

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/parallel"
)

// Load compiles the zones with the services and regions. It uses each zone's Content, or reads its file, relative to
// dir. It reports every problem, and returns nil if there was one.
//
// Problems in a zone file are reported at the zone's key "file". The value then has the file's name and the line.
func Load(dir string, regions []RegionConfig, zones []ZoneConfig, report Reporter) *Set {
	return Reload(nil, dir, regions, zones, report)
}

// Reload is Load. It compiles only the zones that have changed, and shares the others with the set before, which can be nil. That set must not come from With.
func Reload(before *Set, dir string, regions []RegionConfig, zones []ZoneConfig, report Reporter) *Set {
	if before == nil {
		before = &Set{}
	}
	l := &loader{dir: dir, apexes: make(map[string]bool, len(zones)), lists: map[string]bool{}}
	l.set = &Set{names: make(map[string]*Node, max(len(before.names), len(zones))), above: map[string]Match{}, steering: steeringOf(regions, zones)}
	l.report = func(key string, value any, accepted string) {
		l.problems++
		report(key, value, accepted)
	}
	l.regions(regions)
	all := make([]*Zone, len(zones)) // nil if the name is wrong
	for i := range zones {
		all[i] = l.newZone(i, &zones[i])
	}
	kept := l.keep(before, all, zones)
	l.set.Zones = slices.DeleteFunc(slices.Clone(all), func(z *Zone) bool { return z == nil })
	drafts := l.compile(all, kept, zones)
	l.set.findParents()
	// Services come after the nodes of all zones, because a service's name may belong to another zone.
	for i, d := range drafts {
		if kept[i] {
			l.set.Services, l.set.Subtrees = append(l.set.Services, all[i].services...), append(l.set.Subtrees, all[i].subtrees...)
			continue
		}
		l.services(i, d, zones[i].Services)
		l.subtrees(i, d, zones[i].Announced)
	}
	l.checkWaits()
	for _, d := range drafts {
		if d != nil && d.isWhole() {
			l.finish(d)
		}
	}
	if l.problems > 0 {
		return nil
	}
	return l.set
}

// zonesPerTask is how many zones one goroutine compiles at a time.
const zonesPerTask = 256

// compile makes the nodes of the zones that are not kept, on all cores. It returns the drafts that are not finished, by position.
func (l *loader) compile(all []*Zone, kept []bool, configs []ZoneConfig) []*draft {
	drafts, tasks := make([]*draft, len(all)), make([]loader, (len(all)+zonesPerTask-1)/zonesPerTask)
	reports := make([][]func(), len(tasks)) // so that problems are always in the same order
	var adding sync.Mutex
	parallel.Each(len(tasks), func(n int) {
		t := &tasks[n]
		*t = loader{dir: l.dir, apexes: l.apexes, problems: l.problems, set: &Set{names: map[string]*Node{}, above: map[string]Match{}}}
		t.report = func(key string, value any, accepted string) {
			t.problems++
			reports[n] = append(reports[n], func() { l.report(key, value, accepted) })
		}
		for i := n * zonesPerTask; i < min((n+1)*zonesPerTask, len(all)); i++ {
			if all[i] != nil && !kept[i] {
				drafts[i] = t.zone(i, all[i], &configs[i])
			}
		}
		adding.Lock()
		defer adding.Unlock()
		maps.Copy(l.set.names, t.set.names)
		maps.Copy(l.set.above, t.set.above)
		l.set.labels = max(l.set.labels, t.set.labels)
		t.set, t.report = nil, l.report // the drafts report later problems through t
	})
	for _, report := range slices.Concat(reports...) {
		report()
	}
	return drafts
}

// finish makes the parts of a zone that depend on its services, and on the names in its records.
func (l *loader) finish(d *draft) {
	l.nameServers(d)
	l.hints(d)
	d.zone.Records = l.records(d)
	if d.zone.Signer.Signs() && l.problems == 0 {
		d.sign()
	}
	d.addSignatures(l.set)
	d.extras(l.set)
}

// A loader turns a configuration into a set. It reports each problem once, where it finds it, and leaves out the wrong
// part. So it can check the rest without reporting the same problem twice.
type loader struct {
	dir      string
	report   Reporter
	problems int
	set      *Set
	apexes   map[string]bool // of all zones
	lists    map[string]bool // the different lists of networks in rules
	networks int             // in these lists
}

// isWhole tells if a zone has records without errors.
func (d *draft) isWhole() bool { return !d.broken && d.zone.Absent == "" }

// newZone returns a zone without records, nil if its name is wrong.
func (l *loader) newZone(i int, c *ZoneConfig) *Zone {
	key := fmt.Sprintf("zones[%d]", i)
	wire, ok := l.name(key+".name", c.Name)
	switch {
	case !ok:
		return nil
	case isWildcard(wire):
		l.report(key+".name", c.Name, "a name that does not begin with \"*\"")
		return nil
	case l.apexes[wire]:
		l.report(key+".name", c.Name, "each zone once")
		return nil
	}
	if c.Catalog && c.DNSSEC.Keys != "" {
		l.report(key+".dnssec.keys", c.DNSSEC.Keys, "no dnssec in a catalog, because no resolver asks for it")
	}
	l.apexes[wire] = true
	z := &Zone{Name: textName(wire), Wire: []byte(wire), Catalog: c.Catalog, Signer: c.Signer}
	z.from = origin{fed: c.Fed, signs: c.DNSSEC.Keys != "" && (c.Signer == nil || c.Signer.Signs())}
	if c.Content != nil {
		z.from.content = c.Content.verified
	}
	return z
}

// zone reads and checks one zone's file, and makes its nodes. Most zones need nothing of other zones. Then it finishes the zone and returns nil: the drafts of 100,000
// zones would take much memory.
func (l *loader) zone(i int, z *Zone, c *ZoneConfig) *draft {
	wire := string(z.Wire)
	z.empty = &Node{Zone: z}
	d := &draft{zone: z, apex: wire, names: map[string][]record{}, apexes: l.apexes, fed: c.Fed, signs: z.from.signs}
	d.problem = func(file string, line int, found, accepted string) {
		if c.Fed { // the director itself fixes its copy
			z.Absent = cmp.Or(z.Absent, fmt.Sprintf("the copy cannot be used: line %d: %s", line, found))
			return
		}
		d.broken = true
		l.fileProblem(i, c.File, file, line, found, accepted)
	}
	if c.File == "" {
		d.broken = true
		l.report(fmt.Sprintf("zones[%d].file", i), c.File, "the zone's file")
		return d
	}
	content := c.Content
	if content == nil {
		content = ReadContent(file.Absolute(l.dir, c.File), z.Name)
	}
	if c.Fed {
		z.Absent = content.absent()
	}
	if z.Absent == "" {
		l.content(d, content)
	}
	if d.signed && z.Absent == "" && !d.broken {
		d.checkSigned(c, content)
	}
	if c.Fed && z.Absent == "" {
		soa := d.find(wire, dns.TypeSOA)[0].rr.(*dns.SOA)
		z.expiry = expiry{file.Absolute(l.dir, c.File), content.written(), time.Duration(soa.Expire) * time.Second}
		if !content.given && z.Left() <= 0 { // a transferred zone is confirmed after it has been written
			z.Absent = fmt.Sprintf("expired: no primary confirmed it for more than %v", z.expiry.life)
		}
	}
	if z.Absent != "" {
		l.set.node(wire, z)
	}
	if !d.isWhole() {
		return d
	}
	d.build(l.set)
	if isSteered(c) || z.from.inner != "" || !d.isWhole() || slices.ContainsFunc(content.records, func(r record) bool { return SVCB(r.rr) != nil }) {
		return d
	}
	l.finish(d)
	return nil
}

// content adds the records to a zone and reports their problems.
func (l *loader) content(d *draft, c *Content) {
	for _, p := range c.problems {
		d.problem(p.file, p.line, p.found, p.accepted)
	}
	if told := d.problem; len(c.private) > 0 {
		d.problem = func(file string, line int, found, accepted string) {
			if line > 0 && c.private[file] {
				found = "a record" + notShown
			}
			told(file, line, found, accepted)
		}
	}
	d.add(d.forSigning(c.records))
	if d.broken {
		return // records that seem to be missing may be in the part that could not be read
	}
	d.check()
	if d.zone.Catalog {
		if _, _, err := c.Members(d.zone.Name); err != nil {
			d.problem("", 0, err.Error(), "a catalog of version 2 (RFC 9432)")
		}
	}
}

// fileProblem reports a problem of the zone file at configured. file is relative to the folder of that file. Line 0
// means the whole file.
func (l *loader) fileProblem(zone int, configured, file string, line int, found, accepted string) {
	at := configured
	if file != "" {
		at = filepath.Join(filepath.Dir(configured), file)
	}
	if line > 0 {
		at = fmt.Sprintf("%s:%d", at, line)
	}
	l.report(fmt.Sprintf("zones[%d].file", zone), at+": "+found, accepted)
}

// nameServers reports name servers in the zone that have no address there. A resolver could not reach the zone through
// them.
func (l *loader) nameServers(d *draft) {
	if d.fed {
		return // the primaries must fix it
	}
	for _, r := range d.find(d.apex, dns.TypeNS) {
		host, err := wireName(r.rr.(*dns.NS).Ns)
		if err != nil {
			continue // Pack accepted the name before
		}
		m := l.set.Find([]byte(host))
		if m.Zone != d.zone || m.Kind == Referral {
			continue
		}
		n := m.Node
		if m.Kind == Renamed {
			n = nil
		}
		if n == nil || n.RRset(dns.TypeA) == nil && n.RRset(dns.TypeAAAA) == nil && (n.Service == nil || n.Service.CNAME) {
			d.problem(r.file, r.line, "name server "+textName(host)+" has no address in the zone", "name servers with A or AAAA records, and no CNAME")
		}
	}
}
