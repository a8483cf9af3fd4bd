package wire

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// A Demand is what a director tells the agents of a region about their clients.
type Demand struct {
	Director string // its name
	Region   string
	Life     uint64  // the Incarnation of the director: Moved starts at 0 in each life
	Number   uint64  // grows with each one of the director: a thief can repeat old ones
	Queries  float64 // in a second, of all regions. Each director knows only its own
	health.Demand
}

// EncodeDemand returns the message, signed if the director has an identity.
func EncodeDemand(d *Demand, by *Identity) []byte {
	b := append([]byte{KindDemand, byte(len(d.Director))}, d.Director...)
	b = append(append(b, byte(len(d.Region))), d.Region...)
	b = binary.BigEndian.AppendUint64(b, d.Life)
	b = binary.BigEndian.AppendUint64(b, d.Number)
	b = binary.BigEndian.AppendUint64(b, math.Float64bits(d.Moved))
	for _, f := range d.amounts() {
		b = binary.BigEndian.AppendUint64(b, math.Float64bits(*f))
	}
	return by.Sign(ContextDemand, b)
}

// A SignedDemand is a Demand as it came.
type SignedDemand struct {
	Demand
	Body, Signature []byte
}

func (d *Demand) amounts() []*float64 {
	return []*float64{&d.Queries, &d.Share, &d.Before, &d.Guests, &d.Own, (*float64)(&d.Passed), &d.Total, &d.Level}
}

// DecodeDemand reads a message of KindDemand. It also returns the part that is signed, and the signature.
func DecodeDemand(b []byte) (d Demand, body, signature []byte, err error) {
	r := Decoder{Rest: b}
	r.Uint8()
	d.Director, d.Region, d.Life, d.Number = r.Name(health.MaxName), r.Name(health.MaxRegionName), r.Uint64(), r.Uint64()
	d.Moved = math.Float64frombits(r.Uint64()) // can be below 0
	for _, f := range d.amounts() {
		*f = r.amount()
	}
	if r.Err == nil && (max(d.Share, d.Before, d.Guests, d.Own) > 1 || !d.Passed.Valid()) {
		r.Err = fmt.Errorf("demand with parts above 1: %+v", d.Demand)
	}
	if r.Err == nil && (math.IsNaN(d.Moved) || math.IsInf(d.Moved, 0)) {
		r.Err = fmt.Errorf("demand with a sum of changes of %v", d.Moved)
	}
	return d, b[:len(b)-len(r.Rest)], r.Rest, r.Err
}
