package e2e

import (
	"flag"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

var longFaults = flag.Bool("faults.long", false, "also faults that last for minutes, up to ten")

// The limits that nearcast promises under faults, with the default settings of checks and mesh.
const (
	boundSeen     = 2*time.Second + fallWindow // the region's own agents see an endpoint fail: its region is out of all answers
	boundOutside  = boundSeen + 2*witnessWait  // only agents of other regions see the failure
	boundSilent   = boundLease + 2*witnessWait // other regions see the failure, and the region's own agents are silent
	boundOverrule = boundSeen + 4*time.Second  // the region's own agents find an endpoint down, and for 3 s other regions find it up
	boundDrain    = time.Second                // an order has an effect everywhere
	boundHeal     = 10 * time.Second           // the fault has ended: all directors answer as before
	slack         = 1500 * time.Millisecond    // the delay that a busy machine may add

	boundLease  = 6 * time.Second // an agent is silent: its reports no longer count
	witnessWait = 3 * time.Second // the least timeout of an agent for checks of another region
)

// The times of the test itself.
const (
	extra     = time.Second      // a fault lasts this much longer than its limit, to check that its effect stays
	calm      = time.Second      // after correct answers for this time, the fault is ended
	unchanged = 8 * time.Second  // for faults without effect; longer than a dead agent's last report is valid
	cutShort  = 20 * time.Second // length of a partition
	cutMiddle = 90 * time.Second
	cutKeys   = 40 * time.Second // long enough that the other nodes consider a region's nodes dead
	cutLong   = 10 * time.Minute // longer than memberlist remembers dead nodes
	calmShort = time.Minute
	calmLong  = 10 * time.Minute
)

// A fault changes a working world, and then restores it.
type fault struct {
	name   string
	out    []int         // regions that must leave the answers; none: each client keeps its region
	leave  time.Duration // the limit until they leave, each counted from its failure
	settle time.Duration // until then, clients of healthy regions may get other regions; 0: never
	stays  time.Duration // time until the fault is ended
	mute   int           // number of a director that need not answer during the fault, plus 1; 0: all must answer
	before func(*world)  // prepares the fault; answers during this time do not count
	begin  func(*world)
	end    func(*world)
}

// takes returns a fault that makes a region leave the answers.
func takes(region int, leave time.Duration, name string, begin, end func(*world)) fault {
	return fault{name: name, out: []int{region}, leave: leave, stays: leave + slack + extra, begin: begin, end: end}
}

// keeps returns a fault that does not change any answer.
func keeps(stays time.Duration, name string, begin, end func(*world)) fault {
	return fault{name: name, stays: stays, begin: begin, end: end}
}

// settles returns a fault after which each client has its own region, perhaps after a short time with another one.
func settles(settle time.Duration, name string, begin, end func(*world)) fault {
	return fault{name: name, settle: settle, stays: settle + slack + unchanged, begin: begin, end: end}
}

// A trial has a program and several faults, which happen to its worlds one after the other.
type trial struct {
	name   string
	build  func() (string, error)
	load   int // load that each region reports, of its capacity of 100; 0: none
	faults []fault
}

// outwards begins the name of a trial whose agents are behind one-way firewalls. Each trial also runs in this way, with the same limits.
const outwards = "outwards, "

// atOnce is how many worlds run at the same time. Each uses a quarter of a core.
const atOnce = 5

// trials take a few minutes together. The longest ones come first.
var trials = []trial{
	{"agents", nearcast, 0, agentFaults},
	{"clocks", clocked, 0, clockFaults},
	{"regions cut off", nearcast, 0, []fault{partitioned(apSouth, cutShort), twoPartitions, rotated}},
	{"links out", nearcast, 0, outboundFaults},
	{"directors", nearcast, 0, []fault{directorSleeps, directorCutOff(cutShort), missedFailure}},
	{"nothing", nearcast, 0, []fault{noFault(calmShort)}},
	{"endpoints", nearcast, 0, endpointFaults},
	{"links in", nearcast, 0, inboundFaults},
	{"endpoints refuse in turn", nearcast, 0, []fault{refuseInTurn}},
	{"endpoints fail in turn", nearcast, 0, []fault{failInTurn}},
	{"machines", nearcast, 0, machineFaults},
	{"all endpoints", nearcast, 0, []fault{allFail}},
	{"no region has room", nearcast, fullLoad, loadedFaults},
	{"all endpoints, and no region has room", nearcast, fullLoad, []fault{allFailNoRoom}},
}

// longTrials take minutes each. The longest ones come first.
var longTrials = []trial{
	{"nothing for long", nearcast, 0, []fault{noFault(calmLong)}},
	{"region cut off for long", nearcast, 0, []fault{partitioned(apSouth, cutLong)}},
	{"director cut off for long", nearcast, 0, []fault{directorCutOff(cutLong)}},
	{"cable cut for long", nearcast, 0, []fault{cableCut(cutLong)}},
	{"flapping for long", nearcast, 0, []fault{flapping(flapLong)}},
	{"cut off for a while", nearcast, 0, []fault{partitioned(apSouth, cutMiddle), directorCutOff(cutMiddle)}},
}

// Real directors and agents run on four continents, under faults of all kinds. No answer is empty or an error. Only
// clients of a failed region are sent to another one, within the promised times. Soon after the fault has ended, all
// directors answer as before.
func TestFaults(t *testing.T) {
	testhelp.Long(t)
	if testing.Short() {
		t.Skip("starts networks of processes; left out by -short")
	}
	need(t, "root")
	need(t, "tun")
	for _, build := range []func() (string, error){nearcast, clocked} { // build now, because a compiler would slow down the worlds
		if _, err := build(); err != nil {
			t.Fatal(err)
		}
	}
	hurry(t)
	rounds := [][]trial{trials}
	if *longFaults {
		rounds = append(rounds, longTrials)
	}
	for i, round := range rounds {
		for _, x := range round {
			x.name = outwards + x.name
			x.faults = slices.Clone(x.faults)
			for j := range x.faults {
				x.faults[j].name = outwards + x.faults[j].name
			}
			rounds[i] = append(slices.Clip(rounds[i]), x)
		}
	}
	var verdicts []verdict
	for _, round := range rounds {
		of := make([][]verdict, len(round))
		var all sync.WaitGroup
		slots := make(chan struct{}, atOnce)
		for i, x := range round {
			slots <- struct{}{}
			all.Go(func() {
				defer func() { <-slots }()
				t.Run(x.name, func(t *testing.T) { of[i] = x.run(t) })
			})
		}
		all.Wait()
		verdicts = append(verdicts, slices.Concat(of...)...)
	}
	t.Log("\n" + table(verdicts))
}
