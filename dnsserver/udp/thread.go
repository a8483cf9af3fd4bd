package udp

import (
	"runtime"
	"time"
)

const restEvery = 5 * time.Millisecond

type thread struct{ since time.Time }

func (t *thread) rest(now time.Time) {
	if now.Sub(t.since) >= restEvery {
		t.since = now
		runtime.Gosched()
	}
}

func (t *thread) leave() {}
