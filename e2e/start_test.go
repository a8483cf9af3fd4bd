package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// The commands of docs/START.md print what the page says, apart from numbers, names of users, and the widths of columns.
func TestGettingStarted(t *testing.T) {
	t.Parallel()
	need(t, "dig")
	need(t, "python3")
	program, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("../docs/START.md")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	blocks := regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$").FindAllStringSubmatch(string(page), -1)
	named := regexp.MustCompile(`^[#;] (\S+)\n`)
	for _, b := range blocks {
		if name := named.FindStringSubmatch(b[2]); name != nil {
			if err := os.WriteFile(filepath.Join(dir, name[1]), []byte(b[2]), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Cleanup(func() { // what the page starts in the background has this folder as its own
		_ = exec.Command("sh", "-c", `for p in /proc/[0-9]*; do [ "$(readlink $p/cwd)" = "`+dir+`" ] && kill "${p#/proc/}"; done`).Run()
		time.Sleep(time.Second)
	})
	run := func(command string) (string, error) {
		cmd := exec.Command("bash", "-c", command)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+filepath.Dir(program)+":"+os.Getenv("PATH"))
		return outputOf(cmd)
	}
	for _, b := range blocks {
		if b[1] != "console" {
			continue
		}
		for _, step := range strings.Split("\n"+b[2], "\n$ ")[1:] {
			command, want, _ := strings.Cut(step, "\n")
			asks := strings.HasPrefix(command, "dig ") || strings.HasPrefix(command, "nearcast status") || strings.HasPrefix(command, "nearcast explain") ||
				strings.HasPrefix(command, "nearcast drain") // refused until the other region is known to work
			for end := time.Now().Add(deadline); ; time.Sleep(200 * time.Millisecond) {
				out, err := run(command)
				if err == nil && plainly(out) == plainly(want) {
					break
				}
				if !asks || time.Now().After(end) {
					t.Fatalf("%s: %v\n%s\nthe page says:\n%s", command, err, out, want)
				}
				if err == nil && strings.HasPrefix(command, "nearcast drain ") { // a second drain of the same region prints less
					if out, err := run("nearcast undrain " + strings.Fields(command)[2]); err != nil {
						t.Fatalf("undrain: %v\n%s", err, out)
					}
				}
			}
		}
	}
}

// outputOf runs a command, and does not wait for what it leaves in the background.
func outputOf(cmd *exec.Cmd) (string, error) {
	f, err := os.CreateTemp(cmd.Dir, "output")
	if err != nil {
		return "", err
	}
	defer f.Close()
	cmd.Stdout, cmd.Stderr = f, f
	err = cmd.Run()
	text, _ := os.ReadFile(f.Name())
	return string(text), err
}

var varies = regexp.MustCompile(`\b[0-9a-f]{16}\b|\bv[0-9.]+|\bcommit-\w+|\(devel\)|[0-9]+|\S+@\S+`)

func plainly(text string) string {
	return strings.Join(strings.Fields(varies.ReplaceAllString(text, "#")), " ")
}
