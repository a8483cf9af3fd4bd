package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

func newKeygen() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keygen",
		Short: "Make keys",
		Long: `Make keys. Only the owner of a key file can read it. If you run this as root, the new file belongs to the user in the setting "user". The command
reads this setting from the file nearcast.yaml in the folder of the new key.`,
		Example: "  nearcast keygen mesh --out mesh.key\n  nearcast keygen cookies --out cookies.key",
		Args:    cobra.NoArgs,
		RunE:    showHelp,
	}
	cmd.AddCommand(
		newKeygenOf("mesh", "Make a gossip key. All nodes need the same file", healthmesh.GenerateKey),
		newKeygenNode("agent", "agent_keys of its region"),
		newKeygenNode("director", "mesh.directors"),
		newKeygenDNSSEC(),
		newKeygenOf("tsig", "Make a secret that signs messages between two servers (TSIG)", dnsserver.GenerateTSIGKey),
		newKeygenOf("cookies", "Make a secret for DNS cookies. All directors need the same file", dnsserver.GenerateCookieKey),
	)
	return cmd
}

// newKeygenOf returns the command that makes keys of one kind.
func newKeygenOf(kind, short string, generate func() string) *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:     kind,
		Short:   short,
		Example: fmt.Sprintf("  nearcast keygen %[1]s --out %[1]s.key", kind),
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if out == "" {
				_, err := fmt.Fprintln(cmd.OutOrStdout(), generate())
				return err
			}
			made, err := writeKey(out, generate())
			if err == nil && !made {
				cmd.PrintErrf("%s exists, and stays as it is: no new key was made\n", out)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "write the key to this file; an existing file is not changed (default: print the key)")
	return cmd
}

// newKeygenNode returns the command that makes the identity of a node. list says where its public key belongs.
func newKeygenNode(role, list string) *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   role,
		Short: "Make the private key of one " + role,
		Long: `Make the private key of one node, for mesh.identity. The command prints the public key. Add the public key to ` + list + `.
If the file exists already, the command only prints its public key.`,
		Example: "  nearcast keygen " + role + " --out node.key",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			made, err := writeKey(out, wire.NewIdentity().Private())
			if err != nil {
				return err
			}
			if !made {
				cmd.PrintErrf("%s exists, and stays as it is: no new key was made. This is its public key:\n", out)
			}
			i, err := wire.LoadIdentity(out)
			if err != nil {
				return err
			}
			_, err = fmt.Fprintln(cmd.OutOrStdout(), i.Public())
			return err
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "write the private key to this file; an existing file is not changed")
	cobra.CheckErr(cmd.MarkFlagRequired("out"))
	return cmd
}

// writeKey writes a new key file. It never replaces an existing one, which is in use: then made is false.
func writeKey(path, key string) (made bool, err error) {
	if _, err := os.Lstat(path); err == nil {
		return false, nil
	}
	uid, gid, err := keyOwner(path)
	if err != nil {
		return false, fmt.Errorf("no key was made, because its owner is not known: %w", err)
	}
	return writeSecret(path, key, uid, gid)
}

// writeSecret is writeKey for a known owner.
func writeSecret(path, key string, uid, gid int) (made bool, err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, os.ErrExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if uid != os.Geteuid() {
		err = f.Chown(uid, gid)
	}
	if err == nil {
		_, err = fmt.Fprintln(f, key)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return false, errors.Join(err, os.Remove(path)) // so that the next try makes a key
	}
	return true, nil
}

// keyOwner returns the user and group that must be able to read a key. For root, it is the user in the configuration beside the key.
func keyOwner(path string) (uid, gid int, err error) {
	uid, gid = os.Geteuid(), os.Getegid()
	if uid != 0 {
		return uid, gid, nil // only root can give files away
	}
	config := filepath.Join(filepath.Dir(path), "nearcast.yaml")
	c, err := readConfig(config)
	if errors.Is(err, fs.ErrNotExist) || err == nil && c.User == "" {
		return uid, gid, nil
	}
	if err != nil {
		return 0, 0, err
	}
	if uid, gid, err = lookUpUser(c.User); err != nil {
		return 0, 0, fmt.Errorf("%s: %w", config, err)
	}
	return uid, gid, nil
}

func lookUpUser(name string) (uid, gid int, err error) {
	u, err := user.Lookup(name)
	if err != nil {
		return 0, 0, err
	}
	uid, err = strconv.Atoi(u.Uid)
	gid, err2 := strconv.Atoi(u.Gid)
	return uid, gid, errors.Join(err, err2)
}
