package dnsserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/nearcast/nearcast/dnsserver/udp"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/loglimit"
	"github.com/nearcast/nearcast/internal/parallel"
	"github.com/nearcast/nearcast/internal/udpbuffer"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// The limits of a server.
const (
	maxWorkers  = 64              // UDP sockets of one address: more than one for each core gains nothing, and few machines have more cores
	maxQuery    = udp.MaxQuery    // octets, also over TCP
	portTries   = 16              // tries to find a port that is free for both TCP and UDP, if any port will do
	maxPanics   = 1               // log lines a minute about queries that failed with a panic: an attacker may send many
	maxWarnings = 10              // log lines a minute about zones, primaries and secondaries that fail: one cause can affect many zones
	closeTime   = 2 * time.Second // for open TCP connections at shutdown
	beats       = 3               // times in Options.Watchdog that a worker says that it works: one may be late on a busy machine
	writeBuffer = 8 << 20         // octets that the kernel may store for replies. It keeps a reply for 3 s if nobody has the address of a client in its own network
	readBuffer  = 4 << 20         // octets that the kernel may store for a UDP socket: about 10 ms at full rate; the kernel may allow less
)

// Options are the addresses and data sources of a server.
type Options struct {
	Listen    []string               // "address:port" for UDP and TCP; no address: all; port 0: any free port, the same for both
	ListenTLS []string               // the same for DNS over TLS (RFC 7858); the settings must have a certificate
	Snapshot  func() *steer.Snapshot // the newest snapshot, whose rankings have *Settings; never nil
	View      func() *view.View      // the newest view, for explanations; never nil
	// Install saves the text, in the format of a zone file, as the zone's copy and serves it, if it is valid. It may be
	// nil if no zone has primaries.
	Install func(ctx context.Context, zone, text string) error
	// Expire takes a zone out of service because its copy has expired. It may be nil if no zone has primaries.
	Expire func(ctx context.Context, zone string) error
	// Challenges are the records for certificate authorities that the server answers with; nil: none.
	Challenges *Challenges
	// Challenge changes them at all directors. It returns when all serve the result, or after the limit. It may be nil if no zone takes challenges.
	Challenge func(changes []health.ChallengeChange, limit time.Duration) error
	// Sockets of an earlier process. Listen uses those that have an address in Listen or ListenTLS, and closes the others.
	Inherited []*os.File
	// Alive is called at least once in Watchdog while all UDP workers work. It may be nil if Watchdog is 0.
	Alive    func()
	Watchdog time.Duration
	Log      *slog.Logger
}

// A Server has the bound sockets and the workers that answer on them.
type Server struct {
	o        Options
	tls      *tls.Config // takes the certificate from the settings
	sockets  []*udp.Socket
	queues   []udp.Queue // the sockets, and what AddQueue got. Each has a worker
	tcp      []*tcpListener
	addrs    []string
	udpAddrs []netip.AddrPort
	earlier  inherited // sockets that no address has taken yet; only for Listen
	pulse    pulse
	limiter  *limiter
	notified func(zone string, from netip.Addr) // the method of zoneRefresher; made once
	counters counters
	dropped  [causes]atomic.Uint64
	panics   *loglimit.Limiter

	journals      atomic.Pointer[journals] // of the snapshot's set; only Reloaded changes it
	notifier      *notifier
	refresher     *zoneRefresher
	transfers     *keyedSemaphore     // outgoing transfers in progress
	computing     chan struct{}       // has a place for each TLS handshake that is using a core
	updates       *semaphore.Weighted // that wait for other servers
	updating      sync.WaitGroup      // only the updates over UDP
	updateLog     *loglimit.Limiter
	refusedUpdate func(*update) // made once

	known         *knownSources
	warnedOfFlood atomic.Int64 // when, in Unix seconds
}

// A cause is why a packet or a connection was dropped.
type cause int

const (
	noCause     cause = iota
	noReply           // the packet is no query
	portZero          // a reply to port 0 is not possible
	tooLong           // a query of more than maxQuery octets
	panicked          // a bug in this program
	sendError         // the kernel refused the reply
	tcpLimit          // too many connections: see internal/connlimit
	badProxy          // a balancer did not name the client
	noHandshake       // the TLS handshake failed
	damaged           // see udp.Damaged
	overload          // see flood
	causes
)

func (c cause) String() string {
	return [...]string{"", "no_reply", "port_zero", "too_long", "panic", "send_error", "tcp_limit", "bad_proxy_header", "no_tls_handshake", "damaged", "overload"}[c]
}

// Listen binds all addresses. If one fails, it binds none.
func Listen(o Options) (*Server, error) {
	s := &Server{o: o, panics: loglimit.New(o.Log, maxPanics), limiter: newLimiter(), transfers: newKeyedSemaphore(maxTransfers, maxTransfersOf)}
	s.known = &knownSources{seed: maphash.MakeSeed()}
	s.notifier, s.refresher = newNotifier(s), newZoneRefresher(s)
	s.notified = s.refresher.notified
	s.updates, s.updateLog = semaphore.NewWeighted(maxUpdates), loglimit.New(o.Log, maxUpdateLines)
	s.refusedUpdate = func(u *update) { s.logUpdate(u, u.reply.Rcode, "") }
	s.journals.Store(&journals{})
	s.computing = make(chan struct{}, maxHandshakes())
	s.tls = &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"dot"}, // RFC 7858, section 3.1; RFC 9325
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return s.settings().certificate() },
	}
	var err error
	if s.earlier, err = inherit(o.Inherited, slices.Concat(o.Listen, o.ListenTLS)); err != nil {
		return nil, fmt.Errorf("sockets of the process before this one: %w", errors.Join(err, s.earlier.close()))
	}
	for _, l := range o.Listen {
		if err := s.listenAll(l, s.listen); err != nil {
			return nil, errors.Join(fmt.Errorf("DNS address %s cannot be used: %w", l, err), s.earlier.close(), s.Close())
		}
	}
	for _, l := range o.ListenTLS {
		if err := s.listenAll(l, s.listenTLS); err != nil {
			return nil, errors.Join(fmt.Errorf("DNS over TLS address %s cannot be used: %w", l, err), s.earlier.close(), s.Close())
		}
	}
	if err := s.earlier.close(); err != nil {
		return nil, errors.Join(fmt.Errorf("sockets of the process before this one: %w", err), s.Close())
	}
	s.pulse = pulse{tell: o.Alive, alive: map[int]bool{}}
	s.Expect(o.Snapshot().Set)
	return s, nil
}

// AddQueue makes the server also answer the queries of a queue. It must not bring updates. Call it before Serve, and close the queue after it.
func (s *Server) AddQueue(q udp.Queue) { s.queues = append(s.queues, q) }

// Expect prepares for a new set. Call it before a snapshot has the set. Otherwise a worker must do this work, and queries wait.
func (s *Server) Expect(set *zones.Set) { s.counters.tableOf(set) }

// Reloaded tells secondaries about new versions of zones, and asks new primaries. Call it after a reload, when the new
// snapshot is in use. Calls must not overlap. before and after are the zones before and after the reload.
func (s *Server) Reloaded(before, after *zones.Set) {
	settings := s.settings()
	next, unseen := s.journals.Load().update(before, after)
	s.journals.Store(&next)
	for _, zone := range unseen {
		if settings.transfers[zone].isUsed() {
			s.o.Log.Warn("the zone changed and its serial is not newer: secondaries will not see it", "zone", zone)
		}
	}
	s.notifier.check()
	s.refresher.check()
}

// settings returns the settings of the snapshot in use.
func (s *Server) settings() *Settings { return settingsOf(s.o.Snapshot()) }

// newBatch returns the data for answering a batch of queries.
func (s *Server) newBatch(now time.Time) BatchContext {
	snapshot := s.o.Snapshot()
	return BatchContext{
		Snapshot: snapshot, Settings: settingsOf(snapshot), View: s.o.View, Now: now, tick: snapshot.Tick(now),
		Limiter: s.limiter, Journals: *s.journals.Load(), Notified: s.notified, challenges: s.o.Challenges.current(), refusedUpdate: s.refusedUpdate,
	}
}

// Explain answers a question with the current snapshot and adds the reasons: see the function Explain.
func (s *Server) Explain(name string, qtype uint16, client netip.Prefix) (*Explanation, error) {
	batch := s.newBatch(time.Now())
	return Explain(&batch, name, qtype, client)
}

// listenAll binds all addresses for an "address:port" text.
func (s *Server) listenAll(text string, bind func(netip.AddrPort) error) error {
	addrs, err := addresses(text)
	for _, a := range addrs {
		if err == nil {
			err = bind(a)
		}
		if errors.Is(err, syscall.EAFNOSUPPORT) && len(addrs) > 1 {
			err = nil // a machine without IPv4 or IPv6 serves the other one
		}
	}
	return err
}

// listenTLS binds one address for DNS over TLS.
func (s *Server) listenTLS(a netip.AddrPort) error {
	ln, err := s.earlier.listenTCP(a)
	if err != nil {
		return explainBind(err, "tcp", a)
	}
	s.tcp = append(s.tcp, newTCPListener(s, ln, TLS))
	s.addrs = append(s.addrs, ln.Addr().String())
	return nil
}

// addresses returns the addresses for an "address:port" text. Without an address, these are all addresses of both
// families.
func addresses(listen string) ([]netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return nil, err
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("%q is not a port", port)
	}
	if host == "" {
		return []netip.AddrPort{netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(n)), netip.AddrPortFrom(netip.IPv6Unspecified(), uint16(n))}, nil
	}
	a, err := netip.ParseAddr(host)
	return []netip.AddrPort{netip.AddrPortFrom(a.Unmap(), uint16(n))}, err
}

// listen binds one address for UDP and TCP. The TCP socket also shows if another server uses the address. UDP sockets
// of several servers could share it, and each would get some of the queries.
func (s *Server) listen(a netip.AddrPort) error {
	var err error
	for range portTries {
		var ln *net.TCPListener
		if ln, err = s.earlier.listenTCP(a); err != nil {
			return explainBind(err, "tcp", a)
		}
		bound := netip.AddrPortFrom(a.Addr(), uint16(ln.Addr().(*net.TCPAddr).Port))
		if err = s.listenUDP(bound); err == nil {
			s.tcp = append(s.tcp, newTCPListener(s, ln, TCP))
			s.addrs, s.udpAddrs = append(s.addrs, bound.String()), append(s.udpAddrs, bound)
			return nil
		}
		err = errors.Join(err, ln.Close())
		if a.Port() != 0 {
			return explainBind(err, "udp", a)
		}
	}
	return err
}

func network(transport string, a netip.AddrPort) string {
	if a.Addr().Is4() {
		return transport + "4"
	}
	return transport + "6"
}

// listenUDP binds the workers' sockets. The kernel spreads queries over them by the client's address and port. All inherited sockets stay
// in use, even if there are more than cores now: to close one would lose the queries in it.
func (s *Server) listenUDP(a netip.AddrPort) error {
	conns := s.earlier.takeUDP(a, min(maxWorkers, udp.SocketsPerAddress))
	kept := len(conns)
	for _, c := range conns {
		raw, err := c.SyscallConn()
		if err == nil {
			err = udp.SetOptions(raw, a.Addr()) // another version made the socket
		}
		if err != nil {
			return errors.Join(err, closeAll(conns))
		}
	}
	for len(conns) < min(parallel.Cores(), maxWorkers, udp.SocketsPerAddress) {
		var lc net.ListenConfig
		lc.Control = func(_, _ string, c syscall.RawConn) error { return udp.SetOptions(c, a.Addr()) }
		conn, err := lc.ListenPacket(context.Background(), network("udp", a), a.String())
		if errors.Is(err, syscall.EADDRINUSE) && kept > 0 {
			s.o.Log.Warn("sockets of the process before this one belong to another user, so this process cannot add more. Stop and start the service to use all cores",
				"address", a, "sockets", kept)
			break
		}
		if err != nil {
			return errors.Join(err, closeAll(conns))
		}
		conns = append(conns, conn.(*net.UDPConn))
	}
	for i, c := range conns {
		udpbuffer.Grow(c, readBuffer, writeBuffer)
		socket, err := udp.NewSocket(c)
		if err != nil {
			return errors.Join(err, closeAll(conns[i+1:]))
		}
		s.sockets, s.queues = append(s.sockets, socket), append(s.queues, socket)
	}
	return nil
}

func closeAll(conns []*net.UDPConn) (err error) {
	for _, c := range conns {
		err = errors.Join(err, c.Close())
	}
	return err
}

// UDPAddrs returns the addresses of the UDP sockets.
func (s *Server) UDPAddrs() []netip.AddrPort { return s.udpAddrs }

// Addrs returns the addresses in use.
func (s *Server) Addrs() []string { return s.addrs }

// Serve answers queries until ctx ends. Then it ends the TCP connections. At last, it answers the queries over UDP that have already arrived, and
// closes the sockets.
func (s *Server) Serve(ctx context.Context) error {
	stopWorkers, err := udp.Start(s.newWorkers())
	if err != nil {
		return errors.Join(err, s.Close())
	}
	var running sync.WaitGroup
	s.notifier.check()
	running.Go(func() { s.notifier.run(ctx) })
	s.refresher.check()
	running.Go(func() { s.refresher.run(ctx) })
	for _, l := range s.tcp {
		running.Go(func() { l.run(ctx) })
	}
	running.Wait()
	err = stopWorkers()
	s.updating.Wait()
	return errors.Join(err, s.Close())
}

// Close closes the sockets of a server on which Serve was not called.
func (s *Server) Close() error {
	var errs []error
	for _, socket := range s.sockets {
		errs = append(errs, socket.File.Close())
	}
	for _, l := range s.tcp {
		if err := l.ln.Close(); !errors.Is(err, net.ErrClosed) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func (s *Server) drop(c cause) { s.dropMany(c, 1) }

func (s *Server) dropMany(c cause, n int) { s.dropped[c].Add(uint64(n)) }

// pauseFor waits for a moment, so that a system in trouble can recover.
func pauseFor(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// answer calls Answer for a single query. After a panic, only this reply is lost, and the process continues.
func (s *Server) answer(out, q []byte, source netip.Addr, t Transport, batch *BatchContext) (reply []byte) {
	defer s.survive(q, func() { reply = nil })
	if !isQuery(q) {
		s.drop(noReply)
		return nil
	}
	meter := s.counters.meter()
	defer meter.flush()
	return Answer(out, q, source, t, batch, &meter)
}

// survive recovers from a panic that the packet q caused, and calls undo. It must itself be deferred.
func (s *Server) survive(q []byte, undo func()) {
	if p := recover(); p != nil {
		undo()
		s.logPanic(p, q)
	}
}

func (s *Server) logPanic(p any, q []byte) {
	s.drop(panicked)
	s.panics.Log(slog.LevelError, "a query could not be answered: a defect of nearcast", "panic", p, "query", fmt.Sprintf("%x", q), "stack", string(debug.Stack()))
}
