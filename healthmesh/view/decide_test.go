package view

import (
	"strings"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// votesOf parses votes such as "eu up, us down for 2s (status 500)": region, state, its duration and the reason. The default region is "own",
// and the default duration is a minute. The last check of an endpoint that is up succeeded just now.
func votesOf(t *testing.T, text string, now time.Time) (all votes) {
	t.Helper()
	const life = 3_600_000 // milliseconds that each agent has run for
	for item := range strings.SplitSeq(text, ",") {
		words, why, _ := strings.Cut(strings.TrimSpace(item), " (")
		f := strings.Fields(words)
		if len(f) == 0 {
			continue
		}
		if _, isState := stateNames[f[0]]; isState {
			f = append([]string{"own"}, f...)
		}
		state, lasts := stateNames[f[1]], time.Minute
		if len(f) > 2 {
			var err error
			if lasts, err = time.ParseDuration(f[3]); err != nil {
				t.Fatal(err)
			}
		}
		e := &wire.ReportedEndpoint{State: state, Reason: reasonOf[state], Since: uint64(life - lasts.Milliseconds())}
		if why != "" {
			e.Reason = reasonCalled(t, strings.TrimSuffix(why, ")"))
		}
		if state == health.Up {
			e.Good = life
		}
		all = append(all, vote{&wire.Part{Report: wire.Report{Region: f[0], Numbering: wire.Numbering{Incarnation: 1}, Elapsed: life}, At: now}, e})
	}
	return all
}

// reasonCalled is the reason with a text.
func reasonCalled(t *testing.T, text string) health.Reason {
	t.Helper()
	for _, r := range []health.Reason{
		{Code: health.ReasonStatus, Detail: 500}, {Code: health.ReasonStatus, Detail: 503}, {Code: health.ReasonExit, Detail: 1}, {Code: health.ReasonMinLive, Detail: 20}, {Code: health.ReasonRecovering}, {Code: health.ReasonFlapping}, {Code: health.ReasonTimeout},
	} {
		if r.String() == text {
			return r
		}
	}
	t.Fatalf("no reason is called %q", text)
	return health.Reason{}
}

var stateNames = map[string]health.State{"unknown": health.Unknown, "up": health.Up, "down": health.Down, "unreachable": health.Unreachable, "doubtful": health.Doubtful}

// reasonOf is why tests find a state, unless they say so.
var reasonOf = map[health.State]health.Reason{health.Up: {Code: health.ReasonStatus, Detail: 200}, health.Down: {Code: health.ReasonStatus, Detail: 503}, health.Unreachable: {Code: health.ReasonRefused}}

// describeEndpoint is an endpoint as "up: status 200, seen from eu, us".
func describeEndpoint(e Endpoint) string {
	s := e.State.String() + ": " + e.Reason
	if e.Overruled {
		s += "; its own agents: " + e.OwnFailure
	}
	return s
}

// The rows of the table at decide, in its order, each with its edge cases.
func Test_what_agents_find_decides_what_an_endpoint_is(t *testing.T) {
	for _, c := range []struct{ name, own, others, want string }{
		{"works, and no other region gets a connection", "up", "eu unreachable, us unreachable", "unreachable: connection refused, seen from eu, us; its own agents: status 200"},
		{"fails, and no other region gets a connection", "down", "eu unreachable, us unreachable", "unreachable: connection refused, seen from eu, us; its own agents: status 503"},
		{"works, and the only other region gets no connection", "up", "eu unreachable", "up: status 200"},
		{"works, and one of three gets a connection", "up", "eu unreachable, us unreachable, asia down", "up: status 200"},

		{"works, and fails for all others, which are connected", "up", "eu down, us down, asia down", "up: status 200"},
		{"works, and nobody else looks", "up", "", "up: status 200"},
		{"works for two of its three agents", "up, down, up", "", "up: status 200"},

		{"fails, and most others found it up since then", "unreachable", "eu up, us up, asia down",
			"up: status 200, seen from eu, us; its own agents: connection refused"},
		{"fails, and half of the others found it up since then", "unreachable", "eu up, us up, asia down, africa down", "unreachable: connection refused"},
		{"fails, and the only other region finds it up", "unreachable", "eu up", "unreachable: connection refused"},
		{"fails, and others find it up, but not for long yet", "down", "eu up for 2s, us up", "down: status 503"},
		{"fails since a moment ago, and others found it up before", "down for 2s", "eu up, us up", "down: status 503"},

		{"fails, and nobody else looks", "down", "", "down: status 503"},
		{"fails for one of its two agents", "up, down", "", "down: status 503"},
		{"gets no connection for one of its two agents", "up, unreachable", "", "down: connection refused"},
		{"gets no connection for all of its agents", "unreachable, unreachable", "eu down", "unreachable: connection refused"},
		{"a program fails, which others cannot run", "down (exit 1)", "eu up, us up, asia up", "down: exit 1"},
		{"a program fails, and most others get no connection", "down (exit 1)", "eu unreachable, us unreachable, asia up", "unreachable: connection refused, seen from eu, us; its own agents: exit 1"},
		{"a program fails, and half of the others get no connection", "down (exit 1)", "eu unreachable, us unreachable, asia up, africa up", "down: exit 1"},
		{"too few backends work, which others do not know", "down (too few servers work: 20 % of the capacity is left)", "eu up, us up, asia up", "down: too few servers work: 20 % of the capacity is left"},
		{"a program fails for one agent, and a request for the other", "down, down (exit 1)", "eu up, us up", "down: exit 1"},

		{"no result, and at least half of the others get good answers", "", "eu up, us down", "up: status 200, seen from eu"},
		{"no result yet, and others get good answers", "unknown", "eu up, us up", "up: status 200, seen from eu, us"},
		{"no result, and most others get bad answers", "", "eu up, us down, asia down", "down: status 503, seen from asia, us"},
		{"no result, and the only other region gets a bad answer", "", "eu down", "down: status 503, seen from eu"},
		{"no result, and the only other region gets no connection", "", "eu unreachable", "unreachable: connection refused, seen from eu"},
		{"no result, and most others get no connection", "", "eu up, us unreachable, asia unreachable", "unreachable: connection refused, seen from asia, us"},
		{"no result, and others fail in two ways", "", "eu down, us unreachable", "down: status 503, seen from eu, us"},
		{"no result, and nobody else looks", "", "", "unknown: "},
	} {
		t.Run(c.name, func(t *testing.T) {
			now := time.Now()
			e, ok := decide(&PlanEndpoint{}, votesOf(t, c.own, now), votesOf(t, c.others, now), Endpoint{}, now)
			if got := describeEndpoint(e); got != c.want || ok != (c.want != "unknown: ") {
				t.Errorf("own: %s; others: %s -> %s, want %s", c.own, c.others, got, c.want)
			}
		})
	}
}

// An endpoint that works again is held down for a while. That is no reason to take out what other regions have kept in.
func Test_a_hold_down_takes_nothing_out(t *testing.T) {
	now := time.Now()
	for _, held := range []string{"works again and will be up after 0 s without a failure", "works again after several failures and will be up after 0 s without a failure"} {
		for before, want := range map[health.State]health.State{health.Up: health.Up, health.Down: health.Down, health.Unreachable: health.Down, health.Unknown: health.Down, health.Doubtful: health.Down} {
			own, others := votesOf(t, "down ("+held+")", now), votesOf(t, "eu up, us up, asia up", now)
			if e, ok := decide(&PlanEndpoint{}, own, others, Endpoint{State: before}, now); e.State != want || !ok {
				t.Errorf("%s, and %v before: %v, want %v", held, before, e.State, want)
			}
		}
	}
}

// All directors that have the same reports date a state alike: by the clock of the first agent that found it. Each also has the time by its
// own clock.
func Test_a_state_has_the_time_of_the_first_that_found_it(t *testing.T) {
	now := time.Now()
	own := votesOf(t, "down for 3s, down for 8s, down for 5s", now)
	e, _ := decide(&PlanEndpoint{}, own, nil, Endpoint{}, now.Add(time.Second))
	if want := health.Stamp(1 + 3_600_000 - 8000); e.Since != want || !e.At.Equal(now.Add(-8*time.Second)) {
		t.Errorf("since %d, %v ago; want %d, 8s", e.Since, now.Sub(e.At), want)
	}
}

// An endpoint that flaps works for its own agents now and then. When it fails again, other regions have not seen that yet. They must not
// bring it back into the answers at that moment.
func Test_other_regions_do_not_bring_back_an_endpoint_that_flaps(t *testing.T) {
	now := time.Now()
	for lastSuccess, want := range map[time.Duration]health.State{time.Second: health.Down, 2 * time.Second: health.Down, time.Minute: health.Up} {
		own, others := votesOf(t, "down for 1m (status 503)", now), votesOf(t, "eu up, us up", now)
		own[0].e.Good = own[0].p.Elapsed - uint64(lastSuccess.Milliseconds())
		if e, _ := decide(&PlanEndpoint{}, own, others, Endpoint{State: health.Down}, now); e.State != want {
			t.Errorf("down for a minute, last success %v ago: %v, want %v", lastSuccess, e.State, want)
		}
	}
}

// A region works again, and checks run every 10 s. Its own agent needs another success before it says so, and holds the region down after that. A thief in eu says "up", and
// us was first to have enough successes. Together they do not bring the region back early.
func Test_a_hold_down_lasts_although_checks_are_rare(t *testing.T) {
	now := time.Now()
	for rising, want := range map[time.Duration]health.State{22 * time.Second: health.Down, 2 * time.Second: health.Up} { // with 2 s, the agent would have said so
		own, others := votesOf(t, "down for 1m (status 503)", now), votesOf(t, "eu up, us up for 4s, asia down", now)
		own[0].e.Good = own[0].p.Elapsed - 9000
		if e, _ := decide(&PlanEndpoint{Rising: rising}, own, others, Endpoint{State: health.Down}, now); e.State != want {
			t.Errorf("the agent notices within %v that the region works: %v, want %v", rising, e.State, want)
		}
	}
}
