package dnsserver

import (
	"encoding/binary"
	"hash/maphash"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/dnsserver/udp"
)

// If more queries come than a worker can answer, its queue fills up, and the kernel drops packets at random. To drop a packet takes much less time than to answer it.
// So during a flood, a worker drops the queries of unknown sources itself, but only while its queue is long. Then the queue has room for the queries of known resolvers.
const (
	// A flood begins when the queue stays nearly full for floodPackets. No queue holds so many. So the queries that waited during a restart are no flood.
	nearlyFull   = 0.7
	floodPackets = 1 << 14
	// During a flood, a worker keeps its queue shorter than this. The rest is for the moments in which the worker does not run.
	shortQueue = 0.05
	// A flood ends when the queue was short for so long.
	floodEnd = time.Second
)

// A flood says if one queue gets more queries than its worker can answer.
type flood struct {
	full  int       // packets that were read since the queue became nearly full
	until time.Time // when the flood ends, if the queue stays short
}

// sheds tells if the worker must drop the unknown sources in a batch of n packets.
func (f *flood) sheds(q udp.Queue, n int, now time.Time) bool {
	backlog := 0.0
	if n == udp.BatchSize { // otherwise the queue is empty now
		backlog = q.Backlog()
	}
	if f.full += n; backlog < nearlyFull {
		f.full = 0
	}
	if backlog < shortQueue || f.full < floodPackets && !f.lasts(now) {
		return false
	}
	f.until = now.Add(floodEnd)
	return true
}

func (f *flood) lasts(now time.Time) bool { return now.Before(f.until) }

// shedWarning is the time between two warnings about a flood, in seconds.
const shedWarning = 60

// shed counts the queries that a worker dropped during a flood.
func (s *Server) shed(n int, now time.Time) {
	s.dropMany(overload, n)
	if last := s.warnedOfFlood.Load(); max(now.Unix()-last, last-now.Unix()) >= shedWarning && s.warnedOfFlood.CompareAndSwap(last, now.Unix()) {
		s.o.Log.Warn("more queries come than this director can answer, so it answers known resolvers first. If this is no attack, add cores or directors")
	}
}

// The limits of knownSources. It takes 1.25 MiB.
const (
	knownSets  = 1 << 15
	knownWays  = 4         // sources in one set
	knownKept  = 3600      // seconds after its last query in which no other source can take the place of a source
	knownLife  = 24 * 3600 // seconds after its last query in which a source is known
	knownAfter = 2         // seconds between the first two queries of a source. A worker notices a flood sooner
	knownBits  = 64        // of an IPv6 address. A host can usually use all addresses of such a network
)

// knownSources has the addresses that asked over TCP, or twice over UDP while there was no flood. Random addresses do not fill it, because they do not come twice. And no
// attacker can remove a resolver that still asks. The table has no lock, and all workers share it.
type knownSources struct {
	seed  maphash.Seed
	once  [knownSets]atomic.Uint64            // sources that have asked once, as in cells. The next one with the same set replaces it
	cells [knownSets][knownWays]atomic.Uint64 // the high half of the hash, then the time of the last query in Unix seconds
}

func (k *knownSources) hash(source netip.Addr) uint64 {
	a := source.As16()
	if source.Is4() {
		return maphash.Comparable(k.seed, binary.BigEndian.Uint32(a[12:]))
	}
	return maphash.Comparable(k.seed, binary.BigEndian.Uint64(a[:knownBits/8]))
}

// cellFor returns the value of a cell for a source that asks now.
func cellFor(hash uint64, now time.Time) uint64 { return hash>>32<<32 | uint64(uint32(now.Unix())) }

// ageOf returns the seconds between a cell's time and now, and whether the cell belongs to the source.
func ageOf(cell *atomic.Uint64, hash uint64, now time.Time) (age int64, same bool) {
	v := cell.Load()
	age = now.Unix() - int64(uint32(v))
	return max(age, -age), v>>32 == hash>>32 // the clock may have been set back
}

// find returns the cell of a source, with its age. If the source has none, it returns the oldest cell of its set.
func (k *knownSources) find(hash uint64, now time.Time) (cell *atomic.Uint64, age int64, found bool) {
	set := &k.cells[hash%knownSets]
	for i := range set {
		if its, same := ageOf(&set[i], hash, now); same {
			return &set[i], its, true
		} else if its >= age {
			cell, age = &set[i], its
		}
	}
	return cell, age, false
}

// notice records a query. proven says that its source cannot be forged.
func (k *knownSources) notice(source netip.Addr, proven bool, now time.Time) {
	hash := k.hash(source)
	cell, age, found := k.find(hash, now)
	if found && age > 0 || !found && age > knownKept && (proven || k.askedBefore(hash, now)) {
		cell.Store(cellFor(hash, now))
	}
}

func (k *knownSources) askedBefore(hash uint64, now time.Time) bool {
	once := &k.once[hash%knownSets]
	age, same := ageOf(once, hash, now)
	if !same {
		once.Store(cellFor(hash, now))
	}
	return same && age >= knownAfter
}

// trusts tells if a query gets its answer during a flood. An attacker can forge the address of a known resolver. So such addresses get only the rate of the rate limit.
func (k *knownSources) trusts(q []byte, source netip.Addr, b *BatchContext) bool {
	if b.Settings.exempt.Contains(source) || hasValidCookie(q, source, b) {
		return true
	}
	_, age, found := k.find(k.hash(source), b.Now)
	return found && age <= knownLife && (b.Settings.rate == 0 || b.Limiter.allow(source, classFlood, 1, b.Settings.rate, uint64(b.Now.UnixMicro())))
}

func hasValidCookie(q []byte, source netip.Addr, b *BatchContext) bool {
	const shortest = headerLen + 1 + 4 + optLen + optionHead + cookieLen
	if len(q) < shortest {
		return false
	}
	var v query
	if !v.read(q) {
		return false
	}
	good, _ := b.Settings.cookies.check(v.cookie, source, uint32(b.Now.Unix()))
	return good
}
