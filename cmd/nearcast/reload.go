package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/internal/systemd"
)

// reloadLoop owns d.loaded. It loads the configuration again on SIGHUP, after a change of any of its files, when the
// API requests it, and when zones were transferred. A new configuration is put in use as a whole or not at all.
func (d *director) reloadLoop(ctx context.Context) error {
	w, err := watchFiles(d.loaded.filesRead, d.hup, d.log)
	if err != nil {
		return err
	}
	defer w.Close()
	defer d.source.mirror.follow(w.askReload, d.log)()
	d.source.mirror.save(d.loaded, d.log)
	d.saveGeo()
	pacer := newListPacer()
	defer pacer.due.Stop()
	clock := time.NewTicker(signingPoll)
	defer clock.Stop()
	for {
		var err error
		select {
		case <-d.lists.Changed():
			pacer.schedule()
			continue
		case <-pacer.due.C:
			pacer.handle(func() { _ = d.serve(ctx, d.loaded, d.base) }) // it fails only if ctx ends
			continue
		case <-clock.C:
			d.signAgain(ctx)
			continue
		case <-ctx.Done():
			return nil
		case reason := <-w.Changed():
			err = d.reload(ctx, admin.Caller{Who: reason, From: admin.ThisHost}, false) // reload logs and counts the result
		case q := <-d.asked:
			if q.onlyLists {
				q.done <- d.serve(ctx, d.loaded, d.base)
				continue
			}
			err = d.reload(ctx, q.by, q.acceptGeo)
			q.done <- err
		case in := <-d.installs:
			d.installAll(ctx, waiting(in, d.installs, maxInstalls))
			continue // no watched file was read or written
		}
		w.Reloaded(d.loaded, err)
	}
}

// reload puts the current files in use. If they have errors, the old configuration stays in use. acceptGeo takes any valid geographic data.
func (d *director) reload(ctx context.Context, by admin.Caller, acceptGeo bool) (err error) {
	tellSystemd(d.log, systemd.Reloading())
	defer func() { tellSystemd(d.log, systemd.Ready(d.loaded.status(err))) }()
	prev, accepted := *d.loaded, ""
	if acceptGeo {
		prev.table, accepted = nil, "; the geographic data was accepted"
	}
	why := "the configuration on disk has errors, and an older one stays in use: "
	if d.source.mirror != nil {
		why = "the configuration in the store has errors, and an older one stays in use: "
	}
	began := time.Now()
	next, err := d.source.load(&prev)
	if err == nil {
		if err = d.loaded.newFolders(next); err != nil {
			why = "restart this director, so that it uses the new configuration: "
		} else {
			err = d.loaded.breaksTrust(next)
		}
		if err != nil {
			err = refusal{err, readSince(began, d.loaded.withTokens(next.files)...)}
		}
	}
	if err != nil {
		d.reloadTokens()
		d.reloads.WithLabelValues("refused").Inc()
		d.refused.Store(new(why + err.Error()))
		auditRefusal(d.log, by, err)
		return err
	}
	warnFixed(d.loaded.fixedOfDirector(next), d.started.fixedOfDirector(next), d.log)
	changed, removed := changedParts(d.loaded, next), removedNames(d.loaded.Set, next.Set)
	if err := d.use(ctx, next); err != nil {
		return err
	}
	d.tokens.Store(&next.tokens)
	d.source.mirror.save(next, d.log)
	d.saveGeo()
	if next.refusedGeo != "" && next.refusedGeo != prev.refusedGeo {
		d.log.Warn(next.refusedGeo)
	}
	d.refused.Store(d.notInUse(next))
	d.reloads.WithLabelValues("applied").Inc()
	next.logWarnings(d.log)
	if changes := changed + removed; changes != "" {
		d.changed.Store(&admin.ConfigChange{Time: time.Now().Round(0).UTC(), What: strings.TrimPrefix(changes, "; ")})
	}
	if why := d.refused.Load(); why != nil {
		accepted += "; but: " + *why
	}
	level := slog.LevelInfo
	if removed != "" {
		level = slog.LevelWarn
	}
	admin.Audit(d.log, level, by, "reload", fmt.Sprintf("applied: %s, %s, snapshot %d%s",
		counted(len(next.Set.Zones), "zone"), counted(len(next.Set.Services), "service"), d.keeper.Snapshot().Generation, changed+removed+accepted))
	return nil
}

// reloadTokens uses the tokens on disk, although the configuration was refused. An error in another file must not keep a stolen token valid.
func (d *director) reloadTokens() {
	if d.loaded.AdminTokenFile == "" {
		return
	}
	tokens, err := readTokens(d.loaded.AdminTokenFile)
	switch {
	case err != nil:
		d.log.Warn("the file with the tokens cannot be used, so the old tokens are still valid: correct the file", "file", d.loaded.AdminTokenFile)
	case !slices.Equal(tokens, *d.tokens.Load()):
		d.tokens.Store(&tokens)
		d.log.Info("the new tokens are in use, although the rest of the configuration is refused", "file", d.loaded.AdminTokenFile)
	}
}

// auditRefusal logs why a reload was refused.
func auditRefusal(log *slog.Logger, by admin.Caller, err error) {
	admin.Audit(log, slog.LevelError, by, "reload", "refused, and the old configuration stays in use: "+err.Error())
}

// newFolders returns an error if a new configuration has folders for copies where the process may not write. These
// rights are fixed at the start (confine). If the director cannot write a zone's copy, the zone has no records.
func (l *loaded) newFolders(next *loaded) error {
	var errs []error
	old := l.copyFolders(l.dir)
	for _, dir := range next.copyFolders(next.dir) {
		if slices.Contains(old, dir) {
			continue
		}
		err := os.MkdirAll(dir, 0o700)
		if err == nil {
			var f *os.File
			if f, err = os.CreateTemp(dir, ".writable"); err == nil {
				err = errors.Join(f.Close(), os.Remove(f.Name()))
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("a new folder for copies of zones needs a restart: %w", err))
		}
	}
	return errors.Join(errs...)
}

// use puts a configuration in use.
func (d *director) use(ctx context.Context, next *loaded) error {
	if err := d.serve(ctx, next, next.rankingsAfter(d.base)); err != nil {
		return err
	}
	d.dns.Reloaded(d.loaded.Set, next.Set)
	prev := d.loaded
	d.loaded = next
	d.afterChange(prev)
	return nil
}

// maxTold is the most zones that a log line names.
const maxTold = 10

// afterChange logs which transferred zones cannot be served, if this has changed. It also removes the copies of removed
// members.
func (d *director) afterChange(prev *loaded) {
	if prev == nil || !slices.Equal(prev.catalogs(), d.loaded.catalogs()) {
		if err := d.loaded.sweep(); err != nil {
			d.log.Warn("copies of members that are gone are still there", "error", err)
		}
	}
	d.loaded.logKeys(prev, d.log)
	was := map[string]string{}
	var leftOut []string
	if prev != nil {
		leftOut = prev.leftOut
		for _, z := range prev.Set.Zones {
			was[z.Name] = z.Absent
		}
	}
	if left := d.loaded.leftOut; len(left) > 0 && !slices.Equal(left, leftOut) {
		d.log.Warn("members of catalogs are not served", "zones", len(left), "first", left[:min(len(left), maxTold)])
	}
	var absent []string
	for i, z := range d.loaded.Set.Zones {
		if z.Absent != "" && z.Absent != was[z.Name] && !d.loaded.zoneConfigs[i].Content.IsMissing() {
			absent = append(absent, z.Name+": "+z.Absent)
		}
	}
	if len(absent) > 0 {
		d.log.Warn("zones are not served until a primary gives or confirms them", "zones", len(absent), "first", absent[:min(len(absent), maxTold)])
	}
}

// notInUse says which parts of a valid configuration this director does not use yet, and why. It returns nil if all are in use.
func (d *director) notInUse(next *loaded) *string {
	var changed []string
	for key, same := range d.started.fixedOfDirector(next) {
		if !same && key != keyFile { // "nearcast keyring" changes this file
			changed = append(changed, key)
		}
	}
	var why []string
	if changed != nil {
		slices.Sort(changed)
		why = append(why, "restart this director, so that it uses the new values of "+strings.Join(changed, ", "))
	}
	if next.refusedGeo != "" {
		why = append(why, next.refusedGeo)
	}
	if why == nil {
		return nil
	}
	return new(strings.Join(why, "; "))
}

// notCurrent says why this director may not use the newest configuration, nil if it does.
func (d *director) notCurrent() *string {
	refused, away := d.refused.Load(), d.source.mirror.failure()
	if refused != nil && away != nil {
		return new(*away + "; " + *refused)
	}
	return cmp.Or(refused, away)
}

// settingsAtStart returns only what fixedOfDirector compares. The rest can be large.
func (l *loaded) settingsAtStart() *loaded {
	return &loaded{Config: Config{User: l.User, State: l.State, Mesh: l.Mesh, Listen: l.Listen}, keyed: l.keyed}
}

// fixedOfDirector returns the keys that need a restart of a director, and tells if they are unchanged in next.
func (l *loaded) fixedOfDirector(next *loaded) map[string]bool {
	fixed := l.fixed(next)
	for _, k := range listenKeys {
		fixed["listen."+k.name] = slices.Equal(*k.values(&l.Listen), *k.values(&next.Listen))
	}
	fixed["listen.admin"] = l.Listen.Admin == next.Listen.Admin
	fixed["listen.agents"] = l.Listen.Agents == next.Listen.Agents
	return fixed
}

// fixed returns the keys that need a restart of any node, and tells if they are unchanged in next.
func (l *loaded) fixed(next *loaded) map[string]bool {
	old, mesh := l.Mesh, next.Mesh
	return map[string]bool{
		"user":           l.User == next.User,
		"state":          l.State == next.State,
		"mesh.listen":    old.Listen == mesh.Listen,
		"mesh.advertise": old.Advertise == mesh.Advertise,
		"mesh.join":      slices.Equal(old.Join, mesh.Join),
		"mesh.connect":   slices.Equal(old.Connect, mesh.Connect) || old.Listen != healthmesh.NoGossip,
		"mesh.label":     old.Label == mesh.Label,
		"mesh.beat":      old.Beat == mesh.Beat,
		"mesh.lease":     old.Lease == mesh.Lease,
		keyFile:          l.keyed[keyFile] == next.keyed[keyFile],
		identity:         l.keyed[identity] == next.keyed[identity],
	}
}

// warnFixed logs the keys that need a restart. They differ from the last configuration, and from the one at the start.
func warnFixed(asBefore, asAtStart map[string]bool, log *slog.Logger) {
	for key, same := range asBefore {
		switch {
		case same, asAtStart[key]:
		case key == keyFile:
			log.Info(`the file with the gossip keys changed. After "nearcast keyring", this is right. Otherwise restart this node to use the new keys`)
		default:
			log.Warn("a key of the configuration changed; this node uses the new value when it restarts", "key", key)
		}
	}
}
