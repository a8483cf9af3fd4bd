package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
)

// A zone takes the settings of the one before only if they are the same.
func TestZonesInALongList(t *testing.T) {
	_, c, err := parseText("nearcast.yaml", []byte(`zones:
  - {name: a, file: a.zone, transfer: {allow: [192.0.2.1]}}
  - {Name: b, file: b.zone, transfer: {allow: [192.0.2.1]}}
  - {name: c, file: c.zone, transfer: {allow: [192.0.2.2]}}
  - {name: d, file: d.zone, dnssec: {keys: keys}}
  - {name: e, file: e.zone}
  - {name: f}
  - {name: g, file: g.zone}
`))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, z := range c.Zones {
		got = append(got, fmt.Sprint(z.Name, " ", z.File, z.Transfer.Allow, z.DNSSEC.Keys))
	}
	if want := "a a.zone[192.0.2.1], b b.zone[192.0.2.1], c c.zone[192.0.2.2], d d.zone[]keys, e e.zone[], f [], g g.zone[]"; strings.Join(got, ", ") != want {
		t.Errorf("%q, want %s", got, want)
	}
}

// A reload shares the zones whose files have not changed, also a signed one with a service. And it leaves the parsed file as it was.
func TestReloadSharesZones(t *testing.T) {
	const config = `listen: {dns: ["127.0.0.1:0"]}
regions: [{name: eu, location: [50, 8], capacity: 1, load: {url: "http://192.0.2.1/load", json: load}}]
zones:
  - name: signed.example
    file: zone
    dnssec: {keys: keys}
    services: [{name: www, checks: [{type: http}], regions: [{region: eu, addresses: [192.0.2.1]}]}]
  - {name: other.example, file: other}
`
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		path, old := filepath.Join(dir, name), time.Now().Add(-time.Minute)
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), os.Chtimes(path, old, old)); err != nil {
			t.Fatal(err)
		}
	}
	const zone = "$TTL 60\n@ SOA ns.example.net. host 1 3600 600 604800 30\n@ NS ns.example.net.\n"
	write("nearcast.yaml", config)
	write("zone", zone)
	write("other", zone)
	keygen := newRoot()
	keygen.SetOut(io.Discard)
	keygen.SetArgs([]string{"keygen", "dnssec", "signed.example", "--out", filepath.Join(dir, "keys")})
	if err := keygen.Execute(); err != nil {
		t.Fatal(err)
	}
	s := source{path: filepath.Join(dir, "nearcast.yaml"), parsed: &lastParse{}}
	before, err := s.load(nil)
	if err != nil {
		t.Fatal(err)
	}
	write("other", zone+"new TXT record\n")
	after, err := s.load(before)
	if err != nil {
		t.Fatal(err)
	}
	if after.Set.Zones[0] != before.Set.Zones[0] || after.Set.Lacks("new.other.example") {
		t.Error("the reload must compile the second zone, and not the first one")
	}
	if _, fresh, err := parseText(s.path, []byte(config)); err != nil || !reflect.DeepEqual(fresh, s.parsed.config) {
		t.Errorf("loading has changed the parsed file: %v", err)
	}
}
