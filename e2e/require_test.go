package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/nearcast/nearcast/e2e/lab"
)

// present has a function for each requirement of tests. It returns why the requirement is not met, nil if it is.
var present = map[string]func() error{
	"dig":     func() error { return lab.Installed("dig") },
	"python3": func() error { return lab.Installed("python3") },
	"nft":     func() error { return lab.Installed("nft") }, // Debian's nftables
	"prometheus": func() error { // Debian's prometheus
		return lab.Installed("prometheus", "promtool")
	},
	"etcd": func() error { // Debian's etcd-server and etcd-client
		return lab.Installed("etcd", "etcdctl")
	},
	"root": lab.IsRoot,
	"resolvers": func() error { // Debian's unbound, pdns-recursor, bind9 and knot-resolver, and iproute2
		return lab.Installed("unbound", "pdns_recursor", "named", "kresd", "nsd", "ip")
	},
	"checkers": func() error { // Debian's zonemaster-cli and dnsviz
		return lab.Installed("zonemaster-cli", "dnsviz")
	},
	"tun": func() error { // Debian's iproute2, and a kernel with TUN devices
		_, err := exec.LookPath("ip")
		if err == nil {
			_, err = os.Stat("/dev/net/tun")
		}
		return err
	},
	"debian": func() error { // root, Debian's debootstrap, and cgroup2, to boot a system of its own
		if uid := os.Geteuid(); uid != 0 {
			return fmt.Errorf("the user is %d", uid)
		}
		if _, err := exec.LookPath("debootstrap"); err != nil {
			return err
		}
		if out, err := command("findmnt", "-t", "cgroup2"); err != nil {
			return fmt.Errorf("no cgroup2 file system: %w %s", err, out)
		}
		return nil
	},
	"acme": func() error { // Debian's pebble, lego, python3-certbot-dns-rfc2136, sqlite3 and pdns-backend-sqlite3, and the peers
		return lab.Installed("pebble", "lego", "certbot", "sqlite3", "nsupdate", "named", "knotd", "pdnsutil")
	},
	"signers": func() error { // Debian's bind9-utils, bind9-dnsutils, ldnsutils, knot-dnssecutils, knot and pdns-server
		return lab.Installed("dnssec-signzone", "dnssec-verify", "delv", "ldns-signzone", "ldns-verify-zone", "kzonecheck", "keymgr", "pdnsutil")
	},
	"docker": func() error { _, err := findCompose(); return err },
	"peers": func() error { // Debian's nsd, knot, bind9 and pdns-server with pdns-backend-bind
		for _, p := range peers() {
			if _, err := exec.LookPath(p.name); err != nil {
				return err
			}
		}
		return nil
	},
}

// need skips a test if this machine does not meet a requirement, one of the keys of present. See lab.Need.
func need(t testing.TB, what string) {
	t.Helper()
	usable, ok := present[what]
	if !ok {
		t.Fatalf("need %q: nobody knows what that is", what)
	}
	lab.Need(t, what, usable())
}

// dockerProbe is the timeout for checking if docker runs.
const dockerProbe = 10 * time.Second

// findCompose checks docker and its daemon, and returns the command for compose files.
func findCompose() ([]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), dockerProbe)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "docker", "info").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("docker info: %w: %s", err, tail(out, 300))
	}
	if _, err := exec.LookPath("docker-compose"); err == nil {
		return []string{"docker-compose"}, nil
	}
	if err := exec.CommandContext(ctx, "docker", "compose", "version").Run(); err != nil {
		return nil, fmt.Errorf("neither docker-compose nor docker compose: %w", err)
	}
	return []string{"docker", "compose"}, nil
}
