package dnsserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/semaphore"

	"github.com/nearcast/nearcast/internal/loglimit"
	"github.com/nearcast/nearcast/zones"
)

// PrimaryConfig is a server from which a zone is transferred.
type PrimaryConfig struct {
	// Address of the server, "address" or "address:port".
	Address string `mapstructure:"address"`
	// Name of a key in dns.keys. It signs the director's requests, and the replies must be signed with it. There is
	// one exception: a NOTIFY from this server needs no signature. Optional.
	Key string `mapstructure:"key"`
}

// The limits for zones with primaries. The SOA sets the timers, within these limits.
const (
	maxPrimaries = 8
	minTimer     = 1 * time.Second
	maxTimer     = 24 * time.Hour
	firstRetry   = 1 * time.Second // for a zone without a copy; it doubles each time
	lastRetry    = 1 * time.Minute
	startPace    = time.Millisecond // after a start, the first queries of new zones are spread over this time for each zone
	startTime    = 10 * time.Second // the most for all new zones
	jitterPart   = 10               // timers are up to a tenth shorter, so that zones do not all ask at the same time
)

// A fedRule has the primaries of a zone, and the file for its copy.
type fedRule struct {
	file      string
	primaries []primary
}

type primary struct {
	address string // "address:port"
	host    netip.Addr
	key     *key // nil: unsigned
}

// equal tells if two rules have the same file and primaries.
func (r *fedRule) equal(other *fedRule) bool {
	return r.file == other.file && slices.EqualFunc(r.primaries, other.primaries, func(a, b primary) bool { return a.address == b.address && a.key.equal(b.key) })
}

func compilePrimaries(c ZoneConfig, keys map[string]*key, report Reporter) *fedRule {
	at := c.Key + ".primaries"
	r := &fedRule{file: c.File}
	if len(c.Primaries) > maxPrimaries {
		report(at, len(c.Primaries), fmt.Sprintf("at most %d primaries", maxPrimaries))
	}
	for i, pc := range c.Primaries {
		address, err := serverAddress(pc.Address)
		if err != nil {
			report(fmt.Sprintf("%s[%d].address", at, i), pc.Address, acceptedServer)
			continue
		}
		p := primary{address: address, host: netip.MustParseAddrPort(address).Addr().Unmap()}
		if pc.Key != "" {
			if p.key = keys[dns.CanonicalName(pc.Key)]; p.key == nil {
				report(fmt.Sprintf("%s[%d].key", at, i), pc.Key, "the name of one of dns.keys")
			}
		}
		r.primaries = append(r.primaries, p)
	}
	return r
}

// notified answers a NOTIFY (RFC 1996): a primary reports a newer version. It can be unsigned, also if the primary has
// a key: many primaries do not sign it, and it only makes the refresher ask for the SOA. That reply must be signed.
func (req *request) notified() *zones.Zone {
	m := req.snapshot.Set.Find(req.v.name())
	if m.Zone == nil || len(m.Zone.Wire) != req.v.nameLen {
		req.reply.Rcode, req.ede = dns.RcodeNotAuth, notAuth
		return m.Zone
	}
	rule := req.batch.Settings.fed[m.Zone.Name]
	if rule == nil || !slices.ContainsFunc(rule.primaries, func(p primary) bool {
		return p.host == req.source && (req.key == nil || p.key == nil || p.key == req.key)
	}) {
		req.refuse(notForIt)
		return m.Zone
	}
	req.reply.Authoritative = true
	if req.batch.Notified != nil {
		req.batch.Notified(m.Zone.Name, req.source)
	}
	return m.Zone
}

// A zoneRefresher updates the copies of zones that have primaries. It has one goroutine, started by Server.Serve, and that one
// starts one for each zone.
type zoneRefresher struct {
	s         *Server
	changed   chan struct{} // of capacity 1: settings may have other zones
	questions *keyedSemaphore
	fetches   *keyedSemaphore
	waiting   *semaphore.Weighted // octets of transferred zones that are not in use yet
	warnings  *loglimit.Limiter
	mu        sync.Mutex // guards feeds; only run adds and removes them
	feeds     map[string]*feed
	good      atomic.Uint64 // successful transfers
	bad       atomic.Uint64 // rounds in which no primary replied or had a valid zone
}

// A feed controls the goroutine of a zone.
type feed struct {
	rule    *fedRule // its current rule
	stop    context.CancelFunc
	wake    chan netip.Addr // of capacity 1: ask the primaries now, the one at this address first
	updated chan following  // from updates that a primary has taken
	err     error           // of the last round; guarded by zoneRefresher.mu
}

func newZoneRefresher(s *Server) *zoneRefresher {
	return &zoneRefresher{
		s: s, changed: make(chan struct{}, 1), questions: newKeyedSemaphore(maxQuestions, maxQuestionsOf), fetches: newKeyedSemaphore(maxFetches, maxFetchesOf),
		waiting: semaphore.NewWeighted(maxToBeInstalled), warnings: loglimit.New(s.o.Log, maxWarnings), feeds: map[string]*feed{},
	}
}

// check makes the refresher look for zones that need updates.
func (f *zoneRefresher) check() {
	select {
	case f.changed <- struct{}{}:
	default: // a check is pending already
	}
}

// notified makes the refresher ask a zone's primaries now, first the one that sent the NOTIFY.
func (f *zoneRefresher) notified(zone string, from netip.Addr) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if one := f.feeds[zone]; one != nil {
		one.ask(from)
	}
}

// A following is an update that waits until the copy of its zone has it.
type following struct {
	primary netip.Addr // that took it
	done    chan struct{}
}

// follow gets the newest version of a zone from a primary. It waits until the version is in use, or until the limit is over.
func (f *zoneRefresher) follow(zone string, primary netip.Addr, limit time.Duration) {
	f.mu.Lock()
	one := f.feeds[zone]
	f.mu.Unlock()
	if one == nil {
		return
	}
	u := following{primary, make(chan struct{})}
	select {
	case one.updated <- u:
	default:
		return // the feed hangs, and will ask when it can
	}
	select {
	case <-u.done:
	case <-time.After(limit):
	}
}

// ask makes the feed ask the primaries now. It asks the one at the address first before the others, if the address is
// valid.
func (one *feed) ask(first netip.Addr) {
	select {
	case one.wake <- first:
	default: // it will ask soon anyway
	}
}

// run updates zones until ctx ends.
func (f *zoneRefresher) run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-f.changed:
		}
		fed := f.s.settings().fed
		f.mu.Lock()
		for zone, one := range f.feeds {
			switch rule := fed[zone]; {
			case rule == nil:
				one.stop()
				delete(f.feeds, zone)
			case !rule.equal(one.rule):
				one.rule = rule
				one.ask(netip.Addr{})
			}
		}
		fresh := len(fed) - len(f.feeds)
		for zone, rule := range fed {
			if f.feeds[zone] != nil {
				continue
			}
			each, stop := context.WithCancel(ctx)
			one := &feed{rule: rule, stop: stop, wake: make(chan netip.Addr, 1), updated: make(chan following, maxUpdates)}
			f.feeds[zone] = one
			wait := rand.N(min(time.Duration(fresh)*startPace, startTime))
			running.Go(func() { f.feed(each, zone, one, wait) })
		}
		f.mu.Unlock()
	}
}

// feed updates one zone's copy until ctx ends.
func (f *zoneRefresher) feed(ctx context.Context, zone string, one *feed, wait time.Duration) {
	failures, asked := 0, time.Time{}
	for {
		var first netip.Addr
		var updates []following
		select {
		case <-ctx.Done():
			return
		case u := <-one.updated:
			first, updates = u.primary, append(updates, u)
		case first = <-one.wake:
			pauseFor(ctx, minTimer-time.Since(asked)) // anyone can forge a NOTIFY
		case <-time.After(wait):
		}
		for range len(one.updated) {
			updates = append(updates, <-one.updated)
		}
		asked = time.Now()
		err := f.refresh(ctx, zone, first)
		for _, u := range updates {
			close(u.done)
		}
		if ctx.Err() != nil {
			return
		}
		f.note(zone, err)
		if err == nil {
			failures = 0
		} else if failures++; failures == 1 || f.zone(zone) == nil {
			f.bad.Add(1)
			f.warnings.Log(slog.LevelWarn, "zone not refreshed", "zone", zone, "failures", failures, "error", err)
		}
		var expired bool
		if wait, expired = f.next(ctx, zone, failures); expired {
			failures = 0 // the zone now has no copy, and the primary may be back soon
		}
	}
}

// note stores the result of the last round.
func (f *zoneRefresher) note(zone string, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if one := f.feeds[zone]; one != nil {
		one.err = err
	}
}

// errors returns the errors of the last rounds by zone.
func (f *zoneRefresher) errors() map[string]error {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := map[string]error{}
	for zone, one := range f.feeds {
		if one.err != nil {
			all[zone] = one.err
		}
	}
	return all
}

// A TransferredZone is the state of a zone that has primaries.
type TransferredZone struct {
	Name      string     `json:"name"`      // its domain name
	Serial    *uint32    `json:"serial"`    // of the copy in use; null if the zone cannot be served
	Confirmed *time.Time `json:"confirmed"` // when a primary last sent the zone, or confirmed that the copy is the newest version; null if none ever did
	Error     string     `json:"error"`     // why the last request to the primaries failed; "" if it succeeded
	Expires   *time.Time `json:"expires"`   // when the copy expires if no primary confirms it before; null if the last request succeeded, or if the zone cannot be served
}

// Transferred returns the state of all zones that have primaries.
func (s *Server) Transferred() []TransferredZone {
	all, fed, errs := []TransferredZone{}, s.settings().fed, s.refresher.errors()
	for _, z := range s.o.Snapshot().Set.Zones {
		rule := fed[z.Name]
		if rule == nil {
			continue
		}
		t := TransferredZone{Name: z.Name}
		if z.Absent == "" {
			serial := z.SourceSerial()
			t.Serial = &serial
		}
		if at, err := zones.Confirmed(rule.file); err == nil {
			at = at.UTC()
			t.Confirmed = &at
		}
		if err := errs[z.Name]; err != nil {
			t.Error = strings.ReplaceAll(err.Error(), "\n", "; ") // one line for each primary
			if z.Absent == "" {
				at := time.Now().Add(z.Left()).Round(time.Second).UTC()
				t.Expires = &at
			}
		}
		all = append(all, t)
	}
	return all
}

// zone returns the zone in use, nil if it has no records.
func (f *zoneRefresher) zone(name string) *zones.Zone {
	z := find(f.s.o.Snapshot().Set, name).Zone
	if z == nil || z.Name != name || z.Absent != "" {
		return nil
	}
	return z
}

// next returns the time until the primaries must be asked again. If the copy has expired in the meantime, next takes
// the zone out of service and sets expired.
func (f *zoneRefresher) next(ctx context.Context, zone string, failures int) (wait time.Duration, expired bool) {
	z := f.zone(zone)
	if z == nil {
		return min(firstRetry<<min(max(failures-1, 0), 10), lastRetry), false
	}
	soa := z.SOA.RRs[0].(*dns.SOA)
	seconds := soa.Refresh
	if failures > 0 {
		seconds = soa.Retry
	}
	wait = min(max(time.Duration(seconds)*time.Second, minTimer), maxTimer)
	wait -= rand.N(wait / jitterPart)
	if f.s.settings().fed[zone] == nil {
		return wait, false // a reload removed its primaries, so this feed ends soon
	}
	left := z.Left()
	if left > 0 {
		return min(wait, left+time.Millisecond), false
	}
	switch err := f.s.o.Expire(ctx, zone); {
	case err == nil:
		f.s.o.Log.Error("zone expired: it is not served until a primary confirms it", "zone", zone, "serial", z.Serial())
		return minTimer, true
	case ctx.Err() == nil:
		f.warnings.Log(slog.LevelWarn, "an expired zone is still served", "zone", zone, "error", err)
	}
	return minTimer, false
}

// refresh asks the primaries in order, the one at first before the others, until one provides a newer version. A
// primary with the same version confirms the copy. If a primary has an older version, refresh logs a warning.
func (f *zoneRefresher) refresh(ctx context.Context, zone string, first netip.Addr) error {
	rule := f.s.settings().fed[zone]
	if rule == nil {
		return nil // a reload removed it, so this feed ends soon
	}
	var errs []error
	confirmed, refused := false, false
	for _, p := range rule.inOrder(first) {
		serial, err := f.serial(ctx, zone, p)
		have := f.zone(zone)
		switch {
		case err != nil:
		case have == nil || newer(serial, have.SourceSerial()):
			if err = f.fetchVersion(ctx, zone, rule, p, have); err == nil {
				return nil
			}
			refused = true
		case serial == have.SourceSerial():
			if err = f.confirm(zone, rule.file); err == nil {
				confirmed = true
			}
		default:
			err = fmt.Errorf("its serial %d is older than ours, %d", serial, have.SourceSerial())
			f.warnings.Log(slog.LevelWarn, "a primary is behind", "zone", zone, "primary", p.address, "serial", serial, "ours", have.SourceSerial())
		}
		if err != nil {
			if failed, ok := errors.AsType[*net.OpError](err); ok {
				err = failed.Err // without the address, which is there already
			}
			errs = append(errs, fmt.Errorf("primary %s: %w", p.address, err))
		}
	}
	if confirmed && !refused {
		return nil
	}
	return errors.Join(errs...)
}

// confirm records that the copy of a zone is the newest version. If a reload removed the zone at the same time, its files may be deleted already. Then the
// record must not stay.
func (f *zoneRefresher) confirm(zone, file string) error {
	if err := zones.Confirm(file, time.Now()); err != nil {
		return err
	}
	if now := f.s.settings().fed[zone]; now == nil || now.file != file {
		return os.Remove(zones.Confirmation(file))
	}
	return nil
}

// inOrder returns the primaries. Those at the address first come first.
func (r *fedRule) inOrder(first netip.Addr) []primary {
	there := func(p primary) bool { return p.host == first }
	others := slices.DeleteFunc(slices.Clone(r.primaries), there)
	return append(slices.DeleteFunc(slices.Clone(r.primaries), func(p primary) bool { return !there(p) }), others...)
}
