package view

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// A Plan has what the mesh needs from the configuration: regions with their bounds and keys, directors, and endpoints. Immutable; Mesh.Adopt
// swaps it.
type Plan struct {
	Regions    []PlanRegion
	Directors  []wire.PublicKey // who may give orders; empty: every member
	Endpoints  []PlanEndpoint   // of all regions
	Witnesses  int              // how many other regions check each endpoint; 0: none
	Digest     Digest           // of the configuration
	GossipKey  string           // fingerprint of the first key in the key file; "": there is none
	Announces  bool             // a zone allows agents to announce names
	Challenges []string         // the zones that take challenges for certificates
	// FailbackAfter is how long a region that returned gets no clients of a service yet. Only for services with such a time.
	FailbackAfter map[string]time.Duration

	regions   map[string]*planRegion
	endpoints map[health.EndpointID]*PlanEndpoint
	byRegion  map[string][]*PlanEndpoint
	services  map[string][]*planRegion // the regions of each service
	members   map[string][]*planMember // the same with their endpoints; nil if all regions get their clients back at once
	directors wire.Keys
}

// hasChecks says whether agents should check an endpoint.
func (p *Plan) hasChecks() bool {
	return slices.ContainsFunc(p.Endpoints, func(e PlanEndpoint) bool { return e.Checked })
}

// A PlanRegion is one region of a Plan.
type PlanRegion struct {
	Name        string
	Capacity    float64
	MaxCapacity float64          // the most that is believed of it, at least Capacity
	Keys        []wire.PublicKey // of its agents; empty: no report of it needs a signature

	SlowStart time.Duration // in which it gets its clients back; 0: at once
}

// A PlanEndpoint is one endpoint of a Plan.
type PlanEndpoint struct {
	ID      health.EndpointID
	Service string // absolute name
	Region  string
	Address string        // or host name
	Checked bool          // the region's agents check it; otherwise it works as long as one of them is heard
	Remote  bool          // agents of other regions can check it, too
	Rising  time.Duration // the longest time in which the region's agents notice that it works again
	Falling time.Duration // the shortest time in which other regions notice that it is silent; 0: health.WitnessTimeout

	index int        // in the plan
	addr  netip.Addr // of Address; invalid for a host name
	many  bool       // the plan has more than three regions
}

// KeysOf returns the keys of a region's agents. Without keys, its reports need no signature.
func (p *Plan) KeysOf(region string) []wire.PublicKey {
	for _, r := range p.Regions {
		if r.Name == region {
			return r.Keys
		}
	}
	return nil
}

// planRegion is a region as it is looked up.
type planRegion struct {
	PlanRegion
	keys wire.Keys
}

// Indexed is the plan ready for look-ups; p itself may be of several nodes.
func (p *Plan) Indexed() *Plan {
	copied := *p
	p = &copied
	p.Endpoints = slices.Clone(p.Endpoints)
	p.regions, p.endpoints = make(map[string]*planRegion, len(p.Regions)), make(map[health.EndpointID]*PlanEndpoint, len(p.Endpoints))
	p.byRegion, p.services = make(map[string][]*PlanEndpoint, len(p.Regions)), make(map[string][]*planRegion)
	for _, r := range p.Regions {
		r.MaxCapacity = max(r.MaxCapacity, r.Capacity)
		p.regions[r.Name] = &planRegion{r, wire.KeysOf(r.Keys)}
	}
	for i := range p.Endpoints {
		e := &p.Endpoints[i]
		e.index, e.many = i, len(p.Regions) > 3
		e.addr, _ = netip.ParseAddr(e.Address) // a host name has none
		p.endpoints[e.ID] = e
		p.byRegion[e.Region] = append(p.byRegion[e.Region], e)
		if r := p.regions[e.Region]; r != nil && !slices.Contains(p.services[e.Service], r) {
			p.services[e.Service] = append(p.services[e.Service], r)
		}
	}
	p.directors = wire.KeysOf(p.Directors)
	p.members = p.membersOf()
	return p
}

// emptyPlan is the plan of a node that has none.
var emptyPlan = (&Plan{}).Indexed()

func (p *Plan) OrEmpty() *Plan { return cmp.Or(p, emptyPlan) }

// leastCapacity is the smallest part of its capacity that is believed of a region. With a smaller one, a thief could make any load look endless.
const leastCapacity = 1e-4

// bound limits a capacity that a region reports to what the plan allows. 0 is none.
func (p *Plan) bound(region string, capacity float64) float64 {
	if p == nil || p.regions[region] == nil || p.regions[region].MaxCapacity == 0 || capacity == 0 {
		return capacity
	}
	most := p.regions[region].MaxCapacity
	return min(max(capacity, leastCapacity*most), most)
}

// VerifyDirector says whether a director signed a message. If the plan lists no directors, everybody may speak as one.
func (p *Plan) VerifyDirector(context string, body, signature []byte) bool {
	return p == nil || len(p.directors) == 0 || p.directors.Verify(context, body, signature)
}

// VerifyAgent says whether an agent of a region signed a message. If the region has no keys, everybody may speak for it.
func (p *Plan) VerifyAgent(region, context string, body, signature []byte) bool {
	return p == nil || !p.HasKeys(region) || p.regions[region].keys.Verify(context, body, signature)
}

// VerifyReport says whether a report may be applied. Its region must be in the plan: otherwise an attacker could invent regions, and vote on all
// others.
func (p *Plan) VerifyReport(r *wire.Part) bool {
	return p == nil || p.HasRegion(r.Region) && p.VerifyAgent(r.Region, wire.ContextReport, r.Body, r.Signature)
}

// ListsDirector says whether others take what an identity signs as a director.
func (p *Plan) ListsDirector(i *wire.Identity) bool {
	if p == nil || len(p.directors) == 0 {
		return true
	}
	if i == nil {
		return false
	}
	_, ok := p.directors[i.KeyID()]
	return ok
}

// ListsKeys says whether the plan lists keys of any directors or agents.
func (p *Plan) ListsKeys() bool {
	return len(p.directors) > 0 || slices.ContainsFunc(p.Regions, func(r PlanRegion) bool { return len(r.Keys) > 0 })
}

// SignerOf is the key that a report says it is signed by, zero if its region has no keys.
func (p *Plan) SignerOf(region string, signature []byte) (id wire.KeyID) {
	if p != nil && p.HasKeys(region) && len(signature) == wire.SignatureBytes {
		id = wire.KeyID(signature)
	}
	return id
}

// ListsSigner says whether the plan lists the key that a signature names, for agents of a region or, if that is "", for directors. It does not check the
// signature, which takes much longer.
func (p *Plan) ListsSigner(region string, signature []byte) bool {
	keys := p.keysFor(region)
	return len(keys) == 0 || keys.Has(signature)
}

// ListsKey says the same of a key.
func (p *Plan) ListsKey(region string, id wire.KeyID) bool {
	keys := p.keysFor(region)
	_, ok := keys[id]
	return len(keys) == 0 || ok
}

// keysFor returns the keys for agents of a region or, if that is "", for directors. Without keys, nobody needs one.
func (p *Plan) keysFor(region string) wire.Keys {
	switch {
	case p == nil:
		return nil
	case region == "":
		return p.directors
	case p.HasRegion(region):
		return p.regions[region].keys
	}
	return nil
}

// listsSigner says whether a region's agent can have a key; zero is none.
func (p *Plan) listsSigner(region string, id wire.KeyID) bool {
	if p == nil || !p.HasKeys(region) {
		return id == wire.KeyID{}
	}
	_, ok := p.regions[region].keys[id]
	return ok
}

func (p *Plan) HasRegion(region string) bool { return p.regions[region] != nil }

// HasKeys says whether a region has agent keys.
func (p *Plan) HasKeys(region string) bool {
	return p.HasRegion(region) && len(p.regions[region].keys) > 0
}
