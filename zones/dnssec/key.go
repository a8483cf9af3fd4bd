// Package dnssec has the keys of zones, and makes signatures with them. It knows nothing of names that exist, of clients or of sockets.
//
// All that a director signs follows from the key files and the week. So directors with the same files make the same octets, and need not talk about it.
package dnssec

import (
	"crypto"
	"fmt"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// A Key is one key of a zone. Its files have the form that BIND uses.
type Key struct {
	DNSKEY dns.DNSKEY
	Tag    uint16
	Times  map[Event]time.Time
	DSTTL  uint32 // the longest TTL that the parent's DS records had during a roll, in seconds; 0: not known

	private crypto.Signer // nil if there is no such file
	foreign bool          // another program wrote its files, so events can be in the future
}

// An Event is a moment in the life of a key. The file with the public key has a comment for each. An event counts as soon as it is in the file. The clock does not matter. Otherwise a director
// with a wrong clock could go back to a key that the parent no longer names.
type Event string

// The events that BIND knows, too. A key without Created, Publish and Activate has always been in use.
const (
	Created     Event = "Created"
	Publish     Event = "Publish"     // it is in the DNSKEY records
	Activate    Event = "Activate"    // it signs
	SyncPublish Event = "SyncPublish" // CDS and CDNSKEY name it
	SyncDelete  Event = "SyncDelete"  // they name it no more
	Inactive    Event = "Inactive"    // it signs no more
	Delete      Event = "Delete"      // it leaves the DNSKEY records, and signs no more
)

// The events of nearcast.
const (
	Roll      Event = "Roll"      // it began to replace all other keys. Such a key signs all records, also beside a ZSK
	Emergency Event = "Emergency" // with Roll: the other keys were stolen
	Withdraw  Event = "Withdraw"  // it leaves the DNSKEY records, but still signs
	Unsign    Event = "Unsign"    // CDS and CDNSKEY ask the parent to remove all DS records (RFC 8078)

	// These are only notes for Next. They change no answer.
	replaced    Event = "Replaced"    // a roll began that retires the key
	served      Event = "Served"      // all name servers had the key
	parentReady Event = "ParentReady" // all servers of the parent had the right DS records
)

// changes are the events that change the records of a zone.
var changes = []Event{Publish, Activate, SyncPublish, SyncDelete, Inactive, Delete, Withdraw, Unsign}

// hashes has the algorithms that can sign. Ed25519 hashes by itself.
var hashes = map[uint8]crypto.Hash{
	dns.RSASHA1: crypto.SHA1, dns.RSASHA1NSEC3SHA1: crypto.SHA1, dns.RSASHA256: crypto.SHA256, dns.RSASHA512: crypto.SHA512,
	dns.ECDSAP256SHA256: crypto.SHA256, dns.ECDSAP384SHA384: crypto.SHA384, dns.ED25519: 0,
}

// Generate makes a key that signs everything (CSK), with ECDSA P-256. It gets a new tag: validators try only few keys with the same tag.
func Generate(zone string, others []*Key) (*Key, error) {
	for { // a zone has at most maxKeys of 65535 tags
		k := &Key{DNSKEY: newDNSKEY(zone, dns.ZONE|dns.SEP, dns.ECDSAP256SHA256), Times: map[Event]time.Time{}}
		private, err := k.DNSKEY.Generate(256)
		if err != nil {
			return nil, err
		}
		if k.Tag, k.private = k.DNSKEY.KeyTag(), private.(crypto.Signer); k.Tag != 0 && WithTag(others, k.Tag) == nil {
			return k, nil
		}
	}
}

func newDNSKEY(zone string, flags uint16, algorithm uint8) dns.DNSKEY {
	return dns.DNSKEY{Hdr: dns.RR_Header{Name: zone, Rrtype: dns.TypeDNSKEY, Class: dns.ClassINET, Ttl: MaxKeyTTL}, Flags: flags, Protocol: 3, Algorithm: algorithm}
}

// WithTag returns the key with a tag, nil if there is none.
func WithTag(keys []*Key, tag uint16) *Key {
	for _, k := range keys {
		if k.Tag == tag {
			return k
		}
	}
	return nil
}

// Name returns the name of the key's files, without ".key" and ".private".
func (k *Key) Name() string {
	return fmt.Sprintf("%s%03d+%05d", filePrefix(k.DNSKEY.Hdr.Name), k.DNSKEY.Algorithm, k.Tag)
}

// filePrefix returns how the names of a zone's key files begin. Reverse zones can have "/" in their names (RFC 2317).
func filePrefix(zone string) string { return "K" + strings.ReplaceAll(zone, "/", "%2F") + "+" }

// DS returns the record for the parent zone.
func (k *Key) DS() *dns.DS { return k.DNSKEY.ToDS(dns.SHA256) }

// Names tells if a DS record is for a key.
func Names(ds *dns.DS, key *dns.DNSKEY) bool {
	own := key.ToDS(ds.DigestType)
	return own != nil && own.KeyTag == ds.KeyTag && own.Algorithm == ds.Algorithm && strings.EqualFold(own.Digest, ds.Digest)
}

// IsEntry tells if the key is made for a DS record in the parent zone: it is a KSK or a CSK.
func (k *Key) IsEntry() bool { return k.DNSKEY.Flags&dns.SEP != 0 }

func (k *Key) has(e Event) bool { return !k.Times[e].IsZero() }

// IsRetired tells if the key has left the zone for ever.
func (k *Key) IsRetired() bool { return k.has(Delete) }

func (k *Key) isAlwaysInUse() bool { return !k.has(Created) && !k.has(Publish) && !k.has(Activate) }

// IsPublished tells if the key is in the DNSKEY records.
func (k *Key) IsPublished() bool {
	return (k.isAlwaysInUse() || k.has(Publish) || k.has(Activate) && !k.has(Roll)) && !k.IsRetired() && !k.has(Withdraw)
}

// Signs tells if the key makes signatures.
func (k *Key) Signs() bool {
	return (k.isAlwaysInUse() || k.has(Activate)) && !k.has(Inactive) && !k.IsRetired()
}

// IsInUse tells if the key is published, and signs.
func (k *Key) IsInUse() bool { return k.IsPublished() && k.Signs() }

// IsForParent tells if CDS and CDNSKEY name the key.
func (k *Key) IsForParent() bool {
	return k.IsPublished() && k.has(SyncPublish) && !k.has(SyncDelete)
}

// State says in words what the key does.
func (k *Key) State() string {
	switch published, signs := k.IsPublished(), k.Signs(); {
	case published && signs && k.has(replaced):
		return "in use, until the roll ends"
	case published && signs:
		return "in use"
	case published:
		return "published, but does not sign"
	case signs:
		return "not published, but signs"
	case k.IsRetired():
		return "retired"
	}
	return "not in use yet"
}
