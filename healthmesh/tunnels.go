package healthmesh

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/big"
	mathrand "math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/connlimit"
	"github.com/nearcast/nearcast/internal/loglimit"
)

// NoGossip is the value of Config.Listen for an agent that only connects outwards.
const NoGossip = "none"

// The bounds of connecting.
const (
	maxHandshakes    = 256 // at a director at once. Anybody can begin one
	maxOneHandshakes = 32  // of one address: the agents of a site can share it
	maxTunnelLines   = 10  // about refused connections, in a minute
	// dialTime is enough for one lost packet on a long path. A new try is faster than TCP's own, which waits longer each time.
	dialTime    = 2 * time.Second
	redialPause = 500 * time.Millisecond // on average. A director that restarts has all reports again after a fraction of a lease
)

// tunnels are all tunnels of a node: of a director to agents, or of an agent to directors.
type tunnels struct {
	o       Options
	gossip  *gossip
	plan    func() *view.Plan
	refused *loglimit.Limiter

	reportsSize atomic.Int64 // of an agent: bytes of the last frameReports
	stopping    atomic.Bool  // this node has said goodbye

	mu     sync.Mutex
	byName map[string]*tunnel // guarded by mu
	left   map[string]bool    // guarded by mu: agents that said goodbye, until the event loop has seen it
}

func newTunnels(o Options, g *gossip, plan func() *view.Plan) *tunnels {
	return &tunnels{o: o, gossip: g, plan: plan, refused: loglimit.New(o.Log, maxTunnelLines), byName: map[string]*tunnel{}, left: map[string]bool{}}
}

// all returns the open tunnels, sorted by name. s can be nil.
func (s *tunnels) all() []*tunnel {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.byName), func(a, b *tunnel) int { return strings.Compare(a.name, b.name) })
}

var errReplaced = errors.New("a node with the same name has connected. Give each node its own name (--name), and list each director once in mesh.connect")

// serve runs a tunnel until it ends. It replaces an older one with the same name and key, whose path is probably dead.
func (s *tunnels) serve(t *tunnel) error {
	s.mu.Lock()
	same := 0
	for _, o := range s.byName {
		if o.key == t.key && o.name != t.name {
			same++
		}
	}
	switch old := s.byName[t.name]; {
	case same >= maxKeyMembers:
		t.cancel(errSharedKey)
	case old == nil && len(s.byName) >= maxMembers:
		t.cancel(errFull)
	case old != nil && old.key != t.key:
		t.cancel(errReplaced)
	case old != nil:
		old.cancel(errReplaced)
		fallthrough
	default:
		s.byName[t.name] = t
	}
	s.mu.Unlock()
	poke(s.gossip.members.changed)
	err := t.run()
	s.mu.Lock()
	if s.byName[t.name] == t {
		delete(s.byName, t.name)
		if errors.Is(err, errGoodbye) && s.o.Role == roleDirector && len(s.left) < maxMembers {
			s.left[t.name] = true
		}
	}
	s.mu.Unlock()
	poke(s.gossip.members.changed)
	return err
}

// members returns the nodes at the other ends by name, and those that have said goodbye since the last call.
func (s *tunnels) members() (here map[string]view.Member, left map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	here, left, s.left = make(map[string]view.Member, len(s.byName)), s.left, map[string]bool{}
	for name, t := range s.byName {
		here[name] = *t.member.Load()
	}
	return here, left
}

// sayGoodbye tells all other ends that this node stops. It waits at most leaveTime.
func (s *tunnels) sayGoodbye(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveTime)
	defer cancel()
	s.stopping.Store(true)
	var sending sync.WaitGroup
	for _, t := range s.all() {
		sending.Go(func() { // it ends with the tunnel
			if t.sendAndWait([]byte{frameGoodbye}) == nil {
				<-t.open.Done() // the other side closes first. Otherwise a reset could overtake the last messages
			}
		})
	}
	wait(ctx, &sending)
}

// reportsPause returns how long an agent waits after it got reports of some size.
func (s *tunnels) reportsPause(bytes int) time.Duration {
	return max(s.o.Config.Beat, time.Duration(bytes)*time.Second/reportsRate)
}

// regionOfKey returns the region for which the configuration lists the key of the other side, "" for a director. Directors accept only agents, and agents only directors.
func (s *tunnels) regionOfKey(key wire.PublicKey) (region string, listed bool) {
	plan := s.plan()
	if s.o.Role == roleAgent {
		return "", slices.Contains(plan.Directors, key)
	}
	for _, r := range plan.Regions {
		if slices.Contains(r.Keys, key) {
			return r.Name, true
		}
	}
	return "", false
}

// An unlistedKey is the error for a node whose key the configuration does not list.
type unlistedKey wire.PublicKey

func (k unlistedKey) Error() string {
	return fmt.Sprintf("the configuration of this node does not list its public key %v", wire.PublicKey(k))
}

// keyOf returns the key of the other side, zero if it has another kind of key.
func keyOf(state tls.ConnectionState) (key wire.PublicKey) {
	if len(state.PeerCertificates) > 0 {
		public, _ := state.PeerCertificates[0].PublicKey.(ed25519.PublicKey)
		copy(key[:], public)
	}
	return key
}

// tlsConfig returns the settings for both sides. A certificate only carries the key of mesh.identity. So it needs no authority, and it never expires.
func (s *tunnels) tlsConfig() (*tls.Config, error) {
	if s.o.Identity == nil {
		return nil, errors.New("a TLS stream between an agent and a director needs mesh.identity")
	}
	signer, template := s.o.Identity.Signer(), &x509.Certificate{SerialNumber: big.NewInt(1)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, signer.Public(), signer)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: signer}},
		MinVersion:   tls.VersionTLS13, NextProtos: []string{"nearcast/1 " + s.o.Config.Label}, SessionTicketsDisabled: true,
		ClientAuth: tls.RequireAnyClientCert, InsecureSkipVerify: true, // VerifyConnection does it
		VerifyConnection: func(state tls.ConnectionState) error {
			if _, listed := s.regionOfKey(keyOf(state)); !listed {
				return unlistedKey(keyOf(state))
			}
			return nil
		},
	}, nil
}

// open makes the handshake, and exchanges the first hellos. If it fails, it closes the connection.
func (s *tunnels) open(ctx context.Context, conn *tls.Conn) (*tunnel, error) {
	opening, cancel := context.WithTimeout(ctx, streamTime)
	defer cancel()
	defer context.AfterFunc(opening, func() { _ = conn.NetConn().Close() })()
	var t *tunnel
	err := conn.Handshake()
	if err == nil {
		t, err = newTunnel(ctx, s, conn)
	}
	if err != nil {
		_ = conn.NetConn().Close()
		return nil, cmp.Or(opening.Err(), err)
	}
	return t, nil
}

// A proxiedConn skips a header of the PROXY protocol, version 2, if the connection begins with one. Some load balancers can send it only on all their ports.
// Nothing in the header is believed.
type proxiedConn struct {
	net.Conn
	rest io.Reader // nil before the first Read
}

func (c *proxiedConn) Read(b []byte) (int, error) {
	if c.rest == nil {
		head := make([]byte, 16) // the signature, two bytes for the kind, and the length of the rest. The first message of TLS is longer
		if _, err := io.ReadFull(c.Conn, head); err != nil {
			return 0, err
		}
		c.rest = io.MultiReader(bytes.NewReader(head), c.Conn)
		if bytes.HasPrefix(head, []byte("\r\n\r\n\x00\r\nQUIT\n")) {
			c.rest = c.Conn
			if _, err := io.CopyN(io.Discard, c.Conn, int64(binary.BigEndian.Uint16(head[14:]))); err != nil {
				return 0, err
			}
		}
	}
	return c.rest.Read(b)
}

// accept serves the agents that connect to a director, until ctx ends.
func (s *tunnels) accept(ctx context.Context, ln net.Listener, config *tls.Config) {
	defer context.AfterFunc(ctx, func() { _ = ln.Close() })()
	var serving sync.WaitGroup
	defer serving.Wait()
	var mu sync.Mutex // guards handshakes
	handshakes := connlimit.New[net.Conn](maxHandshakes, maxOneHandshakes)
	for ctx.Err() == nil {
		conn, err := ln.Accept()
		if err != nil {
			pause(ctx, acceptPause)
			continue
		}
		mu.Lock()
		place, lost := handshakes.Add(conn, clientOf(conn))
		mu.Unlock()
		if lost != nil {
			_ = lost.Conn.Close()
		}
		if place == nil {
			_ = conn.Close()
			continue
		}
		serving.Go(func() {
			t, err := s.open(ctx, tls.Server(&proxiedConn{Conn: conn}, config))
			mu.Lock()
			handshakes.Remove(place)
			mu.Unlock()
			if err == nil {
				err = s.serve(t)
			}
			s.logRefusal(conn.RemoteAddr(), err)
		})
	}
	_ = ln.Close() // so the port is free when accept returns
}

// logRefusal logs why a director has refused an agent. Errors of the network are not logged: load balancers and scanners cause them all the time.
func (s *tunnels) logRefusal(from net.Addr, err error) {
	_, isNetwork := errors.AsType[net.Error](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	if _, unlisted := errors.AsType[unlistedKey](err); unlisted {
		s.refused.Log(slog.LevelWarn, "an agent is refused: if it is yours, add its key to agent_keys of its region", "from", from, "error", err)
	} else if !isNetwork && !notTLS && !slices.ContainsFunc([]error{io.EOF, io.ErrUnexpectedEOF, errGoodbye, errTunnelClosed, errReplaced, context.Canceled}, func(e error) bool { return errors.Is(err, e) }) {
		s.refused.Log(slog.LevelWarn, "an agent is refused", "from", from, "error", fmt.Sprintf("%.200v", err))
	}
}

// connect keeps a tunnel from an agent to a director open, until ctx ends.
func (s *tunnels) connect(ctx context.Context, addr string, config *tls.Config) {
	log, logged := loglimit.New(s.o.Log, maxTunnelLines), ""
	for ctx.Err() == nil {
		conn, err := (&net.Dialer{Timeout: dialTime}).DialContext(ctx, "tcp", addr)
		var t *tunnel
		if err == nil {
			t, err = s.open(ctx, tls.Client(conn, config))
		}
		if err == nil {
			log.Log(slog.LevelInfo, "connected to a director", "director", t.name, "address", addr)
			logged, err = "", s.serve(t)
		}
		switch problem := connectProblem(err); {
		case ctx.Err() != nil:
		case errors.Is(err, errGoodbye):
			log.Log(slog.LevelInfo, "a director stops. This agent connects again when it is back", "address", addr)
			logged = connectProblem(nil)
		case problem != logged:
			log.Log(slog.LevelWarn, problem+". This agent keeps trying", "address", addr, "error", fmt.Sprintf("%.200v", err))
			logged = problem
		}
		pause(ctx, redialPause/2+mathrand.N(redialPause))
	}
}

// connectProblem says what is probably wrong if an agent has no tunnel to a director, and what to do.
func connectProblem(err error) string {
	_, unlisted := errors.AsType[unlistedKey](err)
	switch text := fmt.Sprint(err); { // package tls does not export the alerts of the other side
	case unlisted:
		return "this agent refuses a server of mesh.connect: check the address. If it is a director, add its key to mesh.directors"
	case strings.HasSuffix(text, "bad certificate"):
		return "a director refuses this agent: in the configuration of the director, add the key of this agent to agent_keys"
	case strings.HasSuffix(text, "no application protocol"):
		return "a server of mesh.connect refuses this agent: check the address, and compare mesh.label"
	case errors.Is(err, errReplaced):
		return "two addresses in mesh.connect lead to the same director: give each director its own address"
	}
	return "no connection to a director: check that it runs, that it has listen.agents, and that no firewall blocks the port. If all this is right, read its log"
}

// maxTunnelsGone is how many agents with a tunnel stay in the view after they are gone. The pods of a cluster get a new name with each start.
const maxTunnelsGone = maxPeers

// tunnelMembers is the event loop's state of the tunnels.
type tunnelMembers struct {
	here  map[string]view.Member // by name in the mesh
	gone  []view.Gone            // the last one first
	asked time.Time              // of an agent: when it last asked for reports
	turn  int                    // of the director that it asks next
}

// updateTunnelMembers notes and logs which agents have connected to a director, and which ones are gone.
func (c *eventLoop) updateTunnelMembers(now time.Time) {
	if c.o.Role != roleDirector {
		return
	}
	m := &c.membership.tunnels
	here, left := c.tunnels.members()
	for name, was := range m.here {
		if _, is := here[name]; !is {
			m.gone = slices.Insert(m.gone, 0, view.Gone{Member: was, Left: left[name], Since: now})
			if left[name] {
				c.logGone(name, true)
			} else if !c.tunnels.stopping.Load() {
				c.logOf(name).Log(slog.LevelWarn, "a node disappeared without a normal stop: see if it runs, and if it can reach listen.agents of this director", "member", name)
			}
		}
	}
	for name := range here {
		if _, was := m.here[name]; !was {
			c.logOf(name).Log(slog.LevelInfo, "a node joined the mesh", "member", name, "way", view.ByStream)
		}
	}
	m.gone = slices.DeleteFunc(m.gone, func(g view.Gone) bool { _, back := here[memberName(g.Region, g.Name)]; return back })
	m.here, m.gone = here, m.gone[:min(len(m.gone), maxTunnelsGone)]
}

// allMembers returns the members that gossip, and then the agents with a tunnel.
func (c *eventLoop) allMembers() []view.Member {
	all := membersOf(c.membership.nodes)
	for _, name := range slices.Sorted(maps.Keys(c.membership.tunnels.here)) {
		all = append(all, c.membership.tunnels.here[name])
	}
	return all
}

// askForReports makes a director send the reports of all agents, if it is time for that. An agent needs them to share out the checks of other regions, and for their loads.
func (c *eventLoop) askForReports(now time.Time) {
	m, all := &c.membership.tunnels, c.tunnels.all()
	if c.o.Role != roleAgent || len(all) == 0 || now.Sub(m.asked) < c.reportsPause()-c.o.Config.Beat/2 {
		return
	}
	m.asked, m.turn = now, (m.turn+1)%len(all)
	_ = all[m.turn].send([]byte{frameAsk}) // the next director is asked soon
}

func (c *eventLoop) reportsPause() time.Duration {
	return c.tunnels.reportsPause(int(c.tunnels.reportsSize.Load()))
}
