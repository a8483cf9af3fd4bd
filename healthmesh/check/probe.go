package check

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A Probe runs one check of one address: of an endpoint, or of a server behind one. Immutable.
type Probe struct {
	target Target
	Check  Check
	addr   string         // endpoint and port
	host   string         // Host header, TLS server name, or the name to ask for
	tlsc   *tls.Config    // of checks over TLS, else nil
	body   *regexp.Regexp // nil: none
	web    *http.Client   // of http, https, http2 and grpc, else nil
	dial   Dial
}

// A Dial connects as net.Dialer.DialContext does.
type Dial = func(ctx context.Context, network, address string) (net.Conn, error)

// An Outcome is what one run of a check found.
type Outcome struct {
	State           health.State // Unknown: the check could not be made, which says nothing of the endpoint
	Reason          health.Reason
	Text            string    // more of it for the log: the first line of a program, or why the check could not be made
	CertificateEnds time.Time // of the certificate that was seen; zero: none was
}

// good and bad are the outcomes of a check that was made.
func good(code health.ReasonCode, detail uint16) Outcome {
	return Outcome{State: health.Up, Reason: health.Reason{Code: code, Detail: detail}}
}
func bad(code health.ReasonCode, detail uint16) Outcome {
	return Outcome{State: health.Down, Reason: health.Reason{Code: code, Detail: detail}.OrOther()}
}

// NewProbe makes a probe of t.Endpoint by a check with its defaults filled in; for another port, the caller sets c.Port. If dial is nil, the
// probe connects over the machine's network.
func NewProbe(t Target, c Check, dial Dial) *Probe {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	p := &Probe{target: t, Check: c, addr: net.JoinHostPort(t.Endpoint, strconv.Itoa(c.Port)), host: t.host(c), dial: dial}
	if c.overTLS() {
		p.tlsc = &tls.Config{ServerName: cmp.Or(p.host, t.Endpoint), InsecureSkipVerify: c.Verify == "off"} // the operator's word
	}
	if c.BodyRegexp != "" {
		p.body = regexp.MustCompile(c.BodyRegexp) // Validate has compiled it
	}
	p.web = p.client()
	return p
}

// WithTimeout is the probe with another timeout.
func (p *Probe) WithTimeout(timeout time.Duration) *Probe {
	other := *p
	other.Check.Timeout = timeout
	return &other
}

// Run checks once. A failure before a connection is made finds the endpoint unreachable.
func (p *Probe) Run(ctx context.Context) Outcome { return p.run(ctx, new(atomic.Bool)) }

func (p *Probe) run(ctx context.Context, connected *atomic.Bool) Outcome {
	ctx, cancel := context.WithTimeout(ctx, p.Check.Timeout)
	defer cancel()
	if p.web != nil {
		defer p.web.CloseIdleConnections() // the client goes on to connect after the request has ended, to use the connection later
	}
	o, err := kinds[p.Check.Type].probe(p, context.WithValue(ctx, connectedKey{}, connected))
	if err == nil {
		return o
	}
	if o = classify(err); o.State == health.Down && !connected.Load() {
		o.State = health.Unreachable
	}
	return o
}

// connectedKey is the context's key for what connect notes: HTTP clients give the context alone.
type connectedKey struct{}

// connect dials, and notes that a connection was made.
func (p *Probe) connect(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := p.dial(ctx, network, address)
	connected, ok := ctx.Value(connectedKey{}).(*atomic.Bool)
	if ok && err == nil && strings.HasPrefix(network, "tcp") { // for UDP no packet was sent yet
		connected.Store(true)
	}
	return conn, err
}

func (p *Probe) tcp(ctx context.Context) (Outcome, error) {
	conn, err := p.connect(ctx, "tcp", p.addr)
	if err != nil {
		return Outcome{}, err
	}
	conn.Close() // nothing was written that could be lost
	return good(health.ReasonConnected, 0), nil
}

func (p *Probe) tls(ctx context.Context) (Outcome, error) {
	conn, err := p.connect(ctx, "tcp", p.addr)
	if err != nil {
		return Outcome{}, err
	}
	defer conn.Close() // nothing was written that could be lost
	client := tls.Client(conn, p.tlsc)
	if err := client.HandshakeContext(ctx); err != nil {
		return Outcome{}, err
	}
	state := client.ConnectionState()
	return good(health.ReasonHandshake, 0).with(&state), nil
}

// with adds when the certificate of a connection ends.
func (o Outcome) with(s *tls.ConnectionState) Outcome {
	if s != nil && len(s.PeerCertificates) > 0 {
		o.CertificateEnds = s.PeerCertificates[0].NotAfter
	}
	return o
}

func (p *Probe) dns(ctx context.Context) (Outcome, error) {
	query := new(dns.Msg).SetQuestion(dns.Fqdn(p.host), dns.TypeSOA)
	query.RecursionDesired = false // the endpoint is asked for what it knows itself
	client := dns.Client{Net: "udp", Timeout: p.Check.Timeout}
	socket, err := p.connect(ctx, "udp", p.addr)
	if err != nil {
		return Outcome{}, err
	}
	conn := &dns.Conn{Conn: socket}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() {
		if ctx.Err() == context.Canceled { // which the client would not see before its timeout
			conn.Close()
		}
	})()
	answer, _, err := client.ExchangeWithConnContext(ctx, query, conn)
	var netErr net.Error
	switch {
	case err != nil && !errors.As(err, &netErr):
		return bad(health.ReasonDNS, 0), nil
	case err != nil:
		return Outcome{}, err
	case answer.Rcode != dns.RcodeSuccess:
		return bad(health.ReasonRcode, uint16(answer.Rcode)), nil
	}
	return good(health.ReasonRcode, dns.RcodeSuccess), nil
}
