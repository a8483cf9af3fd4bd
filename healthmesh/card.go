package healthmesh

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// A card describes a node to all others. Memberlist carries it as the node's meta.
//
// If the configuration lists keys for the node's region, or for directors, one of them must have signed the card. So a thief of the gossip key
// can neither become a member there nor get the next gossip key.
type card struct {
	number       uint64 // grows with each card of a node: a thief can repeat old ones
	role, region string
	keys         string // names the gossip keys that the node has
	box          []byte // public key of the process: only it can open what is sealed for it; empty if it takes nothing
	version      string // of the program
	digest       view.Digest

	body, signature []byte // as they came
}

// A card begins with its format, the role, "d" or "a", the number, 8 bytes, and the digest of the configuration. Then come keys, box, region and version,
// each with its length before it. The signature is last. It may be missing.
const (
	cardFormat      = 5
	maxDigest       = 16 // bytes of card.keys
	maxVersion      = 24 // bytes of card.version
	boxBytes        = 32
	cardDigestBytes = len(view.Digest{}) * len(view.Digest{}[0])
)

// encode returns the card of the node with a name and address, signed if the node has an identity.
func (c card) encode(name, addr string, by *wire.Identity) []byte {
	b := binary.BigEndian.AppendUint64([]byte{cardFormat, c.role[0]}, c.number)
	for _, part := range c.digest {
		b = append(b, part[:]...)
	}
	for _, field := range []string{c.keys, string(c.box), c.region, c.version} {
		b = append(append(b, byte(len(field))), field...)
	}
	whole := cardOf(name, addr, b)
	return append(b, by.Sign(wire.ContextMember, whole)[len(whole):]...)
}

// cardOf returns the bytes that the signature covers.
func cardOf(name, addr string, body []byte) []byte {
	return fmt.Appendf(nil, "%s\n%s\n%s", name, addr, body)
}

var errNoNode = errors.New("not a node of nearcast")

func decodeCard(b []byte) (c card, err error) {
	d := wire.Decoder{Rest: b}
	format, role, number, digest := d.Uint8(), d.Uint8(), d.Uint64(), d.Bytes(cardDigestBytes)
	var fields [4]string
	for i := range fields {
		fields[i] = string(d.Bytes(int(d.Uint8())))
	}
	c = card{number: number, keys: fields[0], box: []byte(fields[1]), region: fields[2], version: fields[3], signature: d.Rest}
	switch {
	case d.Err != nil, format != cardFormat, c.version != "" && !health.ValidName(c.version, maxVersion), c.keys != "" && !health.ValidName(c.keys, maxDigest),
		len(c.box) != 0 && len(c.box) != boxBytes, len(d.Rest) != 0 && len(d.Rest) != wire.SignatureBytes:
		return card{}, errNoNode
	case role == roleDirector[0] && c.region == "":
		c.role = roleDirector
	case role == roleAgent[0] && health.ValidName(c.region, health.MaxRegionName):
		c.role = roleAgent
	default:
		return card{}, errNoNode
	}
	for i := range c.digest {
		copy(c.digest[i][:], digest[i*len(c.digest[i]):])
	}
	c.body = b[:len(b)-len(d.Rest)]
	return c, nil
}

const maxMemberName = health.MaxRegionName + 1 + health.MaxName // bytes

// memberName is a node's name in memberlist. The names of agents begin with their region. So an agent cannot take the name of a director, or of
// another region's agent.
func memberName(region, name string) string {
	if region == "" {
		return name
	}
	return region + "/" + name
}

// regionOf returns the region in the name of an agent, and "" for a director.
func regionOf(name string) string {
	region, _, ofAgent := strings.Cut(name, "/")
	if !ofAgent {
		return ""
	}
	return region
}

// admit says why a node is no member, nil if it is one.
func admit(p *view.Plan, n *memberlist.Node) error {
	c, err := decodeCard(n.Meta)
	if err != nil {
		return err
	}
	region, _, _ := strings.Cut(n.Name, "/")
	isSigned := p.VerifyDirector
	if c.role == roleAgent {
		isSigned = func(context string, body, signature []byte) bool {
			return p.VerifyAgent(c.region, context, body, signature)
		}
	}
	switch {
	case len(n.Addr) != net.IPv4len && len(n.Addr) != net.IPv6len:
		return errors.New("its address is none")
	case !health.ValidName(n.Name, maxMemberName):
		return errors.New("its name is too long, or not printable")
	case strings.Contains(n.Name, "/") != (c.region != "") || c.region != "" && region != c.region:
		return errors.New("its name does not begin with its region")
	case p != nil && c.region != "" && !p.HasRegion(c.region) && p.ListsKeys():
		return errors.New("its region is not in the configuration")
	case !p.ListsSigner(c.region, c.signature): // this takes no time
		return errUnlistedCard
	case !isSigned(wire.ContextMember, cardOf(n.Name, hostPort(*n), c.body), c.signature):
		return errForgedCard
	}
	return nil
}

var (
	errUnlistedCard = errors.New("no listed key signed its card: see mesh.directors, or agent_keys of its region")
	errForgedCard   = errors.New("its card has a false signature")
)

// speaks says whether a node speaks the same version of memberlist's protocol. A member with another version would stop all others from joining.
func speaks(n *memberlist.Node) bool {
	const protocol, delegate = memberlist.ProtocolVersion2Compatible, 0
	return n.PMin <= protocol && protocol <= n.PMax && n.PCur == protocol && n.DMin <= delegate && n.DCur == delegate
}

// senderNode is a sender as memberlist would have it.
func senderNode(s wire.Sender) memberlist.Node {
	return memberlist.Node{Name: s.Name, Addr: s.Addr.Addr().AsSlice(), Port: s.Addr.Port(), Meta: s.Card}
}

// sameNode says whether two nodes have the same address and card. To memberlist, an IPv4 address in 16 bytes is another one than in 4.
func sameNode(a, b *memberlist.Node) bool {
	return string(a.Addr) == string(b.Addr) && a.Port == b.Port && bytes.Equal(a.Meta, b.Meta)
}

// cardNumber is the number of a node's card.
func cardNumber(n *memberlist.Node) uint64 {
	c, _ := decodeCard(n.Meta) // 0 if it is none
	return c.number
}

// signerOf names the key that signed a node's card, zero if none did.
func signerOf(n *memberlist.Node) wire.KeyID {
	if c, err := decodeCard(n.Meta); err == nil && len(c.signature) > 0 {
		return wire.KeyID(c.signature)
	}
	return wire.KeyID{}
}

func membersOf(nodes []memberlist.Node) []view.Member {
	all := make([]view.Member, len(nodes))
	for i, n := range nodes {
		all[i] = member(n)
	}
	return all
}

// member is how the view shows a node.
func member(n memberlist.Node) view.Member {
	c, err := decodeCard(n.Meta)
	if err != nil {
		c.role = "unknown" // admit keeps these out
	}
	m := view.Member{Name: strings.TrimPrefix(n.Name, c.region+"/"), Role: c.role, Region: c.region, Addr: n.Address(), Way: view.ByGossip, Keys: c.keys, Version: c.version, Config: c.digest.String(), Digest: c.digest}
	if len(c.signature) > 0 {
		m.Signer = wire.KeyID(c.signature)
	}
	return m
}

// inTurns puts nodes into a random order in which all regions have their turn. A thief of one region's key can invent thousands of members that hang, or
// that ignore all requests.
func inTurns(nodes []memberlist.Node) []memberlist.Node {
	rand.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	return takeTurns(nodes, func(n memberlist.Node) string { return member(n).Region })
}

// takeTurns sorts a list so that the first of each region come first, then the second of each, and so on.
func takeTurns[T any](list []T, in func(T) string) []T {
	inRegion := make(map[string][]T)
	var turns [][]T
	for _, x := range list {
		region := in(x)
		turn := len(inRegion[region])
		inRegion[region] = append(inRegion[region], x)
		if turn == len(turns) {
			turns = append(turns, nil)
		}
		turns[turn] = append(turns[turn], x)
	}
	return slices.Concat(turns...)
}
