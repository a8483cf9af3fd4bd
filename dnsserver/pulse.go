package dnsserver

import "sync"

// A pulse tells a watchdog that all UDP workers are alive. The workers themselves tell it, between two batches of queries. So a worker that
// hangs stops the pulse.
type pulse struct {
	tell func()

	mu    sync.Mutex
	alive map[int]bool // workers since the last call of tell
}

// beat counts one of all workers as alive. The last worker of each round calls tell.
func (p *pulse) beat(worker, all int) {
	p.mu.Lock()
	p.alive[worker] = true
	last := len(p.alive) == all
	if last {
		clear(p.alive)
	}
	p.mu.Unlock()
	if last {
		p.tell()
	}
}
