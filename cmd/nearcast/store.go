package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/store"
	"github.com/nearcast/nearcast/zones"
)

const (
	fetchTimeout = time.Minute     // for all files of a store: thousands of them, far away
	quickFetch   = 3 * time.Second // replaces it if somebody waits: queries during a restart, or a client of the API
)

// configHelp describes the flag -c.
const configHelp = "configuration file, or its address in a store (https://…, etcd://…)"

// A mirror has the newest files of a store in memory. A load reads only the mirror, so it never waits for the network.
type mirror struct {
	store   *store.Store
	turn    chan struct{}               // has a token while a fetch runs
	newest  atomic.Pointer[store.Files] // good or not
	tried   atomic.Pointer[store.Files] // by the last load
	problem atomic.Pointer[string]      // why the last fetch failed; nil if it did not

	copyFile string      // has the last good files; "" if this process is no node
	saved    store.Files // the content of copyFile; owned by the start, and then by the reload loop
}

func newMirror(address string) (*mirror, error) {
	s, err := store.Open(address, store.AccessFromEnvironment())
	if err != nil {
		return nil, err
	}
	return &mirror{store: s, turn: make(chan struct{}, 1)}, nil
}

// namedFiles returns the files that a file of the store names.
func (m *mirror) namedFiles(name, text string) (names []string) {
	if name != m.store.Main {
		return zones.Includes(name, text)
	}
	if _, c, err := parseText(m.store.Address, []byte(text)); err == nil { // otherwise load reports it
		c.eachStored(func(_, name string) { names = append(names, filepath.Clean(name)) })
	}
	return names
}

// eachStored calls f for each key that names a file beside the configuration. All other files are local.
func (c *Config) eachStored(f func(key, name string)) {
	for i, z := range c.Zones {
		if len(z.Primaries) == 0 && z.File != "" {
			f(keyOf("zones", i)+".file", z.File)
		}
	}
	if c.Geo.Overrides != "" {
		f("geo.overrides", c.Geo.Overrides)
	}
}

// fetch asks the store for its files, and records the result.
func (m *mirror) fetch(ctx context.Context, timeout time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var files store.Files
	select {
	case m.turn <- struct{}{}:
		defer func() { <-m.turn }()
		files, err = m.store.Fetch(ctx, m.namedFiles)
	case <-ctx.Done():
		err = fmt.Errorf("%s: an earlier request to the store has not ended yet", m.store.Address)
	}
	switch {
	case err == nil:
		m.newest.Store(&files)
		m.problem.Store(nil)
	case !errors.Is(ctx.Err(), context.Canceled):
		m.problem.Store(new("the store of the configuration cannot be read, so this node gets no changes: " + err.Error()))
	}
	return err
}

// failure says why the store cannot be read. It returns nil if it can, or if m is nil.
func (m *mirror) failure() *string {
	if m == nil {
		return nil
	}
	return m.problem.Load()
}

// follow asks the store again and again. It calls reload while the newest version is not the one that the last load tried. m can be nil.
func (m *mirror) follow(reload func(reason string), log *slog.Logger) (stop func()) {
	if m == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer m.store.Close()
		for failed := false; ctx.Err() == nil; {
			why := m.failure()
			if why != nil && !failed {
				log.Warn(*why)
			} else if why == nil && failed {
				log.Info("the store of the configuration can be read again")
			}
			failed = why != nil
			if !maps.Equal(*m.newest.Load(), *m.tried.Load()) {
				reload("a change in the store")
			}
			select {
			case <-ctx.Done():
			case <-time.After(m.store.Interval):
				_ = m.fetch(ctx, fetchTimeout) // the next round logs it
			}
		}
	}()
	return func() { cancel(); <-done }
}

// save makes the files of a configuration that is in use the last good copy. m can be nil.
func (m *mirror) save(l *loaded, log *slog.Logger) {
	if m == nil || maps.Equal(l.stored, m.saved) {
		return
	}
	if err := l.stored.Save(m.copyFile); err != nil {
		log.Warn("the configuration cannot be saved, so a start without the store uses an older one, or fails. Make room on the disk, and send a SIGHUP", "error", err)
		return
	}
	m.saved = l.stored
}

// parseOnly is parseConfig for a file or an address. It fetches no file that the configuration names.
func parseOnly(path string) (*document, *Config, error) {
	if !store.IsAddress(path) {
		return parseConfig(path)
	}
	s, err := store.Open(path, store.AccessFromEnvironment())
	if err != nil {
		return nil, nil, err
	}
	defer s.Close()
	ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
	defer cancel()
	files, err := s.Fetch(ctx, func(_, _ string) []string { return nil })
	if err != nil {
		return nil, nil, err
	}
	return parseText(s.Address, []byte(files[s.Main]))
}

// openSource returns the source for a command that reads a configuration once.
func openSource(path string) (source, error) {
	if !store.IsAddress(path) {
		return source{path: path}, nil
	}
	m, err := newMirror(path)
	if err != nil {
		return source{}, err
	}
	defer m.store.Close()
	return source{path: m.store.Address, mirror: m}, m.fetch(context.Background(), fetchTimeout)
}

// dir returns the absolute folder at which relative paths of local files begin.
func (s source) dir() (string, error) {
	if s.mirror != nil {
		return os.Getwd()
	}
	return filepath.Abs(filepath.Dir(s.path))
}

// ownFile returns the configuration file in a list, which is empty for a store.
func (s source) ownFile() []string {
	if s.mirror != nil {
		return nil
	}
	return []string{s.path}
}

// parse is parseConfig for any source. For a store, it also returns the files of this version.
func (s source) parse() (*document, *Config, store.Files, error) {
	if s.mirror == nil {
		data, err := file.Read(s.path, maxConfig)
		if err != nil {
			return nil, nil, nil, err
		}
		d, c, err := s.parsed.parse(s.path, data)
		return d, c, nil, err
	}
	files := *s.mirror.newest.Load()
	s.mirror.tried.Store(&files)
	d, c, err := s.parsed.parse(s.path, []byte(files[s.mirror.store.Main]))
	if err != nil {
		return nil, nil, nil, err
	}
	c.eachStored(func(key, name string) {
		if !store.IsName(filepath.Clean(name)) {
			d.report(key, name, `a file beside the configuration in the store, or below it: a relative path without "..", "\" and ";"`)
		}
	})
	if name := c.Geo.Overrides; name != "" {
		text, err := files.Read(filepath.Clean(name))
		if c.Geo.OverridesText = &text; err != nil && !d.reported("geo.overrides") {
			d.report("geo.overrides", name+": "+err.Error(), "a file beside the configuration")
		}
	}
	return d, c, files, nil
}

// contentsOf returns the function that provides the contents of zones for assemble. It reuses unchanged contents of prev, which can be nil.
func (l *loaded) contentsOf(prev *loaded) func(z zones.ZoneConfig, path string) *zones.Content {
	local := prev.reread()
	if l.stored == nil {
		return local
	}
	in := prev.contents()
	changed := func(name string) bool {
		now, ok := l.stored[name]
		return !ok || now != prev.stored[name]
	}
	return func(z zones.ZoneConfig, path string) *zones.Content {
		if z.Fed {
			return local(z, path)
		}
		if have := in[contentKey{z.Name, path}]; have != nil && !slices.ContainsFunc(have.Files(), changed) {
			return have
		}
		return zones.ReadStored(l.stored.Read, filepath.Clean(z.File), dns.CanonicalName(z.Name))
	}
}

// startFromStore is start for the address of a store. If the store is away or its configuration has errors, a node starts with its last good copy.
func (s *source) startFromStore(dry bool, log *slog.Logger) (l *loaded, keep rights, err error) {
	if s.mirror, err = newMirror(s.path); err != nil {
		return nil, rights{}, err
	}
	m := s.mirror
	s.path = m.store.Address
	if dry {
		if err := m.fetch(context.Background(), fetchTimeout); err != nil {
			return nil, rights{}, err
		}
		return s.confineAndLoad(dry, log)
	}
	if s.over.state == "" {
		return nil, rights{}, errors.New("a configuration in a store needs --state FOLDER, such as /var/lib/nearcast. The node keeps its last good copy there, and must find it without the store")
	}
	if m.copyFile, err = filepath.Abs(filepath.Join(s.over.state, "store-"+s.role(), healthmesh.Fingerprint([]byte(s.path))+".zip")); err != nil {
		return nil, rights{}, err
	}
	saved, owner, noCopy := store.ReadCopy(m.copyFile)
	timeout := fetchTimeout
	if noCopy == nil {
		m.newest.Store(&saved)
		m.saved, timeout = saved, quickFetch
		s.fallback, _, _ = s.basics() // the second try reports errors
	}
	if err = m.fetch(context.Background(), timeout); err == nil {
		if l, keep, err = s.confineAndLoad(dry, log); err == nil {
			keep, err = s.dropFallback(keep)
			return l, keep, err
		}
	}
	if errors.Is(noCopy, fs.ErrNotExist) {
		noCopy = errors.New("this node has none yet")
	}
	if noCopy == nil {
		defer m.newest.Store(m.newest.Swap(&saved)) // so the first reload tries the store's version, and the status shows its errors
		s.fallback = nil
		// The node's user can write the copy. So it must not decide what root does.
		if noCopy = becomeOwner(owner); noCopy == nil {
			l, keep, noCopy = s.confineAndLoad(dry, log)
		}
	}
	if noCopy != nil {
		return nil, rights{}, errors.Join(err, fmt.Errorf("the last good copy cannot be used: %w", noCopy))
	}
	log.Warn("this node starts with the last good copy of its configuration", "copy", m.copyFile, "error", err)
	return l, keep, nil
}

// allowFallback adds what the last good copy needs to the folders and rights of a process. It can get no more later, and the store's version may still
// turn out to be bad. It adds only folders that exist, so that root makes none for the copy.
func (s source) allowFallback(dir string, folders []string, keep rights) ([]string, rights) {
	if s.fallback == nil {
		return folders, keep
	}
	for _, folder := range s.writable(s.fallback, dir) {
		if _, err := os.Stat(folder); err == nil && !slices.Contains(folders, folder) {
			folders = append(folders, folder)
		}
	}
	old := s.rights(s.fallback)
	return folders, rights{programs: keep.programs || old.programs, echoes: keep.echoes || old.echoes, devices: keep.devices || old.devices}
}

// dropFallback takes back what allowFallback added, because the node's user can write the copy. It returns the remaining rights.
func (s *source) dropFallback(keep rights) (rights, error) {
	if s.fallback == nil {
		return keep, nil
	}
	s.fallback = nil
	c, dir, err := s.basics()
	if err != nil {
		return rights{}, err
	}
	return s.confine(c, dir, false, slog.New(slog.DiscardHandler)) // the first call has logged the same
}
