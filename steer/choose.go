package steer

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

// maxGroups is the most groups in the order of priority. If all regions are full, the clients of a failed region must reach distant regions, too. But each
// additional group makes more classes of networks.
const maxGroups = 16

// A priorityGroups lists the regions that answer, in groups. The first group is the nearest one. If all of its regions may
// refuse a network, the next groups in rank order follow, until a group has a region that refuses none.
type priorityGroups struct {
	members  []uint16 // positions in Service.Members, group by group; at least one
	ends     []int    // where each group ends in members; at least one
	tier     State    // of all members that are not Kept: Up, Unknown or Waiting; Down if the service fails open
	failOpen bool     // no region of the ranking is up, so all of them answer, or the last resort
	// displaced says that the clients are guests even in the first group. It is set only if a member of this group is full, so that other networks can be merged.
	displaced bool
	// lastResort answers in place of the regions. Then members has only LastResort.
	lastResort *zones.Member
}

// nearest returns the members of the first group.
func (c priorityGroups) nearest() []uint16 { return c.members[:c.ends[0]] }

// areGuests tells if the clients are guests of the member at a position in members.
func (c priorityGroups) areGuests(at int) bool { return c.displaced || at >= c.ends[0] }

// preferred returns the first group of a ranking, also if it is down. The clients are own clients of these members, and guests of all others.
func preferred(r geo.Ranking) []uint16 {
	if len(r.Order) == 0 { // no region of the rule announces the name
		return nil
	}
	return r.Order[:r.Reach[0]+1]
}

// tierOf returns the best state in which the given members can answer: Up, else Unknown, or else Waiting. If no member has one of these states,
// the service fails open.
func tierOf(members []uint16, all []memberState, f family) (tier State, failOpen bool) {
	for _, tier := range []State{Up, Unknown, Waiting} {
		if slices.ContainsFunc(members, func(j uint16) bool { return all[j].state[f] == tier }) {
			return tier, false
		}
	}
	return Down, true
}

// lastResort returns the last resort for clients with a rule, nil if there is none. rule is -1 for clients without a rule. A rule that excludes other regions also
// excludes the last resort of the service.
func lastResort(svc *zones.Service, rule int) *zones.Member {
	if rule >= 0 && svc.Rules[rule].Only {
		return svc.Rules[rule].LastResort
	}
	return svc.LastResort
}

// choose makes the groups for a ranking. Which regions form a group depends on their rank and reach, and not on their health. Otherwise a drain would also move clients
// of other regions. Regions that cannot answer are then left out, and so are groups without a live region. A group follows only if all regions of the group before it may
// refuse clients.
//
// If no region is live, clients get the first of these that exists:
//   - the last resort
//   - a region that waits
//   - all regions: the service fails open, so they count as up and refuse no client. But with manual failback, clients do not go back to a region that they have left
func choose(svc *zones.Service, r geo.Ranking, all []memberState, f family) priorityGroups {
	tier, failOpen := tierOf(r.Order, all, f)
	c := priorityGroups{tier: tier, failOpen: failOpen}
	if last := lastResort(svc, r.Rule); (failOpen || tier == Waiting) && last != nil {
		c.members, c.ends, c.lastResort, c.failOpen = []uint16{LastResort}, []int{1}, last, true
		return c
	}
	if tier == Waiting {
		c.members, c.ends = []uint16{firstToLeave(r.Order, all, f)}, []int{1}
		return c
	}
	stayed := int64(math.MaxInt64) // if all regions fail, the clients stay where they were last: there is the newest data
	for _, j := range r.Order {
		stayed = min(stayed, all[j].left)
	}
	live := func(j uint16) bool {
		switch state := all[j].state[f]; {
		case failOpen:
			return all[j].left == stayed
		case state == Kept:
			return len(c.ends) == 0 // it fails, so it gets no clients that another region refuses
		default:
			return state == tier
		}
	}
	for at := 0; at < len(r.Order) && len(c.ends) < maxGroups; {
		first, next, guests := len(c.members), int(r.Reach[at])+1, at > 0
		for _, j := range r.Order[at:next] {
			if live(j) {
				c.members = append(c.members, j)
			}
		}
		at = next
		if len(c.members) == first {
			continue
		}
		if first == 0 && guests {
			c.displaced = slices.ContainsFunc(c.members, func(j uint16) bool { return all[j].overflow > 0 })
		}
		c.ends = append(c.ends, len(c.members))
		if failOpen || slices.ContainsFunc(c.members[first:], func(j uint16) bool { return all[j].admits(guests) == 1 }) {
			break
		}
	}
	return c
}

// A classified is the result of classify, with the partition for it if there is one.
type classified struct {
	class   []uint32
	classes []priorityGroups
	network *geo.Partition
}

// A classKey has all that decides the classes of most services.
type classKey struct {
	network *geo.Map
	states  string
}

// classKeyOf returns a key for the classes of a service. Services with the same key share them. Those with a last resort, or with a region that waits, share with none.
func classKeyOf(svc *zones.Service, r *ranked, all []memberState, f family) (key classKey, shared bool) {
	if r.network == nil || svc.LastResort != nil || slices.ContainsFunc(svc.Rules, func(r zones.Rule) bool { return r.LastResort != nil }) {
		return classKey{}, false
	}
	states := make([]byte, len(all))
	for j := range all {
		if all[j].state[f] == Waiting || all[j].left != 0 {
			return classKey{}, false
		}
		states[j] = byte(all[j].state[f])
		for _, bit := range [...]bool{all[j].admits(false) == 1, all[j].overflow > 0} {
			if states[j] <<= 1; bit {
				states[j]++
			}
		}
	}
	return classKey{r.network, string(states)}, true
}

// classify gives each ranking the class of its groups. Rankings with the same groups share a class, so that geo can merge
// their networks.
func classify(svc *zones.Service, rankings []geo.Ranking, all []memberState, f family) (class []uint32, classes []priorityGroups) {
	class = make([]uint32, len(rankings))
	type key struct {
		groups     string
		displaced  bool
		lastResort *zones.Member
	}
	known := map[key]uint32{}
	for i, r := range rankings {
		c := choose(svc, r, all, f)
		k := key{c.sort(), c.displaced, c.lastResort}
		n, ok := known[k]
		if !ok {
			n = uint32(len(classes))
			known[k] = n
			classes = append(classes, c)
		}
		class[i] = n
	}
	return class, classes
}

// sort sorts the members of each group, because a pick does not depend on their order. It returns a key that is the
// same for the same groups.
func (c priorityGroups) sort() string {
	b := make([]byte, 0, 2*(len(c.members)+len(c.ends)))
	lo := 0
	for _, hi := range c.ends {
		group := c.members[lo:hi]
		slices.Sort(group)
		b = binary.BigEndian.AppendUint16(b, uint16(len(group)))
		for _, m := range group {
			b = binary.BigEndian.AppendUint16(b, m)
		}
		lo = hi
	}
	return string(b)
}
