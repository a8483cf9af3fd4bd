package lab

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

// A Network connects hosts on different continents. Each host is a network namespace. Programs on the same host communicate
// over loopback, without delay. All other packets go through TUN devices. The test reads them and delivers them with
// the delay and the loss of the distance. So the kernel does not need netem.
type Network struct {
	t        *testing.T
	name     string
	hosts    sync.Map   // *Host by each of its netip.Addr
	cables   [][]*cable // by source and destination place; nil within a place
	cuts     atomic.Pointer[[]Rule]
	Firewall atomic.Pointer[Rule] // drops packets also after Heal; nil: none
	readers  sync.WaitGroup
}

// A Host is a machine in a Network.
type Host struct {
	*Namespace
	Addr  netip.Addr // its first address
	Place int
	link  *os.File // the test's end of its interface
}

// A Packet is an IPv4 or IPv6 packet with its header.
type Packet []byte

const (
	ipv6Header = 40   // bytes
	largest    = 1500 // bytes of a packet: the MTU of a TUN device
	inFlight   = 4096 // packets on one cable; further ones are dropped
)

// To returns the destination.
func (p Packet) To() netip.Addr {
	if p[0]>>4 == 4 {
		return netip.AddrFrom4([4]byte(p[16:20]))
	}
	return netip.AddrFrom16([16]byte(p[24:40]))
}

func (p Packet) payload() (protocol byte, data []byte) {
	if p[0]>>4 == 4 {
		return p[9], p[int(p[0]&15)*4:]
	}
	return p[6], p[ipv6Header:]
}

// IsUDP tells if the packet is UDP.
func (p Packet) IsUDP() bool {
	protocol, _ := p.payload()
	return protocol == unix.IPPROTO_UDP
}

// OpensConnection tells if the packet is TCP with the flag SYN, and without ACK.
func (p Packet) OpensConnection() bool {
	protocol, data := p.payload()
	return protocol == unix.IPPROTO_TCP && data[13]&0x12 == 0x02
}

// A Rule selects the packets between two hosts that are dropped.
type Rule func(from, to *Host, p Packet) bool

// networks counts the networks of this process, so that each has unique names.
var networks atomic.Int64

// NewNetwork connects some places. distance returns the round trip between two of them, and the part of the packets that gets lost in each direction.
func NewNetwork(t *testing.T, places int, distance func(a, b int) (roundTrip time.Duration, loss float64)) *Network {
	t.Helper()
	l := &Network{t: t, name: fmt.Sprintf("nearcast-%d-%d", os.Getpid(), networks.Add(1))}
	l.Heal()
	var carriers sync.WaitGroup
	for a := range places {
		l.cables = append(l.cables, make([]*cable, places))
		for b := range places {
			if a != b {
				roundTrip, loss := distance(a, b)
				c := &cable{delay: roundTrip / 2, loss: loss, queue: make(chan flight, inFlight), dice: rand.New(rand.NewPCG(uint64(a), uint64(b)))}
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

// Add adds a host. Its programs use the first IPv4 address as their source.
func (l *Network) Add(name string, place int, addrs ...string) *Host {
	l.t.Helper()
	h := &Host{Namespace: AddNamespace(l.t, l.name+"-"+name), Addr: netip.MustParseAddr(addrs[0]), Place: place}
	var err error
	h.Do(func() { h.link, err = openTUN("eth0") })
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { h.link.Close() })
	h.IP(l.t, "link set eth0 up")
	for _, addr := range addrs {
		h.IP(l.t, "addr add "+addr+" dev eth0")
		l.hosts.Store(netip.MustParseAddr(addr), h)
	}
	h.IP(l.t, "route add default dev eth0")
	if slices.ContainsFunc(addrs, func(a string) bool { return netip.MustParseAddr(a).Is6() }) {
		h.IP(l.t, "-6 route add default dev eth0")
	}
	l.readers.Go(func() { l.read(h) })
	return h
}

// At returns the host with an address, nil if there is none.
func (l *Network) At(addr string) *Host { return l.hostOf(netip.MustParseAddr(addr)) }

func (l *Network) hostOf(addr netip.Addr) *Host {
	found, _ := l.hosts.Load(addr)
	h, _ := found.(*Host)
	return h
}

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
func (l *Network) read(from *Host) {
	buf := make([]byte, largest)
	for {
		n, err := from.link.Read(buf)
		if err != nil {
			return
		}
		p := Packet(buf[:n])
		switch to := l.hostOf(p.To()); {
		case to == nil || l.isCut(from, to, p):
		case from.Place == to.Place:
			_, _ = to.link.Write(p) // fails after the end of the test
		default:
			l.cables[from.Place][to.Place].send(bytes.Clone(p), to)
		}
	}
}

func (l *Network) isCut(from, to *Host, p Packet) bool {
	if drops := l.Firewall.Load(); drops != nil && (*drops)(from, to, p) {
		return true
	}
	return slices.ContainsFunc(*l.cuts.Load(), func(cuts Rule) bool { return cuts(from, to, p) })
}

// Cut drops all packets that match any of the rules, until Heal. Neither side gets an error.
func (l *Network) Cut(rules ...Rule) { l.cuts.Store(&rules) }

// Heal ends a Cut.
func (l *Network) Heal() { l.cuts.Store(new([]Rule)) }

// A cable delivers packets from one place to another, in order.
type cable struct {
	delay time.Duration
	loss  float64 // the part of the packets that is lost
	dice  *rand.Rand
	queue chan flight
}

// A flight is a packet on its way.
type flight struct {
	packet Packet
	to     *Host
	due    time.Time
}

func (c *cable) send(p Packet, to *Host) {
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
