package importer

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones"
)

const maxTTL = 86400 // of a service, in seconds

// route53 is the import of one hosted zone.
type route53 struct {
	Result
	sets     map[string]map[string][]*recordSet // by name and type
	seen     map[string]*recordSet              // by recordSet.String
	checks   map[string]healthCheck             // by ID
	imported map[string]bool                    // the IDs of the checks that services have
	homes    map[string]*region                 // by endpoint: the first region that had it
}

// Route53 imports one hosted zone. The inputs are answers of "aws route53 list-resource-record-sets" and "aws route53 list-health-checks".
//
// For each name, it follows the aliases, and gets a tree of routing policies (route53_tree.go). It turns the tree into the regions and rules
// of one service (route53_plan.go). A name with only one possible answer goes into the zone file.
func Route53(inputs []Input) (*Result, error) {
	z := &route53{
		Result: Result{noted: map[Note]bool{}}, sets: map[string]map[string][]*recordSet{}, seen: map[string]*recordSet{},
		checks: map[string]healthCheck{}, imported: map[string]bool{}, homes: map[string]*region{},
	}
	if err := z.read(inputs); err != nil {
		return nil, err
	}
	if !plainName.MatchString(z.Zone) {
		return nil, fmt.Errorf(`the zone is %s, but nearcast accepts only letters, digits, "-", "_" and "/" in the name of a zone`, z.Zone)
	}
	names := slices.SortedFunc(maps.Keys(z.sets), func(a, b string) int { return slices.Compare(fromRight(a), fromRight(b)) })
	z.findHomes(names)
	for _, name := range names {
		z.importName(name)
	}
	z.noteZone()
	return &z.Result, nil
}

func fromRight(name string) []string {
	labels := dns.SplitDomainName(name)
	slices.Reverse(labels)
	return labels
}

// A draft is the import of some types of one name. It changes the result only in commit, so a draft that fails leaves nothing behind.
type draft struct {
	zone  *route53
	name  string
	types []string // one, or A and AAAA

	notes    []Note
	records  []dns.RR
	service  *service
	regions  []region // by position in service.Regions
	checkIDs []string
}

func (d *draft) note(kind Kind, format string, args ...any) {
	d.notes = append(d.notes, Note{kind, d.name + " " + strings.Join(d.types, ", "), fmt.Sprintf(format, args...)})
}

func (z *route53) importName(name string) {
	sets := z.sets[name]
	if sets["SOA"] != nil {
		z.importTypes(name, "SOA") // the first record of a zone file
	}
	for _, typ := range slices.Sorted(maps.Keys(sets)) {
		switch {
		case typ == "SOA", typ == "AAAA" && sets["A"] != nil:
		case typ == "A" && sets["AAAA"] != nil:
			z.importTypes(name, "A", "AAAA")
		default:
			z.importTypes(name, typ)
		}
	}
}

// importTypes imports one type, or A and AAAA together. If the two fail together, it still tries A.
func (z *route53) importTypes(name string, types ...string) {
	d := &draft{zone: z, name: name, types: types}
	err := d.build(false)
	if errors.Is(err, errNested) {
		d = &draft{zone: z, name: name, types: types}
		d.note(Differs, "one service cannot express this tree of aliases. So the service answers with CNAMEs to the names in the tree, and agents check these names")
		if err = d.build(true); err != nil {
			err = fmt.Errorf("%v. CNAMEs to the names in the tree are not possible either: %v", errNested, err)
		}
	}
	if err == nil {
		z.commit(d)
		return
	}
	if len(types) > 1 {
		z.importTypes(name, types[0])
	}
	for _, s := range z.sets[name][types[len(types)-1]] {
		z.note(Missing, s.String(), "%v", err)
	}
}

func (d *draft) build(shallow bool) error {
	if !dns.IsSubDomain(d.zone.Zone, d.name) {
		return errors.New("the name is not in the zone")
	}
	var root *node
	for _, typ := range d.types {
		n, err := (&walk{draft: d, shallow: shallow}).tree(d.name, typ, false)
		if err == nil && root != nil {
			n, err = d.merge(root, n)
		}
		if err != nil {
			return err
		}
		root = n
	}
	leaves := root.leaves()
	if err := d.allowHosts(leaves); err != nil {
		return err
	}
	steered := root.answer().Addresses != nil && root.several && root.health != nil
	if root.isLeaf() && !steered {
		d.records = root.records
		return nil
	}
	return d.buildService(root)
}

// allowHosts returns an error if the name needs a CNAME, and cannot have one (RFC 1034, section 3.6.2).
func (d *draft) allowHosts(leaves []*node) error {
	isHost := func(l *node) bool { return l.answer().CNAME != "" }
	const remedy = "Give the target fixed addresses, or keep this name at Route 53: see docs/MOVING.md"
	switch i := slices.IndexFunc(leaves, isHost); {
	case i < 0:
	case d.name == d.zone.Zone:
		return fmt.Errorf("the alias to %s needs a CNAME, but the zone's own name cannot have one. %s", leaves[i].answer().CNAME, remedy)
	case len(d.zone.sets[d.name]) > len(d.types):
		return fmt.Errorf("the alias to %s needs a CNAME, but the name also has records of other types. %s", leaves[i].answer().CNAME, remedy)
	case slices.ContainsFunc(leaves, func(l *node) bool { return !isHost(l) }):
		return errors.New("some records have addresses, and others lead to host names, but a service has only one kind. Give the addresses a host name, and use it in the service")
	}
	return nil
}

func (d *draft) buildService(root *node) error {
	if !plainName.MatchString(d.name) {
		return errors.New(`the name of a service can have only letters, digits, "-", "_" and "/", and can begin with "*."`)
	}
	for above := d.name; above != d.zone.Zone; _, above, _ = strings.Cut(above, ".") {
		if d.zone.sets[above]["NS"] != nil {
			return fmt.Errorf("the zone delegates %s So other servers answer for this name", above)
		}
	}
	s := &service{ServiceConfig: zones.ServiceConfig{Name: cmp.Or(strings.TrimSuffix(strings.TrimSuffix(d.name, d.zone.Zone), "."), "@")}}
	ttls := root.ttls()
	if s.TTL = int(min(max(slices.Min(ttls), 1), maxTTL)); s.TTL != int(slices.Min(ttls)) || s.TTL != int(slices.Max(ttls)) {
		d.note(Differs, "a service has one TTL, 1 to %d s. It is %d s here. The records have %d to %d s", maxTTL, s.TTL, slices.Min(ttls), slices.Max(ttls))
	}
	p := &plan{draft: d, ServiceConfig: &s.ServiceConfig}
	if err := p.steer(root); err != nil {
		return err
	}
	if slices.ContainsFunc(s.Regions, func(m zones.MemberConfig) bool { return m.CNAME+"." == d.name }) {
		return errors.New("the name is a CNAME to itself")
	}
	s.checks, d.service = d.checksOf(p.checked), s
	var regions []zones.RegionConfig
	for _, r := range d.regions {
		regions = append(regions, r.RegionConfig)
	}
	return refusal(s.ServiceConfig, regions)
}

func (z *route53) commit(d *draft) {
	for _, n := range d.notes {
		z.note(n.Kind, n.Subject, "%s", n.Text)
	}
	for _, rr := range d.records {
		rr.Header().Name = d.name
		z.records = append(z.records, rr)
	}
	if d.service != nil {
		z.services = append(z.services, *d.service)
		z.rememberHomes(d)
	}
	for _, r := range d.regions {
		if z.region(r.Name) == nil {
			z.regions = append(z.regions, r.RegionConfig)
		}
		z.note(r.kind, "region "+r.Name, "%s", r.origin)
	}
	for _, id := range d.checkIDs {
		z.imported[id] = true
	}
}

// noteZone adds the notes that are true for the whole zone.
func (z *route53) noteZone() {
	z.note(Guessed, z.Zone+" SOA, NS", "they still name the servers of Route 53. Write the names of your directors there before you delegate the zone")
	z.note(Guessed, "listen, mesh", "the addresses are for a trial on one machine")
	for _, key := range slices.Sorted(maps.Keys(z.seen)) {
		if s := z.seen[key]; s.HealthCheckId != "" && !z.imported[s.HealthCheckId] && z.checks[s.HealthCheckId].Id == "" {
			z.note(Differs, key, "no input file has its health check %q", s.HealthCheckId)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(z.checks)) {
		if !z.imported[id] {
			z.note(Differs, fmt.Sprintf("health check %q", id), "no service uses it, so no agent runs it")
		}
	}
	if len(z.services) == 0 {
		return
	}
	z.note(Guessed, "regions", "each has the capacity %d, and no load. Route 53 knows neither", guessedCapacity)
	z.note(Differs, "regions", "run an agent for each region. If only some regions of a service have agents, the others get no clients")
	if slices.ContainsFunc(z.services, func(s service) bool { return s.checks != nil }) {
		z.note(Differs, "health checks", "your agents run them, so your firewalls must let the agents in. Agents check each address of a record. "+
			"A check without \"host\" sends the name of the service. The import keeps the intervals and timeouts of Route 53. The defaults of nearcast find a failure sooner")
	}
}
