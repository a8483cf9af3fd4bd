package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/internal/importer"
)

// maxImport is the most bytes of one input. A zone of Route 53 with 10,000 records, its usual limit, has about 5 MiB.
const maxImport = 256 << 20

func newImport() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "import",
		Short:   "Make a configuration from the data of another DNS provider",
		Example: "  nearcast import route53 records.json checks.json",
		Args:    cobra.NoArgs,
		RunE:    showHelp,
	}
	cmd.AddCommand(newImportRoute53())
	return cmd
}

func newImportRoute53() *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use:   "route53 FILE...",
		Short: "Import a hosted zone of Amazon Route 53",
		Long: `Make a zone file and a configuration from one hosted zone of Amazon Route 53. The files have the output of "aws route53 list-resource-record-sets" as JSON,
whole or in pages. Add the output of "aws route53 list-health-checks" to import the health checks, too. The order of the files does not matter.

The command writes nearcast.yaml, the zone file, and import-report.txt. If one of them exists, it writes nothing. The report has three lists: NOT IMPORTED,
DIFFERENT and GUESSED. If something is not imported, the command still writes the files, and its exit status is 1.
docs/MOVING.md has the next steps.`,
		Example: `  aws route53 list-resource-record-sets --hosted-zone-id Z0123456789 --output json > records.json
  aws route53 list-health-checks --output json > checks.json
  nearcast import route53 records.json checks.json --out imported`,
		RunE: func(cmd *cobra.Command, paths []string) error {
			if len(paths) == 0 {
				return arguments(1)(cmd, paths)
			}
			var inputs []importer.Input
			for _, path := range paths {
				text, err := readInput(path)
				if err != nil {
					return err
				}
				inputs = append(inputs, importer.Input{Name: path, Text: text})
			}
			r, err := importer.Route53(inputs)
			if err != nil {
				return err
			}
			return writeImport(cmd.OutOrStdout(), out, r)
		},
	}
	cmd.Flags().StringVar(&out, "out", ".", "folder for the new files")
	return cmd
}

// readInput reads a file. It can be a pipe, such as <(aws route53 list-health-checks).
func readInput(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxImport+1))
	if len(text) > maxImport {
		return nil, fmt.Errorf("%s has more than %d MiB. Export the zone in pages", path, maxImport>>20)
	}
	return text, err
}

// writeImport writes the files of an import, prints its report, and checks the configuration.
func writeImport(w io.Writer, dir string, r *importer.Result) error {
	config, zone, report := filepath.Join(dir, "nearcast.yaml"), filepath.Join(dir, r.ZoneFileName()), filepath.Join(dir, "import-report.txt")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := createAll([]string{config, zone, report}, []string{r.Config(), r.ZoneFile(), r.Report()}); err != nil {
		return err
	}
	for line := range strings.Lines(r.Report()) {
		fmt.Fprintln(w, printable(strings.TrimSuffix(line, "\n")))
	}
	fmt.Fprintf(w, "\nwrote %s, %s and %s\n", config, zone, report)
	if _, err := (source{path: config}).load(nil); err != nil {
		return fmt.Errorf("the files are written, but you must correct them:\n%w", err)
	}
	if r.Count(importer.Missing) > 0 {
		return fmt.Errorf("the import is not complete: see NOT IMPORTED in %s", report)
	}
	return nil
}

// createAll writes all files, or none. It never replaces a file, and follows no link.
func createAll(paths, texts []string) (err error) {
	for i, path := range paths {
		var f *os.File
		if f, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644); errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("%s exists, so nothing was written. Name another folder with --out", path)
		} else if err != nil {
			return err
		}
		defer func() {
			if err != nil {
				os.Remove(path)
			}
		}()
		_, err = f.WriteString(texts[i])
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	return nil
}
