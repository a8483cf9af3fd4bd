package geo

import (
	"errors"
	"fmt"
	"iter"
	"math"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/oschwald/geoip2-golang/v2"
	"github.com/oschwald/maxminddb-golang/v2/mmdbdata"
)

// fields are the fields of a record that tell a network's place. MaxMind and DB-IP use nested maps for them. IPinfo and
// ip-location-db use a flat list.
type fields struct {
	country       string // code or name
	countryCode   string
	registered    string // code of the country in which the network is registered
	continent     string // code or name
	continentCode string
	state         string
	region        string // name, or code if there is a regionName
	regionName    string
	city          mmdbdata.Cursor // read only if it matters
	hasCity       bool
	point         Point // NaN: unknown
}

// readLocation reads the record at c, in the layout of any vendor.
func (r *recordReader) readLocation(c mmdbdata.Cursor) (Location, error) {
	r.values = 0
	f := fields{point: Point{math.NaN(), math.NaN()}}
	for name, value := range r.fields(c) {
		f.read(r, name, value)
	}
	l := f.location(r)
	for _, text := range [...]string{l.Country, l.Continent, l.Subdivision} {
		if !utf8.ValidString(text) {
			r.fail(errors.New("text that is not UTF-8"))
		}
	}
	return l, r.err
}

func (f *fields) read(r *recordReader, name []byte, value mmdbdata.Cursor) {
	switch string(name) {
	case "country":
		f.country = r.countries.get(r, value, (*recordReader).isoCode)
	case "country_code":
		f.countryCode = r.text(value)
	case "registered_country":
		f.registered = r.countries.get(r, value, (*recordReader).isoCode)
	case "continent":
		f.continent = r.continents.get(r, value, (*recordReader).code)
	case "continent_code":
		f.continentCode = r.text(value)
	case "subdivisions":
		f.state = r.subdivisions.get(r, value, (*recordReader).subdivision)
	case "state1":
		f.state = r.text(value)
	case "region":
		f.region = r.text(value)
	case "region_name":
		f.regionName = r.text(value)
	case "city":
		f.city, f.hasCity = value, true
	case "location":
		f.point = r.location(value)
	case "latitude", "lat":
		f.point.Lat = r.number(value)
	case "longitude", "lng":
		f.point.Lon = r.number(value)
	}
}

// location combines the fields into a location.
func (f *fields) location(r *recordReader) Location {
	l := Location{
		Point:       f.point,
		Known:       true, // complete clears it if the point is not valid
		Country:     code(f.countryCode, f.country),
		Continent:   code(f.continentCode, f.continent),
		Subdivision: firstOf(f.state, f.regionName, f.region),
	}
	if l.Country == "" {
		l.Country, l.Continent = code(f.registered), "" // the continent belongs to another country, or is missing
	}
	// Without a subdivision and city, the position is only the middle of the country's area.
	return complete(l, l.Subdivision != "" || f.hasCity && r.text(f.city, "names", "en") != "")
}

// complete adds the continent to a location from its country. If there is no exact position, it uses the country's
// population-weighted centre.
func complete(l Location, exact bool) Location {
	if l.Known && !valid(l.Point) {
		l.Known, l.Point = false, Point{}
	}
	if l.Continent == "" {
		l.Continent = ContinentOf(l.Country)
	}
	if !l.Known || !exact {
		if p, ok := countryCentre(l.Country); ok {
			l.Known, l.Point = true, p
		}
	}
	return l
}

func valid(p Point) bool { return math.Abs(p.Lat) <= 90 && math.Abs(p.Lon) <= 180 }

// code returns the first text that is a two-letter code.
func code(texts ...string) string {
	for _, t := range texts {
		if len(t) == 2 {
			return strings.ToUpper(t)
		}
	}
	return ""
}

func firstOf(texts ...string) string {
	for _, t := range texts {
		if t != "" {
			return t
		}
	}
	return ""
}

// maxValues is the most values that are read for one record. Known records need less than 100. Pointers in a record can lead to the same large map again and again.
const maxValues = 500

// A recordReader reads the values of a record. It keeps the first error, so that callers check only once.
type recordReader struct {
	err    error
	values int // that were read from the maps of this record

	countries, continents, subdivisions sharedTexts
}

// sharedTexts are texts by the position of their value in the file. Most records point to values that others have, too.
type sharedTexts map[uint]string

// maxSharedTexts is far more than the world has subdivisions. A file that shares no values needs no more memory.
const maxSharedTexts = 1 << 15

func (s *sharedTexts) get(r *recordReader, c mmdbdata.Cursor, read func(*recordReader, mmdbdata.Cursor) string) string {
	at, err := c.Offset()
	text, known := (*s)[at]
	if err != nil || !known {
		if *s == nil || len(*s) == maxSharedTexts {
			*s = sharedTexts{}
		}
		text = read(r, c)
		(*s)[at] = text
	}
	return text
}

func (r *recordReader) isoCode(c mmdbdata.Cursor) string { return r.text(c, "iso_code") }

func (r *recordReader) code(c mmdbdata.Cursor) string { return r.text(c, "code") }

// subdivision returns the name of the first one in a list.
func (r *recordReader) subdivision(list mmdbdata.Cursor) string {
	first, ok := r.first(list)
	if !ok {
		return ""
	}
	return firstOf(r.text(first, "names", "en"), r.isoCode(first))
}

func (r *recordReader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

// fields iterates over the names and values of a map.
func (r *recordReader) fields(c mmdbdata.Cursor) iter.Seq2[[]byte, mmdbdata.Cursor] {
	return func(yield func([]byte, mmdbdata.Cursor) bool) {
		m, err := c.Map()
		for next := (mmdbdata.Cursor{}); err == nil; {
			name, value, ok := m.Next(next)
			if !ok {
				err = m.Err()
				break
			}
			if r.values++; r.values > maxValues {
				err = fmt.Errorf("more than %d values", maxValues)
				break
			}
			if !yield(name, value) {
				return
			}
			next, err = value.Skip()
		}
		if err != nil {
			r.fail(err)
		}
	}
}

// text returns a text. If c is a map instead, it returns the text at path in that map.
func (r *recordReader) text(c mmdbdata.Cursor, path ...string) string {
	if len(path) > 0 && r.kind(c) == mmdbdata.KindMap {
		for name, value := range r.fields(c) {
			if string(name) == path[0] {
				return r.text(value, path[1:]...)
			}
		}
		return ""
	}
	s, _, err := c.ReadString()
	if err != nil {
		r.fail(err)
	}
	return s
}

// first returns the first value of a list, false if it is empty.
func (r *recordReader) first(c mmdbdata.Cursor) (mmdbdata.Cursor, bool) {
	list, err := c.Slice()
	if err != nil {
		r.fail(err)
		return c, false
	}
	_, value, ok := list.Next(mmdbdata.Cursor{})
	return value, ok
}

func (r *recordReader) kind(c mmdbdata.Cursor) mmdbdata.Kind {
	k, err := c.Kind()
	if err != nil {
		r.fail(err)
	}
	return k
}

// number returns a number, which may be stored as text. It returns NaN if there is none.
func (r *recordReader) number(c mmdbdata.Cursor) float64 {
	switch r.kind(c) {
	case mmdbdata.KindFloat32, mmdbdata.KindFloat64:
		n, _, err := c.ReadFloat()
		if err != nil {
			r.fail(err)
		}
		return n
	case mmdbdata.KindUint16, mmdbdata.KindUint32, mmdbdata.KindUint64:
		n, _, err := c.ReadUint()
		if err != nil {
			r.fail(err)
		}
		return float64(n)
	case mmdbdata.KindString:
		if n, err := strconv.ParseFloat(r.text(c), 64); err == nil {
			return n
		}
	}
	return math.NaN()
}

// location returns the position from MaxMind's map "location".
func (r *recordReader) location(c mmdbdata.Cursor) Point {
	var l geoip2.Location
	err := c.CheckMaxSize(mmdbdata.NewKindSet(mmdbdata.KindMap), maxValues)
	if err == nil {
		_, err = c.UnmarshalCursor(&l)
	}
	if err != nil {
		r.fail(err)
	}
	if !l.HasCoordinates() {
		return Point{math.NaN(), math.NaN()}
	}
	return Point{*l.Latitude, *l.Longitude}
}
