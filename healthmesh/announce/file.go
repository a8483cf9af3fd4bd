package announce

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/valid"
)

const maxFile = 4 << 20 // bytes: 400 for each of 10,000 names

const fileForm = `a list such as [{name: shop.apps.example.com, addresses: [203.0.113.1]}], or [] for no names. An entry can also have cname, ttl, weight and steer`

// An entry is one name in a file.
type entry struct {
	Name      string
	Addresses []string
	CNAME     string
	TTL       int
	Weight    float64
	Steer     string
}

// ReadFile reads the names in a YAML or JSON file.
func ReadFile(path string) ([]Record, error) {
	text, err := file.Read(path, maxFile)
	if err != nil {
		return nil, err
	}
	records, err := parseFile(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; accepted: %s", path, err, fileForm)
	}
	return records, nil
}

func parseFile(text []byte) (records []Record, err error) {
	if err := valid.Keys(text); err != nil {
		return nil, err
	}
	var entries *[]entry
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	err = d.Decode(&entries)
	if wrong, ok := errors.AsType[*yaml.TypeError](err); ok {
		line, _, _ := strings.Cut(wrong.Errors[0], ":")
		return nil, fmt.Errorf("%s: an unknown key, or a value of the wrong type", line)
	}
	switch {
	case errors.Is(err, io.EOF), err == nil && entries == nil: // a program may be writing the file
		return nil, errors.New("the file is empty")
	case err != nil:
		return nil, err
	case !errors.Is(d.Decode(new(yaml.Node)), io.EOF):
		return nil, errors.New(`the file has a second part after "---"`)
	}
	seen := map[string]bool{}
	for i, e := range *entries {
		name := canonical(e.Name)
		switch {
		case name == "" || (len(e.Addresses) == 0) == (e.CNAME == ""):
			return nil, fmt.Errorf("entry %d (%+.253q) needs a name, and either addresses or cname", i+1, e.Name)
		case seen[name]:
			return nil, fmt.Errorf("entry %d has the name %+.253q for the second time", i+1, e.Name)
		}
		seen[name] = true
		byType := map[string][]string{}
		if e.CNAME != "" {
			byType["CNAME"] = []string{e.CNAME}
		}
		for _, text := range e.Addresses {
			if a, _ := netip.ParseAddr(text); a.Is6() {
				byType["AAAA"] = append(byType["AAAA"], text)
			} else {
				byType["A"] = append(byType["A"], text)
			}
		}
		for t, targets := range byType {
			records = append(records, Record{Name: name, Type: t, Targets: targets, TTL: e.TTL, Weight: e.Weight, Steer: e.Steer})
		}
	}
	return records, nil
}

// canonical returns a name as records have it.
func canonical(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }

// AnnounceFile makes the names in a file the list of the region. Another agent of the region may have a newer file. So it does nothing if neither the file nor
// its allowed names have changed since the last call. One goroutine at a time may call it.
func (s *Source) AnnounceFile(path string) error {
	var modified time.Time
	if info, err := os.Stat(path); err == nil { // otherwise ReadFile says what is wrong
		modified = info.ModTime()
	}
	records, err := ReadFile(path)
	if err != nil {
		return fmt.Errorf("%w. The names stay as they are", err)
	}
	list := s.Store.Lists().Of(s.Region)
	records, problems := s.admit(records, list.Live())
	s.logProblems(problems)
	isFirst := s.modified.IsZero()
	if modified.Equal(s.modified) && (s.isOld || slices.EqualFunc(records, s.file, Record.Equal)) {
		return nil
	}
	s.file, s.modified, s.isOld = records, modified, false
	if isFirst && list.By != s.Store.node && list.Time.After(modified) {
		if s.isOld = !slices.EqualFunc(records, list.Live(), Record.Equal); s.isOld {
			s.Log.Warn("the file is not announced, because it is older than the names that another agent has announced. Copy the file of that agent. Or, to announce this file, run touch on it",
				"file", path, "agent", list.By)
		}
		return nil
	}
	return s.write(func([]Record) []Record { return records })
}
