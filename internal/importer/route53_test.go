package importer

import (
	"fmt"
	"strings"
	"testing"
)

// The tests of cmd/nearcast compare the answers of imported zones. These are about input that has no exact counterpart.

func set(name, typ, value, more string) string {
	return fmt.Sprintf(`{"Name": %q, "Type": %q, "TTL": 60, "ResourceRecords": [{"Value": %q}]%s}`, name, typ, value, more)
}

func alias(name, target, more string) string {
	return fmt.Sprintf(`{"Name": %q, "Type": "A", "AliasTarget": {"DNSName": %q, "EvaluateTargetHealth": true}%s}`, name, target, more)
}

func id(name, more string) string { return fmt.Sprintf(`, "SetIdentifier": %q, %s`, name, more) }

var soa = set("z.", "SOA", "ns.example. h.example. 1 7200 900 1209600 60", "")

func pageOf(more string, sets ...string) string {
	return `{"ResourceRecordSets": [` + strings.Join(sets, ",") + "]" + more + "}"
}

const testChecks = `{"HealthChecks": [
	{"Id": "tcp", "HealthCheckConfig": {"Type": "TCP", "Port": 25, "IPAddress": "192.0.2.1"}},
	{"Id": "web", "HealthCheckConfig": {"Type": "HTTP", "IPAddress": "192.0.2.2"}},
	{"Id": "off", "HealthCheckConfig": {"Type": "HTTP", "Disabled": true}},
	{"Id": "not", "HealthCheckConfig": {"Type": "HTTP", "Inverted": true}},
	{"Id": "sum", "HealthCheckConfig": {"Type": "CALCULATED"}}]}`

func TestNotes(t *testing.T) {
	pair := func(a, b string) []string {
		return []string{set("w.z.", "A", "192.0.2.1", id("a", a)), set("w.z.", "A", "192.0.2.2", id("b", b))}
	}
	checked := func(a, b string) []string {
		return pair(`"Weight": 1, "HealthCheckId": "`+a+`"`, `"Weight": 1, "HealthCheckId": "`+b+`"`)
	}
	const primary, secondary, elb = `"Failover": "PRIMARY"`, `"Failover": "SECONDARY"`, "lb.eu-west-1.elb.amazonaws.com."
	latencies := pair(`"Region": "us-east-1"`, `"Region": "eu-west-1"`)
	huge := []string{set("n30.z.", "A", "192.0.2.1", "")}
	for i := range 30 {
		for _, name := range []string{"a", "b"} {
			huge = append(huge, alias(fmt.Sprintf("n%d.z.", i), fmt.Sprintf("n%d.z.", i+1), id(name, `"Weight": 1`)))
		}
	}
	for _, c := range []struct {
		sets       []string
		kind       Kind
		note, kept string // a part of a note, and a part of the files
	}{
		{[]string{alias("z.", elb, "")}, Missing, "z. A: the alias to lb.eu-west-1.elb.amazonaws.com needs a CNAME, but the zone's own name", ""},
		{[]string{alias("w.z.", elb, ""), set("w.z.", "TXT", `"x"`, "")}, Missing, "also has records of other types", `"x"`},
		{[]string{alias("w.z.", elb, id("a", primary)), alias("w.z.", "b.example.", id("b", secondary))}, Missing, "EvaluateTargetHealth", "region: eu-west-1"},
		{[]string{alias("w.z.", elb, id("a", primary)), set("w.z.", "A", "192.0.2.1", id("b", secondary))}, Missing, `w.z. A "b": some records have addresses`, ""},
		{[]string{alias("a.z.", "b.z.", ""), alias("b.z.", "a.z.", "")}, Missing, "loop", ""},
		{[]string{alias("a.z.", "b.z.", "")}, Missing, "b.z. has no A record", ""},
		{huge, Missing, "more than 2000 record sets", ""},
		{append(latencies, alias("z.", "w.z.", id("a", `"Weight": 1`))), Missing, "cannot express this tree", "name: w"},
		{append(latencies, alias("t.z.", "w.z.", id("a", `"Weight": 1`))), Differs, "cannot express this tree", "cname: w.z"},
		{append(latencies, set("w.z.", "AAAA", "2001:db8::1", id("a", primary))), Missing, `w.z. AAAA "a": a service has one policy`, "[192.0.2.1]"},
		{append(latencies, set("w.z.", "AAAA", "2001:db8::1", id("x", `"Region": "eu-west-1"`))), Differs, `"a" get no IPv6`, "[192.0.2.2, '2001:db8::1']"},
		{append(latencies, set("w.z.", "NS", "ns.example.", "")), Missing, "delegates w.z.", ""},
		{latencies, Guessed, "region eu-west-1: the location is Dublin", ""},
		{latencies, Guessed, "capacity 100", ""},
		{pair(`"Region": "us-east-1"`, `"Region": "xx-north-9"`), Missing, "region xx-north-9: the import does not know where", ""},
		{pair(`"GeoProximityLocation": {"AWSRegion": "us-east-1", "Bias": 50}`, `"GeoProximityLocation": {"AWSRegion": "eu-west-1"}`), Guessed, "the bias 50", "bias_km: 1822"},
		{pair(`"GeoLocation": {"CountryCode": "DE"}`, `"GeoLocation": {"CountryCode": "FR"}`), Differs, "no default record", ""},
		{pair(`"CidrRoutingConfig": {"LocationName": "x"}`, `"CidrRoutingConfig": {"LocationName": "*"}`), Missing, `w.z. A "a"`, "A\t192.0.2.2"},
		{pair(`"NewPolicy": 1`, `"NewPolicy": 2`), Differs, `ignores the key "NewPolicy"`, "A\t192.0.2.1"},
		{[]string{set("w.z.", "TXT", `"a"`, id("a", `"Weight": 1`)), set("w.z.", "TXT", `"b"`, id("b", `"Weight": 2`))}, Missing, `w.z. TXT "a": nearcast steers only`, `"b"`},
		{[]string{set("w.z.", "A", "0.0.0.0", id("a", `"Weight": 1`))}, Missing, "the address of a host", ""},
		{[]string{set(`\100.z.`, "A", "192.0.2.1", id("a", `"Weight": 1`))}, Missing, "the name of a service", ""},
		{[]string{set("w.z.", "A", "192.0.2.1\n$INCLUDE /etc/passwd", "")}, Missing, "not valid", ""},
		{[]string{set("w.other.", "A", "192.0.2.1", "")}, Missing, "not in the zone", ""},
		{[]string{strings.Replace(latencies[0], "60", "0", 1), latencies[1]}, Differs, "The records have 0 to 60 s", "ttl: 1\n"},
		{checked("tcp", "web"), Differs, "different health checks", "need: any"},
		{checked("tcp", "tcp"), Differs, `checks "192.0.2.1" for the record "b"`, "check: {type: tcp, port: 25,"},
		{checked("tcp", "off"), Differs, `"b" has no health check`, ""},
		{checked("tcp", "not"), Missing, "is inverted", ""},
		{checked("tcp", "sum"), Missing, `"CALCULATED"`, ""},
		{checked("tcp", "gone"), Missing, "is in no file", ""},
		{nil, Differs, `health check "web": no service uses it`, ""},
	} {
		r, err := Route53([]Input{{"records", []byte(pageOf("", append(c.sets, soa)...))}, {"checks", []byte(testChecks)}})
		if err != nil {
			t.Errorf("%s: %v", c.note, err)
			continue
		}
		_, list, _ := strings.Cut(r.Report(), headings[c.kind])
		list, _, _ = strings.Cut(list, "\n\n")
		if files := r.ZoneFile() + r.Config(); !strings.Contains(list, c.note) || !strings.Contains(files, c.kept) {
			t.Errorf("want the note %q, and %q in the files:\n%s\n%s", c.note, c.kept, r.Report(), files)
		}
	}
}

func TestPages(t *testing.T) {
	w := set("w.z.", "A", "192.0.2.1", "")
	first := pageOf(`, "IsTruncated": true, "NextRecordName": "w.z.", "NextRecordType": "A"`, soa)
	for text, want := range map[string]string{
		first + pageOf("", w):                  "",
		pageOf("", soa, w) + pageOf("", w):     "",
		first:                                  "in: the next page is missing. It begins with w.z. A",
		pageOf(`, "NextToken": "abc"`, soa):    "the last page is missing",
		pageOf("", w):                          "no file has the SOA",
		"":                                     "in: the file is empty",
		"{\nRESOURCERECORDSETS":                "in: line 2:",
		`{"HostedZones": []}`:                  "neither",
		pageOf("", set("a..z.", "A", "1", "")): "in: ResourceRecordSets[0]",

		pageOf("", soa, set("y.", "SOA", "", "")):           "two zones",
		pageOf("", soa, w, set("w.z.", "A", "1.1.1.1", "")): "differs from an earlier copy",
	} {
		r, err := Route53([]Input{{"in", []byte(text)}})
		if want == "" && (err != nil || len(r.records) != 2) || want != "" && !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

// No input makes the import panic.
func FuzzRoute53(f *testing.F) {
	f.Add(pageOf("", soa, alias("z.", "w.z.", id("a", `"Region": "us-east-1"`)), set("w.z.", "A", "192.0.2.1", id("a", `"Weight": 1, "HealthCheckId": "web"`)),
		set("w.z.", "AAAA", "2001:db8::1", ""), set(`\052.z.`, "CNAME", "a.example", id("a", `"GeoLocation": {"CountryCode": "*"}`))))
	f.Add(pageOf("", soa, set("w.z.", "CNAME", ".", id("a", `"Weight": 1`)), set("x.z.", "A", `\# 0`, id("a", `"Weight": 1`)), set("y.z.", "A", "; x", "")))
	f.Fuzz(func(_ *testing.T, text string) {
		if r, err := Route53([]Input{{"in", []byte(text)}, {"checks", []byte(testChecks)}}); err == nil {
			_ = r.Config() + r.ZoneFile() + r.Report()
		}
	})
}
