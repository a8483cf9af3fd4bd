package view

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
)

// A Digest identifies a node's configuration. It leaves out the node's own addresses and folders, so all nodes with one configuration have the same digest.
type Digest [5][4]byte

// The parts of a Digest, as operators see them.
const (
	DigestRegions = iota
	DigestServices
	DigestZones
	DigestGeography
	DigestKeyFile
)

var digestParts = [...]string{"regions or mesh", "services", "zones", "geographic data or dns.ecs_from", "first line of mesh.key_file"}

// Set puts what the configuration says of one part into the digest.
func (d *Digest) Set(part int, said ...any) {
	text, err := json.Marshal(said)
	if err != nil {
		panic(fmt.Sprintf("configuration of the %s: %v", digestParts[part], err)) // only types without a JSON form have this error
	}
	sum := sha256.Sum256(text)
	copy(d[part][:], sum[:])
}

// Differences names the parts that differ. A part that one of the two nodes does not have is no difference.
func (d Digest) Differences(o Digest) []string {
	var parts []string
	for i, name := range digestParts {
		if none := [4]byte{}; d[i] != o[i] && d[i] != none && o[i] != none {
			parts = append(parts, name)
		}
	}
	return parts
}

// String returns a short hash for people to compare, such as "204816-771203". The first number is for the parts that all nodes have. Only directors have the second one.
func (d Digest) String() string {
	short := func(parts ...[4]byte) string {
		sum := sha256.Sum256(fmt.Append(nil, parts))
		return fmt.Sprintf("%06d", binary.BigEndian.Uint32(sum[:])%1e6)
	}
	text := short(d[DigestRegions], d[DigestServices], d[DigestKeyFile])
	if d[DigestZones] != [4]byte{} {
		text += "-" + short(d[DigestZones], d[DigestGeography])
	}
	return text
}
