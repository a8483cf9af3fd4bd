package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/testhelp"
)

const nobody = 65534 // the same on Debian and most other systems

// Root never follows links that a director's user has made before the next start.
func TestRootFollowsNoUser(t *testing.T) {
	t.Parallel()
	need(t, "root")
	dir, err := os.MkdirTemp("", "nearcast-user-") // other users cannot open the test's own folder
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := func(name string) string { return filepath.Join(dir, name) }
	ports := freePorts(t, 3)
	config := fmt.Sprintf(`listen: {dns: [127.0.0.1:%d], admin: 127.0.0.1:%d}
user: nobody
mesh: {listen: 127.0.0.1:%d}
regions: [{name: us, location: [38.95, -77.45], capacity: 100}]
zones: [{name: user.test, file: zone, services: [{name: www, regions: [{region: us, addresses: [192.0.2.101]}]}]}]
`, ports[0], ports[1], ports[2])
	err = errors.Join(os.Chmod(dir, 0o755), os.WriteFile(path("nearcast.yaml"), []byte(config), 0o644),
		os.WriteFile(path("zone"), []byte(fedZone(1, "static")), 0o644), os.Mkdir(path("roots"), 0o755))
	if err != nil {
		t.Fatal(err)
	}
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	startServer(t, "nearcast", ports[0], []string{"user.test."}, bin, "serve", "-c", path("nearcast.yaml"))() // and stop it
	state := path(fmt.Sprintf("state/director-%d", ports[2]))
	if info, err := os.Stat(filepath.Join(state, "mesh.json")); err != nil || info.Sys().(*syscall.Stat_t).Uid != nobody {
		t.Fatalf("the user's state: %+v, %v", info, err)
	}

	// As the user could do it, if the parent folder belongs to that user, too.
	if err := errors.Join(os.Chown(path("state"), nobody, nobody), os.RemoveAll(state), os.Symlink(path("roots"), state)); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(bin, "serve", "-c", path("nearcast.yaml")).CombinedOutput()
	if want := "chown -Rh nobody: " + state; err == nil || !strings.Contains(string(out), want) {
		t.Errorf("started with another's folder for its state: %v\n%s\nwant %q", err, out, want)
	}
	info, err := os.Stat(path("roots"))
	if err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		t.Errorf("root's folder was given away: %+v, %v", info, err)
	}
	if entries, err := os.ReadDir(path("roots")); err != nil || len(entries) > 0 {
		t.Errorf("root wrote where the user's link leads: %v, %v", entries, err)
	}
}

// If a director may not read a new file, it notices by itself when this changes, for any reason.
func TestRepairedFileIsNoticed(t *testing.T) {
	t.Parallel()
	need(t, "root")
	dir, err := os.MkdirTemp("", "nearcast-user-") // other users cannot open the test's own folder
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	path := func(name string) string { return filepath.Join(dir, name) }
	ports := freePorts(t, 2)
	config := fmt.Sprintf("listen: {dns: [127.0.0.1:%d], admin: 127.0.0.1:%d}\nuser: nobody\nzones: [{name: user.test, file: zone}]\n", ports[0], ports[1])
	err = errors.Join(os.Chmod(dir, 0o755), os.WriteFile(path("nearcast.yaml"), []byte(config), 0o644), os.WriteFile(path("zone"), []byte(fedZone(1, "1")), 0o644))
	if err != nil {
		t.Fatal(err)
	}
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	log := new(outputLog)
	cmd := exec.Command(bin, "serve", "-c", path("nearcast.yaml"))
	cmd.Stderr = log
	server := fmt.Sprintf("127.0.0.1:%d", ports[0])
	ask := func(q *dns.Msg) (*dns.Msg, error) {
		r, _, err := (&dns.Client{Timeout: queryTimeout}).Exchange(q, server)
		return r, err
	}
	startCommand(t, "nearcast", cmd, []string{"user.test."}, ask)
	for i, repair := range []func(file string) error{
		func(file string) error { return os.Chmod(file, 0o644) },
		func(file string) error { return os.Chown(file, nobody, nobody) },
	} {
		serial := uint32(i + 2)
		if err := errors.Join(os.WriteFile(path("new"), []byte(fedZone(int(serial), "new")), 0o600), os.Rename(path("new"), path("zone"))); err != nil {
			t.Fatal(err)
		}
		if !testhelp.Within(deadline, func() bool { return strings.Count(log.String(), "what=reload effect=\"refused") > i }) {
			t.Fatalf("a file that nobody may read is not refused:\n%s", log)
		}
		if err := repair(path("zone")); err != nil {
			t.Fatal(err)
		}
		if !testhelp.Within(deadline, func() bool {
			r, err := ask(new(dns.Msg).SetQuestion("user.test.", dns.TypeSOA))
			return err == nil && len(r.Answer) == 1 && r.Answer[0].(*dns.SOA).Serial == serial
		}) {
			t.Errorf("version %d is not served after its repair:\n%s", serial, log)
		}
	}
}
