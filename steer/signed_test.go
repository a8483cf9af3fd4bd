package steer_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
	"github.com/nearcast/nearcast/zones/dnssec"
)

// Regions fail and are drained. Each answer has a valid signature, and the first snapshot has made all of them. Only if the sets of regions are too many, some clients get their
// first region alone.
func TestFailuresNeedNoSignature(t *testing.T) {
	key, err := dnssec.Generate("geo.example.com.", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		policy           string
		regions, answers int
		tooMany          bool
	}{{"nearest", 6, 1, false}, {"nearest", 6, 2, false}, {"failover", 3, 2, false}, {"weighted", 6, 4, false}, {"round-robin", 11, 3, false}, {"weighted", 14, 3, true}} {
		places, names := map[string]zones.RegionConfig{}, []string{}
		for i := range c.regions {
			names = append(names, fmt.Sprint("r", i))
			places[names[i]] = zones.RegionConfig{Name: names[i], Location: []float64{float64(i % 2), float64(i / 2 * 20)}, Capacity: 100}
		}
		config := service(c.policy, names...)
		config.Answers = c.answers
		signer := dnssec.NewSigner(key.DNSKEY.Hdr.Name, []*dnssec.Key{key}, time.Now(), nil)
		set, random := loadSigned(t, places, signer, config), rand.New(rand.NewPCG(1, 2))
		rankings := rank(set)
		s := steer.Build(steer.Input{Rankings: rankings, View: viewOf(t, set, strings.Join(names, " up, ")+" up")})
		made, several, alone := signer.Made(), 0, 0
		for round := range 30 {
			var states []string
			for _, name := range names {
				states = append(states, name+" "+[]string{"unreachable", "up", "up", "up", "drained", "up shed=0.5", "up planned=8"}[min(round, 1)*random.IntN(7)])
			}
			s = steer.Build(steer.Input{Rankings: rankings, View: viewOf(t, set, strings.Join(states, ", ")), Previous: s})
			for range 20 {
				p := s.Pick(set.Services[0], dns.TypeAAAA, client(netip.AddrFrom4([4]byte{byte(random.IntN(224)), byte(random.Uint32()), 0, 1}).String()), time.Now())
				first, n := p.Members[0], p.N
				var rrs []dns.RR
				signatures := p.Sign()
				for _, set := range append(p.Sets[:p.N:p.N], signatures) {
					if set != nil {
						rrs = append(rrs, set.RRs...)
					}
				}
				sig, _ := rrs[len(rrs)-1].(*dns.RRSIG)
				if sig == nil || sig.Verify(&key.DNSKEY, rrs[:len(rrs)-1]) != nil || sig.Hdr.Ttl != rrs[0].Header().Ttl || p.Members[0] != first {
					t.Fatalf("%+v, %q: %v", c, states, rrs)
				}
				several, alone = several+min(p.N-1, 1), alone+min(n-p.N, 1)
			}
		}
		if signer.Made() != made || (alone > 0) != c.tooMany || (several > 0) != (c.answers > 1 && c.policy != "failover") {
			t.Errorf("%+v: %d new signatures; %d answers have several regions, and %d lost some", c, signer.Made()-made, several, alone)
		}
	}
}
