package healthmesh

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/renameio/v2"
	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/challenge"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/loglimit"
)

// A director sends a change of challenges to each other director, until that one replies that it serves it. It uses packets, and also a stream if they seem to be
// lost. Directors also send each other their whole tables: when one starts, and now and then as long as they have any challenge.
const (
	resendPause    = 100 * time.Millisecond // between two packets with the same change
	streamAfter    = 400 * time.Millisecond // longer than the longest round trip
	wholePause     = 3 * time.Second
	challengeRoom  = 1000 // bytes of entries in a packet
	maxRepeated    = 8    // packets for one change. A larger one travels over a stream
	challengesFile = "challenges"
	maxSavedTable  = 4 << 20 // bytes: wire.MaxChallenges of the largest size
)

// A challengeExchanger shares the challenges of a director. It has a goroutine of its own, because a client waits for it.
type challengeExchanger struct {
	o        Options
	gossip   *gossip
	packets  *packetSender
	plan     func() *view.Plan
	log      *loglimit.Limiter
	requests chan *challengeRequest
	current  chan struct{} // closed when all other directors have sent their tables once
	unsaved  chan []byte   // has the newest content of the file, if it is not written yet

	// Only run uses these.
	table            challenge.Table
	waiting          []*challengeRequest
	heard            map[string]bool // directors that have sent their tables; nil after current was closed
	began, sentWhole time.Time
	sending          map[string]bool // directors to which a stream is open
	done             chan string     // from the senders: the name of the director
	senders          sync.WaitGroup
}

// A challengeRequest is the update of a client.
type challengeRequest struct {
	changes []health.ChallengeChange
	until   time.Time
	done    chan error // has room for the result

	began   time.Time
	entries []wire.Challenge
	served  map[string]map[health.Challenge]bool // the entries that each other director serves
}

func newChallengeExchanger(o Options, g *gossip, packets *packetSender, plan func() *view.Plan) *challengeExchanger {
	return &challengeExchanger{
		o: o, gossip: g, packets: packets, plan: plan, log: loglimit.New(o.Log, maxListLines), requests: make(chan *challengeRequest), current: make(chan struct{}),
		unsaved: make(chan []byte, 1), table: challenge.Table{}, heard: map[string]bool{}, sending: map[string]bool{}, done: make(chan string, maxSigners),
	}
}

// Challenge changes the challenges. It returns nil when all directors that are members serve the result, and an error if this takes longer than limit. Then the change
// still spreads. Only for directors with Options.OnChallenges.
func (m *Mesh) Challenge(changes []health.ChallengeChange, limit time.Duration) error {
	q := &challengeRequest{changes: changes, until: time.Now().Add(limit), done: make(chan error, 1)}
	select {
	case m.loop.challenges.requests <- q:
	case <-m.stopped:
		return errClosed
	}
	select {
	case err := <-q.done:
		return err
	case <-m.stopped:
		return errClosed
	}
}

// run shares challenges until ctx ends.
func (x *challengeExchanger) run(ctx context.Context) {
	defer x.senders.Wait()
	x.began = time.Now()
	tick := time.NewTimer(0)
	defer tick.Stop()
	due := x.began // of tick
	inbox := x.gossip.inbox.challenges
	for {
		select {
		case <-ctx.Done():
			return
		case q := <-x.requests:
			if x.begin(q, time.Now()); len(x.waiting) > 0 && time.Until(due) > resendPause { // never later: many requests would put it off for ever
				due = time.Now().Add(resendPause)
				tick.Reset(resendPause)
			}
		case name := <-x.done:
			delete(x.sending, name)
		case <-inbox.ready:
			if m, ok := inbox.next(); ok {
				x.handle(m.Raw, time.Now())
				poke(inbox.ready) // there may be more
			}
		case now := <-tick.C:
			pause := x.tick(now)
			due = time.Now().Add(pause)
			tick.Reset(pause)
		}
	}
}

// directors returns the other directors that are members now.
func (x *challengeExchanger) directors() []memberlist.Node {
	return slices.DeleteFunc(x.gossip.members.directors(), func(n memberlist.Node) bool { return n.Name == x.gossip.name })
}

func (x *challengeExchanger) begin(q *challengeRequest, now time.Time) {
	var err error
	if q.entries, err = x.table.Change(q.changes, x.o.Wall(), now); err != nil {
		q.done <- err
		return
	}
	x.publish(now)
	q.began, q.served = now, map[string]map[health.Challenge]bool{}
	if !x.answer(q, x.directors(), now, true) {
		x.waiting = append(x.waiting, q)
	}
}

// answer gives a request its result, if all directors serve its entries or its time is over. Otherwise it can send them again.
func (x *challengeExchanger) answer(q *challengeRequest, directors []memberlist.Node, now time.Time, send bool) (answered bool) {
	var lacking []string
	for _, n := range directors {
		if len(q.served[n.Name]) == len(q.entries) {
			continue
		}
		lacking = append(lacking, n.Name)
		if send && (!x.sendPackets(n, q.entries, true, now) || now.Sub(q.began) >= streamAfter) {
			x.sendWhole(n, true, now)
		}
	}
	switch {
	case lacking == nil:
		q.done <- nil
	case now.Add(resendPause).After(q.until):
		q.done <- fmt.Errorf("these directors did not confirm it in time: %s", strings.Join(lacking, ", "))
	default:
		return false
	}
	return true
}

// tick does what is due, and returns the time until the next call.
func (x *challengeExchanger) tick(now time.Time) time.Duration {
	if x.table.Expire(now) {
		x.publish(now)
	}
	if x.plan().Challenges == nil && len(x.waiting) == 0 {
		return time.Second
	}
	directors := x.directors()
	x.waiting = slices.DeleteFunc(x.waiting, func(q *challengeRequest) bool { return x.answer(q, directors, now, true) })
	isDue := len(x.table) > 0 && now.Sub(x.sentWhole) >= wholePause
	if isDue {
		x.sentWhole = now
	}
	for _, n := range directors {
		if starts := x.heard != nil && !x.heard[n.Name]; starts || isDue {
			x.sendWhole(n, starts, now)
		}
	}
	if len(x.waiting) > 0 || x.heard != nil && now.Sub(x.began) < wholePause {
		return resendPause
	}
	return time.Second
}

// sendPackets sends entries to a director. It returns false if they are too many for packets.
func (x *challengeExchanger) sendPackets(to memberlist.Node, entries []wire.Challenge, ask bool, now time.Time) bool {
	for range maxRepeated {
		n, size := 0, 0
		for n < len(entries) && size+entries[n].Size() <= challengeRoom {
			n, size = n+1, size+entries[n].Size()
		}
		m := wire.Challenges{From: x.o.Name, Ask: ask, Entries: entries[:n]}
		_ = x.packets.send(to, m.Encode(x.o.Identity, now)) // it is sent again
		if entries = entries[n:]; len(entries) == 0 {
			return true
		}
	}
	return false
}

// sendWhole sends the table to a director over a stream, unless one is open already.
func (x *challengeExchanger) sendWhole(to memberlist.Node, ask bool, now time.Time) {
	if x.sending[to.Name] || len(x.sending) >= maxSigners {
		return
	}
	x.sending[to.Name] = true
	m := wire.Challenges{From: x.o.Name, Whole: true, Ask: ask, Entries: x.table.All()}
	x.senders.Go(func() {
		_ = x.packets.stream(to, m.Encode(x.o.Identity, now)) // it is sent again
		x.done <- to.Name
	})
}

func (x *challengeExchanger) handle(message []byte, now time.Time) {
	m, body, signature, err := wire.DecodeChallenges(message, now)
	if err != nil || !x.plan().VerifyDirector(wire.ContextChallenges, body, signature) {
		x.log.Log(slog.LevelWarn, "challenges for certificates refused: not signed by a key that the configuration lists for directors. Compare mesh.directors on all directors", "sender", m.From)
		return
	}
	changed := false
	var have []wire.Challenge
	for _, e := range m.Entries {
		if !slices.ContainsFunc(x.plan().Challenges, func(zone string) bool { return zone == "." || strings.HasSuffix(e.Name, "."+zone) }) {
			continue // this director would not serve it, so it must not confirm it
		}
		changed = x.table.Merge(e, now) || changed
		if known, ok := x.table[e.Challenge]; ok {
			have = append(have, known)
		}
	}
	if changed {
		x.publish(now)
	}
	directors := x.directors()
	at := slices.IndexFunc(directors, func(n memberlist.Node) bool { return n.Name == m.From })
	switch {
	case at < 0:
		return
	case m.Ask && m.Whole:
		x.sendWhole(directors[at], false, now)
	case m.Ask:
		x.sendPackets(directors[at], have, false, now)
	}
	x.noteServed(&m)
	x.waiting = slices.DeleteFunc(x.waiting, func(q *challengeRequest) bool { return x.answer(q, directors, now, false) })
	if x.heard == nil || !m.Whole {
		return
	}
	if x.heard[m.From] = true; !slices.ContainsFunc(directors, func(n memberlist.Node) bool { return !x.heard[n.Name] }) {
		x.heard = nil
		close(x.current)
	}
}

// noteServed notes for which requests a director has sent the changes, or newer ones.
func (x *challengeExchanger) noteServed(m *wire.Challenges) {
	if len(x.waiting) == 0 {
		return
	}
	theirs := make(challenge.Table, len(m.Entries))
	for _, e := range m.Entries {
		theirs[e.Challenge] = e
	}
	for _, q := range x.waiting {
		if q.served[m.From] == nil {
			q.served[m.From] = map[health.Challenge]bool{}
		}
		for _, e := range q.entries {
			if their, ok := theirs[e.Challenge]; ok && !e.Replaces(their) {
				q.served[m.From][e.Challenge] = true
			}
		}
	}
}

// publish makes the director serve the table, and has it saved. The file has the time by the wall clock, and then the table as a message.
func (x *challengeExchanger) publish(now time.Time) {
	x.o.OnChallenges(x.table.Served())
	m := wire.Challenges{From: x.o.Name, Entries: x.table.All()}
	select {
	case <-x.unsaved:
	default:
	}
	x.unsaved <- append(binary.BigEndian.AppendUint64(nil, uint64(x.o.Wall().UnixMilli())), m.Encode(nil, now)...)
}

// save writes the table until stop is closed. So a director that restarts alone loses no challenge.
func (x *challengeExchanger) save(stop <-chan struct{}) {
	write := func(content []byte) {
		if err := renameio.WriteFile(filepath.Join(x.o.Dir, challengesFile), content, 0o600); err != nil {
			x.log.Log(slog.LevelError, "the challenges for certificates cannot be saved: check the free space and the permissions of the state folder", "error", err)
		}
	}
	for {
		select {
		case content := <-x.unsaved:
			write(content)
		case <-stop:
			select {
			case content := <-x.unsaved:
				write(content)
			default:
			}
			return
		}
	}
}

// restore reads the saved table. Call it before run.
func (x *challengeExchanger) restore(now time.Time) {
	content, err := file.Read(filepath.Join(x.o.Dir, challengesFile), maxSavedTable)
	d := wire.Decoder{Rest: content}
	away := min(max(x.o.Wall().Sub(time.UnixMilli(int64(d.Uint64()))), 0), challenge.Lifetime)
	m, _, _, bad := wire.DecodeChallenges(d.Rest, now.Add(-away))
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err = cmp.Or(err, bad); err != nil {
		x.o.Log.Error("the saved challenges for certificates cannot be read, so this director gets them from the others", "error", err)
		return
	}
	for _, e := range m.Entries {
		x.table.Merge(e, now)
	}
	x.o.OnChallenges(x.table.Served())
}
