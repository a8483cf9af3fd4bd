package steer_test

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// Random rules and states: each of 10,000 clients gets the region that an oracle computes.
func TestAnswersMatchAnOracle(t *testing.T) {
	regions := append(slices.Clone(fiveRegions), "amsterdam", "paris", "zurich")
	clients := []zones.RuleConfig{
		{Networks: []string{"0.0.0.0/2", "2400::/8", "193.0.0.0/16"}}, {Networks: []string{"64.0.0.0/3", "2001:db8::/32"}}, {Countries: []string{"US", "DE", "IN"}},
		{Continents: []string{"EU", "AS"}}, {Continents: []string{"NA"}}, {Subdivisions: []string{"California", "Bavaria", "Maharashtra"}},
	}
	rng := rand.New(rand.NewPCG(18, 1))
	last := func() *zones.LastResortConfig {
		if rng.IntN(2) == 0 {
			return nil
		}
		return &zones.LastResortConfig{Addresses: []string{"192.0.2.99"}}
	}
	lastResorts, open := 0, 0
	for i := range 20 {
		svc := service([]string{"nearest", "failover", "weighted", "round-robin", "least-load"}[i%5], regions...)
		svc.LastResort = last()
		for range rng.IntN(4) {
			r := clients[rng.IntN(len(clients))]
			for _, j := range rng.Perm(len(regions))[:1+rng.IntN(4)] {
				if at := len(r.Regions) - 1; at >= 0 && rng.IntN(2) == 0 {
					r.Regions[at] = append(r.Regions[at], regions[j])
				} else {
					r.Regions = append(r.Regions, []string{regions[j]})
				}
			}
			if r.Only = rng.IntN(2) == 0; r.Only {
				r.LastResort = last()
			}
			svc.Rules = append(svc.Rules, r)
		}
		set := loadSet(t, svc)
		ranked := rank(set)
		for range 5 {
			o := oracle{&svc, map[string]bool{}, map[string]float64{}}
			working := rng.IntN(3) // of four regions: 0 to 2
			var beliefs []string
			for _, r := range regions {
				state := []string{"unreachable", "drained"}[rng.IntN(2)]
				if o.up[r] = rng.IntN(4) < working; o.up[r] {
					state = "up"
				}
				o.free[r] = 0.1 + 0.9*rng.Float64()
				beliefs = append(beliefs, fmt.Sprintf("%s %s free=%g", r, state, o.free[r]))
			}
			s := steer.Build(steer.Input{Rankings: ranked, View: viewOf(t, set, strings.Join(beliefs, ","))})
			for range 100 {
				a, now := randomAddr(rng), time.Unix(1_800_000_000+rng.Int64N(1000), 0)
				p, got := s.Pick(set.Services[0], dns.TypeA, client(a.String()), now), "the last resort"
				if p.Members[0] != steer.LastResort {
					got = regions[p.Members[0]]
				} else {
					lastResorts++
				}
				if p.FailOpen {
					open++
				}
				if want := o.answer(a, now); got != want {
					t.Fatalf("%v gets %s, want %s; %v; %s with %+v", a, got, want, beliefs, svc.Steer, svc.Rules)
				}
			}
		}
	}
	if lastResorts < 500 || open < lastResorts+500 {
		t.Errorf("too few clients without a region that works: %d, and %d of them got a last resort", open, lastResorts)
	}
}

// randomAddr returns an IPv4 address, or an IPv6 address in 2000::/3.
func randomAddr(rng *rand.Rand) netip.Addr {
	var b [16]byte
	binary.BigEndian.PutUint64(b[:], rng.Uint64()>>3|1<<61)
	if rng.IntN(2) == 0 {
		return netip.AddrFrom4([4]byte(b[4:8]))
	}
	return netip.AddrFrom16(b)
}

// An oracle computes the region of one client at a time, as the documentation of rules, policies and Pick says it. It uses no code of steer.
type oracle struct {
	svc  *zones.ServiceConfig
	up   map[string]bool
	free map[string]float64 // the free part of each region's capacity
}

func (o *oracle) answer(a netip.Addr, now time.Time) string {
	a = geo.NewClient(a, a.BitLen()).Addr
	place, _ := world().Locate(a)
	var rest []string
	for _, m := range o.svc.Regions {
		rest = append(rest, m.Region)
	}
	var groups [][]string
	last := o.svc.LastResort
	if i := slices.IndexFunc(o.svc.Rules, func(r zones.RuleConfig) bool { return ruleMatches(&r, place, a) }); i >= 0 {
		r := o.svc.Rules[i]
		groups = slices.Clone(r.Regions)
		rest = slices.DeleteFunc(rest, func(name string) bool { return slices.Contains(slices.Concat(groups...), name) })
		if r.Only {
			rest, last = nil, r.LastResort
		}
	}
	groups = append(groups, o.groupsOf(rest, place)...)
	for _, g := range groups {
		if live := slices.DeleteFunc(slices.Clone(g), func(name string) bool { return !o.up[name] }); len(live) > 0 {
			return o.share(live, a, now)
		}
	}
	if last != nil {
		return "the last resort"
	}
	return o.share(groups[0], a, now)
}

// groupsOf returns the groups that the policy makes of regions without a rule. Their states play no part.
func (o *oracle) groupsOf(names []string, place geo.Location) (groups [][]string) {
	km := func(name string) float64 {
		at, rad := sites[name].Location, math.Pi/180
		return 6371.0088 * math.Acos(math.Sin(place.Lat*rad)*math.Sin(at[0]*rad)+math.Cos(place.Lat*rad)*math.Cos(at[0]*rad)*math.Cos((place.Lon-at[1])*rad))
	}
	isNear := func(string, string) bool { return o.svc.Steer != "failover" }
	if o.svc.Steer == "nearest" && place.Known {
		slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(km(a), km(b)) })
		isNear = func(first, name string) bool { return km(name) <= km(first)+250 }
	}
	for _, name := range names {
		if at := len(groups) - 1; at >= 0 && isNear(groups[at][0], name) {
			groups[at] = append(groups[at], name)
		} else {
			groups = append(groups, []string{name})
		}
	}
	return groups
}

// share returns the region of a group that a client's network gets: a /20, or a /40 with IPv6. With round-robin, the regions take turns. Otherwise, the lowest
// -ln(u)/weight decides.
func (o *oracle) share(group []string, a netip.Addr, now time.Time) string {
	hash := func(network, seed uint64) uint64 {
		return xxhash.Sum64(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, network), seed))
	}
	network := uint64(0)
	if a.Is4() {
		network = uint64(binary.BigEndian.Uint32(a.AsSlice())) >> 12
	} else {
		network = binary.BigEndian.Uint64(a.AsSlice())>>24 | 1<<63
	}
	if o.svc.Steer == "round-robin" {
		position := func(name string) int {
			return slices.IndexFunc(o.svc.Regions, func(m zones.MemberConfig) bool { return m.Region == name })
		}
		group = slices.SortedFunc(slices.Values(group), func(a, b string) int { return cmp.Compare(position(a), position(b)) })
		own, ttl := hash(network, 0), uint64(o.svc.TTL)
		return group[(own>>32+(uint64(now.Unix())+own%ttl)/ttl)%uint64(len(group))]
	}
	free := slices.Sorted(maps.Values(o.free))
	middle := free[(len(free)-1)/2]
	score := func(name string) float64 {
		weight := sites[name].Capacity
		if o.svc.Steer == "least-load" {
			weight *= min(max(o.free[name], middle/2), 2*middle)
		}
		u := (float64(hash(network, xxhash.Sum64String("www.geo.example.com.\x00"+name))>>11) + 0.5) / (1 << 53)
		return -math.Log(u) / weight
	}
	return slices.MinFunc(group, func(a, b string) int { return cmp.Compare(score(a), score(b)) })
}

func ruleMatches(r *zones.RuleConfig, place geo.Location, a netip.Addr) bool {
	for _, text := range r.Networks {
		if netip.MustParsePrefix(text).Contains(a) {
			return true
		}
	}
	return slices.Contains(r.Countries, place.Country) || slices.Contains(r.Continents, place.Continent) || slices.Contains(r.Subdivisions, place.Subdivision)
}
