package healthmesh

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh/wire"
)

// maxInbox is how many bytes wait for the event loop: the largest push/pull, and as much of others.
const maxInbox = 2 * maxTable

// An inbox has the messages that wait for the event loop. Each group of senders has its own queue, and the queues take turns. So a flood from one region,
// or from strangers, does not hold up messages of others. If too much waits, the group with the most bytes loses its oldest message. Nodes send all again.
type inbox struct {
	ready   chan struct{} // has a token when something waits
	dropped atomic.Uint64
	// These get the messages that other goroutines than the event loop handle. nil: such messages are dropped.
	lists, challenges *inbox

	mu     sync.Mutex
	queues map[string]*queue // guarded by mu: by group; none is empty
	turns  []string          // guarded by mu: the groups that have a queue, and the next one first
	bytes  int               // guarded by mu: in all queues
}

type queue struct {
	messages []message
	bytes    int
}

// A message is what a node sent to this node's mesh, in a packet or in a push/pull.
type message struct {
	wire.Message
	from sender
	size int    // in bytes
	err  error  // why it was not understood
	raw  []byte // of a push/pull that is not decoded yet. Decoded, it needs three times as much memory
	at   time.Time
}

const (
	messageOverhead = 512 // bytes that a small message needs in memory
	partsAtOnce     = 32  // parts of reports that the event loop takes at once. Their signatures take 2 ms
)

func newInbox() *inbox {
	empty := func() *inbox { return &inbox{ready: make(chan struct{}, 1), queues: make(map[string]*queue)} }
	i := empty()
	i.lists, i.challenges = empty(), empty()
	return i
}

// putPacket adds a message that came in a packet. It keeps b.
func (i *inbox) putPacket(b []byte, from sender) {
	m, to := message{Message: wire.Message{Raw: b}, from: from, size: len(b) + messageOverhead}, i
	switch m.Kind() {
	case wire.KindSummary, wire.KindLists:
		to = i.lists
	case wire.KindChallenges:
		to = i.challenges
	default:
		m.Message, m.err = wire.DecodePacket(b, time.Now())
	}
	if to != nil {
		to.put(m)
	}
}

// putExchange adds the part of a push/pull that is for this node's mesh. It keeps b.
func (i *inbox) putExchange(b []byte, from sender) {
	i.put(message{raw: b, at: time.Now(), from: from, size: len(b) + messageOverhead})
}

func (i *inbox) put(m message) {
	i.mu.Lock()
	defer i.mu.Unlock()
	q := i.queues[m.from.group]
	if q == nil {
		q = new(queue)
		i.queues[m.from.group] = q
		i.turns = append(i.turns, m.from.group)
	}
	q.messages = append(q.messages, m)
	q.add(i, m.size)
	for i.bytes > maxInbox {
		largest := q
		for _, o := range i.queues {
			if o.bytes > largest.bytes {
				largest = o
			}
		}
		i.dropped.Add(1)
		largest.add(i, -largest.messages[0].size)
		largest.messages[0] = message{} // frees its bytes
		largest.messages = largest.messages[1:]
	}
	poke(i.ready)
}

func (q *queue) add(i *inbox, bytes int) {
	q.bytes += bytes
	i.bytes += bytes
}

// drop forgets all messages of a group.
func (i *inbox) drop(group string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if q := i.queues[group]; q != nil {
		i.dropped.Add(uint64(len(q.messages)))
		q.add(i, -q.bytes)
		q.messages = nil // next removes the queue
	}
}

// next takes the oldest message of the group whose turn it is. A push/pull with many reports comes in pieces, so that others have their turn between them.
func (i *inbox) next() (m message, ok bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for len(i.turns) > 0 {
		group := i.turns[0]
		i.turns = i.turns[1:]
		q := i.queues[group]
		if len(q.messages) == 0 { // all were dropped
			delete(i.queues, group)
			continue
		}
		first := &q.messages[0]
		if first.raw != nil {
			first.Message, first.err = wire.SplitExchange(first.raw, first.at)
			first.raw = nil
		}
		if first.err == nil && first.DecodeParts(partsAtOnce) { // a few at a time: packets wait for mu
			m = message{Message: wire.Message{Parts: first.Parts, Bad: first.Bad}, from: first.from}
			first.Parts, first.Bad = nil, 0
		} else {
			m = *first
			q.add(i, -m.size)
			*first = message{} // frees its bytes
			q.messages = q.messages[1:]
		}
		if len(q.messages) == 0 {
			delete(i.queues, group)
		} else {
			i.turns = append(i.turns, group)
		}
		return m, true
	}
	return m, false
}
