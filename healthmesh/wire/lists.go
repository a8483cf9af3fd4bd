package wire

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

const maxMemberName = health.MaxRegionName + 1 + health.MaxName

// A Summary lets a director find out if a node has other lists of announced names.
type Summary struct {
	From  string // the name of the node in the mesh
	Sum   uint64 // of the versions of all lists
	Nonce uint64 // not 0 if the node wants an Exchange even if the lists are the same
}

// Encode returns the message.
func (s Summary) Encode() []byte {
	b := append([]byte{KindSummary, byte(len(s.From))}, s.From...)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, s.Sum), s.Nonce)
}

// DecodeSummary reads a message of KindSummary.
func DecodeSummary(b []byte) (Summary, error) {
	d := Decoder{Rest: b}
	d.Uint8()
	return Summary{d.Name(maxMemberName), d.Uint64(), d.Uint64()}, d.Err
}

// An Exchange has the versions of a node's lists, and the lists that the other node lacks.
type Exchange struct {
	From  string    // the name of the node in the mesh
	Step  uint8     // 1 answers a Summary. Each reply has the next number
	Nonce uint64    // of the Summary
	Time  time.Time // by the sender's clock
	Lists []ListOf  // of all regions in the sender's configuration
}

// ListOf is the version of a region's list, and maybe the list itself.
type ListOf struct {
	Region      string
	Number, Sum uint64
	Encoded     []byte // empty if the list is not sent
}

// Encode returns the message, signed if the node has an identity.
func (e *Exchange) Encode(by *Identity) []byte {
	b := append(append([]byte{KindLists, byte(len(e.From))}, e.From...), e.Step)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, e.Nonce), uint64(e.Time.UnixMilli()))
	b = binary.BigEndian.AppendUint16(b, uint16(len(e.Lists)))
	for _, l := range e.Lists {
		b = append(append(b, byte(len(l.Region))), l.Region...)
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, l.Number), l.Sum)
		b = append(binary.BigEndian.AppendUint32(b, uint32(len(l.Encoded))), l.Encoded...)
	}
	return by.Sign(ContextLists, b)
}

// DecodeExchangeOfLists reads a message of KindLists. It also returns the part that is signed, and the signature. The exchange keeps b.
func DecodeExchangeOfLists(b []byte) (e Exchange, body, signature []byte, err error) {
	d := Decoder{Rest: b}
	d.Uint8()
	e = Exchange{From: d.Name(maxMemberName), Step: d.Uint8(), Nonce: d.Uint64(), Time: time.UnixMilli(int64(d.Uint64()))}
	n := int(d.uint16())
	if n > health.MaxRegions {
		return e, nil, nil, errors.New("lists of too many regions")
	}
	for i := 0; i < n && d.Err == nil; i++ {
		l := ListOf{Region: d.Name(health.MaxRegionName), Number: d.Uint64(), Sum: d.Uint64()}
		l.Encoded = d.Bytes(int(min(d.uint32(), uint32(len(b)))))
		e.Lists = append(e.Lists, l)
	}
	return e, b[:len(b)-len(d.Rest)], d.Rest, d.Err
}
