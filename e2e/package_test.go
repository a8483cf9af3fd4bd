package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/internal/testhelp"
)

const (
	debianTime  = 20 * time.Minute // to download and unpack Debian on a busy machine
	releaseTime = 10 * time.Minute // to compile for another version, and to pack
	installTime = 2 * time.Minute
)

// An operator installs a package on a new machine, starts a director, upgrades it while clients ask, and removes it.
func TestPackages(t *testing.T) {
	testhelp.Long(t)
	need(t, "debian")
	sums := release(t, "0.1.0")
	if again := release(t, "0.1.0"); again != sums {
		t.Errorf("two releases of one commit differ:\n%s\n%s", sums, again)
	}
	d := bootDebian(t)
	d.copy("*.deb", "old.deb")
	release(t, "0.1.1")
	d.copy("*.deb", "new.deb")
	d.copy("*.rpm", "new.rpm")
	before := d.files()

	d.must("apt-get install -y /root/old.deb")
	d.must("systemctl start nearcast.service nearcast-agent@us-east.service")
	conn := d.dial("127.0.0.1:53")
	defer conn.Close()
	if r, err := exchange(conn); err != nil || len(r.Answer) != 1 {
		t.Fatalf("no address after the installation: %v, %v\n%s", r, err, d.must("journalctl --no-pager -u 'nearcast*'"))
	}

	c := d.askSteadily("127.0.0.1:53", 1000)
	d.must("apt-get install -y /root/new.deb")
	if version := d.must("dpkg-query -W -f '${Version}' nearcast"); version != "0.1.1" {
		t.Errorf("after the upgrade, the version is %s", version)
	}
	c.stop(t)

	// The sockets that systemd keeps do not stand in the way of other addresses.
	d.must("sed -i 's/^DIRECTOR_FLAGS=.*/DIRECTOR_FLAGS=--dns 0.0.0.0:53/' /etc/default/nearcast")
	d.must("systemctl restart nearcast.service")
	other := d.dial("127.0.0.2:53")
	defer other.Close()
	if r, err := exchange(other); err != nil || len(r.Answer) != 1 {
		t.Errorf("no address after a change to all addresses: %v, %v", r, err)
	}

	// The lines in OPERATING.md are enough for AF_XDP, also after a restart.
	page, err := os.ReadFile("../docs/OPERATING.md")
	if err != nil {
		t.Fatal(err)
	}
	_, lines, _ := strings.Cut(string(page), "```ini\n")
	lines, _, _ = strings.Cut(lines, "```")
	if out, err := command("nsenter", "--target", d.init, "--net", "sh", "-ec", "ip link add eth0 type veth peer name eth1; ip addr add 198.18.0.2/24 dev eth0; ip link set eth0 up; ip link set eth1 up"); err != nil {
		t.Fatal(err, out)
	}
	d.must("mkdir /run/systemd/system/nearcast.service.d && echo '" + lines + "' >/run/systemd/system/nearcast.service.d/xdp.conf && systemctl daemon-reload")
	d.must("sed -i 's/^DIRECTOR_FLAGS=.*/& --xdp eth0/' /etc/default/nearcast && systemctl restart nearcast.service && systemctl restart nearcast.service")
	var log string
	if !testhelp.Eventually(func() bool {
		log = d.must("journalctl --no-pager -u nearcast")
		return strings.Count(log, "come directly from a device") == 2
	}) {
		t.Errorf("AF_XDP is not in use:\n%s", log)
	}

	// A wrong configuration shows its error, and changes nothing.
	d.must("echo 'mistake: 1' >>/etc/nearcast/nearcast.yaml")
	if out, err := d.run("systemctl reload nearcast.service"); err == nil {
		t.Errorf("a reload with a wrong configuration succeeds: %s", out)
	}
	if r, err := exchange(conn); err != nil || len(r.Answer) != 1 {
		t.Errorf("no address after a wrong configuration: %v, %v", r, err)
	}

	d.must("apt-get purge -y nearcast")
	for name := range d.files() {
		if !before[name] {
			t.Errorf("apt purge leaves %s", name)
		}
	}
	if out, err := d.run("getent passwd nearcast || getent group nearcast"); err == nil {
		t.Errorf("apt purge leaves the user or its group: %s", out)
	}

	// The rpm has the same content. Its scripts get other arguments.
	d.must("rpm --install --nodeps /root/new.rpm")
	d.must("systemctl start nearcast.service")
	if r, err := exchange(conn); err != nil || len(r.Answer) != 1 {
		t.Errorf("no address after the installation of the rpm: %v, %v", r, err)
	}
	d.must("rpm --erase nearcast")
	if out, err := d.run("systemctl is-active nearcast.service"); err == nil {
		t.Errorf("the director of a removed rpm still runs: %s", out)
	}
}

// release makes the files of a release for this machine, and returns their checksums.
func release(t *testing.T, version string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), releaseTime)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "../deploy/release.sh", version, runtime.GOARCH).CombinedOutput(); err != nil {
		t.Fatalf("release.sh: %v\n%s", err, tail(out, 4000))
	}
	sums, err := os.ReadFile("../dist/SHA256SUMS")
	if err != nil {
		t.Fatal(err)
	}
	return string(sums)
}

// A debian is a new Debian 12 with systemd, in namespaces of its own. Its systemd 252 is the oldest that the packages support.
type debian struct {
	t    *testing.T
	root string
	init string // process of its systemd
}

func bootDebian(t *testing.T) *debian {
	t.Helper()
	d := &debian{t: t, root: filepath.Join(t.TempDir(), "root")}
	ctx, cancel := context.WithTimeout(t.Context(), debianTime)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "debootstrap", "--variant=minbase", "--include=systemd-sysv,rpm", "bookworm", d.root).CombinedOutput(); err != nil {
		t.Fatalf("debootstrap: %v\n%s", err, tail(out, 2000))
	}
	mounted, err := command("findmnt", "-t", "cgroup2", "-n", "-o", "TARGET")
	if err != nil {
		t.Fatal(err, mounted)
	}
	groups := filepath.Join(strings.Fields(mounted)[0], fmt.Sprintf("nearcast-%d", os.Getpid()))
	log := new(outputLog)
	cmd := exec.Command("./machine.sh", d.root, groups)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := d.run("journalctl --no-pager -n 60")
			t.Logf("the journal:\n%s%s", out, log)
		}
		_ = cmd.Process.Kill() // and with it all processes of the system
		_ = cmd.Wait()
		if !testhelp.Within(deadline, func() bool { return removeGroups(groups) == nil }) {
			t.Errorf("%s: %v", groups, removeGroups(groups))
		}
	})
	children := fmt.Sprintf("/proc/%d/task/%[1]d/children", cmd.Process.Pid)
	if !testhelp.Within(deadline, func() bool {
		pid, err := os.ReadFile(children)
		d.init = strings.TrimSpace(string(pid))
		if err != nil || d.init == "" {
			return false
		}
		out, _ := d.run("systemctl is-system-running")
		return strings.TrimSpace(out) == "running"
	}) {
		t.Fatalf("the system does not start:\n%s", log)
	}
	return d
}

// removeGroups removes a cgroup with all groups in it. They must be empty.
func removeGroups(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if e.IsDir() {
			err = errors.Join(err, removeGroups(filepath.Join(dir, e.Name())))
		}
	}
	return errors.Join(err, unix.Rmdir(dir))
}

// run runs a shell command in the system.
func (d *debian) run(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), installTime) // not the test's context, because it also runs after the test's end
	defer cancel()
	out, err := exec.CommandContext(ctx, "nsenter", "-t", d.init, "-a", "-r", "-w", "env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
		"DEBIAN_FRONTEND=noninteractive", "sh", "-c", script).CombinedOutput()
	return string(out), err
}

func (d *debian) must(script string) string {
	d.t.Helper()
	out, err := d.run(script)
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", script, err, tail([]byte(out), 4000))
	}
	return out
}

// copy copies the only file of a release that matches a pattern to the home of the system's root.
func (d *debian) copy(pattern, to string) {
	d.t.Helper()
	from, err := filepath.Glob("../dist/" + pattern)
	if err != nil || len(from) != 1 {
		d.t.Fatalf("files of the release for %s: %v, %v", pattern, from, err)
	}
	data, err := os.ReadFile(from[0])
	if err == nil {
		err = os.WriteFile(filepath.Join(d.root, "root", to), data, 0o600)
	}
	if err != nil {
		d.t.Fatal(err)
	}
}

// files returns the names of all files, without logs, temporary files, and the records of apt.
func (d *debian) files() map[string]bool {
	all := map[string]bool{}
	for name := range strings.Lines(d.must(`find / -xdev -regex '/tmp\|/var/\(log\|cache\|tmp\|lib/apt\|lib/dpkg\)' -prune -o -print`)) {
		all[strings.TrimSpace(name)] = true
	}
	return all
}

// dial opens a UDP socket in the system's network. All threads can use it.
func (d *debian) dial(addr string) *dns.Conn {
	d.t.Helper()
	var conn net.Conn
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
		var f *os.File
		if f, err = os.Open("/proc/" + d.init + "/ns/net"); err == nil {
			defer f.Close()
			if err = unix.Setns(int(f.Fd()), unix.CLONE_NEWNET); err == nil {
				conn, err = net.Dial("udp", addr)
			}
		}
	}()
	<-done
	if err != nil {
		d.t.Fatal(err)
	}
	return &dns.Conn{Conn: conn}
}

func exchange(conn *dns.Conn) (*dns.Msg, error) {
	r, _, err := (&dns.Client{Timeout: queryTimeout}).ExchangeWithConn(new(dns.Msg).SetQuestion("www.geo.example.com.", dns.TypeA), conn)
	return r, err
}

// steadyClients ask a server, each query once.
type steadyClients struct {
	conns   []*dns.Conn
	end     context.CancelFunc
	senders sync.WaitGroup
	readers sync.WaitGroup
	sent    atomic.Int64
	got     atomic.Int64
	longest atomic.Int64 // time until an answer
}

// askSteadily sends so many queries a second, until stop.
func (d *debian) askSteadily(addr string, rate int) *steadyClients {
	d.t.Helper()
	const clients = 20 // for all of the server's sockets
	ctx, cancel := context.WithCancel(d.t.Context())
	c := &steadyClients{end: cancel}
	for range clients {
		conn := d.dial(addr)
		c.conns = append(c.conns, conn)
		var times [1 << 16]atomic.Int64 // by ID; the test ends before they are used up
		c.senders.Go(func() {
			tick := time.NewTicker(time.Second * clients / time.Duration(rate))
			defer tick.Stop()
			for id := 0; id < len(times); id++ {
				select {
				case <-ctx.Done():
					return
				case <-tick.C:
				}
				q := new(dns.Msg).SetQuestion("www.geo.example.com.", dns.TypeA)
				q.Id = uint16(id)
				times[id].Store(time.Now().UnixNano())
				c.sent.Add(1)
				if err := conn.WriteMsg(q); err != nil {
					d.t.Errorf("a query cannot be sent: %v", err)
				}
			}
		})
		c.readers.Go(func() {
			for {
				r, err := conn.ReadMsg()
				if errors.Is(err, net.ErrClosed) {
					return
				}
				if err != nil || len(r.Answer) != 1 {
					d.t.Errorf("a bad answer: %v %v", r, err)
					continue
				}
				if at := times[r.Id].Swap(0); at != 0 {
					c.got.Add(1)
					for took := time.Now().UnixNano() - at; ; {
						longest := c.longest.Load()
						if took <= longest || c.longest.CompareAndSwap(longest, took) {
							break
						}
					}
				}
			}
		})
	}
	return c
}

// stop ends the queries, and reports those without an answer.
func (c *steadyClients) stop(t *testing.T) {
	t.Helper()
	c.end()
	c.senders.Wait()
	if !testhelp.Within(deadline, func() bool { return c.got.Load() == c.sent.Load() }) {
		t.Errorf("%d of %d queries have no answer", c.sent.Load()-c.got.Load(), c.sent.Load())
	}
	for _, conn := range c.conns {
		conn.Close()
	}
	c.readers.Wait()
	t.Logf("%d queries during the upgrade: the longest waited %v", c.sent.Load(), time.Duration(c.longest.Load()).Round(time.Millisecond))
	if time.Duration(c.longest.Load()) > time.Second {
		t.Error("a query waited for more than a second")
	}
}
