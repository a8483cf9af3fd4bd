package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/healthmesh"
)

func newKeyring() *cobra.Command {
	c := &client{}
	cmd := &cobra.Command{
		Use:   "keyring",
		Short: "Change the gossip key of all nodes, without a restart",
		Long: `Change the gossip key of all nodes, without a restart. Do this in five steps:

  1. keyring add new.key       all nodes can decrypt with the new key
  2. keyring use new.key       all nodes encrypt with the new key
  3. In the key file on each machine, add the new key as the first line.
  4. keyring remove OLD        no node accepts the old key any more; "keyring list" prints the fingerprint to use for OLD
  5. Delete the old key from the key files. Do not skip step 4: without it, all nodes still accept the old key.

Nodes that are away do not get the new key. So "use" and "remove" give an error if a region does not report, or if a node was lost within the
last day. "remove" also gives an error if the key file on a node does not begin with the new key. The error names
the node. With --force, the command changes the keys anyway. To bring such a node back later, write the new key into its key file, and restart it.

"add", "use" and "remove" also give an error if the directors do not all list the same regions and public keys. --force skips this check, too. So
first compare the configurations of the directors. If the key of a node was stolen, and one director still lists its public key, the thief gets the new gossip key.

Was the old gossip key stolen? Use keyring only if all directors list the public keys of all nodes (mesh.directors and agent_keys). If they do not, the thief would get the new
gossip key, too. In this case, make a new key file, copy it to all nodes, and restart them.`,
		Example: `  nearcast keygen mesh --out new.key
  nearcast keyring add new.key
  nearcast keyring use new.key
  nearcast keyring list
  nearcast keyring remove 0d9e1170469d65c2`,
		Args: cobra.NoArgs,
		RunE: showHelp,
	}
	cmd.AddCommand(
		newKeyringList(c),
		newKeyringChange(c, healthmesh.KeyAdd, "Step 1: all nodes can decrypt with a new key"),
		newKeyringChange(c, healthmesh.KeyUse, "Step 2: all nodes encrypt with the new key"),
		newKeyringChange(c, healthmesh.KeyRemove, "Step 4: no node accepts the old key any more"),
	)
	return cmd
}

func newKeyringList(c *client) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the keys, and the nodes that do not have them",
		Example: "  nearcast keyring list",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var ring healthmesh.Keyring
			if err := c.call(cmd.Context(), http.MethodGet, "/api/v1/keyring", nil, &ring); err != nil {
				return err
			}
			showKeyring(cmd, ring)
			return nil
		},
	}
	c.flags(cmd)
	return cmd
}

func newKeyringChange(c *client, change, short string) *cobra.Command {
	force, example := false, "new.key"
	if change == healthmesh.KeyRemove {
		example = "old.key"
	}
	cmd := &cobra.Command{
		Use:     change + " FILE|FINGERPRINT",
		Short:   short,
		Example: fmt.Sprintf("  nearcast keyring %s %s", change, example),
		Args:    arguments(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := readKey(args[0])
			if err != nil {
				return err
			}
			ring, err := c.settledKeyring(cmd.Context(), change != healthmesh.KeyAdd && !force)
			if err != nil {
				return err
			}
			if err := c.call(cmd.Context(), http.MethodPost, "/api/v1/keyring", healthmesh.KeyChange{Op: change, Key: key, Force: force}, &ring); err != nil {
				return err
			}
			showKeyring(cmd, ring)
			return nil
		},
	}
	if change == healthmesh.KeyAdd {
		cmd.Use = change + " FILE"
		cmd.Flags().BoolVar(&force, "force", false, "do it even if the directors do not all list the same regions and public keys")
	} else {
		cmd.Flags().BoolVar(&force, "force", false, "do it even if nodes are away, or if the directors do not all list the same regions and public keys")
	}
	c.flags(cmd)
	return cmd
}

// keyringWait is how long a change waits until all members have made the one before. This takes seconds.
const keyringWait = 20 * time.Second

// settledKeyring returns the keyring. If wait is set, it waits until all members have it.
func (c *client) settledKeyring(ctx context.Context, wait bool) (ring healthmesh.Keyring, err error) {
	for end := time.Now().Add(keyringWait); ; time.Sleep(keyringWait / 40) {
		ring = healthmesh.Keyring{}
		if err = c.call(ctx, http.MethodGet, "/api/v1/keyring", nil, &ring); err != nil || !wait || len(ring.Behind) == 0 || time.Now().After(end) {
			return ring, err
		}
	}
}

// readKey returns the key in the file arg. If there is no such file and arg is a fingerprint, it returns arg.
func readKey(arg string) (string, error) {
	text, err := os.ReadFile(arg)
	switch missing := errors.Is(err, fs.ErrNotExist); {
	case missing && len(arg) == fingerprintDigits:
		return arg, nil
	case missing:
		return "", fmt.Errorf(`no file has the name %s, and no key has this fingerprint: "nearcast keyring list" shows the fingerprints`, arg)
	case err != nil:
		return "", err
	}
	key := strings.TrimSpace(string(text))
	if strings.Contains(key, "\n") {
		return "", fmt.Errorf("%s has several keys; accepted: a file with one key, or a fingerprint, which \"nearcast keyring list\" shows", arg)
	}
	return key, nil
}

const fingerprintDigits = 16

func showKeyring(cmd *cobra.Command, ring healthmesh.Keyring) {
	w := cmd.OutOrStdout()
	for i, k := range ring.Keys {
		use := "decrypts"
		if i == 0 {
			use = "encrypts"
		}
		fmt.Fprintf(w, "%s  %s\n", k, use)
	}
	switch {
	case ring.Members == 0:
		fmt.Fprintln(w, `this director is connected to no other node, so it does not know their keys. "nearcast status" says more`)
	case len(ring.Behind) == 0 && len(ring.Away) > 0:
		fmt.Fprintln(w, "all connected members have these keys, but some nodes are not connected")
	case len(ring.Behind) == 0:
		fmt.Fprintln(w, "all connected members have these keys")
	default:
		fmt.Fprintf(w, "these members get the keys within some seconds: %s. Before the next step, run \"nearcast keyring list\" until all members have them\n", strings.Join(ring.Behind, ", "))
	}
	if len(ring.Away) > 0 {
		fmt.Fprintf(w, "away: %s\n", strings.Join(ring.Away, ", "))
	}
}
