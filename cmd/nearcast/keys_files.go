package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/google/renameio/v2"
	"github.com/miekg/dns"
	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/zones/dnssec"
)

// A keyFolder has the keys of one zone, for the commands that change them.
type keyFolder struct {
	path, zone string
	user       string // of the configuration; "": not known
	keys       []*dnssec.Key
	saved      map[uint16]string // the public files, by tag
	describes  []string          // the keys as they were read: see dnssec.Describe
}

// readKeyFolder reads the public keys of a zone. The folder may be missing.
func readKeyFolder(path, zone string) (*keyFolder, error) {
	if _, ok := dns.IsDomainName(zone); !ok {
		return nil, fmt.Errorf("%q; accepted: the name of a zone, such as geo.example.com", zone)
	}
	f := &keyFolder{path: filepath.Clean(path), zone: dns.CanonicalName(zone), saved: map[uint16]string{}}
	var err error
	if f.keys, err = dnssec.OpenFolder(path).Keys(f.zone, false); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err := dnssec.CheckPlans(f.keys, time.Now()); err != nil {
		return nil, err
	}
	for _, k := range f.keys {
		f.saved[k.Tag] = k.PublicText()
	}
	f.describes = dnssec.Describe(f.keys)
	return f, nil
}

// save writes the keys that are new or have changed. New ones come first, and their private files before the public ones.
func (f *keyFolder) save() error {
	for _, k := range slices.Backward(f.keys) {
		name, text := filepath.Join(f.path, k.Name()), k.PublicText()
		if f.saved[k.Tag] == "" && k.PrivateText() != "" {
			if err := f.savePrivate(name+dnssec.PrivateEnd, k); err != nil {
				return err
			}
		}
		if text != f.saved[k.Tag] {
			if err := renameio.WriteFile(name+dnssec.PublicEnd, []byte(text), 0o644, renameio.IgnoreUmask(), renameio.WithTempDir(f.path)); err != nil {
				return err
			}
		}
	}
	return nil
}

// owner returns who must own new private keys. If root runs the command, this is the owner of the folder. If that is root, too, it is the user of the configuration, by default
// of the nearcast.yaml beside the folder.
func (f *keyFolder) owner() (uid, gid int, err error) {
	if info, err := os.Stat(f.path); err == nil && os.Geteuid() == 0 {
		if owner := info.Sys().(*syscall.Stat_t); owner.Uid != 0 {
			return int(owner.Uid), int(owner.Gid), nil
		}
	}
	if f.user != "" && os.Geteuid() == 0 {
		return lookUpUser(f.user)
	}
	return keyOwner(f.path)
}

// savePrivate writes a private key, and makes the folder if it is missing.
func (f *keyFolder) savePrivate(path string, k *dnssec.Key) error {
	uid, gid, err := f.owner()
	if err != nil {
		return fmt.Errorf("no key was made, because its owner is not known: %w", err)
	}
	if _, err := os.Stat(f.path); err != nil {
		if err := os.MkdirAll(f.path, 0o700); err != nil {
			return err
		}
		if err := os.Chown(f.path, uid, gid); err != nil {
			return err
		}
	}
	made, err := writeSecret(path, strings.TrimSpace(k.PrivateText()), uid, gid)
	if err == nil && !made {
		err = fmt.Errorf("%s exists, but its public key does not. Copy the %s file from a director, or remove this file", path, dnssec.PublicEnd)
	}
	return err
}

// printDS prints the records for the parent zone of all keys in use.
func (f *keyFolder) printDS(w io.Writer) {
	hasEntry := slices.ContainsFunc(f.keys, func(k *dnssec.Key) bool { return k.IsInUse() && k.IsEntry() })
	for _, k := range f.keys {
		if k.IsInUse() && k.IsEntry() == hasEntry {
			fmt.Fprintln(w, k.DS())
		}
	}
}

func newKeygenDNSSEC() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   "dnssec ZONE",
		Short: "Make the first key that signs a zone (DNSSEC)",
		Long: `Make the first key that signs a zone, for zones[].dnssec.keys. Run this once, and copy the folder to all directors. The command prints the DS record for the
parent zone. Add it there only when all directors sign: "nearcast check --delegation" shows this.

If the folder has a key of the zone already, the command only prints its DS record. "nearcast keys roll" replaces a key.`,
		Example: "  nearcast keygen dnssec geo.example.com --out keys",
		Args:    arguments(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := readKeyFolder(out, args[0])
			if err != nil {
				return err
			}
			now := time.Now()
			if slices.ContainsFunc(f.keys, func(k *dnssec.Key) bool { return !k.IsRetired() }) {
				cmd.PrintErrf("The folder %q already has a key for this zone, so no new key was made. This is its DS record:\n", out)
			} else {
				k, err := dnssec.Generate(f.zone, f.keys)
				if err != nil {
					return err
				}
				k.Times[dnssec.SyncPublish], f.keys = now, append(f.keys, k)
				if err := f.save(); err != nil {
					return err
				}
				cmd.PrintErrf("Made the key %d for %s in the folder %q. Do not add its DS record to the parent zone yet. First, all directors must sign: \"nearcast check --delegation\" shows this.\n",
					k.Tag, strings.TrimSuffix(f.zone, "."), out)
			}
			f.printDS(cmd.OutOrStdout())
			return nil
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "the folder for the key files; it is made if it is missing")
	cobra.CheckErr(cmd.MarkFlagRequired("out"))
	return cmd
}

func newKeysImport() *cobra.Command {
	var out string
	var zsks []string
	var algorithm uint8
	cmd := &cobra.Command{
		Use:   "import ZONE FILE...",
		Short: "Import keys from BIND, PowerDNS or Knot DNS",
		Long: `Copy the keys of another server into a folder for zones[].dnssec.keys. With the same keys, the DS record in the parent zone stays valid. The command prints the
DS record. It must be the one that the parent zone has.

  BIND      the .key files; their .private files must be beside them
  PowerDNS  a file with the output of "pdnsutil export-zone-key ZONE ID"
  Knot DNS  the .pem files of the zone, from the folder keys/keys

The files of PowerDNS and Knot DNS do not say if a key is a ZSK. A ZSK is a second key that signs the records, and has no DS record. Name its file with --zsk.
Import all keys of the zone at once. Dates for future changes of keys are not imported.`,
		Example: "  nearcast keys import geo.example.com /var/cache/bind/Kgeo.example.com.*.key --out keys\n  nearcast keys import geo.example.com ksk.pem --zsk zsk.pem --out keys",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := readKeyFolder(out, args[0])
			if err != nil {
				return err
			}
			now, inUse := time.Now(), slices.ContainsFunc(f.keys, (*dnssec.Key).IsInUse)
			for _, path := range append(args[1:], zsks...) {
				flags := uint16(dns.ZONE | dns.SEP)
				if slices.Contains(zsks, path) {
					flags = dns.ZONE
				}
				k, err := dnssec.Import(path, f.zone, flags, algorithm, now)
				switch {
				case errors.Is(err, dnssec.ErrNotInUse):
					cmd.PrintErrf("left out: %v\n", err)
				case err != nil:
					return err
				case dnssec.WithTag(f.keys, k.Tag) == nil && inUse:
					return fmt.Errorf("%s has keys of this zone already, and resolvers would not know one more. Import all keys at once, into an empty folder", out)
				case dnssec.WithTag(f.keys, k.Tag) == nil:
					f.keys = append(f.keys, k)
				case dnssec.WithTag(f.keys, k.Tag).DNSKEY.PublicKey != k.DNSKEY.PublicKey:
					return fmt.Errorf("%s has the tag %d, like another key of the zone. Leave one of them out", path, k.Tag)
				}
			}
			if err := f.save(); err != nil {
				return err
			}
			cmd.PrintErrf("%s: %s\n", out, describeKeys(f.keys))
			f.printDS(cmd.OutOrStdout())
			return nil
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "the folder for the key files; it is made if it is missing")
	cmd.Flags().StringArrayVar(&zsks, "zsk", nil, "the file with the ZSK, if the zone has one")
	cmd.Flags().Uint8Var(&algorithm, "algorithm", dns.RSASHA256, "the algorithm of RSA keys in .pem files: 5, 7, 8 or 10")
	cobra.CheckErr(cmd.MarkFlagRequired("out"))
	return cmd
}
