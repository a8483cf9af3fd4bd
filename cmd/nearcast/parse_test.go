package main

import (
	"fmt"
	"strings"
	"testing"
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
