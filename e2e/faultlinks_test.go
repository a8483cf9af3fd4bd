package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/nearcast/nearcast/e2e/lab"
)

// outOf and into match the packets that leave or enter the network of a region or a director.
func outOf(network byte) lab.Rule {
	return func(from, _ *lab.Host, _ lab.Packet) bool { return networkOf(from) == network }
}

func into(network byte) lab.Rule {
	return func(_, to *lab.Host, _ lab.Packet) bool { return networkOf(to) == network }
}

// onlyUDP matches those packets of a rule that are UDP.
func onlyUDP(r lab.Rule) lab.Rule {
	return func(from, to *lab.Host, p lab.Packet) bool { return p.IsUDP() && r(from, to, p) }
}

// toAddr matches the packets to one address.
func toAddr(addr string) lab.Rule {
	a := netip.MustParseAddr(addr)
	return func(_, _ *lab.Host, p lab.Packet) bool { return p.To() == a }
}

// between matches the packets between two places, in both directions. This includes the packets of directors there.
func between(a, b int) lab.Rule {
	return func(from, to *lab.Host, _ lab.Packet) bool {
		return from.Place == a && to.Place == b || from.Place == b && to.Place == a
	}
}

func cut(rules ...lab.Rule) func(*world) { return func(w *world) { w.Cut(rules...) } }
func cutOff(network byte) func(*world)   { return cut(outOf(network), into(network)) }
func heal(w *world)                      { w.Heal() }

// These faults must come in this order. An agent that was cut off has seen the endpoints of all other regions fail.
// This must not affect the result when the next region is cut off.
var inboundFaults = []fault{
	takes(euWest, boundOutside, "nothing comes into a region", cut(into(regionNet(euWest))), heal),
	takes(usEast, boundOutside, "nothing comes into another region", cut(into(regionNet(usEast))), heal),
	takes(saEast, boundOutside, "a region's endpoint is reached from inside alone", cut(toAddr(endpointAt(saEast))), heal),
}

var outboundFaults = []fault{
	takes(apSouth, boundSilent, "nothing comes out of a region", cut(outOf(regionNet(apSouth))), heal),
	keeps(2*unchanged, "no UDP to and from a region, TCP is open", // long enough for several rounds of the traffic over TCP
		cut(onlyUDP(outOf(regionNet(apSouth))), onlyUDP(into(regionNet(apSouth)))), heal),
	cableCut(2 * unchanged),
	settles(boundOverrule, "an endpoint does not answer the agent of its region, but all others",
		func(w *world) { w.sites[saEast].shun(true) }, func(w *world) { w.sites[saEast].shun(false) }),
}

// cableCut cuts the connection between Asia and the US. All other regions still reach both.
func cableCut(stays time.Duration) fault {
	return keeps(stays, fmt.Sprintf("Asia cannot reach the US for %v, all others can", stays), cut(between(apSouth, usEast)), heal)
}

// partitioned cuts a region off from all others.
func partitioned(region int, stays time.Duration) fault {
	f := takes(region, boundSilent, fmt.Sprintf("a region is cut off for %v", stays), cutOff(regionNet(region)), heal)
	f.stays = stays
	return f
}

// twoPartitions cuts off two regions at once. Their agents see all other regions fail, and must not make a third region
// leave.
var twoPartitions = fault{
	name: "nothing comes into two regions at once", out: []int{euWest, saEast}, leave: boundOutside, stays: boundOutside + slack + extra,
	begin: cut(into(regionNet(euWest)), into(regionNet(saEast))), end: heal,
}

// rotated cuts off a region while an operator changes the gossip keys. nearcast may refuse the changes during that
// time. If it accepts one, the region must still be able to return.
var rotated = fault{
	name: "a region is cut off while the gossip keys are changed", out: []int{usEast}, leave: boundSilent, stays: cutKeys,
	begin: func(w *world) {
		began := time.Now()
		w.keygen("mesh", w.path("new.key"))
		w.order(0, "keyring", "add", w.path("new.key"))
		cutOff(regionNet(usEast))(w)
		for _, change := range [][]string{{"use", "new.key"}, {"remove", "mesh.key"}} {
			if change[0] == "remove" {
				w.writeKeyFiles("new.key", "mesh.key")
			}
			var out string
			err := errors.New("no time was left")
			for ; err != nil && time.Since(began) < cutKeys; time.Sleep(time.Second) {
				out, err = w.verb(0, "keyring", change[0], w.path(change[1]))
			}
			w.t.Logf("keyring %s, %v after the region was cut off: %v\n%s", change[0], time.Since(began).Round(time.Second), err, out)
		}
	},
	end: heal,
}

// cutDirector cuts off a director from the mesh. Its clients are on the same host and still reach it.
var cutDirector = cutOff(directorNet(1))

// directorCutOff cuts off a director from the mesh. It keeps its last view.
func directorCutOff(stays time.Duration) fault {
	return keeps(stays, fmt.Sprintf("a director is cut off for %v", stays), cutDirector, heal)
}

// missedFailure makes an endpoint fail while one director is cut off. That director learns of it when it is connected
// again.
var missedFailure = fault{
	name: "a director hears again, an endpoint failed meanwhile", out: []int{euWest}, leave: boundHeal, stays: boundHeal + slack + extra,
	before: func(w *world) {
		cutDirector(w)
		refuse(euWest)(w)
		w.until("the other director takes its region out", func() bool { a := w.ask(0, euWest, "www"); return a.err == nil && a.region != euWest })
	},
	begin: heal, end: accept(euWest),
}
