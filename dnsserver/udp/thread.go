package udp

import (
	"runtime"
	"time"
)

// restEvery is a little less than Go lets a goroutine run. After that time, Go takes a worker's place away whenever it waits, and checks this every 20 µs.
const restEvery = 8 * time.Millisecond

// A thread is where a worker runs now. A worker is not locked to it: each rest would then need a second thread, which may have to wait for a core.
type thread struct {
	id     int // 0 before the first rest
	rested time.Time
}

// rest goes through Go's scheduler, if it is time. Usually the worker continues at once, on the same thread.
func (t *thread) rest(now time.Time) {
	if now.Sub(t.rested) < restEvery {
		return
	}
	t.rested = now
	runtime.Gosched()
	if id := threadID(); id != t.id {
		t.leave()
		t.id = id
		setUrgent(id, true)
	}
}

func (t *thread) leave() {
	if t.id != 0 {
		setUrgent(t.id, false)
	}
}
