package steer

import (
	"cmp"
	"fmt"
	"net/netip"
	"reflect"
	"slices"

	"github.com/gaissmai/bart"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

// A Rankings combines zones and geography. For each service, it has the rankings of the regions and the map from networks
// to rankings. It changes with the configuration and the database, never with health. It is immutable.
type Rankings struct {
	Set   *zones.Set
	Table *geo.Table
	// Settings are the server's settings for these zones. steer does not use them. They are part of the snapshot so
	// that a query always sees matching zones and settings.
	Settings  any
	services  []ranked            // by Service.Index
	places    *geo.Table          // Table without the lists of rules
	maps      map[string]*geo.Map // the maps of the other services, for the next RankAfter
	announced map[mapKey]*geo.Map // the maps of announced services, for the next WithAnnounced
}

// ranked has the rankings of one service's members.
type ranked struct {
	preference geo.Preference // its sites are the members
	rankings   []geo.Ranking  // orders of positions in Service.Members; at least one
	network    *geo.Map       // network -> ranking; nil: all networks have the first ranking
	seeds      []uint64       // see seed; by position in Service.Members
	private    *privateNetworks
	together   []memberSet // the sets of several members whose records are signed ahead
}

// privateNetworks are the private networks that the rules of a service name.
type privateNetworks struct {
	all     bart.Lite
	longest [2]int // prefix length, by family
}

// privateNetworksOf returns nil if the rules name none.
func privateNetworksOf(svc *zones.Service) (p *privateNetworks) {
	for _, r := range svc.Rules {
		for _, n := range r.Clients.Networks {
			if geo.IsPrivateNetwork(n) {
				p = cmp.Or(p, new(privateNetworks))
				p.all.Insert(n)
				f := familyOfAddr(n.Addr())
				p.longest[f] = max(p.longest[f], n.Bits())
			}
		}
	}
	return p
}

// contains tells if one of the networks has an address. All addresses with the same first bits have the same result.
func (p *privateNetworks) contains(a netip.Addr) (is bool, bits int) {
	if p == nil {
		return false, 0
	}
	return p.all.Contains(a), p.longest[familyOfAddr(a)]
}

// all returns the positions of all rankings.
func (r *ranked) all() []int {
	all := make([]int, len(r.rankings))
	for i := range all {
		all[i] = i
	}
	return all
}

// Rank ranks the regions of every service. Services share a map if they have the same regions in the same order, and the same policy and rules.
func Rank(set *zones.Set, table *geo.Table) *Rankings { return RankAfter(&Rankings{}, set, table) }

// RankAfter is Rank. It reuses the maps of earlier rankings that have not changed, because each takes up to 0.3 s.
func RankAfter(before *Rankings, set *zones.Set, table *geo.Table) *Rankings {
	lists := listsOf(set)
	s := &Rankings{Set: set, Table: table, places: table, services: make([]ranked, len(set.Services)), maps: map[string]*geo.Map{}}
	var reusable map[string]*geo.Map
	if before.Set != nil && before.places == table && reflect.DeepEqual(listsOf(before.Set).all, lists.all) {
		s.Table, reusable = before.Table, before.maps
	} else if len(lists.all) > 0 {
		s.Table = table.WithLists(lists.all)
	}
	for i, svc := range set.Services {
		r := newRanked(svc, set.Regions, lists)
		if r.private = privateNetworksOf(svc); dependsOnPlace(svc) {
			key := fmt.Sprintf("%s %#v", sameRanking(svc), r.preference.Sites)
			if r.network = cmp.Or(s.maps[key], reusable[key]); r.network == nil {
				r.network = s.Table.Rank(r.preference)
			}
			s.maps[key], r.rankings = r.network, r.network.Rankings
		}
		r.together = setsToSign(svc, r.rankings)
		s.services[i] = r
	}
	return s
}

// newRanked ranks the members of a service, unless this depends on the place of the client. Then the caller must add the map.
func newRanked(svc *zones.Service, regions []zones.Region, lists networkLists) ranked {
	r := ranked{preference: preference(svc, regions, lists)}
	if !dependsOnPlace(svc) {
		r.rankings = []geo.Ranking{r.preference.Rank(geo.Location{})} // the same for all locations
	}
	for _, m := range svc.Members {
		r.seeds = append(r.seeds, seed(svc.HealthName(), regions[m.Region].Name))
	}
	return r
}

// CrowdsOfBoth returns the world's people by place, for a comparison of two configurations with the same geographic data. The people in a list of networks of either
// one are a place of their own.
func CrowdsOfBoth(a, b *Rankings) []geo.Crowd {
	lists := listsOf(b.Set).all
	if slices.ContainsFunc(lists, func(l geo.List) bool { return l.ASNs != nil }) {
		a, lists = b, listsOf(a.Set).all // only the table of b is sure to have AS numbers
	}
	both := a.Table.WithLists(lists)
	if !hasIPv6(listsOf(a.Set).all) && !hasIPv6(lists) {
		return both.Crowds()
	}
	// Crowds have only IPv4 addresses. A sample has both families, but misses small networks. So each place also gets one person.
	const person = 1 / 8e9
	single := both.Clients()
	for i := range single {
		single[i].People = person
	}
	return append(a.places.Sample(), single...)
}

func hasIPv6(lists []geo.List) bool {
	return slices.ContainsFunc(lists, func(l geo.List) bool {
		return slices.ContainsFunc(l.Networks, func(n netip.Prefix) bool { return n.Addr().Is6() })
	})
}

// sameRanking returns a key for all that decides the map of a service.
func sameRanking(svc *zones.Service) string {
	regions := make([]int, len(svc.Members))
	for i, m := range svc.Members {
		regions[i] = m.Region
	}
	rules := slices.Clone(svc.Rules)
	for i := range rules {
		rules[i].LastResort = nil // it ranks nothing
	}
	return fmt.Sprint(svc.Policy, svc.BandKM, regions, rules)
}

// networkLists are the different lists of networks and autonomous systems in the rules of all services.
type networkLists struct {
	all []geo.List
	at  map[string]int // position in all, by Clients.List
}

func listsOf(set *zones.Set) networkLists {
	l := networkLists{at: map[string]int{}}
	for _, svc := range set.WithTemplates() {
		for _, r := range svc.Rules {
			key := r.Clients.List()
			if _, ok := l.at[key]; !ok && key != "" {
				l.at[key], l.all = len(l.all), append(l.all, geo.List{Networks: r.Clients.Networks, ASNs: r.Clients.ASNs})
			}
		}
	}
	return l
}

// preference says how a service ranks its members.
func preference(svc *zones.Service, regions []zones.Region, lists networkLists) geo.Preference {
	p := geo.Preference{By: policyOf(svc).rankBy}
	if p.By == geo.GreatCircle {
		p.BandKM = svc.BandKM
	}
	for _, m := range svc.Members {
		p.Sites = append(p.Sites, Site(regions[m.Region]))
	}
	for _, r := range svc.Rules {
		p.Rules = append(p.Rules, geo.Rule{Matches: lists.matcher(&r.Clients), Groups: r.Groups, Only: r.Only})
	}
	return p
}

// matcher returns a function that tells if clients at a location are among the clients of a rule.
func (n networkLists) matcher(c *zones.Clients) func(geo.Location) bool {
	if list, ok := n.at[c.List()]; ok {
		return func(l geo.Location) bool { return l.InList(list) }
	}
	inSubdivision := geo.InSubdivision(c.Subdivisions)
	return func(l geo.Location) bool {
		return slices.Contains(c.Countries, l.Country) || slices.Contains(c.Continents, l.Continent) || inSubdivision(l)
	}
}

// Site returns a region in the form that geo uses.
func Site(r zones.Region) geo.Site {
	return geo.Site{Name: r.Name, Point: geo.Point{Lat: r.Lat, Lon: r.Lon}, BiasKM: r.BiasKM}
}
