package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// The keys of BIND, PowerDNS and Knot DNS keep their DS records, and make a valid zone.
func TestImportedKeys(t *testing.T) {
	t.Parallel()
	need(t, "signers")
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	const pdns = `echo 'zone "x.test" { type master; file "'$PWD'/zone"; };' > zones; printf 'launch=bind\nbind-config=zones\nbind-dnssec-db=db\n' > pdns.conf
		p="pdnsutil --config-dir=."; $p create-bind-db db; $p add-zone-key x.test ksk active %s; $p export-zone-key x.test 1 > ksk; $p export-zone-ds x.test > ds; echo ksk > files`
	const knot = `k="keymgr -D $PWD/db x.test"; ksk=$($k generate algorithm=%[1]s ksk=yes); zsk=$($k generate algorithm=%[1]s ksk=no zsk=yes); $k ds > ds
		echo db/keys/$ksk.pem --zsk db/keys/$zsk.pem > files`
	const bind = `dnssec-dsfromkey $(dnssec-keygen -q -a %[1]s -f KSK -I +1y x.test) > ds; dnssec-keygen -q -a %[1]s x.test; dnssec-keygen -q -a %[1]s -G x.test; echo K*.key > files`
	for _, script := range []string{
		fmt.Sprintf(bind, "RSASHA256"), fmt.Sprintf(bind, "ECDSAP384SHA384"),
		fmt.Sprintf(pdns, "ecdsa256"), fmt.Sprintf(pdns, "2048 rsasha512"), fmt.Sprintf(pdns, "ed25519"),
		fmt.Sprintf(knot, "13"), fmt.Sprintf(knot, "8"), fmt.Sprintf(knot, "15"),
	} {
		dir := folderWith(t, "zone", fedZone(1, "text"))
		runIn(t, dir, "sh", "-ec", script)
		out := runIn(t, dir, bin, append([]string{"keys", "import", "x.test", "--out", "keys"}, strings.Fields(runIn(t, dir, "cat", "files"))...)...)
		ours := regexp.MustCompile(`\tDS\t(.*)`).FindStringSubmatch(out)
		if theirs := runIn(t, dir, "cat", "ds"); ours == nil || !strings.Contains(strings.ToUpper(theirs), ours[1]) {
			t.Fatalf("%s:\n%s\nwant one of\n%s", script, out, theirs)
		}
		serveSigned(t, dir, "x.test.")
	}
}

// Knot DNS signs two zones. The director serves the first one as it is. It signs the second one again, with a service. Both follow changes.
func TestSignedPrimary(t *testing.T) {
	t.Parallel()
	need(t, "signers")
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	dir, write := workFolder(t)
	p, zones := freePorts(t, 3), []string{"kept.test.", "again.test."}
	write("knot.conf", fmt.Sprintf(`server:
  listen: 127.0.0.1@%d
  rundir: %[2]q
database:
  storage: %[2]q
remote:
  - id: director
    address: 127.0.0.1@%[3]d
acl:
  - id: all
    address: 127.0.0.1
    action: transfer
policy:
  - id: hashed
    nsec3: on
template:
  - id: default
    file: "%[2]s/zone"
    zonefile-sync: -1
    zonefile-load: difference-no-serial
    journal-content: all
    acl: all
    notify: director
    dnssec-signing: on
    dnssec-policy: hashed
zone:
  - domain: kept.test
  - domain: again.test
`, p[0], dir, p[1]))
	write("zone", fedZone(1, "first"))
	startServer(t, "knotd", p[0], zones, "knotd", "-c", filepath.Join(dir, "knot.conf"))
	write("nearcast.yaml", fmt.Sprintf(`listen: {dns: [%s], admin: %s}
regions: [{name: us, location: [38.95, -77.45], capacity: 100}]
zones:
  - {name: kept.test, file: copies/kept, primaries: [{address: %[3]q}], transfer: {allow: [127.0.0.0/8]}}
  - {name: again.test, file: copies/again, primaries: [{address: %[3]q}], transfer: {allow: [127.0.0.0/8]}, dnssec: {keys: keys},
     services: [{name: www, regions: [{region: us, addresses: [192.0.2.101]}]}]}
`, local(p[1]), local(p[2]), local(p[0])))
	runIn(t, dir, bin, "keygen", "dnssec", "again.test", "--out", "keys")
	startServer(t, "nearcast", p[1], zones, bin, "serve", "-c", filepath.Join(dir, "nearcast.yaml"))
	for _, text := range []string{"second", "third"} {
		write("zone", fedZone(1, text)+text+" 300 A 192.0.2.9\n")
		runIn(t, dir, "knotc", "-c", "knot.conf", "-b", "-f", "zone-reload")
		for i, zone := range zones {
			var got string
			if !testhelp.Within(deadline, func() bool {
				conn, err := dns.Dial("tcp", local(p[1]))
				if err != nil {
					t.Fatal(err)
				}
				got = transferOver(t, conn, zone)
				return strings.Contains(got, text)
			}) || strings.Contains(got, "NSEC3") != (i == 0) {
				t.Fatalf("%s after the %s version:\n%s", zone, text, got)
			}
			verifyZone(t, zone, got)
		}
	}
}
