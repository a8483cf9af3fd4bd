package wire

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// MaxChallenges is the most entries in a message.
const MaxChallenges = 4000

// A Challenge is the last change of one challenge.
type Challenge struct {
	health.Challenge
	Stamp   uint64 // orders the changes: milliseconds by the clock of the director that made it, or more
	Removed bool
	At      time.Time // when it was made, by this node's monotonic clock. A message has the age instead, so wrong clocks do not matter
}

// Replaces tells if a change is newer than another change of the same challenge.
func (c Challenge) Replaces(o Challenge) bool {
	return c.Stamp > o.Stamp || c.Stamp == o.Stamp && o.Removed && !c.Removed
}

// Size returns the bytes of the entry in a message.
func (c Challenge) Size() int { return 2 + len(c.Name) + len(c.Text) + 8 + 1 + 4 }

// Challenges say what a director serves.
type Challenges struct {
	From    string // the director's name
	Whole   bool   // these are all of its entries
	Ask     bool   // it wants to know what the other director serves of them
	Entries []Challenge
}

const (
	flagWhole = 1 << iota
	flagAsk
)

func bit(is bool, flag byte) byte {
	if is {
		return flag
	}
	return 0
}

// Encode returns the message, signed if the director has an identity.
func (m *Challenges) Encode(by *Identity, now time.Time) []byte {
	b := append(append([]byte{KindChallenges, byte(len(m.From))}, m.From...), bit(m.Whole, flagWhole)|bit(m.Ask, flagAsk))
	b = binary.BigEndian.AppendUint16(b, uint16(len(m.Entries)))
	for _, c := range m.Entries {
		b = append(append(b, byte(len(c.Name))), c.Name...)
		b = append(append(b, byte(len(c.Text))), c.Text...)
		b = binary.BigEndian.AppendUint32(append(binary.BigEndian.AppendUint64(b, c.Stamp), bit(c.Removed, 1)), age(c.At, now))
	}
	return by.Sign(ContextChallenges, b)
}

// DecodeChallenges reads a message of KindChallenges that came at now. It also returns the part that is signed, and the signature.
func DecodeChallenges(b []byte, now time.Time) (m Challenges, body, signature []byte, err error) {
	d := Decoder{Rest: b}
	d.Uint8()
	m.From = d.Name(health.MaxName)
	flags, n := d.Uint8(), int(d.uint16())
	if m.Whole, m.Ask = flags&flagWhole != 0, flags&flagAsk != 0; n > MaxChallenges {
		return m, nil, nil, fmt.Errorf("%d challenges, at most %d are accepted", n, MaxChallenges)
	}
	for i := 0; i < n && d.Err == nil; i++ {
		c := Challenge{Challenge: health.Challenge{Name: d.Name(255), Text: d.text(health.MaxChallengeText, health.ValidText)}, Stamp: d.Uint64(), Removed: d.Uint8() != 0}
		c.At = now.Add(-time.Duration(d.uint32()) * time.Millisecond)
		m.Entries = append(m.Entries, c)
	}
	return m, b[:len(b)-len(d.Rest)], d.Rest, d.Err
}
