package dnsserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/loglimit"
	"github.com/nearcast/nearcast/zones"
)

const acceptedServer = `"address" or "address:port", such as 192.0.2.1 or [2001:db8::1]:53`

// serverAddress returns the "address:port" of a server. The default port is 53.
func serverAddress(text string) (string, error) {
	if a, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(a, 53).String(), nil
	}
	p, err := netip.ParseAddrPort(text)
	if err == nil && p.Port() == 0 {
		err = errors.New("port 0")
	}
	return p.String(), err
}

// The limits of NOTIFY (RFC 1996, section 3.6).
const (
	notifyTries = 6               // after these, the secondary's refresh timer must do
	notifyPause = 2 * time.Second // after the first try; it doubles each time
	notifyOnce  = 32              // messages at the same time
	notifyOf    = 4               // to one secondary, so that a dead one does not delay the others
	notifyTime  = 2 * time.Second // for a reply
)

// A notifier tells secondaries about new versions. It has one goroutine, started by Server.Serve, and that one starts
// one for each secondary of a zone that must be told.
type notifier struct {
	s        *Server
	changed  chan struct{} // of capacity 1: there may be new versions
	slots    *keyedSemaphore
	warnings *loglimit.Limiter
	mu       sync.Mutex // guards notices
	notices  map[secondary]*notice
}

type secondary struct{ zone, address string }

// A notice is the last message to a secondary, sent or in progress. A reload keeps the notices of zones whose version
// did not change.
type notice struct {
	serial uint32
	stop   context.CancelFunc
}

func newNotifier(s *Server) *notifier {
	return &notifier{s: s, changed: make(chan struct{}, 1), slots: newKeyedSemaphore(notifyOnce, notifyOf), warnings: loglimit.New(s.o.Log, maxWarnings), notices: map[secondary]*notice{}}
}

// check makes the notifier look for new versions.
func (n *notifier) check() {
	select {
	case n.changed <- struct{}{}:
	default: // a check is pending already
	}
}

// run tells secondaries about the first versions and all changes, until ctx ends.
func (n *notifier) run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.changed:
		}
		wanted := n.wanted()
		n.mu.Lock()
		for to, old := range n.notices {
			if z := wanted[to]; z == nil || z.Serial() != old.serial {
				old.stop()
				delete(n.notices, to)
			}
		}
		for to, z := range wanted {
			if n.notices[to] != nil {
				continue
			}
			each, stop := context.WithCancel(ctx)
			this := &notice{z.Serial(), stop}
			n.notices[to] = this
			running.Go(func() {
				defer stop()
				if !n.notifyOne(each, to, z) {
					n.forget(to, this)
				}
			})
		}
		n.mu.Unlock()
	}
}

// wanted returns all secondaries that must be told, with their zones.
func (n *notifier) wanted() map[secondary]*zones.Zone {
	wanted, snapshot := map[secondary]*zones.Zone{}, n.s.o.Snapshot()
	settings := settingsOf(snapshot)
	for _, z := range snapshot.Set.Zones {
		if rule := settings.transfers[z.Name]; rule != nil && z.Absent == "" {
			for _, address := range rule.notify {
				wanted[secondary{z.Name, address}] = z
			}
		}
	}
	return wanted
}

// forget removes the notice of a secondary that did not reply. So the next reload tries again.
func (n *notifier) forget(to secondary, this *notice) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.notices[to] == this {
		delete(n.notices, to)
	}
}

// notifyOne tells one secondary about the zone's version, until it replies.
func (n *notifier) notifyOne(ctx context.Context, to secondary, z *zones.Zone) (told bool) {
	pause := notifyPause
	for try := 1; ; try++ {
		give, err := n.slots.acquire(ctx, to.address)
		if err != nil {
			return false
		}
		err = n.s.notify(ctx, z, to.address)
		give()
		switch {
		case err == nil:
			n.s.o.Log.Info("secondary notified", "zone", z.Name, "secondary", to.address, "serial", z.Serial())
			return true
		case ctx.Err() != nil:
			return false
		case try == notifyTries:
			n.warnings.Log(slog.LevelWarn, "secondary does not reply to NOTIFY", "zone", z.Name, "secondary", to.address, "serial", z.Serial(), "tries", try, "error", err)
			return false
		}
		pauseFor(ctx, pause)
		pause *= 2
	}
}

// notify sends one NOTIFY and waits for the reply.
func (s *Server) notify(ctx context.Context, z *zones.Zone, address string) error {
	m := new(dns.Msg).SetNotify(z.Name)
	m.Answer = z.Records[:1]
	var k *key
	if rule := s.settings().transfers[z.Name]; rule != nil && len(rule.keys) > 0 {
		k = rule.keys[0]
	}
	r, err := s.exchange(ctx, m, "udp", address, k, notifyTime)
	if err == nil && r.Rcode != dns.RcodeSuccess {
		err = fmt.Errorf("rcode %s", dns.RcodeToString[r.Rcode])
	}
	return err
}

// dialer returns a dialer from the address on which this server answers, because other servers know it by this address.
func (s *Server) dialer(transport, address string) *net.Dialer {
	d := &net.Dialer{Timeout: exchangeTimeout}
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return d
	}
	for _, text := range s.addrs {
		from, err := netip.ParseAddrPort(text)
		if err != nil || from.Addr().Is4() != to.Addr().Is4() || from.Addr().IsUnspecified() || from.Addr().IsLoopback() != to.Addr().IsLoopback() {
			continue
		}
		local := netip.AddrPortFrom(from.Addr(), 0)
		if transport == "udp" {
			d.LocalAddr = net.UDPAddrFromAddrPort(local)
		} else {
			d.LocalAddr = net.TCPAddrFromAddrPort(local)
		}
		break
	}
	return d
}
