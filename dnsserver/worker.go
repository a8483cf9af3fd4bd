package dnsserver

import (
	"net/netip"
	"time"

	"github.com/nearcast/nearcast/dnsserver/udp"
)

// A worker answers the queries of one queue over UDP.
type worker struct {
	s     *Server
	queue udp.Queue
	flood flood
	meter Meter
	batch BatchContext
	next  int // the packet of the batch that is being answered
}

func (s *Server) newWorkers() (all []*udp.Worker) {
	for i, q := range s.queues {
		w := &worker{s: s, queue: q, meter: s.counters.meter()}
		all = append(all, &udp.Worker{Queue: q, Answer: w.answer, Beat: func() { s.pulse.beat(i, len(s.queues)) }, BeatEvery: s.o.Watchdog / beats})
	}
	return all
}

// answer answers a batch, with one snapshot for all of its queries.
func (w *worker) answer(packets []udp.Packet, now time.Time) {
	w.batch = w.s.newBatch(now)
	least := w.flood.least(w.queue, len(packets), now)
	for w.next = 0; w.next < len(packets); w.next++ {
		w.answerRest(packets, least)
	}
	w.meter.flush()
	w.batch = BatchContext{} // a worker without queries must not keep old zones in memory
	if lost := w.queue.Send(); lost > 0 {
		w.s.dropMany(sendError, lost)
	}
}

// answerRest answers the packets from w.next on. After a panic, only one reply is lost, and w.next is its position.
func (w *worker) answerRest(packets []udp.Packet, least standing) {
	s, b, learn, shed := w.s, &w.batch, !w.flood.lasts(), 0
	defer func() {
		if p := recover(); p != nil {
			s.logPanic(p, packets[w.next].Query)
		}
		if shed > 0 {
			s.shed(shed, b.Now)
		}
	}()
	for ; w.next < len(packets); w.next++ {
		p := &packets[w.next]
		query, source, why := unwrap(p, b.Settings)
		if why != noCause {
			s.drop(why)
			continue
		}
		if least > unknown && !s.known.admits(query, source, least, b) {
			shed++
			continue
		}
		reply := Answer(p.Reply, query, source, UDP, b, &w.meter)
		if u := b.accepted; u != nil {
			b.accepted = nil
			w.finishLater(u)
		}
		if p.Reply = reply; learn && reply != nil {
			s.known.notice(source, seen, b.Now)
			learn = false // one query of each batch is enough
		}
	}
}

// finishLater finishes an update. Only sockets get updates, because only they can send a reply after the batch.
func (w *worker) finishLater(u *update) {
	send := w.queue.(*udp.Socket).Later(w.next)
	w.s.finishLater(u, func(reply []byte) {
		if send(reply) != nil {
			w.s.drop(sendError)
		}
	})
}

// unwrap returns the query in a packet and its source, or why it gets no reply. If a balancer sent the packet, the source is the client that the balancer names.
func unwrap(p *udp.Packet, settings *Settings) (query []byte, source netip.Addr, why cause) {
	query, from := p.Query, p.From
	switch {
	case p.Flaw == udp.TooLong:
		why = tooLong
	case p.Flaw == udp.Damaged:
		why = damaged
	case from.Port() != 0 && settings.isProxy(from.Addr()):
		client, n, err := proxySource(query)
		if query = query[n:]; err != nil {
			why = badProxy
		} else if client.IsValid() {
			from = client
		}
	}
	switch {
	case why != noCause:
	case from.Port() == 0:
		why = portZero
	case !isQuery(query):
		why = noReply
	}
	return query, from.Addr(), why
}
