package dnsserver

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/zones"
)

// The limits of updates (RFC 2136).
const (
	maxUpdates     = 256                     // that wait for other servers at the same time: each has a goroutine
	updateTime     = 1500 * time.Millisecond // until all directors serve a challenge. Clients wait for 2 s or more
	primaryDial    = time.Second             // until the next primary is tried
	maxUpdateLines = 200                     // in the log in a minute: two certificates with the most names
)

// Why an update is refused. The texts are short, because a reply over UDP must have room for them.
var (
	unsignedUpdate  = &extended{dns.ExtendedErrorCodeProhibited, "sign the update with a key of dns.keys"}
	notAZone        = &extended{dns.ExtendedErrorCodeNotAuthoritative, "this server has no zone with this name"}
	steeredUpdate   = &extended{dns.ExtendedErrorCodeProhibited, "this name belongs to a service: change it in nearcast.yaml, or where it is announced"}
	noPrimary       = &extended{dns.ExtendedErrorCodeNotSupported, "the zone has no primary: edit its zone file, or set zones[].primaries"}
	signedElsewhere = &extended{dns.ExtendedErrorCodeNotSupported, "the directors cannot sign this record: set zones[].dnssec.keys"}
	otherKey        = &extended{dns.ExtendedErrorCodeProhibited, "add this key to zones[].challenges.keys"}
	nameInUse       = &extended{dns.ExtendedErrorCodeProhibited, "the zone file has records for this name, or delegates it: remove them"}
	oddChallenge    = &extended{dns.ExtendedErrorCodeNotSupported, "a challenge is one TXT string without spaces, and has no prerequisites"}
	tooManyUpdates  = &extended{dns.ExtendedErrorCodeOther, "too many updates at once: try again"}
	silentPrimary   = &extended{dns.ExtendedErrorCodeNoReachableAuthority, "no primary answers: see the log of this server"}
)

// An update is a request that is accepted, and whose reply has to wait for other servers.
type update struct {
	*request
	zone       *zones.Zone
	names      []string                 // that it changes, for the log
	challenges []health.ChallengeChange // nil: it goes to the primary
}

func isUpdate(q []byte) bool { return int(q[2]&maskOpcode)>>3 == dns.OpcodeUpdate }

// update refuses an update, or accepts it. Then req.accepted is set, and the reply is not ready yet. The signature has been verified.
func (req *request) update() *zones.Zone {
	if req.v.qtype != dns.TypeSOA { // RFC 2136, section 3.1.1
		req.reply.Rcode = dns.RcodeFormatError
		return nil
	}
	set := req.snapshot.Set
	zone := set.Find(req.v.name()).Zone
	if zone == nil || len(zone.Wire) != req.v.nameLen || req.class != dns.ClassINET {
		req.reply.Rcode, req.ede = dns.RcodeNotAuth, notAZone
		return nil
	}
	if req.key == nil { // a primary that trusts the addresses of directors would take it
		req.refuse(unsignedUpdate)
		return zone
	}
	var m dns.Msg
	if m.Unpack(req.packet) != nil { // only now: compressed names can make it 500 times as large
		req.reply.Rcode = dns.RcodeFormatError
		return zone
	}
	u := &update{request: req, zone: zone}
	for _, rr := range m.Ns {
		u.names = append(u.names, dns.CanonicalName(rr.Header().Name))
	}
	var whyNot *extended
	u.challenges, whyNot = req.challengesOf(&m, zone)
	switch {
	case u.challenges != nil:
		req.accepted = u
	case slices.ContainsFunc(slices.Concat(m.Answer, m.Ns), func(rr dns.RR) bool { return isSteered(set, zone, rr.Header()) }):
		req.refuse(steeredUpdate)
	case req.batch.Settings.fed[zone.Name] != nil:
		req.accepted = u
	default:
		req.refuse(whyNot)
	}
	if req.accepted == nil && req.batch.refusedUpdate != nil {
		req.batch.refusedUpdate(u)
	}
	return zone
}

// challengesOf returns the changes of an update that has only challenges. Otherwise it says why a zone without a primary refuses the update.
func (req *request) challengesOf(m *dns.Msg, zone *zones.Zone) ([]health.ChallengeChange, *extended) {
	if len(m.Ns) == 0 || slices.ContainsFunc(m.Ns, func(rr dns.RR) bool {
		h := rr.Header()
		return !isChallengeName(dns.CanonicalName(h.Name)) || h.Rrtype != dns.TypeTXT && h.Rrtype != dns.TypeANY
	}) {
		return nil, noPrimary
	}
	if !slices.Contains(req.batch.Settings.challenges[zone.Name], req.key) {
		return nil, otherKey
	}
	if zone.IsSigned() && !zone.Signer.Signs() {
		return nil, signedElsewhere
	}
	if len(m.Answer) > 0 {
		return nil, oddChallenge
	}
	var changes []health.ChallengeChange
	for _, rr := range m.Ns {
		h := rr.Header()
		c := health.ChallengeChange{Challenge: health.Challenge{Name: dns.CanonicalName(h.Name)}, Remove: h.Class != dns.ClassINET}
		switch found := find(req.snapshot.Set, c.Name); {
		case found.Zone != zone:
			return nil, notAZone
		case found.Kind == zones.Unserved:
			return nil, notReady
		case !found.IsVacant():
			return nil, nameInUse
		}
		switch txt, _ := rr.(*dns.TXT); { // RFC 2136, section 2.5
		case h.Class == dns.ClassANY && h.Rdlength == 0:
		case (h.Class == dns.ClassINET || h.Class == dns.ClassNONE) && txt != nil && len(txt.Txt) == 1 && isPlainText(txt.Txt[0]):
			c.Text = txt.Txt[0]
		default:
			return nil, oddChallenge
		}
		changes = append(changes, c)
	}
	return changes, nil
}

// find looks up an absolute name.
func find(set *zones.Set, name string) zones.Match {
	var wire [maxName]byte
	n := wireName(wire[:], name)
	if n == 0 {
		return zones.Match{}
	}
	return set.Find(wire[:n])
}

// isSteered tells if a record of an update is about the records of a service. The primary does not know them. If it took a record that collides with a configured
// service, directors would refuse all later versions of the zone. Other types at the name of a service are allowed, such as MX.
func isSteered(set *zones.Set, zone *zones.Zone, h *dns.RR_Header) bool {
	name, adds := dns.CanonicalName(h.Name), h.Class == dns.ClassINET
	if adds && (h.Rrtype == dns.TypeNS && name != zone.Name || h.Rrtype == dns.TypeDNAME) && slices.ContainsFunc(set.Services, func(s *zones.Service) bool {
		hides := func(n string) bool { return dns.IsSubDomain(name, n) && (h.Rrtype == dns.TypeNS || n != name) }
		return s.Zone == zone && (hides(s.Name) || slices.ContainsFunc(s.Names, hides))
	}) {
		return true
	}
	m := find(set, name)
	if m.Kind != zones.Exact || m.Zone != zone || m.Node.Service == nil {
		return false
	}
	isAll := h.Rrtype == dns.TypeANY && m.Node.Sets == nil // "delete the name" can only mean the service
	return m.Node.Service.CNAME || isAll || h.Rrtype == dns.TypeA || h.Rrtype == dns.TypeAAAA || h.Rrtype == dns.TypeCNAME
}

// finishLater finishes an update on a goroutine of its own, and then sends the reply. So a worker does not wait.
func (s *Server) finishLater(u *update, send func(reply []byte)) {
	if !s.updates.TryAcquire(1) {
		send(s.conclude(u, dns.RcodeServerFailure, tooManyUpdates))
		return
	}
	s.updating.Go(func() {
		defer s.updates.Release(1)
		if reply := s.finishAcquired(u); reply != nil {
			send(reply)
		}
	})
}

// finish waits for the other servers, and returns the reply to an update. It is nil after a panic.
func (s *Server) finish(u *update) []byte {
	if !s.updates.TryAcquire(1) {
		return s.conclude(u, dns.RcodeServerFailure, tooManyUpdates)
	}
	defer s.updates.Release(1)
	return s.finishAcquired(u)
}

func (s *Server) finishAcquired(u *update) (reply []byte) {
	defer s.survive(u.packet, func() { reply = nil })
	if u.challenges != nil {
		if err := s.o.Challenge(u.challenges, updateTime); err != nil {
			return s.conclude(u, dns.RcodeServerFailure, &extended{dns.ExtendedErrorCodeOther, fmt.Sprintf("%.200v", err)})
		}
		return s.conclude(u, dns.RcodeSuccess, nil)
	}
	reply, from, err := s.forward(u)
	if err != nil {
		s.updateLog.Log(slog.LevelWarn, "no primary answers an update: see if it runs, and if this director reaches it over TCP", "zone", u.zone.Name, "error", err)
		return s.conclude(u, dns.RcodeServerFailure, silentPrimary)
	}
	rcode := int(reply[3] & 0xF)
	if rcode == dns.RcodeSuccess { // some tools read their change back at once
		s.refresher.follow(u.zone.Name, from.host, updateTime)
	}
	s.countUpdate(u, rcode, "from the primary "+from.address)
	return reply
}

// conclude returns this server's own reply to an update.
func (s *Server) conclude(u *update, rcode int, why *extended) []byte {
	u.reply.Rcode, u.ede = rcode, why
	s.countUpdate(u, rcode, "")
	return u.write(nil, u.v.limit(u.transport))
}

func (s *Server) countUpdate(u *update, rcode int, source string) {
	s.counters.one(u.snapshot.Set, u.zone, u.v.qtype, rcode, u.transport)
	s.logUpdate(u, rcode, source)
}

// logUpdate logs an update with a valid signature, in the form of the audit log. Few clients show extended errors, so the line has the text, too.
func (s *Server) logUpdate(u *update, rcode int, source string) {
	level, effect := slog.LevelWarn, strings.TrimSpace(dns.RcodeToString[rcode]+" "+source)
	if rcode == dns.RcodeSuccess {
		level = slog.LevelInfo
	}
	if u.ede != nil {
		effect += ": " + u.ede.text
	}
	what := "update " + u.zone.Name
	if names := slices.Compact(u.names); len(names) == 1 {
		what = "update " + names[0]
	} else if len(names) > 1 {
		what = fmt.Sprintf("update %s and %d more", names[0], len(names)-1)
	}
	s.updateLog.Log(level, "audit", "who", "key "+u.key.name, "from", u.source, "what", what, "effect", effect)
}

// forward sends an update to the first primary that takes a connection (RFC 2136, section 6), and returns its reply. Both keep their signatures, so the primary
// decides what the client's key may change. An update is sent only once: a primary may have made the change although its reply is lost.
func (s *Server) forward(u *update) (reply []byte, from primary, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), exchangeTimeout)
	defer cancel()
	for _, p := range u.batch.Settings.fed[u.zone.Name].primaries {
		d := s.dialer("tcp", p.address)
		d.Timeout = primaryDial
		conn, failed := d.DialContext(ctx, "tcp", p.address)
		if failed != nil {
			err = errors.Join(err, failed)
			continue
		}
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		if reply, err = roundTrip(conn, u.packet); err == nil && (len(reply) < headerLen || !slices.Equal(reply[:2], u.packet[:2]) || isQuery(reply) || len(reply) > u.v.limit(u.transport)) {
			err = errors.New("not a reply to this update")
		}
		if err != nil {
			return nil, p, fmt.Errorf("%s: %w", p.address, cmp.Or(ctx.Err(), err))
		}
		return reply, p, nil
	}
	return nil, from, err
}

// roundTrip sends a message over a stream, and reads one.
func roundTrip(conn io.ReadWriter, message []byte) ([]byte, error) {
	if _, err := conn.Write(withLength(message)); err != nil {
		return nil, err
	}
	var head [2]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return nil, err
	}
	reply := make([]byte, binary.BigEndian.Uint16(head[:]))
	_, err := io.ReadFull(conn, reply)
	return reply, err
}

// withLength returns a message with its length before it.
func withLength(message []byte) []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(len(message))), message...)
}
