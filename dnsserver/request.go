package dnsserver

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// slow answers all queries that the fast way does not: broken and unusual packets, other classes and opcodes, and
// aliases that must be followed. It uses the same lookups as the fast way, but makes the records of a reply with miekg/dns, and packs them.
func slow(out, q []byte, source netip.Addr, t Transport, b *BatchContext, meter *Meter) []byte {
	own := b
	if isUpdate(q) { // its reply may come after the caller has reused both
		q, own = slices.Clone(q), new(*b)
	}
	req := newRequest(q, source, t, own, meter)
	zone := req.answer()
	if b.accepted = req.accepted; req.accepted != nil {
		return nil
	}
	if req.parts != nil { // this function sends a single message, but a transfer has many
		req.refuse(notForIt)
	}
	if b.isLimited(t, &req.v, source) {
		switch b.limit(t, &req.v, source, classOf(req.reply.Rcode, len(req.reply.Answer) > 0, req.reply.Authoritative), req.size()) {
		case drop:
			return nil
		case slip:
			req.slip()
		}
	}
	reply := req.write(out, req.v.limit(t))
	meter.query(b.Snapshot.Set, zone, req.v.qtype, req.reply.Rcode, t)
	if req.reply.Opcode == dns.OpcodeNotify {
		meter.notify(req.reply.Rcode)
	}
	return reply
}

func newRequest(q []byte, source netip.Addr, t Transport, b *BatchContext, meter *Meter) *request {
	req := &request{packet: q, source: source, transport: t, batch: b, snapshot: b.Snapshot, meter: meter}
	req.read(q)
	req.v.admit(b, source, t)
	return req
}

// size returns about how long the reply will be, in octets.
func (req *request) size() int {
	m := req.reply
	m.Compress, m.Extra = true, slices.Concat(m.Extra, slices.Concat(req.extra...))
	return m.Len()
}

// slip reduces the reply to the part that makes an honest client try again. A reply without a question has only that
// part.
func (req *request) slip() {
	if !req.asked {
		return
	}
	m := &req.reply
	m.Rcode, m.Answer, m.Ns, m.Extra = req.v.slipRcode(), nil, nil, nil
	m.Truncated = m.Rcode == dns.RcodeSuccess
	req.extra, req.ede, req.scope = nil, nil, 0
}

// A request is one query on the slow way, with the reply while it is being made.
type request struct {
	packet    []byte // the query
	source    netip.Addr
	transport Transport
	batch     *BatchContext
	snapshot  *steer.Snapshot // the same as in batch
	meter     *Meter

	v         query
	class     uint16
	serial    *dns.SOA  // the client's version of a zone; nil if there is none
	tsig      *dns.TSIG // the query's, nil if it is not signed
	tsigAt    int       // where it begins in the packet
	tsigError uint16    // why the signature is not valid, 0 if it is
	key       *key      // the key of the signature
	mac       string    // the MAC that the next signature covers: first the query's, then the last message's
	asked     bool      // the query has a question
	broken    bool      // it is not a valid message, or violates RFC 6891, RFC 7871 or RFC 7873

	reply dns.Msg    // without OPT and TSIG
	extra [][]dns.RR // optional additional records, by RRset
	scope int
	ede   *extended

	parts   [][]dns.RR // the records of a transfer, which are sent in many messages
	streams bool       // the first of these messages has been sent

	accepted *update // nil unless the request is an update that has no reply yet

	traced bool    // for an explanation: keep the visits
	visits []visit // the name in the question, and the targets of aliases
}

// answer decides on the reply. It returns the zone of the question, nil if there is none.
func (req *request) answer() *zones.Zone {
	q := req.packet
	req.reply.Id = binary.BigEndian.Uint16(q)
	req.reply.Response = true
	req.reply.Opcode = int(q[2]&maskOpcode) >> 3
	req.reply.RecursionDesired = q[2]&flagRD != 0
	req.reply.CheckingDisabled = q[3]&flagCD != 0
	known := req.reply.Opcode == dns.OpcodeQuery || req.reply.Opcode == dns.OpcodeNotify || req.reply.Opcode == dns.OpcodeUpdate
	if !known || req.broken {
		req.tsig = nil // do not check the signature, because the query fails anyway
	}
	switch {
	case req.tsig != nil && !req.trusts(q):
		if req.reply.Rcode = dns.RcodeNotAuth; req.tsigError == dns.RcodeFormatError {
			req.tsig, req.reply.Rcode = nil, dns.RcodeFormatError
		}
	case req.v.version != 0 && !req.broken: // for any opcode (RFC 6891, section 6.1.3)
		req.reply.Rcode = dns.RcodeBadVers
	case !known:
		req.reply.Rcode = dns.RcodeNotImplemented
	case req.broken || !req.asked && (req.v.cookie == nil || req.reply.Opcode != dns.OpcodeQuery):
		req.reply.Rcode = dns.RcodeFormatError
	case !req.asked: // the client wants a cookie, or wants to know if its cookie is valid (RFC 7873, section 5.4)
		if len(req.v.cookie) > clientCookie && !req.v.validCookie {
			req.reply.Rcode = dns.RcodeBadCookie
		}
	case req.reply.Opcode == dns.OpcodeUpdate:
		return req.update()
	case req.reply.Opcode == dns.OpcodeNotify && req.v.qtype == dns.TypeSOA && req.class == dns.ClassINET:
		return req.notified()
	case req.reply.Opcode == dns.OpcodeNotify:
		req.reply.Rcode = dns.RcodeNotImplemented
	case req.class == dns.ClassCHAOS:
		req.identify()
	case req.class != dns.ClassINET:
		req.refuse(onlyIN)
	case req.v.qtype == dns.TypeAXFR || req.v.qtype == dns.TypeIXFR:
		return req.transfer()
	case req.explains():
		return req.explain()
	default:
		if zone := req.snapshot.Set.Find(req.v.name()).Zone; req.hides(zone) {
			req.refuse(notForIt)
			return zone
		}
		return req.follow()
	}
	return nil
}

// hides tells if a zone is a catalog that the client may not read (RFC 9432, section 7).
func (req *request) hides(zone *zones.Zone) bool {
	return zone != nil && zone.Catalog && !req.batch.Settings.transfers[zone.Name].allows(req)
}

// trusts tells if the query q has a valid signature from a configured key.
func (req *request) trusts(q []byte) bool {
	req.mac = req.tsig.MAC
	req.key, req.tsigError = req.batch.Settings.verify(q[:req.tsigAt], req.tsig)
	return req.tsigError == 0
}

// refuse refuses the query, with the reason as an extended error.
func (req *request) refuse(why *extended) {
	req.reply.Rcode, req.ede = dns.RcodeRefused, why
}

// write appends the reply, with at most limit octets. It packs the records, and then writes them like the fast way.
func (req *request) write(out []byte, limit int) []byte {
	signature := 0
	if req.tsig != nil {
		signature = dns.Len(req.tsig) - int(req.tsig.MACSize) + maxMAC
	}
	start := len(out)
	r := req.packed()
	out = r.write(out, req.packet, &req.v, limit-signature)
	if req.tsig == nil {
		return out
	}
	b, err := req.signTSIG(out[start:])
	if err != nil {
		return req.failed(out[:start])
	}
	return append(out[:start], b...)
}

// packed returns the reply with packed records. Records that no message can hold make it a truncated reply.
func (req *request) packed() *result {
	m := &req.reply
	r := &result{rcode: m.Rcode, aa: m.Authoritative, zone: root, scope: req.scope, ede: req.ede, truncated: m.Truncated}
	name := ""
	if len(m.Question) > 0 {
		name = m.Question[0].Name
	}
	k, err := zones.NewPacker(name)
	var sets [3]*zones.RRset
	for i, rrs := range [...][]dns.RR{m.Answer, m.Ns, m.Extra} {
		if len(rrs) > 0 && err == nil {
			sets[i], err = k.RRset(rrs)
		}
	}
	if err != nil {
		r.truncated = true
		return r
	}
	r.answer[0], r.answers, r.authority, r.glue = sets[0], 1, sets[1], sets[2]
	for _, rrs := range req.extra {
		set, err := k.RRset(rrs)
		if err != nil {
			break
		}
		r.extra = append(r.extra, set)
	}
	return r
}

// root is the zone of replies with records of several zones: all their names are in it.
var root = &zones.Zone{Name: ".", Wire: []byte{0}}

// failed returns a SERVFAIL reply, for the case that a reply cannot be signed. This should never happen.
func (req *request) failed(out []byte) []byte {
	m := &req.reply
	return append(out, byte(m.Id>>8), byte(m.Id), flagQR|byte(m.Opcode)<<3, dns.RcodeServerFailure, 0, 0, 0, 0, 0, 0, 0, 0)
}
