package check

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// answerHealth is a server of grpc.health.v1. It gives all kinds of answers that a server may give.
func answerHealth(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || r.Method != http.MethodPost || r.Header.Get("Te") != "trailers" || len(body) < grpcPrefix {
		http.Error(w, "no", http.StatusBadRequest)
		return
	}
	service := ""
	if m := body[grpcPrefix:]; len(m) > 0 {
		_, _, n := protowire.ConsumeTag(m)
		service, _ = protowire.ConsumeString(m[n:])
	}
	w.Header().Set("Content-Type", "application/grpc")
	status := map[string]uint64{"": 1, "good": 1, "bad": 2, "strange": 9}
	switch v, known := status[service]; {
	case service == "text":
		w.Header().Set("Content-Type", "text/plain")
	case service == "cut":
		w.Header().Set("Grpc-Status", "0")
	case !known: // without a message
		w.Header().Set("Grpc-Status", "5")
	default:
		m := protowire.AppendTag(nil, 7, protowire.BytesType) // a field that is not known
		m = protowire.AppendString(m, "x")
		m = protowire.AppendVarint(protowire.AppendTag(m, healthStatus, protowire.VarintType), v)
		w.Header().Set("Trailer", "Grpc-Status")
		w.Write(append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(m))), m...))
		w.Header().Set("Grpc-Status", "0")
	}
}

// A farm is servers of all kinds on loopback.
type farm struct{ web, webTLS, h2, h2c, oneTLS, expired, ending, closed, silent int }

func newFarm(t *testing.T, roots *x509.CertPool) (f farm) {
	t.Helper()
	mux := http.NewServeMux()
	mux.HandleFunc(healthCheck, answerHealth)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Proto", r.Proto)
		fmt.Fprintf(w, "%s %s %s of %s for %s", r.Proto, r.Method, r.URL, r.Host, r.Header.Get("X-Who"))
	})
	start := func(protocols func(*http.Protocols), cert *tls.Certificate) int {
		s := httptest.NewUnstartedServer(mux)
		s.Config.Protocols = new(http.Protocols)
		protocols(s.Config.Protocols)
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		if cert != nil {
			s.EnableHTTP2 = s.Config.Protocols.HTTP2()
			s.TLS = &tls.Config{Certificates: []tls.Certificate{*cert}}
			s.StartTLS()
		} else {
			s.Start()
		}
		t.Cleanup(s.Close)
		return testhelp.Port(t, s.Listener.Addr())
	}
	one := func(p *http.Protocols) { p.SetHTTP1(true) }
	two := func(p *http.Protocols) { p.SetHTTP2(true) }
	both := func(p *http.Protocols) { p.SetHTTP1(true); p.SetHTTP2(true) }
	plain := func(p *http.Protocols) { p.SetUnencryptedHTTP2(true) }
	now, day := time.Now(), 24*time.Hour
	good := testhelp.Certificate(t, "www.example", now.Add(-day), now.Add(90*day))
	roots.AddCert(good.Leaf)
	old := testhelp.Certificate(t, "www.example", now.Add(-2*day), now.Add(-day))
	roots.AddCert(old.Leaf)
	ending := testhelp.Certificate(t, "www.example", now.Add(-day), now.Add(3*day))
	roots.AddCert(ending.Leaf)
	f.web, f.webTLS, f.h2, f.h2c = start(one, nil), start(both, &good), start(two, &good), start(plain, nil)
	f.oneTLS, f.expired, f.ending = start(one, &good), start(both, &old), start(both, &ending)
	f.closed, f.silent = closedPort(t), silentPort(t)
	return f
}

func closedPort(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return testhelp.Port(t, l.Addr())
}

// silentPort accepts and says nothing.
func silentPort(t *testing.T) int {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return testhelp.Port(t, l.Addr())
}

// Every kind that speaks over TCP, against servers that are well, ill, and of another kind.
func TestKinds(t *testing.T) {
	roots := x509.NewCertPool()
	f := newFarm(t, roots)
	const short = 300 * time.Millisecond
	for _, c := range []struct {
		check Check
		ok    bool
		why   string
	}{
		{Check{Type: HTTP, Port: f.web, Body: "HTTP/1.1 GET / of www.example"}, true, "status 200"},
		{Check{Type: HTTP, Port: f.web, Method: "POST", Path: "/a?b=c", BodyRegexp: `^HTTP/1\.1 POST /a\?b=c of`}, true, "status 200"},
		{Check{Type: HTTP, Port: f.web, Method: "HEAD"}, true, "status 200"},
		{Check{Type: HTTP, Port: f.web, Headers: []Header{{"x-who", "me"}}, Body: "for me"}, true, "status 200"},
		{Check{Type: HTTP, Port: f.web, BodyRegexp: "^GET"}, false, "body does not match"},
		{Check{Type: HTTP, Port: f.h2c, Timeout: short}, false, "connection reset"},
		{Check{Type: HTTPS, Port: f.webTLS, Body: "HTTP/1.1"}, true, "status 200"},
		{Check{Type: HTTPS, Port: f.webTLS, Host: "other.example"}, false, "tls: certificate is for another name"},
		{Check{Type: HTTPS, Port: f.webTLS, Host: "other.example", Verify: "off"}, true, "status 200"},
		{Check{Type: HTTPS, Port: f.expired}, false, "tls: certificate has expired, or is not valid yet"},
		{Check{Type: HTTPS, Port: f.expired, Verify: "off"}, true, "status 200"},
		{Check{Type: HTTPS, Port: f.web}, false, "tls: handshake failed"},
		{Check{Type: HTTPS, Port: f.closed}, false, "connection refused"},
		{Check{Type: HTTPS, Port: f.silent, Timeout: short}, false, "timeout"},
		{Check{Type: HTTP2, Port: f.h2, Headers: []Header{{"X-Who", "me"}}, Body: "HTTP/2.0 GET / of www.example for me"}, true, "status 200"},
		{Check{Type: HTTP2, Port: f.webTLS, Body: "HTTP/2.0"}, true, "status 200"},
		{Check{Type: HTTP2, Port: f.h2c, TLS: "off", Body: "HTTP/2.0"}, true, "status 200"},
		{Check{Type: HTTP2, Port: f.oneTLS}, false, "not an http/2 answer"},
		{Check{Type: HTTP2, Port: f.web, TLS: "off"}, false, "not an http/2 answer"},
		{Check{Type: HTTP2, Port: f.h2c}, false, "connection reset"},
		{Check{Type: HTTP2, Port: f.expired}, false, "tls: certificate has expired, or is not valid yet"},
		{Check{Type: TCP, Port: f.silent}, true, "connected"},
		{Check{Type: TCP, Port: f.closed}, false, "connection refused"},
		{Check{Type: TLS, Port: f.webTLS}, true, "tls: handshake done"},
		{Check{Type: TLS, Port: f.webTLS, Host: "other.example"}, false, "tls: certificate is for another name"},
		{Check{Type: TLS, Port: f.expired}, false, "tls: certificate has expired, or is not valid yet"},
		{Check{Type: TLS, Port: f.expired, Verify: "off"}, true, "tls: handshake done"},
		{Check{Type: TLS, Port: f.web}, false, "tls: handshake failed"},
		{Check{Type: TLS, Port: f.silent, Timeout: short}, false, "timeout"},
		{Check{Type: GRPC, Port: f.h2}, true, "grpc: SERVING"},
		{Check{Type: GRPC, Port: f.h2, Service: "good"}, true, "grpc: SERVING"},
		{Check{Type: GRPC, Port: f.h2, Service: "bad"}, false, "grpc: NOT_SERVING"},
		{Check{Type: GRPC, Port: f.h2, Service: "gone"}, false, "grpc: failed: NOT_FOUND"},
		{Check{Type: GRPC, Port: f.h2, Service: "text"}, false, "not a grpc answer"},
		{Check{Type: GRPC, Port: f.h2, Service: "cut"}, false, "not a grpc answer"},
		{Check{Type: GRPC, Port: f.h2, Service: "strange"}, false, "not a grpc answer"},
		{Check{Type: GRPC, Port: f.h2, Host: "other.example"}, false, "tls: certificate is for another name"},
		{Check{Type: GRPC, Port: f.h2c, TLS: "off"}, true, "grpc: SERVING"},
		{Check{Type: GRPC, Port: f.h2c, TLS: "off", Service: "bad"}, false, "grpc: NOT_SERVING"},
		{Check{Type: GRPC, Port: f.web, TLS: "off"}, false, "not an http/2 answer|connection reset"}, // it closes with what it did not read
		{Check{Type: GRPC, Port: f.oneTLS}, false, "not an http/2 answer"},
		{Check{Type: GRPC, Port: f.silent, TLS: "off", Timeout: short}, false, "timeout"},
	} {
		if c.check.Timeout == 0 {
			c.check.Timeout = testhelp.Patience
		}
		c.check = c.check.Validate("check", func(key string, value any, accepted string) { t.Errorf("%s: %v: %s", key, value, accepted) })
		p := NewProbe(Target{Service: "www.example.", Endpoint: "127.0.0.1"}, c.check, nil)
		if p.tlsc != nil {
			p.tlsc.RootCAs = roots
		}
		if o := p.Run(context.Background()); (o.State == health.Up) != c.ok || o.State == health.Unknown || !slices.Contains(strings.Split(c.why, "|"), o.Reason.String()) {
			t.Errorf("%+v: %v %q, want %v %q", c.check, o.State, o.Reason, c.ok, c.why)
		}
	}
}

// A server can answer with a status that HTTP does not have. No report could carry it.
func TestStatusThatDoesNotExist(t *testing.T) {
	for _, status := range []int{1000, 65535, -1} {
		answer := &http.Response{StatusCode: status, ProtoMajor: 2}
		p := NewProbe(Target{Endpoint: "127.0.0.1"}, Check{Type: HTTP2}, nil)
		web, err := p.read(answer)
		call, callErr := readHealth(answer)
		for kind, o := range map[string]Outcome{HTTP2: web, GRPC: call} {
			if err != nil || callErr != nil || o.State != health.Down || o.Reason.String() != "failed" {
				t.Errorf("%s, status %d: %v %q, %v, %v", kind, status, o.State, o.Reason, err, callErr)
			}
		}
	}
}

// Each kind over TLS sees when the certificate ends.
func TestCertificateIsSeen(t *testing.T) {
	f := newFarm(t, x509.NewCertPool())
	for _, kind := range []string{HTTPS, HTTP2, TLS, GRPC} {
		check := Check{Type: kind, Port: f.ending, Verify: "off", Timeout: testhelp.Patience}.WithDefaults()
		o := NewProbe(Target{Service: "www.example.", Endpoint: "127.0.0.1"}, check, nil).Run(context.Background())
		if left := time.Until(o.CertificateEnds); o.State != health.Up || left < 71*time.Hour || left > 73*time.Hour {
			t.Errorf("%s: %v for %v, ends in %v, want 3 days", kind, o.State, o.Reason, left)
		}
		check.Verify = "on"
		if o := NewProbe(Target{Service: "www.example.", Endpoint: "127.0.0.1"}, check, nil).Run(context.Background()); o.Reason.Code != health.ReasonTLSIssuer {
			t.Errorf("%s: %v for %v, want no trust in who made it", kind, o.State, o.Reason)
		}
	}
}

// If this machine lacks something, this says nothing about the endpoint.
func TestClassify(t *testing.T) {
	dial := func(err error) error {
		return &url.Error{Op: "Get", URL: "http://x/", Err: &net.OpError{Op: "dial", Err: os.NewSyscallError("connect", err)}}
	}
	to := func(addr, call string, err error) error {
		return &net.OpError{Op: "dial", Addr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr)), Err: os.NewSyscallError(call, err)}
	}
	for _, c := range []struct {
		err   error
		state health.State
		why   health.ReasonCode
	}{
		{to("[2001:db8::1]:80", "connect", syscall.EACCES), health.Down, health.ReasonUnreachable}, // a firewall's reject
		{to("[2001:db8::1]:80", "socket", syscall.EACCES), health.Unknown, health.ReasonUnable},
		{to("192.0.2.1:80", "connect", syscall.EACCES), health.Unknown, health.ReasonUnable},
		{to("[2001:db8::1]:80", "socket", syscall.EAFNOSUPPORT), health.Unknown, health.ReasonUnable}, // a kernel without IPv6
		{dial(syscall.EMFILE), health.Unknown, health.ReasonUnable},
		{dial(syscall.ENFILE), health.Unknown, health.ReasonUnable},
		{dial(syscall.ENOBUFS), health.Unknown, health.ReasonUnable},
		{dial(syscall.EPERM), health.Unknown, health.ReasonUnable},
		{unable{syscall.ENOENT}, health.Unknown, health.ReasonUnable},
		{dial(syscall.ECONNREFUSED), health.Down, health.ReasonRefused},
		{dial(syscall.ETIMEDOUT), health.Down, health.ReasonTimeout},
		{dial(context.DeadlineExceeded), health.Down, health.ReasonTimeout},
		{dial(syscall.ENETUNREACH), health.Down, health.ReasonUnreachable},
		{dial(io.EOF), health.Down, health.ReasonReset},
		{errors.New("something else"), health.Down, health.ReasonOther},
	} {
		o := classify(c.err)
		if o.State != c.state || o.Reason.Code != c.why || (o.Text == "") != (c.state == health.Down) {
			t.Errorf("%v: %v for %v, %q; want %v for %v", c.err, o.State, o.Reason, o.Text, c.state, health.Reason{Code: c.why})
		}
	}
}

// Only checks over TCP of an address give up early.
func TestFalling(t *testing.T) {
	web, ping := Check{Type: HTTP, Timeout: 500 * time.Millisecond}, Check{Type: ICMP, Timeout: 500 * time.Millisecond}
	for _, c := range []struct {
		endpoint string
		checks   []Check
		want     time.Duration
	}{
		{"192.0.2.1", []Check{web}, 1500 * time.Millisecond},
		{"192.0.2.1", []Check{ping, web}, 1500 * time.Millisecond},
		{"192.0.2.1", []Check{{Type: TCP, Timeout: time.Millisecond}}, 750 * time.Millisecond},
		{"192.0.2.1", []Check{{Type: TCP, Timeout: time.Minute}}, health.WitnessTimeout},
		{"192.0.2.1", []Check{ping}, health.WitnessTimeout},
		{"lb.example.com.", []Check{web}, health.WitnessTimeout},
	} {
		if got := (Target{Endpoint: c.endpoint, Checks: c.checks}).Falling(); got != c.want {
			t.Errorf("%s, %+v: %v, want %v", c.endpoint, c.checks, got, c.want)
		}
	}
}
