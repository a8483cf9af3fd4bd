package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/renameio/v2"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/internal/file"
)

// A geoCopy describes the geographic data that a director has in use. The director saves it in its state folder, with copies of the files. So after a
// restart, it can compare the files on disk with the data that it used before.
type geoCopy struct {
	ConfigFile string     // directors without a mesh can share a state folder
	Stamp      string     // loaded.stamp
	Geo        geo.Config // with the names of the copies
	Sites      []geo.Site // regions that the overrides can name
}

const (
	geoCopyFile   = "geo.json" // has the geoCopy
	geoCopyPrefix = "geo-"     // of the names of the copied files
	maxGeoCopy    = 4 << 20    // bytes of geoCopyFile: each region takes about 200
	maxGeoFiles   = 1 << 30    // bytes of all copied files. The databases of cities have about 150 MB
)

func readGeoCopy(dir string) (c geoCopy, err error) {
	text, err := file.Read(filepath.Join(dir, geoCopyFile), maxGeoCopy)
	if err != nil {
		return c, err
	}
	return c, json.Unmarshal(text, &c)
}

// load compiles the copied files.
func (c geoCopy) load(dir string) (*geo.Table, error) {
	var problems collected
	for i, name := range c.Geo.Database {
		c.Geo.Database[i] = filepath.Join(dir, name) // "nearcast status" shows it
	}
	t := geo.Load(c.Geo, dir, c.Sites, nil, problems.report)
	return t, problems.err()
}

// limitGeoAtStart compares the geographic data on disk with the data that this director used before it stopped. As after a reload, the old data stays in use if
// too many people would move. Without a good copy of the old data, it takes the data on disk.
func (d *director) limitGeoAtStart() {
	l := d.loaded
	old, err := readGeoCopy(d.state)
	same := old.Stamp == l.stamp && old.Stamp == l.geoStamp() // a file can change while it is loaded
	if errors.Is(err, fs.ErrNotExist) || err == nil && (same || old.ConfigFile != d.configFile()) {
		return
	}
	var table *geo.Table
	if err == nil {
		table, err = old.load(d.state)
	}
	if err != nil {
		d.log.Warn("the copy of the last geographic data cannot be used, so the data on disk is in use without a comparison", "error", err)
		_ = removeGeoCopies(d.state, nil) // saveGeo makes it again, and reports errors
		return
	}
	if shrunk := l.table.Shrunk(table); shrunk != "" {
		l.table, l.refusedGeo = table, fmt.Sprintf("the new geographic data is not in use, because it is probably incomplete: %s. If this is right, run: nearcast accept geo", shrunk)
	} else {
		l.limitGeo(&loaded{table: table})
	}
	l.plan.Digest = l.digest()
}

func (d *director) configFile() string {
	if d.source.mirror != nil {
		return d.source.path
	}
	return filepath.Join(d.loaded.dir, filepath.Base(d.source.path))
}

// saveGeo saves a copy of the geographic data in use, for limitGeoAtStart. If this fails, it removes the older copy: after a restart, the director must not go back to data
// from before an operator accepted the new data.
func (d *director) saveGeo() {
	err := d.loaded.saveGeo(d.state, d.configFile())
	if err != nil && !d.geoUnsaved {
		d.log.Warn("the geographic data cannot be saved, so after a restart, this director uses the data on disk without a comparison", "error", err)
	}
	if d.geoUnsaved = err != nil; d.geoUnsaved {
		_ = removeGeoCopies(d.state, nil) // the warning above says enough
	}
}

func (l *loaded) saveGeo(dir, configFile string) error {
	if l.refusedGeo != "" {
		return nil // the files on disk are not in use
	}
	if old, err := readGeoCopy(dir); err == nil && old.Stamp == l.stamp && old.ConfigFile == configFile {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	c := geoCopy{ConfigFile: configFile, Stamp: l.stamp, Geo: l.Geo, Sites: l.sites()}
	c.Geo.Database = slices.Clone(l.Geo.Database)
	paths := []*string{&c.Geo.ASN, &c.Geo.Overrides}
	for i := range c.Geo.Database {
		paths = append(paths, &c.Geo.Database[i])
	}
	if l.Geo.OverridesText != nil {
		c.Geo.Overrides = "" // there is no file to copy
	}
	err := copyGeoFiles(dir, l.dir, paths)
	if text := l.Geo.OverridesText; text != nil && err == nil {
		c.Geo.Overrides = geoCopyPrefix + healthmesh.Fingerprint([]byte(*text))
		err = renameio.WriteFile(filepath.Join(dir, c.Geo.Overrides), []byte(*text), 0o600, renameio.WithTempDir(dir))
	}
	if l.stamp != l.geoStamp() {
		return nil // a file has changed since it was loaded. After the next reload, saveGeo runs again
	}
	if err != nil {
		return err
	}
	text, err := json.Marshal(c)
	if err != nil {
		return err
	}
	if err := renameio.WriteFile(filepath.Join(dir, geoCopyFile), text, 0o600); err != nil {
		return err
	}
	return removeGeoCopies(dir, paths)
}

// copyGeoFiles copies files into dir. It replaces their paths, which are relative to from, with the names of the copies.
func copyGeoFiles(dir, from string, paths []*string) error {
	left := int64(maxGeoFiles)
	for _, path := range paths {
		if *path == "" {
			continue
		}
		original := file.Absolute(from, *path)
		*path = geoCopyPrefix + healthmesh.Fingerprint([]byte(stampFiles([]string{original})))
		size, err := copyOnce(filepath.Join(dir, *path), original, left)
		if err != nil {
			return err
		}
		left -= size
	}
	return nil
}

// copyOnce copies a file of at most so many bytes, if the copy does not exist yet. It returns the size.
func copyOnce(to, from string, most int64) (int64, error) {
	in, info, err := file.Open(file.Anywhere, from)
	if err != nil {
		return 0, err
	}
	defer in.Close()
	if info.Size() > most {
		return 0, fmt.Errorf("%s: the files have more than %d bytes together", from, maxGeoFiles)
	}
	if have, err := os.Stat(to); err == nil && have.Size() == info.Size() {
		return info.Size(), nil
	}
	out, err := renameio.NewPendingFile(to, renameio.WithTempDir(filepath.Dir(to)))
	if err != nil {
		return 0, err
	}
	defer out.Cleanup()
	if _, err := io.CopyN(out, in, info.Size()); err != nil {
		return 0, err
	}
	return info.Size(), out.CloseAtomicallyReplace()
}

// removeGeoCopies removes all copied files except those in keep, and parts of copies that a crash left. Without keep, it removes the description, too.
func removeGeoCopies(dir string, keep []*string) error {
	var errs []error
	if keep == nil {
		errs = append(errs, os.Remove(filepath.Join(dir, geoCopyFile)))
	}
	for _, pattern := range []string{geoCopyPrefix + "*", "." + geoCopyPrefix + "*"} {
		files, _ := filepath.Glob(filepath.Join(dir, pattern)) // errors are only about the pattern
		for _, f := range files {
			if !slices.ContainsFunc(keep, func(k *string) bool { return *k == filepath.Base(f) }) {
				errs = append(errs, os.Remove(f))
			}
		}
	}
	return errors.Join(errs...)
}
