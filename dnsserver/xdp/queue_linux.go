//go:build linux && (amd64 || arm64)

package xdp

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/dnsserver/udp"
)

// Each queue has 8 MiB of frames. A frame goes round through four rings: fill (empty, for the kernel), rx (with a query), tx (with the reply), and done (sent). Each ring has
// room for all frames, so none can overflow.
const (
	frames    = 4096
	frameSize = 2048 // octets. The kernel keeps the first 256 free
	// If a device does not send, half of the frames still receive. Otherwise no query would wake the worker, and it would never take back the others.
	maxSending = frames / 2
)

// A ring is memory that the kernel shares with this process. One side writes entries, and the other reads them.
type ring[T any] struct {
	written, read *atomic.Uint32 // entries since the start
	flags         *atomic.Uint32
	entries       *[frames]T
	own           uint32 // this side's count, which publish or release shows to the kernel
}

func (r *ring[T]) put(entry T) {
	r.entries[r.own%frames] = entry
	r.own++
}

func (r *ring[T]) publish() { r.written.Store(r.own) }

// waiting returns how many entries the kernel has written and take has not returned.
func (r *ring[T]) waiting() int { return int(r.written.Load() - r.own) }

func (r *ring[T]) take() T {
	r.own++
	return r.entries[(r.own-1)%frames]
}

func (r *ring[T]) release() { r.read.Store(r.own) }

// A queue is an AF_XDP socket for one receive queue of a device.
type queue struct {
	fd         int
	memory     []byte // the frames
	rx, tx     ring[unix.XDPDesc]
	fill, done ring[uint64]
	mapped     [][]byte
	sending    int // frames in tx and done

	total    atomic.Uint64 // packets since the start
	received int           // in this batch
	places   [udp.BatchSize]unix.XDPDesc
	headers  [udp.BatchSize]headers
	packets  [udp.BatchSize]udp.Packet
	replies  [udp.BatchSize][udp.MaxReply]byte
}

func newQueue(device, id int) (*queue, error) {
	fd, err := unix.Socket(unix.AF_XDP, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("no socket for AF_XDP: %w", err)
	}
	q := &queue{fd: fd}
	if err = q.makeRings(); err == nil {
		for i := range uint64(frames) {
			q.fill.put(i * frameSize)
		}
		q.fill.publish()
		err = unix.Bind(fd, &unix.SockaddrXDP{Flags: unix.XDP_USE_NEED_WAKEUP, Ifindex: uint32(device), QueueID: uint32(id)})
	}
	if err != nil {
		return nil, errors.Join(err, q.close())
	}
	return q, nil
}

func (q *queue) makeRings() (err error) {
	if q.memory, err = unix.Mmap(-1, 0, frames*frameSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON); err != nil {
		return err
	}
	q.mapped = append(q.mapped, q.memory)
	_ = unix.Madvise(q.memory, unix.MADV_HUGEPAGE) // without them, it is only slower
	area := unix.XDPUmemReg{Addr: uint64(uintptr(unsafe.Pointer(&q.memory[0]))), Len: uint64(len(q.memory)), Size: frameSize}
	if _, _, errno := unix.Syscall6(unix.SYS_SETSOCKOPT, uintptr(q.fd), unix.SOL_XDP, unix.XDP_UMEM_REG, uintptr(unsafe.Pointer(&area)), unsafe.Sizeof(area), 0); errno == unix.ENOBUFS {
		return fmt.Errorf("the process may not lock 8 MiB of memory for each queue: %w", unix.EPERM)
	} else if errno != 0 {
		return errno
	}
	for _, option := range []int{unix.XDP_RX_RING, unix.XDP_TX_RING, unix.XDP_UMEM_FILL_RING, unix.XDP_UMEM_COMPLETION_RING} {
		if err := unix.SetsockoptInt(q.fd, unix.SOL_XDP, option, frames); err != nil {
			return err
		}
	}
	var at unix.XDPMmapOffsets
	size := uint32(unsafe.Sizeof(at))
	if _, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(q.fd), unix.SOL_XDP, unix.XDP_MMAP_OFFSETS, uintptr(unsafe.Pointer(&at)), uintptr(unsafe.Pointer(&size)), 0); errno != 0 {
		return errno
	} else if uintptr(size) != unsafe.Sizeof(at) {
		return errors.New("the kernel is too old: Linux 5.9 or newer is needed")
	}
	return errors.Join(
		q.rx.share(q, unix.XDP_PGOFF_RX_RING, at.Rx), q.tx.share(q, unix.XDP_PGOFF_TX_RING, at.Tx),
		q.fill.share(q, unix.XDP_UMEM_PGOFF_FILL_RING, at.Fr), q.done.share(q, unix.XDP_UMEM_PGOFF_COMPLETION_RING, at.Cr),
	)
}

// share maps a ring of the kernel.
func (r *ring[T]) share(q *queue, which int64, at unix.XDPRingOffset) error {
	m, err := unix.Mmap(q.fd, which, int(at.Desc)+int(unsafe.Sizeof(*r.entries)), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return err
	}
	q.mapped = append(q.mapped, m)
	number := func(offset uint64) *atomic.Uint32 { return (*atomic.Uint32)(unsafe.Pointer(&m[offset])) }
	r.written, r.read, r.flags, r.entries = number(at.Producer), number(at.Consumer), number(at.Flags), (*[frames]T)(unsafe.Pointer(&m[at.Desc]))
	return nil
}

func (q *queue) isZeroCopy() bool {
	options, err := unix.GetsockoptInt(q.fd, unix.SOL_XDP, unix.XDP_OPTIONS)
	return err == nil && options&unix.XDP_OPTIONS_ZEROCOPY != 0
}

func (q *queue) close() error {
	errs := []error{unix.Close(q.fd)}
	for _, m := range q.mapped {
		errs = append(errs, unix.Munmap(m))
	}
	return errors.Join(errs...)
}

// FD implements udp.Queue.
func (q *queue) FD() int { return q.fd }

// Backlog implements udp.Queue.
func (q *queue) Backlog() float64 { return float64(q.rx.waiting()) / frames }

// Receive implements udp.Queue.
func (q *queue) Receive() ([]udp.Packet, error) {
	if q.rx.waiting() == 0 || q.fill.flags.Load()&unix.XDP_RING_NEED_WAKEUP != 0 { // this also wakes a device that had no frames
		udp.Wait(udp.ShortWait, q.fd, -1)
	}
	q.received = min(q.rx.waiting(), udp.BatchSize)
	for i := range q.received {
		place, p := q.rx.take(), &q.packets[i]
		q.places[i], p.Reply = place, q.replies[i][:0]
		q.headers[i] = read(q.memory[place.Addr:][:place.Len], p)
	}
	q.rx.release()
	q.total.Add(uint64(q.received))
	return q.packets[:q.received], nil
}

// Send implements udp.Queue. Each reply takes the frame of its query.
func (q *queue) Send() (lost int) {
	for i, place := range q.places[:q.received] {
		reply, h := q.packets[i].Reply, q.headers[i]
		room := q.memory[place.Addr : (place.Addr|(frameSize-1))+1]
		if len(reply) > 0 && q.sending < maxSending && h.dns()+len(reply) <= len(room) {
			q.tx.put(unix.XDPDesc{Addr: place.Addr, Len: uint32(h.turn(room, reply))})
			q.sending++
			continue
		}
		if q.fill.put(place.Addr &^ (frameSize - 1)); len(reply) > 0 {
			lost++
		}
	}
	q.tx.publish()
	lost += q.wake()
	for range q.done.waiting() {
		q.fill.put(q.done.take() &^ (frameSize - 1))
		q.sending--
	}
	q.done.release()
	q.fill.publish()
	return lost
}

// wake makes the kernel send the frames in tx. The rest stays there until the next batch.
func (q *queue) wake() (lost int) {
	for range udp.BatchSize { // a call ends at each frame that the device drops
		if q.tx.read.Load() == q.tx.own || q.tx.flags.Load()&unix.XDP_RING_NEED_WAKEUP == 0 {
			break
		}
		before := q.tx.read.Load()
		_, _, errno := syscall.RawSyscall6(unix.SYS_SENDTO, uintptr(q.fd), 0, 0, unix.MSG_DONTWAIT, 0, 0) // short, as the calls of udp.Socket
		if errno == unix.EBUSY {
			lost++
		}
		if errno == 0 || q.tx.read.Load() == before {
			break
		}
	}
	return lost
}
