// Package wire has the messages of the mesh, and the signatures on them.
package wire

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// What nodes send each other. A message is a kind and its body; it fits one packet:
//
//	KindReport  age in milliseconds (4 bytes), report
//	KindOrder   signed orders
//	KindKeyring the mesh's keys, encrypted for the node that gets them: length (2 bytes), JSON, signature
//	KindDemand  the clients of a region, from a director to the region's agents: see EncodeDemand
//	KindSummary a hash of the versions of all announced lists: see Summary
//	KindLists   announced lists; it is longer than a packet, and travels over a stream: see Exchange
//	KindChallenges  answers for certificate authorities, from a director to another: see Challenges
//
// The age is the time since the report came to, or was made by, the node that sends it. It is outside of the report,
// which is passed on as its agent encoded it. A report that waited, in a queue or in a table, is as old as it is.
const (
	KindReport     = 1
	KindOrder      = 2
	KindKeyring    = 3
	KindDemand     = 6 // earlier builds sent 4 and 5, with other fields
	KindSummary    = 7
	KindLists      = 8
	KindChallenges = 9
)

// stateVersion is the first byte of what push/pull carries:
//
//	stateVersion, name of the sender
//	count (4 bytes), then each: age (4 bytes), length (2 bytes), report
//	numbers of agents that are gone (SignNumbers)
//	signed orders, or nothing of a node whose orders nobody takes
const (
	stateVersion = 3
	MaxReports   = 8192 // parts of reports in all: 10 MB at most, half of what memberlist takes in one push/pull
)

// age is how old something that came at `at` is on the wire: milliseconds, as many as fit.
func age(at, now time.Time) uint32 {
	return uint32(min(max(now.Sub(at).Milliseconds(), 0), math.MaxUint32))
}

func EncodeReport(p *Part, now time.Time) []byte {
	b := make([]byte, 0, 1+4+len(p.Raw))
	b = append(b, KindReport)
	b = binary.BigEndian.AppendUint32(b, age(p.At, now))
	return append(b, p.Raw...)
}

func EncodeOrders(signed []byte) []byte { return append([]byte{KindOrder}, signed...) }

// A Sender is the node that a push/pull or an offer of keys comes from.
type Sender struct {
	Name string
	Addr netip.AddrPort
	Card []byte
}

// A Message is what a packet or a push/pull holds, decoded. Bad counts the reports and orders that were not understood.
type Message struct {
	From         Sender // of a push/pull
	Parts        []*Part
	Numbers      SignedNumbers // of a push/pull
	SignedOrders *SignedOrders // nil if there is none
	Ring         []byte        // sealed
	Demand       *SignedDemand // nil if there is none
	Raw          []byte        // of a packet, to be passed on
	Bad          int

	encoded []agedReport // of a push/pull: reports for DecodeParts
	at      time.Time    // when they came
}

// An agedReport is a report that is not decoded yet.
type agedReport struct {
	age uint32
	raw []byte
}

// DecodeParts decodes so many further reports of a push/pull at most. It says whether there are more.
func (m *Message) DecodeParts(most int) (more bool) {
	now := m.encoded[:min(most, len(m.encoded))]
	m.encoded = m.encoded[len(now):]
	for _, r := range now {
		m.addReport(r.age, r.raw, m.at)
	}
	return len(m.encoded) > 0
}

// Kind is 0 for a push/pull.
func (m *Message) Kind() byte {
	if len(m.Raw) == 0 {
		return 0
	}
	return m.Raw[0]
}

func (m *Message) addReport(age uint32, raw []byte, now time.Time) {
	r, body, signature, err := DecodeReport(raw)
	if err != nil {
		m.Bad++
		return
	}
	m.Parts = append(m.Parts, &Part{Report: r, Raw: raw, Body: body, Signature: signature, At: now.Add(-time.Duration(age) * time.Millisecond)})
}

func (m *Message) addOrders(b []byte, now time.Time) error {
	s, err := DecodeSignedOrders(b, now)
	m.SignedOrders = &s
	return err
}

// DecodePacket reads a packet that came at now. The message keeps b.
func DecodePacket(b []byte, now time.Time) (m Message, err error) {
	d := Decoder{Rest: b}
	m.Raw = b
	switch kind := d.Uint8(); {
	case d.Err != nil:
		return m, d.Err
	case kind == KindReport:
		age := d.uint32()
		if d.Err != nil {
			return m, d.Err
		}
		m.addReport(age, d.Rest, now)
	case kind == KindOrder:
		return m, m.addOrders(d.Rest, now)
	case kind == KindKeyring:
		m.Ring = d.Rest
	case kind == KindDemand:
		m.Demand = &SignedDemand{}
		m.Demand.Demand, m.Demand.Body, m.Demand.Signature, err = DecodeDemand(b)
		return m, err
	default:
		return m, fmt.Errorf("message of kind %d", kind)
	}
	return m, nil
}

// EncodeState is the body of a push/pull: the whole table, numbers of agents that are gone, and all orders, signed, if there are any.
func EncodeState(from string, parts []*Part, numbers, signed []byte, now time.Time) []byte {
	size := 2 + len(from) + 4 + len(numbers) + len(signed)
	for _, p := range parts {
		size += 4 + 2 + len(p.Raw)
	}
	b := make([]byte, 0, size) // at once: it can have megabytes
	b = append(append(b, stateVersion, byte(len(from))), from...)
	b = binary.BigEndian.AppendUint32(b, uint32(len(parts)))
	for _, p := range parts {
		b = binary.BigEndian.AppendUint32(b, age(p.At, now))
		b = binary.BigEndian.AppendUint16(b, uint16(len(p.Raw)))
		b = append(b, p.Raw...)
	}
	return append(append(b, numbers...), signed...)
}

// DecodeState reads a push/pull that came at now. Reports and orders that are not understood are left out and
// counted: one node of another version must not keep the others' from coming in. The message keeps b.
func DecodeState(b []byte, now time.Time) (m Message, err error) {
	if m, err = splitState(b, now); err == nil {
		m.DecodeParts(MaxReports)
	}
	return m, err
}

// splitState reads a push/pull, but leaves its reports encoded.
func splitState(b []byte, now time.Time) (m Message, err error) {
	m.at = now
	d := Decoder{Rest: b}
	if v := d.Uint8(); v != stateVersion {
		return m, fmt.Errorf("state of version %d, only %d is known", v, stateVersion)
	}
	m.From.Name = d.Name(health.MaxRegionName + 1 + health.MaxName)
	n := d.uint32()
	if n > MaxReports {
		return m, fmt.Errorf("state of %d reports, at most %d are accepted", n, MaxReports)
	}
	for i := uint32(0); i < n && d.Err == nil; i++ {
		age := d.uint32()
		if raw := d.Field(); d.Err == nil {
			m.encoded = append(m.encoded, agedReport{age, raw})
		}
	}
	if d.Err == nil {
		m.Numbers = d.numbers()
	}
	if d.Err == nil && len(d.Rest) > 0 {
		d.Err = m.addOrders(d.Rest, now)
	}
	return m, d.Err
}

// WithSender puts a node's address and card before the body of a push/pull.
func WithSender(addr string, card, state []byte) []byte {
	b := append([]byte{byte(len(addr))}, addr...)
	b = append(binary.BigEndian.AppendUint16(b, uint16(len(card))), card...)
	return append(b, state...)
}

// CutSender reads the address and the card that withCard put before something, and returns the rest. The sender has no name yet.
func CutSender(b []byte) (from Sender, rest []byte, err error) {
	d := Decoder{Rest: b}
	from.Addr, err = netip.ParseAddrPort(string(d.Bytes(int(d.Uint8()))))
	from.Card = d.Field()
	return from, d.Rest, cmp.Or(d.Err, err)
}

// DecodeExchange reads a push/pull with the card of its sender.
func DecodeExchange(b []byte, now time.Time) (m Message, err error) {
	if m, err = SplitExchange(b, now); err == nil {
		m.DecodeParts(MaxReports)
	}
	return m, err
}

// SplitExchange does the same, but leaves the reports to DecodeParts. To decode thousands of them takes long.
func SplitExchange(b []byte, now time.Time) (m Message, err error) {
	from, state, err := CutSender(b)
	if err != nil {
		return m, err
	}
	if m, err = splitState(state, now); err == nil {
		from.Name = m.From.Name
		m.From = from
	}
	return m, err
}

// Field reads a length of two bytes and as many bytes.
func (d *Decoder) Field() []byte {
	n := int(d.uint16())
	if d.Err != nil || len(d.Rest) < n {
		d.Err = errShort
		return nil
	}
	return d.Bytes(n)
}

// Detach copies the bytes of the part. Otherwise it would keep the whole message in memory with which it came.
func (p *Part) Detach() {
	if n := len(p.Body); len(p.Raw) > 0 {
		p.Raw = slices.Clone(p.Raw)
		p.Body, p.Signature = p.Raw[:n:n], p.Raw[n:]
	}
}

// A Part is one part of a report as it came.
type Part struct {
	Report
	Raw             []byte    // as the agent encoded it, to be passed on
	Body, Signature []byte    // of raw
	At              time.Time // when its agent sent it, by this node's monotonic clock
	Came            time.Time // when this node got it first; its agent did not send it later
	Signer          KeyID     // the key that it says it is signed by; zero where its region has no keys
}
