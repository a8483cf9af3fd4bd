package zones

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/miekg/dns"
)

const messageHead = 12 // octets before a message's first record, if it has no question

// maxHead is the most octets before the records of a message: its header and the longest question.
const maxHead = 12 + 259

// maxPacked is the most octets in one Packed: a message of 65535 octets, without the part before its records and
// without 254 octets for an OPT record. So a Fixup can hold every offset in a Packed.
const maxPacked = 65535 - maxHead - 254

// Packed is a run of resource records in wire format. Append copies it behind a question. Names are compressed:
//   - An owner name that equals the query name is the pointer 0xC00C.
//   - A name can end in a pointer to the zone's name, or to the known part of the query name, in the question.
//     Append sets these pointers, because their targets depend on the query.
//   - A name can end in a pointer to an earlier name of this run, or of the runs that always stand right before it.
type Packed struct {
	Wire  []byte
	Count uint16  // records
	Fixes []Fixup // ascending by At
}

// A Fixup is a two-byte pointer at offset At of Packed.Wire. Its target is Delta octets after the start of the zone's
// name in the question. Delta is negative for a name below the zone's. If Own is set, the target is Delta octets after
// the start of Wire, and Delta is negative for a name in an earlier run.
type Fixup struct {
	At    uint16
	Delta int16
	Own   bool
}

// MaxPointer is the last octet of a message that a pointer can reach (RFC 1035, section 4.1.4). Longer messages need
// records that one Packer packed for them.
const MaxPointer = 1<<14 - 1

// Pack packs rrs for a question with the name owner in the zone origin. Both are absolute and in lower case. A wildcard
// as owner stands for every query name that it matches.
//
// If owner is "", the query name is not known, as in referrals and denials. Then Pack compresses only names at origin
// or at cut, which is a name between the query name and origin, or "".
//
// Names in rdata are compressed only for the types of RFC 1035 (RFC 3597, section 4). The records keep their TTLs.
func Pack(rrs []dns.RR, owner, cut, origin string) (Packed, error) {
	k, err := newPacker(owner, cut, origin)
	if err != nil {
		return Packed{}, err
	}
	return k.pack(rrs)
}

// pack packs records that will stand right behind the records of earlier calls.
func (k *Packer) pack(rrs []dns.RR) (Packed, error) {
	if k.before += len(k.out.Wire); k.before > MaxPointer {
		k.names = offsets{} // a message with pointers never gets as long as this run's offset
	}
	room := packRooms.Get().(*packRoom)
	defer packRooms.Put(room)
	k.out = Packed{Wire: room.all[:0]}
	defer func() { room.message.Answer = nil }()
	var err error
	for i := 0; i < len(rrs) && err == nil; i++ {
		room.message.Answer = rrs[i : i+1] // packing a message does not change the record, which other sets may share
		var raw []byte
		if raw, err = room.message.PackBuffer(room.one[:]); err == nil {
			err = k.record(raw[messageHead:])
		}
		if err != nil {
			err = fmt.Errorf("packing %s: %w", rrs[i].Header().Name, err)
		}
	}
	if k.out.Wire = slices.Clone(k.out.Wire); err != nil {
		return Packed{}, err
	}
	return k.out, nil
}

// A packRoom is memory that pack needs for a moment. Most records and sets fit into it.
type packRoom struct {
	message  dns.Msg
	one, all [1024]byte
}

var packRooms = sync.Pool{New: func() any { return new(packRoom) }}

// Append appends the records to b and returns the longer slice. The message starts at offset start of b, and has at
// most MaxPointer octets. The zone's name starts at offset origin of the message. Append does not allocate if b has
// room.
func (p *Packed) Append(b []byte, start, origin int) []byte {
	b0 := len(b)
	b = append(b, p.Wire...)
	for _, f := range p.Fixes {
		to := origin + int(f.Delta)
		if f.Own {
			to = b0 - start + int(f.Delta)
		}
		b[b0+int(f.At)] = 0xC0 | byte(to>>8)
		b[b0+int(f.At)+1] = byte(to)
	}
	return b
}

// NewRRset makes an RRset from records with the same name, type and TTL. It packs them as Pack does, and keeps rrs.
func NewRRset(rrs []dns.RR, owner, cut, origin string) (*RRset, error) {
	k, err := newPacker(owner, cut, origin)
	if err != nil {
		return nil, err
	}
	return k.RRset(rrs)
}

// RRset packs records that will stand right behind the records of earlier calls. It keeps rrs.
func (k *Packer) RRset(rrs []dns.RR) (*RRset, error) {
	if len(rrs) == 0 {
		return nil, errors.New("an RRset without records")
	}
	p, err := k.pack(rrs)
	if err != nil {
		return nil, err
	}
	h := rrs[0].Header()
	return &RRset{Type: h.Rrtype, TTL: h.Ttl, RRs: rrs, Packed: p}, nil
}

// A Packer compresses records against the known part of a question, and against each other.
type Packer struct {
	out    Packed
	before int     // octets of the runs before out
	names  offsets // of the names written so far, from the start of the first run; they keep their case
	owner  string  // the query name in wire format; "" if not known
	known  string  // the longest known suffix of the query name
	origin int     // offset of the zone's name in known
}

// NewPacker returns a packer for all records of one reply, from any zone. question is the name in the question, "" if the
// reply has no question. The records' origin is the root.
func NewPacker(question string) (*Packer, error) { return newPacker(question, "", ".") }

func newPacker(owner, cut, origin string) (*Packer, error) {
	zone, err := wireName(origin)
	if err != nil {
		return nil, err
	}
	return newPackerIn(zone, owner, cut)
}

// newPackerIn is newPacker for a zone's name in wire format.
func newPackerIn(zone, owner, cut string) (k *Packer, err error) {
	k = &Packer{known: zone}
	if suffix := cmp.Or(owner, cut); suffix != "" {
		if k.known, err = wireName(suffix); err != nil {
			return nil, err
		}
	}
	if owner != "" {
		k.owner = k.known
	}
	if owner != "" && isWildcard(k.known) {
		k.known = parent(k.known)
	}
	if k.origin = len(k.known) - len(zone); !isWithin(k.known, zone) {
		return nil, fmt.Errorf("%s is not within %s", cmp.Or(owner, cut), textName(zone))
	}
	return k, nil
}

// rdataNames lists the types whose names may be compressed. skip is the number of octets before the names in rdata,
// names is their number.
var rdataNames = map[uint16]struct{ skip, names int }{
	dns.TypeNS: {0, 1}, dns.TypeMD: {0, 1}, dns.TypeMF: {0, 1}, dns.TypeCNAME: {0, 1}, dns.TypeSOA: {0, 2},
	dns.TypeMB: {0, 1}, dns.TypeMG: {0, 1}, dns.TypeMR: {0, 1}, dns.TypePTR: {0, 1}, dns.TypeMINFO: {0, 2}, dns.TypeMX: {2, 1},
}

var errShort = errors.New("record is cut short")

// record adds one record, which is not compressed yet.
func (k *Packer) record(raw []byte) error {
	w := &k.out.Wire
	n := nameLen(raw)
	if n == 0 || len(raw) < n+10 {
		return errShort
	}
	if k.owner != "" && equalNames(raw[:n], k.owner) {
		*w = append(*w, 0xC0, 12)
	} else {
		k.name(raw[:n])
	}
	head, rdata := raw[n:n+10], raw[n+10:]
	*w = append(*w, head...)
	start := len(*w)
	t := rdataNames[binary.BigEndian.Uint16(head)]
	if len(rdata) < t.skip {
		return errShort
	}
	*w = append(*w, rdata[:t.skip]...)
	rdata = rdata[t.skip:]
	for range t.names {
		n := nameLen(rdata)
		if n == 0 {
			return errShort
		}
		k.name(rdata[:n])
		rdata = rdata[n:]
	}
	*w = append(*w, rdata...)
	if len(*w) > maxPacked {
		return fmt.Errorf("the records together exceed %d octets, the most that a message holds", maxPacked)
	}
	binary.BigEndian.PutUint16((*w)[start-2:], uint16(len(*w)-start))
	k.out.Count++
	return nil
}

// name adds a name. Its longest suffix that stands in the question, or was written before, becomes a pointer.
func (k *Packer) name(name []byte) {
	i := 0
	for name[i] != 0 {
		if k.stands(name[i:]) {
			k.pointer(name[:i], len(k.known)-len(name[i:])-k.origin, false)
			return
		}
		if at, ok := k.names.find(name[i:]); ok {
			k.pointer(name[:i], at-k.before, true)
			return
		}
		k.remember(name[i:], k.before+len(k.out.Wire)+i)
		i += 1 + int(name[i])
	}
	k.out.Wire = append(k.out.Wire, name...)
}

// remember stores the offset of a name, if a pointer can still reach it behind the longest question.
func (k *Packer) remember(name []byte, at int) {
	if at <= MaxPointer-maxHead {
		k.names.add(name, at)
	}
}

// offsets has the offsets of names. Most packers see only a few names, and a map for them would take longer than all the rest.
type offsets struct {
	few  []byte // each name, followed by its offset in two octets
	more map[string]int
}

const fewOffsets = 128 // octets

func (o *offsets) add(name []byte, at int) {
	if o.few == nil {
		o.few = make([]byte, 0, fewOffsets)
	}
	if len(o.few)+len(name)+2 <= fewOffsets {
		o.few = binary.BigEndian.AppendUint16(append(o.few, name...), uint16(at))
		return
	}
	if o.more == nil {
		o.more = map[string]int{}
	}
	o.more[string(name)] = at
}

func (o *offsets) find(name []byte) (at int, ok bool) {
	for rest := o.few; len(rest) > 0; rest = rest[nameLen(rest)+2:] {
		if bytes.HasPrefix(rest, name) {
			return int(binary.BigEndian.Uint16(rest[len(name):])), true
		}
	}
	at, ok = o.more[string(name)]
	return at, ok
}

// pointer adds labels and a pointer. It does not check the length of the run: record does that when the record is
// complete.
func (k *Packer) pointer(labels []byte, delta int, own bool) {
	k.out.Wire = append(k.out.Wire, labels...)
	if at := len(k.out.Wire); at <= maxPacked {
		k.out.Fixes = append(k.out.Fixes, Fixup{At: uint16(at), Delta: int16(delta), Own: own})
	}
	k.out.Wire = append(k.out.Wire, 0xC0, 0)
}

// stands tells if name is a suffix of the known part of the query name.
func (k *Packer) stands(name []byte) bool {
	suffix := k.known
	for len(suffix) > len(name) {
		suffix = parent(suffix)
	}
	return equalNames(name, suffix)
}
