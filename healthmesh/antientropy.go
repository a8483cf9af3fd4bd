package healthmesh

import (
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/view"
)

// The bounds of requests for missing reports.
const (
	requestBeats = 1.5 // beats of silence, after which an agent is asked: its report is late, and half a lease is not over yet
	partLeases   = 0.7 // leases without one part of its reports, after which an agent is asked. Single parts are often lost, but seldom three times in a row
	maxRequests  = 16  // at once. Other agents are asked on the next tick, a quarter of a beat later
	missBeats    = 2   // beats of silence, after which another director is asked, too
	missLeases   = 2   // leases of silence, after which no director is asked: the others do not hear the agent either

	// A thief can invent members with the addresses of others. If a silent and another node have one address, nobody knows which one is there. So the
	// address is asked seldom, but before the reports of a silent agent are too old.
	claimsPerLease = 3
)

// An antiEntropy exchanges all reports and orders with other members over TCP, if packets do not arrive. This happens if UDP is blocked and TCP is not.
// Memberlist keeps such a node as a member, since it also probes over TCP.
type antiEntropy struct {
	pull   func(addr string) error // a push/pull: both nodes send all that they have
	pause  time.Duration           // at least between two requests to one address
	wanted chan string             // addresses to ask; has room for all that are in busy

	mu   sync.Mutex
	busy map[string]string // guarded by mu: region by address, for requests that wait or run, or ended less than a pause ago
}

func newAntiEntropy(beat time.Duration) *antiEntropy {
	return &antiEntropy{pause: beat, wanted: make(chan string, maxRequests), busy: make(map[string]string)}
}

// request queues a request to a node. It returns false if too many requests are waiting. At most half of them can be for one region, since all members of a
// region may hang. It never blocks.
func (f *antiEntropy) request(addr, region string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	same := 0
	for _, r := range f.busy {
		if r == region {
			same++
		}
	}
	_, is := f.busy[addr]
	if is || len(f.busy) >= maxRequests || same >= maxRequests/view.RegionShare {
		return is
	}
	f.busy[addr] = region
	f.wanted <- addr
	return true
}

// run makes the requests until ctx ends.
func (f *antiEntropy) run(ctx context.Context) {
	var asking sync.WaitGroup
	defer asking.Wait()
	for {
		select {
		case addr := <-f.wanted:
			asking.Go(func() {
				_ = f.pull(addr) // if the node does not answer, the view shows that it is silent
				select {
				case <-time.After(f.pause):
				case <-ctx.Done():
				}
				f.mu.Lock()
				defer f.mu.Unlock()
				delete(f.busy, addr)
			})
		case <-ctx.Done():
			return
		}
	}
}

// askedNodes makes a director ask some nodes less often than antiEntropy's own pause would.
type askedNodes struct {
	director time.Time            // when it last asked another director
	shared   map[string]time.Time // when it last asked an address that a silent and another node share
	answers  map[string]answer    // who answered lately, by address
}

// An answer says which node this one found when it called an address. A thief can claim any address, but cannot answer there.
type answer struct {
	name string
	at   time.Time
}

const answerTime = time.Minute // for which an answer counts

// requestMissingReports asks silent agents for their reports. If an agent stays silent, it also asks another director. It does this at most once a beat, since
// that director sends all its reports.
func (c *eventLoop) requestMissingReports(now time.Time) {
	if c.o.Role != roleDirector {
		return
	}
	beat, missing := c.o.Config.Beat, false
	var silent []memberlist.Node
	heard := make(map[string]bool) // addresses of nodes that are not silent
	for _, n := range c.membership.nodes {
		m := member(n)
		if m.Role != roleAgent {
			heard[hostPort(n)] = true
			continue
		}
		agent := view.AgentKey{Region: m.Region, Name: m.Name}
		silence := now.Sub(c.reports.table.Agent(agent).At)
		if c.isLate(agent, now) {
			silent = append(silent, n)
		} else {
			heard[hostPort(n)] = true
		}
		missing = missing || silence > missBeats*beat && silence < missLeases*c.o.Config.Lease
	}
	claimPause := c.o.Config.Lease / claimsPerLease
	maps.DeleteFunc(c.asked.shared, func(_ string, asked time.Time) bool { return now.Sub(asked) >= claimPause })
	for _, n := range append(inTurns(silent), inTurns(c.silentLostAgents(now))...) {
		addr := hostPort(n)
		if _, wait := c.asked.shared[addr]; !wait && c.antiEntropy.request(addr, member(n).Region) && heard[addr] {
			c.asked.shared[addr] = now
		}
	}
	if others := c.directors(); missing && len(others) > 0 && now.Sub(c.asked.director) >= beat {
		c.asked.director = now
		c.antiEntropy.request(hostPort(others[rand.IntN(len(others))]), "")
	}
}

// silentLostAgents returns the silent agents that were lost within sendAnyway. A thief of the gossip key can say that they have left. The joiner tries them, too. But he can
// make each of its rounds take longer than a lease, with invented members that hang.
func (c *eventLoop) silentLostAgents(now time.Time) (all []memberlist.Node) {
	maps.DeleteFunc(c.asked.answers, func(_ string, a answer) bool { return now.Sub(a.at) >= answerTime })
	for _, p := range c.membership.peers {
		if a, ok := c.asked.answers[p.Addr]; ok && a.name != p.Name || p.Addr == c.membership.addr {
			continue // another node is there
		}
		n, ok := p.node()
		if !ok || p.Region == "" || now.Sub(p.Seen) >= sendAnyway || p.isAmong(c.membership.nodes) {
			continue
		}
		if c.isLate(view.AgentKey{Region: p.Region, Name: member(n).Name}, now) {
			all = append(all, n)
		}
	}
	return all
}

// isLate says whether a director should ask an agent for its report. A thief may pass on only some parts of each report, so a single old part is a reason, too.
func (c *eventLoop) isLate(agent view.AgentKey, now time.Time) bool {
	return now.Sub(c.reports.table.Agent(agent).At) > time.Duration(requestBeats*float64(c.o.Config.Beat)) ||
		c.reports.table.HasPartBefore(agent, now.Add(-time.Duration(partLeases*float64(c.o.Config.Lease))))
}
