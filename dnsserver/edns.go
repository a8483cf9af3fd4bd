package dnsserver

import (
	"encoding/binary"
	"net/netip"
	"time"

	"github.com/miekg/dns"
)

const (
	optLen     = 11  // octets of an OPT record without options
	optionHead = 4   // octets for an option's code and length
	paddedTo   = 468 // octets: the length of replies over TLS is a multiple of it (RFC 8467, section 4.1)
)

// extended is an Extended DNS Error (RFC 8914). A reply has it only if the query has an OPT record.
type extended struct {
	code uint16
	text string
}

var (
	failOpen = &extended{dns.ExtendedErrorCodeOther, "all regions down: failing open"} // there is no registered code for this
	stale    = &extended{dns.ExtendedErrorCodeStaleAnswer, "cut off from the regions: steered by the last view"}
	notAuth  = &extended{dns.ExtendedErrorCodeNotAuthoritative, "in no zone of this server"}
	stopping = &extended{dns.ExtendedErrorCodeNotReady, "this server stops: ask another one"}
	notReady = &extended{dns.ExtendedErrorCodeNotReady, "the zone is not there, or expired"}
	onlyIN   = &extended{dns.ExtendedErrorCodeNotSupported, "only class IN"}
	notForIt = &extended{dns.ExtendedErrorCodeProhibited, "not for this client"}
)

// readOPT reads the fixed part of an OPT record, starting at its type (RFC 6891, section 6.1.3).
func (v *query) readOPT(b []byte) {
	v.opt = true
	v.size = int(binary.BigEndian.Uint16(b[2:]))
	v.version = b[5]
	v.do = b[6]&0x80 != 0
}

// options has the options of a query's OPT record that affect the reply. All others are ignored.
type options struct {
	ecs       subnet
	cookie    []byte // both parts, in the packet; nil if there is none
	nsid      bool
	keepalive bool
	padding   bool
}

// read reads options. It returns false if one is malformed: it is truncated, it is a second or malformed client subnet,
// or it is a cookie with an invalid length (RFC 7873, section 5.2.2). Only the first cookie counts.
func (o *options) read(b []byte) bool {
	for len(b) > 0 {
		if len(b) < optionHead {
			return false
		}
		code, n := binary.BigEndian.Uint16(b), optionHead+int(binary.BigEndian.Uint16(b[2:]))
		if len(b) < n {
			return false
		}
		data := b[optionHead:n]
		switch code {
		case dns.EDNS0SUBNET:
			if o.ecs.data != nil || !o.ecs.read(data) {
				return false
			}
		case dns.EDNS0COOKIE:
			if o.cookie != nil {
				break
			}
			if len(data) != clientCookie && (len(data) < 2*clientCookie || len(data) > maxCookie) {
				return false
			}
			o.cookie = data
		case dns.EDNS0NSID:
			o.nsid = true
		case dns.EDNS0TCPKEEPALIVE:
			o.keepalive = true
		case dns.EDNS0PADDING:
			o.padding = true
		}
		b = b[n:]
	}
	return true
}

// admit drops the options that have no meaning from this source or over this transport. It also prepares the reply's
// cookie.
func (v *query) admit(b *BatchContext, source netip.Addr, t Transport) {
	if !v.opt {
		return
	}
	if v.ecs.data != nil && b.Settings.ecsFrom != nil && !b.Settings.ecsFrom.Contains(source) {
		v.ecs = subnet{}
	}
	v.keepalive = v.keepalive && t.isStream() // RFC 7828, section 3.2.1
	v.padding = v.padding && t.isEncrypted()  // RFC 7830, section 6: without encryption, it hides nothing
	if v.nsid {
		v.id = b.Settings.nsid
	}
	if v.cookie != nil {
		good, old := b.Settings.cookies.check(v.cookie, source, uint32(b.Now.Unix()))
		if v.validCookie = good; old {
			v.fresh = b.Settings.cookies[0].make(v.cookie[:clientCookie], source, uint32(b.Now.Unix()))
		} else {
			v.fresh = [cookieLen]byte(v.cookie)
		}
	}
}

// limit returns the most octets of the reply.
func (v *query) limit(t Transport) int {
	switch {
	case t.isStream():
		return maxTCP
	case v.opt:
		return min(max(v.size, plainUDP), maxUDP)
	}
	return plainUDP
}

// A subnet is a client subnet option (RFC 7871, section 6).
type subnet struct {
	data []byte // in the packet; nil if there is no such option
	addr netip.Addr
}

// The positions in the data of a client subnet option.
const (
	subnetLength = 2 // the number of address bits that the sender reveals. The address family is before it
	subnetScope  = 3
	subnetAddr   = 4
)

// read reads a client subnet option of a query. It returns false if the option is malformed:
//   - The address family is unknown. Family 0 is accepted with the length 0.
//   - The source length is longer than an address of the family.
//   - The address has a wrong number of octets for the source length, or bits beyond it.
//   - The scope is not 0.
func (e *subnet) read(b []byte) bool {
	if len(b) < subnetAddr || b[subnetScope] != 0 {
		return false
	}
	family, bits, octets := binary.BigEndian.Uint16(b), int(b[subnetLength]), b[subnetAddr:]
	if len(octets) != (bits+7)/8 || bits%8 != 0 && octets[len(octets)-1]<<(bits%8) != 0 {
		return false
	}
	switch e.data = b; {
	case family == 1 && bits <= 32, family == 0 && bits == 0:
		var n uint32 // a processor cannot read four octets at once that it has just copied one by one
		for i, octet := range octets {
			n |= uint32(octet) << (24 - 8*i)
		}
		var a [4]byte
		binary.BigEndian.PutUint32(a[:], n)
		e.addr = netip.AddrFrom4(a)
	case family == 2 && bits <= 128:
		var a [16]byte
		copy(a[:], octets)
		e.addr = netip.AddrFrom16(a)
	default:
		return false
	}
	return true
}

// subnetOf returns the option for a network.
func subnetOf(network netip.Prefix) subnet {
	a, family := network.Masked().Addr(), byte(1)
	if a.Is6() {
		family = 2
	}
	return subnet{append([]byte{0, family, byte(network.Bits()), 0}, a.AsSlice()[:(network.Bits()+7)/8]...), a}
}

// prefix returns the network. It is not valid if there is no such option.
func (e *subnet) prefix() netip.Prefix {
	if e.data == nil {
		return netip.Prefix{}
	}
	return netip.PrefixFrom(e.addr, int(e.data[subnetLength]))
}

// optSize returns the length of the reply's OPT record without padding. It is 0 if the reply has no OPT record (RFC
// 6891, section 6.1.1).
func (v *query) optSize(ede *extended) int {
	if !v.opt {
		return 0
	}
	n := optLen
	if v.ecs.data != nil {
		n += optionHead + len(v.ecs.data)
	}
	if ede != nil {
		n += optionHead + 2 + len(ede.text)
	}
	if v.id != nil {
		n += optionHead + len(v.id)
	}
	if v.cookie != nil {
		n += optionHead + cookieLen
	}
	if v.keepalive {
		n += optionHead + 2
	}
	return n
}

// appendOPT appends the OPT record to the reply. The reply starts at start in b and may have limit octets.
func (v *query) appendOPT(b []byte, start, limit, rcode, scope int, ede *extended) []byte {
	var do byte
	if v.do {
		do = 0x80
	}
	size := v.optSize(ede)
	pad := -1
	if full := len(b) - start + size + optionHead; v.padding && full <= limit {
		pad = min((full+paddedTo-1)/paddedTo*paddedTo, limit) - full
		size += optionHead + pad
	}
	n := size - optLen
	b = append(b, 0, 0, byte(dns.TypeOPT), maxUDP>>8, maxUDP&0xFF, byte(rcode>>4), 0, do, 0, byte(n>>8), byte(n))
	if v.ecs.data != nil {
		b = append(appendOption(b, dns.EDNS0SUBNET, len(v.ecs.data)), v.ecs.data...)
		b[len(b)-len(v.ecs.data)+subnetScope] = byte(scope)
	}
	if ede != nil {
		b = appendOption(b, dns.EDNS0EDE, 2+len(ede.text))
		b = append(b, byte(ede.code>>8), byte(ede.code))
		b = append(b, ede.text...)
	}
	if v.id != nil {
		b = append(appendOption(b, dns.EDNS0NSID, len(v.id)), v.id...)
	}
	if v.cookie != nil {
		b = append(appendOption(b, dns.EDNS0COOKIE, cookieLen), v.fresh[:]...)
	}
	if v.keepalive {
		const tenths = uint16(idleTime / (100 * time.Millisecond))
		b = binary.BigEndian.AppendUint16(appendOption(b, dns.EDNS0TCPKEEPALIVE, 2), tenths)
	}
	if pad >= 0 {
		b = appendOption(b, dns.EDNS0PADDING, pad)
		b = append(b, padding[:pad]...)
	}
	return b
}

// padding is the content of the padding option.
var padding [paddedTo]byte

// appendOption appends the head of an option that has n octets of data.
func appendOption(b []byte, code uint16, n int) []byte {
	return append(b, byte(code>>8), byte(code), byte(n>>8), byte(n))
}
