package zones

import (
	"cmp"
	"fmt"
	"path/filepath"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
)

// Load compiles the zones with the services and regions. It uses each zone's Content, or reads its file, relative to
// dir. It reports every problem, and returns nil if there was one.
//
// Problems in a zone file are reported at the zone's key "file". The value then has the file's name and the line.
func Load(dir string, regions []RegionConfig, zones []ZoneConfig, report Reporter) *Set {
	l := &loader{dir: dir, zones: map[string]*Zone{}, broken: map[int]bool{}, lists: map[string]bool{}, set: &Set{names: map[string]*Node{}}}
	l.report = func(key string, value any, accepted string) {
		l.problems++
		report(key, value, accepted)
	}
	l.regions(regions)
	for i := range zones {
		l.zone(i, &zones[i])
	}
	for d := range l.whole {
		d.build(l.set)
	}
	for _, z := range l.set.Zones {
		if len(z.Wire) > 1 && z.Above.Zone == nil {
			z.Above = l.set.undelegated(string(z.Wire))
		}
	}
	// Services come after the nodes of all zones, because a service's name may belong to another zone.
	for i, d := range l.drafts {
		l.services(i, d, zones[i].Services)
		l.subtrees(i, d, zones[i].Announced)
	}
	l.checkWaits()
	for d := range l.whole {
		l.nameServers(d)
		l.hints(d)
		d.zone.Records = l.records(d)
		if d.zone.Signer.Signs() && l.problems == 0 {
			d.sign(l.set)
		}
		d.addSignatures(l.set)
		d.extras(l.set)
	}
	if l.problems > 0 {
		return nil
	}
	return l.set
}

// A loader turns a configuration into a set. It reports each problem once, where it finds it, and leaves out the wrong
// part. So it can check the rest without reporting the same problem twice.
type loader struct {
	dir      string
	report   Reporter
	problems int
	set      *Set
	zones    map[string]*Zone // by apex
	drafts   []*draft         // by zone; nil if the zone's own keys are wrong
	broken   map[int]bool     // zones with errors in their files; they have no nodes
	lists    map[string]bool  // the different lists of networks in rules
	networks int              // in these lists
}

// whole yields the zones that have records without errors.
func (l *loader) whole(yield func(*draft) bool) {
	for _, d := range l.drafts {
		if d != nil && !l.broken[d.zone.Index] && d.zone.Absent == "" && !yield(d) {
			return
		}
	}
}

// zone reads and checks one zone's file.
func (l *loader) zone(i int, c *ZoneConfig) {
	key := fmt.Sprintf("zones[%d]", i)
	l.drafts = append(l.drafts, nil)
	wire, ok := l.name(key+".name", c.Name)
	switch {
	case !ok:
		return
	case isWildcard(wire):
		l.report(key+".name", c.Name, "a name that does not begin with \"*\"")
		return
	case l.zones[wire] != nil:
		l.report(key+".name", c.Name, "each zone once")
		return
	}
	z := &Zone{Index: i, Name: textName(wire), Wire: []byte(wire), Catalog: c.Catalog, Signer: c.Signer}
	z.empty = &Node{Zone: z}
	if c.Catalog && c.DNSSEC.Keys != "" {
		l.report(key+".dnssec.keys", c.DNSSEC.Keys, "no dnssec in a catalog, because no resolver asks for it")
	}
	l.zones[wire] = z
	d := &draft{zone: z, apex: wire, names: map[string][]record{}, zones: l.zones, fed: c.Fed, signs: c.DNSSEC.Keys != "" && (c.Signer == nil || c.Signer.Signs())}
	d.problem = func(file string, line int, found, accepted string) {
		if c.Fed { // the director itself fixes its copy
			z.Absent = cmp.Or(z.Absent, fmt.Sprintf("the copy cannot be used: line %d: %s", line, found))
			return
		}
		l.fileProblem(i, c.File, file, line, found, accepted)
	}
	l.drafts[i] = d
	l.set.Zones = append(l.set.Zones, z)
	if c.File == "" {
		l.broken[i] = true
		l.report(key+".file", c.File, "the zone's file")
		return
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
	if d.signed && z.Absent == "" && !l.broken[i] {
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
	if l.broken[d.zone.Index] {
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
	l.broken[zone] = true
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
