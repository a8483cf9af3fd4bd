package settle

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"

	"github.com/nearcast/nearcast/geo"
)

// The users are behind 200 resolvers that keep answers until their TTL ends. A quarter of the resolvers send client subnets, as large public ones do. Each of the
// others has at most 1 % of all users.
const (
	resolvers       = 200
	withSubnets     = resolvers / 4
	subnetsOf       = 100  // client subnets behind each resolver that sends them
	largestResolver = 0.01 // part of all users
	usersInSubnets  = 0.6  // part of all users behind resolvers that send client subnets
)

// A cache is what a resolver keeps for one client subnet, or for all of its clients.
type cache struct {
	users    float64 // part of all users
	resolver netip.Addr
	subnet   netip.Prefix // not valid: the resolver sends none
	zone     int          // time zone
	km       []float64    // to each region
	region   int          // in the answer; -1 before the first one
	expires  int          // second at which the answer's TTL ends
}

const timeZones = 24

// caches returns the caches of all resolvers. Their users are at random places of the world, by population.
func caches(r *rand.Rand, crowds []geo.Crowd) (all []*cache) {
	var sites geo.Preference
	for _, p := range places {
		sites.Sites = append(sites.Sites, geo.Site{Point: geo.Point{Lat: p.Location[0], Lon: p.Location[1]}})
	}
	sums, sum := make([]float64, len(crowds)), 0.0
	for i, c := range crowds {
		sum += c.People
		sums[i] = sum
	}
	add := func(n int, part float64, sendsSubnets bool) {
		sizes, sum := make([]float64, n), 0.0
		for i := range sizes {
			sizes[i] = math.Exp(r.NormFloat64()) // a few are much larger than most
			sum += sizes[i]
		}
		for _, size := range sizes {
			i, _ := slices.BinarySearch(sums, r.Float64()*sums[len(sums)-1])
			at := crowds[min(i, len(crowds)-1)]
			c := &cache{users: min(part*size/sum, largestResolver), resolver: addressAt(r, at), zone: int(at.Location.Lon+180) * timeZones / 361, km: sites.Distances(at.Location), region: -1, expires: r.IntN(ttl)}
			if sendsSubnets {
				c.subnet = netip.PrefixFrom(c.resolver, 24).Masked()
			}
			all = append(all, c)
		}
	}
	add(resolvers-withSubnets, 1-usersInSubnets, false)
	add(withSubnets*subnetsOf, usersInSubnets, true)
	sum = 0
	for _, c := range all {
		sum += c.users
	}
	for _, c := range all {
		c.users /= sum
	}
	return all
}

// networks has one address of each /20, by place. Directors give all clients of a /20 the same answer.
var networks = sync.OnceValue(func() map[geo.Point][]netip.Addr {
	all := map[geo.Point][]netip.Addr{}
	for n := range 1 << 20 {
		a := netip.AddrFrom4([4]byte{byte(n >> 12), byte(n >> 4), byte(n << 4), 1})
		if l, _ := world().Locate(a); l.Known {
			all[l.Point] = append(all[l.Point], a)
		}
	}
	return all
})

// addressAt returns an address in one of the networks of a place. If all resolvers of a city had the same network, they would act like one very large resolver.
func addressAt(r *rand.Rand, place geo.Crowd) netip.Addr {
	all := networks()[place.Location.Point]
	if len(all) == 0 {
		return place.Client
	}
	return all[r.IntN(len(all))]
}
