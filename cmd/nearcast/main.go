// Command nearcast is an authoritative DNS server that answers each query with the healthy region closest to the client,
// and the agents that tell it which regions are healthy.
package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

func main() {
	if err := newRoot().Execute(); err != nil {
		for line := range strings.Lines(err.Error()) {
			fmt.Fprintln(os.Stderr, "nearcast: "+printable(strings.TrimRight(line, "\n")))
		}
		os.Exit(1)
	}
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:   "nearcast",
		Short: "Authoritative DNS that answers with the healthy region closest to the client",
		Long: `nearcast is an authoritative DNS server that sends each client to the nearest healthy region. Directors answer queries. Agents check the
regions, and report to the directors.`,
		Example: `  nearcast demo
  nearcast check -c nearcast.yaml
  nearcast serve -c nearcast.yaml
  nearcast agent -c nearcast.yaml --region us-east`,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		if strings.Contains(err.Error(), "time: ") {
			err = fmt.Errorf("%w; accepted: a duration such as 30m, 2h or 48h", err)
		}
		return err
	})
	root.AddCommand(newDemo(), newServe(), newAgent(), newCheck(), newSimulate(), newProve(), newTest(), newExplain(), newStatus(), newDrain(), newUndrain(), newPin(), newShed(), newReturn(),
		newFreeze(), newUnfreeze(), newReload(), newAccept(), newKeygen(), newKeys(), newKeyring(), newImport(), newGeo(), newVersion(), newMan())
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		if c.Name() == "completion" {
			c.Example = "  nearcast completion bash > /etc/bash_completion.d/nearcast"
		}
	}
	return root
}

// arguments requires n arguments. Its error shows the command's usage line.
func arguments(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == n {
			return nil
		}
		line, _, _ := strings.Cut(cmd.UseLine(), " [flags]")
		return fmt.Errorf("got %d arguments, want: %s", len(args), line)
	}
}

// showHelp runs for commands that only have subcommands. With it, an unknown subcommand is an error.
func showHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }
