//go:build linux && (amd64 || arm64)

package xdp

import (
	"bytes"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/nearcast/nearcast/e2e/lab"
)

var update = flag.Bool("update", false, "compile bpf/filter.o again")

// compiler has a fixed version, because each version makes another object. Debian 12 has this one.
const compiler = "clang-14"

// The embedded object is what the source compiles to.
func TestObject(t *testing.T) {
	lab.Need(t, "clang", lab.Installed(compiler, "llvm-strip-14"))
	path := filepath.Join(t.TempDir(), "filter.o")
	source, err := os.ReadFile("bpf/filter.c")
	if err != nil {
		t.Fatal(err)
	}
	compile := exec.Command(compiler, "-target", "bpfel", "-O2", "-g", "-Wall", "-Werror", "-fdebug-compilation-dir=.", "-x", "c", "-c", "-", "-o", path)
	compile.Stdin = bytes.NewReader(source)
	for _, cmd := range []*exec.Cmd{compile, exec.Command("llvm-strip-14", "--strip-debug", path)} { // the loader needs the types, which stay
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	compiled, err := os.ReadFile(path)
	switch {
	case err == nil && *update:
		err = os.WriteFile("bpf/filter.o", compiled, 0o644)
	case !bytes.Equal(compiled, object):
		t.Error("bpf/filter.o is not from bpf/filter.c. Run this test with -update")
	}
	if err != nil {
		t.Fatal(err)
	}
}
