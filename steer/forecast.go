package steer

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// An Assumption is what a forecast assumes of regions.
type Assumption struct {
	Down    []string // nobody can connect to these regions
	Drained []string // an operator has drained these
	// Loads are the loads that regions would have if all regions worked and kept their clients, as parts of the capacity. A region without one has no load. Full regions pass
	// on clients, and the forecast shows the end of that. nil: no region is full.
	Loads map[string]float64
}

// Assume returns the view of a mesh in which all regions work, but for an assumption.
func (r *Rankings) Assume(a Assumption) *view.View {
	v := Assume(r.Set, a)
	if a.Loads != nil {
		r.settleLoads(v, a.Loads)
	}
	return v
}

// Assume is Rankings.Assume without loads. An address of a region that is down works nowhere, also if another region
// has the same one.
func Assume(set *zones.Set, a Assumption) *view.View {
	gone := endpointsOf(set, a.Down)
	v := &view.View{Regions: make(map[string]*view.Region, len(set.Regions))}
	for _, r := range set.Regions {
		v.Regions[r.Name] = &view.Region{Endpoints: map[health.EndpointID]view.Endpoint{}}
	}
	for _, svc := range set.Services {
		for _, m := range svc.Members {
			name := set.Regions[m.Region].Name
			for _, end := range m.Endpoints() {
				e := view.Endpoint{State: health.Up, Reason: "assumed to work"}
				if gone[end] != "" || slices.Contains(a.Down, name) {
					e = view.Endpoint{State: health.Unreachable, Reason: "assumed to be down", Since: 1}
				}
				v.Regions[name].Endpoints[health.ID(svc.HealthName(), name, end)] = e
			}
		}
	}
	for _, name := range a.Drained {
		if r := v.Regions[name]; r != nil {
			r.Order, r.Drained = &health.Order{Region: name, Kind: health.Drain, By: "this trial"}, 1
		}
	}
	return v
}

// endpointsOf returns the region of each endpoint of some regions. A private address is missing if several regions have it: then each region has another server there.
func endpointsOf(set *zones.Set, regions []string) map[string]string {
	all, first, several := map[string]string{}, map[string]int{}, map[string]bool{}
	for _, svc := range set.Services {
		for _, m := range svc.Members {
			name := set.Regions[m.Region].Name
			for _, e := range endpoints(m) {
				if other, ok := first[e.name]; !ok {
					first[e.name] = m.Region
				} else if other != m.Region && e.addr.IsPrivate() {
					several[e.name] = true
				}
				if slices.Contains(regions, name) {
					all[e.name] = name
				}
			}
		}
	}
	maps.DeleteFunc(all, func(endpoint, _ string) bool { return several[endpoint] })
	return all
}

// A Forecast says where the people of the world are sent for one service.
type Forecast struct {
	Service string    `json:"service"` // its domain name
	Regions []Traffic `json:"regions"` // by name; the last resort is the region ""
	Moved   float64   `json:"moved"`   // part of the people who get another region than before, 0 to 1
	Moves   []Move    `json:"moves"`   // the largest first
	CutOff  float64   `json:"cut_off"` // part of the people who get a region that is down or drained, because they have no other, 0 to 1
	Single  float64   `json:"single"`  // part of the people who get only one region in an answer, 0 to 1. Always 0 for a service with "answers: 1"
}

// Traffic is what one region gets.
type Traffic struct {
	Region   string  `json:"region"`    // name of the region
	Before   float64 `json:"before"`    // part of the people, 0 to 1
	After    float64 `json:"after"`     // part of the people, 0 to 1
	KMBefore float64 `json:"km_before"` // how far they were from the region before, on average
	KM       float64 `json:"km"`        // how far they are from the region afterwards, on average
	Load     float64 `json:"load"`      // of the region with all of its services afterwards, as a part of its capacity; 0 if the forecast assumes no loads
}

// A Move is the part of a country's people that moves from one region to another.
type Move struct {
	Country string  `json:"country"` // its code (ISO 3166)
	From    string  `json:"from"`    // name of the region
	To      string  `json:"to"`      // name of the region
	People  float64 `json:"people"`  // part of the world's people, 0 to 1
}

// An Answerer says which region a place's client networks get, "" for the last resort. Answerers with equal keys give the same answers.
type Answerer struct {
	Key    any
	Region func(network uint64) string
	only   bool            // all networks get the same region
	cutOff bool            // none of the regions works
	single bool            // each answer has only one region
	sites  *geo.Preference // the places of the regions; nil: as in the service that the forecast is for
}

// Always is an answerer with one region.
func Always(region string) Answerer {
	return Answerer{Key: region, Region: func(uint64) string { return region }, only: true, single: true}
}

// MainType returns the type of address that forecasts look at: A, or AAAA if the service has only IPv6 addresses.
func MainType(svc *zones.Service) uint16 {
	if svc.CNAME || slices.ContainsFunc(svc.Members, func(m zones.Member) bool { return has(m, ipv4) }) {
		return dns.TypeA
	}
	return dns.TypeAAAA
}

// Answerer returns who answers the clients of a crowd for a service. Only answers of its MainType count.
func (s *Snapshot) Answerer(svc *zones.Service, c geo.Crowd) Answerer {
	ch, _ := s.answers[svc.Index][familyOf(svc, MainType(svc))].lookup(c.Client)
	sites := &s.Rankings.services[svc.Index].preference
	if len(ch.members) == 1 {
		if ch.lastResort != nil {
			return Always("")
		}
		a := Always(s.regionName(svc, ch.members[0]))
		a.cutOff, a.sites = ch.failOpen, sites
		return a
	}
	steady := *ch
	steady.options = slices.Clone(ch.options)
	steady.period = 0
	for i, j := range ch.members {
		o := &steady.options[i]
		o.seed = seed("", s.regionName(svc, j)) // without the service's name, so that services with the same regions have the same forecast
		if ch.period > 0 {                      // the members take turns, so their clients move all the time. Only the part of each member counts
			o.weight = 1
		}
	}
	return Answerer{Key: ch, cutOff: ch.failOpen, single: len(ch.nearest()) == 1, sites: sites, Region: func(network uint64) string {
		var p Pick
		steady.pick(&p, network, svc.Answers, time.Time{})
		// Resolvers shuffle the addresses, so each region of an answer gets the same part of its clients.
		luck := func(j uint16) uint64 { return mix(mix(network, 1), steady.options[slices.Index(ch.members, j)].seed) } // independent of the pick
		return s.regionName(svc, slices.MaxFunc(p.Members[:p.N], func(a, b uint16) int { return cmp.Compare(luck(a), luck(b)) }))
	}}
}

// TrafficKey returns a key for all that decides which region a client gets. Services of one snapshot with equal keys have the same forecast.
func (s *Snapshot) TrafficKey(svc *zones.Service) string {
	return trafficKey(svc, s.members[svc.Index])
}

// AnswererNow returns the answer to one client of a crowd, which queries with its /24. If the answer has several regions, the first one in preferred counts.
func (s *Snapshot) AnswererNow(svc *zones.Service, c geo.Crowd, now time.Time, preferred []string) Answerer {
	network, _ := c.Client.Prefix(24)
	p := s.Pick(svc, MainType(svc), s.Client(svc, Asker{Source: c.Client, Subnet: network}), now)
	regions := s.RegionsIn(svc, &p)
	i := slices.IndexFunc(regions, func(r string) bool { return slices.Contains(preferred, r) })
	a := Always(regions[max(i, 0)])
	a.single = p.N == 1
	a.cutOff = p.FailOpen && p.Members[0] != LastResort
	return a
}

// Regions returns all regions that client networks get.
func (a Answerer) Regions() (all []string) {
	for _, way := range flowOf(a, a) {
		all = append(all, way.from)
	}
	return all
}

// Compare forecasts a service after a change. before and after say who answers each crowd.
func (s *Snapshot) Compare(svc *zones.Service, crowds []geo.Crowd, before, after func(geo.Crowd) Answerer) *Forecast {
	f := &Forecast{Service: svc.Name, Regions: []Traffic{}}
	regions, moves := map[string]*Traffic{}, map[Move]float64{}
	traffic := func(region string) *Traffic {
		if regions[region] == nil {
			regions[region] = &Traffic{Region: region}
		}
		return regions[region]
	}
	sites, flows := &s.Rankings.services[svc.Index].preference, map[[2]any][]flow{}
	for _, c := range crowds {
		from, to := before(c), after(c)
		ways := flows[[2]any{from.Key, to.Key}]
		if ways == nil {
			ways = flowOf(from, to)
			flows[[2]any{from.Key, to.Key}] = ways
		}
		if to.cutOff {
			f.CutOff += c.People
		}
		if to.single && svc.Answers > 1 {
			f.Single += c.People
		}
		km := distances(sites, c.Location)
		kmBefore := km
		if from.sites != nil && from.sites != sites {
			kmBefore = distances(from.sites, c.Location)
		}
		for _, way := range ways {
			people := way.part * c.People
			traffic(way.from).Before += people
			traffic(way.from).KMBefore += people * kmBefore[way.from]
			traffic(way.to).After += people
			traffic(way.to).KM += people * km[way.to]
			if way.from != way.to {
				f.Moved += people
				moves[Move{Country: c.Country, From: way.from, To: way.to}] += people
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(regions)) {
		t := regions[name]
		if t.Before > 0 {
			t.KMBefore /= t.Before
		}
		if t.After > 0 {
			t.KM /= t.After
		}
		f.Regions = append(f.Regions, *t)
	}
	f.Moves = largestFirst(moves)
	return f
}

// largestFirst returns moves with their people.
func largestFirst(moves map[Move]float64) []Move {
	all := []Move{}
	for m, people := range moves {
		m.People = people
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b Move) int {
		return cmp.Or(cmp.Compare(b.People, a.People), cmp.Compare(a.Country, b.Country), cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To))
	})
	return all
}

// A flow is a part of the client networks, with their region before and after a change.
type flow struct {
	from, to string
	part     float64 // 0 to 1
}

// flowOf returns the flows of all client networks, sorted by region.
func flowOf(before, after Answerer) (all []flow) {
	networks := uint64(sampledNetworks)
	if before.only && after.only {
		networks = 1
	}
	parts := map[[2]string]float64{}
	for network := range networks {
		parts[[2]string{before.Region(network), after.Region(network)}] += 1 / float64(networks)
	}
	for way, part := range parts {
		all = append(all, flow{way[0], way[1], part})
	}
	slices.SortFunc(all, func(a, b flow) int { return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.to, b.to)) })
	return all
}

// distances returns the distance to each region in km, by name.
func distances(sites *geo.Preference, l geo.Location) map[string]float64 {
	all := make(map[string]float64, len(sites.Sites))
	for i, km := range sites.Distances(l) {
		all[sites.Sites[i].Name] = km
	}
	return all
}
