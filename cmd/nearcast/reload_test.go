package main

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/healthmesh/view"
)

// A pausedMesh runs a function in the middle of each reload.
type pausedMesh struct {
	mesh
	during func()
}

func (m pausedMesh) Adopt(*view.Plan) { m.during() }

// A reload changes zones and the rules for their transfer at the same time. A client must never get a version of a zone
// by the rules of another version.
func TestZonesAndTransferRulesChangeTogether(t *testing.T) {
	const zone = "@ 60 SOA ns h 1 1 1 60 60\n@ 60 NS ns.elsewhere.\n"
	const head = `listen: {dns: "127.0.0.1:0", admin: "127.0.0.1:0"}` + "\n"
	open, closed := head+"zones: [{name: a.test, file: open, transfer: {allow: [127.0.0.0/8]}}]\n", head+"zones: [{name: a.test, file: closed}]\n"
	path := layout(t, map[string]string{"nearcast.yaml": open, "open": zone + "public 60 A 192.0.2.1\n", "closed": zone + "secret 60 A 192.0.2.1\n"})
	s := serveFile(t, path)
	transfer := func() (names []string) {
		stream, err := new(dns.Transfer).In(new(dns.Msg).SetAxfr("a.test."), s.addr)
		if err != nil {
			t.Fatal(err)
		}
		for e := range stream {
			for _, rr := range e.RR {
				names = append(names, rr.Header().Name)
			}
		}
		return names
	}
	if len(transfer()) == 0 {
		t.Fatal("the open zone is not transferred")
	}
	reloads := 0
	s.d.mesh = pausedMesh{s.d.mesh, func() {
		reloads++
		names := transfer()
		public, secret := s.answer("public.a.test.", dns.TypeA), s.answer("secret.a.test.", dns.TypeA)
		if (len(names) > 0) != (public == "NOERROR 192.0.2.1") || (len(names) > 0) != (secret == "NXDOMAIN") {
			t.Errorf("transferred: %v; public: %s; secret: %s", names, public, secret)
		}
	}}
	for _, config := range []string{"", closed, open} { // the first reload changes nothing: after it, the director uses the mesh above
		if config != "" {
			if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := s.d.askReload(context.Background(), admin.Caller{}); err != nil {
			t.Fatal(err)
		}
	}
	s.stop()
	if reloads < 3 {
		t.Errorf("%d reloads", reloads)
	}
}

// New geographic data that would send too many people to another region is not used. But the rest of the configuration is. A higher limit accepts the data.
func TestGeographyThatMovesManyPeople(t *testing.T) {
	config := testConfig + "geo: {overrides: o.csv"
	path := layout(t, map[string]string{"nearcast.yaml": config + "}\n", "geo.example.com.zone": testZone, "o.csv": "192.0.2.0/24,us-east\n"})
	from := source{path: path}
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(filepath.Dir(path), name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	load := func(prev *loaded, wantNew bool) *loaded {
		t.Helper()
		l, err := from.load(prev)
		if err != nil {
			t.Fatal(err)
		}
		if (l.table != prev.table) != wantNew {
			t.Errorf("new geographic data: %t, want %t. %s", !wantNew, wantNew, l.refusedGeo)
		}
		return l
	}
	first := load(builtIn(), true)
	write("o.csv", "0.0.0.0/0,us-east\n::/0,us-east\n")
	second := load(first, false)
	if want := regexp.MustCompile(`^the new geographic data is not in use, because [5-9][0-9]\.[0-9] % of the world's people would get another region for www\.geo\.example\.com\. ` +
		`geo\.max_moved allows 20 %\. The largest moves: [0-9.]+ % in (IN|CN) from eu-west to us-east, .*run: nearcast accept geo$`); !want.MatchString(second.refusedGeo) {
		t.Errorf("%q does not match %s", second.refusedGeo, want)
	}
	if second.plan.Digest != first.plan.Digest {
		t.Error("other nodes are told that the new geographic data is in use")
	}
	write("nearcast.yaml", strings.Replace(config, "capacity: 200", "capacity: 250", 1)+"}\n")
	third := load(second, false)
	if third.Regions[1].Capacity != 250 || third.refusedGeo != second.refusedGeo {
		t.Errorf("capacity %v; %q", third.Regions[1].Capacity, third.refusedGeo)
	}
	write("nearcast.yaml", config+", max_moved: 100}\n")
	if l := load(third, true); l.refusedGeo != "" {
		t.Error(l.refusedGeo)
	}
}

// A configuration that only needs a restart is not called bad.
func TestReloadThatNeedsARestart(t *testing.T) {
	const config = `listen: {dns: "127.0.0.1:0", admin: "127.0.0.1:0"}` + "\nzones: [{name: a.test, file: z}"
	path := layout(t, map[string]string{"nearcast.yaml": config + "]\n", "z": "@ 60 SOA ns h 1 1 1 60 60\n@ 60 NS ns.elsewhere.\n"})
	s := serveFile(t, path)
	for more, want := range map[string]string{
		`, {name: b.test, file: /proc/copies/b, primaries: [{address: "127.0.0.1:1"}]}]`: "restart this director, so that it uses the new configuration: a new folder",
		"": "the configuration on disk has errors, and an older one stays in use: ",
	} {
		if err := os.WriteFile(path, []byte(config+more), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := s.d.askReload(context.Background(), admin.Caller{}); err == nil {
			t.Errorf("%s: no error", more)
		}
		if why := *s.d.refused.Load(); !strings.HasPrefix(why, want) {
			t.Errorf("%s, want %s", why, want)
		}
	}
}
