//go:build !linux || !(amd64 || arm64)

package dnsserver

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// socketsPerAddress is 1, because without SO_REUSEPORT one socket gets all queries.
const socketsPerAddress = 1

func socketOptions(syscall.RawConn, netip.Addr) error { return nil }

// A udpWorker answers on one socket, message by message. If the socket listens on all addresses, the system chooses the
// source address of replies. If that matters, configure the addresses.
type udpWorker struct {
	s     *Server
	conn  *net.UDPConn
	meter Meter
}

func newUDPWorker(s *Server, conn *net.UDPConn, _ netip.Addr) *udpWorker {
	return &udpWorker{s: s, conn: conn}
}

// run answers until ctx ends.
func (w *udpWorker) run(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() { w.conn.SetReadDeadline(time.Now()) })
	defer stop()
	w.s.pulse.wake(w.conn)
	in, out := make([]byte, maxQuery+1), make([]byte, 0, maxUDP)
	for ctx.Err() == nil {
		n, from, err := w.conn.ReadFromUDPAddrPort(in)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			w.s.pulse.beat(w.conn)
			continue
		case err != nil:
			continue // the error of an earlier reply, or the end
		case from.Port() == 0:
			w.s.drop(portZero)
			continue
		case n > maxQuery:
			w.s.drop(tooLong)
			continue
		}
		batch := w.s.newBatch()
		query, source, ok := w.s.unwrap(in[:n], from.Addr().Unmap().WithZone(""), batch.Settings)
		if !ok {
			continue
		}
		reply := w.s.answer(out[:0], query, source, UDP, &batch, &w.meter)
		send := func(reply []byte) {
			if _, err := w.conn.WriteToUDPAddrPort(reply, from); err != nil {
				w.s.drop(sendError)
			}
		}
		if batch.accepted != nil {
			w.s.finishLater(batch.accepted, send)
		} else if reply != nil {
			send(reply)
		}
	}
}
