package main

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/store"
	"github.com/nearcast/nearcast/zones"
	"github.com/nearcast/nearcast/zones/dnssec"
)

// start confines the process, and then loads the configuration with the remaining rights. So a start reports the same
// problems as a later reload. The check command uses a dry start: it gives the same result, but makes no folder and
// gives up the right to write.
func (s *source) start(dry bool, log *slog.Logger) (*loaded, rights, error) {
	s.parsed = &lastParse{}
	if store.IsAddress(s.path) {
		return s.startFromStore(dry, log)
	}
	return s.confineAndLoad(dry, log)
}

// confineAndLoad is start for one version of the configuration.
func (s source) confineAndLoad(dry bool, log *slog.Logger) (*loaded, rights, error) {
	var keep rights
	var confined error
	c, dir, form := s.basics()
	stranger := form == nil && dry && !canBe(c.User)
	if form == nil && !stranger {
		keep, confined = s.confine(c, dir, dry, log)
	}
	l, err := s.load(nil)
	if err == nil {
		err = form // the file was corrected in the meantime
	}
	if err = errors.Join(confined, err); err != nil && stranger {
		err = errors.Join(err, errors.New(untested(c.User)))
	}
	if err != nil {
		return nil, rights{}, err
	}
	return l, keep, nil
}

// basics reads the settings that are needed to confine the process, such as the user and the folders. Paths are
// relative to dir.
func (s source) basics() (c *Config, dir string, err error) {
	d, c, _, err := s.parse()
	if err != nil {
		return nil, "", err
	}
	if dir, err = s.dir(); err != nil {
		return nil, "", err
	}
	s.over.apply(c)
	c.validate(dir, d.report)
	return c, dir, d.err()
}

// confine makes the process run as the configured user, with the right to write to its state folder and to the folders of copies. It returns
// the rights that the process keeps for its checks.
func (s source) confine(c *Config, dir string, dry bool, log *slog.Logger) (rights, error) {
	folders, keep := s.allowFallback(dir, s.writable(c, dir), s.rights(c))
	optional := ""
	if s.agent == "" && c.Mesh.Listen == "" { // such a director can do without its state: see saveGeo
		optional = s.stateDir(c)
	}
	if err := confine(c.User, folders, optional, keep, dry); err != nil {
		return rights{}, err
	}
	if c.User != "" {
		log.Info("the process now runs as the configured user", "user", c.User)
	}
	if os.Geteuid() == 0 {
		log.Warn("running as root: set `user` in the configuration, and the process runs as that user")
	}
	return keep, nil
}

// writable returns the folders to which the node writes. It leaves out folders of copies that have the configuration, a secret or a zone file in
// them: load reports these, and the user must not get them.
func (s source) writable(c *Config, dir string) (folders []string) {
	if s.agent == "" {
		others := sync.OnceValue(func() []string { return withTargets(append(c.ownFiles(dir), s.ownFile()...)) })
		folders = slices.DeleteFunc(c.copyFolders(dir), func(folder string) bool { return fileIn(folder, others()) != "" })
	}
	if c.Mesh.Listen != "" {
		folders = append(folders, s.stateDir(c))
	}
	if s.mirror != nil && s.mirror.copyFile != "" {
		folders = append(folders, filepath.Dir(s.mirror.copyFile))
	}
	return folders
}

// canBe tells if this process runs as that user or can become it. An empty name stands for the current user.
func canBe(name string) bool {
	u, err := user.Lookup(name)
	return name == "" || os.Geteuid() == 0 || err == nil && u.Uid == strconv.Itoa(os.Geteuid())
}

// untested describes what check could not test, because it runs neither as root nor as the configured user.
func untested(name string) string {
	return fmt.Sprintf("not tested: what user %s may read and write. check ran as user %d: run it as root or as %[1]s", name, os.Geteuid())
}

// copyFolders returns the folders for copies of zones. Paths are relative to dir.
func (c *Config) copyFolders(dir string) (dirs []string) {
	for _, z := range c.Zones {
		if len(z.Primaries) > 0 && z.File != "" {
			dirs = append(dirs, filepath.Dir(file.Absolute(dir, z.File)))
		}
		if z.Catalog != nil && z.Catalog.Folder != "" {
			dirs = append(dirs, file.Absolute(dir, z.Catalog.Folder))
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// ownFiles returns the secrets and zone files that the configuration names, without copies. Paths are relative to dir.
func (c *Config) ownFiles(dir string) (files []string) {
	for _, s := range c.secrets(dir) {
		files = append(files, s.file)
	}
	for _, z := range c.Zones {
		if len(z.Primaries) == 0 && z.File != "" {
			files = append(files, file.Absolute(dir, z.File))
		}
	}
	return files
}

// withTargets returns the path of each file, and the target of its links.
func withTargets(files []string) (all []string) {
	folders := followedFolders{}
	for _, f := range files {
		place, target := folders.follow(f)
		all = append(all, place, target)
	}
	return all
}

// followedFolders has the results of followed for folders. One folder can have 100,000 zone files.
type followedFolders map[string]string

// follow returns where a file is, and the target of its links.
func (known followedFolders) follow(path string) (place, target string) {
	dir := filepath.Dir(path)
	if known[dir] == "" {
		known[dir] = followed(dir)
	}
	if place = filepath.Join(known[dir], filepath.Base(path)); file.IsLink(place) {
		return place, followed(place)
	}
	return place, place
}

// fileIn returns the first of these files that is in a folder, "" if there is none.
func fileIn(folder string, files []string) string {
	inside := followed(folder) + string(filepath.Separator)
	if i := slices.IndexFunc(files, func(f string) bool { return strings.HasPrefix(f, inside) }); i >= 0 {
		return files[i]
	}
	return ""
}

// separate reports folders of copies that have other files of the configuration in them. The process may write to these folders, so it could
// change the configuration and its secrets.
func (l *loaded) separate(report zones.Reporter) {
	others := sync.OnceValue(func() []string { return withTargets(l.files) })
	told := map[string]bool{}
	check := func(key, dir string) {
		if told[dir] {
			return
		}
		told[dir] = true
		if other := fileIn(dir, others()); other != "" {
			report(key, "the folder "+dir+" also has "+other, "a file in a folder that has only copies of zones, such as copies/")
		}
	}
	for i, z := range l.Zones {
		if z.Catalog != nil && z.Catalog.Folder != "" {
			check(keyOf("zones", i)+".catalog.folder", file.Absolute(l.dir, z.Catalog.Folder))
		}
		if len(z.Primaries) > 0 && z.File != "" {
			check(keyOf("zones", i)+".file", filepath.Dir(file.Absolute(l.dir, z.File)))
		}
	}
}

// A secret is a file that only this node may read, with the key that names it.
type secret struct{ key, file string }

// secrets returns the secrets of a configuration. Paths are relative to dir.
func (c *Config) secrets(dir string) (all []secret) {
	add := func(key, path string) {
		if path != "" {
			all = append(all, secret{key, file.Absolute(dir, path)})
		}
	}
	add("admin_token_file", c.AdminTokenFile)
	add("mesh.key_file", c.Mesh.KeyFile)
	add("mesh.identity", c.Mesh.Identity)
	add("dns.cookie_file", c.DNS.CookieFile)
	add("dns.tls.key", c.DNS.TLS.Key)
	for i, k := range c.DNS.Keys {
		add(keyOf("dns.keys", i)+".secret_file", k.SecretFile)
	}
	folders := keyFolders{}
	for i, z := range c.Zones {
		if z.DNSSEC.Keys != "" {
			for _, path := range folders.open(dir, z.DNSSEC.Keys).Files(dns.CanonicalName(z.Name), dnssec.PrivateEnd) {
				add(keyOf("zones", i)+".dnssec.keys", path)
			}
		}
	}
	return all
}

// explainDenied returns a line for each file that the process may not read. For a secret, it has the command that helps. Other files have none: a person who may
// write a zone file could make it a link to a file of root's.
func explainDenied(files []string, secrets []secret) error {
	name := strconv.Itoa(os.Geteuid())
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	var errs []error
	for _, f := range files {
		if !errors.Is(unix.Access(f, unix.R_OK), unix.EACCES) {
			continue
		}
		text := fmt.Sprintf("user %s cannot read %s", name, f)
		if _, err := os.Stat(f); err != nil {
			text += ", because it cannot enter the folder"
		} else if slices.ContainsFunc(secrets, func(s secret) bool { return s.file == f }) {
			text += fmt.Sprintf(". If nearcast runs as this user, run: chown %s %s", name, f)
		}
		errs = append(errs, errors.New(text))
	}
	return errors.Join(errs...)
}

// keepSecrets reports zones that read a secret, as the zone file itself or with $INCLUDE.
func (l *loaded) keepSecrets(report zones.Reporter) {
	secrets, folders := map[string]bool{}, followedFolders{}
	for _, s := range l.secrets(l.dir) {
		secrets[followed(s.file)] = true
	}
	for i, z := range l.zoneConfigs[:l.own] {
		if len(secrets) == 0 || z.Content == nil || l.stored != nil && !z.Fed { // a file in a store can include no local file
			continue
		}
		for _, f := range z.Content.Files() {
			if _, target := folders.follow(f); secrets[target] {
				report(keyOf("zones", i)+".file", f, "files with records: this one has a secret of this node")
			}
		}
	}
}

// followed returns the target of a path's links, as far as it exists.
func followed(path string) string {
	if p, err := filepath.Abs(path); err == nil {
		path = p
	}
	if p, err := filepath.EvalSymlinks(path); err == nil {
		return p
	}
	return path
}
