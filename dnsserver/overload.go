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
	// A flood begins when a worker has read floodPackets from a nearly full queue. No queue holds so many. So the queries that waited during a restart are no flood.
	nearlyFull   = 0.7
	floodPackets = 1 << 14
	// During a flood, a worker keeps its queue shorter than this. The rest is for the moments in which the worker does not run.
	shortQueue = 0.05
	// A flood ends when the queue was short for so long. An attacker gains nothing with shorter pauses.
	floodEnd = 5 * time.Second
)

// A standing says how much a director knows of the source of a query.
type standing uint8

const (
	unknown standing = iota
	seen             // it has asked over UDP before. An attacker can reach this with forged addresses
	proven           // it has asked over TCP, has a valid cookie, or has no rate limit
)

// A flood says if one queue gets more queries than its worker can answer.
type flood struct {
	full  int       // packets that were read from a nearly full queue
	until time.Time // when full is forgotten
}

// least returns the standing that the queries in a batch of n packets need for an answer.
func (f *flood) least(q udp.Queue, n int, now time.Time) standing {
	if f.full > 0 && !now.Before(f.until) {
		f.full = 0
	}
	if n < udp.BatchSize { // the queue is empty now
		return unknown
	}
	backlog := q.Backlog()
	if backlog >= nearlyFull {
		f.full, f.until = f.full+n, now.Add(floodEnd)
	}
	switch {
	case !f.lasts() || backlog < shortQueue:
		return unknown
	case backlog >= nearlyFull: // it was not enough to drop the unknown ones
		return proven
	}
	f.until = now.Add(floodEnd)
	return seen
}

func (f *flood) lasts() bool { return f.full >= floodPackets }

// shedWarning is the time between two warnings about a flood, in seconds.
const shedWarning = 60

// shed counts the queries that a worker dropped during a flood.
func (s *Server) shed(n int, now time.Time) {
	s.dropMany(overload, n)
	if last := s.warnedOfFlood.Load(); max(now.Unix()-last, last-now.Unix()) >= shedWarning && s.warnedOfFlood.CompareAndSwap(last, now.Unix()) {
		s.o.Log.Warn("more queries come than this director can answer, so it drops some queries of unknown resolvers. If this is no attack, add cores or directors")
	}
}

// The limits of knownSources. It takes 1.25 MiB.
const (
	knownSets  = 1 << 15
	knownWays  = 4         // sources in one set
	knownKept  = 3600      // seconds after its last query in which a source keeps its place against others of its standing
	knownLife  = 24 * 3600 // seconds after its last query in which a source is known
	knownAfter = 2         // seconds between the first two queries of a source. A worker notices a flood sooner
	knownBits  = 64        // of an IPv6 address. A host can usually use all addresses of such a network
)

// knownSources has the addresses that asked over TCP, or twice over UDP while there was no flood. Random addresses do not fill it, because they do not come twice. And
// forged queries cannot remove a resolver that still asks. The table has no lock, and all workers share it.
type knownSources struct {
	seed  maphash.Seed
	once  [knownSets]atomic.Uint64            // entries of sources that have asked once. The next one with the same set replaces it
	cells [knownSets][knownWays]atomic.Uint64 // entries
}

// An entry has 30 bits of the hash of a source, its standing, and the time of its last query in Unix seconds.
type entry uint64

const standingAt, hashAt = 32, 34 // bits

func newEntry(hash uint64, s standing, now time.Time) uint64 {
	return hash>>hashAt<<hashAt | uint64(s)<<standingAt | uint64(uint32(now.Unix()))
}

func (e entry) is(hash uint64) bool { return uint64(e)>>hashAt == hash>>hashAt }
func (e entry) standing() standing  { return standing(e >> standingAt & 3) }

// age is in seconds.
func (e entry) age(now time.Time) int64 {
	age := now.Unix() - int64(uint32(e))
	return max(age, -age) // the clock may have been set back
}

func (k *knownSources) hash(source netip.Addr) uint64 {
	a := source.As16()
	if source.Is4() {
		return maphash.Comparable(k.seed, binary.BigEndian.Uint32(a[12:]))
	}
	return maphash.Comparable(k.seed, binary.BigEndian.Uint64(a[:knownBits/8]))
}

// notice records a query.
func (k *knownSources) notice(source netip.Addr, s standing, now time.Time) {
	hash := k.hash(source)
	set := &k.cells[hash%knownSets]
	var free *atomic.Uint64
	oldest := int64(-1)
	for i := range set {
		e := entry(set[i].Load())
		age := e.age(now)
		if e.is(hash) {
			if age > 0 || s > e.standing() { // most calls write nothing, so the memory stays in the caches of all cores
				set[i].Store(newEntry(hash, max(s, e.standing()), now))
			}
			return
		}
		if (age > knownKept || e.standing() < s) && age > oldest {
			free, oldest = &set[i], age
		}
	}
	if free != nil && (s == proven || k.askedBefore(hash, now)) {
		free.Store(newEntry(hash, s, now))
	}
}

func (k *knownSources) askedBefore(hash uint64, now time.Time) bool {
	once := &k.once[hash%knownSets]
	e := entry(once.Load())
	if !e.is(hash) {
		once.Store(newEntry(hash, unknown, now))
	}
	return e.is(hash) && e.age(now) >= knownAfter
}

func (k *knownSources) standingOf(source netip.Addr, now time.Time) standing {
	hash := k.hash(source)
	set := &k.cells[hash%knownSets]
	for i := range set {
		if e := entry(set[i].Load()); e.is(hash) && e.age(now) <= knownLife {
			return e.standing()
		}
	}
	return unknown
}

// admits tells if a query gets its answer during a flood. An attacker can forge the address of a known resolver. So such addresses get only the rate of the rate limit.
func (k *knownSources) admits(q []byte, source netip.Addr, least standing, b *BatchContext) bool {
	if b.Settings.exempt.Contains(source) || hasValidCookie(q, source, b) {
		return true
	}
	return k.standingOf(source, b.Now) >= least && (b.Settings.rate == 0 || b.Limiter.allow(source, classFlood, 1, b.Settings.rate, uint64(b.Now.UnixMicro())))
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
