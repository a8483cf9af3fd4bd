package dnsserver

import (
	"encoding/binary"

	"github.com/nearcast/nearcast/zones"
)

// A writer appends a reply to b, which may already have data: TCP puts the length before the message.
type writer struct {
	b      []byte
	start  int // start of the message in b
	end    int // end of the room for records in b
	origin int // offset of the zone's name in the message

	// For the header.
	answers, authority, additional int
	truncated                      bool
}

// write appends the reply to the query v, read from q. The reply has at most limit octets.
//
// If an answer does not fit, the answer and authority sections stay empty, and TC is set. Half a section could be
// mistaken for the whole. If only the glue does not fit, it is left out, and TC is set, too. Without the addresses of
// servers below the cut, a referral is useless (RFC 9471). Other additional records are added up to the first RRset
// that does not fit, without TC (RFC 2181, section 9).
//
// An extended error is left out before any record is (RFC 8914, section 3).
func (r *result) write(out, q []byte, v *query, limit int) []byte {
	w := writer{start: len(out)}
	if r.zone != nil {
		w.origin = headerLen + v.nameLen - len(r.zone.Wire)
	}
	for {
		w.b = append(out, q[:v.end]...)
		w.end = w.start + limit - v.optSize(r.ede)
		if w.sections(r) || r.ede == nil {
			break
		}
		r.ede = nil
	}
	if v.opt {
		w.b = v.appendOPT(w.b, w.start, limit, r.rcode, r.scope, r.ede)
		w.additional++
	}
	w.header(r, v.end > headerLen)
	return w.b
}

// reach returns the largest possible end of the records in the reply to the query v, in octets.
func (r *result) reach(v *query) int {
	n := v.end
	for _, set := range r.answer[:r.answers] {
		n += len(set.Packed.Wire)
	}
	for _, set := range [...]*zones.RRset{r.authority, r.proof[0], r.proof[1], r.proof[2], r.glue} {
		if set != nil {
			n += len(set.Packed.Wire)
		}
	}
	for _, set := range r.extra {
		n += len(set.Packed.Wire)
	}
	return n
}

// sections appends the records and counts them. It returns false if not all of them fit.
func (w *writer) sections(r *result) (all bool) {
	first := len(w.b)
	an, fits := w.section(r.answer[:r.answers])
	ns := 0
	if fits {
		ns, fits = w.append(r.authority)
	}
	if fits && r.proof[0] != nil {
		var proofs int
		proofs, fits = w.section(r.proof[:])
		ns += proofs
	}
	if !fits {
		w.b, an, ns = w.b[:first], 0, 0
	}
	ar := 0
	if fits {
		ar, fits = w.append(r.glue)
	}
	if all, w.truncated = fits, !fits; fits {
		for _, set := range r.extra {
			n, fits := w.append(set)
			if all = fits; !fits {
				break
			}
			ar += n
		}
	}
	w.answers, w.authority, w.additional = an, ns, ar
	return all
}

// header turns the query's header into the reply's header. It copies RD and CD (RFC 1035, section 4.1.1; RFC 4035, section 3.2.2) and clears RA, Z and AD.
func (w *writer) header(r *result, asked bool) {
	h := w.b[w.start:][:headerLen]
	flags := flagQR | h[2]&(maskOpcode|flagRD)
	if r.aa {
		flags |= flagAA
	}
	if r.truncated || w.truncated {
		flags |= flagTC
	}
	h[2], h[3] = flags, h[3]&flagCD|byte(r.rcode)&0xF
	counts := uint64(w.answers)<<32 | uint64(w.authority)<<16 | uint64(w.additional)
	if asked {
		counts |= 1 << 48
	}
	binary.BigEndian.PutUint64(h[4:], counts)
}

// section appends RRsets. It returns the number of records, and false if they do not all fit.
func (w *writer) section(sets []*zones.RRset) (records int, ok bool) {
	for _, set := range sets {
		n, ok := w.append(set)
		if !ok {
			return 0, false
		}
		records += n
	}
	return records, true
}

// append appends an RRset. It returns false if the RRset does not fit. nil always fits.
func (w *writer) append(set *zones.RRset) (records int, ok bool) {
	if set == nil {
		return 0, true
	}
	if len(w.b)+len(set.Packed.Wire) > w.end {
		return 0, false
	}
	w.b = set.Packed.Append(w.b, w.start, w.origin)
	return int(set.Packed.Count), true
}
