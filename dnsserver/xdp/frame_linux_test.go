//go:build linux && (amd64 || arm64)

package xdp

import (
	"bytes"
	"net"
	"net/netip"
	"slices"
	"testing"

	"github.com/nearcast/nearcast/dnsserver/udp"
	"github.com/nearcast/nearcast/e2e/lab"
)

// A datagram describes a frame. Its code shares nothing with frame_linux.go.
type datagram struct {
	fromMAC, toMAC string
	tags           string
	from, to       netip.AddrPort
	data           []byte
}

func query(from, to netip.Addr, data string) datagram {
	return datagram{lab.ClientMAC, lab.ServerMAC, "", netip.AddrPortFrom(from, 5300), netip.AddrPortFrom(to, 53), []byte(data)}
}

func (d datagram) reply(data []byte) datagram {
	return datagram{d.toMAC, d.fromMAC, d.tags, d.to, d.from, data}
}

func checksum(data []byte) uint16 {
	total := 0
	for i, b := range data {
		total += int(b) << (8 - i%2*8)
	}
	for total > 0xffff {
		total = total>>16 + total&0xffff
	}
	return ^uint16(total)
}

func two(n int) []byte { return []byte{byte(n >> 8), byte(n)} }

func (d datagram) pseudoHeader() []byte {
	return slices.Concat(d.from.Addr().AsSlice(), d.to.Addr().AsSlice(), two(17), two(8+len(d.data)))
}

func (d datagram) frame() []byte {
	body := slices.Concat(two(int(d.from.Port())), two(int(d.to.Port())), two(8+len(d.data)), two(0), d.data)
	if be.PutUint16(body[6:], checksum(append(d.pseudoHeader(), body...))); body[6]|body[7] == 0 {
		body[6], body[7] = 0xff, 0xff
	}
	addresses := append(d.from.Addr().AsSlice(), d.to.Addr().AsSlice()...)
	ip := slices.Concat([]byte{0x86, 0xdd, 0x60, 0, 0, 0}, two(len(body)), []byte{17, 64}, addresses)
	if d.from.Addr().Is4() {
		ip = slices.Concat([]byte{8, 0, 0x45, 0}, two(20+len(body)), body[6:8], []byte{0, 0, 64, 17, 0, 0}, addresses)
		be.PutUint16(ip[12:], checksum(ip[2:]))
	}
	to, _ := net.ParseMAC(d.toMAC)
	from, _ := net.ParseMAC(d.fromMAC)
	return slices.Concat(to, from, []byte(d.tags), ip, body)
}

const (
	oneTag  = "\x81\x00\x00\x64"
	twoTags = "\x88\xa8\x00\x07" + oneTag
)

// FuzzFrame checks that a query is read from its frame, that its reply is the right frame, and that no other frame makes the code fail.
func FuzzFrame(f *testing.F) {
	for kind := range uint8(6) {
		f.Add([]byte("a query"), []byte("its longer reply"), kind, uint16(kind)*9)
	}
	f.Add(query(lab.Client6, lab.Server6, "a query").frame(), bytes.Repeat([]byte{0xff}, udp.MaxReply), uint8(0), uint16(0))
	f.Fuzz(func(t *testing.T, data, reply []byte, kind uint8, changed uint16) {
		var p udp.Packet
		if len(data) > 1500 || len(reply) > udp.MaxReply {
			return
		}
		if h := read(data, &p); p.Flaw == udp.Intact {
			h.turn(append(slices.Clone(data), make([]byte, len(reply))...), reply)
		}
		d := query(lab.Client4, lab.Server4, string(data))
		if kind%2 == 1 {
			d = query(lab.Client6, lab.Server6, string(data))
		}
		d.tags = []string{"", oneTag, twoTags}[kind%3]
		frame := d.frame()
		room := slices.Concat(frame, make([]byte, udp.MaxReply))
		h := read(room[:len(frame)+int(kind%4)], &p)
		if p.Flaw != udp.Intact || p.From != d.from || !bytes.Equal(p.Query, data) {
			t.Fatalf("read %+v from %x", p, frame)
		}
		if got, want := room[:h.turn(room, reply)], d.reply(reply).frame(); !bytes.Equal(got, want) {
			t.Fatalf("the reply is\n%x, want\n%x", got, want)
		}
		unchecked := be.Uint16(frame[h.udp+6:]) == ^checksum(d.pseudoHeader())
		if len(data) > 0 && !unchecked {
			frame[h.dns()+int(changed)%len(data)] ^= 1 << (kind % 8)
			if read(frame, &p); p.Flaw != udp.Damaged {
				t.Fatalf("a changed bit is not noticed in %x", frame)
			}
		}
	})
}
