package dnsserver

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// updateOf returns an update of geo.example.com that adds records.
func updateOf(t testing.TB, records ...string) *dns.Msg {
	t.Helper()
	m := new(dns.Msg).SetUpdate("geo.example.com.")
	for _, text := range records {
		rr, err := dns.NewRR("$ORIGIN geo.example.com.\n" + text)
		if err != nil {
			t.Fatal(err)
		}
		m.Insert([]dns.RR{rr})
	}
	return m
}

// signPacket signs any octets with a header, as the key "good.".
func signPacket(t testing.TB, q []byte, secret string) []byte {
	t.Helper()
	m := &dns.Msg{MsgHdr: dns.MsgHdr{Id: binary.BigEndian.Uint16(q)}}
	signed, _, err := dns.TsigGenerateWithProvider(m.SetTsig("good.", dns.HmacSHA256, tsigFudge, time.Now().Unix()), packetSigner{q, secret}, "", false)
	if err != nil {
		t.Fatal(err)
	}
	whole := append(bytes.Clone(q), signed[headerLen:]...)
	binary.BigEndian.PutUint16(whole[10:], binary.BigEndian.Uint16(q[10:])+1)
	return whole
}

// A packetSigner signs its packet in the place of an empty message.
type packetSigner struct {
	packet []byte
	secret string
}

func (p packetSigner) Generate(empty []byte, t *dns.TSIG) ([]byte, error) {
	secret, err := base64.StdEncoding.DecodeString(p.secret)
	if err != nil {
		return nil, err
	}
	return (&key{algorithm: dns.HmacSHA256, secret: secret}).Generate(slices.Concat(p.packet, empty[headerLen:]), t)
}

func (packetSigner) Verify([]byte, *dns.TSIG) error { return dns.ErrSig }

// A HIP record can have 32,000 pointers to one long name. Unpacked, they take 33 MB.
func TestUpdatesOfStrangersAreNotUnpacked(t *testing.T) {
	s := build(t, nil, nil)
	withTransfers(t, s, TransferConfig{})
	const pointers = 32000
	q, err := updateOf(t, strings.Repeat(strings.Repeat(`\001`, 63)+".", 3)+" 0 HIP 2 00 AA==").Pack()
	if err != nil {
		t.Fatal(err)
	}
	const data = 6 // octets of the record so far
	binary.BigEndian.PutUint16(q[len(q)-data-2:], data+2*pointers)
	q = append(q, bytes.Repeat([]byte{0xC0, byte(skipName(q, headerLen) + 4)}, pointers)...)
	for want, q := range map[int][]byte{dns.RcodeRefused: q, dns.RcodeNotAuth: signPacket(t, q, otherSecret)} {
		var reply []byte
		if n := testing.AllocsPerRun(1, func() { reply = Answer(nil, q, resolver, TCP, s, nil) }); n > pointers/2 || parse(t, reply).Rcode != want {
			t.Errorf("%s after %.0f allocations, want %s", brief(parse(t, reply)), n, rcodeName(want))
		}
	}
}

// FuzzUpdate signs its input, so it is what the owner of a key for challenges can send. In a zone without a primary, he can change only challenges, and
// the director then serves each one that he has added.
func FuzzUpdate(f *testing.F) {
	s := build(f, services(), nil)
	withTransfers(f, s, TransferConfig{})
	s.Settings.challenges["geo.example.com."] = []*key{s.Settings.keys["good."]}
	for _, text := range []string{
		"_acme-challenge TXT a", "_ACME-challenge.x.apps TXT a", "_acme-challenge.a.gone TXT a b", "_acme-challenge.child TXT a", "_acme-challenge.in TXT a",
		"_acme-challenge.moved TXT a", "www A 192.0.2.1", "apps NS ns1", "other TXT a",
	} {
		for _, change := range []func(*dns.Msg, []dns.RR){(*dns.Msg).Insert, (*dns.Msg).Remove, (*dns.Msg).RemoveRRset, (*dns.Msg).RemoveName, (*dns.Msg).Used} {
			m := updateOf(f, "_acme-challenge.www TXT first")
			change(m, updateOf(f, text).Ns)
			m.Id, m.Compress = 1, true
			q, err := m.Pack()
			if err != nil {
				f.Fatal(err)
			}
			f.Add(q)
		}
	}
	f.Fuzz(func(t *testing.T, q []byte) {
		if !isQuery(q) || !isUpdate(q) {
			return
		}
		b := *s
		b.Now = time.Now()
		if Answer(nil, q, resolver, TCP, &b, nil); b.accepted != nil {
			t.Fatalf("%x is accepted without a signature", q)
		}
		q = signPacket(t, q, goodSecret)
		reply := Answer(nil, q, resolver, TCP, &b, nil)
		u := b.accepted
		if u == nil {
			if checkReply(t, q, reply, maxTCP).Rcode == dns.RcodeSuccess {
				t.Fatalf("NOERROR for %x, which changes nothing", q)
			}
			return
		}
		if checkReply(t, q, u.write(nil, plainUDP), plainUDP).IsTsig() == nil || len(u.challenges) == 0 {
			t.Fatalf("%x is accepted with the challenges %v, or its reply has no signature", q, u.challenges)
		}
		for _, c := range u.challenges {
			if !strings.HasPrefix(c.Name, challengeLabel) || find(b.Snapshot.Set, c.Name).Zone.Name != "geo.example.com." {
				t.Fatalf("the key changes %s", c.Name)
			}
			if c.Remove {
				continue
			}
			var served Challenges
			served.Set([]health.Challenge{c.Challenge})
			b.challenges = served.current()
			m := parse(t, Answer(nil, ask(t, c.Name+" TXT"), resolver, TCP, &b, nil))
			if len(m.Answer) != 1 || m.Answer[0].(*dns.TXT).Txt[0] != c.Text {
				t.Fatalf("%+v is served as %s", c, brief(m))
			}
		}
	})
}

// An update that is longer than any query gets its reply, also if no zone has a primary.
func TestLongUpdateWithoutAPrimary(t *testing.T) {
	scene := build(t, nil, nil)
	withTransfers(t, scene, TransferConfig{})
	s := serve(t, serverOf(scene, "127.0.0.1:0"))
	m := updateOf(t, slices.Repeat([]string{"host A 192.0.2.1"}, maxQuery/10)...).SetEdns0(maxUDP, false).SetTsig("good.", dns.HmacSHA256, tsigFudge, time.Now().Unix())
	r, _, err := (&dns.Client{Net: "tcp", Timeout: patience, TsigSecret: map[string]string{"good.": goodSecret}}).Exchange(m, s.Addrs()[0])
	if err != nil || r.Rcode != dns.RcodeRefused || !strings.Contains(edns(r.IsEdns0()), noPrimary.text) {
		t.Errorf("%v %v", r, err)
	}
}

// Transfers to a key that may update have no steered names. A secondary would answer NXDOMAIN for them.
func TestSecondariesHaveNoKeyForUpdates(t *testing.T) {
	for _, z := range []ZoneConfig{
		{Transfer: TransferConfig{Keys: []string{"good"}, UpdateKeys: []string{"Good."}}},
		{Transfer: TransferConfig{Keys: []string{"good"}}, Challenges: ChallengesConfig{Keys: []string{"good"}}},
	} {
		var reported []string
		compileTransfer(z, map[string]*key{"good.": {}}, func(at string, _ any, _ string) { reported = append(reported, at) })
		if !slices.Equal(reported, []string{".transfer.keys[0]"}) {
			t.Errorf("%+v: %q", z, reported)
		}
	}
}
