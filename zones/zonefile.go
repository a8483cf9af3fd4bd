package zones

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
)

// Limits of one zone file with all files that it includes.
const (
	maxIncludeDepth = 8         // levels of included files; a file that includes itself exceeds it
	maxZoneBytes    = 256 << 20 // octets of files and of generated records; a file of a million records has about 50 MiB
	maxRecords      = 4 << 20   // records
	maxGenerated    = 1 << 18   // records of $GENERATE, which makes many from one line
	bytesOfName     = 64        // octets of memory for a name; each label of a generated record can make one
	maxEntry        = 1 << 20   // octets of one entry; 64 KiB of rdata take four times as much in \DDD escapes
	maxProblems     = 20        // reported problems of one file; a file that is not a zone file has one on each line
	maxTTL          = 1<<31 - 1 // RFC 2181, section 8
)

// A record is one record of a zone file, with its file and line.
type record struct {
	rr   dns.RR
	file string
	line int
}

// A zoneReader reads one zone file with all files that it includes (RFC 1035, section 5).
//
// It splits the text into entries, and miekg/dns parses each entry. So it finds all problems, each with its line, and
// not only the first one. It also keeps the library from opening files: $GENERATE could generate an $INCLUDE of any
// file on the machine.
type zoneReader struct {
	folder    string                            // of the zone file; $INCLUDE cannot leave it
	stored    func(path string) (string, error) // replaces folder: see ReadStored
	problem   func(file string, line int, found, accepted string)
	files     []string        // all files that should be read
	stamps    []stamp         // of the files that could be opened, taken before they were read
	private   map[string]bool // files whose text errors do not quote, relative to the folder
	damaged   bool            // the zone file has a seal that does not match its text
	records   []record
	bytes     int
	generated int
	problems  int
	scratch   []byte
	sum       hash.Hash // of all files; nil before the first
}

var errTooMuch = errors.New("a bound of zone files was met") // reported where it is met

// readFile reads the zone file at path for the zone origin. If the file cannot be read, it reports the error and also returns it.
func (r *zoneReader) readFile(path, origin string) error {
	r.files, r.folder = append(r.files, path), filepath.Dir(path)
	// The zone file itself may be a link to any place, because the operator configured it.
	text, err := r.read(file.Anywhere, path)
	if err != nil {
		r.problem("", 0, reason(err), "a zone file that can be read")
		return err
	}
	r.damaged = isDamaged(text)
	_ = r.file(text, scope{path: filepath.Base(path), origin: origin, quiet: file.IsLink(path) && r.hides(filepath.Base(path))}) // errTooMuch has been reported
	return nil
}

// readIncluded returns the text of a file inside the folder.
func (r *zoneReader) readIncluded(path string) (string, error) {
	folder, err := os.OpenRoot(r.folder)
	if err != nil {
		return "", err
	}
	defer folder.Close()
	return r.read(folder, path)
}

// read returns the text of a file.
func (r *zoneReader) read(in file.Folder, path string) (string, error) {
	f, info, err := file.Open(in, path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	var b strings.Builder
	b.Grow(int(min(info.Size(), maxZoneBytes)) + 1)
	if r.sum == nil {
		r.sum = sha256.New()
	}
	n, err := io.CopyBuffer(io.MultiWriter(&b, r.sum), io.LimitReader(f, int64(maxZoneBytes-r.bytes)+1), r.scratch)
	if err != nil {
		return "", err
	}
	if r.bytes += int(n); r.bytes > maxZoneBytes {
		return "", fmt.Errorf("more than %d octets with all included files", maxZoneBytes)
	}
	r.stamps = append(r.stamps, stampOf(info))
	return b.String(), nil
}

// hides says whether errors must not quote a file, since the author of a zone file may not be allowed to read it. The path is relative to the
// folder.
func (r *zoneReader) hides(path string) bool {
	if file.IsPublic(filepath.Join(r.folder, path)) {
		return false
	}
	if r.private == nil {
		r.private = map[string]bool{}
	}
	r.private[path] = true
	return true
}

// file parses the entries of one file.
func (r *zoneReader) file(text string, s scope) error {
	for line := 1; text != ""; {
		n, lines, err := cutEntry(text)
		if err == nil {
			err = r.entry(text[:n], &s, line)
		}
		if err == errTooMuch {
			return err
		}
		if err != nil {
			found := strings.Replace(err.Error(), "not a TTL", "neither a type nor a TTL", 1)
			if s.quiet {
				found = unquoted(found)
			}
			if err := r.addProblem(s.path, line, found, "an entry as in RFC 1035, section 5"); err != nil {
				return err
			}
		}
		text = text[n:]
		line += lines
	}
	return nil
}

// unquoted removes quoted text from an error. A user could include a secret file in a zone, or make a link to it, and read the secret in the error.
func unquoted(found string) string {
	found, _, quotes := strings.Cut(found, `"`)
	if !quotes {
		return found
	}
	return strings.TrimRight(found, ": ") + notShown
}

// notShown stands in place of text that an error does not quote.
const notShown = " (the text is not shown, since not every user can read the file)"

// addProblem reports a problem. It returns errTooMuch when the limit of problems is reached.
func (r *zoneReader) addProblem(file string, line int, found, accepted string) error {
	r.problem(file, line, found, accepted)
	if r.problems++; r.problems >= maxProblems {
		return errTooMuch
	}
	return nil
}

// cutEntry returns the length of the first entry in text. An entry ends at a newline outside of parentheses and quotes.
func cutEntry(text string) (n, lines int, err error) {
	depth, quoted := 0, false
	for i := 0; i < min(len(text), maxEntry); i++ {
		switch c := text[i]; {
		case c == '\n':
			lines++
			if depth == 0 && !quoted {
				return i + 1, lines, nil
			}
		case c == '\\' && i+1 < len(text) && text[i+1] != '\n':
			i++
		case c == '"':
			quoted = !quoted
		case quoted:
		case c == '(':
			depth++
		case c == ')':
			depth = max(depth-1, 0) // the parser reports this error
		case c == ';':
			if end := strings.IndexByte(text[i:], '\n'); end >= 0 {
				i += end - 1
			} else {
				i = len(text)
			}
		}
	}
	switch {
	case len(text) > maxEntry:
		err = fmt.Errorf("entry is longer than %d octets", maxEntry)
	case quoted:
		err = errors.New("quotation mark is not closed")
	case depth > 0:
		err = errors.New("parenthesis is not closed")
	}
	return len(text), lines + 1, err
}

// entry reads one entry: a directive, a record, or only spaces and a comment.
func (r *zoneReader) entry(text string, s *scope, line int) error {
	if t := strings.TrimLeft(text, " \t\r\n"); t == "" || t[0] == ';' {
		return nil
	}
	switch text[0] {
	case ' ', '\t':
		text = s.owner + text
	case '$':
		word, rest := cutField(text)
		switch strings.ToUpper(word) {
		case "$ORIGIN":
			return s.setOrigin(rest)
		case "$TTL":
			return s.setTTL(text)
		case "$INCLUDE":
			return r.include(rest, *s, line)
		case "$GENERATE":
			if text = s.generate(word, rest); text == "" {
				return errors.New("missing TTL with no previous value")
			}
		default:
			return fmt.Errorf("unknown directive %q", word)
		}
	}
	return r.parse(text, s, line)
}

// include reads the file of an $INCLUDE directive, in its own scope.
func (r *zoneReader) include(args string, s scope, line int) error {
	fields := arguments(args)
	if len(fields) != 1 && len(fields) != 2 {
		return errors.New("$INCLUDE takes a file and at most an origin")
	}
	if r.folder == "" && r.stored == nil {
		return errors.New("$INCLUDE in what is no file")
	}
	if s.depth++; s.depth > maxIncludeDepth {
		return fmt.Errorf("$INCLUDE is nested deeper than %d files", maxIncludeDepth)
	}
	if len(fields) == 2 {
		if err := s.setOrigin(fields[1]); err != nil {
			return err
		}
	}
	name := strings.Trim(fields[0], `"`)
	if r.stored != nil {
		return r.includeStored(name, s, line)
	}
	path := filepath.Join(filepath.Dir(s.path), name)
	if filepath.IsAbs(name) {
		folder, err := filepath.Abs(r.folder)
		if err != nil {
			return err
		}
		if path, err = filepath.Rel(folder, name); err != nil {
			return err
		}
	}
	r.files = append(r.files, filepath.Join(r.folder, path))
	text, err := r.readIncluded(path)
	if err != nil {
		if s.quiet {
			fields[0] = "of a file" + notShown
		}
		return r.addProblem(s.path, line, fmt.Sprintf("$INCLUDE %s: %s", fields[0], reason(err)), "a file inside the zone file's folder")
	}
	s.path, s.owner, s.quiet = path, "", r.hides(path)
	return r.file(text, s)
}

// parse parses an entry that makes records.
func (r *zoneReader) parse(text string, s *scope, line int) (err error) {
	p := dns.NewZoneParser(strings.NewReader(endLine(text)), s.origin, "")
	if s.hasTTL {
		p.SetDefaultTTL(s.ttl)
	}
	first := len(r.records)
	for rr, ok := p.Next(); ok; rr, ok = p.Next() {
		rr, err := r.accept(rr)
		if err != nil {
			return err
		}
		if len(r.records) > first { // from $GENERATE, which makes many records from a short text
			if r.generated++; r.generated > maxGenerated {
				r.problem(s.path, line, "too many generated records", fmt.Sprintf("at most %d", maxGenerated))
				return errTooMuch
			}
			if r.bytes += dns.Len(rr) + bytesOfName*dns.CountLabel(rr.Header().Name); r.bytes > maxZoneBytes {
				r.problem(s.path, line, "too much data", fmt.Sprintf("at most %d octets, with all included files and generated records", maxZoneBytes))
				return errTooMuch
			}
		}
		if len(r.records) == maxRecords {
			r.problem(s.path, line, "one record too many", fmt.Sprintf("at most %d records", maxRecords))
			return errTooMuch
		}
		r.records = append(r.records, record{rr, s.path, line})
		h := rr.Header()
		if h.Name == s.owner {
			h.Name = s.owner // one text for all records of a name
		}
		s.owner = h.Name
		if !s.set {
			s.ttl, s.hasTTL = h.Ttl, true
		}
	}
	return plainError(p.Err())
}

// accept rejects records that cannot be zone data, and errors that the parser does not find. It returns the record
// after a conversion to wire format and back. So names and strings are equal even if the file writes them in different
// ways.
func (r *zoneReader) accept(rr dns.RR) (dns.RR, error) {
	h := rr.Header()
	name := dns.Type(h.Rrtype).String()
	switch {
	case h.Name == "":
		return nil, errors.New("record has no owner name")
	case h.Class != dns.ClassINET:
		return nil, fmt.Errorf("class is %s, not IN", dns.Class(h.Class))
	case h.Rrtype == 0 || h.Rrtype == dns.TypeOPT || h.Rrtype >= 128 && h.Rrtype <= 255: // RFC 6895, section 3.1
		return nil, fmt.Errorf("type %s is not for zones", name)
	case h.Ttl > maxTTL:
		return nil, fmt.Errorf("ttl %d is above %d", h.Ttl, maxTTL)
	}
	FromWire(rr) // in case it was in the generic form of RFC 3597
	n, err := dns.PackRR(rr, r.scratch, 0, nil, false)
	if err != nil {
		return nil, fmt.Errorf("%s record cannot be packed: %w", name, err)
	}
	_, known := dns.TypeToRR[h.Rrtype]
	if h.Rdlength == 0 && known && h.Rrtype != dns.TypeAPL && h.Rrtype != dns.TypeNULL {
		return nil, fmt.Errorf("%s record has no data", name)
	}
	if rr, _, err = dns.UnpackRR(r.scratch[:n], 0); err != nil {
		return nil, fmt.Errorf("%s record is malformed: %w", name, err)
	}
	FromWire(rr)
	return rr, nil
}

// plainError removes the package and the line from the parser's error. The report has them elsewhere.
func plainError(err error) error {
	if err == nil {
		return nil
	}
	s := strings.TrimPrefix(err.Error(), "dns: ")
	if i := strings.LastIndex(s, " at line: "); i >= 0 {
		s = s[:i]
	}
	return errors.New(addressErrors.Replace(s))
}

// addressErrors names the two most frequent errors in plain words.
var addressErrors = strings.NewReplacer("bad A A", "bad IPv4 address", "bad AAAA AAAA", "bad IPv6 address")

// reason returns a file system error without its path. The report has the path elsewhere.
func reason(err error) string {
	var p *fs.PathError
	if errors.As(err, &p) {
		return p.Err.Error()
	}
	return err.Error()
}

// cutField returns the first field of s and the text after it.
func cutField(s string) (field, rest string) {
	s = strings.TrimLeft(s, " \t")
	i := strings.IndexAny(s, " \t\r\n")
	if i < 0 {
		return s, ""
	}
	return s[:i], strings.TrimLeft(s[i:], " \t")
}

// arguments returns the fields of a directive, without the comment.
func arguments(s string) []string {
	s, _, _ = strings.Cut(s, ";")
	return strings.Fields(s)
}

// endLine adds a missing newline at the end of text. Without it, the parser takes the last record for one without data.
func endLine(text string) string {
	if strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}
