package dnsserver

import (
	"encoding/hex"
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/nearcast/nearcast/dnsserver/udp"
)

// A testQueue is a queue whose length the test sets.
type testQueue struct {
	udp.Queue
	backlog float64
}

func (q *testQueue) Backlog() float64 { return q.backlog }
func (q *testQueue) Send() int        { return 0 }

// A flooded is a worker with a clock.
type flooded struct {
	*worker
	queue   *testQueue
	now     time.Time
	query   []byte
	packets [udp.BatchSize]udp.Packet
	replies [udp.BatchSize][maxUDP]byte
}

func newFlooded(t *testing.T) *flooded {
	s, err := Listen(serverOf(kept(build(t, services(), nil))))
	if err != nil {
		t.Fatal(err)
	}
	q := &testQueue{}
	return &flooded{worker: &worker{s: s, queue: q, meter: s.counters.meter()}, queue: q, now: time.Now(), query: ask(t, "www A")}
}

func stranger() netip.Addr {
	n := rand.Uint32()
	return netip.AddrFrom4([4]byte{20 + byte(n%64), byte(n >> 8), byte(n >> 16), byte(n >> 24)})
}

// answers gives the worker a full batch: a query, and then queries of strangers. It tells if the first one got a reply.
func (f *flooded) answers(source netip.Addr, q []byte) bool {
	for i := range f.packets {
		f.packets[i] = udp.Packet{Query: q, From: netip.AddrPortFrom(source, 5300), Reply: f.replies[i][:0]}
		source, q = stranger(), f.query
	}
	f.answer(f.packets[:], f.now)
	return len(f.packets[0].Reply) > 0
}

// fill fills the queue until the worker drops queries. It returns how many it has answered.
func (f *flooded) fill(t *testing.T) (answered int) {
	t.Helper()
	for f.queue.backlog = 1; f.answers(stranger(), f.query); answered += udp.BatchSize {
		if answered > 2*floodPackets {
			t.Fatal("the worker drops nothing")
		}
	}
	return answered
}

func TestFlood(t *testing.T) {
	f := newFlooded(t)
	addr := netip.MustParseAddr
	known, known6, once, quick, overTCP, withCookie, bot := addr("198.51.100.1"), addr("2001:db8:1::1"), addr("198.51.101.1"), addr("198.51.102.1"), addr("198.51.103.1"), addr("198.51.104.1"), addr("198.51.105.1")
	for _, a := range []netip.Addr{known, known6} {
		f.answers(a, f.query)
		f.now = f.now.Add(knownAfter * time.Second)
		f.answers(a, f.query)
	}
	for _, a := range []netip.Addr{once, quick, quick} {
		f.answers(a, f.query)
	}
	f.s.known.notice(overTCP, proven, f.now)
	cookie := f.s.settings().cookies[0].make([]byte("a cookie"), withCookie, uint32(f.now.Unix()))
	cookieQuery := ask(t, "www A +cookie="+hex.EncodeToString(cookie[:]))

	if answered := f.fill(t); answered < floodPackets-udp.BatchSize {
		t.Errorf("a queue that is full once is a flood, after %d queries", answered)
	}
	for range 10 { // a source that asks only during the flood stays unknown
		f.now, f.queue.backlog = f.now.Add(floodEnd/2), 0
		if !f.answers(bot, f.query) {
			t.Fatal("a query is dropped although the queue is short")
		}
		f.queue.backlog = 2 * shortQueue
		if f.answers(bot, f.query) {
			t.Fatal("an unknown source gets an answer although the queue is long")
		}
	}
	for source, want := range map[netip.Addr]bool{known: true, addr("2001:db8:1::2"): true, overTCP: true, addr("127.0.0.1"): true, once: false, quick: false, withCookie: false} {
		if got := f.answers(source, f.query); got != want {
			t.Errorf("%s gets an answer: %v, want %v", source, got, want)
		}
	}
	if !f.answers(withCookie, cookieQuery) || f.answers(bot, cookieQuery) {
		t.Error("a cookie must count for its own address, and for no other")
	}
	forged := 0
	for range 3 * defaultRate {
		if f.answers(known, f.query) {
			forged++
		}
	}
	if forged > defaultRate || !f.answers(overTCP, f.query) {
		t.Errorf("a forged known address got %d replies in a second", forged)
	}
	if f.s.dropped[overload].Load() == 0 {
		t.Error("no dropped query is counted")
	}
	if f.now = f.now.Add(floodEnd); !f.answers(bot, f.query) {
		t.Error("the flood has not ended")
	}
}

// An attacker who pauses, so that the queue is never full for long, makes a flood, too.
func TestFloodWithPauses(t *testing.T) {
	f := newFlooded(t)
	for i := 0; !f.flood.lasts(); i++ {
		if f.queue.backlog = float64(i % 2); i > 4*floodPackets/udp.BatchSize {
			t.Fatal("no flood")
		}
		f.now = f.now.Add(time.Second)
		f.answers(stranger(), f.query)
	}
}

// Forged addresses that are known take no place of a resolver that asked in the last hour. And they keep no resolver away that asks over TCP.
func TestForgedSources(t *testing.T) {
	f := newFlooded(t)
	k, later := f.s.known, netip.MustParseAddr("198.51.101.1")
	teach := func(a netip.Addr) {
		k.notice(a, seen, f.now.Add(-knownAfter*time.Second))
		k.notice(a, seen, f.now)
	}
	teach(resolver)
	forged := stranger()
	teach(forged)
	f.now = f.now.Add(knownKept * time.Second)
	for range 8 * knownSets * knownWays {
		teach(stranger())
	}
	if k.standingOf(resolver, f.now) != seen || k.standingOf(forged, f.now) != seen {
		t.Error("a source has lost its place")
	}
	k.notice(later, proven, f.now)
	if f.fill(t); !f.answers(later, f.query) || f.answers(forged, f.query) {
		t.Error("if the queue stays full, only a resolver that asked over TCP must get an answer")
	}
}

func TestWorkerDoesNotAllocate(t *testing.T) {
	f := newFlooded(t)
	f.query = ask(t, "one A +ecs=203.0.113.0/24 +cookie=0102030405060708")
	for _, when := range []string{"usually", "during a flood"} {
		if n := testing.AllocsPerRun(100, func() { f.answers(resolver, f.query) }); n != 0 {
			t.Errorf("%s: %v allocations for a batch", when, n)
		}
		f.fill(t)
	}
}
