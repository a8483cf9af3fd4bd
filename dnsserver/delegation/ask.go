package delegation

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"

	"github.com/miekg/dns"
)

// The transports. Their names are also the networks for package net.
const (
	udp = "udp"
	tcp = "tcp"
)

// udpSize is the largest reply over UDP that needs no fragments on usual paths.
const udpSize = 1232

// A failure is the reason why a query got no reply.
type failure string

func (f failure) Error() string { return string(f) }

const (
	errNoRoute     failure = "no route" // the query never left this machine
	errTimeout     failure = "timeout"
	errClosed      failure = "port closed"
	errUnreachable failure = "unreachable"
	errBadReply    failure = "bad reply"
)

func query(name string, qtype uint16) *dns.Msg {
	q := new(dns.Msg).SetQuestion(name, qtype).SetEdns0(udpSize, false)
	q.RecursionDesired = false
	return q
}

// exchange sends a query over one transport. Its error is a failure.
func (c *Checker) exchange(ctx context.Context, transport string, server netip.AddrPort, q *dns.Msg) (*dns.Msg, error) {
	if !routed(server) {
		return nil, errNoRoute
	}
	client := &dns.Client{Net: transport, Timeout: c.Timeout}
	for range tries {
		r, _, err := client.ExchangeContext(ctx, q, server.String())
		switch {
		case err == nil && r.Response:
			return r, nil
		case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
			continue
		case errors.Is(err, syscall.ECONNREFUSED):
			return nil, errClosed
		}
		if _, ok := errors.AsType[*net.OpError](err); ok {
			return nil, errUnreachable
		}
		return nil, errBadReply
	}
	return nil, errTimeout
}

// routed tells if this machine has a route to the server, and an address to send from. It sends no packet.
func routed(server netip.AddrPort) bool {
	conn, err := net.DialUDP(udp, nil, net.UDPAddrFromAddrPort(server))
	if err != nil {
		return false
	}
	defer conn.Close()
	from := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr()
	return !server.Addr().IsGlobalUnicast() || !from.IsLinkLocalUnicast()
}

// ask returns a complete reply: it starts with the given transport, and changes to TCP if the reply is truncated.
func (c *Checker) ask(ctx context.Context, transport string, server netip.AddrPort, q *dns.Msg) (*dns.Msg, error) {
	r, err := c.exchange(ctx, transport, server, q)
	if err == nil && r.Truncated && transport == udp {
		return c.exchange(ctx, tcp, server, q)
	}
	return r, err
}

// A server is one address of a name server, with the results of one query over both transports.
type server struct {
	name    string
	addr    netip.Addr
	replies map[string]*dns.Msg // by transport
	errs    map[string]error    // by transport
}

func (s *server) String() string { return fmt.Sprintf("%s (%s)", shown(s.name), s.addr) }

// probe sends the query over UDP and TCP.
func (c *Checker) probe(ctx context.Context, s *server, name string, qtype uint16) {
	at := netip.AddrPortFrom(s.addr, c.Port)
	var overTCP *dns.Msg
	var errTCP error
	var running sync.WaitGroup
	running.Go(func() { overTCP, errTCP = c.exchange(ctx, tcp, at, query(name, qtype)) })
	overUDP, errUDP := c.exchange(ctx, udp, at, query(name, qtype))
	running.Wait()
	s.replies, s.errs = map[string]*dns.Msg{udp: overUDP, tcp: overTCP}, map[string]error{udp: errUDP, tcp: errTCP}
}

// reply returns a complete reply to the probe and its transport, or nil. It prefers TCP, because a reply over UDP can lack glue.
func (s *server) reply() (*dns.Msg, string) {
	for _, transport := range []string{tcp, udp} {
		if r := s.replies[transport]; r != nil && !r.Truncated {
			return r, transport
		}
	}
	return nil, ""
}

// whyLame describes a reply that has no authority.
func whyLame(r *dns.Msg) string {
	if r.Rcode != dns.RcodeSuccess {
		return rcode(r)
	}
	return "no authoritative answer"
}

func rcode(r *dns.Msg) string {
	if name, ok := dns.RcodeToString[r.Rcode]; ok {
		return name
	}
	return fmt.Sprintf("RCODE%d", r.Rcode)
}

// resolve asks the resolvers, and returns the answer section. It is empty if the name or the type does not exist.
func (c *Checker) resolve(ctx context.Context, name string, qtype uint16) ([]dns.RR, error) {
	q := query(name, qtype)
	q.RecursionDesired, q.CheckingDisabled = true, true // a forgotten DS must not hide records from this check
	err := errors.New("no resolver is known")
	for _, resolver := range c.Resolvers {
		var r *dns.Msg
		switch r, err = c.ask(ctx, udp, resolver, q); {
		case err != nil:
		case r.Rcode != dns.RcodeSuccess && r.Rcode != dns.RcodeNameError:
			err = errors.New(rcode(r))
		case !r.RecursionAvailable && !r.Authoritative:
			err = errors.New("no recursion")
		default:
			return r.Answer, nil
		}
		err = fmt.Errorf("resolver %s, %s %s: %w", resolver, name, dns.TypeToString[qtype], err)
	}
	return nil, err
}

// A host is the name of a name server, as resolvers see it.
type host struct {
	addrs   []netip.Addr
	planned []netip.Addr // in a zone of the directors, which may not be delegated yet
	alias   bool
	err     error // addrs can be incomplete
}

// lookup finds the addresses of a name server.
func (c *Checker) lookup(ctx context.Context, name string) (h host) {
	for _, qtype := range []uint16{dns.TypeA, dns.TypeAAAA} {
		rrs, err := c.resolve(ctx, name, qtype)
		if h.err == nil {
			h.err = err
		}
		h.addrs, h.alias = union(h.addrs, addresses(rrs, name)), h.alias || find[*dns.CNAME](rrs, name) != nil
	}
	for zone := name; zone != "."; zone = above(zone) {
		if rrs := c.own(zone); rrs != nil {
			h.planned = addresses(rrs, name)
			break
		}
	}
	return h
}
