package udp

import (
	"time"

	"golang.org/x/sys/unix"
)

func threadID() int { return unix.Gettid() }

// urgentSlice is the shortest time slice that Linux has.
const urgentSlice = 100 * time.Microsecond

// setUrgent gives a thread a short time slice, or the usual one. It gets no more processor time than before. But when a query wakes it, it interrupts a thread that
// computes. Otherwise it would wait for the next tick of the kernel, often 4 ms. This needs no rights, and has an effect since Linux 6.12.
func setUrgent(thread int, urgent bool) {
	attr, err := unix.SchedGetAttr(thread, 0)
	if err != nil || attr.Policy != unix.SCHED_NORMAL {
		return
	}
	if attr.Runtime = 0; urgent {
		attr.Runtime = uint64(urgentSlice)
	}
	if attr.Nice >= 0 { // new threads must not inherit the slice. The flag would also take a higher priority from them
		attr.Flags |= unix.SCHED_FLAG_RESET_ON_FORK
	}
	_ = unix.SchedSetAttr(thread, attr, 0) // a sandbox may forbid it
}
