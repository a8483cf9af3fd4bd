// Package parallel spreads work over all processors.
package parallel

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// Each calls f for 0 to n-1, in any order. It returns when all calls have ended.
func Each(n int, f func(i int)) {
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(n, Cores()) {
		workers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				f(i)
			}
		})
	}
	workers.Wait()
}

var (
	reserving sync.Mutex
	reserved  int // what Reserve has added to GOMAXPROCS
)

// Reserve adds n to GOMAXPROCS until release is called. This is for goroutines that must run at once. The kernel then shares the cores among more threads.
func Reserve(n int) (release func()) {
	add := func(n int) {
		reserving.Lock()
		defer reserving.Unlock()
		reserved += n
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + n)
	}
	add(n)
	return func() { add(-n) }
}

// Cores returns how many cores the process may use.
func Cores() int {
	reserving.Lock()
	defer reserving.Unlock()
	return max(runtime.GOMAXPROCS(0)-reserved, 1)
}
