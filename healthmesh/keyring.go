package healthmesh

import (
	"bytes"
	"context"
	"crypto/ecdh"
	"crypto/hpke"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/file"
)

const metaTimeout = time.Millisecond // UpdateNode waits so long until others have it; nothing depends on that

// A Keyring describes the mesh's keys for operators, and lists the nodes that do not have them yet.
type Keyring struct {
	Keys    []string `json:"keys"`    // fingerprints; the first encrypts
	Members int      `json:"members"` // how many other nodes this director is connected to
	Behind  []string `json:"behind"`  // members without the last change, except in silent regions
	Away    []string `json:"away"`    // regions and members that are away and will probably return, for people
}

// A KeyChange is a change of the keyring that an operator asks for. The zero value changes nothing.
type KeyChange struct {
	Op    string `json:"change"`          // add, use or remove
	Key   string `json:"key"`             // as a line of a key file has it. For use and remove, it can be the fingerprint
	Force bool   `json:"force,omitempty"` // use or remove the key, even if nodes are away that would then be cut off
}

// The values of KeyChange.Op.
const (
	KeyAdd    = "add"    // all nodes can decrypt with it
	KeyUse    = "use"    // all nodes encrypt with it
	KeyRemove = "remove" // no node can decrypt with it
)

// keyState is the event loop's state of the gossip keys.
type keyState struct {
	installed *memberlist.Keyring // the keys that memberlist uses; nil: the mesh is not encrypted
	file      string              // names the contents of the key file
	latest    *keyring            // the mesh's keys; nil before the first change at run time
	listed    bool                // this node had the regions and public keys of the director that made latest
	before    [][]byte            // the keys that this node had before latest
	offer     keyOffer            // of latest, to nodes without it
	private   *ecdh.PrivateKey    // of this process
	box       hpke.PrivateKey     // the same: it opens messages that others encrypt for this node
}

// A rotation is a request to change the keyring; done has room for one outcome.
type rotation struct {
	KeyChange
	done chan rotated
}

type rotated struct {
	ring Keyring
	err  error
}

// Rotate changes the keys of all nodes, and returns the keyring after the change. KeyUse and KeyRemove are refused if they would cut off a
// node: a member that does not have the last change yet or, without Force, a region or member that is away.
func (m *Mesh) Rotate(ctx context.Context, change KeyChange) (Keyring, error) {
	r := rotation{change, make(chan rotated, 1)}
	select {
	case m.loop.requests.rotations <- r:
	case <-ctx.Done():
		return Keyring{}, ctx.Err()
	case <-m.stopped:
		return Keyring{}, errClosed
	}
	out := <-r.done
	return out.ring, out.err
}

// rotate changes the keyring, and returns the new one.
func (c *eventLoop) rotate(r rotation) rotated {
	if c.keys.installed == nil {
		return rotated{err: errors.New("the mesh has no keys: it began without a key file")}
	}
	if r.Op != "" {
		if !c.plan.Load().ListsDirector(c.o.Identity) {
			return rotated{c.describeKeyring(), errUnlisted}
		}
		next, err := c.keysAfter(r.KeyChange)
		if err != nil {
			return rotated{c.describeKeyring(), err}
		}
		at := c.o.Wall().Round(0).UTC()
		if c.keys.latest != nil && !at.After(c.keys.latest.At) {
			at = c.keys.latest.At.Add(1)
		}
		n := &keyring{Keys: next, At: at, By: c.o.Name, Lists: c.ownLists()}
		if err := n.check(); err != nil {
			return rotated{c.describeKeyring(), err}
		}
		n.raw = n.encode(c.o.Identity)
		if err := c.useKeyring(n); err != nil {
			return rotated{c.describeKeyring(), err}
		}
	}
	return rotated{ring: c.describeKeyring()}
}

// keysAfter returns the keys after a change, or why the change is refused.
func (c *eventLoop) keysAfter(change KeyChange) ([][]byte, error) {
	if others := c.withOtherKeyLists(); others != nil && !change.Force { // each change offers all keys to the nodes that this director lists
		return nil, fmt.Errorf("these directors have other regions or public keys in their configuration: %s. If one of the configurations still lists a stolen key, its thief gets the new gossip key. Copy the right one to all directors, or give --force", named(others))
	}
	keys := c.keys.inUse()
	if change.Op == KeyAdd {
		k, err := base64.StdEncoding.DecodeString(strings.TrimSpace(change.Key))
		if err != nil || memberlist.ValidateKey(k) != nil {
			return nil, errors.New("not a key as a line of a key file has it: base64 of 16, 24 or 32 bytes")
		}
		if slices.ContainsFunc(keys, func(o []byte) bool { return bytes.Equal(o, k) }) {
			return nil, fmt.Errorf("key %s is there already", Fingerprint(k))
		}
		if len(keys) == maxKeys {
			return nil, fmt.Errorf("there are %d keys already, the most there can be", maxKeys)
		}
		return append(keys, k), nil
	}
	at := slices.IndexFunc(keys, func(k []byte) bool {
		return Fingerprint(k) == change.Key || base64.StdEncoding.EncodeToString(k) == strings.TrimSpace(change.Key)
	})
	now := c.describeKeyring()
	switch {
	case change.Op != KeyUse && change.Op != KeyRemove:
		return nil, fmt.Errorf("change %q; accepted: %s, %s, %s", change.Op, KeyAdd, KeyUse, KeyRemove)
	case at < 0:
		return nil, fmt.Errorf("no such key, there are %s", strings.Join(now.Keys, ", "))
	case change.Op == KeyUse && at == 0:
		return nil, fmt.Errorf("key %s is in use already", now.Keys[at])
	case change.Op == KeyRemove && at == 0:
		return nil, fmt.Errorf("key %s is in use: use another first", now.Keys[at])
	case len(now.Behind) > 0 && !change.Force:
		return nil, fmt.Errorf("members that do not have the last change yet would be cut off: %s; try again in some seconds, or give --force to go on without them", named(now.Behind))
	case len(now.Away) > 0 && !change.Force:
		return nil, fmt.Errorf("nodes that are away do not get this change: %s; wait until they are back, or give --force to go on without them", named(now.Away))
	case change.Op == KeyRemove && !change.Force:
		if old := c.withOldKeyFile(now.Keys[0]); old != nil {
			return nil, fmt.Errorf("the key file on these nodes does not begin with the new key %s, so they may not come back after a restart: %s; write the new key into the first line of mesh.key_file there, see that the user of nearcast can read it, and try again after some seconds, or give --force",
				now.Keys[0], named(old))
		}
	}
	next := slices.Delete(slices.Clone(keys), at, at+1)
	if change.Op == KeyUse {
		next = append([][]byte{keys[at]}, next...)
	}
	return next, nil
}

// withOldKeyFile names the members whose key file does not begin with the key in use. Members do not say which key their file has. They only say
// if it is the same one as here.
func (c *eventLoop) withOldKeyFile(inUse string) (names []string) {
	plan := c.plan.Load()
	if plan == nil || plan.GossipKey == "" {
		return nil
	}
	isNew := plan.GossipKey == inUse
	for _, m := range membersOf(c.membership.nodes) {
		if same := m.Digest[view.DigestKeyFile] == plan.Digest[view.DigestKeyFile]; same != isNew && !c.isGhost(memberName(m.Region, m.Name), time.Now()) {
			names = append(names, memberName(m.Region, m.Name))
		}
	}
	return names
}

// ownLists identifies the regions and public keys in this node's configuration.
func (c *eventLoop) ownLists() []byte {
	if plan := c.plan.Load(); plan != nil {
		return plan.Digest[view.DigestRegions][:]
	}
	return nil
}

// withOtherKeyLists names the directors whose configuration has other regions or public keys than this one's.
func (c *eventLoop) withOtherKeyLists() (names []string) {
	own := c.ownLists()
	for _, m := range membersOf(c.membership.nodes) {
		if m.Role == roleDirector && !bytes.Equal(m.Digest[view.DigestRegions][:], own) && !c.isGhost(m.Name, time.Now()) {
			names = append(names, m.Name)
		}
	}
	return names
}

// mayOfferKeys returns true if this node may give the ring to others. Only directors do. A director that was away may have an old configuration, in which a stolen key is still
// listed. So it must once have had the regions and public keys of the director that made the ring. Changes that its operator made later are newer. The cards of
// other directors do not help: a thief of the gossip key can repeat old ones.
func (c *eventLoop) mayOfferKeys() bool {
	if c.o.Role != roleDirector || c.keys.latest == nil {
		return false
	}
	c.keys.listed = c.keys.listed || bytes.Equal(c.keys.latest.Lists, c.ownLists())
	return c.keys.listed
}

// inUse returns the node's keys. The first one encrypts.
func (k *keyState) inUse() [][]byte {
	if k.installed == nil {
		return nil
	}
	return slices.Clone(k.installed.GetKeys())
}

// fingerprints returns the fingerprints of the keys in use, as operators see them.
func (k *keyState) fingerprints() []string {
	all := []string{}
	for _, key := range k.inUse() {
		all = append(all, Fingerprint(key))
	}
	return all
}

func (c *eventLoop) describeKeyring() Keyring {
	now, keys := time.Now(), c.keys.inUse()
	silent := c.silentRegions(now)
	k := Keyring{Keys: c.keys.fingerprints(), Members: max(len(c.membership.nodes)-1, 0), Behind: []string{}, Away: append([]string{}, c.away(silent, now)...)}
	for _, n := range c.membership.nodes {
		if m := member(n); n.Name != c.gossip.name && m.Keys != digest(keys) && !silent[m.Region] && !c.isGhost(n.Name, now) {
			k.Behind = append(k.Behind, memberName(m.Region, m.Name))
		}
	}
	return k
}

// handleKeyring uses a ring from another node if a director has signed it, and it is later than this node's ring.
func (c *eventLoop) handleKeyring(raw []byte) {
	if len(raw) == 0 || c.keys.latest != nil && bytes.Equal(raw, c.keys.latest.raw) {
		return
	}
	r, body, signature, err := decodeKeyring(raw)
	switch {
	case err != nil:
		c.rejected.add(notUnderstood, "keyring not understood", "error", err)
	case c.keys.installed == nil || !r.replaces(c.keys.latest):
	case !c.plan.Load().VerifyDirector(wire.ContextKeyring, body, signature):
		c.rejected.add(notGenuine, "keyring refused: not signed by a key that the configuration lists for directors", "by", r.By)
	case c.keys.latest == nil && !r.has(c.keys.inUse()[0]):
		// Operators put the newest key first. So this ring is an old one that somebody repeats, and would cut this node off.
		c.rejected.add(outOfDate, "keyring refused: it does not have the first key of the key file", "by", r.By, "at", r.At)
	default:
		if err := c.useKeyring(r); err != nil {
			c.o.Log.Error("the mesh's new keys cannot be used", "by", r.By, "error", err)
		}
	}
}

// useKeyring makes this node use the keys of r, offers them to other nodes, and saves them.
func (c *eventLoop) useKeyring(r *keyring) error {
	before := c.keys.fingerprints()
	c.keys.before = c.keys.inUse()
	for _, k := range r.Keys {
		if err := c.keys.installed.AddKey(k); err != nil {
			return err
		}
	}
	if err := c.keys.installed.UseKey(r.Keys[0]); err != nil {
		return err
	}
	for _, k := range c.keys.inUse() {
		if !r.has(k) {
			if err := c.keys.installed.RemoveKey(k); err != nil {
				return err
			}
		}
	}
	c.keys.latest, c.keys.listed, c.keys.offer.made = r, false, time.Time{} // the others get it at once
	c.publishCard()
	c.offerKeyring(time.Now())
	poke(c.joiner.soon)
	c.saving.atOnce = true
	c.save(nil)
	if after := c.keys.fingerprints(); !slices.Equal(after, before) {
		c.o.Log.Info("the gossip keys changed", "before", before, "after", after, "by", r.By, "at", r.At)
	}
	return nil
}

// publishCard tells others which keys and which configuration this node has.
func (c *eventLoop) publishCard() {
	c.membership.cardNumber = max(c.membership.cardNumber+1, c.own.number.Incarnation+uint64(time.Since(c.own.born).Milliseconds()))
	own := card{number: c.membership.cardNumber, role: c.o.Role, region: c.o.Region, keys: digest(c.keys.inUse()), box: c.keys.box.PublicKey().Bytes(), version: c.o.Version}
	if plan := c.plan.Load(); plan != nil {
		own.digest = plan.Digest
	}
	meta := own.encode(c.gossip.name, c.membership.addr, c.o.Identity)
	c.gossip.meta.Store(&meta)
	if c.membership.updateNode != nil {
		c.membership.updateNode()
	}
}

// keysAtStart are the keys to begin with: those that the mesh had last. If the key file has changed since, and begins with another key, its keys count. A file that begins with the same
// key follows the last change. Then this node must not forget which ring is the latest: a director that was away could bring back a key that was removed.
func keysAtStart(path string, past nodeState) (keys [][]byte, r *keyring, sum string, err error) {
	keys, err = loadKeys(path)
	if err != nil || path == "" {
		return keys, nil, "", err
	}
	text, err := file.Read(path, wire.MaxKeyFile)
	if err != nil {
		return nil, nil, "", fmt.Errorf("key file: %w", err)
	}
	sum = Fingerprint(text)
	if len(past.Ring) == 0 {
		return keys, nil, sum, nil
	}
	if r, _, _, err = decodeKeyring(past.Ring); err != nil {
		return nil, nil, "", fmt.Errorf("keys that the state folder remembers: %w", err)
	}
	if past.KeyFile != sum && !bytes.Equal(keys[0], r.Keys[0]) {
		return keys, nil, sum, nil
	}
	return r.Keys, r, sum, nil
}
