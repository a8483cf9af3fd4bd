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
	Addr   string
	Silent bool
	Keys   []*dns.DNSKEY
	SOA    []dns.RR // with its signatures
}

// A Parent is one address of a server of the parent zone.
type Parent struct {
	Name   string // for people
	Addr   string
	Silent bool
	DS     []*dns.DS
}

// SignsWith tells if the server signs its records with a key.
func (s Server) SignsWith(k *Key) bool { return IsSignedBy(s.SOA, &k.DNSKEY) }

// IsSignedBy tells if an RRset with its signatures has one by a key.
func IsSignedBy(rrs []dns.RR, key *dns.DNSKEY) bool {
	set := slices.DeleteFunc(slices.Clone(rrs), func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeRRSIG })
	return slices.ContainsFunc(rrs, func(rr dns.RR) bool {
		sig, ok := rr.(*dns.RRSIG)
		return ok && sig.Verify(key, set) == nil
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

// Ignore removes the servers with an address, if they are silent.
func (w *World) Ignore(addr string) {
	w.Servers = slices.DeleteFunc(w.Servers, func(s Server) bool { return s.Silent && s.Addr == addr })
	w.Parents = slices.DeleteFunc(w.Parents, func(p Parent) bool { return p.Silent && p.Addr == addr })
}

// A readiness names the servers that a step waits for.
type readiness struct{ wrong, silent []string }

func (r readiness) all() bool { return r.wrong == nil && r.silent == nil }

func (r readiness) String() string {
	var parts []string
	if r.wrong != nil {
		parts = append(parts, "Not ready: "+strings.Join(r.wrong, ", ")+".")
	}
	if r.silent != nil {
		parts = append(parts, "No answer from "+strings.Join(r.silent, ", ")+". If a server is gone for ever, add --ignore ADDRESS.")
	}
	return strings.Join(parts, " ")
}

func (r *readiness) add(name string, silent, right bool) {
	if silent {
		r.silent = append(r.silent, name)
	} else if !right {
		r.wrong = append(r.wrong, name)
	}
}

func (w *World) parentsAre(right func(Parent) bool) (r readiness) {
	r.add("the parent zone", len(w.Parents) == 0, true)
	for _, p := range w.Parents {
		r.add(p.Name, p.Silent, right(p))
	}
	return r
}

func (w *World) serversAre(right func(Server) bool) (r readiness) {
	r.add("the name servers", len(w.Servers) == 0, true)
	for _, s := range w.Servers {
		r.add(s.Name, s.Silent, right(s))
	}
	return r
}

// keyTTL returns for how long resolvers keep the DNSKEY records.
func (w *World) keyTTL() (ttl time.Duration) {
	for _, s := range w.Servers {
		for _, key := range s.Keys {
			ttl = max(ttl, time.Duration(key.Hdr.Ttl)*time.Second)
		}
	}
	return cmp.Or(ttl, MaxKeyTTL*time.Second)
}

// A change is a roll, or the end of signing, that has begun.
type change struct {
	notes *Key   // the key that has its notes: the new one of a roll
	old   []*Key // leave at its end
}

// underWay returns the change that has begun and not ended, nil if there is none.
func underWay(keys []*Key) *change {
	var c change
	for _, k := range keys {
		if k.IsRetired() {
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
func IsChanging(keys []*Key) bool { return underWay(keys) != nil }

// mayBegin returns an error if no change can begin.
func mayBegin(keys []*Key) error {
	if IsChanging(keys) {
		return errors.New(`the last change of the keys has not ended. "nearcast keys next" continues it`)
	}
	if !slices.ContainsFunc(keys, (*Key).IsInUse) {
		return errNoKey
	}
	return nil
}

var errNoKey = errors.New(`the zone has no key in use. "nearcast keygen dnssec" makes one`)

// BeginRoll lets a new key sign beside the others.
func BeginRoll(keys []*Key, fresh *Key, now time.Time) error {
	if err := mayBegin(keys); err != nil {
		return err
	}
	replace(keys, fresh, now)
	return nil
}

func replace(keys []*Key, fresh *Key, now time.Time) {
	fresh.Times = map[Event]time.Time{Roll: now, Publish: now, Activate: now}
	for _, k := range keys {
		if !k.IsRetired() {
			k.Times[replaced] = now
		}
	}
}

// BeginEmergency begins a roll for keys that a thief has. It replaces a change that is under way. If the parent has the DS record of the new key already, it is a spare key, and
// resolvers have had this record for long.
func BeginEmergency(keys []*Key, fresh *Key, w *World, now time.Time) error {
	if !slices.ContainsFunc(keys, (*Key).IsInUse) {
		return errNoKey
	}
	replace(keys, fresh, now)
	delete(fresh.Times, Publish)
	if fresh.Times[Emergency] = now; w.parentsAre(func(p Parent) bool { return p.Has(fresh) }).all() {
		fresh.Times[parentReady] = now.Add(-Week)
	}
	for _, k := range keys {
		if k.IsForParent() { // a parent that follows CDS would remove the new DS record
			k.Times[SyncDelete] = now
		}
	}
	return nil
}

// SwitchNow ends the first part of an emergency roll without waiting. Resolvers reject answers until they have forgotten the old keys.
func SwitchNow(keys []*Key, now time.Time) {
	c := underWay(keys)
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
	if err := mayBegin(keys); err != nil {
		return err
	}
	for _, k := range keys {
		if !k.IsRetired() {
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
	c := underWay(keys)
	if c == nil {
		return Step{Text: "This key folder has no change in progress.", Done: true}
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
	fresh := c.notes
	if fresh.has(Emergency) && fresh.has(Publish) && slices.ContainsFunc(c.old, (*Key).IsPublished) { // the last command saved only some files
		c.withdraw(now)
	}
	servers := w.serversAre(func(s Server) bool { return s.SignsWith(fresh) && s.Publishes(fresh) == fresh.IsPublished() })
	since := c.note(served, servers, now)
	if !servers.all() {
		return Step{Text: fmt.Sprintf("The roll waits until all name servers sign with the key %d. Copy the key folder to all directors. %v", fresh.Tag, servers)}
	}
	if !fresh.has(Publish) {
		return c.emergency(w, since, now)
	}
	if !fresh.has(SyncPublish) {
		if end := since.Add(w.keyTTL()); now.Before(end) {
			return waitFor(end, "resolvers have the new key")
		}
		fresh.Times[SyncPublish] = now
		for _, k := range c.old {
			if k.IsForParent() {
				k.Times[SyncDelete] = now
			}
		}
	}
	parents := w.parentsAre(func(p Parent) bool { // a parent without DS records needs none
		return p.DS == nil || p.Has(fresh) && !slices.ContainsFunc(c.old, p.Has)
	})
	ready := c.note(parentReady, parents, now)
	if !parents.all() {
		return Step{DS: fresh.DS(), Text: fmt.Sprintf("The roll waits for the parent zone. %v Add the DS record below to it, if it is missing. Then remove all DS records with the key tag %s.", parents, c.oldTags())}
	}
	if end := later(ready.Add(c.dsTTL()), since.Add(w.LongestTTL)); now.Before(end) {
		return waitFor(end, "resolvers have forgotten the old DS record and the old signatures")
	}
	c.retire(now)
	return Step{Text: fmt.Sprintf("The roll is done: only the key %d signs. After the copy, you can delete the .private files of other keys on each director.", fresh.Tag), Done: true}
}

// emergency is the first part of an emergency roll. All name servers have signed with the new key since a time.
func (c *change) emergency(w *World, since, now time.Time) Step {
	parents := w.parentsAre(func(p Parent) bool { return p.DS == nil || p.Has(c.notes) })
	ready := c.note(parentReady, parents, now)
	if !parents.all() {
		return Step{DS: c.notes.DS(), Text: fmt.Sprintf("The roll waits for the parent zone. %v Add this DS record there, and keep the old one for now:", parents)}
	}
	if end := later(ready.Add(c.dsTTL()), since.Add(w.LongestTTL)); now.Before(end) {
		return waitFor(end, "resolvers have the new DS record and the new signatures")
	}
	c.withdraw(now)
	return Step{Text: fmt.Sprintf("The key %d now takes the place of the old keys.", c.notes.Tag)}
}

func later(a, b time.Time) time.Time { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

func (c *change) unsign(w *World, now time.Time) Step {
	parents := w.parentsAre(func(p Parent) bool { return p.DS == nil })
	ready := c.note(parentReady, parents, now)
	if !parents.all() {
		return Step{Text: fmt.Sprintf("The zone stays signed until the parent zone has no DS record. Remove it there. %v", parents)}
	}
	if end := ready.Add(c.dsTTL() + w.keyTTL()); now.Before(end) { // Unbound trusts a key for its own TTL, also after the DS record has expired
		return waitFor(end, "resolvers have forgotten the DS record")
	}
	c.retire(now)
	return Step{Text: `All keys are retired. With this folder, the directors stop signing. After that, you can remove "dnssec" from the zone.`, Done: true}
}

// note returns since when all servers have been ready. If one answers and is not ready, the wait begins again.
func (c *change) note(e Event, r readiness, now time.Time) time.Time {
	if r.wrong != nil {
		delete(c.notes.Times, e)
	} else if r.all() && !c.notes.has(e) {
		c.notes.Times[e] = now.Add(time.Second) // the files have whole seconds
	}
	return c.notes.Times[e]
}

// oldTags lists the old keys that can have DS records.
func (c *change) oldTags() string {
	var tags []string
	for _, k := range c.old {
		if k.IsEntry() || !slices.ContainsFunc(c.old, (*Key).IsEntry) {
			tags = append(tags, fmt.Sprint(k.Tag))
		}
	}
	return strings.Join(tags, " or ")
}

func (c *change) dsTTL() time.Duration {
	return cmp.Or(time.Duration(c.notes.DSTTL)*time.Second, unknownDSTTL)
}

func (c *change) retire(now time.Time) {
	for _, k := range c.old {
		k.Times[Delete] = now
	}
}

func waitFor(end time.Time, what string) Step {
	return Step{Text: fmt.Sprintf("Wait until %s UTC, so that %s.", end.UTC().Format(time.DateTime), what)}
}
