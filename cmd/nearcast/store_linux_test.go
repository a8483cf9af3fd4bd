package main

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	ll "github.com/landlock-lsm/go-landlock/landlock/syscall"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/internal/store"
)

// The node's user can write the last good copy. If the node starts with the store's version, it keeps no right that only the copy needs.
// The test starts itself again, because confinement cannot be undone.
func TestCopyGivesNoRights(t *testing.T) {
	s := source{path: os.Getenv("NEARCAST_CONFINED"), agent: "a", over: overrides{state: "state"}}
	if s.path != "" {
		_, keep, err := s.start(false, slog.New(slog.DiscardHandler))
		fmt.Printf("start: %v, %+v\nprogram: %v\n", err, keep, exec.Command("/bin/sh", "-c", "true").Run())
		os.Exit(0) // a confined test cannot write its coverage
	}
	const config = `mesh: {listen: "127.0.0.1:7946", join: ["127.0.0.1:7946"]}
regions: [{name: a, location: [1, 1], capacity: 1}]
zones: [{name: geo.example.com, file: zone, services: [{name: s, regions: [{region: a, addresses: [192.0.2.1]}]}]}]
`
	dir := filepath.Dir(layout(t, map[string]string{"nearcast.yaml": config, "zone": testZone}))
	server := httptest.NewServer(http.FileServer(http.Dir(dir)))
	defer server.Close()
	address, copies := server.URL+"/nearcast.yaml", filepath.Join(dir, "state", "store-"+s.role())
	if err := os.MkdirAll(copies, 0o700); err != nil {
		t.Fatal(err)
	}
	forged := store.Files{"zone": testZone, "nearcast.yaml": strings.Replace(config, "name: s,", "name: s, checks: [{type: icmp}, {type: exec, command: [/bin/sh]}],", 1)}
	if err := forged.Save(filepath.Join(copies, healthmesh.Fingerprint([]byte(address))+".zip")); err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, "-test.run=^TestCopyGivesNoRights$")
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "NEARCAST_CONFINED="+address)
	out, err := cmd.CombinedOutput()
	landlock, _ := ll.LandlockGetABIVersion() // 0 or less without it
	if err != nil || !strings.Contains(string(out), fmt.Sprintf("start: <nil>, %+v", rights{})) || landlock > 0 && strings.Contains(string(out), "program: <nil>") {
		t.Errorf("%v:\n%s", err, out)
	}
}
