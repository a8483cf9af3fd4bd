package dnsserver

import (
	"encoding/binary"

	"github.com/miekg/dns"
)

// read reads as much of the packet as it can. If the packet is broken, it reads the part before the error. So the reply
// can have the question and an OPT record.
func (req *request) read(q []byte) {
	at := headerLen
	req.v.end = at
	switch binary.BigEndian.Uint16(q[4:]) { // RFC 9619
	case 0:
	case 1:
		if at = req.readQuestion(q); at == 0 {
			req.broken = true
			return
		}
		req.v.end, req.asked = at, true
	default:
		req.broken = true
		return
	}
	records := int(binary.BigEndian.Uint16(q[6:])) + int(binary.BigEndian.Uint16(q[8:]))
	additional := int(binary.BigEndian.Uint16(q[10:]))
	// A record takes at least 11 octets, so the packet's length limits the loop.
	for i := range records + additional {
		head := skipName(q, at)
		if head == 0 || len(q) < head+10 {
			req.broken = true
			return
		}
		end := head + 10 + int(binary.BigEndian.Uint16(q[head+8:]))
		if len(q) < end {
			req.broken = true
			return
		}
		if i < records {
			req.readRecord(q, at, head, end)
		} else {
			req.readAdditional(q, at, head, end, i == records+additional-1)
		}
		at = end
	}
}

// skipName returns the end of the name at at, 0 if it is broken. A pointer can only lead back to data that were already
// read, so there are no loops (RFC 1035, section 4.1.4). Before the question, there is nothing to which a pointer could
// lead.
func skipName(q []byte, at int) int {
	for start := at; at < len(q) && at-start < maxName; at += 1 + int(q[at]) {
		switch label := q[at]; {
		case label == 0:
			return at + 1
		case label < 1<<6:
		case label < 3<<6 || len(q) < at+2:
			return 0
		default:
			if to := int(binary.BigEndian.Uint16(q[at:]) &^ (3 << 14)); to < headerLen || to >= start {
				return 0
			}
			return at + 2
		}
	}
	return 0
}

// readQuestion reads the question. It returns its end, 0 if it is broken.
func (req *request) readQuestion(q []byte) int {
	if skipName(q, headerLen) == 0 {
		return 0
	}
	name, at, err := dns.UnpackDomainName(q, headerLen)
	if err != nil || len(q) < at+4 {
		return 0
	}
	n := wireName(req.v.low[:maxName], name)
	if n == 0 || !req.v.readName(req.v.low[:n]) {
		return 0
	}
	req.v.qtype, req.class = binary.BigEndian.Uint16(q[at:]), binary.BigEndian.Uint16(q[at+2:])
	req.reply.Question = []dns.Question{{Name: name, Qtype: req.v.qtype, Qclass: req.class}}
	return at + 4
}

// readAdditional reads a record of the additional section. The record starts at at, its type is at head, and it ends at
// end. An OPT record may occur once, at the root (RFC 6891, section 6.1.1). A TSIG must be last (RFC 8945, section
// 5.1).
func (req *request) readAdditional(q []byte, at, head, end int, last bool) {
	switch binary.BigEndian.Uint16(q[head:]) {
	case dns.TypeOPT:
		if req.v.opt || q[at] != 0 {
			req.broken = true
			return
		}
		req.v.readOPT(q[head:])
		// Other versions may have another format for options.
		if req.v.version == 0 && !req.v.options.read(q[head+10:end]) {
			req.v.options = options{}
			req.broken = true
		}
	case dns.TypeTSIG:
		if !last {
			req.broken = true
			return
		}
		rr, _, err := dns.UnpackRR(q[:end], at)
		tsig, ok := rr.(*dns.TSIG)
		if err != nil || !ok || skipName(q, head+10) == 0 || !isComplete(tsig) {
			req.broken = true
			return
		}
		req.tsig, req.tsigAt = tsig, at
	}
}

// readRecord reads a record of the answer or authority section. These cannot have an OPT record (RFC 6891, section
// 6.1.1). A request for an incremental transfer has a SOA with the client's version (RFC 1995, section 3).
func (req *request) readRecord(q []byte, at, head, end int) {
	switch binary.BigEndian.Uint16(q[head:]) {
	case dns.TypeOPT:
		req.broken = true
	case dns.TypeSOA:
		if req.v.qtype != dns.TypeIXFR || isUpdate(q) {
			return
		}
		rr, _, err := dns.UnpackRR(q[:end], at)
		soa, ok := rr.(*dns.SOA)
		if owner := skipName(q, head+10); err != nil || !ok || owner == 0 || skipName(q, owner) != end-soaTail {
			req.broken = true
			return
		}
		req.serial = soa
	}
}

// soaTail is the length of a SOA after its names, in octets (RFC 1035, section 3.3.13).
const soaTail = 5 * 4

// isComplete tells if a TSIG has all fields. miekg/dns also accepts a record that ends between two fields (RFC 8945,
// section 4.2).
func isComplete(t *dns.TSIG) bool {
	var algorithm [maxName]byte
	return int(t.Hdr.Rdlength) == wireName(algorithm[:], t.Algorithm)+16+int(t.MACSize)+int(t.OtherLen)
}
