package check

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A check from far away has a long timeout, because TCP waits a second before it sends a lost packet again. So a cut network would be noticed late. But
// several new connections show much sooner if the endpoint is silent, or if only one packet was lost.
const (
	knocks       = 3                      // connections that a late check tries. With 2 % loss, all of them and the check fail 3 times in a million
	knockPause   = 50 * time.Millisecond  // the least time before each of them
	leastSilence = 500 * time.Millisecond // longer than a round trip on earth, so a new route is no silence
	silenceTimes = 2                      // an endpoint must be silent for this many timeouts of the check
)

// Silence returns the shortest time for which an endpoint must be silent until a check from another region gives up.
func (c Check) Silence() time.Duration { return max(silenceTimes*c.Timeout, leastSilence) }

// mayBeSilent tells if a check of an endpoint can give up early. The look-up of a host name can take any time.
func (c Check) mayBeSilent(endpoint string) bool {
	_, err := netip.ParseAddr(endpoint)
	return err == nil && kinds[c.Type].overTCP
}

// RunUnlessSilent checks once, as Run does. usual is how long the check usually takes. If it takes longer, the probe tries some more connections. If none
// of them gets a reply, the check fails early. It always waits for at least silence.
func (p *Probe) RunUnlessSilent(ctx context.Context, usual, silence time.Duration) Outcome {
	if !p.Check.mayBeSilent(p.target.Endpoint) {
		return p.Run(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	var connected atomic.Bool
	silent := make(chan bool, 1)
	go func() {
		is := p.isSilent(ctx, usual, silence, &connected)
		if is {
			cancel()
		}
		silent <- is
	}()
	o := p.run(ctx, &connected)
	cancel()
	if <-silent && o.State.Fails() { // it is unreachable only if the check itself had no connection
		o.Reason = health.Reason{Code: health.ReasonTimeout}
	}
	return o
}

// isSilent returns false as soon as a connection succeeds, or is refused, or ctx ends. Each connection gets at least the usual time of a whole check.
func (p *Probe) isSilent(ctx context.Context, usual, silence time.Duration, connected *atomic.Bool) bool {
	var dials sync.WaitGroup
	defer dials.Wait()
	ctx, end := context.WithCancel(ctx)
	defer end()
	wait := func(d time.Duration) bool { // each wait has its own timer, so a busy machine makes none of them shorter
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
	early := connected.Load()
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
	return wait(usual+pause) && connected.Load() == early // a late connection of the check itself is a reply, too
}
