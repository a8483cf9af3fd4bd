//go:build linux && (amd64 || arm64)

// Package bench measures nearcast beside other servers. docs/BENCHMARKS.md has the results, and says how to repeat them.
package bench

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

var (
	database = flag.String("db", "", "a city database (.mmdb) of MaxMind or DB-IP; default: a small one that the test makes")
	rounds   = flag.Int("rounds", 7, "how often each figure is measured")
	update   = flag.Bool("update", false, "write the tables into docs/BENCHMARKS.md")
	program  = flag.String("nearcast", "", "the program to measure; default: the one of this folder")
)

// The first core that this process may use is for the server, and the last one is for the load.
var serverCore, loadCore int

// programsDir has the programs that the tests build.
var programsDir string

func TestMain(m *testing.M) {
	runEchoIfAsked()
	var allowed unix.CPUSet
	err := unix.SchedGetaffinity(0, &allowed)
	if err == nil {
		programsDir, err = os.MkdirTemp("", "bench")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	defer os.RemoveAll(programsDir)
	for core, seen := 0, 0; seen < allowed.Count(); core++ {
		if allowed.IsSet(core) {
			if seen++; seen == 1 {
				serverCore = core
			}
			loadCore = core
		}
	}
	m.Run()
}

var build = sync.OnceValue(func() error {
	if out, err := exec.Command("cc", "-O2", "-o", programsDir+"/echo", "testdata/echo.c").CombinedOutput(); err != nil {
		return fmt.Errorf("cc: %w\n%s", err, out)
	}
	if *program != "" {
		return os.Symlink(*program, programsDir+"/nearcast")
	}
	return lab.Build("../..", programsDir+"/nearcast")
})

func programs(t *testing.T) string {
	t.Helper()
	lab.Need(t, "cc", lab.Installed("cc", "taskset"))
	must(t, build())
	return programsDir
}

// measuring begins a test that measures time. It moves this process to the core for the load.
func measuring(t *testing.T, peers ...kind) {
	t.Helper()
	testhelp.Long(t)
	if serverCore == loadCore {
		lab.Need(t, "bench", errors.New("the server and the load each need a core"))
	}
	for _, k := range peers {
		lab.Need(t, "bench", lab.Installed(k.command[0]))
	}
	programs(t)
	if out, err := exec.Command("taskset", "--all-tasks", "--pid", "--cpu-list", strconv.Itoa(loadCore), strconv.Itoa(os.Getpid())).CombinedOutput(); err != nil {
		t.Fatalf("taskset: %v\n%s", err, out)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const page = "../../docs/BENCHMARKS.md"

func publish(t *testing.T, part string, rows [][]string) {
	t.Helper()
	lab.Publish(t, page, map[string]string{part: lab.Table(rows)}, *update)
}

// A figure has one value for each round.
type figure []float64

func (f *figure) add(v float64) { *f = append(*f, v) }

func (f figure) median() float64 {
	sorted := slices.Sorted(slices.Values(f))
	return (sorted[len(f)/2] + sorted[(len(f)-1)/2]) / 2
}

// over divides the values round by round.
func (f figure) over(other figure) (ratios figure) {
	for i := range f {
		ratios.add(f[i] / other[i])
	}
	return ratios
}

// text returns the median, with the lowest and the highest value.
func (f figure) text(digits int) string {
	return fmt.Sprintf("%.*f (%.*f–%.*f)", digits, f.median(), digits, slices.Min(f), digits, slices.Max(f))
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
