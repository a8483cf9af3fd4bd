package healthmesh

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
)

// A filtered stream reads its first message completely and checks it. Each direction has one message.
type filtered struct {
	net.Conn
	filter *filter
	from   sender
	label  string // of the mesh, where the stream does not begin with it
	in     io.Reader
	err    error
}

func (s *filtered) Read(b []byte) (int, error) {
	if s.in == nil && s.err == nil {
		s.in, s.err = s.load()
	}
	if s.err != nil {
		return 0, s.err
	}
	return s.in.Read(b)
}

// load reads the message, and returns what memberlist should read. The message can have megabytes, so nothing here keeps it for longer.
func (s *filtered) load() (io.Reader, error) {
	var read []byte
	readNext := func(n int) ([]byte, error) {
		begin := len(read)
		for len(read) < begin+n {
			read = slices.Grow(read, min(begin+n-len(read), maxRead)) // a large slice grows by a quarter
			here := len(read)
			read = read[:min(cap(read), begin+n)]
			if m, err := io.ReadFull(s.Conn, read[here:]); err != nil {
				read = read[:here+m]
				return nil, err
			}
		}
		return read[begin:], nil
	}
	head, err := readNext(1)
	if err != nil {
		return nil, err
	}
	label := []byte(s.label)
	if head[0] == messageLabel {
		size, err := readNext(1)
		if err != nil {
			return nil, err
		}
		text, err := readNext(int(size[0]))
		if err != nil {
			return nil, err
		}
		if label = slices.Clone(text); string(label) != s.filter.label {
			return nil, errOtherLabel
		}
		if head, err = readNext(1); err != nil {
			return nil, err
		}
	}
	if head[0] != messageEncrypted {
		return nil, errNotOurs
	}
	if string(label) != s.filter.label { // memberlist would send no reply, so the stream would cost its sender nothing
		return nil, errOtherLabel
	}
	if _, err = readNext(streamHead - 1); err != nil {
		return nil, err
	}
	begin := len(read) - streamHead
	head = slices.Clone(read[begin:])
	length := binary.BigEndian.Uint32(head[1:])
	if length < leastEncrypted || length > maxTable {
		return nil, fmt.Errorf("message of %d bytes: %w", length, errNotOurs)
	}
	message, err := readNext(int(length))
	if err != nil {
		return nil, err
	}
	if message[0] != encryptionVersion {
		return nil, errNotOurs
	}
	c, ok := s.Conn.(*countedStream)
	if ok = ok && !c.ours; ok {
		done, err := c.waitForWorker()
		if err != nil {
			return nil, err
		}
		defer done()
	}
	content := s.filter.decrypt(message, head, label)
	if content == nil {
		return nil, errNoKey
	}
	allowed, members, err := s.filter.handleStream(content, s.from)
	if ok && (err != nil || members > 0) {
		c.t.chargeReply(c, members*maxNodeState) // as if this node told of so many: each takes some microseconds
	}
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(allowed, content) {
		sealed, err := encryptStream(s.filter.keys.GetPrimaryKey(), label, allowed)
		if err != nil {
			return nil, err
		}
		read = append(slices.Clone(read[:begin]), sealed...)
	}
	return io.MultiReader(bytes.NewReader(read), s.Conn), nil
}

// A syncHead begins a push/pull, or a message for this node's mesh. It has the fields of memberlist.
type syncHead struct {
	Nodes, UserStateLen, UserMsgLen int
	Join                            bool
}

// A syncMember is a member in a push/pull, with the fields of memberlist in their order.
type syncMember struct {
	Name        string
	Addr        []byte
	Port        uint16
	Meta        []byte
	Incarnation uint32
	State       memberlist.NodeStateType
	Vsn         []uint8
}

// handleStream reads the message of a stream, and hands over what is for this node's mesh. It returns the message that memberlist should get, without that. It refuses
// messages that announce more than they contain: memberlist allocates the announced size, which can be 100 MB. members is how many it tells of.
func (f *filter) handleStream(content []byte, from sender) (allowed []byte, members int, err error) {
	switch content[0] {
	case messagePing, messageAck, messageError:
		if plainMap(content[1:]) != len(content)-1 {
			return nil, 0, errNotOurs
		}
		return content, 0, nil
	case messageSync, messageUser:
	default:
		return nil, 0, errNotOurs
	}
	var head syncHead
	rest, err := decodePlain(content[1:], &head)
	if err != nil || content[0] == messageUser && head.Nodes != 0 {
		return nil, 0, cmp.Or(err, errNotOurs)
	}
	size := max(head.UserStateLen, head.UserMsgLen)
	if head.Nodes > 2*maxMembers || size < 0 || size > len(content) {
		return nil, 0, fmt.Errorf("message of %d bytes announces %d nodes and %d bytes: %w", len(content), head.Nodes, size, errNotOurs)
	}
	ours := content[len(content)-size:] // it comes last
	size, head.UserStateLen, head.UserMsgLen = len(ours), 0, 0
	if err := codec.NewEncoderBytes(&allowed, msgpack).Encode(head); err != nil {
		return nil, 0, err
	}
	if allowed, err = f.checkMembers(append([]byte{content[0]}, allowed...), rest, head.Nodes, from); err != nil {
		return nil, head.Nodes, err
	}
	if size < len(content)/2 { // what waits for the event loop must not keep the rest of the message
		ours = slices.Clone(ours)
	}
	switch {
	case size == 0:
	case content[0] == messageSync:
		f.to.inbox.putExchange(ours, from)
	default:
		f.to.inbox.putPacket(ours, from)
	}
	return allowed, head.Nodes, nil
}

// checkMembers returns a push/pull as memberlist should get it: with incarnations that are possible now. Other nodes can have an impossible one from a thief of
// the gossip key, or by another clock. So they must not be refused for it. allowed is what comes before the members. What comes after them is left out.
func (f *filter) checkMembers(allowed, members []byte, n int, from sender) ([]byte, error) {
	living := make(map[string]int) // by region, "" for directors
	for range n {
		var m syncMember
		rest, err := decodePlain(members, &m)
		if err != nil {
			return nil, err
		}
		raw := members[:len(members)-len(rest)]
		members = rest
		alive, region := m.State == memberlist.StateAlive, regionOf(m.Name)
		if alive {
			living[region]++
		}
		switch {
		case len(raw) > maxInSync:
			return nil, fmt.Errorf("a member of %d bytes: %w", len(raw), errNotOurs)
		case living[region] > maxRegionMembers: // their signatures would cost time
			return nil, fmt.Errorf("more than %d members of one region: %w", maxRegionMembers, errNotOurs)
		case alive && f.to.isForged(&memberlist.Node{Name: m.Name, Addr: m.Addr, Port: m.Port, Meta: m.Meta}):
			return nil, fmt.Errorf("a member with a forged card: %w", errNotOurs)
		}
		if m.State == memberlist.StateLeft {
			f.noteLeaving(m.Name, from)
		}
		last := f.maxIncarnation(m.Name, alive)
		if (m.State == memberlist.StateSuspect || m.State == memberlist.StateDead) && !f.allowsSuspicion(m.Name) { // memberlist suspects both
			last = 0 // it ignores this one
		}
		if m.Incarnation > last {
			m.Incarnation, raw = last, nil
			if err := codec.NewEncoderBytes(&raw, msgpack).Encode(m); err != nil {
				return nil, err
			}
		}
		allowed = append(allowed, raw...)
	}
	return allowed, nil
}
