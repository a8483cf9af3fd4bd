package dnsserver

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// FuzzAnswer checks that the slow way gives the same answers as the fast way, and that miekg/dns reads the records that
// were written. Each reply must match its query and stay within the limit. A truncated reply must not look like a complete one.
func FuzzAnswer(f *testing.F) {
	s := build(f, services(), table())
	addQueries(f)
	f.Fuzz(func(t *testing.T, q, from []byte) {
		source, ok := netip.AddrFromSlice(from)
		if !ok {
			source = resolver
		}
		whole := Answer(nil, q, source, TCP, s, nil)
		if len(q) < headerLen || q[2]&flagQR != 0 {
			if whole != nil {
				t.Fatalf("a reply to what is no query: %x", whole)
			}
			return
		}
		checkReply(t, q, whole, maxTCP)
		checkWritten(t, q, source, s)
		checkCut(t, q, Answer(nil, q, source, UDP, s, nil), whole)
		if b, done := fast(nil, q, source, TCP, s, nil); done {
			checkQuery(t, q)
			if got, want := all(t, b), all(t, slow(nil, q, source, TCP, s, nil)); got != want {
				t.Fatalf("the query %x:\nfast %s\nslow %s", q, got, want)
			}
			other := slow(nil, q, source, UDP, s, nil)
			checkCut(t, q, other, slow(nil, q, source, TCP, s, nil))
			if b, _ := fast(nil, q, source, UDP, s, nil); parse(t, b).Truncated != parse(t, other).Truncated {
				t.Fatalf("over UDP: fast %s\nslow %s", all(t, b), all(t, other))
			}
		}
	})
}

// addQueries adds queries, each with a source.
func addQueries(f *testing.F) {
	for _, query := range []string{
		"ns1 A", "WwW AAAA +do", "gone A +edns", "x.child A +do", "x.safe DS", "safe DS", "alias3 A", "loop TXT", "x.wild MX +rd +cd",
		"both A +ecs=203.0.113.0/24", "one A +ecs=2001:db8::/56", "one A +ecs=10.0.0.0/8", "cdn ANY +edns=700", "hop TXT", "down A +edns",
		"big TXT +edns=4096", "middle TXT +edns=600", "x.wide A +edns", "x.broad A", "a.b.moved A", "a.round A", "in DS", "hosts MX +edns=700", "provided MX", "x.elsewhere A", "x.glued A", "vast MX", "@ SOA +version=1", "@ AXFR", "x.apps A", ". NS", "hops A +ecs=1.2.3.0/24",
		"dual HTTPS +do", "both HTTPS +ecs=203.0.113.0/24", "ns1 A +nsid +cookie=0102030405060708", "mail A +padding=9 +keepalive", "id.server. TXT +class=3", "_explain.both TXT",
	} {
		f.Add(ask(f, query), []byte{198, 51, 100, 7})
	}
	for _, c := range readCorpus(f, "testdata/answer.corpus", 2) {
		f.Add(c[0], c[1])
	}
}

// FuzzSigned sends signed messages, requests for transfers, and NOTIFY. All replies must match the query and stay
// within the limit. A transfer only goes to clients with the key.
func FuzzSigned(f *testing.F) {
	s := build(f, services(), table())
	withTransfers(f, s, TransferConfig{Keys: []string{"good"}})
	s.Settings.fed = map[string]*fedRule{"geo.example.com.": {primaries: []primary{{host: resolver}}}}
	s.Notified = func(string, netip.Addr) {}
	for _, qtype := range []uint16{dns.TypeSOA, dns.TypeA, dns.TypeAXFR, dns.TypeIXFR} {
		q := new(dns.Msg).SetQuestion("geo.example.com.", qtype)
		if qtype == dns.TypeIXFR {
			q.SetIxfr("geo.example.com.", 1, "ns.", "h.")
		}
		if qtype == dns.TypeSOA {
			q.SetNotify("geo.example.com.")
		}
		q.Id = 1
		plain, err := q.Pack()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(plain)
		q.SetTsig("good.", dns.HmacSHA256, tsigFudge, s.Now.Unix())
		signed, _, err := dns.TsigGenerate(q, goodSecret, "", false)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(signed)
		forwarded := bytes.Clone(signed)
		forwarded[0] = 7 // a forwarder gave the message another ID
		f.Add(forwarded)
	}
	for _, req := range readCorpus(f, "testdata/signed.corpus", 1) {
		f.Add(req[0])
	}
	f.Fuzz(func(t *testing.T, q []byte) {
		if len(q) < headerLen || q[2]&flagQR != 0 {
			return
		}
		for _, transport := range []Transport{UDP, TCP} {
			checkReply(t, q, Answer(nil, q, resolver, transport, s, nil), maxTCP)
		}
		req := newRequest(q, resolver, TCP, s, nil)
		req.answer()
		if req.parts == nil {
			return
		}
		if req.key == nil || req.tsigError != 0 {
			t.Fatalf("a transfer to whoever sends %x", q)
		}
		err := req.stream(func(b []byte) error {
			if m := parse(t, b[2:]); len(b) != 2+int(binary.BigEndian.Uint16(b)) || m.IsTsig() == nil || m.Truncated {
				t.Fatalf("a message of %d octets: %v", len(b), m)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

// readCorpus reads useful inputs from earlier fuzzing. Each line has the arguments in hexadecimal digits.
func readCorpus(f *testing.F, file string, arguments int) (cases [][][]byte) {
	f.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		f.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		var c [][]byte
		for field := range strings.SplitSeq(strings.TrimSuffix(line, "\n"), " ") {
			b, err := hex.DecodeString(field)
			if err != nil {
				f.Fatalf("%s: %v", file, err)
			}
			c = append(c, b)
		}
		if len(c) != arguments {
			f.Fatalf("%s: %d arguments on a line, want %d", file, len(c), arguments)
		}
		cases = append(cases, c)
	}
	return cases
}

// all returns the whole contents of a reply. It ignores the order within sections and the case of names.
func all(t *testing.T, b []byte) string {
	m := parse(t, b)
	return fmt.Sprint(m.Id, m.Opcode, m.Zero, m.Question, brief(m))
}

// checkWritten compares the records of a written reply with those that the slow way found.
func checkWritten(t *testing.T, q []byte, source netip.Addr, s *BatchContext) {
	t.Helper()
	req := newRequest(q, source, TCP, s, nil)
	if req.answer(); req.parts != nil || req.tsig != nil {
		return
	}
	m := parse(t, req.write(nil, maxTCP))
	if got, want := section(m.Answer), section(req.reply.Answer); got != want && !m.Truncated {
		t.Fatalf("the answer to %x: found %s, written %s", q, want, got)
	}
	if got, want := section(m.Ns), section(req.reply.Ns); got != want && !m.Truncated {
		t.Fatalf("the authority section for %x: found %s, written %s", q, want, got)
	}
}

// checkReply checks that a reply is valid and matches its query.
func checkReply(t *testing.T, q, b []byte, limit int) *dns.Msg {
	t.Helper()
	if len(b) > limit {
		t.Fatalf("%d octets, more than %d", len(b), limit)
	}
	m := parse(t, b)
	if m.Id != binary.BigEndian.Uint16(q) || !m.Response || m.Opcode != int(q[2]>>3)&15 {
		t.Fatalf("not a reply to %x: %v", q, m)
	}
	if p, err := m.Pack(); err != nil || m.Len() < len(p) {
		t.Fatalf("the reply does not pack again: %v", err)
	}
	if m.Rcode != dns.RcodeSuccess && len(m.Answer) > 0 && m.Rcode != dns.RcodeNameError && m.Rcode != dns.RcodeYXDomain {
		t.Fatalf("answers with rcode %d: %v", m.Rcode, m)
	}
	if m.Rcode != dns.RcodeFormatError && m.Rcode != dns.RcodeNotImplemented {
		asked := &dns.Msg{}
		if err := asked.Unpack(q); err == nil && (len(m.Question) != 1 || m.Question[0] != asked.Question[0]) {
			t.Fatalf("asked %v, replied to %v", asked.Question, m.Question)
		}
	}
	return m
}

// checkCut compares a reply over UDP with the complete reply of the same way.
func checkCut(t *testing.T, q, b, whole []byte) {
	t.Helper()
	var c request
	c.read(q)
	limit := c.v.limit(UDP)
	w := parse(t, whole)
	m := checkReply(t, q, b, limit)
	if m.Truncated && len(whole) <= limit {
		t.Fatalf("truncated %d octets with room for %d", len(whole), limit)
	}
	if !m.Truncated {
		// Only TCP has the keepalive option.
		if got := brief(m); len(whole) <= limit && got != strings.Replace(brief(w), " keepalive 100", "", 1) || section(m.Answer) != section(w.Answer) || section(m.Ns) != section(w.Ns) {
			t.Fatalf("over UDP %s\nover TCP %s", got, brief(w))
		}
		return
	}
	if len(m.Answer) > 0 || len(m.Ns) > 0 && section(m.Ns) != section(w.Ns) {
		t.Fatalf("half a section over UDP: %s", brief(m))
	}
	if opt := m.IsEdns0(); len(m.Extra) > 1 || len(m.Extra) == 1 && opt == nil {
		t.Fatalf("glue in a reply that is cut: %s", brief(m))
	}
}

// checkQuery compares how the fast way and miekg/dns read a query. miekg/dns refuses some options that this server
// ignores.
func checkQuery(t *testing.T, q []byte) {
	t.Helper()
	var v query
	v.read(q)
	m := &dns.Msg{}
	if err := m.Unpack(q); err != nil {
		if !v.opt {
			t.Fatalf("the fast way takes %x: %v", q, err)
		}
		return
	}
	var low [maxName]byte
	n := wireName(low[:], m.Question[0].Name)
	if !bytes.EqualFold(low[:n], v.name()) || m.Question[0].Qtype != v.qtype || m.Question[0].Qclass != dns.ClassINET {
		t.Fatalf("read %q type %d of %v", v.name(), v.qtype, m.Question)
	}
	opt := m.IsEdns0()
	if (opt != nil) != v.opt {
		t.Fatalf("OPT read: %v, of %v", v.opt, m)
	}
	if opt == nil {
		return
	}
	if int(opt.UDPSize()) != v.size || opt.Do() != v.do || opt.Version() != v.version {
		t.Fatalf("read size %d, DO %v, version %d of %v", v.size, v.do, v.version, opt)
	}
	var ecs *dns.EDNS0_SUBNET
	for _, option := range opt.Option {
		if e, ok := option.(*dns.EDNS0_SUBNET); ok {
			ecs = e
		}
	}
	if (ecs != nil) != (v.ecs.data != nil) {
		t.Fatalf("client subnet read: %v, of %v", v.ecs.data != nil, opt)
	}
	if ecs == nil {
		return
	}
	a := v.ecs.addr
	if !a.IsValid() {
		a = netip.IPv4Unspecified()
	}
	if ecs.Family != binary.BigEndian.Uint16(v.ecs.data) || int(ecs.SourceNetmask) != v.ecs.prefix().Bits() || !ecs.Address.Equal(a.AsSlice()) {
		t.Fatalf("read %v of %v", v.ecs.prefix(), ecs)
	}
}
