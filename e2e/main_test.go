// Package e2e tests the real program, with real sockets, gossip, dig and failures.
package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// bin is the folder for the programs under test. TestMain makes it.
var bin string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "nearcast-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	bin = dir
	testhelp.MostlyWait()
	return m.Run()
}

// nearcast builds the binary once and returns its path.
var nearcast = sync.OnceValues(func() (string, error) { return build("nearcast") })

// nearcastRace builds the program with the race detector.
var nearcastRace = sync.OnceValues(func() (string, error) { return build("nearcast-race", "-race") })

func build(name string, flags ...string) (string, error) {
	path := filepath.Join(bin, name)
	return path, lab.Build("..", path, flags...)
}
