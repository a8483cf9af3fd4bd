package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/store"
	"github.com/nearcast/nearcast/internal/valid"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// A source says where a node's configuration comes from, and which parts the node needs.
type source struct {
	path  string
	over  overrides // flags that take precedence over the file
	agent string    // the region of an agent, "" for a director, which also needs geography

	parsed *lastParse // nil before start

	// An agent gets the names that it announces from one of these.
	externalDNS string // the address for the webhook
	namesFile   string
	healthz     string // the address for probes; "": none

	// Only if path is the address of a store.
	mirror   *mirror
	fallback *Config // the last good copy, while the start tries the store's version
}

func (s source) announces() bool { return s.externalDNS != "" || s.namesFile != "" }

// loaded is a valid configuration. It is immutable.
type loaded struct {
	Config
	filesRead
	Set             *zones.Set
	table           *geo.Table          // nil for an agent
	dns             *dnsserver.Settings // nil for an agent
	stamp           string              // changes with the data from which the table was made
	checks          [][]check.Check     // by position in Set.Services
	needs           []int               // by position in Set.Services: how many of checks must succeed, 0 for all
	announcedChecks [][]check.Check     // by position in Set.Subtrees
	tokens          []admin.Token       // for the API; nil for an agent
	keyed           map[string]string   // fingerprints of the files with the keys of the mesh, by configuration key
	plan            *view.Plan          // for the whole file
	self            *wire.Identity

	serves        bool        // it is for a director, which signs zones and verifies their signatures
	dir           string      // paths are relative to this absolute folder
	stored        store.Files // the version of the store from which it was made; nil for local files
	regionConfigs []zones.RegionConfig
	zoneConfigs   []zones.ZoneConfig // by position in Zones, each with its content
	own           int                // number of Zones that are in the file; the others are members of catalogs
	positions     map[string]int     // of zones by absolute name, lower case
	warnings      []string           // about the file: see document
	refusedGeo    string             // why table is not from the files on disk; "" if it is: see limitGeo
	leftOut       []string           // members of catalogs that cannot be served, with the reason
}

// A refusal is the error for a configuration that cannot be used.
type refusal struct {
	error
	filesRead // a change of one of these files may solve the problem
}

// load reads and checks the file and all files that it names. The error is a refusal with every problem. prev is the configuration in use,
// nil at the start. load reuses the parts of it that did not change.
func (s source) load(prev *loaded) (*loaded, error) {
	began := time.Now()
	d, c, stored, err := s.parse()
	if err != nil {
		return nil, refusal{errors.Join(err, explainDenied(s.ownFile(), nil)), readSince(began, prev.withTokens(s.ownFile())...)}
	}
	dir, err := s.dir()
	if err != nil {
		return nil, err
	}
	s.over.apply(c)
	c.validate(dir, d.report)
	if !reflect.ValueOf(c.Mesh).IsZero() {
		c.Mesh = c.Mesh.Validate("mesh", dir, d.report)
	}
	l := &loaded{dir: dir, stored: stored}
	l.files = s.ownFile()
	var keys healthmesh.KeyLists
	l.plan = &view.Plan{Directors: keys.Validate("mesh.directors", c.Mesh.Directors, d.report), GossipKey: c.Mesh.KeyFingerprint()}
	if c.Mesh.Witnesses != nil {
		l.plan.Witnesses = *c.Mesh.Witnesses
	}
	if n := len(c.Regions); n > health.MaxRegions {
		d.report("regions", n, fmt.Sprintf("at most %d regions", health.MaxRegions))
	}
	for i := range c.Regions {
		r := &c.Regions[i]
		r.Load = r.Load.Validate(keyOf("regions", i)+".load", d.report)
		r.Backends = r.Backends.Validate(keyOf("regions", i)+".backends", dir, d.report)
		l.plan.Regions = append(l.plan.Regions, view.PlanRegion{
			Name: r.Name, Capacity: r.Capacity, MaxCapacity: r.maxCapacity(), Keys: keys.Validate(keyOf("regions", i)+".agent_keys", r.AgentKeys, d.report), SlowStart: zones.OrZero(r.SlowStart),
		})
		l.regionConfigs = append(l.regionConfigs, r.forZones())
	}
	for _, z := range c.Zones {
		if len(z.Challenges.Keys) > 0 {
			l.plan.Challenges = append(l.plan.Challenges, dns.CanonicalName(z.Name))
		}
	}
	c.validateCatalogs(d.report)
	l.zoneConfigs = l.zones(c, d)
	l.Config, l.own = *c, len(c.Zones)
	if l.serves = s.agent == ""; l.serves {
		l.loadZoneKeys(prev, d.report)
	}
	l.assemble(l.contentsOf(prev), prev, d.report)
	for _, z := range l.zoneConfigs {
		if !z.Fed && z.Content != nil && stored == nil { // the director itself writes copies
			l.files = append(l.files, z.Content.Files()...)
		}
	}
	if l.Set != nil {
		l.checkInnerZones(d)
		l.plan.Endpoints, l.plan.Announces = planEndpoints(l.targets()), len(l.Set.Subtrees) > 0
		l.plan.FailbackAfter = map[string]time.Duration{}
		for _, svc := range l.Set.Services {
			if svc.FailbackAfter > 0 {
				l.plan.FailbackAfter[svc.Name] = svc.FailbackAfter
			}
		}
	}
	l.loadMeshKeys(d.report)
	s.need(l, d)
	if s.agent == "" {
		l.loadTokens(d.report)
		if len(c.Geo.Files(dir)) > 0 || len(d.problems) == 0 { // the embedded database has no problems to add
			l.loadGeo(dir, prev, d.report)
		}
		l.dns = c.DNS.Compile("dns", dir, l.dnsZones(), d.report)
		l.files = append(l.files, l.dns.Files()...)
		l.separate(d.report)
		l.keepSecrets(d.report)
	}
	l.filesRead = readSince(began, l.files...)
	if err := d.err(); err != nil {
		return nil, refusal{errors.Join(err, explainDenied(l.files, l.secrets(l.dir))), readSince(began, prev.withTokens(l.files)...)}
	}
	l.limitGeo(prev)
	l.plan.Digest = l.digest()
	l.warnOfSecrets(d)
	l.warnOfKeys(d)
	l.warnOfMesh(d)
	l.warnOfXDP(d)
	l.warnOfPlaces(d)
	l.warnOfTargets(d)
	l.warnOfServices(d)
	l.warnOfSigning(d)
	l.warnings = d.warnings
	return l, nil
}

// The keys of the configuration that name files with keys of the mesh.
const (
	keyFile  = "mesh.key_file"
	identity = "mesh.identity"
)

// withTokens adds the file with the tokens in use to the files of a refused configuration. A change of it must still have an effect: see reloadTokens. l can be nil.
func (l *loaded) withTokens(files []string) []string {
	if l == nil || l.tokens == nil {
		return files
	}
	return append(slices.Clone(files), l.AdminTokenFile)
}

// loadTokens reads the tokens of the API. Agents have no API.
func (l *loaded) loadTokens(report zones.Reporter) {
	if file := l.AdminTokenFile; file != "" {
		var err error
		l.tokens, err = readTokens(file)
		if cause, ok := errors.AsType[*fs.PathError](err); ok {
			report("admin_token_file", file+": "+cause.Err.Error(), "a file that this node can read")
		} else if err != nil {
			report("admin_token_file", err.Error(), admin.TokensForm)
		}
		l.files = append(l.files, file)
	}
}

// loadMeshKeys reads this node's own key, and records the contents of the mesh's key files.
func (l *loaded) loadMeshKeys(report zones.Reporter) {
	l.keyed = make(map[string]string)
	for key, path := range map[string]string{keyFile: l.Mesh.KeyFile, identity: l.Mesh.Identity} {
		if path != "" {
			l.files = append(l.files, path)
			if text, err := file.Read(path, wire.MaxKeyFile); err == nil { // otherwise others report it
				l.keyed[key] = healthmesh.Fingerprint(text)
			}
		}
	}
	var err error
	l.self, err = wire.LoadIdentity(l.Mesh.Identity)
	valid.File("mesh.identity", l.Mesh.Identity, `a key from "nearcast keygen agent" or "nearcast keygen director"`, err, report)
}

const keysForStreams = `the public keys of all directors, because agents that only connect outwards know them by these. "nearcast keygen director --out FILE" makes one`

// need reports missing settings that this node needs.
func (s source) need(l *loaded, d *document) {
	if s.agent == "" {
		if len(l.Listen.DNS) == 0 {
			d.report("listen.dns", nil, "addresses for DNS, here or as --dns, such as 192.0.2.1:53")
		}
		if keys := l.plan.Directors; !d.reported(identity) && len(keys) > 0 && (l.self == nil || !slices.Contains(keys, l.self.Public())) {
			d.report("mesh.identity", l.describeIdentity(), "a key in mesh.directors. Other nodes refuse directors with other keys. To check an agent, use --region")
		}
		if len(l.Zones) == 0 {
			d.report("zones", nil, "at least one zone to serve")
		}
		switch announces := slices.ContainsFunc(l.Zones, func(z Zone) bool { return len(z.Announced) > 0 }); {
		case l.Mesh.Listen == healthmesh.NoGossip, reflect.ValueOf(l.Mesh).IsZero() && (announces || l.plan.Challenges != nil || l.Listen.Agents != ""):
			d.report("mesh.listen", l.Mesh.Listen, "an address for gossip, here or as --mesh. Directors share announced names and challenges over it, also if their agents only connect outwards")
		case l.Listen.Agents != "" && len(l.Mesh.Directors) == 0:
			d.report("mesh.directors", nil, keysForStreams)
		case l.plan.Challenges != nil && len(l.Mesh.Directors) == 0 && isRemote(l.Mesh.Listen):
			d.report("mesh.directors", nil, "the public keys of all directors, because a zone has challenges. Otherwise each agent could get certificates for your names")
		}
		return
	}
	if reflect.ValueOf(l.Mesh).IsZero() { // else Validate reports it
		d.report("mesh.listen", "", "an address for gossip, here or as --mesh: an agent reports over the mesh")
	}
	_, ok := l.region(s.agent)
	if keys := l.plan.KeysOf(s.agent); !d.reported(identity) && len(keys) > 0 && (l.self == nil || !slices.Contains(keys, l.self.Public())) {
		d.report("mesh.identity", l.describeIdentity(), "a key in agent_keys of "+s.agent+". Other nodes refuse agents with other keys")
	}
	if l.Mesh.Listen == healthmesh.NoGossip && len(l.Mesh.Directors) == 0 {
		d.report("mesh.directors", nil, keysForStreams)
	}
	if i := slices.IndexFunc(l.Regions, func(r Region) bool { return r.Name == s.agent }); ok && l.Mesh.Listen == healthmesh.NoGossip && len(l.Regions[i].AgentKeys) == 0 {
		d.report(keyOf("regions", i)+".agent_keys", nil, `the public key of this agent, because it only connects outwards. "nearcast keygen agent --out FILE" makes one`)
	}
	if s.announces() && l.Set != nil && ok && len(l.domains(s.agent)) == 0 {
		d.report("zones", nil, "a zone whose key \"announced\" allows "+s.agent+", because this agent has --external-dns or --announce")
	}
	if !ok {
		var names []string
		for _, r := range l.Regions {
			names = append(names, r.Name)
		}
		d.problems = append(d.problems, problem{file: "--region", value: s.agent, accepted: "one of " + strings.Join(names, ", ")})
	}
}

// rankings returns the rankings for a director's snapshots.
func (l *loaded) rankings() *steer.Rankings { return l.rankingsAfter(&steer.Rankings{}) }

func (l *loaded) rankingsAfter(before *steer.Rankings) *steer.Rankings {
	s := steer.RankAfter(before, l.Set, l.table)
	s.Settings = l.dns
	return s
}

// describeIdentity names this node's key file and its public key.
func (l *loaded) describeIdentity() string {
	if l.self == nil {
		return l.Mesh.Identity
	}
	return fmt.Sprintf("%s with the public key %v", l.Mesh.Identity, l.self.Public())
}

func (l *loaded) region(name string) (Region, bool) {
	for _, r := range l.Regions {
		if r.Name == name {
			return r, true
		}
	}
	return Region{}, false
}

// targets returns the endpoints of all regions. Endpoints of services without a check have no checks.
func (l *loaded) targets() []check.Target {
	var all []check.Target
	for i, svc := range l.Set.Services {
		for _, m := range svc.Members {
			region := l.Set.Regions[m.Region].Name
			for _, e := range m.Endpoints() {
				all = append(all, check.Target{
					ID: health.ID(svc.Name, region, e), Name: svc.Name + " " + e, Service: svc.Name, Region: region, Endpoint: e,
					Checks: l.checks[i], Need: l.needs[i],
				})
			}
		}
	}
	return all
}

// planEndpoints returns endpoints in the form that the mesh needs.
func planEndpoints(targets []check.Target) (all []view.PlanEndpoint) {
	for _, t := range targets {
		all = append(all, view.PlanEndpoint{
			ID: t.ID, Service: cmp.Or(t.Group, t.Service), Region: t.Region, Address: t.Endpoint, Checked: len(t.Checks) > 0, Remote: t.Remote(),
			Rising: t.Rising(), Falling: t.Falling(),
		})
	}
	return all
}
