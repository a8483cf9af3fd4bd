package dnsserver

import (
	"encoding/binary"
	"hash/maphash"
	"net/netip"
	"sync/atomic"

	"github.com/miekg/dns"
)

// A class is a kind of reply. Each class has its own rate, so that a flood of one kind does not affect the others.
type class uint8

const (
	classData class = iota
	classDenial
	classReferral
	classError
	classes
	classFlood = classes // all queries of a network during a flood: see knownSources.admits
)

func (c class) String() string { return [...]string{"positive", "negative", "referral", "error"}[c] }

// An action says what happens to a reply.
type action uint8

const (
	send action = iota
	slip        // send a short reply, so that an honest client tries again over TCP or with a cookie
	drop
	actions
)

func (a action) String() string { return [...]string{"sent", "slipped", "dropped"}[a] }

// The networks whose clients share a rate. A client that can use or forge one address of such a network can usually do
// so with all.
const (
	limitBits4 = 24
	limitBits6 = 56
)

// The limits of a limiter. It always takes 512 KiB.
const (
	limitSets  = 1 << 14
	limitWays  = 4 // networks in one set; the next one replaces another
	limitTries = 4 // tries to update a cell while other workers change it
)

// A limiter limits the replies to client networks over UDP. So attackers cannot use the server to flood a victim with
// replies to forged queries.
//
// It is a table of virtual clocks (the generic cell rate algorithm, ITU-T I.371, annex A). Each reply moves its
// network's clock forward by one interval. A network whose clock is one second ahead must wait. The table has a fixed
// size: if a set is full, the network with the smallest lead is dropped. It has no lock, and all workers share it.
type limiter struct {
	seed    maphash.Seed
	cells   [limitSets][limitWays]atomic.Uint64 // the cellTag bits of the hash, then the clock in microseconds
	slips   atomic.Uint64                       // number of replies over the rate
	counted [classes][actions]atomic.Uint64     // not counted for send
}

const (
	clockBits = 40 // 12 days until it wraps around
	clockMask = 1<<clockBits - 1
	second    = 1e6 // in microseconds
)

func newLimiter() *limiter { return &limiter{seed: maphash.MakeSeed()} }

// limitUnit is how many octets count as one reply. A longer reply counts several times, so that signatures do not make a flood stronger.
const limitUnit = 256

// allow tells if a network may get one more reply of a class, which counts as units replies. now is in microseconds since any fixed time, rate is in
// replies per second.
func (l *limiter) allow(source netip.Addr, c class, units, rate int, now uint64) bool {
	h := l.hash(source, c)
	set := &l.cells[h%limitSets]
	tag := h &^ clockMask
	interval := min(uint64(units)*max(second/uint64(rate), 1), second)
	for range limitTries {
		cell, old := choose(set, tag, now)
		ahead := uint64(0)
		if old&^clockMask == tag {
			ahead = aheadOf(old, now)
		}
		if ahead+interval > second {
			return false
		}
		if cell.CompareAndSwap(old, tag|(now+ahead+interval)&clockMask) {
			return true
		}
	}
	return true // many replies race for this cell, and more tries are not worth the time
}

// choose returns the cell with the tag. If there is none, it returns the cell to replace.
func choose(set *[limitWays]atomic.Uint64, tag, now uint64) (cell *atomic.Uint64, value uint64) {
	least := uint64(second + 1)
	for i := range set {
		v := set[i].Load()
		if v&^clockMask == tag {
			return &set[i], v
		}
		if ahead := aheadOf(v, now); ahead < least {
			cell, value, least = &set[i], v, ahead
		}
	}
	return cell, value
}

// aheadOf returns how far a clock is ahead of now. It returns 0 for a clock that is behind, or that is farther ahead
// than possible because the system's clock was set.
func aheadOf(cell, now uint64) uint64 {
	if ahead := (cell - now) & clockMask; ahead <= second {
		return ahead
	}
	return 0
}

func (l *limiter) hash(source netip.Addr, c class) uint64 {
	var network uint64
	if source.Is4() {
		a := source.As4()
		network = 1<<7 | uint64(binary.BigEndian.Uint32(a[:])>>(32-limitBits4))<<8
	} else {
		a := source.As16()
		network = binary.BigEndian.Uint64(a[:]) >> (64 - limitBits6) << 8
	}
	return maphash.Comparable(l.seed, network|uint64(c)) // the lowest octet has the family and the class
}

// isLimited tells if the rate limit counts for the query v.
func (b *BatchContext) isLimited(t Transport, v *query, source netip.Addr) bool {
	return b.Limiter != nil && b.Settings.rate != 0 && !v.validCookie && !t.isStream() && !b.Settings.exempt.Contains(source)
}

// limit returns the action for the reply of a class to the query v, which is limited. size is the length of the reply without OPT, if all fits.
func (b *BatchContext) limit(t Transport, v *query, source netip.Addr, c class, size int) action {
	if b.Limiter.allow(source, c, 1+max(min(size+v.optSize(nil), v.limit(t))-1, 0)/limitUnit, b.Settings.rate, uint64(b.Now.UnixMicro())) {
		return send
	}
	a := drop
	if n := b.Limiter.slips.Add(1); b.Settings.slip > 0 && n%uint64(b.Settings.slip) == 0 {
		a = slip
	}
	b.Limiter.counted[c][a].Add(1)
	return a
}

// slipRcode returns the rcode of a short reply over the rate. If the query had an invalid cookie, BADCOOKIE with a
// valid cookie tells the client how to continue (RFC 7873, section 5.2.3). Otherwise TC does.
func (v *query) slipRcode() int {
	if v.cookie != nil {
		return dns.RcodeBadCookie
	}
	return dns.RcodeSuccess
}

// classOf returns the class of a reply, as it would be without a limit.
func classOf(rcode int, answers, aa bool) class {
	switch {
	case rcode == dns.RcodeNameError, rcode == dns.RcodeSuccess && aa && !answers:
		return classDenial
	case rcode == dns.RcodeSuccess && !answers:
		return classReferral
	case rcode == dns.RcodeSuccess, rcode == dns.RcodeYXDomain:
		return classData
	}
	return classError
}
