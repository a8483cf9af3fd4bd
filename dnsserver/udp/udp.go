// Package udp moves queries and replies between the kernel and the workers of a server, in batches. It does not read them.
package udp

import (
	"errors"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/internal/parallel"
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

// A Queue brings queries to one worker, and takes the replies back.
type Queue interface {
	// FD returns a descriptor that is readable while queries wait.
	FD() int
	// Receive returns at most BatchSize packets. It may wait up to ShortWait for the first one. The packets are valid until Send, which must follow.
	Receive() ([]Packet, error)
	// Send sends the replies in the packets of the last Receive. It does not wait for room, and returns how many replies are lost.
	Send() (lost int)
	// Backlog returns how full the queue is, 0 to 1.
	Backlog() float64
}

// ShortWait is how long a worker waits in Receive, where nothing but a query wakes it. That takes the least processor time. Then it waits in a way that stop can end.
const ShortWait = 10 * time.Millisecond

// A Worker serves one queue. The goroutine that reads also answers: another one would cost more time than most answers take.
type Worker struct {
	Queue Queue
	// Answer fills in the replies of a batch, and sends them. now is when the batch was received.
	Answer func(batch []Packet, now time.Time)
	// Beat is called once in BeatEvery, between two batches. It can be nil if BeatEvery is 0.
	Beat      func()
	BeatEvery time.Duration
}

const (
	drainRounds = 128                   // the most batches that are answered at shutdown
	errorPause  = 10 * time.Millisecond // after the system refused to wait or to receive: it may be short of memory

	// A worker keeps its place in Go's scheduler while it waits in the kernel. And if all places were in use, it would wait up to 20 ms for one. So Start adds places.
	placesPerCore = 4 // at most, for workers. Few servers have more busy addresses, and each place can make the garbage collector use one more thread
	sparePlaces   = 1 // so that a change of health can run beside a reload
)

// Start runs the workers until stop is called. stop returns when they have answered the queries that have already arrived.
func Start(workers []*Worker) (stop func() error, err error) {
	ended, end, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	release, fd := parallel.Reserve(min(len(workers), placesPerCore*parallel.Cores())+sparePlaces), int(ended.Fd())
	var stopping atomic.Bool
	var running sync.WaitGroup
	for _, w := range workers {
		running.Go(func() { w.run(&stopping, fd) })
	}
	return func() error {
		stopping.Store(true)
		err := end.Close()
		running.Wait()
		release()
		return errors.Join(err, ended.Close())
	}, nil
}

// run answers queries until stopping is set. Then the descriptor end is readable.
//
// A worker waits in the kernel, and not in Go's network poller. The poller needs several system calls and often a second thread for each time that it wakes a goroutine.
func (w *Worker) run(stopping *atomic.Bool, end int) {
	longWait := time.Duration(-1)
	if w.BeatEvery > 0 {
		longWait = max(w.BeatEvery/2, time.Millisecond)
	}
	var thread thread
	defer thread.leave()
	for busy, lastBeat := false, time.Now(); !stopping.Load(); {
		var now time.Time
		if busy || Wait(longWait, w.Queue.FD(), end) {
			busy, now = w.serve()
		} else {
			now = time.Now()
		}
		if w.BeatEvery > 0 && now.Sub(lastBeat) >= w.BeatEvery {
			lastBeat = now
			w.Beat()
		}
		thread.rest(now)
	}
	for i := 0; i < drainRounds && Wait(0, w.Queue.FD(), -1); i++ {
		w.serve()
	}
}

// serve answers one batch. It returns false if there was none.
func (w *Worker) serve() (busy bool, now time.Time) {
	batch, err := w.Queue.Receive()
	if now = time.Now(); len(batch) > 0 {
		w.Answer(batch, now)
	} else if err != nil {
		time.Sleep(errorPause)
	}
	return len(batch) > 0, now
}

// Wait tells if the descriptor fd is readable. It waits until fd or other is, at most for timeout. other and timeout can be negative, for none.
func Wait(timeout time.Duration, fd, other int) bool {
	fds, milliseconds := [...]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}, {Fd: int32(other), Events: unix.POLLIN}}, -1
	if timeout >= 0 {
		milliseconds = int(timeout.Milliseconds())
	}
	if _, err := unix.Poll(fds[:], milliseconds); err != nil && err != unix.EINTR {
		time.Sleep(errorPause)
	}
	return fds[0].Revents != 0
}
