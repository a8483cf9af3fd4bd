package healthmesh

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/valid"
)

// Config is the mesh as the configuration file states it.
type Config struct {
	// The node's address for gossip over UDP and TCP, "host:port". For an agent behind NAT or a firewall, write "none". Then it only connects
	// outwards: see mesh.connect.
	Listen string `mapstructure:"listen"`
	// The address at which other nodes reach this node, "host:port". Optional. You need it if the address differs from
	// listen, or if listen is "[::]:port".
	Advertise string `mapstructure:"advertise"`
	// Addresses of other nodes, "host:port", at most 64. The node connects to all of them. If one does not answer, the node tries it again. The list can have the
	// node itself, so it can be the same on all nodes.
	Join []string `mapstructure:"join"`
	// For agents with "--mesh none": the address of each director, "host:port", at most 64. Here the agent reaches the port in listen.agents. The agent keeps one TLS stream to each
	// of them, and nobody connects to the agent. Both sides prove who they are with mesh.identity, so you also need mesh.directors and agent_keys. Optional.
	Connect []string `mapstructure:"connect"`
	// A file with the gossip keys, one on each line. "nearcast keygen mesh" makes one. All nodes need the same file. The
	// first key encrypts, and all keys decrypt. Optional only if all nodes are on the same host.
	KeyFile string `mapstructure:"key_file"`
	// A file with this node's own private key. "nearcast keygen agent --out FILE" makes one. The file has the same path on
	// all nodes, but each node has its own key. If two nodes share a machine, give each its own configuration file with another path here. Optional. You need it if mesh.directors or agent_keys lists keys.
	Identity string `mapstructure:"identity"`
	// The public keys of all directors, at most 64. "nearcast keygen director --out FILE" prints them. Nodes refuse directors with other keys. A key must not be in two
	// lists of the configuration. Optional: without this list, everybody who has the gossip key can be a director and
	// give orders.
	Directors []string `mapstructure:"directors"`
	// How many other regions also check each endpoint, 0 to 7. Optional, default 7. With a lower number, a broken cable
	// between two continents can take a healthy region out of the answers. With 1 or 2, a thief who has the key of one agent can keep a dead region in the answers.
	Witnesses *int `mapstructure:"witnesses"`
	// Name of the mesh, at most 64 bytes. Nodes ignore other meshes. Optional, default "nearcast".
	Label string `mapstructure:"label"`
	// Time between two reports of an agent, 100ms to 1m. Optional, default 1s.
	Beat time.Duration `mapstructure:"beat"`
	// How long a report is valid, at least three times mesh.beat, and at most 10m. Optional, default: five times mesh.beat.
	Lease time.Duration `mapstructure:"lease"`
}

// The bounds of a Config.
const (
	minBeat, maxBeat   = 100 * time.Millisecond, time.Minute
	leaseBeats         = 3 // a lease has room for a lost beat and a late one
	defaultLeaseBeats  = 5
	maxLease           = 10 * time.Minute
	maxLabel           = 64 // bytes: part of every packet
	maxSeeds           = 64 // each is tried every few seconds
	maxSigners         = 64 // public keys of directors, or of one region's agents
	maxWitnesses       = 7  // each adds a vantage point, and as many checks
	defaultWitnesses   = maxWitnesses
	maxKeys            = 8 // each is tried on packets that the first does not open
	defaultLabel       = "nearcast"
	acceptedHostPort   = `"host:port" with a port from 1 to 65535`
	acceptedListen     = "an address for gossip, here or as --mesh, such as 192.0.2.1:7946"
	acceptedKeyFile    = "a file of base64 keys of 16, 24 or 32 bytes, one a line, at most 8"
	acceptedNoKey      = "a key file, made by \"nearcast keygen mesh\"; only a mesh that listens on loopback can be without"
	acceptedOne        = "one address that others reach this node at"
	acceptedAdvertised = "the address that others reach this node at, since it listens on all IPv6 addresses"
)

func (c Config) withDefaults() Config {
	c.Label = cmp.Or(c.Label, defaultLabel)
	c.Beat = cmp.Or(c.Beat, time.Second)
	c.Lease = cmp.Or(c.Lease, defaultLeaseBeats*c.Beat)
	if c.Witnesses == nil {
		n := defaultWitnesses
		c.Witnesses = &n
	}
	return c
}

// Validate reports what is wrong with the mesh at key and returns it with its defaults filled in; dir is what paths are relative to.
func (c Config) Validate(key, dir string, report valid.Reporter) Config {
	c = c.withDefaults()
	if c.Listen == NoGossip {
		c.KeyFile, c.Advertise, c.Join = "", "", nil // they are for the other nodes that use this file
		if len(c.Connect) == 0 {
			report(key+".connect", nil, "the addresses of the directors (listen.agents), because this agent does not gossip")
		}
	}
	if c.KeyFile != "" && !filepath.IsAbs(c.KeyFile) {
		c.KeyFile = filepath.Join(dir, c.KeyFile)
	}
	listens := valid.HostPort(c.Listen, 0)
	if c.Listen == "" {
		report(key+".listen", c.Listen, acceptedListen)
	} else if !listens && c.Listen != NoGossip {
		report(key+".listen", c.Listen, acceptedHostPort)
	}
	switch {
	case c.Advertise != "" && !valid.HostPort(c.Advertise, 1):
		report(key+".advertise", c.Advertise, acceptedHostPort)
	case c.Advertise != "" && everywhere(c.Advertise):
		report(key+".advertise", c.Advertise, acceptedOne)
	case c.Advertise == "" && listens && everywhere(c.Listen) && strings.Contains(host(c.Listen), ":"):
		report(key+".advertise", c.Advertise, acceptedAdvertised)
	}
	validateNodes(key+".join", c.Join, report)
	validateNodes(key+".connect", c.Connect, report)
	if len(c.Label) > maxLabel {
		report(key+".label", c.Label, fmt.Sprintf("at most %d bytes", maxLabel))
	}
	if c.Beat < minBeat || c.Beat > maxBeat {
		report(key+".beat", c.Beat, fmt.Sprintf("%v to %v", minBeat, maxBeat))
	}
	if c.Lease < leaseBeats*c.Beat || c.Lease > maxLease {
		report(key+".lease", c.Lease, fmt.Sprintf("at least %d beats, %v, and at most %v", leaseBeats, leaseBeats*c.Beat, maxLease))
	}
	if c.Identity != "" && !filepath.IsAbs(c.Identity) {
		c.Identity = filepath.Join(dir, c.Identity)
	}
	valid.Within(key+".witnesses", *c.Witnesses, 0, maxWitnesses, report)
	if c.keyFile() == "" {
		if listens && !onLoopback(c.Listen) {
			report(key+".key_file", c.KeyFile, acceptedNoKey)
		}
	} else if _, err := loadKeys(c.KeyFile); errors.Is(err, fs.ErrNotExist) {
		report(key+".key_file", c.KeyFile, `a file that exists: "nearcast keygen mesh --out FILE" makes one`)
	} else if cause := new(fs.PathError); errors.As(err, &cause) {
		report(key+".key_file", c.KeyFile+": "+cause.Err.Error(), "a file that this node can read")
	} else if err != nil {
		report(key+".key_file", c.KeyFile, acceptedKeyFile+": "+err.Error())
	}
	return c
}

// validateNodes reports what is wrong with a list of addresses.
func validateNodes(key string, addrs []string, report valid.Reporter) {
	if len(addrs) > maxSeeds {
		report(key, len(addrs), fmt.Sprintf("at most %d nodes", maxSeeds))
	}
	for i, addr := range addrs {
		if !valid.HostPort(addr, 1) || host(addr) == "" {
			report(fmt.Sprintf("%s[%d]", key, i), addr, acceptedHostPort)
		}
	}
}

// KeyLists reads the lists of public keys of one configuration. Each key may be in one list only.
type KeyLists struct{ at map[wire.PublicKey]string }

// Validate reports what is wrong with a list at a key path, and returns the keys that are good.
func (all *KeyLists) Validate(key string, list []string, report valid.Reporter) (good []wire.PublicKey) {
	if len(list) > maxSigners {
		report(key, len(list), fmt.Sprintf("at most %d public keys", maxSigners))
	}
	if all.at == nil {
		all.at = make(map[wire.PublicKey]string)
	}
	for i, text := range list {
		path := fmt.Sprintf("%s[%d]", key, i)
		k, err := wire.ParsePublicKey(text)
		if err != nil {
			report(path, text, "a public key, as \"nearcast keygen agent --out FILE\" prints it: base64 of 32 bytes")
			continue
		}
		if other, taken := all.at[k]; taken {
			report(path, text, "a public key that is nobody else's: "+other+" has it")
			continue
		}
		all.at[k] = path
		good = append(good, k)
	}
	return good
}

// everywhere says whether the host is all addresses of a family, none stated or the unspecified one.
func everywhere(hostPort string) bool {
	h := host(hostPort)
	addr, err := netip.ParseAddr(h)
	return h == "" || err == nil && addr.IsUnspecified()
}

func onLoopback(hostPort string) bool {
	h := host(hostPort)
	addr, err := netip.ParseAddr(h)
	return h == "localhost" || err == nil && addr.IsLoopback()
}

// keyFile returns the path of the file with the gossip keys. On loopback, the file need not exist: then it returns "", and gossip is not encrypted.
func (c Config) keyFile() string {
	if _, err := os.Stat(c.KeyFile); errors.Is(err, fs.ErrNotExist) && onLoopback(c.Listen) {
		return ""
	}
	return c.KeyFile
}

// loadKeys reads the keys of a file, none if path is "".
func loadKeys(path string) ([][]byte, error) {
	if path == "" {
		return nil, nil
	}
	text, err := file.Read(path, wire.MaxKeyFile)
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	var keys [][]byte
	lines := bufio.NewScanner(bytes.NewReader(text))
	for n := 1; lines.Scan(); n++ {
		line := bytes.TrimSpace(lines.Bytes())
		if len(line) == 0 {
			continue
		}
		// The line itself stays out of the error: it may be most of a key.
		key, err := base64.StdEncoding.DecodeString(string(line))
		if err != nil {
			return nil, fmt.Errorf("key file %s, line %d is not base64", path, n)
		}
		if len(key) != 16 && len(key) != 24 && len(key) != 32 {
			return nil, fmt.Errorf("key file %s, line %d has a key of %d bytes, 16, 24 or 32 are accepted", path, n, len(key))
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) > maxKeys {
		return nil, fmt.Errorf("key file %s has %d keys, 1 to %d are accepted", path, len(keys), maxKeys)
	}
	return keys, lines.Err()
}

// KeyFingerprint returns the fingerprint of the first key in the key file, "" if gossip is not encrypted.
func (c Config) KeyFingerprint() string {
	keys, err := loadKeys(c.keyFile())
	if err != nil || len(keys) == 0 {
		return ""
	}
	return Fingerprint(keys[0])
}

// GenerateKey returns a new gossip key as a line of a key file has it: base64 of 32 random bytes.
func GenerateKey() string {
	key := make([]byte, 32)
	rand.Read(key) // never fails
	return base64.StdEncoding.EncodeToString(key)
}
