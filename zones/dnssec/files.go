package dnssec

import (
	"cmp"
	"crypto"
	"crypto/ed25519"
	"crypto/rsa"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/file"
)

const (
	maxKeyFile = 16 << 10 // octets: an RSA key of 4096 bits takes a quarter
	maxKeys    = 256      // of one zone, with the retired ones: a roll in each month for twenty years
	timeForm   = "20060102150405"
	ownHead    = "; Written by nearcast."
	dsTTLNote  = "ParentTTL"
)

// The ends of the names of a key's files.
const (
	PublicEnd  = ".key"
	PrivateEnd = ".private"
)

// A Folder has the key files of zones. It lists them once, because many zones can share it.
type Folder struct {
	Path  string
	names []string // sorted
	err   error
}

// OpenFolder lists a folder. Keys returns the error, if there is one.
func OpenFolder(path string) *Folder {
	entries, err := os.ReadDir(path)
	f := &Folder{Path: path, err: err}
	for _, e := range entries {
		f.names = append(f.names, e.Name())
	}
	return f
}

// Files returns the paths of a zone's key files whose names have an end.
func (f *Folder) Files(zone, end string) (paths []string) {
	prefix := filePrefix(zone)
	i, _ := slices.BinarySearch(f.names, prefix)
	for ; i < len(f.names) && strings.HasPrefix(f.names[i], prefix); i++ {
		if strings.HasSuffix(f.names[i], end) {
			paths = append(paths, filepath.Join(f.Path, f.names[i]))
		}
	}
	return paths
}

// Keys reads the keys of a zone, sorted by tag. zone is absolute and in lower case. With private, it also reads the private keys that are there.
func (f *Folder) Keys(zone string, private bool) (keys []*Key, err error) {
	if f.err != nil {
		return nil, f.err
	}
	paths := f.Files(zone, PublicEnd)
	if len(paths) > maxKeys {
		return nil, fmt.Errorf("%s has more than %d keys of the zone: remove the oldest retired ones", f.Path, maxKeys)
	}
	for _, path := range paths {
		k, err := ReadKey(path, zone, private)
		switch {
		case err != nil:
			return nil, err
		case filepath.Base(path) != k.Name()+PublicEnd:
			return nil, fmt.Errorf("%s has another key than its name says: rename its files to %s%s and %[2]s%[4]s", path, k.Name(), PublicEnd, PrivateEnd)
		case WithTag(keys, k.Tag) != nil:
			return nil, fmt.Errorf("%s has the same tag as another key: remove one of them", path)
		}
		keys = append(keys, k)
	}
	slices.SortFunc(keys, func(a, b *Key) int { return cmp.Compare(a.Tag, b.Tag) })
	return keys, nil
}

// ReadKey reads the file with a public key of a zone. If private is set, it also reads the private key from the same folder, if it is there.
func ReadKey(path, zone string, private bool) (*Key, error) {
	text, err := file.Read(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	k, err := parsePublic(string(text), zone)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	if !private {
		return k, nil
	}
	path = strings.TrimSuffix(path, PublicEnd) + PrivateEnd
	if text, err = file.Read(path, maxKeyFile); errors.Is(err, fs.ErrNotExist) {
		return k, nil
	} else if err != nil {
		return nil, err
	}
	if err := k.parsePrivate(string(text)); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return k, nil
}

// parsePublic reads a DNSKEY record, and the events in the comments before it.
func parsePublic(text, zone string) (*Key, error) {
	rr, _ := dns.NewRR(text) // its error can quote a private key
	public, ok := rr.(*dns.DNSKEY)
	switch {
	case !ok || public.ToDS(dns.SHA256) == nil:
		return nil, errors.New("it has no valid DNSKEY record")
	case dns.CanonicalName(public.Hdr.Name) != zone:
		return nil, fmt.Errorf("it is a key of the zone %s", public.Hdr.Name)
	case public.Flags&^dns.SEP != dns.ZONE || public.Protocol != 3:
		return nil, fmt.Errorf("it has the flags %d and the protocol %d, but a key of a zone has 256 or 257, and 3", public.Flags, public.Protocol)
	}
	k := &Key{DNSKEY: newDNSKEY(zone, public.Flags, public.Algorithm), Tag: public.KeyTag(), Times: map[Event]time.Time{}, foreign: !strings.HasPrefix(text, ownHead)}
	k.DNSKEY.PublicKey = public.PublicKey
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) < 3 || words[0] != ";" {
			continue
		}
		switch e := Event(strings.TrimSuffix(words[1], ":")); {
		case e == dsTTLNote:
			ttl, err := strconv.ParseUint(words[2], 10, 31)
			if err != nil {
				return nil, fmt.Errorf("%s is no number of seconds", e)
			}
			k.DSTTL = uint32(ttl)
		case slices.Contains(changes, e), e == Created, e == Roll, e == Emergency, e == replaced, e == served, e == parentReady:
			t, err := time.Parse(timeForm, words[2])
			if err != nil {
				return nil, fmt.Errorf("%s is no time in UTC, such as 20270131235900", e)
			}
			k.Times[e] = t
		}
	}
	return k, nil
}

var errPrivate = errors.New("it does not have the private key that belongs to the public key")

// parsePrivate reads the private key in the form of BIND.
func (k *Key) parsePrivate(text string) error {
	if _, ok := hashes[k.DNSKEY.Algorithm]; !ok {
		return fmt.Errorf("nearcast cannot sign with algorithm %d. It knows 5, 7, 8, 10, 13, 14 and 15", k.DNSKEY.Algorithm)
	}
	private, err := k.DNSKEY.NewPrivateKey(text)
	if err != nil {
		return errPrivate // err can quote the secret
	}
	return k.setPrivate(private)
}

// setPrivate gives the key its private part, after a test that both belong together.
func (k *Key) setPrivate(private crypto.PrivateKey) error {
	switch p := private.(type) {
	case *rsa.PrivateKey:
		if p.D == nil || slices.Contains(p.Primes, nil) || p.Validate() != nil {
			return errPrivate
		}
		p.Precompute()
	case ed25519.PrivateKey:
		if len(p) != ed25519.PrivateKeySize {
			return errPrivate
		}
	}
	with := *k
	with.private, _ = private.(crypto.Signer)
	set := []dns.RR{&k.DNSKEY}
	sig, data := with.prepare(canonicalOf(set, MaxKeyTTL), time.Unix(0, 0))
	var err error
	if sig.Signature, err = with.sign(data); err != nil || sig.Verify(&k.DNSKEY, set) != nil {
		return errPrivate
	}
	k.private = with.private
	return nil
}

// PublicText returns the content of the file with the public key.
func (k *Key) PublicText() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s The key %d of the zone %s\n", ownHead, k.Tag, k.DNSKEY.Hdr.Name)
	for _, e := range slices.SortedFunc(maps.Keys(k.Times), func(a, b Event) int { return cmp.Or(k.Times[a].Compare(k.Times[b]), cmp.Compare(a, b)) }) {
		fmt.Fprintf(&b, "; %s: %s\n", e, k.Times[e].UTC().Format(timeForm))
	}
	if k.DSTTL > 0 {
		fmt.Fprintf(&b, "; %s: %d\n", dsTTLNote, k.DSTTL)
	}
	return b.String() + k.DNSKEY.String() + "\n"
}

// PrivateText returns the content of the file with the private key, "" if the key has none.
func (k *Key) PrivateText() string {
	if k.private == nil {
		return ""
	}
	return k.DNSKEY.PrivateKeyString(k.private)
}

// Describe returns all about the keys that decides the records of the zone. It has no secret.
func Describe(keys []*Key) (all []string) {
	for _, k := range keys {
		text := fmt.Sprint(k.DNSKEY.String(), k.has(Roll), k.isAlwaysInUse())
		for _, e := range changes {
			text += fmt.Sprint(" ", k.has(e))
		}
		all = append(all, text)
	}
	return all
}

// CheckPlans returns an error if another program has planned a change of a key.
func CheckPlans(keys []*Key, now time.Time) error {
	for _, k := range keys {
		for _, e := range changes {
			if k.foreign && k.Times[e].After(now) {
				return fmt.Errorf(`%s%s has a time in the future (%s), but nearcast follows no plans. Copy the keys to a new folder with "nearcast keys import"`, k.Name(), PublicEnd, e)
			}
		}
	}
	return nil
}

// Check returns an error if the keys cannot sign the zone.
func Check(keys []*Key, now time.Time) error {
	if err := CheckPlans(keys, now); err != nil {
		return err
	}
	for _, k := range keys {
		if k.Signs() && k.private == nil {
			return fmt.Errorf("the file %s%s is missing", k.Name(), PrivateEnd)
		}
	}
	if isHalfSwitched(keys) {
		return errors.New("it has only some files of an emergency roll")
	}
	ended := slices.ContainsFunc(keys, func(k *Key) bool { return k.has(Unsign) }) && !slices.ContainsFunc(keys, func(k *Key) bool { return !k.IsRetired() })
	if !ended && !slices.ContainsFunc(keys, (*Key).IsInUse) {
		return errors.New("it has no key in use for this zone")
	}
	return nil
}

// isHalfSwitched tells if some files show that the new key of an emergency roll has taken the place of the old ones, and others do not.
func isHalfSwitched(keys []*Key) bool {
	c := underWay(keys)
	if c == nil || !c.notes.has(Emergency) || c.notes.has(Unsign) {
		return false
	}
	began := c.notes.Times[Emergency] // a second emergency can find keys that the first one has withdrawn
	withdrawn := slices.ContainsFunc(c.old, func(k *Key) bool { return k.Times[Withdraw].After(began) })
	return (withdrawn || c.notes.IsPublished()) && slices.ContainsFunc(c.old, (*Key).IsPublished)
}

// Lost returns a key that is not retired, but is missing in a newer version of the folder, or has an older state there. It returns nil if there is none.
func Lost(before, after []*Key) *Key {
	for _, k := range before {
		now := WithTag(after, k.Tag)
		if !k.IsRetired() && (now == nil || now.DNSKEY.PublicKey != k.DNSKEY.PublicKey || slices.ContainsFunc(changes, func(e Event) bool { return k.has(e) && !now.has(e) })) {
			return k
		}
	}
	return nil
}
