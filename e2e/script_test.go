package e2e

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/nearcast/nearcast/internal/testhelp"
)

const (
	scriptPorts = 6                      // number of free ports for a script, as $P1 to $P6
	blockPorts  = 10                     // number of consecutive ports, as $B1 to $B10
	pause       = 100 * time.Millisecond // between two runs of a program, which each take processor time
)

// TestScripts runs the scripts in testdata/script against the real binary and the real dig. Beside testscript's own
// commands they have $IP, an address of this machine that is not a loopback address, the condition [outer-address] if there is one, and:
//
//	ready HOST:PORT            wait until the director with this admin address is ready
//	signal NAME                send a signal to all processes in the background: HUP, TERM, INT or KILL
//	until PATTERN PROGRAM ...  run a program again and again until its output matches; "GET URL" and "POST URL" are programs
func TestScripts(t *testing.T) {
	t.Parallel()
	need(t, "dig")
	path, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	example, err := filepath.Abs("../deploy/example")
	if err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata/script",
		RequireExplicitExec: true,
		Setup: func(env *testscript.Env) error {
			env.Setenv("PATH", filepath.Dir(path)+string(os.PathListSeparator)+env.Getenv("PATH"))
			env.Setenv("EXAMPLE", example)
			env.Setenv("IP", outerAddress(t))
			writeDatabase(t, filepath.Join(env.WorkDir, "geo.mmdb"), clientPlaces()) // programs read it faster than the embedded database
			writeCountries(t, filepath.Join(env.WorkDir, "countries.mmdb"), map[string]string{"49.0.0.0/8": "IN", "63.0.0.0/8": "US", "80.0.0.0/8": "DE"})
			writeCountries(t, filepath.Join(env.WorkDir, "swapped.mmdb"), map[string]string{"49.0.0.0/8": "US", "63.0.0.0/8": "IN", "80.0.0.0/8": "DE"})
			for i, p := range freePorts(t, scriptPorts) {
				env.Setenv(fmt.Sprintf("P%d", i+1), fmt.Sprint(p))
			}
			for i, p := range freePorts(t, blockPorts) {
				env.Setenv(fmt.Sprintf("B%d", i+1), fmt.Sprint(p))
			}
			return nil
		},
		Condition: func(name string) (bool, error) {
			if name != "outer-address" {
				return false, fmt.Errorf("unknown condition %s", name)
			}
			return outerAddress(t) != "", nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){"ready": cmdReady, "signal": cmdSignal, "until": cmdUntil},
	})
}

// outerAddress returns an IPv4 address of this machine that is not a loopback address, "" if there is none.
func outerAddress(t *testing.T) string {
	all, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && n.IP.To4() != nil && n.IP.IsGlobalUnicast() {
			return n.IP.String()
		}
	}
	return ""
}

func cmdReady(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: ready HOST:PORT")
	}
	if !testhelp.Within(deadline, func() bool {
		resp, err := http.Get("http://" + args[0] + "/readyz")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	}) {
		ts.Fatalf("no director is ready at %s after %v", args[0], deadline)
	}
}

func cmdSignal(ts *testscript.TestScript, neg bool, args []string) {
	signals := map[string]syscall.Signal{"HUP": syscall.SIGHUP, "TERM": syscall.SIGTERM, "INT": syscall.SIGINT, "KILL": syscall.SIGKILL}
	if neg || len(args) != 1 || signals[args[0]] == 0 {
		ts.Fatalf("usage: signal HUP|TERM|INT|KILL")
	}
	for _, cmd := range ts.BackgroundCmds() {
		ts.Check(cmd.Process.Signal(signals[args[0]]))
	}
}

func cmdUntil(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until PATTERN PROGRAM ...")
	}
	want, err := regexp.Compile("(?m)" + args[0])
	ts.Check(err)
	var last []byte
	if !testhelp.Within(deadline, func() bool {
		if last != nil {
			time.Sleep(pause)
		}
		last = output(ts, args[1:])
		return want.Match(last)
	}) {
		ts.Fatalf("%s: no %q after %v:\n%s", strings.Join(args[1:], " "), args[0], deadline, last)
	}
}

// output returns a program's output, or the body of an HTTP response. If there is an error, it returns the error's
// text.
func output(ts *testscript.TestScript, args []string) []byte {
	if args[0] != http.MethodGet && args[0] != http.MethodPost {
		program := args[0]
		var err error
		if program == "nearcast" {
			program, err = nearcast()
		}
		ts.Check(err)
		cmd := exec.Command(program, args[1:]...)
		cmd.Dir = ts.Getenv("WORK")
		out, _ := cmd.CombinedOutput()
		return out
	}
	req, err := http.NewRequest(args[0], args[1], nil)
	ts.Check(err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return []byte(err.Error())
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return []byte(err.Error())
	}
	return body
}
