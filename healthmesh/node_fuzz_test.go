package healthmesh

import (
	"bytes"
	"compress/lzw"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/binary"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// A fakeWire replaces the node's network. It records the node's packets and streams, and delivers none of them.
type fakeWire struct {
	packets chan *memberlist.Packet
	streams chan net.Conn

	streaming sync.WaitGroup // streams that the node has not closed

	mu    sync.Mutex
	sent  map[string]bool // guarded by mu: packets and streams of the node, encrypted
	reply []byte          // guarded by mu: the answer on streams that the node opens
	used  int             // guarded by mu: streams that the node opened
}

// keptSent bounds wire.sent.
const keptSent = 200

func (w *fakeWire) keep(kind byte, b []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.sent) < keptSent {
		w.sent[string(kind)+string(b)] = true
	}
}

func (w *fakeWire) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IPv4(10, 0, 0, 1), 7946, nil
}
func (w *fakeWire) PacketCh() <-chan *memberlist.Packet { return w.packets }
func (w *fakeWire) StreamCh() <-chan net.Conn           { return w.streams }
func (w *fakeWire) Shutdown() error                     { return nil }

func (w *fakeWire) WriteTo(b []byte, addr string) (time.Time, error) {
	return w.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (w *fakeWire) WriteToAddress(b []byte, _ memberlist.Address) (time.Time, error) {
	w.keep(asPacket, b)
	return time.Now(), nil
}

func (w *fakeWire) DialTimeout(addr string, d time.Duration) (net.Conn, error) {
	return w.DialAddressTimeout(memberlist.Address{Addr: addr}, d)
}

func (w *fakeWire) DialAddressTimeout(memberlist.Address, time.Duration) (net.Conn, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.used++
	return &recorded{in: bytes.NewReader(w.reply), wire: w}, nil
}

// A recorded connection has all that comes in already.
type recorded struct {
	in    *bytes.Reader
	wire  *fakeWire
	out   []byte
	close func() // may be nil
}

func (c *recorded) Close() error {
	c.wire.keep(asStream, c.out)
	if c.close != nil {
		c.close()
	}
	return nil
}

func (c *recorded) Read(b []byte) (int, error)       { return c.in.Read(b) }
func (c *recorded) Write(b []byte) (int, error)      { c.out = append(c.out, b...); return len(b), nil }
func (c *recorded) LocalAddr() net.Addr              { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1)} }
func (c *recorded) RemoteAddr() net.Addr             { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, 2)} }
func (c *recorded) SetDeadline(time.Time) error      { return nil }
func (c *recorded) SetReadDeadline(time.Time) error  { return nil }
func (c *recorded) SetWriteDeadline(time.Time) error { return nil }

// How an input comes in: its first byte, modulo ways.
const (
	asPacket    = iota // the content of a packet, which is then encrypted with the mesh's key
	asStream           // the same of a stream
	asReply            // the same of the answer on a stream that the node opens
	asOldPacket        // the same of a packet in memberlist's old format, with the padding that the input has
	asOldStream
	plainPacket // as it is
	plainStream
	ways
)

// cipherOf is what memberlist encrypts with.
func cipherOf(t testing.TB, key []byte) cipher.AEAD {
	t.Helper()
	block, err := aes.NewCipher(key)
	if err != nil {
		t.Fatal(err)
	}
	gcm, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		t.Fatal(err)
	}
	return gcm
}

// withMeshLabel puts the mesh's label before what is sent.
func withMeshLabel(b []byte) []byte {
	return append(append([]byte{messageLabel, byte(len(defaultLabel))}, defaultLabel...), b...)
}

// packetOf is an encrypted packet, in memberlist's format 0 or 1.
func packetOf(gcm cipher.AEAD, format byte, content []byte) []byte {
	return withMeshLabel(gcm.Seal([]byte{format}, nil, content, []byte(defaultLabel)))
}

// streamOf is an encrypted message on a stream. The first one on a stream has the label before it.
func streamOf(gcm cipher.AEAD, format byte, content []byte) []byte {
	head := binary.BigEndian.AppendUint32([]byte{messageEncrypted}, uint32(1+gcm.Overhead()+len(content)))
	return append(slices.Clone(head), gcm.Seal([]byte{format}, nil, content, append(head, defaultLabel...))...)
}

// contentOf is the content of what the node has sent, nil if there is none.
func contentOf(gcm cipher.AEAD, way byte, b []byte) []byte {
	b = bytes.TrimPrefix(b, withMeshLabel(nil))
	data := []byte(defaultLabel)
	if way == asStream && len(b) > streamHead {
		data, b = append(slices.Clone(b[:streamHead]), data...), b[streamHead:]
	}
	if len(b) < leastEncrypted {
		return nil
	}
	content, _ := gcm.Open(nil, nil, b[1:], data) // what cannot be opened is no seed
	return content
}

// newcomer is memberlist's message about a member.
type newcomer struct {
	Incarnation uint32
	Node        string
	Addr        []byte
	Port        uint16
	Meta, Vsn   []byte
}

func (n newcomer) encode(t testing.TB) []byte {
	b := bytes.NewBuffer([]byte{4})
	if err := codec.NewEncoder(b, msgpack).Encode(n); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// A target of attacks is a director with all that it needs, but for others.
type target struct {
	*Mesh
	wire *fakeWire
	gcm  cipher.AEAD
}

// answersWithin is how long a director may need to answer after any message.
const answersWithin = 5 * time.Second

func newTarget(t testing.TB) *target {
	t.Helper()
	x := &target{wire: &fakeWire{packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), sent: make(map[string]bool)}}
	key, file := make([]byte, 32), filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(file, []byte(base64.StdEncoding.EncodeToString(key)), 0o600); err != nil {
		t.Fatal(err)
	}
	var err error
	x.gcm = cipherOf(t, key)
	x.Mesh, err = Start(Options{
		Name: "d1", Role: roleDirector, Dir: t.TempDir(), Transport: x.wire, Log: slog.New(slog.DiscardHandler), Plan: planFor("a b c"),
		Config: Config{Listen: "10.0.0.1:7946", KeyFile: file, Join: []string{"10.0.0.2:7946"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), answersWithin)
		defer cancel()
		if err := x.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return x
}

// put sends an input in one of the ways, and waits until the director answers.
func (x *target) put(t testing.TB, input []byte) {
	t.Helper()
	if len(input) == 0 {
		return
	}
	way, content := input[0]%ways, input[1:]
	switch way {
	case asPacket:
		x.packet(t, packetOf(x.gcm, 1, content))
	case asOldPacket:
		x.packet(t, packetOf(x.gcm, 0, content))
	case plainPacket:
		x.packet(t, slices.Clone(content))
	case asStream:
		x.stream(t, withMeshLabel(streamOf(x.gcm, 1, content)))
	case asOldStream:
		x.stream(t, withMeshLabel(streamOf(x.gcm, 0, content)))
	case plainStream:
		x.stream(t, content)
	case asReply:
		x.wire.mu.Lock()
		x.wire.reply = streamOf(x.gcm, 1, content)
		x.wire.mu.Unlock()
	}
	ctx, cancel := context.WithTimeout(t.Context(), answersWithin)
	defer cancel()
	if _, err := x.Rotate(ctx, KeyChange{}); err != nil {
		t.Fatalf("the director does not answer: %v", err)
	}
}

func (x *target) packet(t testing.TB, b []byte) {
	select {
	case x.wire.packets <- &memberlist.Packet{Buf: b, From: &net.UDPAddr{IP: net.IPv4(10, 0, 0, 2), Port: 7946}, Timestamp: time.Now()}:
	case <-time.After(answersWithin):
		t.Fatal("the director takes no packets")
	}
}

func (x *target) stream(t testing.TB, b []byte) {
	x.wire.streaming.Add(1)
	select {
	case x.wire.streams <- &recorded{in: bytes.NewReader(b), wire: x.wire, close: sync.OnceFunc(x.wire.streaming.Done)}:
	case <-time.After(answersWithin):
		t.Fatal("the director takes no streams")
	}
}

// seeds are inputs made of what the director sends once it knows of a member.
func (x *target) seeds(t testing.TB) map[string]bool {
	d2 := newcomer{1, "d2", []byte{10, 0, 0, 2}, 7946, metaOf(roleDirector, ""), []byte{1, 5, 2, 0, 0, 0}}
	a := newcomer{1, "a/a-1", []byte{10, 0, 0, 3}, 7946, metaOf(roleAgent, "a"), []byte{1, 5, 2, 0, 0, 0}}
	all := map[string]bool{}
	for _, n := range []newcomer{d2, a} {
		input := append([]byte{asPacket}, n.encode(t)...)
		x.put(t, input)
		all[string(input)] = true
	}
	const enough = 6
	for end := time.Now().Add(answersWithin); len(all) < enough && time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		x.wire.mu.Lock()
		for s := range x.wire.sent {
			if content := contentOf(x.gcm, s[0], []byte(s[1:])); content != nil {
				all[s[:1]+string(content)] = true
				if s[0] == asStream {
					all[string([]byte{asReply})+string(content)] = true
				}
			}
		}
		x.wire.mu.Unlock()
	}
	return all
}

// Messages that stop memberlist 0.7.0. Some make it panic. Extensions within each other make it use the whole stack.
var deadly = map[string][]byte{
	"extensions in a push/pull":        append([]byte{asStream, messageSync, 0x81, 0xa1, 'x'}, bytes.Repeat([]byte{0xc7, 0, 0}, 2<<20)...),
	"extensions in a ping":             append([]byte{asStream, messagePing, 0x81, 0xa1, 'x'}, bytes.Repeat([]byte{0xc7, 0, 0}, 2<<20)...),
	"a padding longer than the packet": append([]byte{asOldPacket}, longPadding...),
	"a padding longer than the stream": append([]byte{asOldStream}, longPadding...),
	"a stream without content":         {asStream},
	"an answer without content":        {asReply},
}

var longPadding = append(make([]byte, 15), 200)

// A thief of the gossip key cannot stop a node with a message.
func Test_no_message_stops_a_node(t *testing.T) {
	t.Parallel()
	for name, input := range deadly {
		t.Run(name, func(t *testing.T) {
			x := newTarget(t)
			x.put(t, input)
			opened := func() int {
				x.wire.mu.Lock()
				defer x.wire.mu.Unlock()
				return x.wire.used
			}
			enough := opened() + 2 // it has read the answer on one of them
			if !testhelp.Eventually(func() bool { return opened() >= enough }) {
				t.Fatal("the director does not go on")
			}
		})
	}
}

// A message of some bytes does not cost a node megabytes: one that announces a million nodes, one that announces 20 MB, and one that unpacks to 40.
func Test_small_messages_take_little_memory(t *testing.T) {
	encode := func(kind byte, v any) []byte {
		b := bytes.NewBuffer([]byte{kind})
		if err := codec.NewEncoder(b, msgpack).Encode(v); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	var packed bytes.Buffer
	zeros := lzw.NewWriter(&packed, lzw.LSB, 8)
	if _, err := zeros.Write(make([]byte, 30<<20)); err != nil {
		t.Fatal(err)
	}
	if err := zeros.Close(); err != nil {
		t.Fatal(err)
	}
	compressed := encode(9, struct {
		Algo uint8
		Buf  []byte
	}{0, packed.Bytes()})
	for name, input := range map[string][]byte{
		"nodes":             append([]byte{asStream}, encode(messageSync, struct{ Nodes int }{1 << 20})...),
		"state":             append([]byte{asStream}, encode(messageSync, struct{ UserStateLen int }{20 << 20})...),
		"message":           append([]byte{asStream}, encode(messageUser, struct{ UserMsgLen int }{1 << 20})...),
		"compressed":        append([]byte{asPacket}, compressed...),
		"compressed stream": append([]byte{asStream}, compressed...),
		"announced":         append([]byte{asPacket}, compoundOf(slices.Repeat([][]byte{{4, 0x81, 0xa1, 'X', 0xc6, 0x7f, 0xff, 0xff, 0xff}}, 100)...)...),
		"compressed part":   append([]byte{asPacket, messageCompound, 1, byte(len(compressed) >> 8), byte(len(compressed))}, compressed...),
	} {
		t.Run(name, func(t *testing.T) {
			x := newTarget(t)
			ping := append([]byte{asPacket}, newcomer{Node: "nobody"}.encode(t)...)
			x.put(t, ping)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			x.put(t, input)
			for range 3 { // the first ones are taken when the input was
				x.put(t, ping)
			}
			x.wire.streaming.Wait()
			runtime.ReadMemStats(&after)
			if took := after.TotalAlloc - before.TotalAlloc; took > 500<<10 {
				t.Errorf("%d bytes took %d", len(input), took)
			}
		})
	}
}

// A thief of the gossip key sends any messages to a node. The node still answers, and its memory stays bounded.
func FuzzNode(f *testing.F) {
	const mostHeap = 1 << 30 // bytes
	x := newTarget(f)
	for _, input := range deadly {
		f.Add(input)
	}
	for s := range x.seeds(f) {
		f.Add([]byte(s))
	}
	n := 0
	f.Fuzz(func(t *testing.T, input []byte) {
		x.put(t, input)
		if n++; n%1000 == 0 {
			var s runtime.MemStats
			if runtime.ReadMemStats(&s); s.HeapAlloc > mostHeap {
				t.Fatalf("the director holds %d bytes", s.HeapAlloc)
			}
		}
	})
}
