package check

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A check from far away has a long timeout, because TCP waits a second before it sends a lost packet again. So a cut network would be noticed late. But
// several new connections show much sooner if the endpoint is silent, or if only one packet was lost.
const (
	knocks       = 3                     // connections that a late check tries. With 2 % loss, all of them and the check fail 3 times in a million
	knockPause   = 50 * time.Millisecond // the least time before each of them
	silenceTimes = 2                     // an endpoint must be silent for this many timeouts of the check
)

// Silence returns the shortest time for which an endpoint must be silent until a check from another region gives up.
func (c Check) Silence() time.Duration { return max(silenceTimes*c.Timeout, (knocks+1)*knockPause) }

// RunUnlessSilent checks once, as Run does. usual is how long the check usually takes. If it takes longer, the probe tries some more connections. If none
// of them gets a reply, the check ends before its timeout, but not before silence, and finds the endpoint unreachable.
func (p *Probe) RunUnlessSilent(ctx context.Context, usual, silence time.Duration) Outcome {
	if _, err := netip.ParseAddr(p.target.Endpoint); err != nil || !kinds[p.Check.Type].overTCP { // the look-up of a host name can take any time
		return p.Run(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	silent := make(chan bool, 1)
	go func() {
		is := p.isSilent(ctx, usual, silence)
		if is {
			cancel()
		}
		silent <- is
	}()
	o := p.Run(ctx)
	cancel()
	if <-silent && o.State.Fails() {
		return Outcome{State: health.Unreachable, Reason: health.Reason{Code: health.ReasonTimeout}}
	}
	return o
}

// isSilent returns false as soon as a connection succeeds, or is refused, or ctx ends. Each connection gets at least the usual time of a whole check.
func (p *Probe) isSilent(ctx context.Context, usual, silence time.Duration) bool {
	var dials sync.WaitGroup
	defer dials.Wait()
	ctx, end := context.WithCancel(ctx)
	defer end()
	wait := func(d time.Duration) bool { // each wait begins anew, so a busy machine makes none of them shorter
		select {
		case <-time.After(d):
			return ctx.Err() == nil
		case <-ctx.Done():
			return false
		}
	}
	pause := max(knockPause, (silence-2*usual)/(knocks+1))
	if !wait(usual) {
		return false
	}
	for range knocks {
		if !wait(pause) {
			return false
		}
		dials.Go(func() {
			if conn, err := p.dial(ctx, "tcp", p.addr); err == nil {
				conn.Close() // nothing was written that could be lost
			}
			end()
		})
	}
	return wait(usual + pause)
}
