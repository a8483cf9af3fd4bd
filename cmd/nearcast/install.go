package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/zones"
)

// An install has a transferred zone that must be put in use. Without text, the zone's copy has expired.
type install struct {
	zone, text string
	done       chan error // of capacity 1
}

const (
	maxInstalls = 1000            // zones that are put in use together, so that none has to wait for many others
	installTime = 5 * time.Minute // for the whole install: a set with millions of records takes less time
)

// install makes the reload loop put a zone in use. It returns when the zone is in use.
func (d *director) install(ctx context.Context, zone, text string) error {
	ctx, cancel := context.WithTimeout(ctx, installTime)
	defer cancel()
	in := install{zone, text, make(chan error, 1)}
	select {
	case d.installs <- in:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-in.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// expire makes the reload loop check for expired copies.
func (d *director) expire(ctx context.Context, zone string) error { return d.install(ctx, zone, "") }

// waiting returns an install and those that wait behind it, together at most most.
func waiting(in install, more <-chan install, most int) []install {
	all := []install{in}
	for len(all) < most {
		select {
		case in = <-more:
			all = append(all, in)
		default:
			return all
		}
	}
	return all
}

// installAll puts all valid zones in use and writes their texts as copies. It uses the configuration in use, and
// ignores later changes of its files.
func (d *director) installAll(ctx context.Context, all []install) {
	contents := map[string]*zones.Content{}
	var good []install
	for _, in := range all {
		if in.text != "" {
			c, err := d.loaded.try(in.zone, in.text)
			if err != nil {
				in.done <- err
				continue
			}
			contents[in.zone] = c
		}
		good = append(good, in)
	}
	next, err := d.loaded.with(contents)
	if err == nil {
		written := next.writeCopies(good, contents)
		if len(written) < len(good) { // the other zones must not be served, because after a restart they would be missing
			next, err = d.loaded.with(contents)
		}
		good = written
	}
	if err == nil && len(good) > 0 {
		err = d.use(ctx, next)
	}
	if err == nil && len(contents) > 0 {
		d.log.Info("copies of zones in use", "zones", len(contents), "snapshot", d.keeper.Snapshot().Generation)
	}
	for _, in := range good {
		in.done <- err
	}
}

// writeCopies writes texts as the copies of zones. If a copy cannot be written, it reports the error and removes the
// zone's content.
func (l *loaded) writeCopies(all []install, contents map[string]*zones.Content) (written []install) {
	for _, in := range all {
		if in.text != "" {
			if err := l.writeCopy(in, contents); err != nil {
				delete(contents, in.zone)
				in.done <- err
				continue
			}
		}
		written = append(written, in)
	}
	return written
}

var errNotFed = errors.New("the configuration does not feed it any more")

// position returns the position of a zone in the configuration, -1 if it is not there.
func (l *loaded) position(zone string) int {
	if i, ok := l.positions[zone]; ok {
		return i
	}
	return -1
}

// try returns the content of a text, if it can be served as the zone, with its services.
func (l *loaded) try(zone, text string) (*zones.Content, error) {
	i := l.position(zone)
	if i < 0 || !l.zoneConfigs[i].Fed {
		return nil, errNotFed
	}
	c := l.zoneConfigs[i]
	c.Content, c.Now = zones.ParseContent(text, zone), time.Now()
	var problems collected
	set := zones.Load(l.dir, l.regionConfigs, []zones.ZoneConfig{c}, problems.report)
	if err := problems.err(); err != nil {
		return nil, err
	}
	if absent := set.Zones[0].Absent; absent != "" {
		return nil, errors.New(absent)
	}
	return c.Content, nil
}

// with returns the configuration with other contents of some zones, by name. It does not read the other files again.
func (l *loaded) with(contents map[string]*zones.Content) (*loaded, error) {
	next := *l
	in := l.contents()
	var problems collected
	next.assemble(func(z zones.ZoneConfig, path string) *zones.Content {
		if c := contents[dns.CanonicalName(z.Name)]; c != nil {
			return c
		}
		if c := in[contentKey{z.Name, path}]; c != nil {
			return c
		}
		return zones.ReadContent(path, dns.CanonicalName(z.Name)) // a new member
	}, l, problems.report)
	next.dns = l.dns.With(next.dnsZones(), problems.report)
	return &next, problems.err()
}

// collected has problems that are reported without a line in a file.
type collected []string

func (c *collected) report(key string, value any, accepted string) {
	*c = append(*c, fmt.Sprintf("%v; accepted: %s", value, accepted))
}

func (c collected) err() error {
	if len(c) == 0 {
		return nil
	}
	return errors.New(strings.Join(c, "\n"))
}

// writeCopy writes a text as the copy of a zone and confirms it. The zone's content then refers to the file.
func (l *loaded) writeCopy(in install, contents map[string]*zones.Content) error {
	i := l.position(in.zone)
	if i < 0 || contents[in.zone] == nil {
		return errNotFed
	}
	path := file.Absolute(l.dir, l.zoneConfigs[i].File)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if err := renameio.WriteFile(path, []byte(zones.Seal(in.text)), 0o600); err != nil {
		return err
	}
	contents[in.zone] = contents[in.zone].At(path)
	l.zoneConfigs[i].Content = contents[in.zone]
	return zones.Confirm(path, time.Now())
}

// copies returns the files of zones with primaries.
func (l *loaded) copies() (files []string) {
	for _, z := range l.zoneConfigs {
		if z.Fed {
			files = append(files, file.Absolute(l.dir, z.File))
		}
	}
	return files
}
