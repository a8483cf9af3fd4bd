package geo

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"
)

// A Client is the network that sends a query. If an IPv6 network contains an IPv4 network, the Client is that IPv4
// network. This applies to IPv4-mapped, NAT64 (64:ff9b::/96, RFC 6052), 6to4 (2002::/16, RFC 3056) and Teredo
// (2001::/32, RFC 4380) networks.
type Client struct {
	Addr netip.Addr // masked to Bits
	Bits int        // length of the network in bits of Addr's family
	Wrap int        // bits before the IPv4 address in the IPv6 address: a scope of n bits is n+Wrap bits for the sender
}

// wraps are the IPv6 networks that contain an IPv4 address. A Teredo address contains two; this is the client's, which
// is stored inverted.
var wraps = [...]wrap{
	{netip.MustParseAddr("::ffff:0:0"), 96, 96, false},
	{netip.MustParseAddr("64:ff9b::"), 96, 96, false},
	{netip.MustParseAddr("2002::"), 16, 16, false},
	{netip.MustParseAddr("2001::"), 32, 96, true},
}

type wrap struct {
	network netip.Addr
	bits    int  // length of network, whole octets
	at      int  // first bit of the IPv4 address
	flipped bool // all bits of the address are inverted
}

// NearWrapped says whether an IPv6 address is beside wrapped IPv4 addresses: it has the same first 64 bits. Tables know no more bits of an IPv6 address, so an answer for
// the address holds for it alone.
func (c *Client) NearWrapped() bool {
	if c.Wrap > 0 || !c.Addr.Is6() {
		return false
	}
	a := c.Addr.As16()
	high := binary.BigEndian.Uint64(a[:8])
	return high == 0 || high == 0x64ff9b<<32
}

// NewClient returns the client for a network of bits bits, at most as many as the address has. If bits do not reach
// into the wrapped address, the network stays an IPv6 network.
func NewClient(addr netip.Addr, bits int) (c Client) {
	c.Set(addr, bits)
	return c
}

// Set makes c the result of NewClient.
func (c *Client) Set(addr netip.Addr, bits int) {
	c.Bits, c.Wrap = bits, 0
	if addr.Is6() {
		addr = addr.WithZone("")
		for i := range wraps {
			if w := &wraps[i]; bits > w.at && w.contains(addr) {
				addr, c.Bits, c.Wrap = w.inner(addr), min(bits-w.at, 32), w.at
				break
			}
		}
	}
	p, err := addr.Prefix(c.Bits)
	if err != nil {
		panic("geo: a client network longer than its address")
	}
	c.Addr = p.Addr()
}

// contains works like netip.Prefix.Contains, but also accepts IPv4-mapped addresses.
func (w *wrap) contains(addr netip.Addr) bool {
	a, p := addr.As16(), w.network.As16()
	return string(a[:w.bits/8]) == string(p[:w.bits/8])
}

func (w *wrap) inner(addr netip.Addr) netip.Addr {
	b := addr.As16()
	v := binary.BigEndian.Uint32(b[w.at/8:])
	if w.flipped {
		v = ^v
	}
	var in [4]byte
	binary.BigEndian.PutUint32(in[:], v)
	return netip.AddrFrom4(in)
}

// private are networks whose addresses do not tell a place (RFC 6890): private, shared, loopback, link-local and
// unspecified ones. Networks for documentation are not in the list, because examples and tests use them.
var private = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"), netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("100.64.0.0/10"),
	netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("169.254.0.0/16"), netip.MustParsePrefix("172.16.0.0/12"),
	netip.MustParsePrefix("192.168.0.0/16"),
	netip.MustParsePrefix("::/127"), netip.MustParsePrefix("fc00::/7"), netip.MustParsePrefix("fe80::/10"),
}

// IsPrivateNetwork tells if all addresses of a network are private.
func IsPrivateNetwork(n netip.Prefix) bool {
	return slices.ContainsFunc(private, func(p netip.Prefix) bool { return p.Bits() <= n.Bits() && p.Contains(n.Addr()) })
}

// Marks of networks whose clients may get other answers than the addresses next to them. A prefix with one answer must
// not cross their borders.
const (
	markFence   = 1 << 31           // set in every mark, and in the classes of a Partition
	markWrap    = markFence         // the address contains an IPv4 address: see wraps
	markPrivate = markFence | 1<<30 // private, and without a place from an override
)

// fences are the marks of all addresses. Most have 0.
type fences struct {
	net4 *runs[uint32]
	net6 *runs[uint64]
	// The same, for queries.
	index4 *index[uint32]
	index6 *index[uint64]
}

func newFences(overrides *compiled) fences {
	var private4 []span[uint32]
	var private6, wrapping []span[uint64]
	for _, p := range private {
		if p.Addr().Is4() {
			first, last := range4(p)
			private4 = append(private4, span[uint32]{first, last, markPrivate})
		} else {
			first, last := range6(p)
			private6 = append(private6, span[uint64]{first, last, markPrivate})
		}
	}
	for _, w := range wraps {
		first, last := range6(netip.PrefixFrom(w.network, w.bits))
		wrapping = append(wrapping, span[uint64]{first, last, markWrap})
	}
	net4, net6 := without(flattened(private4), overrides.net4), without(flattened(private6), overrides.net6).over(flattened(wrapping))
	return fences{net4, net6, newIndex(net4), newIndex(net6)}
}

// without removes the marks from networks with a place from an override.
func without[K key](marks, overrides *runs[K]) *runs[K] {
	if overrides.none() {
		return marks
	}
	return combine(marks, overrides, func(mark, place uint32) uint32 {
		if place != 0 {
			return 0
		}
		return mark
	})
}

func flattened[K key](spans []span[K]) *runs[K] {
	slices.SortFunc(spans, func(a, b span[K]) int { return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(b.last, a.last)) })
	return flatten(spans)
}

// fenced adds the marks to the classes of fenced networks, so that these do not merge with their neighbours.
func fenced[K key](classes, marks *runs[K]) *index[K] {
	return newIndex(combine(classes, marks, func(class, mark uint32) uint32 { return class | mark&markFence }))
}

// IsPrivate tells if addr is private (RFC 6890) and no override covers it. Such a client subnet does not tell where the
// client is. bits is the length of the widest prefix around addr with the same result. IsPrivate does not allocate.
func (t *Table) IsPrivate(addr netip.Addr) (is bool, bits int) {
	mark, bits := lookup(t.fences.index4, t.fences.index6, addr)
	return mark == markPrivate, bits
}
