package healthmesh

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// guarded is a plan that binds regions to keys: agents of each sign with the identity of that name.
//
// Region a has many more agents, so that a thief of all their keys can invent many members.
func guarded(regions map[string]*wire.Identity, directors ...*wire.Identity) *view.Plan {
	p := planFor(strings.Join(slices.Sorted(maps.Keys(regions)), " "))
	for i, r := range p.Regions {
		p.Regions[i].Keys = []wire.PublicKey{regions[r.Name].Public()}
		if r.Name == "a" {
			for _, k := range moreOfA {
				p.Regions[i].Keys = append(p.Regions[i].Keys, k.Public())
			}
		}
	}
	for _, i := range directors {
		p.Directors = append(p.Directors, i.Public())
	}
	return p.Indexed()
}

// If a region has keys, only its own agents report for it. Other members of the mesh cannot, neither without a key nor with the key of another
// region.
func Test_only_its_own_agents_speak_for_a_region(t *testing.T) {
	t.Parallel()
	a, b, stranger := wire.NewIdentity(), wire.NewIdentity(), wire.NewIdentity()
	regions := map[string]*wire.Identity{"a": a, "b": b}
	o := director("d1")
	o.Plan = guarded(regions)
	d := begin(t, o, nil)
	agent := func(region, name string, i *wire.Identity, s health.Status) {
		o := agentIn(region, d)
		o.Name, o.Identity, o.Plan = name, i, guarded(regions)
		begin(t, o, nil).Publish(s)
	}
	agent("a", "a-agent", a, statusOf(health.Up, "a"))
	agent("b", "b-agent", b, statusOf(health.Up, "b"))
	d.sees("a up, b up")
	agent("a", "a-none", nil, statusOf(health.Down, "a"))
	agent("a", "a-other", b, statusOf(health.Down, "a"))
	agent("a", "a-stranger", stranger, statusOf(health.Down, "a"))
	agent("b", "b-liar", b, statusOf(health.Down, "a"))
	d.eventually("forged reports of three are counted, and two agents of b heard", func(v *view.View) bool {
		return d.Stats().Forged >= 3*3 && len(v.Regions["b"].Agents) == 2
	})
	if r := d.View().Regions["a"]; len(r.Agents) != 1 || describe(d.View()) != "a up, b up" {
		t.Errorf("the view is %s, region a is %+v", describe(d.View()), r)
	}
}

// Garbage, replayed messages and unsigned messages change no view, and stop no node. The test hands them over as memberlist does with decrypted
// packets.
func Test_hostile_messages_change_no_view(t *testing.T) {
	a, b := wire.NewIdentity(), wire.NewIdentity()
	o := director("d1")
	o.Plan = guarded(map[string]*wire.Identity{"a": a, "b": b})
	log := &testhelp.Log{}
	o.Log = log.Logger()
	d := begin(t, o, nil)
	now := time.Now()
	make := func(region string, i *wire.Identity, n wire.Numbering, s health.State, leaving bool) *wire.Part {
		r := wire.Report{Agent: region + "-agent", Region: region, Numbering: n, Parts: 1, Leaving: leaving, Capacity: 50, Endpoints: []wire.ReportedEndpoint{{ID: idOf("a"), State: s}}}
		body := r.Encode(nil)
		raw := i.Sign(wire.ContextReport, body)
		return &wire.Part{Report: r, Raw: raw, At: now}
	}
	true1 := make("a", a, wire.Numbering{Incarnation: 1000, Sequence: 5}, health.Up, false)
	d.loop.gossip.inbox.putPacket(wire.EncodeReport(true1, now), sender{})
	d.sees("a up")
	bad := [][]byte{
		nil, {0}, {wire.KindReport}, {wire.KindOrder}, {99, 1, 2}, []byte("GET / HTTP/1.1"),
		wire.EncodeReport(make("a", a, wire.Numbering{Incarnation: 1000, Sequence: 4}, health.Down, false), now),    // older
		wire.EncodeReport(make("a", a, wire.Numbering{Incarnation: 999, Sequence: 9}, health.Down, true), now),      // of an earlier life
		wire.EncodeReport(make("a", b, wire.Numbering{Incarnation: 1000, Sequence: 6}, health.Down, false), now),    // another region's key
		wire.EncodeReport(make("a", nil, wire.Numbering{Incarnation: 1001, Sequence: 1}, health.Down, true), now),   // no signature
		wire.EncodeReport(make("a", a, wire.Numbering{Incarnation: 1 << 60, Sequence: 1}, health.Down, false), now), // a number that leaves none to successors
		wire.EncodeReport(make("a", a, wire.Numbering{Incarnation: 1001, Sequence: 1 << 63}, health.Down, false), now),
		append(wire.EncodeReport(make("a", a, wire.Numbering{Incarnation: 1000, Sequence: 7}, health.Down, false), now), 0),
	}
	tampered := make("a", a, wire.Numbering{Incarnation: 1000, Sequence: 8}, health.Up, false)
	tampered.Raw[len(tampered.Raw)-wire.SignatureBytes-wire.EndpointBytes+8] = byte(health.Down)
	bad = append(bad, wire.EncodeReport(tampered, now))
	// A signature of a report is none of orders, and the other way around.
	bad = append(bad, append([]byte{wire.KindOrder}, true1.Raw...))
	for _, kind := range []byte{wire.KindReport, wire.KindOrder, wire.KindKeyring} { // too large
		bad = append(bad, slices.Repeat([]byte{kind}, 1<<20))
	}
	bad = append(bad, append(wire.EncodeReport(make("a", a, wire.Numbering{Incarnation: 1000, Sequence: 9}, health.Down, false), now), slices.Repeat([]byte{0}, wire.MaxReport)...))
	now = d.View().Regions["a"].Heard
	for round := range 3 {
		for i, m := range bad {
			from := sender{group: fmt.Sprint("group ", i)} // who sends many of them is not heard
			d.loop.gossip.inbox.putPacket(m, from)
			d.loop.gossip.inbox.putExchange(m, from)
		}
		d.loop.gossip.inbox.putPacket(wire.EncodeReport(true1, now), sender{}) // a replay
		seen := make("a", a, wire.Numbering{Incarnation: 1000, Sequence: uint64(10 + round)}, health.Up, false)
		seen.At = time.Now()
		d.loop.gossip.inbox.putPacket(wire.EncodeReport(seen, time.Now()), sender{})
		d.eventually("the agent's next report", func(*view.View) bool { return d.View().Regions["a"].Heard.After(now) })
		if describe(d.View()) != "a up" {
			t.Fatalf("after round %d: %s", round, describe(d.View()))
		}
		now = d.View().Regions["a"].Heard
	}
	// After the first round the one that was tampered with has an old number, and is not looked at again. Those by another key are.
	if s := d.Stats(); s.Undecodable == 0 || s.Forged != 3+2+2 || s.Earlier != 3 || s.Refused != 0 {
		t.Errorf("counted: %+v", s)
	}
	for _, line := range []string{"not understood", "not signed", "an old report is ignored"} {
		if n := log.Count(line); n != 1 {
			t.Errorf("%d lines of what is %q within a minute, want 1", n, line)
		}
	}
}

// Bytes from who has no key reach nothing: neither over UDP nor over a stream.
func Test_strangers_bytes_change_no_view(t *testing.T) {
	t.Parallel()
	d := begin(t, director("d1"), nil)
	begin(t, agentIn("a", d), nil).Publish(statusOf(health.Up, "a"))
	d.sees("a up")
	udp, err := net.Dial("udp", d.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	for n := range 64 {
		fmt.Fprintf(udp, "%c%s", n, "garbage of some length")
	}
	tcp, err := net.Dial("tcp", d.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	fmt.Fprint(tcp, "\x06garbage")
	from := time.Now()
	d.eventually("the agent goes on being heard", func(v *view.View) bool { return v.Regions["a"].Heard.After(from.Add(2 * testBeat)) })
	if got := describe(d.View()); got != "a up" {
		t.Errorf("the view is %s", got)
	}
}

// Somebody with the gossip key alone can invent regions. Directors ignore regions that their configuration does not have.
func Test_invented_regions_are_not_believed(t *testing.T) {
	a, b := wire.NewIdentity(), wire.NewIdentity()
	o := director("d1")
	o.Plan = guarded(map[string]*wire.Identity{"a": a, "b": b})
	d := begin(t, o, nil)
	now := time.Now()
	say := func(region string, i *wire.Identity, endpoints ...wire.ReportedEndpoint) {
		r := wire.Report{Agent: region + "-agent", Region: region, Numbering: wire.Numbering{Incarnation: 1000, Sequence: 1}, Parts: 1, Endpoints: endpoints}
		raw := i.Sign(wire.ContextReport, r.Encode(nil))
		d.loop.gossip.inbox.putPacket(wire.EncodeReport(&wire.Part{Report: r, Raw: raw, At: now}, now), sender{})
	}
	for _, invented := range []string{"x", "y", "z"} {
		lies := []wire.ReportedEndpoint{{ID: idOf("a"), State: health.Unreachable}, {ID: idOf("b"), State: health.Up}}
		slices.SortFunc(lies, func(v, w wire.ReportedEndpoint) int { return cmp.Compare(v.ID, w.ID) })
		say(invented, nil, lies...)
	}
	say("a", a, wire.ReportedEndpoint{ID: idOf("a"), State: health.Up})
	d.sees("a up")
	if s := d.Stats(); s.Forged != 3 {
		t.Errorf("counted: %+v", s)
	}
}
