package main

import (
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver/admin"
)

func newAccept() *cobra.Command {
	c := &client{}
	cmd := &cobra.Command{
		Use:   "accept",
		Short: "Confirm a change that nearcast does not make by itself",
		Long: `Some automatic changes could do much harm, so they wait for an operator:

  - No region announces a name any more. It keeps its last addresses for a day.
  - A region removes more than 30 % of its names at once. They are served until you confirm the removal.
  - New geographic data sends many people to another region (geo.max_moved).

Without a subcommand, "nearcast accept" changes nothing. It lists what waits, with the commands to confirm it.`,
		Example: `  nearcast accept
  nearcast accept region eu-west
  nearcast accept name shop.apps.geo.example.com
  nearcast accept geo`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s admin.Status
			if err := c.call(cmd.Context(), http.MethodGet, "/api/v1/status", nil, &s); err != nil {
				return err
			}
			printWaiting(cmd.OutOrStdout(), &s)
			return nil
		},
	}
	c.flags(cmd)
	cmd.AddCommand(
		newAcceptRemoval("region REGION", "eu-west", "Stop serving all names that a region no longer announces", arguments(1),
			func(args []string) admin.Removal { return admin.Removal{Region: args[0]} }),
		newAcceptRemoval("name NAME...", "shop.apps.geo.example.com", "Stop serving some names that are no longer announced", cobra.MinimumNArgs(1),
			func(args []string) admin.Removal { return admin.Removal{Names: args} }),
		newAcceptGeo(),
	)
	return cmd
}

// acceptGeo is the command in the warnings about geographic data that a director has refused.
const acceptGeo = "nearcast accept geo"

func printWaiting(w io.Writer, s *admin.Status) {
	var rows []string
	if a := s.Announced; a != nil {
		for _, l := range a.Lists {
			for _, name := range l.Unconfirmed {
				rows = append(rows, name+"\t"+l.Region+"\tuntil you confirm the removal")
			}
		}
		for _, o := range a.Orphans {
			rows = append(rows, o.Name+"\t"+o.Region+"\tuntil "+o.Until.UTC().Format(utcTime))
		}
	}
	if rows != nil {
		table(w, "NAME\tREMOVED BY\tSTILL SERVED", len(rows), func(i int) string { return rows[i] })
		fmt.Fprintln(w, "\nTo remove all of these names of one region, run: nearcast accept region REGION\nTo remove single names, run: nearcast accept name NAME...")
	}
	waits := rows != nil
	for _, text := range s.Warnings {
		if strings.Contains(text, acceptGeo) {
			fmt.Fprintln(w, text)
			waits = true
		}
	}
	if !waits {
		fmt.Fprintln(w, "there is nothing to confirm")
	}
}

func newAcceptRemoval(use, example, short string, args cobra.PositionalArgs, removal func(args []string) admin.Removal) *cobra.Command {
	c := &client{}
	cmd := &cobra.Command{
		Use:   use,
		Short: short,
		Long: short + `. This includes names that would stay for a day.
If no other region announces a name, it stops working at once. So first run "nearcast accept", which lists the names.
Run the command at one director. This director tells the others.`,
		Example: "  nearcast accept " + strings.Fields(use)[0] + " " + example,
		Args:    args,
		RunE: func(cmd *cobra.Command, args []string) error {
			var done admin.Removal
			if err := c.call(cmd.Context(), http.MethodPost, "/api/v1/accept/removal", removal(args), &done); err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "removed: %s\n", admin.SomeNames(done.Names))
			return nil
		},
	}
	c.flags(cmd)
	return cmd
}

func newAcceptGeo() *cobra.Command {
	c := &client{}
	cmd := &cobra.Command{
		Use:   "geo",
		Short: "Use new geographic data, even if the director refused it for moving too many people to another region",
		Long: `Make a running director use the databases and overrides on its disk, even if they send many people to another region (see geo.max_moved), or if a
database has become much smaller. "nearcast status" says who would move. Run this for each director. It also reloads the configuration.`,
		Example: `  nearcast accept geo -c nearcast.yaml
  nearcast accept geo --server 192.0.2.1:8053 --token-file ann.token`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var done admin.Reloaded
			if err := c.call(cmd.Context(), http.MethodPost, "/api/v1/accept/geo", nil, &done); err != nil {
				return err
			}
			fmt.Fprintf(cmd.OutOrStdout(), "the geographic data on the director's disk is in use, in snapshot %d\n", done.Generation)
			return nil
		},
	}
	c.flags(cmd)
	return cmd
}
