package healthmesh

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/view"
)

// A node that is away does not get changes of the keys. If the others use or remove a key meanwhile, the node may never find back. So these
// changes are refused while nodes are away that will probably return:
//
//   - A configured region that had agents counts as long as it is silent, unless its last agent said that it leaves.
//   - Any other node counts for awayFor, whether it crashed or was stopped: hosts are stopped for maintenance, too.
//   - A node does not count if its region is no longer configured, if another member of its region has its address, or if it has the latest keys, and its reports arrive, or
//     it says that it lives: a thief of the gossip key can say again and again that it is dead.
//
// All of this is on disk, so a restart of the director changes nothing.
const (
	awayFor  = 24 * time.Hour
	deniedIn = 4 * rejoinLast // a node that lives says so in this time, since this node tries to join it again and again
	maxNamed = 5              // nodes or regions that an error names
)

// silentRegions returns the configured regions that are silent and will probably return.
func (c *eventLoop) silentRegions(now time.Time) map[string]bool {
	silent := make(map[string]bool)
	for name, r := range c.reports.states.Regions {
		if agents := r.LastReport != 0; agents && !r.AgentsLeft && now.Sub(r.Heard) >= c.o.Config.Lease && c.configured(name) {
			silent[name] = true
		}
	}
	return silent
}

func (c *eventLoop) configured(region string) bool {
	plan := c.plan.Load()
	return plan == nil || plan.HasRegion(region)
}

// away names the regions and members that are away and will probably return, for people.
func (c *eventLoop) away(silent map[string]bool, now time.Time) (names []string) {
	for _, region := range slices.Sorted(maps.Keys(silent)) {
		names = append(names, "region "+region)
	}
	here := make(map[string]bool) // names and addresses
	for _, n := range c.membership.nodes {
		if !c.isGhost(n.Name, now) {
			here[n.Name], here[member(n).Region+" "+hostPort(n)] = true, true
		}
	}
	keys := digest(c.keys.inUse())
	for _, p := range c.membership.peers.list() {
		card, err := decodeCard(p.Card)
		if err == nil && !c.plan.Load().ListsSigner(card.region, card.signature) {
			continue // its key was taken out of the configuration
		}
		reported := c.reports.table.Agent(view.AgentKey{Region: p.Region, Name: strings.TrimPrefix(p.Name, p.Region+"/")}).At
		if err == nil && card.keys == keys && (now.Sub(reported) < c.o.Config.Lease || now.Sub(c.membership.denials[p.Name]) < deniedIn) {
			continue
		}
		quiet, ever := c.unproved(p.Name, now)
		if !ever && quiet >= c.ghostTime() {
			continue // somebody repeats the card of a node that was gone before
		}
		lost := now.Sub(p.Seen)
		if c.isGhost(p.Name, now) {
			lost = max(lost, quiet)
		}
		if !here[p.Name] && !here[p.Region+" "+p.Addr] && !silent[p.Region] && lost < awayFor && (p.Region == "" || c.configured(p.Region)) {
			how := fmt.Sprintf("gone %v ago", lost.Round(time.Second))
			if slices.Contains(*c.joiner.refused.Load(), p.Addr) {
				how = "runs, but probably with another gossip key"
			} else if p.Left {
				how = fmt.Sprintf("stopped %v ago", lost.Round(time.Second))
			}
			names = append(names, fmt.Sprintf("member %s (%s)", p.Name, how))
		}
	}
	return names
}

// named joins at most maxNamed of the names, and counts the others.
func named(all []string) string {
	if len(all) <= maxNamed {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:maxNamed], ", "), len(all)-maxNamed)
}
