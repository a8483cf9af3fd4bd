package healthmesh

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/wire"
)

// However much one group sends, the messages of others have their turn, and are not dropped.
func TestInboxTakesTurns(t *testing.T) {
	i := newInbox()
	large := make([]byte, 1<<20)
	for range 2 * maxInbox / len(large) {
		i.putPacket(large, sender{group: "a"})
	}
	for range 3 {
		i.putPacket(nil, sender{group: "b"})
	}
	i.putPacket(nil, sender{})
	if i.bytes > maxInbox || i.dropped.Load() == 0 {
		t.Errorf("%d bytes wait, at most %d may; %d messages were dropped", i.bytes, maxInbox, i.dropped.Load())
	}
	order := ""
	for range 8 {
		m, _ := i.next()
		order += fmt.Sprintf("%q ", m.from.group)
	}
	if want := `"a" "b" "" "a" "b" "a" "b" "a" `; order != want {
		t.Errorf("taken: %s\nwant:  %s", order, want)
	}
	for {
		if _, ok := i.next(); !ok {
			break
		}
	}
	if i.bytes != 0 || len(i.queues) != 0 || len(i.turns) != 0 {
		t.Errorf("an empty inbox has %d bytes, %d queues and %d turns", i.bytes, len(i.queues), len(i.turns))
	}
}

// A push/pull with many reports comes in pieces, also if they cannot be read. The last one has all the rest.
func TestInboxDividesLargeExchanges(t *testing.T) {
	now := time.Now()
	r := wire.Report{Agent: "x", Region: "a", Parts: 1}
	for name, raw := range map[string][]byte{"reports": r.Encode(nil), "garbage": nil} {
		i := newInbox()
		all := slices.Repeat([]*wire.Part{{Raw: raw, At: now}}, 2*partsAtOnce+1)
		i.putExchange(wire.WithSender("192.0.2.1:1", nil, wire.EncodeState("x", all, wire.SignNumbers(nil, nil), nil, now)), sender{group: "a"})
		i.put(message{size: 1, from: sender{group: "b"}})
		got := ""
		for {
			m, ok := i.next()
			if !ok {
				break
			}
			got += fmt.Sprintf("%s%d%s ", m.from.group, len(m.Parts)+m.Bad, m.From.Name)
		}
		if want := fmt.Sprintf("a%d b0 a%d a1x ", partsAtOnce, partsAtOnce); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

// A message that waits must not keep more memory than the inbox counts. A thief of the gossip key sends streams of 16 MB, with one byte for the mesh.
func TestWaitingMessagesKeepNoOtherBytes(t *testing.T) {
	f := &filter{to: &gossip{inbox: newInbox()}}
	const messages = 8
	before := heapInUse()
	for range messages {
		head := gossipOf(t, messageUser, syncHead{UserMsgLen: 1})
		if _, _, err := f.handleStream(append(head, make([]byte, maxTable-maxFraming)...), sender{}); err != nil {
			t.Fatal(err)
		}
	}
	if grown := heapInUse() - before; grown > maxTable/1e6 {
		t.Errorf("%d messages with %d bytes in the inbox keep %.0f MB", messages, f.to.inbox.bytes, grown)
	}
}

// A queue with spare places must not keep the messages that it drops. Otherwise a thief of the gossip key could fill the memory.
func TestDroppedMessagesAreFreed(t *testing.T) {
	i, large := newInbox(), make([]byte, maxTable)
	i.putExchange(large, sender{})
	q := i.queues[""]
	q.messages = slices.Grow(q.messages, 10)
	array := q.messages[:1]
	for range 3 {
		i.putExchange(large, sender{})
	}
	if array[0].raw != nil || i.dropped.Load() == 0 {
		t.Errorf("%d messages were dropped, and the first one still has %d bytes", i.dropped.Load(), len(array[0].raw))
	}
}
