package healthmesh

import (
	"cmp"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/hpke"
	"encoding/binary"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// Directors give the mesh's keys only to members, and encrypt them for the member that gets them. So a thief of the gossip key does not learn the next
// one. Agents give them to nobody: one that was away may have an old configuration, in which a stolen key is still listed. The card of a member says which keys it has. A
// director offers its ring to all members with other keys. If the member has
// the ring from before the last change, it can read the first key of that one. Otherwise it may have any key, so it gets the offer with each.
const (
	offerPause = time.Second // between two rounds of offers
	lostRounds = 4           // each fourth round also offers to lost nodes: most of them are gone for good
	maxOffered = 16          // nodes that get an offer in one round, chosen at random; each of them then makes offers, too
)

// boxes are how the ring is sealed (HPKE, RFC 9180).
var boxes, boxKDF, boxAEAD = hpke.DHKEM(ecdh.X25519()), hpke.HKDFSHA256(), hpke.AES256GCM()

// A keyOffer is the state of this node's offers of the ring. The event loop owns it.
type keyOffer struct {
	write   func(to memberlist.Node, packet []byte) error // sends a packet as it is; nil before the node has begun
	made    time.Time                                     // when the last round was; zero: the next one is due
	rounds  int                                           // number of rounds so far
	lacking map[string]memberlist.Node                    // nodes that said in a push/pull that they have other keys, by name; until the next round
}

// updateCard takes the card of the sender of a push/pull, and notes that it lives, and if it has other keys. A node that just started may not be able
// to read messages of others, and they still have the card of the process before.
func (c *eventLoop) updateCard(from memberlist.Node, by sender) {
	if from.Name == c.gossip.name {
		return
	}
	// A thief can repeat an old card. But a node also sends one if it lost its disk, and its clock went back. It may need keys, and only it can read an offer.
	known, _ := c.membership.peers[from.Name].node()
	isOld := c.gossip.members.hasNewer(&from) || cardNumber(&from) < cardNumber(&known)
	err := admit(c.plan.Load(), &from)
	if errors.Is(err, errUnlistedCard) && !isOld {
		c.membership.noteUnlisted(from, time.Now())
	}
	c.limits.count(by, 1, err == nil && !isOld)
	if err != nil {
		return
	}
	from.Meta = slices.Clone(from.Meta) // it keeps the whole message otherwise
	c.gossip.members.renew(&from)
	if ip, ok := netip.AddrFromSlice(from.Addr); c.gossip.gated && (!ok || ip.Unmap() != by.ip) {
		return // anybody can repeat a card, but not from the address of its node
	}
	if c.o.Role == roleDirector && by.addr.String() == hostPort(from) {
		c.asked.answers[hostPort(from)] = answer{from.Name, time.Now()}
	}
	if now := time.Now(); !isOld {
		c.membership.proofs[from.Name] = now // also of nodes whose packets are blocked
		// A thief can be behind the same NAT. So only a node that this one has called counts as alive although others say that it is dead.
		if p, ok := c.membership.peers[from.Name]; ok && (by.addr.String() == hostPort(from) || !c.gossip.gated) {
			p.Seen, p.Card = now, from.Meta
			c.membership.peers[from.Name] = p
			if !slices.ContainsFunc(c.membership.nodes, func(n memberlist.Node) bool { return n.Name == from.Name }) {
				c.membership.denials[from.Name] = now
			}
		}
	}
	if c.keys.latest != nil && member(from).Keys != digest(c.keys.inUse()) && len(c.keys.offer.lacking) < maxMembers {
		c.keys.offer.lacking[from.Name] = from
	}
}

// offerKeyring sends the ring to nodes that have other keys.
func (c *eventLoop) offerKeyring(now time.Time) {
	if !c.mayOfferKeys() || c.keys.offer.write == nil || now.Sub(c.keys.offer.made) < offerPause {
		return
	}
	c.keys.offer.made = now
	c.keys.offer.rounds++
	offered := 0
	for _, n := range inTurns(c.withOtherKeys()) {
		if offered == maxOffered {
			break
		}
		if admit(c.plan.Load(), &n) != nil {
			continue // its key was taken out of the configuration since it was a member
		}
		offered++
		if err := c.offerKeyringTo(n); err != nil {
			c.o.Log.Debug("keyring not offered", "to", n.Name, "error", err) // the next round tries again
		}
	}
}

func (c *eventLoop) offerKeyringTo(n memberlist.Node) error {
	card, err := decodeCard(n.Meta)
	if err != nil {
		return err
	}
	box, err := boxes.NewPublicKey(card.box)
	if err != nil {
		return err
	}
	sealed, err := sealKeyring(c.keys.latest.raw, box, c.o.Identity, wire.Sender{Name: c.gossip.name, Card: *c.gossip.meta.Load()}, c.membership.addr)
	if err != nil {
		return err
	}
	keys := c.keys.inUse()
	if len(c.keys.before) > 0 && card.keys == digest(c.keys.before) {
		keys = c.keys.before[:1] // members log packets that they cannot decrypt
	}
	for _, key := range keys {
		packet, err := encryptPacket(key, c.o.Config.Label, append([]byte{messageUser, wire.KindKeyring}, sealed...))
		if err != nil {
			return err
		}
		if err := c.keys.offer.write(n, packet); err != nil {
			return err
		}
	}
	return nil
}

// sealKeyring encrypts an offer of a ring for the process with a box. The director that makes the offer signs it, with the public key of the box. Otherwise, a thief could repeat an old
// ring to a node that has just started.
func sealKeyring(ring []byte, box hpke.PublicKey, by *wire.Identity, from wire.Sender, addr string) ([]byte, error) {
	signed := slices.Concat(box.Bytes(), ring)
	signature := by.Sign(wire.ContextOffer, slices.Clone(signed))[len(signed):]
	sender := wire.WithSender(addr, from.Card, append([]byte{byte(len(from.Name))}, from.Name...))
	sealed, err := hpke.Seal(box, boxKDF, boxAEAD, offerContext(sender), slices.Concat([]byte{byte(len(signature))}, signature, ring))
	return append(sender, sealed...), err
}

// offerContext binds an offer to its sender, which stands before the encrypted part. So nobody can put another card there.
func offerContext(sender []byte) []byte { return append([]byte(wire.ContextKeyring), sender...) }

// openKeyring takes a ring that was sealed for this process, and the card of the node that offers it. That node may need this node's ring: after a
// partition, both sides can have changed the keys, and then they can read nothing but offers.
func (c *eventLoop) openKeyring(message []byte, by sender) {
	if len(message) == 0 {
		return
	}
	defer func(before *keyring) { c.limits.count(by, ringChecks, c.keys.latest != before) }(c.keys.latest)
	from, rest, err := wire.CutSender(message)
	head := wire.Decoder{Rest: rest}
	from.Name = head.Name(health.MaxRegionName + 1 + health.MaxName)
	if err = cmp.Or(err, head.Err); err != nil {
		c.rejected.add(notUnderstood, "keyring not understood", "error", err)
		return
	}
	offer, err := hpke.Open(c.keys.box, boxKDF, boxAEAD, offerContext(message[:len(message)-len(head.Rest)]), head.Rest)
	if err != nil {
		c.rejected.add(notUnderstood, "keyring refused: it is not encrypted for this process", "error", err)
		c.answerOffer(senderNode(from))
		return
	}
	d := wire.Decoder{Rest: offer}
	signature := d.Bytes(int(d.Uint8()))
	if d.Err != nil {
		c.rejected.add(notUnderstood, "keyring not understood", "error", d.Err)
		return
	}
	if !c.plan.Load().VerifyDirector(wire.ContextOffer, slices.Concat(c.keys.box.PublicKey().Bytes(), d.Rest), signature) {
		c.rejected.add(notGenuine, "keyring refused: no director that the configuration lists offers it")
		return
	}
	c.handleKeyring(d.Rest)
	by.ip = from.Addr.Addr().Unmap() // a director has signed this offer for this process
	c.updateCard(senderNode(from), by)
}

// answerOffer lets a director get an offer, after its own offer was for an earlier process of this node. If both have restarted, and have different keys, neither can learn the
// other's new card in another way. Anybody can repeat a card, so it is no proof of life. Only a newer card counts.
func (c *eventLoop) answerOffer(from memberlist.Node) {
	known, isPeer := c.membership.peers[from.Name].node()
	noted := c.keys.offer.lacking[from.Name]
	if isPeer && member(known).Role == roleDirector && cardNumber(&from) > max(cardNumber(&known), cardNumber(&noted)) && admit(c.plan.Load(), &from) == nil {
		from.Meta = slices.Clone(from.Meta)
		c.keys.offer.lacking[from.Name] = from
	}
}

// withOtherKeys returns the nodes that have other keys than this one, and lost nodes, which may. A node that said so in a push/pull or an offer is
// there once for each. A node that is alone cannot know who has other keys: they may have changed since it was a member.
func (c *eventLoop) withOtherKeys() (all []memberlist.Node) {
	same, alone := digest(c.keys.inUse()), len(c.membership.nodes) <= 1
	saidSo := func(n memberlist.Node) bool { said := c.keys.offer.lacking[n.Name]; return sameNode(&said, &n) }
	for _, n := range c.membership.nodes {
		if n.Name != c.gossip.name && member(n).Keys != same && !saidSo(n) {
			all = append(all, n)
		}
	}
	for _, p := range c.membership.peers {
		n, ok := p.node()
		lives := time.Since(c.membership.denials[p.Name]) < deniedIn
		if !ok || !alone && (c.keys.offer.rounds%lostRounds != 0 && !lives || member(n).Keys == same) || saidSo(n) {
			continue
		}
		if !slices.ContainsFunc(c.membership.nodes, func(n memberlist.Node) bool { return n.Name == p.Name }) {
			all = append(all, n)
		}
	}
	all = slices.AppendSeq(all, maps.Values(c.keys.offer.lacking))
	clear(c.keys.offer.lacking)
	return all
}

const encryptionVersion = 1 // of memberlist: AES-GCM without padding

// encryptPacket makes a packet with one message as memberlist makes it, but encrypted with any key. Memberlist itself encrypts with the first
// key alone.
func encryptPacket(key []byte, label string, message []byte) ([]byte, error) {
	gcm, err := cipherWith(key)
	if err != nil {
		return nil, err
	}
	sealed := gcm.Seal([]byte{encryptionVersion}, nil, message, []byte(label))
	return memberlist.AddLabelHeaderToPacket(sealed, label)
}

// encryptStream encrypts the message of a stream as memberlist does.
func encryptStream(key, label, content []byte) ([]byte, error) {
	gcm, err := cipherWith(key)
	if err != nil {
		return nil, err
	}
	head := binary.BigEndian.AppendUint32([]byte{messageEncrypted}, uint32(1+gcm.Overhead()+len(content)))
	return gcm.Seal(append(slices.Clone(head), encryptionVersion), nil, content, append(head, label...)), nil
}

// cipherWith returns the cipher for one of memberlist's keys.
func cipherWith(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
