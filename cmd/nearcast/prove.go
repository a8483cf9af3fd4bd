package main

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/internal/store"
	"github.com/nearcast/nearcast/steer"
)

// defaultLoad is the load of regions before a loss that "prove" assumes, in percent. With it, a region can take over the clients of two others of the same size.
const defaultLoad = 33

func newProve() *cobra.Command {
	var path string
	var load float64
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "prove -c FILE",
		Short: "Try the loss of each region, and of each pair of regions",
		Long: `Try the loss of each region, and of each pair of regions. No director needs to run. The command uses the same code as a director. It fails if it finds one of these
problems:

  - One region is lost, and some clients get no address that works.
  - Two regions are lost, and some clients get no address that works, although they have a third region or a last_resort. For example,
    the third region has the same address as a lost one, or the last_resort is in a lost region.
  - A region is lost, and some clients get no address of one type. For example, only this region had IPv6.
  - A rule has "only", but some of its clients get another region. For example, an earlier rule also matches these clients.
    Or the rule's last_resort points to another service in this file, and that service uses a region that the rule does not allow.
  - A rule has "only", but it matches no client.
  - A region gets more load than its capacity, although another region has room.

--load sets the load of each region before the loss, as a percentage of its capacity. This is the load from all services together. The command does not know which service
causes it. So it tries two cases: one service causes all of the load, or all services have the same number of clients.

For each service, the table has two rows: the worst loss of one region, and the worst loss of two regions. NO ADDRESS is the part of the people who then get no address that works.
The column FULLEST REGION shows the region that then has the highest load. For this column, the command assumes that this service causes all of the load.

The command cannot find these mistakes:

  - A rule lists several country codes, and one of them is wrong. "nearcast check" warns of it.
  - Several regions use the same private address, such as 10.0.0.1, and the last_resort has this address. The command cannot tell which region you mean. So it counts the last_resort as working, even if its region is lost.
  - The last_resort is a host name outside of this file, and its server is in one of the regions.`,
		Example: `  nearcast prove -c nearcast.yaml
  nearcast prove -c nearcast.yaml --load 60`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !(load >= 0 && load <= 100) {
				return fmt.Errorf("--load %g: 0 to 100 percent", load)
			}
			r, err := loadSteering(path)
			if err != nil {
				return err
			}
			if len(r.Set.Services) == 0 {
				return fmt.Errorf("%s has no services", store.Shown(path))
			}
			if len(r.Table.Crowds()) == 0 {
				return errNoPeople
			}
			p := r.Prove(load / 100)
			if asJSON {
				err = printJSON(cmd.OutOrStdout(), p)
			} else {
				printProof(cmd.OutOrStdout(), p, load)
			}
			if n := len(p.Problems); n > 0 {
				err = errors.Join(err, fmt.Errorf("problems: %d", n))
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVarP(&path, "config", "c", "nearcast.yaml", configHelp)
	f.Float64Var(&load, "load", defaultLoad, "load of each region before a loss, as a percentage of its capacity")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func printProof(w io.Writer, p *steer.Proof, load float64) {
	fmt.Fprintf(w, "Tried %d cases: the loss of each region, and of each pair of regions. The table shows the worst ones\n", p.Losses)
	fmt.Fprintf(w, "Before the loss, each region uses %g %% of its capacity (--load). Each row assumes that its service causes all of this load.\nSo a region without clients of the service, such as a standby, starts empty\n\n", load)
	table(w, "SERVICES\tLOST\tNO ADDRESS\tFULLEST REGION", len(p.Worst), func(i int) string {
		worst := &p.Worst[i]
		fullest := "none is left"
		if worst.Fullest != "" {
			fullest = fmt.Sprintf("%s, %.0f %% of its capacity", worst.Fullest, 100*worst.Load)
		} else if worst.CutOff < 0.9995 { // printed as less than 100 %
			fullest = "none is left: the last_resort answers"
		}
		return fmt.Sprintf("%s\t%s\t%s\t%s", shortNames(worst.Services), strings.Join(worst.Lost, ", "), percent(worst.CutOff), fullest)
	})
	if len(p.Problems) == 0 {
		fmt.Fprintln(w, "\nNo problem found. A load above 100 % counts as a problem only if the clients could get another region that has room.")
	}
	for i := range p.Problems {
		problem := &p.Problems[i]
		when := ""
		switch names := strings.Join(problem.Lost, " and "); len(problem.Lost) {
		case 0:
		case 1:
			when = "if " + names + " is lost, "
		default:
			when = "if " + names + " are lost, "
		}
		people := ""
		if problem.People > 0 {
			people = fmt.Sprintf(". This affects %s of the people", strings.TrimSpace(percent(problem.People)))
		}
		fmt.Fprintf(w, "\n%s: %s%s%s\n  remedy: %s\n", shortNames(problem.Services), when, problem.Text, people, problem.Remedy)
	}
}

// shortNames lists domain names without their final dot.
func shortNames(names []string) string {
	var all []string
	for _, n := range names {
		all = append(all, strings.TrimSuffix(n, "."))
	}
	return strings.Join(all, ", ")
}
