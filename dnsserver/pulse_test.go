package dnsserver

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// The watchdog hears from the server without any queries, but not while a worker hangs.
func TestPulse(t *testing.T) {
	const hangs = 4 // the beat in which a worker hangs
	var beats atomic.Int32
	hang := make(chan struct{})
	o := serverOf(build(t, nil, nil), "127.0.0.1:0", "127.0.0.1:0")
	o.Watchdog = 30 * time.Millisecond
	o.Alive = func() {
		if beats.Add(1) == hangs {
			<-hang
		}
	}
	s := serve(t, o)
	othersBeat := func() bool {
		s.pulse.mu.Lock()
		defer s.pulse.mu.Unlock()
		return beats.Load() == hangs && len(s.pulse.alive) == len(s.queues)-1
	}
	if !testhelp.Eventually(othersBeat) {
		t.Errorf("%d beats, want %d", beats.Load(), hangs)
	}
	close(hang)
	if !testhelp.Eventually(func() bool { return beats.Load() > hangs }) {
		t.Error("no beat after all workers work again")
	}
}
