package steer_test

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/steer"
)

// Some clients are in Europe, and some in America. The demand shows where they are, and where they could be.
func TestDemands(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west"))
	rankings := rank(set)
	synctest.Test(t, func(t *testing.T) {
		mesh := &news{changed: make(chan struct{}, 1)}
		const up = "us-east up load=240, eu-west up load=100"
		mesh.view.Store(viewOf(t, set, up))
		k := steer.NewKeeper(rankings, mesh, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { k.Run(ctx) })
		defer func() { cancel(); running.Wait() }()
		if got := new(steer.DemandMeter).Demands(k.Snapshot(), mesh.View(), time.Now()); got != nil {
			t.Errorf("without clients: %v", got)
		}
		eu := 0.0 // the part of the clients that is nearer to eu-west
		for block := range 256 {
			for _, first := range []int{84, 24} { // a German network, and one in the United States
				s := k.Snapshot()
				p := s.Pick(set.Services[0], dns.TypeA, client(fmt.Sprintf("%d.%d.%d.1", first, 128+block/16, block%16*16)), time.Now())
				s.Answered(set.Services[0], &p, s.Tick(time.Now()))
				eu += float64(p.Members[0]) / 512
				time.Sleep(100 * time.Millisecond)
			}
		}
		for _, c := range []struct {
			view           string
			usEast, euWest health.Demand
		}{
			{up, health.Demand{Share: 1 - eu, Movable: health.Movable{Own: 1 - eu}, Total: 250, Level: 0.65}, health.Demand{Share: eu, Movable: health.Movable{Own: eu}, Total: 250, Level: 0.65}},
			{"us-east up load=240, eu-west up load=160 overflow=0.5", health.Demand{Share: 1 - eu/2, Movable: health.Movable{Own: 1 - eu, Guests: eu / 2}, Total: 400, Level: 0.8}, health.Demand{Share: eu / 2, Movable: health.Movable{Own: eu}, Passed: health.AllGuests + 0.5, Total: 400, Level: 0.8}},
			{"us-east unreachable, eu-west up load=100", health.Demand{}, health.Demand{Share: 1}},
		} {
			mesh.view.Store(viewOf(t, set, c.view))
			if err := k.Follow(ctx); err != nil {
				t.Fatal(err)
			}
			got := new(steer.DemandMeter).Demands(k.Snapshot(), mesh.View(), time.Now())
			for region, want := range map[string]health.Demand{"us-east": c.usEast, "eu-west": c.euWest} {
				d := got[region]
				for name, pair := range map[string][2]float64{
					"share": {d.Share, want.Share}, "own": {d.Own, want.Own}, "guests": {d.Guests, want.Guests}, "passed": {d.Passed.Own(), want.Passed.Own()}, "level": {d.Level, want.Level}, "total": {d.Total / 1000, want.Total / 1000},
				} {
					if math.Abs(pair[0]-pair[1]) > 0.06 {
						t.Errorf("%s: %s has %s %.2f, want %.2f", c.view, region, name, pair[0], pair[1])
					}
				}
			}
		}
		time.Sleep(10 * time.Minute)
		if got := new(steer.DemandMeter).Demands(k.Snapshot(), mesh.View(), time.Now()); got != nil {
			t.Errorf("after ten minutes without clients: %v", got)
		}
	})
}

// The thief of a key lets his region ap-south claim its max_capacity, and that it is full. The full region eu-west must still see that us-east has room.
func Test_one_region_cannot_say_that_all_are_full(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west", "ap-south"))
	set.Regions[2].MaxCapacity = 1000
	s := keeper(t, rank(set)).Snapshot()
	for i := range 200 {
		p := s.Pick(set.Services[0], dns.TypeA, client(fmt.Sprintf("84.%d.0.1", i)), time.Now())
		s.Answered(set.Services[0], &p, s.Tick(time.Now().Add(time.Duration(i)*100*time.Millisecond)))
	}
	for _, claims := range []string{"load=100", "live=1000 load=1000"} {
		v := viewOf(t, set, "us-east up load=100, eu-west up load=200, ap-south up "+claims)
		const level = 100./300 + 0.15 // a little more than us-east has
		if got := new(steer.DemandMeter).Demands(s, v, time.Now())["eu-west"].Level; math.Abs(got-level) > 0.01 {
			t.Errorf("%s: all regions use %.2f of their capacity, want %.2f", claims, got, level)
		}
	}
}

// A full region passes on clients, unless the next region may be a standby or have another database.
func TestWhoMayBePassedOn(t *testing.T) {
	for policy, want := range map[string]float64{"nearest": 0.75, "weighted": 0.75, "round-robin": 0.75, "failover": 1} { // the part of its clients that us-east accepts
		set := loadSet(t, service(policy, "us-east", "eu-west"))
		const full = "us-east up overflow=0.25, eu-west up"
		r := build(t, set, full).Status(viewOf(t, set, full))[0].Regions[0]
		if r.Admit != want || strings.Contains(r.Cause, "passes on 25 %") != (want < 1) {
			t.Errorf("%s: us-east accepts %g of its clients: %s", policy, r.Admit, r.Cause)
		}
	}
}

// The cause says why a region passes on clients although its load is low, or not known.
func TestWhyClientsArePassedOn(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west"))
	for _, c := range []struct {
		load, expected float64 // below 0: none is known
		frozen         bool
		want           string
	}{
		{250, 240, false, "full, so it passes on 25 % of its clients; checks succeed"},
		{60, 240, false, "would be full, so it passes on 25 % of its clients, and then expects a load of 240; checks succeed"},
		{-1, 240, false, "its load cannot be read. The agents expect a load of 240, so it passes on 25 % of its clients; checks succeed"},
		{-1, 0, false, "was full when it last reported a load, so it still passes on 25 % of its clients, for up to 10 minutes; checks succeed"},
		{-1, 0, true, "was full when it last reported a load, so it still passes on 25 % of its clients; checks succeed (frozen at d1)"},
	} {
		v := viewOf(t, set, "us-east up overflow=0.25, eu-west up")
		r := v.Regions["us-east"]
		r.Load, r.HasLoad, r.Expected = max(c.load, 0), c.load >= 0, c.expected
		if c.frozen {
			v.Freeze = &health.Order{Kind: health.Freeze, By: "d1"}
		}
		if got := steer.Build(steer.Input{Rankings: rank(set), View: v}).Regions(v)[0].Cause; got != c.want {
			t.Errorf("%s\nwant %s", got, c.want)
		}
	}
}

// One region fails, and stays because the others have no room. Full regions still pass clients on to each other, but not to the one that fails.
func TestNobodyPassesClientsOnToARegionThatFails(t *testing.T) {
	for _, regions := range [][]string{{"eu-west", "eu-mid", "us-east"}, {"eu-west", "eu-mid"}} {
		s := service("nearest", regions...)
		s.BandKM = new(0.0) // otherwise, some clients share eu-west and eu-mid
		set := loadSet(t, s)
		picks := func(beliefs string) (all []int) {
			s := build(t, set, beliefs)
			for block := range 256 {
				p := s.Pick(set.Services[0], dns.TypeA, client(fmt.Sprintf("86.%d.%d.1", 40+block/16, block%16*16)), time.Now())
				all = append(all, int(p.Members[0]))
			}
			return all
		}
		others := ""
		if len(regions) == 3 {
			others = ", us-east up"
		}
		got := map[int]int{} // what the clients of eu-west get if it is full
		full := picks("eu-west up overflow=0.5, eu-mid down busy=5" + others)
		for i, region := range picks("eu-west up, eu-mid up" + others) {
			if region == 0 {
				got[full[i]]++
			}
		}
		if got[1] > 0 || (got[2] > 20) != (len(regions) == 3) || got[0] < 20 {
			t.Errorf("%v get %d, %d and %d networks", regions, got[0], got[1], got[2])
		}
	}
}

// A region that passes on guests keeps all of its own clients. Guests are the clients of a region that is full, or has failed.
func TestOwnClientsStay(t *testing.T) {
	set := loadSet(t, service("nearest", "eu-west", "us-east", "us-west"))
	const euWest, usEast = 0, 1
	usual := build(t, set, "eu-west up, us-east up, us-west up")
	for _, neighbour := range []string{"eu-west unreachable", "eu-west up overflow=1"} {
		s := build(t, set, neighbour+", us-east up guests=0.75, us-west up")
		var clients, inUSEast [3]float64 // by their usual region
		for block := range 1024 {
			for _, first := range []int{84, 24} { // a German network, and one in the United States
				c := client(fmt.Sprintf("%d.%d.%d.1", first, 128+block/16, block%16*16))
				home := usual.Pick(set.Services[0], dns.TypeA, c, time.Now()).Members[0]
				if clients[home]++; s.Pick(set.Services[0], dns.TypeA, c, time.Now()).Members[0] == usEast {
					inUSEast[home]++
				}
			}
		}
		if own, guests := inUSEast[usEast]/clients[usEast], inUSEast[euWest]/clients[euWest]; own != 1 || math.Abs(guests-0.25) > 0.05 {
			t.Errorf("%s: us-east gets %.2f of its own clients and %.2f of those of eu-west, want all and a quarter", neighbour, own, guests)
		}
	}
}
