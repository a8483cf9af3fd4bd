//go:build linux && (amd64 || arm64)

package xdp

import (
	"encoding/binary"
	"math/bits"
	"net/netip"

	"github.com/nearcast/nearcast/dnsserver/udp"
)

// Lengths in a frame, in octets.
const (
	macLen      = 6
	ethernetLen = 2*macLen + 2
	tagLen      = 4 // of a VLAN
	ipv4Len     = 20
	ipv6Len     = 40
	udpLen      = 8
)

const (
	typeIPv4, typeIPv6 = 0x0800, 0x86dd
	protocolUDP        = 17
	hopLimit           = 64 // of replies, as in Linux
)

var be = binary.BigEndian

// headers says where the headers of a frame begin.
type headers struct{ ip, udp int }

func (h headers) isIPv4() bool { return h.udp-h.ip == ipv4Len }
func (h headers) dns() int     { return h.udp + udpLen }

// addresses returns the source and then the destination. In both versions of IP, they are at the end of the header.
func (h headers) addresses(frame []byte) []byte {
	if h.isIPv4() {
		return frame[h.udp-2*4 : h.udp]
	}
	return frame[h.udp-2*16 : h.udp]
}

// read fills in the query and the source of a packet, from a frame that the program has chosen. It refuses wrong checksums and impossible sources, as the kernel does. It does not know the routes.
func read(frame []byte, p *udp.Packet) (h headers) {
	p.Flaw = udp.Damaged
	for h.ip = ethernetLen; h.ip <= len(frame) && h.udp == 0; h.ip += tagLen {
		switch be.Uint16(frame[h.ip-2:]) {
		case typeIPv4:
			h.udp = h.ip + ipv4Len
		case typeIPv6:
			h.udp = h.ip + ipv6Len
		}
	}
	if h.ip -= tagLen; h.udp == 0 || h.dns() > len(frame) || frame[macLen]&1 != 0 { // the last one: its source is a group
		return h
	}
	datagram, addresses := frame[h.udp:], h.addresses(frame)
	length, check := int(be.Uint16(datagram[4:])), be.Uint16(datagram[6:])
	if length < udpLen || length > len(datagram) {
		return h
	}
	datagram = datagram[:length] // short frames are padded
	var source netip.Addr
	if h.isIPv4() {
		if first := addresses[0]; fold(sum(0, frame[h.ip:h.udp])) != 0xffff || first == 0 || first == 127 || first>>4 == 14 || be.Uint32(addresses) == 1<<32-1 {
			return h // "this network", loopback, multicast, broadcast
		}
		source = netip.AddrFrom4([4]byte(addresses))
	} else if source = netip.AddrFrom16([16]byte(addresses)); source.IsUnspecified() || source.IsLoopback() || source.IsMulticast() || source.Is4In6() {
		return h
	}
	if half := len(addresses) / 2; string(addresses[:half]) == string(addresses[half:]) {
		return h
	}
	switch pseudo := sum(uint64(protocolUDP+length), addresses); {
	case check == 0: // there is none, which only IPv4 allows
		if !h.isIPv4() {
			return h
		}
	case check == fold(pseudo): // a sender on the same machine leaves the rest to its device, and a virtual device does nothing
	case fold(sum(pseudo, datagram)) != 0xffff:
		return h
	}
	p.Query, p.From, p.Flaw = datagram[udpLen:], netip.AddrPortFrom(source, be.Uint16(datagram)), udp.Intact
	return h
}

// turn makes a frame with a query into the frame with its reply, and returns the new length. The reply goes to the neighbour that the query came from, with the same tags.
func (h headers) turn(frame, reply []byte) int {
	ip, datagram, addresses := frame[h.ip:h.udp], frame[h.udp:h.dns()+len(reply)], h.addresses(frame)
	*(*[macLen]byte)(frame), *(*[macLen]byte)(frame[macLen:]) = [macLen]byte(frame[macLen:]), [macLen]byte(frame)
	head := uint64(bits.RotateLeft32(be.Uint32(datagram), 16))<<32 | uint64(len(datagram))<<16
	check := ^fold(sum(sum(head+uint64(protocolUDP+len(datagram)), addresses), reply))
	if check == 0 {
		check = 0xffff
	}
	be.PutUint64(datagram, head|uint64(check))
	if h.isIPv4() {
		// Routers may fragment it, as they may with the replies of sockets. Its ID is the checksum, which others cannot guess, because it depends on the query's port and ID.
		first, second := 0x4500<<48|uint64(ipv4Len+len(datagram))<<32|uint64(check)<<16, uint32(hopLimit<<24|protocolUDP<<16)
		be.PutUint64(ip, first)
		be.PutUint32(ip[8:], second|uint32(^fold(sum(first+uint64(second), addresses))))
		be.PutUint64(addresses, bits.RotateLeft64(be.Uint64(addresses), 32))
	} else {
		be.PutUint64(ip, 6<<60|uint64(len(datagram))<<16|protocolUDP<<8|hopLimit)
		*(*[16]byte)(addresses), *(*[16]byte)(addresses[16:]) = [16]byte(addresses[16:]), [16]byte(addresses)
	}
	return h.dns() + copy(datagram[udpLen:], reply)
}

// sum adds data to an Internet checksum (RFC 1071). Only the last data may have an odd length.
func sum(total uint64, data []byte) uint64 {
	var carry, rest uint64
	for ; len(data) >= 8; data = data[8:] {
		total, carry = bits.Add64(total, be.Uint64(data), carry)
	}
	for i, b := range data {
		rest |= uint64(b) << (56 - 8*i)
	}
	total, carry = bits.Add64(total, rest, carry)
	total, carry = bits.Add64(total, carry, 0)
	return total + carry
}

// fold reduces a sum to 16 bits.
func fold(total uint64) uint16 {
	half := uint32((total + bits.RotateLeft64(total, 32)) >> 32)
	return uint16((half + bits.RotateLeft32(half, 16)) >> 16)
}
