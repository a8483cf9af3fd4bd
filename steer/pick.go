package steer

import (
	"encoding/binary"
	"math"
	"math/bits"
	"net/netip"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

// The regions of a group share client networks of these lengths. Larger networks let resolvers keep an answer for more clients. In
// TestSharedClientsHitTheCache, 65 % of the clients find a /20 in the cache, and 9 % a /24. Smaller networks make the shares more exact. With /20, half of a country's addresses are 48.5 to 51.5 %, on
// average over the world's people.
const (
	shareBits4 = 20
	shareBits6 = 40
)

// LastResort stands in Pick.Members for the last resort, which is no region. Then it is alone there.
const LastResort = math.MaxUint16

// A Pick is the answer of a service to one client.
type Pick struct {
	Sets     [zones.MaxAnswers]*zones.RRset // each region's records of the queried type, or CNAME; nil if the region has none
	Members  [zones.MaxAnswers]uint16       // the regions, as positions in Service.Members
	N        int                            // number of regions; at least 1
	Scope    int                            // length of the widest prefix around the client with this answer, in bits of its address family
	FailOpen bool                           // no region can answer, so all count as up
	Negative *zones.RRset                   // the SOA for the negative answer if all Sets are nil; nil: the zone's own, because no region has the type

	family family     // the queried family
	client netip.Addr // the address that decided
	signed signedSets // see Sign
}

// A choice is priority groups with the data for a pick.
type choice struct {
	priorityGroups
	options []option // by position in priorityGroups.members

	negative *zones.RRset // see Pick
	signed   signedSets   // nil unless answers have several regions and signatures
	period   uint64       // seconds after which a network gets the next member of a group; 0: it keeps its member
}

// An option is one member of a choice.
type option struct {
	seed   uint64
	weight float64      // effective capacity, above 0
	admit  float64      // the part of its networks that the region accepts, 0 to 1
	set    *zones.RRset // nil if the region has no records of the queried type
}

// An answerTable has the answers of a service to queries for one family of endpoints.
type answerTable struct {
	network *geo.Partition // network -> class; nil: all networks have class 0
	class   []uint32       // ranking -> class; then network is the Whole of the map, until Snapshot.Merge replaces it. nil if it has done so
	choices []choice       // by class
}

// Pick picks the regions that answer a client. It uses a weighted rendezvous hash of the client's network, among the
// regions of the first group that do not refuse it. If all of them refuse it, the next group in rank order is used. A
// network keeps its regions until a weight, or the part that a region accepts, changes. Then only as few networks as
// necessary move. With the policy round-robin, the members take turns instead, and the turn comes from the time. Pick does not allocate.
func (s *Snapshot) Pick(svc *zones.Service, qtype uint16, c Client, now time.Time) (p Pick) {
	s.pick(&p, svc, qtype, c.Addr, now)
	return p
}

// PickFor is Client, Pick and Client.Scope for a query: it sets p, and returns the scope. It is faster than they are, because it copies no large values.
func (s *Snapshot) PickFor(p *Pick, svc *zones.Service, qtype uint16, source netip.Addr, subnet netip.Prefix, now time.Time) (scope int) {
	var c Client
	s.setClient(&c, svc, source, subnet)
	s.pick(p, svc, qtype, c.Addr, now)
	return c.Scope(p.Scope)
}

func (s *Snapshot) pick(p *Pick, svc *zones.Service, qtype uint16, client netip.Addr, now time.Time) {
	asked := familyOf(svc, qtype)
	ch, bits := s.answers[svc.Index][asked].lookup(client)
	p.N, p.Scope, p.FailOpen, p.Negative = 0, bits, ch.failOpen, ch.negative
	p.family, p.client, p.signed = asked, client, ch.signed
	if len(ch.members) == 1 {
		ch.add(p, 0)
		return
	}
	network, share := shareNetwork(client)
	p.Scope = max(bits, share)
	ch.pick(p, network, svc.Answers, now)
}

// pick adds up to n members from the first group in which a member accepts the network. If all groups refuse it, the
// first group answers, because the client needs an answer.
func (ch *choice) pick(p *Pick, network uint64, n int, now time.Time) {
	turn := ch.turnOf(network, now)
	lo := 0
	for _, hi := range ch.ends {
		if ch.pickFrom(p, network, turn, n, lo, hi, true); p.N > 0 {
			return
		}
		lo = hi
	}
	ch.pickFrom(p, network, turn, n, 0, ch.ends[0], false)
}

// pickFrom adds up to n members from lo to hi. If mayRefuse is set, it skips members that refuse the network.
func (ch *choice) pickFrom(p *Pick, network, turn uint64, n, lo, hi int, mayRefuse bool) {
	if ch.period == 0 {
		ch.rendezvous(p, network, n, lo, hi, mayRefuse)
		return
	}
	size := uint64(hi - lo)
	for i := range size {
		at := lo + int((turn+i)%size)
		if mayRefuse && ch.options[at].refuses(network) {
			continue
		}
		if ch.add(p, at); p.N == n {
			return
		}
	}
}

// turnOf returns a number that grows by one in each period. Each network has its own moment for that, and begins with another number. So at any time, all members
// have the same part of the networks.
func (ch *choice) turnOf(network uint64, now time.Time) uint64 {
	if ch.period == 0 {
		return 0
	}
	own := mix(network, 0)
	return own>>32 + (uint64(now.Unix())+own%ch.period)/ch.period
}

// refuses tells if a region refuses the network, by a hash of both. This hash is independent of the hash that picks
// regions in a group. If a region accepts more networks than before, it still accepts the earlier ones.
func refuses(network, seed uint64, admit float64) bool {
	return admit < 1 && uniform(network, ^seed) >= admit
}

func (o *option) refuses(network uint64) bool { return refuses(network, o.seed, o.admit) }

// lookup returns the choice for a client, and the length of the widest prefix around it with the same choice.
func (f *answerTable) lookup(client netip.Addr) (ch *choice, bits int) {
	if f.network == nil {
		return &f.choices[0], 0
	}
	class, bits := f.network.Lookup(client)
	if f.class != nil {
		class = f.class[class]
	}
	return &f.choices[class], bits
}

func (ch *choice) add(p *Pick, at int) {
	p.Sets[p.N], p.Members[p.N] = ch.options[at].set, ch.members[at]
	p.N++
}

// rendezvous adds the n members from lo to hi with the lowest scores. This is the weighted form of rendezvous hashing
// (Thaler and Ravishankar, 1998). The score is -ln(u)/weight, where u is uniform in (0,1) and comes from the hash of
// network and member. If mayRefuse is set, members that refuse the network are skipped.
func (ch *choice) rendezvous(p *Pick, network uint64, n, lo, hi int, mayRefuse bool) {
	options := ch.options[lo:hi]
	if n == 1 && !slices.ContainsFunc(options, func(o option) bool { return o.weight != options[0].weight || o.admit < 1 }) {
		ch.add(p, lo+highestHash(network, options)) // the usual case: with equal weights, this one has the lowest score
		return
	}
	var best [zones.MaxAnswers]struct {
		score float64
		at    int
	}
	found := 0
	for at := range options {
		o := &options[at]
		if mayRefuse && o.refuses(network) {
			continue
		}
		u := uniform(network, o.seed)
		if found == n && 1-u > best[n-1].score*o.weight { // -ln(u) is at least 1-u, and takes long
			continue
		}
		score := -math.Log(u) / o.weight
		i := found
		for i > 0 && score < best[i-1].score {
			if i < len(best) {
				best[i] = best[i-1]
			}
			i--
		}
		if i < n {
			best[i].score, best[i].at = score, lo+at
			found = min(found+1, n)
		}
	}
	for _, b := range best[:found] {
		ch.add(p, b.at)
	}
}

func highestHash(network uint64, options []option) (best int) {
	begun, highest := beginMix(network), uint64(0)
	for at := range options {
		if h := endMix(begun, options[at].seed); h > highest {
			best, highest = at, h
		}
	}
	return best
}

// uniform returns a number in (0,1), which is the same on every director.
func uniform(network, seed uint64) float64 {
	return (float64(int64(mix(network, seed)>>11)) + 0.5) * 0x1p-53
}

// mix returns a hash that is the same on every director. It is XXH64 of both numbers. It has two halves, so that highestHash computes the first one only once.
func mix(network, seed uint64) uint64 { return endMix(beginMix(network), seed) }

const prime1, prime2, prime3, prime4, prime5 = 11400714785074694791, 14029467366897019727, 1609587929392839161, 9650029242287828579, 2870177450012600261

func beginMix(network uint64) uint64 {
	return bits.RotateLeft64((prime5+16)^bits.RotateLeft64(network*prime2, 31)*prime1, 27)*prime1 + prime4
}

func endMix(h, seed uint64) uint64 {
	h = bits.RotateLeft64(h^bits.RotateLeft64(seed*prime2, 31)*prime1, 27)*prime1 + prime4
	h = (h ^ h>>33) * prime2
	h = (h ^ h>>29) * prime3
	return h ^ h>>32
}

// shareNetwork returns the client's network as a number, and its length in bits. IPv4 and IPv6 networks never have the
// same number.
func shareNetwork(a netip.Addr) (network uint64, bits int) {
	if a.Is4() {
		b := a.As4()
		return uint64(binary.BigEndian.Uint32(b[:]) >> (32 - shareBits4)), shareBits4
	}
	b := a.As16()
	return 1<<63 | binary.BigEndian.Uint64(b[:])>>(64-shareBits6), shareBits6
}

// seed returns a hash that identifies a member among all services. It is the same on every director.
func seed(service, region string) uint64 {
	return xxhash.Sum64String(service + "\x00" + region)
}
