package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/zones"
	"github.com/nearcast/nearcast/zones/dnssec"
)

// signingPoll is how often a director looks if a new week has begun. A timer would miss a clock that is set.
const signingPoll = time.Second

// keyFolders has the folders with keys of zones, by path.
type keyFolders map[string]*dnssec.Folder

func (all keyFolders) open(dir, path string) *dnssec.Folder {
	if path = file.Absolute(dir, path); all[path] == nil {
		all[path] = dnssec.OpenFolder(path)
	}
	return all[path]
}

// signers returns the signers by zone. l can be nil.
func (l *loaded) signers() map[string]*dnssec.Signer {
	all := map[string]*dnssec.Signer{}
	for i := 0; l != nil && i < len(l.zoneConfigs); i++ {
		if s := l.zoneConfigs[i].Signer; s != nil {
			all[s.Zone] = s
		}
	}
	return all
}

// loadZoneKeys reads the keys of the zones that the director signs. It reuses the signatures of prev, which can be nil.
func (l *loaded) loadZoneKeys(prev *loaded, report zones.Reporter) {
	folders, before, now := keyFolders{}, prev.signers(), time.Now()
	for i, z := range l.zoneConfigs {
		if z.DNSSEC.Keys == "" {
			continue
		}
		zone, folder := dns.CanonicalName(z.Name), folders.open(l.dir, z.DNSSEC.Keys)
		// With "/.", the watcher sees new files in the folder.
		l.files = append(append(append(l.files, folder.Path+"/."), folder.Files(zone, dnssec.PublicEnd)...), folder.Files(zone, dnssec.PrivateEnd)...)
		keys, err := folder.Keys(zone, true)
		if err == nil {
			err = dnssec.Check(keys, now)
		}
		if err != nil {
			accepted := "a folder with the keys of the zone. Copy it from a director that works"
			if keys == nil && folder.Files(zone, "") == nil {
				accepted += fmt.Sprintf(". Only for the first key, run: nearcast keygen dnssec %s --out %s", z.Name, folder.Path)
			}
			report(keyOf("zones", i)+".dnssec.keys", fmt.Sprintf("the folder %q: %v", z.DNSSEC.Keys, err), accepted)
			continue
		}
		l.zoneConfigs[i].Signer = dnssec.NewSigner(zone, keys, now, before[zone])
	}
}

// setTime gives the zones the time for their signatures.
func (l *loaded) setTime(now time.Time) {
	for i := range l.zoneConfigs {
		z := &l.zoneConfigs[i]
		if z.Now = now; z.Signer != nil && !z.Signer.IsCurrent(now) {
			z.Signer = dnssec.NewSigner(z.Signer.Zone, z.Signer.Keys, now, z.Signer)
		}
	}
}

// signAgain puts new signatures in use if their time has come. It reads no file, so it also works while the configuration on disk has errors.
func (d *director) signAgain(ctx context.Context) {
	now := time.Now()
	if !slices.ContainsFunc(d.loaded.Set.Zones[:d.loaded.own], func(z *zones.Zone) bool { return z.Signer != nil && !z.Signer.IsCurrent(now) }) {
		return
	}
	next, err := d.loaded.with(nil)
	if err == nil {
		err = d.use(ctx, next)
	}
	if err != nil && !d.signingFails && ctx.Err() == nil {
		d.log.Error("zones keep their old signatures, because new ones cannot be made", "error", err)
	}
	d.signingFails = err != nil
}

// logKeys logs the zones that have new signatures, or whose keys have new states. prev can be nil.
func (l *loaded) logKeys(prev *loaded, log *slog.Logger) {
	before, lines := prev.signers(), 0
	for _, z := range l.Set.Zones {
		if s := z.Signer; s != nil && z.Absent == "" && (before[z.Name] == nil || before[z.Name].Version() != s.Version()) && lines < maxTold {
			lines++
			log.Info("keys of a zone in use", "zone", z.Name, "serial", z.Serial(), "keys", describeKeys(s.Keys))
		}
	}
}

// describeKeys lists the keys with their states, apart from retired ones.
func describeKeys(keys []*dnssec.Key) string {
	var all []string
	for _, k := range keys {
		if !k.IsRetired() {
			all = append(all, fmt.Sprintf("key %d is %s", k.Tag, k.State()))
		}
	}
	if all == nil {
		return "all keys are retired, so the zone is not signed"
	}
	return strings.Join(all, "; ")
}

// breaksTrust returns an error if the DS record in a parent zone cannot fit both configurations. Validating resolvers would then reject all answers, for a day or two.
func (l *loaded) breaksTrust(next *loaded) error {
	const force = "Did you remove the DS record from the parent zone more than two days ago? Then the change is safe: restart this director"
	var errs []error
	for _, old := range l.Set.Zones[:l.own] {
		i := next.position(old.Name)
		if !old.Signer.Signs() || i < 0 {
			continue
		}
		switch z, name := next.Set.Zones[i], strings.TrimSuffix(old.Name, "."); {
		case z.Signer == nil && !z.IsSigned():
			errs = append(errs, fmt.Errorf(`%s would lose its signatures. Put "dnssec" back, and run "nearcast keys unsign %[1]s". %s`, name, force))
		case z.Signer != nil && dnssec.Lost(old.Signer.Keys, z.Signer.Keys) != nil:
			errs = append(errs, fmt.Errorf(`%s uses the key %d, but its files are missing or older now. Copy the newest key folder to this director. To replace a key, run "nearcast keys roll %[1]s". %[3]s`,
				name, dnssec.Lost(old.Signer.Keys, z.Signer.Keys).Tag, force))
		}
	}
	return errors.Join(errs...)
}

// checkInnerZones reports zones that are inside a signed zone, but not delegated there. The signed zone would prove that they do not exist. If its primaries must repair it, this is a warning.
func (l *loaded) checkInnerZones(d *document) {
	for i, z := range l.Set.Zones[:l.own] {
		above := l.Set.Above(z)
		outer := above.Zone
		if outer == nil || !outer.IsSigned() || above.Kind == zones.Referral || z.Catalog {
			continue
		}
		why := fmt.Sprintf("NS records for it in the signed zone %s. Without them, validating resolvers reject its answers", strings.TrimSuffix(outer.Name, "."))
		if key := keyOf("zones", i) + ".name"; l.zoneConfigs[l.position(outer.Name)].Fed {
			d.warn(key, "this zone needs "+why)
		} else {
			d.report(key, l.Zones[i].Name, "a zone with "+why)
		}
	}
}

// warnOfSigning warns if a secondary could serve a zone after its signatures have ended.
func (l *loaded) warnOfSigning(d *document) {
	for i, z := range l.Set.Zones[:l.own] {
		transfer := l.Zones[i].Transfer
		if !z.Signer.Signs() || z.SOA == nil || transfer.Allow == nil && transfer.Keys == nil {
			continue
		}
		if expire := z.SOA.RRs[0].(*dns.SOA).Expire; time.Duration(expire)*time.Second > dnssec.Week {
			d.warn(keyOf("zones", i)+".file", fmt.Sprintf("the SOA lets secondaries serve the zone for %d s without a director, but its signatures can end after a week. Set the expire time in the SOA to 604800", expire))
		}
	}
}
