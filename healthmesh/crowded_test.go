package healthmesh

import (
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

func loopOf(t *testing.T, o Options) *eventLoop {
	t.Helper()
	o.Dir, o.Log = t.TempDir(), slog.New(slog.DiscardHandler)
	if err := o.complete(); err != nil {
		t.Fatal(err)
	}
	return newEventLoop(o, nodeState{Incarnation: 1})
}

func nodeOf(name, role, region string, host byte) memberlist.Node {
	return memberlist.Node{Name: name, Addr: net.IPv4(192, 0, 2, host), Port: 7946, Meta: metaOf(role, region)}
}

// A director that restarts quickly has the numbers of fresh reports on its disk. If it called their agents silent, other directors would stop counting them.
func TestANewDirectorCallsNoAgentSilent(t *testing.T) {
	c := loopOf(t, Options{Name: "d", Role: roleDirector, Plan: planFor("a")})
	start := c.reports.states.Start
	c.reports.table.LearnNumbers([]wire.AgentNumber{{Region: "a", Agent: "a-1", Incarnation: 1, Sequence: 29}}, start)
	c.gossip.meta.Store(new([]byte))
	for after, want := range map[time.Duration]int{time.Second: 0, c.o.Config.Lease: 1} {
		c.updatePushPull(start.Add(after))
		if got := c.gossip.carried.Load().gone; len(got) != want {
			t.Errorf("%v after its start, it calls these agents silent: %v. Want %d", after, got, want)
		}
	}
}

// If the usual reports fill all packets, reports with changes go first.
func TestChangesGoBeforeBeats(t *testing.T) {
	c := loopOf(t, Options{Name: "d", Role: roleDirector})
	now := time.Now()
	partOf := func(agent string, endpoints int) *wire.Part {
		r := wire.Report{Agent: agent, Region: "a", Numbering: wire.Numbering{Incarnation: 1, Sequence: 1}, Parts: 1}
		for i := range endpoints {
			r.Endpoints = append(r.Endpoints, wire.ReportedEndpoint{ID: health.EndpointID(i)})
		}
		return c.signed(r, now)
	}
	c.gossip.queueReport(partOf("changed", 1), view.Applied) // small: a queue sends large messages first
	for i := range 1000 {
		c.gossip.queueReport(partOf(fmt.Sprint("a-", i), 40), view.Repeated)
	}
	packet := c.gossip.nextReports()
	if len(packet) != 2 {
		t.Fatalf("a packet has %d messages, a change and a beat are wanted", len(packet))
	}
	if m, err := wire.DecodePacket(packet[0], now); err != nil || len(m.Parts) != 1 || m.Parts[0].Agent != "changed" {
		t.Errorf("first comes %+v, %v", m.Parts, err)
	}
}

// If a director hears nothing from an agent, it asks the agent and another director. If no director hears the agent, it asks only the agent.
func TestMissedAgentIsAskedFor(t *testing.T) {
	c := loopOf(t, Options{Name: "d1", Role: roleDirector})
	now := time.Now()
	lease := c.o.Config.Lease
	c.membership.nodes = []memberlist.Node{nodeOf("a-1", roleAgent, "a", 1), nodeOf("d1", roleDirector, "", 2), nodeOf("d2", roleDirector, "", 3)}
	c.reports.table.Apply(&wire.Part{Report: wire.Report{Agent: "a-1", Region: "a", Numbering: wire.Numbering{Incarnation: 1, Sequence: 1}, Parts: 1}, At: now}, nil, now)
	const agent, director = "192.0.2.1:7946", "192.0.2.3:7946"
	for _, step := range []struct {
		silent time.Duration
		want   []string
	}{
		{c.o.Config.Beat, nil},
		{2*c.o.Config.Beat + 1, []string{agent, director}},
		{missLeases * lease, []string{agent}},
	} {
		c.antiEntropy = newAntiEntropy(c.o.Config.Beat) // nobody is busy
		c.requestMissingReports(now.Add(step.silent))
		close(c.antiEntropy.wanted)
		var got []string
		for addr := range c.antiEntropy.wanted {
			got = append(got, addr)
		}
		if !slices.Equal(got, step.want) {
			t.Errorf("silent for %v: asks %v, want %v", step.silent, got, step.want)
		}
	}
}

// A thief has invented a member with the address of an agent. Its reports come, and the agent's are lost. The agent is still asked before its lease ends, but not
// all the time.
func TestAgentBehindAnInventedMemberIsAskedFor(t *testing.T) {
	c := loopOf(t, Options{Name: "d1", Role: roleDirector})
	now, lease := time.Now(), c.o.Config.Lease
	c.membership.nodes = []memberlist.Node{nodeOf("a-1", roleAgent, "a", 1), nodeOf("x-1", roleAgent, "x", 1)}
	hear := func(agent, region string, sequence uint64, at time.Time) {
		c.reports.table.Apply(&wire.Part{Report: wire.Report{Agent: agent, Region: region, Numbering: wire.Numbering{Incarnation: 1, Sequence: sequence}, Parts: 1}, At: at}, nil, at)
	}
	hear("a-1", "a", 1, now)
	asked := 0
	for sequence := uint64(1); time.Duration(sequence)*c.o.Config.Beat < 2*lease; sequence++ {
		at := now.Add(time.Duration(sequence) * c.o.Config.Beat)
		hear("x-1", "x", sequence, at)
		c.antiEntropy = newAntiEntropy(c.o.Config.Beat) // nobody is busy
		c.requestMissingReports(at)
		asked += len(c.antiEntropy.wanted)
		if at.Sub(now) < lease && at.Sub(now) > lease/2 && asked == 0 {
			t.Errorf("the agent was not asked %v after its last report, with a lease of %v", at.Sub(now), lease)
		}
	}
	if asked > 2*claimsPerLease {
		t.Errorf("its address was asked %d times in two leases", asked)
	}
}

// Only members with a valid report check endpoints of other regions. The report may be old, because agents of a large mesh seldom hear each other.
func TestWitnessTargetsAreSharedOutAmongMembers(t *testing.T) {
	c := loopOf(t, Options{Name: "a-1", Role: roleAgent, Region: "a", Plan: planFor("a b c d")})
	now := time.Now()
	c.membership.nodes = []memberlist.Node{nodeOf("a-1", roleAgent, "a", 1), nodeOf("b-1", roleAgent, "b", 2), nodeOf("c-1", roleAgent, "c", 3), nodeOf("d1", roleDirector, "", 4)}
	for _, name := range []string{"b", "d"} { // c is silent, d is no member
		p := &wire.Part{Report: wire.Report{Agent: name + "-1", Region: name, Numbering: wire.Numbering{Incarnation: 1, Sequence: 1}, Parts: 1}, At: now.Add(-c.o.Config.Lease)}
		c.reports.table.Apply(p, nil, now)
	}
	c.assignWitnesses()
	if want := []view.AgentKey{{Region: "a", Name: "a-1"}, {Region: "b", Name: "b-1"}}; !slices.Equal(c.witnesses.agents, want) {
		t.Errorf("checks of other regions are shared out among %v, want %v", c.witnesses.agents, want)
	}
}

// A report that came and waits counts where silence is judged.
func TestWhoseReportWaitsIsNotSilent(t *testing.T) {
	c := loopOf(t, Options{Name: "d", Role: roleDirector, Plan: planFor("a b")})
	now := time.Now()
	say := func(region string, sequence uint64, at time.Time) *wire.Part {
		r := wire.Report{Agent: "agent", Region: region, Numbering: wire.Numbering{Incarnation: 1, Sequence: sequence}, Parts: 1, Endpoints: []wire.ReportedEndpoint{{ID: idOf(region), State: health.Up}}}
		return &wire.Part{Report: r, Raw: r.Encode(nil), At: at}
	}
	for _, region := range []string{"a", "b"} {
		c.reports.table.Apply(say(region, 1, now.Add(-c.o.Config.Lease)), nil, now)
	}
	c.updateView(now.Add(-time.Second))
	c.reports.table.Apply(say("b", 2, now), nil, now)
	c.gossip.inbox.putPacket(wire.EncodeReport(say("a", 2, now), now), sender{})
	if c.updateView(time.Now()); describe(c.published.view.Load()) != "a up, b up" {
		t.Errorf("the view is %q", describe(c.published.view.Load()))
	}
}

// A director that was stopped, and that wakes, hears some regions before others: silence is counted from then on.
func TestWhoWakesCountsSilenceFromThen(t *testing.T) {
	c := loopOf(t, Options{Name: "d", Role: roleDirector, Plan: planFor("a b")})
	lease, woken := c.o.Config.Lease, time.Now()
	say := func(regions string, sequence uint64, at time.Time) {
		for region := range strings.FieldsSeq(regions) {
			r := wire.Report{Agent: "agent", Region: region, Numbering: wire.Numbering{Incarnation: 1, Sequence: sequence}, Parts: 1, Endpoints: []wire.ReportedEndpoint{{ID: idOf(region), State: health.Up}}}
			c.reports.table.Apply(&wire.Part{Report: r, Raw: r.Encode(nil), At: at}, nil, at)
		}
	}
	for i, step := range []struct {
		heard string
		at    time.Duration // since it woke
		want  string
	}{
		{"a b", -2 * lease, "a up, b up"}, // and then it is stopped
		{"b", 0, "a up, b up"},
		{"b", lease / 3, "a up, b up"},
		{"b", 2 * lease / 3, "a up, b up"},
		{"b", lease, "a doubtful silent, b up"},
	} {
		now := woken.Add(step.at)
		say(step.heard, uint64(i+1), now)
		if c.updateView(now); describe(c.published.view.Load()) != step.want {
			t.Errorf("%v after it woke the view is %q, want %q", step.at, describe(c.published.view.Load()), step.want)
		}
	}
}

// When another agent of the region takes over checks, the agent that made them goes on until the other one has results.
func TestChecksAreHandedOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		plan := planFor("a b c d e f g h")
		self, other := view.AgentKey{Region: "a", Name: "a-1"}, view.AgentKey{Region: "a"}
		for i := 2; len(plan.WitnessTargets(other, []view.AgentKey{self, other})) == 0; i++ {
			other.Name = fmt.Sprint("a-", i)
		}
		c := loopOf(t, Options{Name: self.Name, Role: roleAgent, Region: "a", Plan: plan})
		targets := func() int {
			p := &wire.Part{Report: wire.Report{Agent: other.Name, Region: "a", Numbering: wire.Numbering{Incarnation: 1, Sequence: uint64(time.Now().UnixMilli())}, Parts: 1}, At: time.Now()}
			c.reports.table.Apply(p, nil, time.Now())
			c.assignWitnesses()
			return len(*c.witnesses.targets.Load())
		}
		c.membership.nodes = []memberlist.Node{nodeOf("a/a-1", roleAgent, "a", 1)}
		alone := targets()
		c.membership.nodes = append(c.membership.nodes, nodeOf("a/"+other.Name, roleAgent, "a", 2))
		both := targets()
		time.Sleep(handOver)
		if later := targets(); alone != 7 || both != 7 || later != 0 {
			t.Errorf("the agent checks %d endpoints alone, %d when another one comes, and %d later; want 7, 7, 0", alone, both, later)
		}
	})
}
