package lab

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// A Process is a program that runs beside a test, with all programs that it starts.
type Process struct {
	Ended <-chan struct{}
	group int
}

// Start starts a program. The end of the test kills it.
func Start(t *testing.T, cmd *exec.Cmd) *Process {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = testhelp.Patience // a program that left the group can keep the output open
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { defer close(ended); _ = cmd.Wait() }()
	p := &Process{ended, cmd.Process.Pid}
	t.Cleanup(func() { p.Stop(syscall.SIGKILL) })
	return p
}

// Stop sends a signal, and waits until the program has ended.
func (p *Process) Stop(sig syscall.Signal) {
	if p.Runs() {
		_ = syscall.Kill(-p.group, sig) // fails if the program has just ended
	}
	<-p.Ended
}

// Runs tells if the program has not ended.
func (p *Process) Runs() bool {
	select {
	case <-p.Ended:
		return false
	default:
		return true
	}
}

// Build builds nearcast into the file at path. root is the top folder of the project.
func Build(root, path string, flags ...string) error {
	// "go test" repeats an old result if no file changed that the test has read. So read all folders: the program comes from them.
	if err := filepath.WalkDir(root, func(_ string, f fs.DirEntry, err error) error {
		if f != nil && f.Name() == ".git" {
			return fs.SkipDir
		}
		return err
	}); err != nil {
		return err
	}
	args := append(append([]string{"build", "-ldflags=-s -w", "-o", path}, flags...), root+"/cmd/nearcast") // linked faster, without data for debuggers
	if out, err := exec.Command("go", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("go build: %w\n%s", err, out)
	}
	return nil
}

// Need skips a test if this machine does not meet a requirement. lack is the reason, nil if the machine meets it. If the environment
// variable NEARCAST_MUST_RUN, a comma-separated list, has the requirement, the test fails instead.
func Need(t testing.TB, what string, lack error) {
	t.Helper()
	if lack == nil {
		return
	}
	if slices.Contains(strings.Split(os.Getenv("NEARCAST_MUST_RUN"), ","), what) {
		t.Fatalf("needs %s, which NEARCAST_MUST_RUN says is here: %v", what, lack)
	}
	t.Skipf("needs %s: %v", what, lack)
}

// Installed returns an error for the first of some programs that this machine lacks.
func Installed(programs ...string) error {
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			return err
		}
	}
	return nil
}

// IsRoot returns an error if the test does not run as root.
func IsRoot() error {
	if uid := os.Geteuid(); uid != 0 {
		return fmt.Errorf("the user is %d", uid)
	}
	return nil
}
