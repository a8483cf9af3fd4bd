// Package udp moves queries and replies between the kernel and the workers of a server, in batches. It does not read them.
package udp

import (
	"errors"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// The sizes of packets and batches.
const (
	MaxQuery  = 4096 // octets: the most that clients with EDNS send over UDP; normal queries have a few hundred
	MaxReply  = 1232 // octets: fits the smallest IPv6 packet of 1280, so no reply is fragmented
	BatchSize = 32   // packets: a larger batch gains little and delays the first reply
)

// A Packet is a query, with room for its reply.
type Packet struct {
	Query []byte
	From  netip.AddrPort
	Flaw  Flaw   // unless it is Intact, the other fields are not valid
	Reply []byte // empty, with room for MaxReply octets. If it stays empty, nothing is sent
}

// A Flaw says why a packet cannot be used.
type Flaw uint8

const (
	Intact  Flaw = iota
	TooLong      // more than MaxQuery octets
	Damaged      // a wrong checksum, or an impossible source. Sockets never see such packets
)

// A Queue brings queries to one worker, and takes the replies back. No method waits.
type Queue interface {
	// FD returns a descriptor that is readable while queries wait.
	FD() int
	// Receive returns at most BatchSize packets. They are valid until Send, which must follow.
	Receive() ([]Packet, error)
	// Send sends the replies in the packets of the last Receive. It returns how many the kernel has refused.
	Send() (lost int)
	// Backlog returns how full the queue is, 0 to 1.
	Backlog() float64
}

// A Worker serves some queues on one goroutine. The goroutine that reads also answers: another one would cost more time than most answers take.
type Worker struct {
	Queues []Queue
	// Answer fills in the replies of a batch from Queues[queue], and sends them. now is when the worker woke up.
	Answer func(queue int, batch []Packet, now time.Time)
	// Beat is called once in BeatEvery, between two batches. It can be nil if BeatEvery is 0.
	Beat      func()
	BeatEvery time.Duration
}

const (
	drainRounds = 64                    // the most batches of a queue that are answered at shutdown
	errorPause  = 10 * time.Millisecond // after the system refused to wait or to receive: it may be short of memory
)

// Start runs the workers until stop is called. stop returns when they have answered the queries that have already arrived.
func Start(workers []*Worker) (stop func() error, err error) {
	ended, end, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	release, fd := reserve(len(workers)), int(ended.Fd())
	var running sync.WaitGroup
	for _, w := range workers {
		running.Go(func() { w.run(fd) })
	}
	return func() error {
		err := end.Close()
		running.Wait()
		release()
		return errors.Join(err, ended.Close())
	}, nil
}

// run answers queries until the other side of the pipe end is closed.
//
// A worker waits in the kernel, and not in Go's network poller. The poller needs several system calls and often a second thread for each time that it wakes a goroutine.
// At 10,000 queries a second, that is half of the time for a query.
func (w *Worker) run(end int) {
	fds := []unix.PollFd{{Fd: int32(end), Events: unix.POLLIN}}
	for _, q := range w.Queues {
		fds = append(fds, unix.PollFd{Fd: int32(q.FD()), Events: unix.POLLIN})
	}
	timeout := -1 // milliseconds
	if w.BeatEvery > 0 {
		timeout = int(max(w.BeatEvery.Milliseconds()/2, 1))
	}
	var thread thread
	defer thread.leave()
	for lastBeat := time.Now(); fds[0].Revents == 0; {
		if _, err := unix.Poll(fds, timeout); err != nil && err != unix.EINTR {
			time.Sleep(errorPause)
		}
		now := time.Now()
		for i, fd := range fds[1:] {
			if fd.Revents == 0 {
				continue
			}
			if _, err := w.serve(i, now); err != nil {
				time.Sleep(errorPause)
			}
		}
		if w.BeatEvery > 0 && now.Sub(lastBeat) >= w.BeatEvery {
			lastBeat = now
			w.Beat()
		}
		thread.rest(now)
	}
	for i := range w.Queues {
		for range drainRounds {
			if n, _ := w.serve(i, time.Now()); n == 0 {
				break
			}
		}
	}
}

// serve answers one batch of a queue, and returns its size.
func (w *Worker) serve(queue int, now time.Time) (int, error) {
	batch, err := w.Queues[queue].Receive()
	if len(batch) > 0 {
		w.Answer(queue, batch, now)
	}
	return len(batch), err
}

var (
	reserving sync.Mutex
	reserved  int // what reserve has added to GOMAXPROCS
)

// reserve adds n to GOMAXPROCS until release is called. A worker keeps its place in Go's scheduler while it waits in the kernel. Without more places, other goroutines
// would wait for it. And a worker would wait up to 20 ms for a goroutine that computes.
func reserve(n int) (release func()) {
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
