package steer_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// BenchmarkPick measures the cost of steering for one query: the lookup of the network's class, and the pick from its
// choice.
func BenchmarkPick(b *testing.B) {
	five := []string{"us-east", "us-west", "eu-west", "eu-mid", "ap-south"}
	const up = "us-east up, us-west up, eu-west up, eu-mid up, ap-south up"
	var clients [1 << 12]steer.Client
	for i := range clients {
		a := netip.AddrFrom4([4]byte{byte(1 + i*37%220), byte(i * 101), byte(i), 1})
		clients[i] = client(a.String())
	}
	for _, c := range []struct{ name, policy, beliefs string }{
		{"nearest", "nearest", up},
		{"nearest, each takes half", "nearest", strings.ReplaceAll(up, "up", "up shed=0.5")},
		{"weighted of 5", "weighted", up},
		{"weighted of 5, each takes half", "weighted", strings.ReplaceAll(up, "up", "up shed=0.5")},
	} {
		b.Run(c.name, func(b *testing.B) {
			s := build(b, loadSet(b, service(c.policy, five...)), c.beliefs)
			svc := s.Set.Services[0]
			b.ReportAllocs()
			i := 0
			for b.Loop() {
				s.Pick(svc, dns.TypeA, clients[i%len(clients)], time.Now())
				i++
			}
		})
	}
}

// BenchmarkChange measures how long the answers of 1,000 services take to follow a change of one region. The services have ten different lists of regions.
func BenchmarkChange(b *testing.B) {
	const services, lists = 1000, 10
	var all []zones.ServiceConfig
	for i := range services {
		s := service("nearest", slices.Concat(fiveRegions[i%lists%5:], fiveRegions[:i%lists%5])[:3+i%lists/5]...)
		s.Name = fmt.Sprint("s", i)
		all = append(all, s)
	}
	set := loadSet(b, all...)
	rankings := steer.Rank(set, world())
	const up = "us-east up, us-west up, eu-west up, eu-mid up, ap-south up"
	views := []*view.View{viewOf(b, set, up), viewOf(b, set, strings.Replace(up, "eu-west up", "eu-west unreachable", 1))}
	last := steer.Build(steer.Input{Generation: 1, Rankings: rankings, View: views[0]})
	i := 0
	for b.Loop() {
		i++
		last = steer.Build(steer.Input{Generation: uint64(i + 1), Rankings: rankings, View: views[i%2], Previous: last, Hurry: true})
	}
}

// BenchmarkProve measures "nearcast prove" for 64 regions, at random places where people live.
func BenchmarkProve(b *testing.B) {
	for _, c := range []struct {
		name     string
		passesOn bool
		load     float64
	}{{"regions keep their clients", false, 0.33}, {"regions pass on clients", true, 0.33}, {"busy regions pass on clients", true, 0.7}, {"all regions are full", true, 0.85}} {
		b.Run(c.name, func(b *testing.B) {
			random, crowds := rand.New(rand.NewPCG(1, 2)), world().Crowds()
			svc, regions := service("nearest"), map[string]zones.RegionConfig{}
			for i := range 64 {
				name, at := fmt.Sprint("r", i), crowds[random.IntN(len(crowds))]
				regions[name] = zones.RegionConfig{Name: name, Location: []float64{at.Lat, at.Lon}, Capacity: 100, PassesOn: c.passesOn}
				svc.Regions = append(svc.Regions, zones.MemberConfig{Region: name, Addresses: []string{fmt.Sprint("192.0.2.", i+1)}})
			}
			set := loadSetAt(b, regions, svc)
			for b.Loop() {
				steer.Rank(set, world()).Prove(c.load)
			}
		})
	}
}
