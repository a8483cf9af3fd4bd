package main

import (
	"context"
	"time"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/steer"
)

// demandTick is how long after a change of the answers the agents learn how many clients their regions have now. It is short compared with a TTL.
const demandTick = time.Second

// tellDemand tells the agents how many clients their regions have, until ctx ends.
func (d *director) tellDemand(ctx context.Context) {
	tick := time.NewTicker(demandTick)
	defer tick.Stop()
	var meter steer.DemandMeter
	var told *steer.Snapshot
	toldAt, counted, answers, rate := time.Time{}, time.Now(), d.dns.Answers(), 0.0
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			if since := now.Sub(counted); since >= healthmesh.DemandPause {
				all := d.dns.Answers()
				rate, answers, counted = float64(all-answers)/since.Seconds(), all, now
			}
			s := d.keeper.Snapshot()
			if s == told && now.Sub(toldAt) < healthmesh.DemandPause {
				continue
			}
			if demands := meter.Demands(s, d.mesh.View(), now); demands != nil {
				d.mesh.TellDemand(rate, demands)
				told, toldAt = s, now
			}
		}
	}
}
