package geo

import (
	"errors"
	"fmt"

	"github.com/oschwald/maxminddb-golang/v2/mmdbdata"
)

const (
	// separatorSize is the number of zero octets between the search tree and the data of a MaxMind DB.
	separatorSize = 16
	// maxRecord is the most octets of a record. The largest known records have about 2,000. Other records can point into a
	// record, and each of these pointers can take as long to read as the whole record.
	maxRecord = 8 << 10
	// blockSize is the number of octets per entry of the index. Records have about this size.
	blockSize = 32
)

// records are the data of a database. Many networks share a record, so each record is read once.
type records struct {
	all   []record
	none  record   // for networks without data
	index []uint32 // index[i] is the first record that does not begin before octet i*blockSize
}

type record struct {
	begin    uint32 // octets after the end of the search tree
	value    uint32 // 0 if the record does not tell any
	networks uint32 // number of networks with this record
}

// readRecords reads the records between the search tree and the metadata. They follow each other without gaps. read returns the value of one. It is called when the
// sizes of all records are known to be accepted: a small file with large records and many pointers to them would take hours.
func readRecords(data []byte, read func(mmdbdata.Cursor) (uint32, error)) (*records, error) {
	r := &records{all: make([]record, 0, len(data)/blockSize), index: make([]uint32, 0, len(data)/blockSize+1)}
	d := mmdbdata.NewDecoder(data[separatorSize:], 0)
	for {
		at := d.Offset() + separatorSize
		if at == uint(len(data)) {
			break
		}
		err := d.SkipValue()
		switch next := d.Offset() + separatorSize; {
		case err != nil:
		case next <= at: // the decoder follows a pointer
			err = errors.New("a pointer in place of a record")
		case next-at > maxRecord:
			err = fmt.Errorf("%d bytes, more than %d", next-at, maxRecord)
		}
		if err != nil {
			return nil, fmt.Errorf("record %d of its data: %w", len(r.all)+1, err)
		}
		for len(r.index)*blockSize <= int(at) {
			r.index = append(r.index, uint32(len(r.all)))
		}
		r.all = append(r.all, record{begin: uint32(at)})
	}
	for i := range r.all {
		var err error
		if r.all[i].value, err = read(d.CursorAt(uint(r.all[i].begin) - separatorSize)); err != nil {
			return nil, fmt.Errorf("record %d of its data: %w", i+1, err)
		}
	}
	return r, nil
}

var errNoRecord = errors.New("its search tree points to where no record begins")

// at returns the record that begins at the given octet, nil if there is none.
func (r *records) at(octet uint32) *record {
	if octet == 0 {
		return &r.none
	}
	if i := int(octet / blockSize); i < len(r.index) {
		for n := int(r.index[i]); n < len(r.all) && r.all[n].begin <= octet; n++ {
			if r.all[n].begin == octet {
				return &r.all[n]
			}
		}
	}
	return nil
}

// summarize counts the networks that have a record, and the networks whose value is located.
func (r *records) summarize(s *Source, isLocated func(value uint32) bool) error {
	located, known := 0, false
	for i, one := range r.all {
		if one.networks == 0 {
			return fmt.Errorf("corrupt: no network has record %d of its data", i+1)
		}
		s.Networks += int(one.networks)
		known = known || one.value != 0
		if isLocated(one.value) {
			located += int(one.networks)
		}
	}
	switch {
	case !known:
		return fmt.Errorf("a database of type %q without such data", s.Type)
	case located == 0:
		return fmt.Errorf("none of its %d networks has such data", s.Networks)
	}
	s.Located = float64(located) / float64(s.Networks)
	return nil
}
