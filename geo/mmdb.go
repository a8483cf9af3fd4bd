package geo

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/oschwald/maxminddb-golang/v2"
	"github.com/oschwald/maxminddb-golang/v2/mmdbdata"

	"github.com/nearcast/nearcast/internal/file"
)

const (
	// maxDatabase is the largest database file in bytes. The largest known one, with every company and privacy field,
	// has about 2 GiB.
	maxDatabase = 4 << 30
	// maxSpots is the most distinct locations. A city-size database has about 300,000.
	maxSpots = 1 << 24
	// maxMetadata is the most bytes of the metadata at the end of a file, as the format says.
	maxMetadata = 128 << 10
)

// metadataMarker separates the data of a MaxMind DB from the metadata.
var metadataMarker = []byte("\xab\xcd\xefMaxMind.com")

// A compiled database: partitions of both address spaces. Networks without data have 0.
type compiled struct {
	source Source
	net4   *runs[uint32]
	net6   *runs[uint64]
	sum    []byte // SHA-256 of the overrides file; nil for a database
}

// A valueReader says what to read from a database.
type valueReader struct {
	read      func(mmdbdata.Cursor) (uint32, error) // returns the value of a record, 0 if it has none
	isLocated func(value uint32) bool               // counts for Source.Located
}

// readDatabase reads and checks a .mmdb file (MaxMind DB format 2.0) and compiles it. The file is not mapped, because another process could truncate it meanwhile.
func readDatabase(path string, of valueReader) (*compiled, error) {
	f, info, err := file.Open(file.Anywhere, path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info.Size() == 0 || info.Size() > maxDatabase {
		return nil, fmt.Errorf("not a MaxMind DB: %d bytes, accepted are 1 to %d", info.Size(), maxDatabase)
	}
	c, err := compile(f, int(info.Size()), of)
	if now, failed := f.Stat(); failed != nil || now.Size() != info.Size() || !now.ModTime().Equal(info.ModTime()) {
		return nil, errors.New("the file changed while it was read")
	}
	return c, err
}

// compile converts a database to runs. It reads each record once, and then walks through the search tree.
func compile(f io.ReaderAt, size int, of valueReader) (*compiled, error) {
	m, all, err := readData(f, size, of)
	if err != nil {
		return nil, err
	}
	tree := newSearchTree(f, &m)
	c := &compiled{source: Source{Type: m.DatabaseType, Built: m.BuildTime().UTC()}}
	if c.net4, err = makeRuns[uint32](tree, all); err == nil {
		c.net6, err = makeRuns[uint64](tree, all)
	}
	if err != nil {
		return nil, fmt.Errorf("corrupt: %w", err)
	}
	return c, all.summarize(&c.source, of.isLocated)
}

// readData reads all that follows the search tree. It uses memory outside of Go's heap, so that this is free again at once.
func readData(f io.ReaderAt, size int, of valueReader) (m maxminddb.Metadata, all *records, err error) {
	db, err := syscall.Mmap(-1, 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return m, nil, fmt.Errorf("%d bytes of memory to read it: %w", size, err)
	}
	defer syscall.Munmap(db)
	readFrom := func(at int) error { // the part before stays empty, and takes no memory
		_, err := f.ReadAt(db[at:], int64(at))
		return err
	}
	if err := readFrom(max(size-maxMetadata, 0)); err != nil {
		return m, nil, err
	}
	reader, err := maxminddb.OpenBytes(db)
	if err != nil {
		return m, nil, fmt.Errorf("not a MaxMind DB: %w", err)
	}
	m, end := reader.Metadata, bytes.LastIndex(db, metadataMarker)
	if err := checkFormat(&m); err != nil {
		return m, nil, err
	}
	begin := int(m.NodeCount * m.RecordSize / 4) // maxminddb has compared it with the size of the file
	useHugePages(db[begin&^(os.Getpagesize()-1):])
	if err := readFrom(begin); err != nil {
		return m, nil, err
	}
	if all, err = readRecords(db[begin:end], of.read); err != nil {
		return m, nil, fmt.Errorf("corrupt: %w", err)
	}
	return m, all, nil
}

// makeRuns makes the runs of one address family, and counts the networks of each record.
func makeRuns[K key](tree *searchTree, all *records) (*runs[K], error) {
	out := &runs[K]{}
	narrow, known := K(0), false // the last network that is narrower than a key
	return out, walk(tree, func(networks []network[K]) error {
		var values [walkStep]uint32
		for i, n := range networks { // in a loop of its own, the processor waits for many records at the same time
			r := all.at(n.data)
			if r == nil {
				return errNoRecord
			}
			r.networks++
			values[i] = r.value
		}
		for i, n := range networks {
			if int(n.bits) > keyBits[K]() {
				if known && n.first == narrow {
					continue // the first network that has a place stands for all that share a key
				}
				narrow, known = n.first, values[i] != 0
			}
			out.put(n.first, values[i])
		}
		return nil
	})
}
