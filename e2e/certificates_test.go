package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// The configurations of BIND and nearcast in docs/OPERATING.md work together: a client for certificates updates the primary, and the director gives the
// record to the authority.
func TestCertificatesOverDNS(t *testing.T) {
	testhelp.Long(t) // BIND tells the director of a change only after 5 s
	t.Parallel()
	need(t, "peers")
	page, err := os.ReadFile("../docs/OPERATING.md")
	if err != nil {
		t.Fatal(err)
	}
	example := func(language string) string {
		block := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindSubmatch(page)
		if block == nil {
			t.Fatalf("the page has no example for %s", language)
		}
		return strings.ReplaceAll("\n"+string(block[1]), "\n   ", "\n") // it is part of a list
	}
	dir, write := workFolder(t)
	bin, err := nearcast()
	if err != nil {
		t.Fatal(err)
	}
	p := freePorts(t, 3)
	bind, ours, admin := p[0], p[1], p[2]

	write("geo.example.com.zone", fedZone(1, "first"))
	write("named.conf", fmt.Sprintf(`options { directory %[1]q; pid-file none; listen-on port %[2]d { 127.0.0.1; }; listen-on-v6 { none; }; recursion no; notify explicit; };
controls { };
`, dir, bind)+strings.NewReplacer(
		"/var/lib/bind", dir, "allow-transfer { 192.0.2.1; 192.0.2.2; }", "allow-transfer { 127.0.0.1; }", "also-notify { 192.0.2.1; 192.0.2.2; }", fmt.Sprintf("also-notify { 127.0.0.1 port %d; }", ours),
	).Replace(example("named")))
	startServer(t, "named", bind, []string{"geo.example.com."}, "named", "-f", "-c", filepath.Join(dir, "named.conf"))

	write("nearcast.yaml", fmt.Sprintf("listen: {dns: [127.0.0.1:%d], admin: 127.0.0.1:%d}\n", ours, admin)+
		strings.NewReplacer("192.0.2.9", fmt.Sprintf("127.0.0.1:%d", bind), "/var/lib/nearcast", dir).Replace(example("yaml")))
	startServer(t, "nearcast", ours, []string{"geo.example.com."}, bin, "serve", "-c", filepath.Join(dir, "nearcast.yaml"))

	secret := regexp.MustCompile(`secret "(.*)"`).FindStringSubmatch(example("named"))[1]
	write("update", fmt.Sprintf("server 127.0.0.1 %d\nzone geo.example.com.\nupdate add _acme-challenge.www.geo.example.com. 60 TXT token\nsend\n", bind))
	if out, err := command("nsupdate", "-y", "hmac-sha256:certificates:"+secret, filepath.Join(dir, "update")); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var reply *dns.Msg
	if !testhelp.Within(deadline, func() bool {
		reply, _, err = (&dns.Client{Timeout: queryTimeout}).Exchange(new(dns.Msg).SetQuestion("_acme-challenge.www.geo.example.com.", dns.TypeTXT), fmt.Sprintf("127.0.0.1:%d", ours))
		return err == nil && len(reply.Answer) == 1
	}) {
		t.Fatalf("the director has no such record: %v %v", reply, err)
	}
}
