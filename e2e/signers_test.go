package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// runIn runs a program in a folder, and returns its output. The test ends if the program fails.
func runIn(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}

// folderWith returns a new folder with one file.
func folderWith(t *testing.T, name, text string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// signers return the text of a zone with signatures.
var signers = []func(t *testing.T, zone, text string) string{
	signByDirector,
	signByBIND("ECDSAP256SHA256"),
	signByBIND("ED25519", "-3", "-"),
	signByDirector,
	signByBIND("RSASHA256", "-3", "abcd", "-H", "2", "-A"), // with opt-out
}

func signByBIND(algorithm string, args ...string) func(t *testing.T, zone, text string) string {
	return func(t *testing.T, zone, text string) string {
		t.Helper()
		dir := folderWith(t, "zone", text)
		runIn(t, dir, "dnssec-keygen", "-a", algorithm, "-f", "KSK", zone)
		runIn(t, dir, "dnssec-keygen", "-a", algorithm, zone)
		runIn(t, dir, "dnssec-signzone", append(args, "-S", "-O", "full", "-o", zone, "-f", "signed", "zone")...)
		return runIn(t, dir, "cat", "signed")
	}
}

func signByDirector(t *testing.T, zone, text string) string {
	t.Helper()
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	dir := folderWith(t, "zone", text)
	runIn(t, dir, bin, "keygen", "dnssec", zone, "--out", "keys")
	return serveSigned(t, dir, zone)
}

// serveSigned lets a director sign the file "zone" with the folder "keys". It returns the result, which the tools of three other servers have checked.
func serveSigned(t *testing.T, dir, zone string) string {
	t.Helper()
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	ports := freePorts(t, 2)
	config := fmt.Sprintf("listen: {dns: [%s], admin: %s}\nzones:\n  - {name: %s, file: %s/zone, dnssec: {keys: %[4]s/keys}, transfer: {allow: [127.0.0.0/8]}}\n", local(ports[0]), local(ports[1]), zone, dir)
	defer startServer(t, "nearcast", ports[0], []string{zone}, bin, "serve", "-c", filepath.Join(folderWith(t, "nearcast.yaml", config), "nearcast.yaml"))()
	conn, err := dns.Dial("tcp", local(ports[0]))
	if err != nil {
		t.Fatal(err)
	}
	signed := transferOver(t, conn, zone)
	verifyZone(t, zone, signed)
	return signed
}

// transferOver returns a whole zone as text, and closes the connection.
func transferOver(t *testing.T, conn *dns.Conn, zone string) string {
	t.Helper()
	parts, err := (&dns.Transfer{Conn: conn}).In(new(dns.Msg).SetAxfr(zone), "")
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for p := range parts {
		if p.Error != nil {
			t.Fatal(p.Error)
		}
		for _, rr := range p.RR {
			lines = append(lines, strings.Replace(rr.String(), "CLASS1", "IN", 1)+"\n")
		}
	}
	return strings.Join(lines[:len(lines)-1], "")
}

// verifyZone lets BIND, ldns and Knot DNS check a signed zone.
func verifyZone(t *testing.T, zone, text string) {
	t.Helper()
	dir := folderWith(t, "signed", text)
	runIn(t, dir, "dnssec-verify", "-z", "-o", zone, "signed")
	runIn(t, dir, "ldns-verify-zone", "signed")
	if strings.Count(text, "\tDNSKEY\t257") == 1 { // Knot DNS 3.2 refuses two keys with these flags, also if BIND has signed the zone
		runIn(t, dir, "kzonecheck", "-d", "on", "-o", zone, "signed")
	}
}
