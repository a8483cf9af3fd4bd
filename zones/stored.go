package zones

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
)

// ReadStored reads a zone file that is not on disk. read returns the text of a file by its name. Content.Files then has these names, and Content.Changed is always true.
func ReadStored(read func(name string) (string, error), name, origin string) *Content {
	c := &Content{}
	c.read(origin, func(r *zoneReader) {
		r.sum = sha256.New()
		r.stored = func(path string) (string, error) {
			if !filepath.IsLocal(path) {
				return "", errors.New("it is outside of the folder")
			}
			path = filepath.Join(filepath.Dir(name), path)
			r.files, r.stamps = append(r.files, path), append(r.stamps, stamp{new: true})
			text, err := read(path)
			if r.bytes += len(text); r.bytes > maxZoneBytes {
				return "", fmt.Errorf("more than %d octets with all included files", maxZoneBytes)
			}
			_, _ = io.WriteString(r.sum, text) // a hash has no errors
			return text, err
		}
		text, err := r.stored(filepath.Base(name))
		if err != nil {
			r.problem("", 0, reason(err), "a zone file that can be read")
			return
		}
		r.damaged = isDamaged(text)
		_ = r.file(text, scope{path: filepath.Base(name), origin: origin}) // errTooMuch has been reported
	})
	return c
}

// includeStored is include for ReadStored. name is the directive's file.
func (r *zoneReader) includeStored(name string, s scope, line int) error {
	path := includedPath(s.path, name)
	text, err := r.stored(path)
	if err != nil {
		return r.addProblem(s.path, line, fmt.Sprintf("$INCLUDE %s: %s", name, reason(err)), "a file inside the zone file's folder, with a relative path")
	}
	s.path, s.owner = path, ""
	return r.file(text, s)
}

// includedPath returns the path of a file that the file at from includes by name.
func includedPath(from, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(filepath.Dir(from), name)
}

// Includes returns the paths of the files that the text of the zone file at path includes directly. It parses no records.
func Includes(path, text string) (paths []string) {
	for text != "" {
		n, _, err := cutEntry(text)
		if err == nil && text[0] == '$' {
			word, rest := cutField(text[:n])
			if fields := arguments(rest); strings.EqualFold(word, "$INCLUDE") && len(fields) > 0 {
				paths = append(paths, includedPath(path, strings.Trim(fields[0], `"`)))
			}
		}
		text = text[n:]
	}
	return paths
}
