package dnsserver

import (
	"encoding/binary"

	"github.com/miekg/dns"
)

// The fixed parts of a message (RFC 1035, sections 4.1.1 and 4.1.2).
const (
	headerLen = 12
	maxName   = 255
	maxLabel  = 63

	flagQR     = 0x80 // in octet 2
	maskOpcode = 0x78
	flagAA     = 0x04
	flagTC     = 0x02
	flagRD     = 0x01
	flagCD     = 0x10 // in octet 3
)

// A query has the parts of a query that affect the reply.
type query struct {
	low     [maxName + 1]byte // the name in wire format, lower case. It is written in steps of eight octets
	nameLen int
	end     int // end of the question in the packet
	qtype   uint16
	opt     bool // the query has an OPT record (RFC 6891); the fields below come from it
	do      bool
	version uint8
	size    int // octets that the client accepts over UDP
	options
	// The contents of the reply's OPT record, after admit.
	id          []byte          // NSID
	fresh       [cookieLen]byte // both parts of the cookie, if the query has one
	validCookie bool            // the query has a valid cookie, so its source is not forged
}

func (v *query) name() []byte { return v.low[:v.nameLen] }

// read reads a plain query in place. Such a query has a header, one question in class IN with an uncompressed name, and
// at most an OPT record of version 0. For all other queries, read returns false.
func (v *query) read(q []byte) bool {
	if q[2]&maskOpcode != 0 || binary.BigEndian.Uint16(q[4:]) != 1 ||
		binary.BigEndian.Uint32(q[6:]) != 0 || binary.BigEndian.Uint16(q[10:]) > 1 {
		return false
	}
	if !v.readName(q[headerLen:]) {
		return false
	}
	at := headerLen + v.nameLen
	if len(q) < at+4 || binary.BigEndian.Uint16(q[at+2:]) != dns.ClassINET {
		return false
	}
	v.qtype, v.end = binary.BigEndian.Uint16(q[at:]), at+4
	rest := q[v.end:]
	if q[11] == 0 {
		return len(rest) == 0
	}
	// The root's name, type, size, extended rcode with version and flags, length.
	if len(rest) < optLen || rest[0] != 0 || binary.BigEndian.Uint16(rest[1:]) != dns.TypeOPT {
		return false
	}
	if int(binary.BigEndian.Uint16(rest[9:])) != len(rest)-optLen {
		return false
	}
	v.readOPT(rest[1:])
	return v.version == 0 && v.options.read(rest[optLen:])
}

// readName copies the uncompressed name at the start of b in lower case.
func (v *query) readName(b []byte) bool {
	end := 0
	for ; end < len(b) && b[end] != 0 && b[end] <= maxLabel; end += 1 + int(b[end]) {
	}
	if end >= min(len(b), maxName) || b[end] != 0 {
		return false
	}
	v.nameLen = end + 1
	i := 0
	for ; i < v.nameLen && i+8 <= len(b); i += 8 {
		binary.LittleEndian.PutUint64(v.low[i:], lower(binary.LittleEndian.Uint64(b[i:])))
	}
	for ; i < v.nameLen; i++ {
		v.low[i] = byte(lower(uint64(b[i])))
	}
	return true
}

// lower changes the letters among eight octets to lower case. The lengths of labels are below 'A', so they do not change.
func lower(octets uint64) uint64 {
	const each = 0x0101010101010101
	ascii := octets & (0x7F * each)
	fromA, afterZ := ascii+(0x80-'A')*each, ascii+(0x80-'Z'-1)*each // the highest bit of each octet says it
	return octets | fromA&^afterZ&^octets&(0x80*each)>>2
}
