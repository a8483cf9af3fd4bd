package dnssec

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// A roll signs the zone with the old and the new key at once (RFC 6781, section 4.1.3). So each step is valid together with the step before it, and a roll can
// stand still for any time. Only Next takes a step, after it saw the name servers and the parent. Directors only follow the files.
//
// In such a roll, the new key signs DNSKEY records that have the old key. A thief of the old key could use this signature for weeks. So in an emergency, the new key first signs
// without being published. Then it takes the place of the old keys at once, and the roll ends like any other.

// unknownDSTTL is assumed for DS records whose TTL nobody saw. No top-level domain is known to use more.
const unknownDSTTL = 48 * time.Hour

// A World is what the name servers of a zone and of its parent showed.
type World struct {
	Servers    []Server
	Parents    []Parent
	LongestTTL time.Duration // of the zone's records
}

// A Server is one address of a name server of the zone.
type Server struct {
	Name   string // for people
	Silent bool
	Keys   []*dns.DNSKEY
	SOA    []dns.RR // with its signatures
}

// A Parent is one address of a server of the parent zone.
type Parent struct {
	Name   string // for people
	Silent bool
	DS     []*dns.DS
}

// SignsWith tells if the server signs its records with a key.
func (s Server) SignsWith(k *Key) bool {
	soa := slices.DeleteFunc(slices.Clone(s.SOA), func(rr dns.RR) bool { return rr.Header().Rrtype != dns.TypeSOA })
	return slices.ContainsFunc(s.SOA, func(rr dns.RR) bool {
		sig, ok := rr.(*dns.RRSIG)
		return ok && sig.Verify(&k.DNSKEY, soa) == nil
	})
}

// Publishes tells if the server has a key in its DNSKEY records.
func (s Server) Publishes(k *Key) bool {
	return slices.ContainsFunc(s.Keys, func(key *dns.DNSKEY) bool { return key.PublicKey == k.DNSKEY.PublicKey })
}

// Has tells if the server has a DS record for a key.
func (p Parent) Has(k *Key) bool {
	return slices.ContainsFunc(p.DS, func(ds *dns.DS) bool { return Names(ds, &k.DNSKEY) })
}

// notReady names the servers of the parent that are silent, or whose records are not right yet.
func (w *World) notReady(right func(Parent) bool) (names []string) {
	if w.Parents == nil {
		return []string{"the parent zone, which was not found"}
	}
	for _, p := range w.Parents {
		if p.Silent {
			names = append(names, p.Name+", which does not answer")
		} else if !right(p) {
			names = append(names, p.Name)
		}
	}
	return names
}

// A change is a roll, or the end of signing, that has begun.
type change struct {
	notes *Key   // the key that has its notes: the new one of a roll
	old   []*Key // leave at its end
}

// underWay returns the change that has begun and not ended, nil if there is none.
func underWay(keys []*Key, now time.Time) *change {
	var c change
	for _, k := range keys {
		if k.Passed(Delete, now) {
			continue
		}
		if k.has(replaced) || k.has(Unsign) {
			c.old = append(c.old, k)
		}
		if k.has(Unsign) && c.notes == nil && !k.has(replaced) || k.has(Roll) && !k.has(replaced) && !k.has(Unsign) {
			c.notes = k
		}
	}
	if c.old == nil || c.notes == nil {
		return nil
	}
	return &c
}

// IsChanging tells if a roll, or the end of signing, has begun and not ended.
func IsChanging(keys []*Key, now time.Time) bool { return underWay(keys, now) != nil }

// mayBegin returns an error if no change can begin.
func mayBegin(keys []*Key, now time.Time) error {
	if IsChanging(keys, now) {
		return errors.New(`the last change of the keys has not ended. "nearcast keys next" continues it`)
	}
	if !slices.ContainsFunc(keys, func(k *Key) bool { return k.Signs(now) && k.IsPublished(now) }) {
		return errors.New(`the zone has no key in use. "nearcast keygen dnssec" makes one`)
	}
	return nil
}

// BeginRoll lets a new key sign beside the others.
func BeginRoll(keys []*Key, fresh *Key, now time.Time) error {
	if err := mayBegin(keys, now); err != nil {
		return err
	}
	replace(keys, fresh, now)
	return nil
}

func replace(keys []*Key, fresh *Key, now time.Time) {
	fresh.Times = map[Event]time.Time{Roll: now, Publish: now, Activate: now}
	for _, k := range keys {
		if !k.Passed(Delete, now) {
			k.Times[replaced] = now
		}
	}
}

// BeginEmergency begins a roll for keys that a thief has. It replaces a change that is under way. If spare is set, resolvers have had the DS record of the new key for long.
func BeginEmergency(keys []*Key, fresh *Key, spare bool, now time.Time) {
	replace(keys, fresh, now)
	if delete(fresh.Times, Publish); spare {
		fresh.Times[parentReady] = now.Add(-Week)
	}
	for _, k := range keys {
		if k.IsForParent(now) { // a parent that follows CDS would remove the new DS record
			k.Times[SyncDelete] = now
		}
	}
}

// SwitchNow ends the first part of an emergency roll without waiting. Resolvers reject answers until they have forgotten the old keys.
func SwitchNow(keys []*Key, now time.Time) {
	c := underWay(keys, now)
	c.withdraw(now)
	c.notes.Times[SyncPublish] = now
}

// withdraw publishes the new key in place of the old ones.
func (c *change) withdraw(now time.Time) {
	c.notes.Times[Publish] = now
	delete(c.notes.Times, served)
	delete(c.notes.Times, parentReady)
	for _, k := range c.old {
		if !k.has(Withdraw) {
			k.Times[Withdraw] = now
		}
	}
}

// BeginUnsign asks the parent to remove the DS records. The zone stays signed until no resolver has them any more.
func BeginUnsign(keys []*Key, now time.Time) error {
	if err := mayBegin(keys, now); err != nil {
		return err
	}
	for _, k := range keys {
		if !k.Passed(Delete, now) {
			k.Times[Unsign] = now
			delete(k.Times, parentReady) // of an earlier roll
		}
	}
	return nil
}

// A Step is the result of Next.
type Step struct {
	Text string  // what happened, or what the change waits for
	DS   *dns.DS // the operator must give it to the parent; can be nil
	Done bool    // no change is under way any more
}

// Next takes the next step of a roll or of the end of signing, if that is safe. It changes the times of the keys, and the caller must save them.
func Next(keys []*Key, w *World, now time.Time) Step {
	c := underWay(keys, now)
	if c == nil {
		return Step{Text: "No change of the keys is under way.", Done: true}
	}
	for _, p := range w.Parents {
		for _, ds := range p.DS {
			c.notes.DSTTL = max(c.notes.DSTTL, ds.Hdr.Ttl)
		}
	}
	if c.notes.has(Unsign) {
		return c.unsign(w, now)
	}
	return c.roll(w, now)
}

func (c *change) roll(w *World, now time.Time) Step {
	fresh, keyTTL := c.notes, time.Duration(0)
	var behind []string
	for _, s := range w.Servers {
		if s.Silent {
			behind = append(behind, s.Name+", which does not answer")
		} else if !s.SignsWith(fresh) || fresh.has(Publish) && !s.Publishes(fresh) {
			behind = append(behind, s.Name)
		}
		for _, key := range s.Keys {
			keyTTL = max(keyTTL, time.Duration(key.Hdr.Ttl)*time.Second)
		}
	}
	if w.Servers == nil {
		behind = []string{"the zone's name servers, which were not found"}
	}
	since := c.note(served, behind == nil, now)
	if behind != nil {
		return Step{Text: fmt.Sprintf("The roll waits until all name servers sign with the key %d. Copy the key folder to all directors. Not ready: %s.", fresh.Tag, strings.Join(behind, "; "))}
	}
	if !fresh.has(Publish) {
		return c.emergency(w, since, now)
	}
	if !fresh.has(SyncPublish) {
		if end := since.Add(keyTTL); now.Before(end) {
			return waitFor(end, "resolvers have the new key")
		}
		fresh.Times[SyncPublish] = now
		for _, k := range c.old {
			if k.IsForParent(now) {
				k.Times[SyncDelete] = now
			}
		}
	}
	behind = w.notReady(func(p Parent) bool { // a parent without DS records needs none
		return p.DS == nil || p.Has(fresh) && !slices.ContainsFunc(c.old, p.Has)
	})
	ready := c.note(parentReady, behind == nil, now)
	if behind != nil {
		return Step{DS: fresh.DS(), Text: fmt.Sprintf("The roll waits for the parent zone. Not ready: %s. Remove the old DS record there. It must have this one:", strings.Join(behind, "; "))}
	}
	if end := later(ready.Add(c.dsTTL()), since.Add(w.LongestTTL)); now.Before(end) {
		return waitFor(end, "resolvers have forgotten the old DS record and the old signatures")
	}
	c.retire(now)
	return Step{Text: fmt.Sprintf("The roll is done: only the key %d signs.", fresh.Tag), Done: true}
}

// emergency is the first part of an emergency roll. All name servers have signed with the new key since a time.
func (c *change) emergency(w *World, since, now time.Time) Step {
	behind := w.notReady(func(p Parent) bool { return p.DS == nil || p.Has(c.notes) })
	ready := c.note(parentReady, behind == nil, now)
	if behind != nil {
		return Step{DS: c.notes.DS(), Text: fmt.Sprintf("The roll waits for the parent zone. Not ready: %s. Add this DS record there, and keep the old one for now:", strings.Join(behind, "; "))}
	}
	if end := later(ready.Add(c.dsTTL()), since.Add(w.LongestTTL)); now.Before(end) {
		return waitFor(end, "resolvers have the new DS record and the new signatures")
	}
	c.withdraw(now)
	return Step{Text: fmt.Sprintf("The key %d now takes the place of the old keys.", c.notes.Tag)}
}

func later(a, b time.Time) time.Time { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

func (c *change) unsign(w *World, now time.Time) Step {
	behind := w.notReady(func(p Parent) bool { return p.DS == nil })
	ready := c.note(parentReady, behind == nil, now)
	if behind != nil {
		return Step{Text: fmt.Sprintf("The zone stays signed until the parent zone has no DS record. Remove it there. Not ready: %s.", strings.Join(behind, "; "))}
	}
	if end := ready.Add(c.dsTTL()); now.Before(end) {
		return waitFor(end, "resolvers have forgotten the DS record")
	}
	c.retire(now)
	return Step{Text: "All keys are retired: with these files, directors do not sign the zone.", Done: true}
}

// note returns since when a condition holds. If it does not hold, the wait begins again.
func (c *change) note(e Event, holds bool, now time.Time) time.Time {
	if !holds {
		delete(c.notes.Times, e)
	} else if !c.notes.has(e) {
		c.notes.Times[e] = now.Add(time.Second) // the files have whole seconds
	}
	return c.notes.Times[e]
}

func (c *change) dsTTL() time.Duration {
	return cmp.Or(time.Duration(c.notes.DSTTL)*time.Second, unknownDSTTL)
}

func (c *change) retire(now time.Time) {
	for _, k := range c.old {
		if k.Times[Delete] = now; !k.Passed(Inactive, now) {
			k.Times[Inactive] = now
		}
	}
}

func waitFor(end time.Time, what string) Step {
	return Step{Text: fmt.Sprintf("Wait until %s UTC. Then %s.", end.UTC().Format(time.DateTime), what)}
}
