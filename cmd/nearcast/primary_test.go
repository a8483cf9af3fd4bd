package main

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/dnsserver/dnstest"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// A primary serves zones to all clients (AXFR over TCP). It counts queries and transfers.
type primary struct {
	addr   string
	expire int        // the expire time of its zones, in seconds
	mu     sync.Mutex // guards the fields below
	zones  map[string][]dns.RR
	given  map[string]int
	asked  map[string]int // queries for the serial
}

// startPrimary serves until the test ends.
func startPrimary(t *testing.T) *primary {
	t.Helper()
	p := &primary{expire: 604800, zones: map[string][]dns.RR{}, given: map[string]int{}, asked: map[string]int{}}
	l, udp := dnstest.Listen(t)
	p.addr = l.Addr().String()
	dnstest.Serve(t, &dns.Server{Listener: l, Handler: p}, &dns.Server{PacketConn: udp, Handler: p})
	return p
}

// set replaces the version of a zone. text is relative to the zone. "" removes the zone.
func (p *primary) set(t *testing.T, zone string, serial int, text string) {
	t.Helper()
	var rrs []dns.RR
	if text != "" {
		parser := dns.NewZoneParser(strings.NewReader(fmt.Sprintf("@ 60 SOA ns h %d 1 1 %d 60\n@ 60 NS ns.elsewhere.\n%s\n", serial, p.expire, text)), zone, "")
		for rr, ok := parser.Next(); ok; rr, ok = parser.Next() {
			rrs = append(rrs, rr)
		}
		if err := parser.Err(); err != nil {
			t.Fatal(err)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.zones[zone] = rrs
}

func (p *primary) transfers(zone string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.given[zone]
}

func (p *primary) questions(zone string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.asked[zone]
}

func (p *primary) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	p.mu.Lock()
	rrs := p.zones[q.Question[0].Name]
	r := new(dns.Msg).SetReply(q)
	r.Authoritative = true
	if q.Question[0].Qtype == dns.TypeSOA {
		p.asked[q.Question[0].Name]++
	}
	switch {
	case rrs == nil:
		r.Rcode = dns.RcodeServerFailure
	case q.Question[0].Qtype == dns.TypeSOA:
		r.Answer = rrs[:1]
	default:
		p.given[q.Question[0].Name]++
		r.Answer = append(rrs[:len(rrs):len(rrs)], rrs[0])
	}
	p.mu.Unlock()
	_ = w.WriteMsg(r) // the client may have gone
}

// A served is a director under test.
type served struct {
	d    *director
	addr string
	stop func()
}

// serveFile runs a director with that configuration file until stop is called or the test ends.
func serveFile(t *testing.T, path string) *served {
	t.Helper()
	from := source{path: path}
	l, err := from.load(builtIn())
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(testLog{t}, nil))
	d := &director{source: from, name: "director@test", state: filepath.Join(t.TempDir(), "state"), log: log, loaded: l}
	ctx, cancel := context.WithCancel(context.Background())
	ready, done := make(chan struct{}), make(chan error, 1)
	go func() { done <- d.run(ctx, func() { close(ready) }) }()
	stop := sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	select {
	case <-ready:
	case err := <-done:
		done <- err
		t.Fatal(err)
	}
	return &served{d, d.dns.Addrs()[0], stop}
}

type testLog struct{ t *testing.T }

func (l testLog) Write(b []byte) (int, error) {
	l.t.Logf("%s", b)
	return len(b), nil
}

// answer returns the rcode and the data of the records.
func (s *served) answer(name string, qtype uint16) string {
	r, _, err := (&dns.Client{Timeout: time.Second}).Exchange(new(dns.Msg).SetQuestion(name, qtype), s.addr)
	if err != nil {
		return err.Error()
	}
	text := dns.RcodeToString[r.Rcode]
	for _, rr := range r.Answer {
		text += " " + strings.TrimPrefix(rr.String(), rr.Header().String())
	}
	return text
}

// expect waits until the answer is want.
func (s *served) expect(t *testing.T, name string, qtype uint16, want string) {
	t.Helper()
	until(t, func() string {
		if got := s.answer(name, qtype); got != want {
			return fmt.Sprintf("%s %s: %s, want %s", name, dns.Type(qtype), got, want)
		}
		return ""
	})
}

// until waits until wrong returns "".
func until(t *testing.T, wrong func() string) {
	t.Helper()
	var what string
	if !testhelp.Eventually(func() bool { what = wrong(); return what == "" }) {
		t.Fatal(what)
	}
}
