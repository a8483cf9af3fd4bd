// Package testhelp has what tests of several packages need.
package testhelp

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Patience is how long a test waits for what must happen. Only a test that fails waits so long.
const Patience = 20 * time.Second

// A Log keeps log lines for a test that looks for one.
type Log struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *Log) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// Logger writes to the log.
func (l *Log) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// Count is how often a text was logged.
func (l *Log) Count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

// Wait waits until a text has been logged so many times.
func (l *Log) Wait(t testing.TB, text string, times int) {
	t.Helper()
	if !Eventually(func() bool { return l.Count(text) >= times }) {
		t.Fatalf("%q was logged %d times, want %d", text, l.Count(text), times)
	}
}

// Port is the port of an address.
func Port(t testing.TB, addr net.Addr) int {
	t.Helper()
	switch a := addr.(type) {
	case *net.TCPAddr:
		return a.Port
	case *net.UDPAddr:
		return a.Port
	}
	t.Fatalf("%v has no port", addr)
	return 0
}

// FullListener is an address that takes no more connections: to connect there hangs, as it does where a firewall drops all packets.
func FullListener(t testing.TB) (addr string) {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Close(fd) })
	if err := errors.Join(syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), syscall.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	name, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr = fmt.Sprintf("127.0.0.1:%d", name.(*syscall.SockaddrInet4).Port)
	for range 16 {
		conn, err := net.DialTimeout("tcp", addr, 200*time.Millisecond)
		if err != nil {
			return addr
		}
		t.Cleanup(func() { conn.Close() })
	}
	t.Skip("this system takes more connections than a listener asked for")
	return ""
}

// Long skips a test that takes long, or that measures time while it floods a node, unless the command names tests with -run. So "go test ./..." takes some
// minutes, and passes on a busy machine.
func Long(t testing.TB) {
	t.Helper()
	if run := flag.Lookup("test.run"); run == nil || run.Value.String() == "" {
		t.Skipf("takes long, or needs a quiet machine: run it with -run %s", t.Name())
	}
}

// MostlyWait lets up to six parallel tests run at once, for a package whose tests wait for most of their time. Call it in TestMain. The flag -parallel
// of the command comes first.
func MostlyWait() {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if !given {
		_ = flag.Set("test.parallel", "6")
	}
}

// FieldComments returns the comments of all fields in the types of some folders, by names such as "zones.RegionConfig.Name".
func FieldComments(t testing.TB, dirs ...string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, dir := range dirs {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(f, func(n ast.Node) bool {
				spec, ok := n.(*ast.TypeSpec)
				if !ok {
					return true
				}
				if s, ok := spec.Type.(*ast.StructType); ok {
					for _, field := range s.Fields.List {
						for _, name := range field.Names {
							all[f.Name.Name+"."+spec.Name.Name+"."+name.Name] = cmp.Or(field.Doc.Text(), field.Comment.Text())
						}
					}
				}
				return false
			})
		}
	}
	return all
}

// Within waits until a condition holds. It returns false if this takes longer than limit.
func Within(limit time.Duration, holds func() bool) bool {
	for end := time.Now().Add(limit); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			return holds() // this process may not have run for a while
		}
	}
	return true
}

// Eventually waits until a condition holds. It returns false after Patience.
func Eventually(holds func() bool) bool { return Within(Patience, holds) }
