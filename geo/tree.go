package geo

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/oschwald/maxminddb-golang/v2"
)

const (
	// ipv4Depth is the depth of IPv4 in the tree of an IPv6 database, which has IPv4 addresses at ::/96.
	ipv4Depth = 96
	// maxVisits is how often a walk may pass each node, on average. In an intact tree, one path leads to each node. In
	// a damaged one, branches can lead back into the tree, and the walk would never end.
	maxVisits = 2
	// windowNodes is how many nodes are read at a time. They fit into the cache of a processor.
	windowNodes = 1 << 14
	walkStep    = 256
)

// A searchTree is the search tree of a MaxMind DB, format 2.0. It has a node for each bit of an address. A node has two
// records, one for each value of the bit. If a record is below count, it is the number of the next node. Otherwise it
// is count plus the distance between the data and the end of the tree. The distance is 0 if there are no data.
//
// The tree is most of a file, so only a window of it is in memory. Known writers store the nodes in the order of a walk, so the window only moves forwards.
type searchTree struct {
	file     io.ReaderAt
	nodeSize int    // 6, 7 or 8 octets
	count    uint32 // of nodes
	ipv6     bool

	window       []byte
	first, nodes uint32 // in window
	read         int    // nodes, since the walk began
	err          error  // of the file
}

func checkFormat(m *maxminddb.Metadata) error {
	switch {
	case m.BinaryFormatMajorVersion != 2:
		return fmt.Errorf("its format is version %d, not 2", m.BinaryFormatMajorVersion)
	case m.RecordSize != 24 && m.RecordSize != 28 && m.RecordSize != 32:
		return fmt.Errorf("its search tree has records of %d bits, not of 24, 28 or 32", m.RecordSize)
	case m.IPVersion != 4 && m.IPVersion != 6:
		return fmt.Errorf("its addresses are of IP version %d, not 4 or 6", m.IPVersion)
	}
	return nil
}

func newSearchTree(file io.ReaderAt, m *maxminddb.Metadata) *searchTree {
	return &searchTree{file: file, nodeSize: int(m.RecordSize / 4), count: uint32(m.NodeCount), ipv6: m.IPVersion == 6}
}

func (t *searchTree) reach(node uint32) {
	if node-t.first >= t.nodes {
		t.moveTo(node)
	}
}

// moveTo moves the window to a node. If the nodes are in another order, the window would move all the time. Then it takes the whole tree.
func (t *searchTree) moveTo(node uint32) {
	t.first, t.nodes = node, min(windowNodes, t.count-node)
	if t.read += windowNodes; t.read > 2*int(t.count) {
		t.first, t.nodes = 0, t.count
	}
	size := int(t.nodes)*t.nodeSize + separatorSize // children reads more octets than a node has
	t.window = slices.Grow(t.window[:0], size)[:size]
	if _, err := t.file.ReadAt(t.window, int64(t.first)*int64(t.nodeSize)); err != nil {
		t.err = err
	}
}

// children returns the records of a node, for the bits 0 and 1. The node must be in the window.
func (t *searchTree) children(node uint32) (zero, one uint32) {
	b := binary.BigEndian.Uint64(t.window[int(node-t.first)*t.nodeSize:])
	switch t.nodeSize {
	case 6:
		return uint32(b >> 40), uint32(b>>16) & 0xffffff
	case 7: // the octet in the middle has the highest four bits of both records
		return uint32(b>>40) | uint32(b>>12)&0xf000000, uint32(b>>8) & 0xfffffff
	}
	return uint32(b >> 32), uint32(b)
}

// ipv4 returns the record at the top of all IPv4 networks.
func (t *searchTree) ipv4() uint32 {
	record := uint32(0)
	for depth := 0; t.ipv6 && depth < ipv4Depth && record < t.count; depth++ {
		t.reach(record)
		record, _ = t.children(record)
	}
	return record
}

// A network is a leaf of a search tree.
type network[K key] struct {
	first K      // key
	bits  uint32 // the length of its prefix
	data  uint32 // where its data begins, counted from the end of the tree
}

// walk calls leaves with all networks of an address family, in ascending order, at most walkStep at a time. IPv6 networks that stand for IPv4, such as 2002::/16, have no
// data here.
func walk[K key](t *searchTree, leaves func([]network[K]) error) error {
	t.read = 0
	root, ipv4, longest := t.ipv4(), t.count, uint32(32)
	if keyBits[K]() > 32 {
		root, ipv4, longest = 0, root, 128
		if !t.ipv6 {
			root = t.count
		}
	}
	var (
		open   [128]struct{ record, bits uint32 } // the branches for the bit 1 that the walk has passed
		opened int
		found  [walkStep]network[K]
		n      int
		first  K
		bits   uint32
	)
	count, visits := t.count, maxVisits*int(t.count)
	for record := root; ; {
		for record < count && record != ipv4 {
			if visits--; bits == longest || visits < 0 {
				return cmp.Or(t.err, errors.New("branches of its search tree lead back into it"))
			}
			t.reach(record)
			bits++
			record, open[opened].record = t.children(record)
			open[opened].bits = bits
			opened++
		}
		leaf := &found[n]
		leaf.first, leaf.bits, leaf.data = first, bits, max(record, count)-count
		if n++; n == walkStep || opened == 0 {
			if err := cmp.Or(t.err, leaves(found[:n])); err != nil || opened == 0 {
				return err
			}
			n = 0
		}
		opened--
		record, bits = open[opened].record, open[opened].bits
		if bit := K(1) << (uint32(keyBits[K]()) - bits); bit != 0 { // otherwise the network is narrower than a key
			first = first&^(bit-1) | bit
		}
	}
}
