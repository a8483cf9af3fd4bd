package dnsserver

import (
	"testing"
	"time"

	"github.com/nearcast/nearcast/dnsserver/udp"
	"github.com/nearcast/nearcast/zones"
)

// The fast way does not allocate.
func TestFastWayDoesNotAllocate(t *testing.T) {
	s := kept(build(t, services(), nil))
	out := make([]byte, 0, 2048)
	meter := newMeter()
	for _, query := range []string{
		"ns1 A", "gone A +edns", "x.wild MX +do", "x.child A", "example.com. A", "www AAAA", "one A +ecs=203.0.113.0/24",
		"both A +ecs=64:ff9b::cb00:7100/120", "cdn A", "aliasout A", "down A +edns", "big TXT", "half AAAA",
	} {
		q := ask(t, query)
		n := testing.AllocsPerRun(100, func() {
			s.tick += 10 // so that each answer is recorded
			if Answer(out, q, resolver, UDP, s, meter) == nil {
				t.Fatal("no reply")
			}
		})
		if n != 0 {
			t.Errorf("%s: %v allocations", query, n)
		}
	}
}

// BenchmarkAnswer measures the time from a query to its reply, without the kernel. docs/BENCHMARKS.md has its results.
func BenchmarkAnswer(b *testing.B) {
	near := zones.ServiceConfig{Name: "near", Regions: services()[0].Regions}
	unequal := zones.ServiceConfig{Name: "unequal", Steer: "weighted", Regions: services()[0].Regions}
	unequal.Regions[0].Weight = new(30.0)
	unsigned, signed := kept(build(b, append(services(), near, unequal), table())), kept(buildSigned(b))
	limited := *unsigned
	limited.Limiter, limited.Settings = newLimiter(), settings(b, Config{RateLimit: RateLimitConfig{ResponsesPerSecond: new(maxRate)}})
	for _, c := range []struct {
		name, query string
		of          *BatchContext
	}{
		{"static", "ns1 A +edns", unsigned},
		{"static, with the rate limit", "ns1 A +edns", &limited},
		{"NXDOMAIN", "gone A +edns", unsigned},
		{"referral", "x.child A +edns", unsigned},
		{"nearest, ECS", "near A +ecs=8.8.8.0/24", unsigned},
		{"equal weights, ECS", "one A +ecs=8.8.8.0/24", unsigned},
		{"unequal weights, ECS", "unequal A +ecs=8.8.8.0/24", unsigned},
		{"signed static", "ns1 A +do", signed},
		{"signed equal weights, ECS", "one A +do +ecs=8.8.8.0/24", signed},
		{"signed NXDOMAIN", "gone A +do", signed},
		{"alias", "alias A +edns", unsigned},
	} {
		b.Run(c.name, func(b *testing.B) {
			q, out, meter, n := ask(b, c.query), make([]byte, 0, maxUDP), newMeter(), 0
			b.ReportAllocs()
			for b.Loop() {
				if n++; n%udp.BatchSize == 0 {
					meter.flush()
					c.of.Now = c.of.Now.Add(100 * time.Microsecond)
				}
				if Answer(out, q, resolver, UDP, c.of, meter) == nil {
					b.Fatal("no reply")
				}
			}
		})
	}
}
