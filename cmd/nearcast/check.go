package main

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

func newCheck() *cobra.Command {
	var from source
	var delegation delegationCheck
	cmd := &cobra.Command{
		Use:   "check -c FILE",
		Short: "Find errors in a configuration file",
		Long: `Check if a director could start with a configuration file, and with the files that it names: zone files, databases and keys. With --region, check
if an agent of that region could start. Use the same flags as for the node itself. check writes nothing.

Each error has the line, the key, the value, and what is accepted. You may see some errors in a zone file only after you have fixed the first ones.
If there are only warnings, the node can start.

If the configuration has the key "user", run "nearcast check" as root. Then it also tests what this user may read and write. check does not test if the
addresses are free, because a running node may use them.

With --delegation, check tests if resolvers can find the running directors. It asks each server of the parent zone, and each director, over UDP and TCP.
It compares NS records, glue, serials and DS records, and prints the records for the parent zone. It reads only the zones, so it needs no keys. Run it
outside of your own network, if you can. The exit status is 1 if a zone has a fault, is not delegated yet, or could not be checked.`,
		Example: `  nearcast check -c nearcast.yaml
  nearcast check -c nearcast.yaml --dns 192.0.2.1:53 --mesh 192.0.2.1:7946
  nearcast check -c nearcast.yaml --region us-east --mesh 198.51.100.7:7946
  nearcast check -c nearcast.yaml --delegation`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if delegation.on {
				return delegation.run(cmd.Context(), cmd.OutOrStdout(), from.path)
			}
			if err := delegation.refuseFlags(cmd); err != nil {
				return err
			}
			l, _, err := from.start(true, slog.New(slog.DiscardHandler))
			if err != nil {
				return err
			}
			if err := from.checkNames(l); err != nil {
				return err
			}
			l.summary(cmd.OutOrStdout(), from.path)
			return nil
		},
	}
	from.flags(cmd)
	cmd.Flags().StringVar(&from.agent, "region", "", "check an agent of this region (default: a director)")
	from.agentFlags(cmd)
	delegation.flags(cmd)
	cmd.MarkFlagsMutuallyExclusive("region", "delegation")
	for _, flag := range from.directorFlags(cmd) {
		cmd.MarkFlagsMutuallyExclusive("region", flag)
	}
	return cmd
}

// summary prints what the configuration has, so that operators see if it was understood correctly.
func (l *loaded) summary(w io.Writer, path string) {
	for _, warning := range l.warnings {
		fmt.Fprintf(w, "warning: %s\n", warning)
	}
	fmt.Fprintf(w, "%s: good: %s\n", path, l.size())
	for _, z := range l.Set.Zones {
		if z.Signer != nil {
			fmt.Fprintf(w, "dnssec: %s: %s\n", strings.TrimSuffix(z.Name, "."), describeKeys(z.Signer.Keys))
		} else if z.IsSigned() && l.serves {
			fmt.Fprintf(w, "dnssec: %s: its signatures are valid until %s UTC\n", strings.TrimSuffix(z.Name, "."), z.Expires.UTC().Format(time.DateTime))
		}
	}
	for _, t := range l.Set.Subtrees {
		fmt.Fprintf(w, "announced: %d regions may announce %s and the names below it\n", len(t.Template.Members), strings.TrimSuffix(t.Under, "."))
	}
	if l.table != nil { // agents have none
		for _, s := range l.table.Sources() {
			fmt.Fprintf(w, "geography: %s, %s, %s, %d networks, %.1f %% with a position\n",
				s.Name, s.Type, s.Built.Format(time.DateOnly), s.Networks, 100*s.Located)
		}
	}
	if key := l.Mesh.KeyFingerprint(); key != "" {
		fmt.Fprintf(w, "gossip key: fingerprint %s. It must be the same on all nodes\n", key)
	}
	if !canBe(l.User) {
		fmt.Fprintln(w, untested(l.User))
	}
}
