package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// started runs serve or agent until the node is ready, or check until it ends. It tells if the configuration was good.
func started(t *testing.T, bin, verb, dir string, args ...string) (good bool, output string) {
	t.Helper()
	log := new(outputLog)
	cmd := exec.Command(bin, append([]string{verb, "-c", "nearcast.yaml"}, args...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	var err error
	done := testhelp.Within(deadline, func() bool {
		select {
		case err = <-ended:
			return true
		default:
			good = strings.Contains(log.String(), "msg=ready") || strings.Contains(log.String(), `msg="agent started"`)
			return good
		}
	})
	if !done {
		t.Errorf("%s neither starts nor ends:\n%s", verb, log)
	}
	if good || !done {
		_ = cmd.Process.Kill()
		<-ended
		return good, log.String()
	}
	return err == nil, log.String()
}

// check accepts a configuration exactly if a node starts with it, with the same flags and as the same user. It leaves
// no files behind.
func TestCheckSaysWhatServeDoes(t *testing.T) {
	testhelp.Long(t)
	need(t, "root")
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	const zones = "zones: [{name: check.test, file: zone}]\n"
	const mesh = "regions: [{name: us, location: [38.95, -77.45], capacity: 100}]\nmesh: {listen: 127.0.0.1:0}\n"
	const fed = "zones: [{name: check.test, file: copies/zone, primaries: [{address: 192.0.2.1}]}]\n"
	for name, c := range map[string]struct {
		config string
		change func(path func(string) string) error // changes the folder; may be nil
		flags  []string
		want   string // expected in the output of both; "" if the node starts
	}{
		"an empty file":                   {config: "", want: "listen.dns: missing; accepted: addresses for DNS"},
		"a file without zones":            {config: "{}\n", flags: []string{"--dns", "127.0.0.1:0"}, want: "zones: missing; accepted: at least one zone"},
		"addresses by a flag":             {config: zones, flags: []string{"--dns", "127.0.0.1:0"}},
		"no address":                      {config: zones, want: "listen.dns: missing"},
		"a user that is not there":        {config: "user: ghost\n" + zones, flags: []string{"--dns", "127.0.0.1:0"}, want: "user: ghost; accepted: a user of this machine"},
		"a user that may read all":        {config: "user: nobody\n" + zones + mesh, flags: []string{"--dns", "127.0.0.1:0"}},
		"a user that may not read a file": {config: "user: nobody\n" + zones, flags: []string{"--dns", "127.0.0.1:0"}, change: func(path func(string) string) error { return os.Chmod(path("zone"), 0o600) }, want: "user nobody cannot read /"},
		"a user that may not read a key": {config: "user: nobody\n" + zones + strings.Replace(mesh, "}\n", ", key_file: mesh.key}\n", 1), flags: []string{"--dns", "127.0.0.1:0"}, change: func(path func(string) string) error {
			return os.WriteFile(path("mesh.key"), nil, 0o600)
		}, want: "If nearcast runs as this user, run: chown nobody /"},
		"a state folder of root's": {config: "user: nobody\n" + zones + mesh, flags: []string{"--dns", "127.0.0.1:0"}, change: func(path func(string) string) error {
			return errors.Join(os.Mkdir(path("state"), 0o755), os.Mkdir(path("state/director-0"), 0o700))
		}, want: "user nobody cannot write to"},
		"a state folder in the user's": {config: "user: nobody\n" + zones + mesh, flags: []string{"--dns", "127.0.0.1:0", "--state", "theirs/state"}, change: func(path func(string) string) error {
			return errors.Join(os.Mkdir(path("theirs"), 0o700), os.Chown(path("theirs"), nobody, nobody))
		}},
		"a state folder below another's": {config: "user: nobody\n" + zones + mesh, flags: []string{"--dns", "127.0.0.1:0", "--state", "others/state"}, change: func(path func(string) string) error {
			return errors.Join(os.Mkdir(path("others"), 0o700), os.Chown(path("others"), 1, 1))
		}, want: "others"},
		"copies in a folder to be made":    {config: "user: nobody\n" + fed, flags: []string{"--dns", "127.0.0.1:0"}},
		"copies beside the configuration":  {config: "user: nobody\n" + strings.Replace(fed, "copies/", "", 1), flags: []string{"--dns", "127.0.0.1:0"}, want: "a file in a folder that has only copies of zones"},
		"an agent":                         {config: "user: nobody\n" + zones + mesh, flags: []string{"--region", "us"}},
		"an agent without an address":      {config: zones + strings.Replace(mesh, "mesh:", "geo: {} #", 1), flags: []string{"--region", "us"}, want: "mesh.listen: missing; accepted: an address for gossip"},
		"an agent of a region that is not": {config: zones + mesh, flags: []string{"--region", "mars"}, want: "--region: mars; accepted: one of us"},
	} {
		dir, err := os.MkdirTemp("", "nearcast-check-") // other users cannot open the test's own folder
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { os.RemoveAll(dir) })
		path := func(name string) string { return filepath.Join(dir, name) }
		err = errors.Join(os.Chmod(dir, 0o755), os.WriteFile(path("nearcast.yaml"), []byte(c.config), 0o644), os.WriteFile(path("zone"), []byte(fedZone(1, "1")), 0o644))
		if c.change != nil {
			err = errors.Join(err, c.change(path))
		}
		if err != nil {
			t.Fatal(err)
		}
		before := listing(t, dir)
		checked, checks := started(t, bin, "check", dir, c.flags...)
		if after := listing(t, dir); after != before {
			t.Errorf("%s: check left behind\n%s, before\n%s", name, after, before)
		}
		verb, flags := "agent", c.flags
		if len(flags) == 0 || flags[0] != "--region" {
			verb, flags = "serve", append([]string{"--admin", "127.0.0.1:0"}, flags...)
		}
		starts, starting := started(t, bin, verb, dir, flags...)
		if strings.Contains(c.want, "copies") && strings.Contains(checks+starting, "chown") {
			t.Errorf("%s: the user would get the configuration:\n%s%s", name, checks, starting)
		}
		if checked != starts || starts != (c.want == "") || !strings.Contains(checks, c.want) || !strings.Contains(starting, c.want) {
			t.Errorf("%s: check says %v:\n%s%s says %v:\n%swant %q", name, checked, checks, verb, starts, starting, c.want)
		}
	}
}

// If check runs neither as root nor as the node's user, it says what it did not test.
func TestCheckAsAnotherUser(t *testing.T) {
	t.Parallel()
	need(t, "root")
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "nearcast-check-") // other users cannot open the test's own folder
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := func(name string) string { return filepath.Join(dir, name) }
	config := "user: daemon\nlisten: {dns: 127.0.0.1:0}\nzones: [{name: check.test, file: zone}]\nmesh: {listen: 127.0.0.1:0}\n"
	err = errors.Join(os.Chmod(dir, 0o755), os.Link(bin, path("nearcast")), os.WriteFile(path("nearcast.yaml"), []byte(config), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		mode os.FileMode // of the zone file
		want string
	}{{0o644, "good: 1 zone"}, {0o600, "zone: permission denied"}} {
		if err := errors.Join(os.RemoveAll(path("zone")), os.WriteFile(path("zone"), []byte(fedZone(1, "1")), c.mode)); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(path("nearcast"), "check", "-c", path("nearcast.yaml"))
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
		out, err := cmd.CombinedOutput()
		if (err == nil) != (c.mode == 0o644) || !strings.Contains(string(out), c.want) || !strings.Contains(string(out), "not tested: what user daemon may read and write") {
			t.Errorf("mode %v: %v\n%s", c.mode, err, out)
		}
	}
}

// The configuration in docker-compose.yml is valid with the flags of each of its nodes.
func TestCheckOfCompose(t *testing.T) {
	t.Parallel()
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	var compose struct {
		Services map[string]struct{ Command string }
	}
	text, err := os.ReadFile("../docker-compose.yml")
	if err == nil {
		err = yaml.Unmarshal(text, &compose)
	}
	if err = errors.Join(err, os.CopyFS(dir, os.DirFS("../deploy/compose"))); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(bin, "keygen", "mesh", "--out", filepath.Join(dir, "mesh.key")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	config, err := os.ReadFile(filepath.Join(dir, "nearcast.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	here := strings.NewReplacer("/key/mesh.key", "mesh.key", "/var/lib/nearcast", "state").Replace(string(config)) // replaces the paths of volumes
	if err := os.WriteFile(filepath.Join(dir, "nearcast.yaml"), []byte(here), 0o644); err != nil {
		t.Fatal(err)
	}
	nodes := 0
	for name, service := range compose.Services {
		verb, flags, _ := strings.Cut(service.Command, " -c /etc/nearcast/nearcast.yaml ")
		if verb != "serve" && verb != "agent" {
			continue
		}
		nodes++
		if good, out := started(t, bin, "check", dir, strings.Fields(flags)...); !good {
			t.Errorf("%s: %s", name, out)
		}
	}
	if want := 2 + len(regions); nodes != want {
		t.Errorf("%d nodes in docker-compose.yml, want %d", nodes, want)
	}
}

// listing returns the contents of a folder, with owners and modes.
func listing(t *testing.T, dir string) string {
	t.Helper()
	var b strings.Builder
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err == nil {
			fmt.Fprintln(&b, path, info.Mode(), info.Sys().(*syscall.Stat_t).Uid)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return b.String()
}
