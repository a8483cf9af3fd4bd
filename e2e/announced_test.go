package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// Regions announce the same name, and nobody deletes the addresses of another. Answers follow distance and health. Automation removes no last address.
func TestAnnouncedNames(t *testing.T) {
	t.Parallel()
	const us, eu, ap = 0, 1, 2
	f := newFleet(t, 3, "geo.mmdb")
	for d := range directors {
		f.startDirector(d)
	}
	f.startAgent(us, 0)
	f.startAgent(eu, 0)
	f.write("names.yaml", "- {name: shop.apps.geo.example.com, addresses: [127.0.3.1]}\n")
	f.startAgent(ap, 0, "--announce", filepath.Join(f.dir, "names.yaml"))

	many := numbered("app", 100)
	f.announce(us, "shop")
	wanted := append(endpointsOf(eu, append(many, "shop")...), ednsEndpoint{DNSName: "bank.example.org", Targets: []string{addressIn(eu)}, RecordType: "A"},
		ednsEndpoint{DNSName: "evil.apps.geo.example.com", Targets: []string{"192.0.2.1"}, RecordType: "A"})
	f.until("eu-west announces its names", func() bool { return f.round(eu, 0, wanted) == nil })
	f.waitFor("shop", us, eu, ap)
	f.waitFor("app99", eu)
	if log := f.logOf(f.agent(eu, 0)); !f.gives("evil", noName) || !strings.Contains(log, "bank.example.org") || !strings.Contains(log, "it is not in announced[].addresses") {
		t.Errorf("forbidden names must be dropped with a warning:\n%s", log)
	}
	if changes, err := f.plan(eu, 0, wanted); err != nil || len(changes) > 0 {
		t.Errorf("the next round has changes: %v %v", changes, err)
	}
	f.waitStatus("agent-eu-west-0 agent eu-west")
	f.waitStatus("TLS stream")
	if out, err := f.run("explain", "app7.apps.geo.example.com", "--client", "193.0.0.1", "--server", local(f.admin[0])); err != nil || !strings.Contains(out, "announced under apps.geo.example.com by eu-west") {
		t.Errorf("explain: %v\n%s", err, out)
	}
	f.until("metrics count addresses, and not names", func() bool {
		page, _ := f.get(0, "/metrics")
		return !strings.Contains(string(page), "app7") && strings.Contains(string(page), `nearcast_service_endpoints{region="eu-west",service="announced:apps.geo.example.com.",state="up"} 1`)
	})

	end := f.watch("shop", us, eu, ap)
	f.failRegion(ap)
	f.waitFor("shop", us, eu, eu)
	f.announce(us)
	f.waitFor("shop", eu)
	f.write("names.yaml", "[]")
	f.waitStatus("ap-south 0 2")

	// external-dns sends an empty list.
	if err := f.round(eu, 0, endpointsOf(eu)); err == nil || !strings.Contains(err.Error(), "500") {
		t.Errorf("the removal of all names: %v", err)
	}
	f.waitStatus("nearcast accept region eu-west")
	f.announce(eu, many...) // the cluster is repaired, except for one name
	f.waitStatus("so they are still served: shop.apps.geo.example.com;")
	f.announce(eu, many[1:]...)
	f.waitStatus("no region announces these names any more: app0.apps.geo.example.com;")
	if !f.gives("app0", eu) {
		t.Error("an orphan has lost its address")
	}
	end()

	if out, err := f.run("accept", "name", "app1.apps.geo.example.com", "--server", local(f.admin[0])); err == nil {
		t.Errorf("a name that is announced was removed: %s", out)
	}
	f.order(1, "accept", "name", "app0.apps.geo.example.com")
	f.waitFor("app0", noName)
	f.waitFor("shop", eu)
	f.order(0, "accept", "region", "eu-west")
	f.waitFor("shop", noName) // and not the address that another region removed before
	f.waitFor("app1", eu)
	if out, err := f.run("accept", "--server", local(f.admin[1])); err != nil || out != "there is nothing to confirm\n" {
		t.Errorf("accept: %v\n%s", err, out)
	}
}

// Lists outlive crashes, lost disks and old backups.
func TestAnnouncedNamesSurvive(t *testing.T) {
	t.Parallel()
	const us, eu = 0, 1
	f := newFleet(t, 2, "geo.mmdb")
	f.startAll()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	saved := func(node, region string) []byte {
		files, _ := filepath.Glob(filepath.Join(f.state(node), "*", region+".list"))
		text, _ := os.ReadFile(strings.Join(files, ""))
		return text
	}
	waitSaved := func() {
		f.until("all nodes have the same lists on disk", func() bool {
			for node := range f.procs {
				for _, region := range f.names {
					if l := saved(node, region); l == nil || !slices.Equal(l, saved("director-0", region)) {
						return false
					}
				}
			}
			return true
		})
	}
	f.announce(us, "old")
	f.announce(eu, "old")
	f.waitFor("old", us, eu, eu)
	waitSaved()
	backup := filepath.Join(f.dir, "backup")
	must(os.CopyFS(backup, os.DirFS(filepath.Join(f.dir, "state"))))
	restore := func(node string) {
		must(os.RemoveAll(f.state(node)))
		must(os.CopyFS(f.state(node), os.DirFS(filepath.Join(backup, node))))
	}
	f.announce(us, "old", "new")
	f.announce(eu, "old", "new")
	f.waitFor("new", us, eu, eu)
	end := f.watch("new", us, eu)

	// A list is lost, or comes back old: at agents of both kinds, and at a director.
	for region := range f.names {
		for _, damage := range []func(string){restore, func(node string) { must(os.RemoveAll(f.state(node))) }} {
			f.stop(f.agent(region, 0), syscall.SIGKILL)
			damage(f.agent(region, 0))
			f.startAgent(region, 0)
			var have []ednsEndpoint
			f.until("the agent answers external-dns", func() bool { return f.call(region, 0, "GET", "/records", nil, &have) == nil })
			if len(have) != 2 {
				t.Fatalf("external-dns sees an old list: %v", have)
			}
		}
	}
	f.stop("director-1", syscall.SIGKILL)
	restore("director-1")
	f.startDirector(1)
	f.waitFor("new", us, eu, eu)

	// An agent is killed while external-dns writes. The change is whole or absent, and the region's other agent goes on.
	f.startAgent(eu, 1)
	for round := range 3 {
		batch := numbered(fmt.Sprintf("round%d-", round), 20)
		var have []ednsEndpoint
		f.until("the agent answers external-dns", func() bool { return f.call(eu, 0, "GET", "/records", nil, &have) == nil })
		done := make(chan error)
		go func() {
			done <- f.call(eu, 0, "POST", "/records", map[string]any{"create": endpointsOf(eu, batch...)}, nil)
		}()
		time.Sleep(rand.N(3 * time.Millisecond)) // any moment must do
		f.stop(f.agent(eu, 0), syscall.SIGKILL)
		<-done
		f.until("the other agent answers external-dns", func() bool { return f.call(eu, 1, "GET", "/records", nil, &have) == nil })
		if len(have)%len(batch) != 2 {
			t.Fatalf("a part of a change is in the list: %d records", len(have))
		}
		must(f.call(eu, 1, "POST", "/records", map[string]any{"create": endpointsOf(eu, batch...)}, nil))
		f.waitFor(batch[0], eu)
		f.startAgent(eu, 0)
	}
	waitSaved()
	end()

	// All processes restart. A director serves the names before any agent runs, and still knows that an address fails.
	f.failRegion(us)
	f.waitFor("new", eu)
	for _, d := range []string{"director-0", "director-1"} {
		f.stop(d, syscall.SIGTERM)
	}
	for node := range f.procs {
		f.stop(node, syscall.SIGKILL)
	}
	end = f.watch("new", eu)
	f.startDirector(0)
	f.startDirector(1)
	f.waitFor("round2-19", eu)
	end()

	// Both directors lose their disks. The agents have the lists.
	for d := range directors {
		f.stop(directorName(d), syscall.SIGKILL)
		must(os.RemoveAll(f.state(directorName(d))))
	}
	f.healRegion(us)
	f.startAll()
	f.waitFor("new", us, eu, eu)
	f.waitFor("round2-19", eu)
}

// 20 regions announce 5,000 names. A change is in all answers within 2 s, and a director is ready within 3 s of its start. Each address has one check.
func TestManyAnnouncedNames(t *testing.T) {
	testhelp.Long(t)
	const size, total = 20, 5000
	for name, announces := range map[string]func(name, region int) bool{
		"each name in all regions": func(int, int) bool { return true },
		"each name in one region":  func(name, region int) bool { return name%size == region },
		"each name in other regions": func(name, region int) bool {
			return name%size == region || rand.New(rand.NewPCG(uint64(name), uint64(region))).IntN(4) == 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, size, "[]")
			f.startAll()
			for r := range size {
				var names []string
				for i := range total {
					if announces(i, r) {
						names = append(names, fmt.Sprint("app", i))
					}
				}
				f.announce(r, names...)
			}
			for d := range directors {
				f.until("20 addresses are up", func() bool {
					page, _ := f.get(d, "/metrics")
					return strings.Count(string(page), `service="announced:apps.geo.example.com.",state="up"} 1`) == 2*size // endpoints, and states
				})
			}
			f.until("all nodes have all lists", func() bool {
				lists, _ := filepath.Glob(filepath.Join(f.dir, "state/*/*/*.list"))
				return len(lists) == size*(size+directors)
			})

			var slowest time.Duration
			for r := range 6 {
				name, began := fmt.Sprint("new", r), time.Now()
				if err := f.call(r, 0, "POST", "/records", map[string]any{"create": endpointsOf(r, name)}, nil); err != nil {
					t.Fatal(err)
				}
				f.waitFor(name, r)
				slowest = max(slowest, time.Since(began))
			}
			f.stop("director-1", syscall.SIGTERM)
			began := time.Now()
			f.startDirector(1)
			f.until("the director answers", func() bool { a := f.lookUp(1, 0, "app4999"); return a.err == nil && a.bad() == "" })
			ready := time.Since(began)
			t.Logf("the slowest of 6 changes: %v; a director is ready after %v", slowest.Round(time.Millisecond), ready.Round(time.Millisecond))
			if slowest > 2*time.Second || ready > 3*time.Second {
				t.Error("want at most 2s and 3s")
			}
		})
	}
}
