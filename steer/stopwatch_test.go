package steer_test

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// faulty returns a view with the times of faults, in milliseconds after start. "eu-west doubtful@900" applies to all
// endpoints of a region, "eu-west up 192.0.2.11=down@900" to one.
func faulty(t *testing.T, set *zones.Set, text string, start time.Time) *view.View {
	for part := range strings.SplitSeq(text, ", ") {
		region, state, _ := strings.Cut(part, " ")
		if state, ms, ok := strings.Cut(state, "@"); ok && !strings.Contains(state, "=") {
			text = strings.Replace(text, part, region+" "+state+" fault="+ms, 1)
		}
	}
	v := viewOf(t, set, text)
	for _, r := range v.Regions {
		for id, e := range r.Endpoints {
			if e.State != health.Up && e.Since > 0 {
				e.At = start.Add(time.Duration(e.Since) * time.Millisecond)
				r.Endpoints[id] = e
			}
		}
	}
	return v
}

// The time to the last wrong answer lasts from the fault that took a region out to the last answer with this region.
// The answer may come from any snapshot. The time is reported once, and only if evidence took the region out.
//
// Each step has a time in milliseconds. "ask" answers a client of eu-west, for A or AAAA. "begin" begins a batch, and
// "end" answers such a client in it. "view" brings a view.
func TestTimeToLastWrongAnswer(t *testing.T) {
	const (
		up   = "view us-east up, eu-west up, ap-south up"
		gone = "view us-east up, ap-south up, eu-west "
	)
	for _, c := range []struct {
		name  string
		steps string
		want  string
	}{
		{"silence", "1000 ask A; 5500 ask A; 6000 " + gone + "doubtful@1000; 6100 ask A", "7000 eu-west silence 4.5s"},
		{"an endpoint", "1000 ask A; 1050 " + gone + "up 192.0.2.11=down@960 2001:db8:1::1=down@960", "2050 eu-west endpoint 40ms"},
		{"not reached from elsewhere", "1000 ask A; 1050 " + gone + "unreachable@960", "2050 eu-west unreachable 40ms"},
		{"no answer after the fault", "900 ask A; 1050 " + gone + "doubtful@1000", "2050 eu-west silence 0s"},
		{"no answer ever", "1050 " + gone + "doubtful@1000", "2050 eu-west silence 0s"},
		{"a batch that began before", "900 ask A; 1040 begin; 1050 " + gone + "doubtful@1000; 1900 end A", "2050 eu-west silence 40ms"},
		{"one family", "1000 ask A; 1000 ask AAAA; 1500 ask AAAA; 1600 " + gone + "up 192.0.2.11=down@900; 1700 ask AAAA", "2600 eu-west endpoint 100ms"},
		{"back before it is known", "1000 ask A; 1050 " + gone + "doubtful@900; 1300 " + up + "; 1400 ask A", "1300 eu-west silence 100ms"},
		{"one after the other", "1000 ask A; 1050 " + gone + "doubtful@900; 1100 ask A; 1600 view us-east up, ap-south unreachable@1000, eu-west unreachable@900", "2050 eu-west silence 100ms; 2600 ap-south unreachable 0s"},
		{"all at once: they stay in the answers", "1000 ask A; 1050 view us-east doubtful@900, eu-west doubtful@900, ap-south doubtful@900; 2000 ask A", ""},
		{"and leave as one comes back", "1000 ask A; 1050 view us-east doubtful@900, eu-west doubtful@900, ap-south doubtful@900; 2000 ask A; 3000 " + gone + "doubtful@900",
			"4000 eu-west silence 1.1s"},
		{"a drain", "1000 ask A; 1050 " + gone + "drained", ""},
		{"a pin up that ends", "900 " + gone + "doubtful@800 pinned; 1000 ask A; 1050 " + gone + "doubtful@800", ""},
		{"held by the guard, until the first comes back", "1000 ask A; 1050 view us-east doubtful@800, eu-west doubtful@900, ap-south up; 2000 ask A; 3000 " + gone + "doubtful@900",
			"2050 us-east silence 0s; 4000 eu-west silence 1.1s"},
		{"a fault whose time is unknown", "1000 ask A; 1050 " + gone + "unreachable", ""},
		{"a reload ends the wait", "1000 ask A; 1050 " + gone + "doubtful@900; 1200 reload", "1200 eu-west silence 100ms"},
	} {
		t.Run(c.name, func(t *testing.T) {
			set := loadSet(t, service("nearest", "us-east", "eu-west", "ap-south"))
			rankings := []*steer.Rankings{rank(set), rank(set)}
			synctest.Test(t, func(t *testing.T) { measure(t, rankings, c.steps, c.want) })
		})
	}
}

func measure(t *testing.T, rankings []*steer.Rankings, steps, want string) {
	start, set := time.Now(), rankings[0].Set
	mesh := &news{changed: make(chan struct{}, 1)}
	mesh.view.Store(viewOf(t, set, "us-east up, eu-west up, ap-south up"))
	k := steer.NewKeeper(rankings[0], mesh, slog.New(slog.DiscardHandler))
	var told []string
	k.OnDeparture(func(d *steer.Departure) {
		if len(d.Services) != 1 || d.Services[0] != "www.geo.example.com." {
			t.Errorf("services %v", d.Services)
		}
		told = append(told, fmt.Sprint(time.Since(start).Milliseconds(), " ", d.Region, " ", d.Cause, " ", d.Lag))
	})
	ctx, cancel := context.WithCancel(t.Context())
	go k.Run(ctx)
	ask := func(s *steer.Snapshot, tick int64, qtype string) {
		svc := s.Set.Services[0]
		p := s.Pick(svc, dns.StringToType[qtype], client(amsterdam), time.Now())
		s.Answered(svc, &p, tick)
	}
	var begun *steer.Snapshot
	var tick int64
	for step := range strings.SplitSeq(steps, "; ") {
		at, do, _ := strings.Cut(step, " ")
		ms, err := strconv.Atoi(at)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(start.Add(time.Duration(ms) * time.Millisecond)))
		verb, rest, _ := strings.Cut(do, " ")
		switch s := k.Snapshot(); verb {
		case "ask":
			ask(s, s.Tick(time.Now()), rest)
		case "begin":
			begun, tick = s, s.Tick(time.Now())
		case "end":
			ask(begun, tick, rest)
		case "view":
			v := faulty(t, set, strings.ReplaceAll(rest, " pinned", ""), start)
			if strings.HasSuffix(rest, " pinned") {
				v.Regions["eu-west"].Order = &health.Order{Region: "eu-west", Kind: health.PinUp}
			}
			mesh.tell(v)
		case "reload":
			if err := k.Reload(ctx, rankings[1]); err != nil {
				t.Fatal(err)
			}
		default:
			t.Fatalf("%q is no step", do)
		}
		synctest.Wait()
	}
	time.Sleep(time.Minute)
	cancel()
	synctest.Wait()
	if got := strings.Join(told, "; "); got != want {
		t.Errorf("told %q, want %q", got, want)
	}
}
