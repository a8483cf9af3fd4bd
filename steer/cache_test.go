package steer_test

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// A resolver keeps an answer for all clients within its scope. Regions share clients in large blocks, so the cache helps much more often than with one answer for each /24.
func TestSharedClientsHitTheCache(t *testing.T) {
	const queries = 100_000 // within one TTL, from random addresses in Germany
	s := build(t, loadSet(t, service("weighted", "eu-west", "eu-mid")), "eu-west up, eu-mid up")
	random, byScope, by24 := rand.New(rand.NewPCG(1, 2)), map[netip.Prefix]bool{}, map[netip.Prefix]bool{}
	for asked := 0; asked < queries; {
		n := random.Uint32()
		a := netip.AddrFrom4([4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), 1})
		if l, _ := world().Locate(a); l.Country == "DE" {
			p := s.Pick(s.Set.Services[0], dns.TypeA, client(a.String()), time.Time{})
			byScope[netip.PrefixFrom(a, p.Scope).Masked()], by24[netip.PrefixFrom(a, 24).Masked()] = true, true
			asked++
		}
	}
	hits, hits24 := 1-float64(len(byScope))/queries, 1-float64(len(by24))/queries
	t.Logf("%.0f %% of the queries hit the cache; with scopes of /24, %.0f %% would", 100*hits, 100*hits24)
	if hits < 5*hits24 {
		t.Error("want at least five times as many hits as with /24")
	}
}
