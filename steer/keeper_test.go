package steer_test

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
)

// news is a mesh with views that the test provides.
type news struct {
	view    atomic.Pointer[view.View]
	changed chan struct{}
}

func (n *news) View() *view.View         { return n.view.Load() }
func (n *news) Changed() <-chan struct{} { return n.changed }

func (n *news) tell(v *view.View) {
	n.view.Store(v)
	n.changed <- struct{}{}
}

// A keeper has a snapshot before Run. Run puts each new view and each reload in use. The generation only grows if an
// answer changed. The watcher gets each change in order.
func TestKeeper(t *testing.T) {
	set := loadSet(t, service("nearest", "us-east", "eu-west"))
	other := loadSet(t, service("nearest", "us-east", "eu-west", "ap-south"))
	rankings := []*steer.Rankings{rank(set), rank(other)}
	const both, east = "us-east up, eu-west up", "us-east up, eu-west down"
	synctest.Test(t, func(t *testing.T) {
		mesh := &news{changed: make(chan struct{}, 1)}
		mesh.view.Store(viewOf(t, set, both))
		var told []string
		k := steer.NewKeeper(rankings[0], mesh, slog.New(slog.DiscardHandler))
		k.OnChange(func(c steer.Change) { told = append(told, c.String()) })
		expect := func(generation uint64, want string) {
			t.Helper()
			synctest.Wait()
			s := k.Snapshot()
			if got := answer(s, dns.TypeA, client(amsterdam)); s.Generation != generation || got != want {
				t.Fatalf("generation %d answers %s, want %d and %s", s.Generation, got, generation, want)
			}
			whole := steer.Build(steer.Input{Rankings: s.Rankings, View: mesh.View()})
			pick := func(s *steer.Snapshot) steer.Pick {
				return s.Pick(s.Set.Services[0], dns.TypeA, client(amsterdam), time.Now())
			}
			if got, want := pick(s).Scope, pick(whole).Scope; got != want {
				t.Errorf("in the end, generation %d has answers for networks of /%d, want /%d", generation, got, want)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		expect(1, "eu-west 192.0.2.11")
		go k.Run(ctx)
		mesh.tell(viewOf(t, set, both))
		expect(1, "eu-west 192.0.2.11")
		mesh.tell(viewOf(t, set, east))
		expect(2, "us-east 192.0.2.1")
		mesh.tell(viewOf(t, set, both))
		expect(3, "eu-west 192.0.2.11")
		if err := k.Reload(ctx, rankings[1]); err != nil {
			t.Fatal(err)
		}
		expect(4, "eu-west 192.0.2.11")
		mesh.view.Store(viewOf(t, other, east)) // the keeper does not know yet
		if err := k.Follow(ctx); err != nil {
			t.Fatal(err)
		}
		expect(5, "us-east 192.0.2.1")
		cancel()
		synctest.Wait()
		if err := k.Reload(ctx, rankings[0]); err != context.Canceled {
			t.Errorf("a keeper that has ended takes a reload: %v", err)
		}
		want := "eu-west down (was up) for www.geo.example.com.: status 503; eu-west up (was down) for www.geo.example.com.: checks succeed; eu-west down (was up) for www.geo.example.com.: status 503"
		if got := strings.Join(told, "; "); got != want {
			t.Errorf("told:\n %s\nwant\n %s", got, want)
		}
	})
}
