package healthmesh

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// In a mesh with keys, a filter reads messages before memberlist does.
//
//   - It drops messages that no node sends. A thief of the gossip key can send them, and two kinds make memberlist 0.7.0 panic: a padding longer than its
//     message, in the old format, and a message without content on a stream. Others make it allocate gigabytes.
//   - It hands over reports, orders and tables with their sender, because memberlist does not name the sender. These messages also skip the queue of memberlist.
type filter struct {
	memberlist.NodeAwareTransport
	to       *gossip
	keys     *memberlist.Keyring
	label    string
	packets  chan *memberlist.Packet
	streams  chan net.Conn
	open     context.Context // ends when memberlist stops reading
	shut     context.CancelFunc
	bound    context.Context // ends when nothing comes in any more
	unbind   context.CancelFunc
	handling sync.WaitGroup

	cards    *tally[string] // new cards in packets, by group of senders
	messages *tally[string] // in packets, by group of senders
	pings    *tally[string] // by group of senders
	suspects *tally[string] // suspicions, by member
}

func newFilter(under memberlist.NodeAwareTransport, keys *memberlist.Keyring, label string, to *gossip) *filter {
	f := &filter{NodeAwareTransport: under, to: to, keys: keys, label: label, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn)}
	f.cards, f.messages, f.pings = newTally[string](mergePause), newTally[string](mergePause), newTally[string](mergePause)
	f.suspects = newTally[string](time.Second)
	f.open, f.shut = context.WithCancel(context.Background())
	f.bound, f.unbind = context.WithCancel(context.Background())
	return f
}

// start lets messages in. Memberlist must have this node's own address and card by then. Otherwise news from a thief of the gossip key could take their place.
func (f *filter) start() { f.handling.Go(f.handOver) }

func (f *filter) PacketCh() <-chan *memberlist.Packet { return f.packets }
func (f *filter) StreamCh() <-chan net.Conn           { return f.streams }

func (f *filter) handOver() {
	for {
		select {
		case p := <-f.NodeAwareTransport.PacketCh():
			f.handOverPacket(p)
		case conn := <-f.NodeAwareTransport.StreamCh():
			select {
			case f.streams <- &filtered{Conn: conn, filter: f, from: f.to.links.Load().caller(addrOf(conn).Addr())}:
			case <-f.open.Done():
				conn.Close()
			}
		case <-f.bound.Done():
			return
		}
	}
}

func (f *filter) handOverPacket(p *memberlist.Packet) {
	packet, from := f.to.links.Load().open(p.Buf)
	if p.Buf = f.handle(packet, from); p.Buf != nil {
		select {
		case f.packets <- p:
		case <-f.open.Done():
		}
	}
}

func (f *filter) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return f.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (f *filter) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	conn, err := f.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	return &filtered{Conn: conn, filter: f, label: f.label, from: f.to.links.Load().called(addrOf(conn))}, nil
}

// WriteToAddress sends a packet with a proof of who sends it.
func (f *filter) WriteToAddress(packet []byte, to memberlist.Address) (time.Time, error) {
	return f.NodeAwareTransport.WriteToAddress(f.to.links.Load().seal(packet, to.Name), to)
}

// addrOf returns the address of the other side. In some tests, there is none.
func addrOf(c net.Conn) netip.AddrPort {
	at, _ := netip.ParseAddrPort(c.RemoteAddr().String())
	return at
}

// Shutdown can be called again.
func (f *filter) Shutdown() error {
	f.shut()
	err := f.NodeAwareTransport.Shutdown() // it may wait until all received packets were read
	f.unbind()
	f.handling.Wait()
	return err
}

// Memberlist's messages, as far as the filter reads them. An encrypted packet is the version and what follows it; an encrypted message on a
// stream has its type and length before that. The label comes first: its type, its length and its text.
const (
	messagePing         = 0
	messageIndirectPing = 1
	messageAck          = 2
	messageSuspect      = 3 // a member does not reply
	messageAlive        = 4 // has the card of a member
	messageDead         = 5 // a member is gone
	messageSync         = 6 // a push/pull
	messageCompound     = 7
	messageUser         = 8
	messageEncrypted    = 10
	messageChecksum     = 12
	messageError        = 13
	messageLabel        = 244

	maxPacket      = 1400 + 2 + 255 + 64 // bytes: memberlist's bound, and then some for headers
	streamHead     = 1 + 4               // type and length
	leastEncrypted = 1 + 12 + 16 + 1     // version, nonce, tag, and one byte of content

	maxMessages = 40   // in one packet: messages of nodes have 30 bytes and more, and some cost an allocation of 2 KB
	maxAtOnce   = 1000 // in packets of one group of senders within mergePause, so that there is time for the packets of all
	maxPings    = 10   // from one group of senders within mergePause. In a mesh of 1,000 nodes, a node gets 7 from all
	maxNews     = 608  // bytes of a message to memberlist. One about a member has 535 at most. Nodes keep such messages and pass them on, and longer ones would leave no room for orders
	maxInSync   = 544  // bytes of a member in a push/pull: memberlist can make a message from it that is up to 50 bytes longer
	maxCards    = 16   // new cards in packets from one group of senders within mergePause. Each has a signature that takes 0.1 ms to check. Push/pulls bring the rest
)

// inPackets are the messages that are accepted in packets. Push/pulls come in streams. Compressed messages are refused, since a small one can
// unpack to 40 MB.
var inPackets = []byte{messagePing, messageIndirectPing, messageAck, messageSuspect, messageAlive, messageDead, messageUser, 11}

// errNoKey has the same text as the error of memberlist. The filter reports it, so that memberlist need not try all keys again.
var errNoKey = errors.New("no installed keys could decrypt the message")

var errOtherLabel = errors.New("another mesh.label")

var errNotOurs = errors.New("not a message that a node of this mesh sends")

// decrypt decrypts a message. It returns nil if no key fits: memberlist then says what is wrong.
func (f *filter) decrypt(message []byte, data ...[]byte) []byte {
	for _, key := range f.keys.GetKeys() {
		gcm, err := cipherWith(key)
		if err != nil {
			continue
		}
		if content, err := gcm.Open(nil, nil, message[1:], bytes.Join(data, nil)); err == nil {
			return content
		}
	}
	return nil
}

// handle reads a packet. It hands over the messages for this node's mesh, and returns the packet that memberlist should get, nil if there is none.
func (f *filter) handle(packet []byte, from sender) []byte {
	b, label, err := memberlist.RemoveLabelHeaderFromPacket(packet)
	if err != nil || label != f.label || len(packet) > maxPacket || len(b) < leastEncrypted || b[0] != encryptionVersion {
		return nil
	}
	content := f.decrypt(b, []byte(label))
	if content == nil {
		return packet
	}
	if len(content) > 5 && content[0] == messageChecksum {
		content = content[5:]
	}
	parts, ok := partsOf(content)
	if !ok || len(parts) > maxMessages || f.messages.add(from.group, len(parts)) > maxAtOnce {
		return nil
	}
	var others, allowed [][]byte
	for _, part := range parts {
		if part[0] == messageUser {
			f.to.inbox.putPacket(part[1:], from)
		} else {
			others = append(others, part)
		}
	}
	if !areHarmless(others) {
		return nil
	}
	for _, part := range others {
		ok := true
		switch part[0] {
		case messagePing, messageIndirectPing:
			ok = f.allowsPing(part, from)
		case messageSuspect, messageDead, messageAlive:
			ok = f.allowsNews(part, from)
		}
		if ok {
			allowed = append(allowed, part)
		}
	}
	switch len(allowed) {
	case 0:
		return nil
	case len(others):
		return packet
	}
	if packet, err = encryptPacket(f.keys.GetPrimaryKey(), f.label, compoundOf(allowed...)); err != nil {
		return nil
	}
	return packet
}

// areHarmless says whether memberlist can read messages of a packet. If not, no node sent them.
func areHarmless(messages [][]byte) bool {
	return !slices.ContainsFunc(messages, func(m []byte) bool { return !isWhole(m) || len(m) > maxNews })
}

// allowsPing says whether memberlist should get a ping from this sender. Each ping makes this node send packets to the addresses in it. So these must be
// addresses of members. The kernel keeps packets for other addresses, and they fill the socket.
func (f *filter) allowsPing(message []byte, from sender) bool {
	var ping struct{ SourceAddr, Target []byte }
	if _, err := decodePlain(message[1:], &ping); err != nil {
		return false
	}
	known := func(addr []byte) bool {
		at, _ := netip.AddrFromSlice(addr)
		return len(f.to.links.Load().groups[at.Unmap()]) > 0
	}
	if !known(ping.SourceAddr) || message[0] == messageIndirectPing && !known(ping.Target) {
		return false
	}
	return f.pings.add(from.group, 1) <= maxPings
}

// compoundOf makes one message of some: their number, the length of each, then the messages.
func compoundOf(parts ...[]byte) []byte {
	b := []byte{messageCompound, byte(len(parts))}
	for _, p := range parts {
		b = binary.BigEndian.AppendUint16(b, uint16(len(p)))
	}
	return append(b, slices.Concat(parts...)...)
}

// partsOf returns the messages in a packet. ok is false if they are not complete.
func partsOf(content []byte) (parts [][]byte, ok bool) {
	if len(content) == 0 || content[0] != messageCompound {
		return [][]byte{content}, len(content) > 0
	}
	// The number of parts, then the length of each, then the parts.
	if len(content) < 2 || len(content) < 2+2*int(content[1]) {
		return nil, false
	}
	lengths, rest := content[2:2+2*int(content[1])], content[2+2*int(content[1]):]
	for ; len(lengths) > 0; lengths = lengths[2:] {
		n := int(binary.BigEndian.Uint16(lengths))
		if n == 0 || n > len(rest) {
			return nil, false
		}
		parts, rest = append(parts, rest[:n]), rest[n:]
	}
	return parts, true
}

// allowsNews says whether memberlist should get a message about a member from this sender.
func (f *filter) allowsNews(message []byte, from sender) bool {
	var news struct {
		Incarnation uint32
		Node, From  string
		Addr        []byte
		Port        uint16
		Meta        []byte
	}
	if _, err := decodePlain(message[1:], &news); err != nil {
		return false
	}
	n, incarnation := memberlist.Node{Name: news.Node, Addr: news.Addr, Port: news.Port, Meta: news.Meta}, news.Incarnation
	last := f.maxIncarnation(n.Name, message[0] == messageAlive)
	switch message[0] {
	case messageAlive:
		return incarnation <= last && f.allowsCard(&n, from)
	case messageSuspect:
		return incarnation <= last && f.allowsSuspicion(n.Name)
	}
	if news.From == n.Name {
		f.noteLeaving(n.Name, from)
	}
	return incarnation <= last
}

// noteLeaving notes that a sender says that a member leaves. It does not believe strangers, because they could hide that a node is lost. About a director, it
// believes only directors, because a lost director may have missed an order.
func (f *filter) noteLeaving(name string, from sender) {
	if from.group == ofDirectors || from.group != strangers && regionOf(name) != "" {
		f.to.members.noteLeaving(name)
	}
}

// maxSuspicions is how often a member can be suspected in a second. Each suspicion can cost a timer, with 1 KB, that memberlist keeps for up to three
// minutes: it does not stop the timer when the member replies. After three, memberlist needs no more.
const maxSuspicions = 3

// allowsSuspicion says whether a member can be suspected once more. Memberlist ignores suspicions of other nodes.
func (f *filter) allowsSuspicion(name string) bool {
	return f.to.members.hasName(name) && f.suspects.add(name, 1) <= maxSuspicions
}

// denialLead is how many seconds the incarnation of a living member can be ahead of the clock. It must be more than 1, and allows for clocks that differ.
const denialLead = 10

// maxIncarnation returns the highest incarnation that news about a member can have. News with a higher incarnation replace others, and a member that is
// called dead denies it with the next higher one. After the highest number there is none. So a thief of the gossip key could keep a member out with it.
//
// Members count from 1. So the bound is the Unix time in seconds, which leaves a higher number for each later second. Only "this member lives" can have a
// higher one, but not if it is about this node itself: it would answer with a number that others refuse.
func (f *filter) maxIncarnation(name string, alive bool) uint32 {
	last := time.Now().Unix()
	if alive && name != f.to.name {
		last += denialLead
	}
	return uint32(min(last, math.MaxUint32))
}

// allowsCard says whether memberlist should get a member's card from this sender. Known cards always pass, since nobody checks their signatures again.
func (f *filter) allowsCard(n *memberlist.Node, from sender) bool {
	if f.to.members.has(n) {
		return true
	}
	return f.cards.add(from.group, 1) <= maxCards
}

// isWhole says whether a message is accepted in packets, and has all bytes that it announces. Memberlist allocates 256 KB for a message that announces more, and
// a packet has room for a hundred such messages.
func isWhole(message []byte) bool {
	return slices.Contains(inPackets, message[0]) && len(message) > 1 && plainMap(message[1:]) == len(message)-1
}
