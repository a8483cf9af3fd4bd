package main

import (
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver/admin"
)

func newReload() *cobra.Command {
	c := &client{}
	cmd := &cobra.Command{
		Use:   "reload",
		Short: "Make a director read its files now, and show the result",
		Long: `Make one director read its files now. If they have errors, the command prints them and fails, and the director keeps its old configuration.
The command also fails if a change needs a restart, or waits for "nearcast accept geo".
You need this command only to see the result: all nodes reload by themselves when a file changes.`,
		Example: `  nearcast reload -c nearcast.yaml
  nearcast reload --server 192.0.2.1:8053 --token-file ann.token`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var done admin.Reloaded
			if err := c.call(cmd.Context(), http.MethodPost, "/api/v1/reload", nil, &done); err != nil {
				return err
			}
			if done.NotInUse != "" {
				return fmt.Errorf("the director does not use all of the newest configuration: %s", done.NotInUse)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "the newest configuration is in use, in snapshot %d\n", done.Generation)
			return nil
		},
	}
	c.flags(cmd)
	return cmd
}
