package healthmesh

import (
	"cmp"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/wire"
)

// Everybody with the gossip key can send packets, also with the source address of another node. So a packet to a member begins with a proof of who sends it.
// Checking the proof costs one hash. So packets from the thief of one region's key fill only the queue of this region.
//
// Two nodes can make the same secret from their cards, each with its own private key (X25519). The proof is
//
//	messageProof, the sender's mark (8 bytes), its number (8 bytes), and a keyed hash of both and the packet (16 bytes)
//
// Each number counts once. So a packet that somebody recorded and repeats proves nothing. If a node does not know the sender's card yet, it treats the sender
// as a stranger.
const (
	messageProof = 245 // no other packet begins with this byte
	markBytes    = 8
	numberBytes  = 8
	proofBytes   = 16
	signedHead   = markBytes + numberBytes
	proofHead    = 1 + signedHead + proofBytes
)

// A mark names a process of a node. Nobody can make a card with the mark of another node.
type mark [markBytes]byte

func markOf(name string, box []byte) mark {
	sum := sha256.Sum256(append([]byte(name+"\n"), box...))
	return mark(sum[:])
}

// A link is what this node shares with another one.
type link struct {
	sender
	secret func() []byte // nil if the other node's card has no good key. It takes 0.1 ms when it is called first
	came   window        // the numbers of its packets; owned by the goroutine that calls open
	made   time.Time
	proved atomic.Bool  // it has sent a packet since noteProofs looked
	last   atomic.Int64 // when its last packet came, as the time since made

	mark   mark
	number uint64     // of the first card that came of this process
	signer wire.KeyID // of that card
}

// linkQuiet is how long a process can send no packet, and still get the packets for its name although the member has an older card.
const linkQuiet = time.Minute

// A window detects replayed packets. It remembers which of the last 256 numbers arrived. Older numbers count as replays, because networks do not reorder
// packets so much.
type window struct {
	highest uint64
	bits    [4]uint64 // of the numbers from highest down, by the number modulo 256
}

// add notes a number. It returns false if the number came before.
func (w *window) add(number uint64) bool {
	const size = uint64(64 * len(w.bits))
	bit := func(n uint64) (word *uint64, mask uint64) { return &w.bits[n%size/64], 1 << (n % 64) }
	if number < w.highest && w.highest-number >= size {
		return false
	}
	if number > w.highest {
		for i := range min(number-w.highest, size) { // clear the bits of the numbers that leave the window
			word, mask := bit(number - i)
			*word &^= mask
		}
		w.highest = number
	}
	word, mask := bit(number)
	if *word&mask != 0 {
		return false
	}
	*word |= mask
	return true
}

// links are all other nodes that this one knows, immutable.
type links struct {
	own    mark
	sent   *atomic.Uint64 // number of the last packet of this process
	byMark map[mark]*link
	byName map[string]*link
	newest map[string]*link        // by name: the process with the newest card. A thief of the gossip key can say that it has left, and repeat the card of an earlier one
	groups map[netip.Addr][]string // of the nodes at an address. A thief of a key can claim the address of others
}

// A sender is the node that a message came from, as far as it is proven.
type sender struct {
	addr  netip.AddrPort // of a packet or a stream that this node opened; zero if it is not proven
	group string         // the region, or one of the groups below
	ip    netip.Addr     // the other end of a stream
}

// Groups of senders beside the regions. No region can have such a name.
const (
	strangers      = ""
	ofDirectors    = "directors of the mesh"
	ofSeeds        = "nodes of mesh.join"
	groupSeparator = "\n" // between the groups of one address
)

func groupOf(region string) string {
	if region == "" {
		return ofDirectors
	}
	return region
}

// linkTo makes links to nodes. It keeps a link if the node did not change.
func (l *links) linkTo(nodes []memberlist.Node, own *ecdh.PrivateKey) *links {
	next := &links{own: l.own, sent: l.sent, byMark: make(map[mark]*link), byName: make(map[string]*link), newest: make(map[string]*link), groups: make(map[netip.Addr][]string)}
	for _, n := range nodes {
		c, err := decodeCard(n.Meta)
		at, ok := netip.AddrFromSlice(n.Addr)
		if err != nil || !ok {
			continue
		}
		from := sender{addr: netip.AddrPortFrom(at.Unmap(), n.Port), group: groupOf(c.region)}
		if at := from.addr.Addr(); !slices.Contains(next.groups[at], from.group) {
			next.groups[at] = append(next.groups[at], from.group)
		}
		m := markOf(n.Name, c.box)
		o := l.byMark[m]
		if o == nil || o.sender != from {
			o = &link{sender: from, made: time.Now(), mark: m, number: c.number, signer: signerOf(&n), secret: sync.OnceValue(func() []byte { return secretOf(own, c.box) })}
		}
		next.byMark[m], next.byName[n.Name] = o, o
		if was := cmp.Or(next.newest[n.Name], l.newest[n.Name]); was != nil && was.mark != m && was.signer == o.signer && was.number > o.number {
			o = was
		}
		next.byMark[o.mark], next.newest[n.Name] = o, o
	}
	for _, all := range next.groups {
		slices.Sort(all)
	}
	return next
}

func secretOf(own *ecdh.PrivateKey, box []byte) []byte {
	other, err := ecdh.X25519().NewPublicKey(box)
	if err != nil {
		return nil
	}
	shared, err := own.ECDH(other)
	if err != nil {
		return nil
	}
	secret, err := hkdf.Key(sha256.New, shared, nil, "nearcast packet", sha256.Size)
	if err != nil {
		return nil
	}
	return secret
}

// proofOf is the keyed hash of the first signedHead bytes of a proof, and the packet.
func proofOf(secret, head, packet []byte) []byte {
	h := hmac.New(sha256.New, secret)
	h.Write(head)
	h.Write(packet)
	return h.Sum(nil)[:proofBytes]
}

// seal puts a proof before a packet to a node. A node that this one does not know gets the packet as it is.
func (l *links) seal(packet []byte, to string) []byte {
	o := l.newest[to]
	if o == nil || time.Since(o.made)-time.Duration(o.last.Load()) >= linkQuiet {
		o = l.byName[to] // a node also has an older card if it lost its disk, and its clock went back
	}
	if o == nil || o.secret() == nil {
		return packet
	}
	head := binary.BigEndian.AppendUint64(l.own[:], l.sent.Add(1))
	return slices.Concat([]byte{messageProof}, head, proofOf(o.secret(), head, packet), packet)
}

// open returns a packet without its proof, and who sent it. One goroutine at a time may call it.
func (l *links) open(packet []byte) ([]byte, sender) {
	if len(packet) < proofHead || packet[0] != messageProof {
		return packet, sender{}
	}
	head, proof, packet := packet[1:1+signedHead], packet[1+signedHead:proofHead], packet[proofHead:]
	o := l.byMark[mark(head)]
	if o == nil || o.secret() == nil || !hmac.Equal(proof, proofOf(o.secret(), head, packet)) || !o.came.add(binary.BigEndian.Uint64(head[markBytes:])) {
		return packet, sender{}
	}
	o.proved.Store(true)
	o.last.Store(int64(time.Since(o.made)))
	return packet, o.sender
}

// caller returns the sender at the other end of a stream from an address.
func (l *links) caller(at netip.Addr) sender {
	return sender{group: strings.Join(l.groups[at.Unmap()], groupSeparator), ip: at.Unmap()}
}

// called returns the node at the other end of a stream that this node opened. This is a known node, or one of mesh.join.
func (l *links) called(at netip.AddrPort) sender {
	at = netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
	if known := l.caller(at.Addr()); known.group != strangers {
		return sender{at, known.group, at.Addr()}
	}
	return sender{at, ofSeeds, at.Addr()}
}
