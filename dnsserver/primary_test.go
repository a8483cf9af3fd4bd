package dnsserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/dnsserver/dnstest"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/testhelp"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// goodKey returns the key of these tests in its compiled form.
func goodKey(t testing.TB) *key {
	t.Helper()
	s := build(t, services(), nil)
	withTransfers(t, s, TransferConfig{})
	return s.Settings.keys["good."]
}

// A fakePrimary serves the zone fed.test over UDP and TCP.
type fakePrimary struct {
	says, gives uint32 // its serial, and the serial of the zone that it transfers
	silent      bool   // it does not reply over UDP
	strips      bool   // it removes the signatures from its replies
	asked       func() // called for each query for the SOA; may be nil
	rcode       int    // of its replies
	tsigError   uint16 // in its replies to signed requests, which have no signature then
}

// fedText returns a version of fed.test.
func fedText(serial uint32) string {
	return fmt.Sprintf("fed.test. 60 SOA ns.fed.test. h.fed.test. %d 3600 600 7200 60\nfed.test. 60 NS ns.elsewhere.\nfed.test. 60 TXT \"%d\"\n", serial, serial)
}

// start serves until the test ends. If k is not nil, it signs replies.
func (p *fakePrimary) start(t testing.TB, k *key) primary {
	t.Helper()
	ln, pc := dnstest.Listen(t)
	secrets := map[string]string{"good.": goodSecret}
	for _, s := range []*dns.Server{{PacketConn: pc, TsigSecret: secrets}, {Listener: ln, TsigSecret: secrets}} {
		s.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) { p.reply(t, w, q) })
		dnstest.Serve(t, s)
	}
	return primary{address: ln.Addr().String(), host: netip.MustParseAddr("127.0.0.1"), key: k}
}

func (p *fakePrimary) reply(t testing.TB, w dns.ResponseWriter, q *dns.Msg) {
	m := new(dns.Msg).SetReply(q)
	m.Authoritative = true
	serial := p.gives
	if q.Question[0].Qtype == dns.TypeSOA {
		if p.asked != nil {
			p.asked()
		}
		if w.LocalAddr().Network() == "udp" && p.silent {
			return
		}
		serial = p.says
	}
	z := dns.NewZoneParser(strings.NewReader(fedText(serial)), "", "")
	for rr, ok := z.Next(); ok; rr, ok = z.Next() {
		m.Answer = append(m.Answer, rr)
	}
	if q.Question[0].Qtype == dns.TypeSOA {
		m.Answer = m.Answer[:1]
	} else {
		m.Answer = append(m.Answer, m.Answer[0])
	}
	if m.Rcode = p.rcode; m.Rcode != dns.RcodeSuccess {
		m.Answer = nil
	}
	if q.IsTsig() != nil && !p.strips {
		m.SetTsig("good.", dns.HmacSHA256, tsigFudge, time.Now().Unix())
	}
	if p.tsigError != 0 {
		p.replyUnsigned(t, w, m)
		return
	}
	if err := w.WriteMsg(m); err != nil {
		t.Error(err)
	}
}

// replyUnsigned says what is wrong with the signature of a request.
func (p *fakePrimary) replyUnsigned(t testing.TB, w dns.ResponseWriter, m *dns.Msg) {
	m.IsTsig().Error = p.tsigError
	b, err := m.Pack()
	if err == nil {
		_, err = w.Write(b)
	}
	if err != nil {
		t.Error(err)
	}
}

// A fedServer keeps a copy of fed.test, like a director.
type fedServer struct {
	*Server
	file    string
	set     atomic.Pointer[steer.Snapshot]
	reloads atomic.Int32
	log     lines
}

// lines has the log's text.
type lines struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// fedFrom starts a fedServer with primaries. If have is not 0, it already has a copy with that serial, which was
// confirmed an hour ago.
func fedFrom(t testing.TB, have uint32, primaries ...primary) *fedServer {
	t.Helper()
	f := &fedServer{file: filepath.Join(t.TempDir(), "copy")}
	if have != 0 {
		f.write(t, have, time.Now().Add(-time.Hour))
	}
	f.load(t)
	f.feedFrom(primaries)
	s, err := Listen(Options{
		Snapshot: f.set.Load, View: func() *view.View { return &view.View{} }, Log: slog.New(slog.NewTextHandler(&f.log, nil)),
		Install: func(_ context.Context, _, text string) error {
			if err := os.WriteFile(f.file, []byte(text), 0o600); err != nil {
				return err
			}
			f.load(t)
			return zones.Confirm(f.file, time.Now())
		},
		Expire: func(context.Context, string) error { f.reloads.Add(1); f.load(t); return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	f.Server = s
	return f
}

// feedFrom replaces the primaries.
func (f *fedServer) feedFrom(primaries []primary) {
	f.set.Store(withSettings(f.set.Load(), &Settings{fed: map[string]*fedRule{"fed.test.": {file: f.file, primaries: primaries}}}))
}

func (f *fedServer) write(t testing.TB, serial uint32, confirmed time.Time) {
	t.Helper()
	if err := os.WriteFile(f.file, []byte(fedText(serial)), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := zones.Confirm(f.file, confirmed); err != nil {
		t.Fatal(err)
	}
}

func (f *fedServer) load(t testing.TB) {
	set := zones.Load("", regions, []zones.ZoneConfig{{Name: "fed.test", File: f.file, Fed: true}}, func(key string, value any, accepted string) {
		t.Errorf("%s: %v: %s", key, value, accepted)
	})
	survey := steer.Rank(set, nil)
	if before := f.set.Load(); before != nil {
		survey.Settings = before.Rankings.Settings
	}
	f.set.Store(steer.Build(steer.Input{Generation: 1, Rankings: survey, View: &view.View{}}))
}

func (f *fedServer) serial() uint32 {
	if z := f.refresher.zone("fed.test."); z != nil {
		return z.Serial()
	}
	return 0
}

// The results of asking the primaries. Only a primary with the same version confirms the copy.
func TestRefresh(t *testing.T) {
	t.Parallel()
	k := goodKey(t)
	for name, c := range map[string]struct {
		have      uint32
		primaries []fakePrimary
		key       *key
		serial    uint32 // after the round
		confirmed bool   // by a primary with the same version, or by a transfer
		err, log  string
	}{
		"the first version":                         {0, []fakePrimary{{says: 5, gives: 5}}, nil, 5, true, "", ""},
		"the same":                                  {5, []fakePrimary{{says: 5}}, nil, 5, true, "", ""},
		"a newer one":                               {5, []fakePrimary{{says: 6, gives: 6}}, k, 6, true, "", ""},
		"a newer one over the wrap":                 {1<<32 - 2, []fakePrimary{{says: 3, gives: 3}}, nil, 3, true, "", ""},
		"an older one":                              {5, []fakePrimary{{says: 4, gives: 4}}, nil, 5, false, "older than ours, 5", "a primary is behind"},
		"an older one, then the same":               {5, []fakePrimary{{says: 4, gives: 4}, {says: 5}}, nil, 5, true, "", "a primary is behind"},
		"the same, then a newer one":                {5, []fakePrimary{{says: 5}, {says: 6, gives: 6}}, nil, 6, true, "", ""},
		"no reply over UDP":                         {5, []fakePrimary{{says: 6, gives: 6, silent: true}}, k, 6, true, "", ""},
		"no signatures":                             {5, []fakePrimary{{says: 6, gives: 6, strips: true}}, k, 5, false, "not signed", ""},
		"no signatures, the same":                   {5, []fakePrimary{{says: 5, strips: true}}, k, 5, false, "not signed", ""},
		"another zone than it told of":              {5, []fakePrimary{{says: 6, gives: 4}}, nil, 5, false, "not newer than ours", ""},
		"the one it has, not what it told":          {5, []fakePrimary{{says: 6, gives: 5}}, nil, 5, false, "not newer than ours", ""},
		"one that gives no newer one, and the same": {5, []fakePrimary{{says: 6, gives: 4}, {says: 5}}, nil, 5, true, "not newer than ours", ""},
		"no copy, and an older one is good":         {0, []fakePrimary{{says: 6, gives: 4}}, nil, 4, true, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var primaries []primary
			for i := range c.primaries {
				primaries = append(primaries, c.primaries[i].start(t, c.key))
			}
			f := fedFrom(t, c.have, primaries...)
			err := f.refresher.refresh(t.Context(), "fed.test.", netip.Addr{})
			if (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Errorf("%v, want %q", err, c.err)
			}
			at, err := zones.Confirmed(f.file)
			if confirmed := err == nil && time.Since(at) < time.Minute; f.serial() != c.serial || confirmed != c.confirmed {
				t.Errorf("serial %d, confirmed %v", f.serial(), confirmed)
			}
			if log := f.log.String(); strings.Contains(log, "level=WARN") != (c.log != "") || !strings.Contains(log, c.log) {
				t.Errorf("logged %q", log)
			}
		})
	}
}

// An error says what the reply of the primary means, and what to do. It has the address of the primary once.
func TestRefusal(t *testing.T) {
	t.Parallel()
	k := goodKey(t)
	for want, c := range map[string]struct {
		primary fakePrimary
		key     *key
	}{
		"refuses the signature of key good. (BADSIG): compare": {fakePrimary{rcode: dns.RcodeNotAuth, tsigError: dns.RcodeBadSig}, k},
		"does not accept key good. (BADKEY): see if":           {fakePrimary{rcode: dns.RcodeNotAuth, tsigError: dns.RcodeBadKey}, k},
		"differ by minutes (BADTIME): correct":                 {fakePrimary{rcode: dns.RcodeNotAuth, tsigError: dns.RcodeBadTime}, k},
		"refuses the request (REFUSED): see if":                {fakePrimary{rcode: dns.RcodeRefused, strips: true}, k},
		"refuses the request (NOTAUTH): see if":                {fakePrimary{rcode: dns.RcodeNotAuth}, nil},
		"cannot serve this zone now (SERVFAIL): look at":       {fakePrimary{rcode: dns.RcodeServerFailure}, nil},
		"it answers NXDOMAIN":                                  {fakePrimary{rcode: dns.RcodeNameError}, nil},
	} {
		p := c.primary.start(t, c.key)
		f := fedFrom(t, 0, p)
		_, transfer := f.refresher.fetch(t.Context(), "fed.test.", p, nil)
		for _, err := range []error{f.refresher.refresh(t.Context(), "fed.test.", netip.Addr{}), transfer} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	}
	nobody := primary{address: "127.0.0.1:1"}
	if err := fedFrom(t, 0, nobody).refresher.refresh(t.Context(), "fed.test.", netip.Addr{}); err == nil || err.Error() != "primary 127.0.0.1:1: connect: connection refused" {
		t.Errorf("nobody listens: %v", err)
	}
}

// The status shows why a zone cannot be transferred, until a primary provides it.
func TestTransferredShowsTheLastError(t *testing.T) {
	t.Parallel()
	bad, good := &fakePrimary{says: 5, gives: 5, strips: true}, &fakePrimary{says: 5, gives: 5}
	f := fedFrom(t, 0, bad.start(t, goodKey(t)))
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { f.refresher.run(ctx) })
	defer running.Wait()
	defer cancel()
	f.refresher.check()
	one := func() TransferredZone { return f.Transferred()[0] }
	if !testhelp.Eventually(func() bool { return strings.Contains(one().Error, "not signed") }) || one().Serial != nil || one().Confirmed != nil {
		t.Errorf("without a signature: %+v", one())
	}
	f.feedFrom([]primary{good.start(t, nil)})
	f.refresher.check()
	if !testhelp.Eventually(func() bool { return one().Error == "" }) || one().Serial == nil || *one().Serial != 5 || one().Confirmed == nil {
		t.Errorf("after a transfer: %+v", one())
	}
}

// The primary that sent a NOTIFY is asked first. The others keep their order.
func TestNotifierIsAskedFirst(t *testing.T) {
	a, b, c := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("192.0.2.3")
	r := &fedRule{primaries: []primary{{host: a}, {host: b}, {host: c}}}
	for first, want := range map[netip.Addr][]netip.Addr{{}: {a, b, c}, a: {a, b, c}, b: {b, a, c}, c: {c, a, b}} {
		var got []netip.Addr
		for _, p := range r.inOrder(first) {
			got = append(got, p.host)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%v first: %v, want %v", first, got, want)
		}
	}
}

// The number of simultaneous queries to a primary is limited, for any number of zones.
func TestQuestionsAreBounded(t *testing.T) {
	var now, most atomic.Int32
	p := &fakePrimary{says: 5, asked: func() {
		n := now.Add(1)
		for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
		}
		time.Sleep(5 * time.Millisecond)
		now.Add(-1)
	}}
	f := fedFrom(t, 5, p.start(t, nil))
	var all sync.WaitGroup
	for range 10 * maxQuestionsOf {
		all.Go(func() {
			if _, err := f.refresher.serial(t.Context(), "fed.test.", f.Server.settings().fed["fed.test."].primaries[0]); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if m := most.Load(); m < 2 || m > maxQuestionsOf {
		t.Errorf("%d questions at once", m)
	}
}

// If no primary confirms a copy, it is only served until it expires.
func TestCopyExpiresWhileServed(t *testing.T) {
	f := fedFrom(t, 5)
	const life = 2 * time.Hour // the expire time in fedText
	f.write(t, 5, time.Now().Add(time.Minute-life))
	if wait, expired := f.refresher.next(t.Context(), "fed.test.", 1); expired || wait <= 50*time.Second || wait > time.Minute+time.Second || f.serial() != 5 || f.reloads.Load() != 0 {
		t.Errorf("a minute before it expires: waits %v, serial %d, %d reloads", wait, f.serial(), f.reloads.Load())
	}
	f.write(t, 5, time.Now().Add(-time.Second-life))
	if wait, expired := f.refresher.next(t.Context(), "fed.test.", 1); !expired || wait != minTimer || f.serial() != 0 || f.reloads.Load() != 1 {
		t.Errorf("after it expired: waits %v, serial %d, %d reloads", wait, f.serial(), f.reloads.Load())
	}
	if _, expired := f.refresher.next(t.Context(), "fed.test.", 2); expired || f.reloads.Load() != 1 {
		t.Error("it expires twice")
	}
}

// If an operator provided the copy and no primary has ever confirmed it, it expires while it is served, too.
func TestUnconfirmedCopyExpiresWhileServed(t *testing.T) {
	t.Parallel()
	f := fedFrom(t, 5)
	const life = 2 * time.Hour // the expire time in fedText
	written := time.Now().Add(time.Second - life)
	if err := errors.Join(os.Remove(zones.Confirmation(f.file)), os.Chtimes(f.file, written, written)); err != nil {
		t.Fatal(err)
	}
	f.load(t)
	if f.serial() != 5 {
		t.Fatal("it is not served a second before it expires")
	}
	if !testhelp.Eventually(func() bool {
		_, expired := f.refresher.next(t.Context(), "fed.test.", 1)
		return expired
	}) || f.serial() != 0 {
		t.Errorf("serial %d is served after it expired", f.serial())
	}
}

// After a reload, new primaries are asked at once, and not only when the zone's timer ends.
func TestNewPrimariesAreAsked(t *testing.T) {
	t.Parallel()
	asked := make(chan struct{}, 16)
	old := &fakePrimary{says: 5, asked: func() { asked <- struct{}{} }}
	f := fedFrom(t, 5, old.start(t, nil))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- f.Serve(ctx) }()
	<-asked
	set := f.set.Load().Set
	f.feedFrom([]primary{(&fakePrimary{says: 6, gives: 6}).start(t, nil)})
	f.Reloaded(set, set)
	if !testhelp.Eventually(func() bool { return f.serial() == 6 }) {
		t.Errorf("serial %d", f.serial())
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}
