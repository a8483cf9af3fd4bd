package dnsserver

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/gaissmai/bart"
	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones"
)

// TransferConfig says which servers may transfer a zone. In a transfer, a service becomes plain records (see
// zones.Service.Unsteered). So secondaries without steering can still answer if all directors fail.
type TransferConfig struct {
	// Networks that may transfer the zone (AXFR, IXFR). Optional. Default: all networks if keys are set, otherwise none.
	Allow []string `mapstructure:"allow"`
	// Names of keys in dns.keys. A request for a transfer must be signed with one of them. Optional, default: no signature
	// is needed.
	Keys []string `mapstructure:"keys"`
	// Names of keys in dns.keys for tools that read the zone and then update it, such as octoDNS. They may transfer the zone from any network, and do not get the steered names. Otherwise such a
	// tool would try to delete these names. Optional.
	UpdateKeys []string `mapstructure:"update_keys"`
	// Secondaries that get a NOTIFY for each new version (RFC 1996), each "address" or "address:port", at most 32. The
	// director signs the NOTIFY with the first key in transfer.keys, if there is one. Optional.
	Notify []string `mapstructure:"notify"`
}

// ZoneConfig has the settings of a zone that concern other servers.
type ZoneConfig struct {
	Key        string // path in the file: "zones[0]"
	Name       string // absolute, lower case
	File       string // absolute path of the copy, if there are primaries
	Transfer   TransferConfig
	Primaries  []PrimaryConfig
	Challenges ChallengesConfig
}

// The limits of transfers.
const (
	maxNotify      = 32              // secondaries of a zone
	maxTransfers   = 16              // at the same time: each holds a connection and occupies a core
	maxTransfersOf = 2               // to one client network; further ones wait
	transferWait   = 2 * time.Second // for a slot, before the transfer is refused: not longer than a shutdown waits
	transferBuffer = 64 << 10        // octets in the kernel's buffer: writes go on when a third is free, so slow clients do not exceed writeTime
	messageRecords = 16 << 10        // octets of uncompressed records in one message: larger messages do not compress better
)

// transferRule is a compiled TransferConfig.
type transferRule struct {
	allow      *bart.Lite // nil: any network
	keys       []*key     // nil: no signature is needed
	updateKeys []*key     // of tools that update the zone
	notify     []string   // "address:port"
}

func compileTransfer(c ZoneConfig, keys map[string]*key, report Reporter) *transferRule {
	at := c.Key + ".transfer"
	r := &transferRule{}
	if c.Transfer.Allow != nil {
		r.allow = networks(at+".allow", c.Transfer.Allow, report)
	}
	r.keys = namedKeys(at+".keys", c.Transfer.Keys, keys, report)
	r.updateKeys = namedKeys(at+".update_keys", c.Transfer.UpdateKeys, keys, report)
	for i, name := range c.Transfer.Keys {
		isSame := func(other string) bool { return dns.CanonicalName(other) == dns.CanonicalName(name) }
		if slices.ContainsFunc(slices.Concat(c.Transfer.UpdateKeys, c.Challenges.Keys), isSame) {
			report(fmt.Sprintf("%s.keys[%d]", at, i), name, "a key that is not in update_keys or challenges.keys. A secondary with such a key would get no steered names")
		}
	}
	if len(c.Transfer.Notify) > maxNotify {
		report(at+".notify", len(c.Transfer.Notify), fmt.Sprintf("at most %d secondaries", maxNotify))
	}
	for i, text := range c.Transfer.Notify {
		address, err := serverAddress(text)
		if err != nil {
			report(fmt.Sprintf("%s.notify[%d]", at, i), text, acceptedServer)
			continue
		}
		r.notify = append(r.notify, address)
	}
	return r
}

// isUsed tells if any secondary may transfer the zone.
func (r *transferRule) isUsed() bool { return r != nil && (r.allow != nil || r.keys != nil) }

// allows tells if the client may transfer the zone.
func (r *transferRule) allows(c *request) bool {
	switch {
	case r != nil && slices.Contains(r.updateKeys, c.key):
		return true
	case !r.isUsed():
		return false
	case r.allow != nil && !r.allow.Contains(c.source):
		return false
	}
	return r.keys == nil || c.key != nil && slices.Contains(r.keys, c.key)
}

// transfer decides if the client may have the transfer, and which records it gets.
func (req *request) transfer() *zones.Zone {
	m := req.snapshot.Set.Find(req.v.name())
	zone := m.Zone
	switch {
	case m.Kind == zones.Unserved:
		req.reply.Rcode, req.ede = dns.RcodeServerFailure, notReady
		return zone
	case m.Kind != zones.Exact || len(zone.Wire) != req.v.nameLen:
		req.reply.Rcode, req.ede = dns.RcodeNotAuth, notAuth // RFC 5936, section 2.2.1
		return zone
	case !req.batch.Settings.transfers[zone.Name].allows(req), req.v.qtype == dns.TypeAXFR && !req.transport.isStream():
		req.refuse(notForIt)
		return zone
	case req.v.qtype == dns.TypeIXFR && req.serial == nil:
		req.reply.Rcode = dns.RcodeFormatError
		return zone
	}
	req.reply.Authoritative = true
	soa := zone.Records[:1]
	current := req.v.qtype == dns.TypeIXFR && !newer(zone.Serial(), req.serial.Serial)
	switch {
	case current || !req.transport.isStream(): // RFC 1995, section 2; over UDP, the client then tries TCP
		req.reply.Answer = append(req.reply.Answer, soa...)
	case req.mayUpdate(zone):
		req.parts = [][]dns.RR{zone.Records[:len(zone.Records)-zone.Steered], soa}
	case req.v.qtype == dns.TypeIXFR:
		if req.parts = req.batch.Journals[zone.Name].since(req.serial.Serial, zone); req.parts == nil {
			req.parts = [][]dns.RR{zone.Records, soa}
		}
	default:
		req.parts = [][]dns.RR{zone.Records, soa}
	}
	return zone
}

// mayUpdate tells if the configuration lists the client's key for updates of a zone.
func (req *request) mayUpdate(zone *zones.Zone) bool {
	s := req.batch.Settings
	return slices.Contains(s.transfers[zone.Name].updateKeys, req.key) || slices.Contains(s.challenges[zone.Name], req.key)
}

// stream sends a transfer message by message. Each message follows its length.
func (req *request) stream(send func(b []byte) error) error {
	var out []byte
	var chunk []dns.RR
	size := 0
	flush := func() error {
		req.reply.Answer = chunk
		out = req.write(append(out[:0], 0, 0), maxTCP)
		binary.BigEndian.PutUint16(out, uint16(len(out)-2))
		req.reply.Question, req.v.end, req.streams = nil, headerLen, true
		chunk, size = chunk[:0], 0
		return send(out)
	}
	for _, part := range req.parts {
		for _, rr := range part {
			n := dns.Len(rr)
			if size > 0 && size+n > messageRecords {
				if err := flush(); err != nil {
					return err
				}
			}
			chunk = append(chunk, rr)
			size += n
		}
	}
	return flush()
}

// isTransfer tells if a query asks for a transfer. It reads only as much as necessary.
func isTransfer(q []byte) bool {
	var v query
	if !isQuery(q) || q[2]&maskOpcode != 0 || !v.readName(q[headerLen:]) || len(q) < headerLen+v.nameLen+2 {
		return false
	}
	t := binary.BigEndian.Uint16(q[headerLen+v.nameLen:])
	return t == dns.TypeAXFR || t == dns.TypeIXFR
}

// errDefect ends a connection after a panic during a transfer.
var errDefect = errors.New("a defect of nearcast")

// transfer answers a query for a transfer on a connection.
func (l *tcpListener) transfer(c *tcpConn, q []byte, batch *BatchContext) (err error) {
	defer l.s.survive(q, func() { err = errDefect })
	r := newRequest(q, c.source, l.t, batch, nil)
	zone := r.answer()
	if r.parts != nil {
		ctx, cancel := context.WithTimeout(context.Background(), transferWait)
		defer cancel()
		if give, err := l.s.transfers.acquire(ctx, clientOf(c.source).String()); err != nil {
			r.parts, r.reply.Rcode = nil, dns.RcodeServerFailure
		} else {
			defer give()
			_ = c.tcp.SetWriteBuffer(transferBuffer) // best effort: without it, slow secondaries lose their connection
		}
	}
	l.s.counters.one(batch.Snapshot.Set, zone, r.v.qtype, r.reply.Rcode, l.t)
	send := func(b []byte) error { return l.send(c, b) }
	if r.parts != nil {
		return r.stream(send)
	}
	out := r.write([]byte{0, 0}, maxTCP)
	binary.BigEndian.PutUint16(out, uint16(len(out)-2))
	return send(out)
}
