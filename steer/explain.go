package steer

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// An Explanation says, stage by stage, why a service answers a client with certain regions.
type Explanation struct {
	Service    string      `json:"service,omitempty"` // domain name of the service that answers
	Policy     string      `json:"policy,omitempty"`  // how the service chooses the region
	Place      Place       `json:"place"`             // where the client is
	Region     string      `json:"region"`            // the first region in the answer; "" for the last resort
	FailOpen   bool        `json:"fail_open"`         // no region works, so clients get answers as if all regions worked
	Candidates []Candidate `json:"candidates"`        // the regions of the service, the best for this client first
	Stages     []Stage     `json:"stages"`            // the steps to the answer
}

// Place is the client's place.
type Place struct {
	Known       bool    `json:"known"`                 // there is a position
	Latitude    float64 `json:"latitude"`              // in degrees
	Longitude   float64 `json:"longitude"`             // in degrees
	Country     string  `json:"country,omitempty"`     // its code (ISO 3166), such as NL
	Continent   string  `json:"continent,omitempty"`   // its code, such as EU
	Subdivision string  `json:"subdivision,omitempty"` // name of the province or state
	Override    string  `json:"override,omitempty"`    // the region that an override names
	Network     string  `json:"network"`               // the network with this place
}

// A Candidate is one region of the service, in rank order.
type Candidate struct {
	Region     string   `json:"region"`      // name of the region
	DistanceKM *float64 `json:"distance_km"` // from the client; null if the client's place is unknown
	State      string   `json:"state"`       // of the region in this service
	Share      float64  `json:"share"`       // the part that it gets of the clients with this order of regions, 0 to 1
	Reason     string   `json:"reason"`      // why it gets this client, or not
}

// A Stage describes the effect of one stage of steering.
type Stage struct {
	Name   string `json:"name"`   // such as place, state, rank or pick
	Effect string `json:"effect"` // what it did, for people
}

// ExplainPick says why the service gave this pick to the asker. It decides nothing: it uses the pick of the query and
// the choice that Pick read. v must be the newest view; it tells why regions are in their states.
func (s *Snapshot) ExplainPick(v *view.View, svc *zones.Service, p *Pick, a Asker) *Explanation {
	e := &Explanation{Service: svc.Name, Policy: svc.Policy.String(), FailOpen: p.FailOpen, Candidates: []Candidate{}}
	if svc.Subtree != nil {
		e.Service = svc.HealthName()
		e.add("service", "announced under %s by %s", strings.TrimSuffix(svc.Subtree.Under, "."), strings.Join(s.nameList(svc, allMembers(svc)), ", "))
	} else {
		e.add("service", "%s", svc.Name)
	}
	if !provides(svc, p.family) {
		e.add("pick", "no region, since none has %s records", p.family)
		return e
	}
	x := explainer{Snapshot: s, view: v, svc: svc, pick: p, client: s.Client(svc, a)}
	ch, _ := s.answers[svc.Index][p.family].lookup(x.client.Addr)
	x.choice = ch
	if p.Members[0] != LastResort {
		e.Region = s.regionName(svc, p.Members[0])
	}
	e.add("client", "%s", x.client.explain(a))
	location := e.locate(s.Rankings.Table, x.client.Client)
	x.candidates(e, location)
	x.stages(e, location)
	return e
}

// An explainer has the data for one explanation.
type explainer struct {
	*Snapshot
	view   *view.View
	svc    *zones.Service
	pick   *Pick
	client Client
	choice *choice // the source of the pick
}

func (e *Explanation) locate(t *geo.Table, c geo.Client) geo.Location {
	l, network := t.Locate(c.Addr)
	e.Place = Place{
		Known: l.Known, Latitude: l.Lat, Longitude: l.Lon, Country: l.Country, Continent: l.Continent,
		Subdivision: l.Subdivision, Override: l.Region, Network: network.String(),
	}
	e.add("place", "%s", e.Place)
	return l
}

// candidates lists the service's regions by their rank for the location. It computes ranks and distances in the same
// way as Rankings. Regions that a rule excludes come last.
func (x *explainer) candidates(e *Explanation, l geo.Location) {
	p := &x.Rankings.services[x.svc.Index].preference
	order, km := p.Rank(l).Order, p.Distances(l)
	ranked := len(order)
	for j := range p.Sites {
		if !slices.Contains(order, uint16(j)) {
			order = append(order, uint16(j))
		}
	}
	shares := x.choice.shares()
	for i, j := range order {
		state := x.members[x.svc.Index][j].state[x.pick.family]
		c := Candidate{Region: p.Sites[j].Name, State: state.String(), Reason: x.reason(j, state)}
		if i >= ranked {
			c.Reason = "a rule gives these clients only other regions"
		}
		if !math.IsNaN(km[j]) {
			d := math.Round(km[j]*10) / 10
			c.DistanceKM = &d
		}
		if at := slices.Index(x.choice.members, j); at >= 0 {
			c.Share = shares[at]
		}
		e.Candidates = append(e.Candidates, c)
	}
}

// sampledNetworks is how many networks an explanation counts. The shares then are less than 1 % wrong.
const sampledNetworks = 1 << 15

// shares returns the part of the client networks that each member gets, by position in members.
func (ch *choice) shares() []float64 {
	if len(ch.members) == 1 {
		return []float64{1}
	}
	all := make([]float64, len(ch.members))
	for network := range uint64(sampledNetworks) {
		var p Pick
		ch.pick(&p, network, 1, time.Time{})
		all[slices.Index(ch.members, p.Members[0])] += 1. / sampledNetworks
	}
	return all
}

// reason says why a member is or is not in the answer.
func (x *explainer) reason(j uint16, state State) string {
	why, g := x.cause(x.view, x.svc, int(j)), x.choice
	at := slices.Index(x.pick.Members[:x.pick.N], j)
	switch {
	case g.lastResort != nil:
		return why
	case at >= 0 && g.failOpen:
		return "gets this client although its state is " + state.String() + ", because no region that it may use is up: " + why
	case at >= 0 && x.pick.Sets[at] == nil:
		return "picked, but it has no " + x.pick.family.String() + " records; " + why
	case at >= 0 && x.refuses(j):
		return "gets this client, because no region takes its network; " + why
	case at >= 0:
		return "gets this client; " + why
	case slices.Contains(g.members, j) && x.refuses(j):
		return "does not get this client, because it takes only a part of its clients; " + why
	case slices.Contains(g.nearest(), j):
		return "shares these clients with other regions, and this client goes to another one. Own state: " + why
	case slices.Contains(g.members, j):
		return "gets only clients that the regions before it do not take. Own state: " + why
	case state == Down || state == Draining || state == PinnedDown || state == Waiting:
		return why
	case state == Unknown && g.tier == Up:
		return "nothing is known of it, and other regions are up: " + why
	}
	return "not needed, because another region comes first. Own state: " + why
}

// refuses tells if a member of the groups refuses the client. It uses the same hash as Pick.
func (x *explainer) refuses(j uint16) bool {
	network, _ := shareNetwork(x.client.Addr)
	return len(x.choice.members) > 1 && x.choice.options[slices.Index(x.choice.members, j)].refuses(network)
}

// String returns the record type of the family.
func (f family) String() string { return [...]string{"A", "AAAA", "CNAME"}[f] }

func (s *Snapshot) regionName(svc *zones.Service, j uint16) string {
	return s.Set.Regions[svc.Members[j].Region].Name
}
