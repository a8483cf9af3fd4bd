// Package store reads a configuration file, and the files that it names, from a web server or from etcd.
package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	maxFiles = 20_000    // of one configuration: 10,000 zones that each include a file
	maxBytes = 256 << 20 // of all files together, because they stay in memory
	maxDepth = 10        // files that name each other: the configuration, a zone file, and 8 levels of $INCLUDE
	parallel = 8         // requests at once: many small files must not take a round trip each

	maxReadings = 5                      // of all files in one Fetch, until two are equal
	settle      = 200 * time.Millisecond // between two readings, because files are uploaded one after the other
)

// Files is one version of a configuration: the text of each file by its name. Names are relative to the configuration file. It is immutable.
type Files map[string]string

// ErrMissing is the error for a file that the store does not have.
var ErrMissing = errors.New("the store has no such file")

// Read returns the text of a file.
func (f Files) Read(name string) (string, error) {
	text, ok := f[name]
	if !ok {
		return "", ErrMissing
	}
	return text, nil
}

// IsName tells if a cleaned path stays in the folder of the configuration file. Some web servers take "\" for "/", and ignore what follows ";".
func IsName(name string) bool {
	return fs.ValidPath(name) && name != "." && !strings.ContainsAny(name, `\;`)
}

// IsAddress tells an address of a store from the path of a file.
func IsAddress(s string) bool {
	scheme, _, ok := strings.Cut(s, "://")
	return ok && !strings.Contains(scheme, "/")
}

// Shown returns an address without its query, which can have a secret. It returns the path of a file as it is.
func Shown(s string) string {
	if IsAddress(s) {
		s, _, _ = strings.Cut(s, "?")
	}
	return s
}

// A Store is a server that has a configuration. Only one goroutine at a time may call Fetch.
type Store struct {
	Main     string        // name of the configuration file
	Address  string        // of the configuration file, without secrets
	Interval time.Duration // how often to ask for changes

	server server
	client *client
	last   map[string]entry // the last complete reading
}

// A server is one kind of store.
type server interface {
	// begin begins a reading of all files.
	begin(context.Context) (getter, error)
}

// A getter returns one file, or ErrMissing. If the file still has the version of old, it returns old. Several goroutines may call it at once.
type getter func(ctx context.Context, name string, old entry) (entry, error)

// An entry is one version of a file.
type entry struct {
	text    string
	version string   // as the server calls it; "" if only the text tells
	named   []string // the files that it names
}

// Open checks an address, and reads the files with the credentials. It does not connect.
func Open(address string, access Access) (*Store, error) {
	scheme, rest, _ := strings.Cut(address, "://")
	if hosts, _, _ := strings.Cut(rest, "/"); strings.Contains(hosts, "@") {
		return nil, fmt.Errorf("the address of the store has a user name, and every user of this machine can see it. Put user:password into a file, and set %s", LoginVariable)
	}
	c, err := newClient(access)
	if err != nil {
		return nil, err
	}
	s := &Store{client: c}
	switch scheme {
	case "https", "http":
		err = s.openWeb(address)
	case "etcd":
		err = s.openEtcd(rest)
	default:
		err = errors.New("accepted: https://HOST/FILE or etcd://HOST:PORT/PREFIX")
	}
	if err != nil {
		return nil, fmt.Errorf("the address of the store: %w", withoutURL(err))
	}
	return s, nil
}

// withoutURL removes the address from an error, because its query can have a secret.
func withoutURL(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		return u.Err
	}
	return err
}

// Close closes the connections.
func (s *Store) Close() { s.client.http.CloseIdleConnections() }

// Fetch returns the configuration file and all files that it names, directly or not. named returns the names in the text of one file. Named files that the store
// does not have are left out.
//
// Fetch returns only what it has read twice in a row. So all files were in the store at the same time.
func (s *Store) Fetch(ctx context.Context, named func(name, text string) []string) (Files, error) {
	for range maxReadings {
		now, err := s.read(ctx, named)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Address, err)
		}
		before := texts(s.last)
		if s.last = now; maps.Equal(texts(now), before) {
			return before, nil
		}
		select {
		case <-time.After(settle):
		case <-ctx.Done(): // the next reading fails
		}
	}
	return nil, fmt.Errorf("%s: the files change from each reading to the next. They must be the same twice in a row: see if a program keeps changing them", s.Address)
}

func texts(entries map[string]entry) Files {
	all := Files{}
	for name, e := range entries {
		all[name] = e.text
	}
	return all
}

// read reads each file once.
func (s *Store) read(ctx context.Context, named func(name, text string) []string) (map[string]entry, error) {
	get, err := s.server.begin(ctx)
	if err != nil {
		return nil, err
	}
	all, seen, names := map[string]entry{}, map[string]bool{s.Main: true}, []string{s.Main}
	var size atomic.Int64
	for depth := 0; depth < maxDepth && len(names) > 0; depth++ {
		got, err := s.getAll(ctx, get, names, &size)
		if err != nil {
			return nil, err
		}
		var next []string
		for i, e := range got {
			if e == nil {
				continue
			}
			if old := s.last[names[i]]; old.text == e.text {
				e.text, e.named = old.text, old.named // so that only one of them stays in memory
			} else {
				e.named = slices.DeleteFunc(named(names[i], e.text), func(name string) bool { return !IsName(name) })
			}
			all[names[i]] = *e
			for _, name := range e.named {
				if !seen[name] {
					seen[name], next = true, append(next, name)
				}
			}
		}
		if names = next; len(seen) > maxFiles {
			return nil, fmt.Errorf("the configuration names more than %d files", maxFiles)
		}
	}
	if _, ok := all[s.Main]; !ok {
		return nil, ErrMissing
	}
	return all, nil
}

// getAll returns files by their position in names, nil for a missing one. It adds their bytes to size.
func (s *Store) getAll(ctx context.Context, get getter, names []string, size *atomic.Int64) ([]*entry, error) {
	got := make([]*entry, len(names))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallel)
	for i, name := range names {
		group.Go(func() error {
			e, err := get(ctx, name, s.last[name])
			switch {
			case errors.Is(err, ErrMissing):
				return nil
			case err != nil && name != s.Main:
				return fmt.Errorf("the file %q, which the configuration needs: %w", name, err)
			case err != nil:
				return err
			case size.Add(int64(len(e.text))) > maxBytes:
				return errTooLarge
			}
			got[i] = &e
			return nil
		})
	}
	return got, group.Wait()
}
