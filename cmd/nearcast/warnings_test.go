package main

import (
	"strings"
	"testing"
)

// There are warnings for services in which only some regions have addresses of a family, or two regions have the same one, and for regions that report
// no load.
func TestWarnings(t *testing.T) {
	const ipv6 = `:9: zones[0].services[0]: www.geo.example.com. has IPv6 addresses in us-east and none in eu-west. Resolvers`
	const load = ": regions: no load is configured for us-east, eu-west."
	for name, c := range map[string]struct {
		old, new string
		want     []string
	}{
		"IPv6 in one region":  {"", "", []string{ipv6}},
		"both in both":        {"[127.0.2.1]", `[127.0.2.1, "2001:db8:2::1"]`, nil},
		"IPv4 alone":          {`, "2001:db8:1::1"`, "", nil},
		"each another family": {`[127.0.1.1, "2001:db8:1::1"]`, `["2001:db8:1::1"]`, []string{"has IPv4 addresses in eu-west and none in us-east", ipv6}},
		"a copied address":    {`[127.0.2.1]`, `[127.0.1.1, "2001:db8:2::1"]`, []string{`:13: zones[0].services[0].regions[1]: www.geo.example.com. has 127.0.1.1 in us-east and in eu-west, so`}},
		"a country that is none": {"name: www", "name: www\n        rules: [{countries: [DE, XY], regions: [eu-west]}, {subdivisions: [US-NV, Californai], regions: [us-east]}]", []string{
			ipv6, "services[0].rules[0]: no network in the geographic database is in XY", "services[0].rules[1]: no network in the geographic database is in Californai"}},
		"one region for a net":     {"name: www", "name: www\n        ecs: off", nil},
		"no mesh":                  {"mesh: {listen: '127.0.0.1:0'}\n", "", []string{": mesh: mesh.listen is missing. So this director gets no results", ipv6}},
		"seeds of the example":     {"listen: '127.0.0.1:0'", "listen: '192.0.2.1:7946', join: ['127.0.0.1:7947'], key_file: key", []string{"no node has a key of its own", ":14: mesh.join: all of these are loopback addresses", ipv6}},
		"longitude first":          {"[38.95, -77.45]", "[-77.45, 38.95]", []string{":3: regions[0].location: us-east is in the Antarctic", ipv6}},
		"a name without a dot":     {"geo.example.com.zone", "nodot", []string{`:7: zones[0].file: the MX record of geo.example.com. names mail.example.com.geo.example.com., which does not exist. If this is a name of another zone, add its final dot`, ipv6}},
		"a mail address in an SOA": {"geo.example.com.zone", "mail", []string{`:7: zones[0].file: the mail address in the SOA has "@"`, ipv6}},
	} {
		config := strings.Replace(testConfig+"mesh: {listen: '127.0.0.1:0'}\n", c.old, c.new, 1)
		c.want = append(c.want, load)
		path := layout(t, map[string]string{
			"nearcast.yaml": config, "geo.example.com.zone": testZone, "nodot": testZone + "@ MX 10 mail.example.com\n@ MX 20 mail\nmail A 192.0.2.9\n",
			"key": "1NaQEOgqqLMZ12XJWGSNMMgbmPmOvULjqzE3aYRBHEw=\n", "mail": strings.Replace(testZone, "hostmaster", "hostmaster@example.com", 1),
		})
		l, err := source{path: path}.load(builtIn())
		if err != nil {
			t.Fatal(err)
		}
		if len(l.warnings) != len(c.want) {
			t.Errorf("%s: %q, want %q", name, l.warnings, c.want)
			continue
		}
		for i, want := range c.want {
			if !strings.Contains(l.warnings[i], want) {
				t.Errorf("%s: %s, want %s", name, l.warnings[i], want)
			}
		}
	}
}
