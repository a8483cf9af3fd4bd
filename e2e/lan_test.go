package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// A lan connects hosts on different continents. Each host is a network namespace. Programs on the same host communicate
// over loopback, without delay. All other packets go through TUN devices. The test reads them and delivers them with
// the delay and the loss of the distance. So the kernel does not need netem.
type lan struct {
	t        *testing.T
	name     string
	hosts    [256]atomic.Pointer[host] // by the third octet of their addresses
	cables   [][]*cable                // by source and destination place; nil within a place
	cuts     atomic.Pointer[[]rule]
	firewall atomic.Pointer[rule] // drops packets also after heal; nil: none
	readers  sync.WaitGroup
}

// A host has addresses in its own network, 198.18.x.0/24.
type host struct {
	*namespace
	network byte     // x
	place   int      // position in places
	link    *os.File // the test's end of its interface
}

func networkOf(addr string) byte { return netip.MustParseAddr(addr).As4()[2] }

// A packet is an IPv4 packet with its header.
type packet []byte

func (p packet) to() netip.Addr { return netip.AddrFrom4([4]byte(p[16:20])) }
func (p packet) isUDP() bool    { return p[9] == unix.IPPROTO_UDP }

// opensConnection tells if a packet is TCP with the flag SYN, and without ACK.
func (p packet) opensConnection() bool {
	return p[9] == unix.IPPROTO_TCP && p[int(p[0]&15)*4+13]&0x12 == 0x02
}

// A rule selects the packets between two hosts that are dropped.
type rule func(from, to *host, p packet) bool

const (
	ipv4Header = 20   // bytes, without options
	largest    = 1500 // bytes of a packet: the MTU of a TUN device
	inFlight   = 4096 // packets on one cable; further ones are dropped
)

// lans counts the networks of this process, so that each has unique names.
var lans atomic.Int64

func newLAN(t *testing.T) *lan {
	t.Helper()
	l := &lan{t: t, name: fmt.Sprintf("nearcast-%d-%d", os.Getpid(), lans.Add(1))}
	l.heal()
	var carriers sync.WaitGroup
	for a := range places {
		l.cables = append(l.cables, make([]*cable, len(places)))
		for b := range places {
			if a != b {
				c := newCable(a, b)
				l.cables[a][b] = c
				carriers.Go(c.carry)
			}
		}
	}
	t.Cleanup(func() { // runs after the cleanup of the hosts
		l.readers.Wait()
		for _, of := range l.cables {
			for _, c := range of {
				if c != nil {
					close(c.queue)
				}
			}
		}
		carriers.Wait()
	})
	return l
}

// add adds a host. All of its addresses have the same first three octets.
func (l *lan) add(name string, place int, addrs ...string) {
	l.t.Helper()
	h := &host{namespace: addNamespace(l.t, l.name+"-"+name), network: networkOf(addrs[0]), place: place}
	var err error
	h.do(func() { h.link, err = openTUN("eth0") })
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { h.link.Close() })
	for _, addr := range addrs {
		h.ip(l.t, fmt.Sprintf("addr add %s/16 dev eth0", addr))
	}
	h.ip(l.t, "link set eth0 up")
	l.hosts[h.network].Store(h)
	l.readers.Go(func() { l.read(h) })
}

// at returns the host with an address.
func (l *lan) at(addr string) *host { return l.hosts[networkOf(addr)].Load() }

// openTUN creates a TUN device in the thread's namespace and returns the other end.
func openTUN(name string) (*os.File, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/net/tun: %w", err)
	}
	request, err := unix.NewIfreq(name)
	if err == nil {
		request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
		err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make the TUN device %s: %w", name, err), unix.Close(fd))
	}
	return os.NewFile(uintptr(fd), name), nil
}

// read delivers the packets from a host, until its link is closed.
func (l *lan) read(from *host) {
	buf := make([]byte, largest)
	for {
		n, err := from.link.Read(buf)
		if err != nil {
			return
		}
		p := packet(buf[:n])
		if n < ipv4Header || p[0]>>4 != 4 {
			continue // IPv6 packets look for routers
		}
		to := l.hosts[p.to().As4()[2]].Load()
		switch {
		case to == nil || l.isCut(from, to, p):
		case from.place == to.place:
			_, _ = to.link.Write(p) // fails after the end of the test
		default:
			l.cables[from.place][to.place].send(bytes.Clone(p), to)
		}
	}
}

func (l *lan) isCut(from, to *host, p packet) bool {
	if drops := l.firewall.Load(); drops != nil && (*drops)(from, to, p) {
		return true
	}
	return slices.ContainsFunc(*l.cuts.Load(), func(cuts rule) bool { return cuts(from, to, p) })
}

// cut drops all packets that match any of the rules, until heal. Neither side gets an error.
func (l *lan) cut(rules ...rule) { l.cuts.Store(&rules) }

func (l *lan) heal() { l.cuts.Store(new([]rule)) }

// A cable delivers packets from one place to another, in order.
type cable struct {
	delay time.Duration
	loss  float64 // the part of the packets that is lost
	dice  *rand.Rand
	queue chan flight
}

// A flight is a packet on its way.
type flight struct {
	packet
	to  *host
	due time.Time
}

func newCable(from, to int) *cable {
	c := &cable{delay: roundTrip(from, to) / 2, queue: make(chan flight, inFlight), dice: rand.New(rand.NewPCG(uint64(from), uint64(to)))}
	if 2*c.delay >= longDistance {
		c.loss = longLoss
	}
	return c
}

func (c *cable) send(p packet, to *host) {
	select {
	case c.queue <- flight{p, to, time.Now().Add(c.delay)}:
	default: // the cable is full
	}
}

func (c *cable) carry() {
	for f := range c.queue {
		time.Sleep(time.Until(f.due))
		if c.dice.Float64() >= c.loss {
			_, _ = f.to.link.Write(f.packet) // fails after the end of the test
		}
	}
}
