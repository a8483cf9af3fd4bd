package healthmesh

import (
	"bytes"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"
	"unicode"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/internal/loglimit"
)

// The bounds of memberlist's log lines.
const (
	maxGossipLines = 20          // a minute: memberlist logs each packet that it cannot send or decrypt
	maxKeyLines    = 1           // a minute, about messages that no key of this node decrypts
	maxGossipLine  = 500         // bytes of a line: memberlist quotes what others send
	maxSilences    = 4           // lines a minute about a region that falls silent: a thief of an agent's key can cause them
	maxMemberLines = 12          // the same about its agents that come and go: enough for a restart of six
	maxNoUDP       = 5           // members in a row that reply over TCP alone, until UDP is taken for blocked
	udpWorks       = time.Minute // without such a member, until UDP is taken for open again. Some members can reply, for example on the same host
)

// lostPackets are in lines about one packet or stream that was lost, or came late. Long ways lose some all the time. A node that stops loses
// some, too, and refutes this news about itself when it starts again. An operator does not need these lines. If many packets are lost, other lines say
// what follows.
var lostPackets = [][]byte{
	[]byte("i/o timeout"), []byte("EOF"), []byte("connection reset"), []byte("connection refused"),
	[]byte("no acks received"), []byte(net.ErrClosed.Error()), []byte("Refuting a"), []byte(errOldCard.Error()), tcpAlone,
}

// tcpAlone is in the line about a member that replied over TCP, but not over UDP.
var tcpAlone = []byte("over TCP but UDP probes failed")

// A gossipLog turns memberlist's lines, "[LEVEL] memberlist: text", into records. Errors of memberlist become warnings, since the mesh can live
// with them. It also warns if UDP is blocked, and if nodes have different gossip keys.
type gossipLog struct {
	log      *slog.Logger
	lines    *loglimit.Limiter
	keyLines *loglimit.Limiter
	keys     *memberlist.Keyring // nil: gossip is not encrypted

	mu     sync.Mutex
	noUDP  int       // guarded by mu: members in a row that replied over TCP alone
	lastNo time.Time // guarded by mu: when the last one did
}

var _ memberlist.PingDelegate = (*gossipLog)(nil)

func newGossipLog(log *slog.Logger, keys *memberlist.Keyring) *gossipLog {
	return &gossipLog{log: log, lines: loglimit.New(log, maxGossipLines), keyLines: loglimit.New(log, maxKeyLines), keys: keys}
}

// Write implements io.Writer.
func (g *gossipLog) Write(line []byte) (int, error) {
	level, text := slog.LevelWarn, bytes.TrimSpace(line)
	if tag, rest, ok := bytes.Cut(text, []byte("] ")); ok && len(tag) > 0 && tag[0] == '[' {
		text = bytes.TrimPrefix(rest, []byte("memberlist: "))
		switch string(tag[1:]) {
		case "DEBUG":
			level = slog.LevelDebug
		case "INFO":
			level = slog.LevelInfo
		}
	}
	if slices.ContainsFunc(lostPackets, func(s []byte) bool { return bytes.Contains(text, s) }) {
		level = slog.LevelDebug
	}
	text = bytes.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, text[:min(len(text), maxGossipLine)])
	if bytes.Contains(text, tcpAlone) {
		g.countNoUDP()
	}
	_, from, _ := bytes.Cut(text, []byte("from="))
	switch {
	case g.keys != nil && bytes.Contains(text, []byte(errNoKey.Error())):
		g.keyLines.Log(slog.LevelWarn, "gossip: another node and this one have different gossip keys, so one of them has an old or wrong mesh.key_file. To see which one, compare own_key with \"nearcast keyring list\" at a director that works. Copy the file from there to the node with the wrong key, and restart that node",
			"other", string(from), "own_key", Fingerprint(g.keys.GetPrimaryKey()))
	case bytes.Contains(text, []byte(errOtherLabel.Error())):
		g.keyLines.Log(slog.LevelWarn, "gossip: another node and this one have different values of mesh.label. If both are yours, correct the wrong value, and restart its node", "other", string(from))
	case level < slog.LevelInfo:
		g.log.Debug("gossip: " + string(text))
	default:
		g.lines.Log(level, "gossip: "+string(text))
	}
	return len(line), nil
}

// countNoUDP counts a member that replied over TCP alone.
func (g *gossipLog) countNoUDP() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.lastNo = time.Now()
	if g.noUDP++; g.noUDP == maxNoUDP {
		g.log.Warn("gossip: members reply over TCP, but not over UDP; allow UDP to and from this node's mesh port")
	}
}

// NotifyPingComplete is called when a member replied over UDP.
func (g *gossipLog) NotifyPingComplete(*memberlist.Node, time.Duration, []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.noUDP >= maxNoUDP {
		if time.Since(g.lastNo) < udpWorks {
			return
		}
		g.log.Info("gossip: members reply over UDP again")
	}
	g.noUDP = 0
}

// AckPayload adds nothing to this node's replies.
func (g *gossipLog) AckPayload() []byte { return nil }
