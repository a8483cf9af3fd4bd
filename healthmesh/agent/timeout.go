package agent

import (
	"context"
	"time"

	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
)

// A witness is an agent that checks endpoints of other regions. Its checks allow for the distance.
const (
	maxAdaptiveTimeout = 10 * time.Second // the longest timeout, unless the check itself has a longer one
	usualTimes         = 4                // the timeout is this many times the usual duration
	witnessFall        = 2                // the fewest failures in a row that make an endpoint down
	usualWeight        = 8                // the usual duration moves by 1/8 of the difference to each new duration
)

// fromAfar returns a check as agents of other regions make it. It has no flap damping: only the region's own agents do that.
func fromAfar(c check.Check) check.Check {
	c.Fall, c.HoldDown = max(c.Fall, witnessFall), 0
	return c
}

// An adaptiveTimeout learns how long the checks of an endpoint usually take, and how long to wait for them.
type adaptiveTimeout struct {
	least time.Duration
	usual time.Duration
	last  time.Duration // of the last check that got an answer
	hasty int           // how many more checks may give up early
}

func newAdaptiveTimeout(c check.Check) *adaptiveTimeout {
	return &adaptiveTimeout{least: max(c.Timeout, health.WitnessTimeout)}
}

// run checks once. The first checks after an answer give up early if the endpoint is silent. Later ones wait for the whole timeout, because the way may have
// become longer.
func (a *adaptiveTimeout) run(ctx context.Context, p *check.Probe) (o check.Outcome) {
	began, silence := time.Now(), p.Check.Silence()
	if p = p.WithTimeout(a.current()); a.hasty > 0 {
		a.hasty--
		o = p.RunUnlessSilent(ctx, max(a.usual, a.last), silence)
	} else {
		o = p.Run(ctx)
	}
	if o.State == health.Up {
		a.learn(time.Since(began))
	}
	if o.State == health.Up || o.State == health.Down && o.Reason.Code != health.ReasonTimeout {
		a.last, a.hasty = time.Since(began), p.Check.Fall
	}
	return o
}

func (a adaptiveTimeout) current() time.Duration {
	return max(a.least, min(usualTimes*a.usual, maxAdaptiveTimeout))
}

// learn takes the duration of a check that succeeded. The first one counts no more than others: it may have lost packets.
func (a *adaptiveTimeout) learn(took time.Duration) {
	a.usual += (took - a.usual) / usualWeight
}
