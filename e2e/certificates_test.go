package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/testhelp"
)

const updateSecret = "c2VjcmV0LW9mLXRoZS10ZXN0cy1mb3ItdXBkYXRlcy0="

// guideBlock returns the block of docs/CERTIFICATES.md that has a text, with the secret filled in.
func guideBlock(t *testing.T, has string) string {
	t.Helper()
	page, err := os.ReadFile("../docs/CERTIFICATES.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?s)( *)```\\w+(\n.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[2], has) {
			return regexp.MustCompile(`\bSECRET\b`).ReplaceAllString(strings.ReplaceAll(block[2], "\n"+block[1], "\n"), updateSecret)
		}
	}
	t.Fatalf("the page has no block with %q", has)
	return ""
}

// newChallengeFleet starts a fleet with the configuration of the guide. All regions serve www.apps and *.apps.
func newChallengeFleet(t *testing.T) *fleet {
	f := newFleet(t, len(regions), "geo.mmdb")
	f.write("acme.key", updateSecret)
	configs, _ := filepath.Glob(filepath.Join(f.dir, "[ad][gi]*.yaml"))
	for _, path := range configs {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		f.write(filepath.Base(path), regexp.MustCompile(`\nzones:\n.*\n.*\n`).ReplaceAllString(string(text), guideBlock(t, "challenges:")))
	}
	f.startAll()
	for r := range regions {
		f.announce(r, "www", "*")
	}
	for d := range directors {
		f.waitHeard(d, len(regions))
		f.until("the name is served", func() bool { return f.lookUp(d, 0, "www").addrs != nil })
	}
	f.waitStatus("director-0 director")
	f.waitStatus("director-1 director")
	return f
}

// signedExchange sends a message with a key, and verifies the signature of the reply. Without a key, it signs nothing.
func signedExchange(network string, port int, key string, m *dns.Msg) (*dns.Msg, error) {
	m = m.Copy().SetEdns0(1232, false)
	if key != "" {
		m.SetTsig(key, dns.HmacSHA256, 300, time.Now().Unix())
	}
	r, _, err := (&dns.Client{Net: network, Timeout: deadline, TsigSecret: map[string]string{key: updateSecret}}).Exchange(m, local(port))
	return r, err
}

// outcome returns the code and the extended error of a reply.
func outcome(r *dns.Msg, err error) string {
	if err != nil {
		return err.Error()
	}
	text := dns.RcodeToString[r.Rcode]
	if opt := r.IsEdns0(); opt != nil {
		for _, o := range opt.Option {
			if e, ok := o.(*dns.EDNS0_EDE); ok {
				text += " " + e.ExtraText
			}
		}
	}
	return text
}

// updateOf returns an update of geo.example.com. Each change is a record after "+" (add it), "-" (delete it) or "!" (delete all of its name and type).
func updateOf(changes ...string) *dns.Msg {
	m := new(dns.Msg).SetUpdate("geo.example.com.")
	for _, c := range changes {
		rr, err := dns.NewRR("$ORIGIN geo.example.com.\n" + c[1:])
		if err != nil {
			panic(err)
		}
		map[byte]func([]dns.RR){'+': m.Insert, '-': m.Remove, '!': m.RemoveRRset}[c[0]]([]dns.RR{rr})
	}
	return m
}

// textsAt returns the TXT records of a name in geo.example.com, sorted.
func textsAt(port int, name string) string {
	r, err := signedExchange("tcp", port, "", new(dns.Msg).SetQuestion(name+".geo.example.com.", dns.TypeTXT))
	if err != nil {
		return err.Error()
	}
	var all []string
	for _, rr := range r.Answer {
		all = append(all, rr.(*dns.TXT).Txt...)
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// transferWith returns the records that a key gets in a transfer.
func transferWith(t *testing.T, port int, key string) (records []dns.RR) {
	t.Helper()
	q := new(dns.Msg).SetAxfr("geo.example.com.").SetTsig(key, dns.HmacSHA256, 300, time.Now().Unix())
	parts, err := (&dns.Transfer{TsigSecret: map[string]string{key: updateSecret}}).In(q, local(port))
	if err != nil {
		t.Fatal(err)
	}
	for p := range parts {
		if p.Error != nil {
			t.Fatal(p.Error)
		}
		records = append(records, p.RR...)
	}
	return records
}

func TestChallenges(t *testing.T) {
	t.Parallel()
	f := newChallengeFleet(t)
	const name = "_acme-challenge.shop.apps"
	send := func(network string, d int, want string, changes ...string) {
		t.Helper()
		if got := outcome(signedExchange(network, f.dns[d], "acme.", updateOf(changes...))); !strings.HasPrefix(got, want) {
			t.Fatalf("%q: %s, want %s", changes, got, want)
		}
	}
	served := func(want string) { // it does not wait: the reply to the update has promised this
		t.Helper()
		for d := range directors {
			if got := textsAt(f.dns[d], name); got != want {
				t.Fatalf("director %d serves %q, want %q", d, got, want)
			}
		}
	}

	// cert-manager adds and deletes single records over UDP.
	send("udp", 0, "NOERROR", "+"+name+" 60 TXT one")
	send("udp", 1, "NOERROR", "+"+name+" 60 TXT two")
	send("udp", 1, "NOERROR", "+"+name+" 60 TXT two")
	served("one two")
	if a := f.lookUp(0, 0, "shop"); a.addrs == nil {
		t.Errorf("the challenge hides the wildcard: %+v", a)
	}
	send("udp", 1, "NOERROR", "-"+name+" TXT one")
	served("two")
	// Caddy replaces all records over TCP.
	send("tcp", 0, "NOERROR", "!"+name+" TXT x", "+"+name+" 0 TXT three")
	served("three")

	send("udp", 0, "REFUSED the zone has no primary", "+"+name+" 60 TXT no", "+other 60 TXT no")
	send("udp", 0, "REFUSED this name belongs to a service", "+www.apps 60 A 192.0.2.1")
	send("udp", 0, "REFUSED a challenge is one TXT string", "+"+name+" 60 TXT two strings")
	send("udp", 0, "REFUSED this server has no zone", "+_acme-challenge.example.net. 60 TXT no")
	if got := outcome(signedExchange("udp", f.dns[0], "", updateOf("+"+name+" 60 TXT no"))); !strings.HasPrefix(got, "REFUSED sign the update") {
		t.Errorf("without a key: %s", got)
	}
	served("three")

	// A director that hangs cannot confirm.
	hung := f.procs[directorName(1)].cmd.Process
	if err := hung.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	f.until("the director hangs", func() bool {
		_, _, err := (&dns.Client{Timeout: 100 * time.Millisecond}).Exchange(new(dns.Msg).SetQuestion("geo.example.com.", dns.TypeSOA), local(f.dns[1]))
		return err != nil
	})
	send("udp", 0, "SERVFAIL these directors did not confirm it in time: director-1", "+"+name+" 60 TXT four")
	f.stop(directorName(1), syscall.SIGKILL)
	if err := os.RemoveAll(filepath.Join(f.state(directorName(1)), "challenges")); err != nil {
		t.Fatal(err)
	}
	f.startDirector(1)
	f.until("the director answers", func() bool { return f.lookUp(1, 0, "www").err == nil })
	served("four three")
	f.until("the same update succeeds", func() bool {
		return outcome(signedExchange("udp", f.dns[0], "acme.", updateOf("+"+name+" 60 TXT four"))) == "NOERROR"
	})

	for d := range directors {
		f.stop(directorName(d), syscall.SIGTERM)
	}
	f.startDirector(0)
	f.until("a director that starts alone has the challenges", func() bool { return textsAt(f.dns[0], name) == "four three" })
}

// startResolver returns the port of a server that asks the directors in turn, as the resolver of an authority does. It believes the first one that replies without SERVFAIL.
func (f *fleet) startResolver() int {
	port := freePorts(f.t, 1)[0]
	var turn atomic.Int64
	handler := dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		first := int(turn.Add(1))
		for i := range directors {
			if r, _, err := (&dns.Client{Timeout: queryTimeout}).Exchange(q, local(f.dns[(first+i)%directors])); err == nil && r.Rcode != dns.RcodeServerFailure {
				r.RecursionAvailable = true
				_ = w.WriteMsg(r) // the authority then reports the failure
				return
			}
		}
	})
	for _, network := range []string{"udp", "tcp"} {
		started, ended := make(chan struct{}), make(chan error, 1)
		s := &dns.Server{Addr: local(port), Net: network, Handler: handler, NotifyStartedFunc: func() { close(started) }}
		go func() { ended <- s.ListenAndServe() }()
		select {
		case <-started:
			f.t.Cleanup(func() { _ = s.Shutdown(); <-ended })
		case err := <-ended:
			f.t.Fatal(err)
		}
	}
	return port
}

// startPebble starts a certificate authority, and returns the address of its directory. The file pebble.pem has its certificate for HTTPS.
func (f *fleet) startPebble(resolver int) string {
	https := httptest.NewTLSServer(nil) // only for its certificate
	https.Close()
	key, err := x509.MarshalPKCS8PrivateKey(https.TLS.Certificates[0].PrivateKey)
	if err != nil {
		f.t.Fatal(err)
	}
	f.write("pebble.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: https.Certificate().Raw})))
	f.write("pebble.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	address := local(freePorts(f.t, 1)[0])
	f.write("pebble.json", fmt.Sprintf(`{"pebble": {"listenAddress": %q, "certificate": "pebble.pem", "privateKey": "pebble.key"}}`, address))
	cmd := exec.Command("pebble", "-config", "pebble.json", "-dnsserver", local(resolver))
	cmd.Dir, cmd.Env = f.dir, append(os.Environ(), "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0")
	if err := cmd.Start(); err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	f.until("pebble listens", func() bool {
		conn, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true})
		return err == nil && conn.Close() == nil
	})
	return "https://" + address + "/dir"
}

// certbot and lego get certificates with the commands of docs/CERTIFICATES.md. The authority asks any director, and the clients do not wait for the records to spread.
func TestCertificates(t *testing.T) {
	testhelp.Long(t) // runs more than 50 clients
	need(t, "acme")
	f := newChallengeFleet(t)
	resolver := f.startResolver()
	directory := f.startPebble(resolver)
	f.write("nearcast.ini", strings.NewReplacer("192.0.2.1", "127.0.0.1", "= 53", fmt.Sprint("= ", f.dns[0])).Replace(guideBlock(t, "dns_rfc2136_server")))
	var runs atomic.Int64
	obtain := func(client, name string) {
		name, dir := name+".apps.geo.example.com", fmt.Sprint("client-", runs.Add(1))
		script, certificate := guideBlock(t, "certbot certonly"), filepath.Join(dir, "live", "*", "cert.pem")
		if client == "lego" {
			script, certificate = guideBlock(t, "lego --accept-tos"), filepath.Join(dir, "certificates", "*.com.crt")
		}
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", strings.NewReplacer(
			"www.geo.example.com", "'"+name+"'", "192.0.2.1:53", local(f.dns[0]),
			"certonly", fmt.Sprintf("certonly -n --agree-tos --register-unsafely-without-email --server %s --config-dir %s --work-dir %[2]s --logs-dir %[2]s", directory, dir),
			"lego ", fmt.Sprintf("lego --server %s --path %s --dns.resolvers %s --dns.disable-cp ", directory, dir, local(resolver)),
		).Replace(script))
		cmd.Dir, cmd.Env = f.dir, append(os.Environ(), "REQUESTS_CA_BUNDLE=pebble.pem", "LEGO_CA_CERTIFICATES=pebble.pem", "no_proxy=127.0.0.1")
		out, err := cmd.CombinedOutput()
		files, _ := filepath.Glob(filepath.Join(f.dir, certificate))
		if err != nil || len(files) != 1 {
			t.Errorf("%s for %s: %v\n%s", client, name, err, out)
			return
		}
		text, _ := os.ReadFile(files[0])
		if block, _ := pem.Decode(text); block == nil {
			t.Errorf("%s has no certificate", files[0])
		} else if c, err := x509.ParseCertificate(block.Bytes); err != nil || !slices.Equal(c.DNSNames, []string{name}) {
			t.Errorf("%s is not for %s: %v", files[0], name, err)
		}
	}
	both := func(name string) {
		obtain("certbot", name)
		obtain("lego", name)
	}

	both("www")
	both("*")
	if got := textsAt(f.dns[1], "_acme-challenge.www.apps"); got != "" {
		t.Errorf("the clients have removed their records, but %q stays", got)
	}

	f.stop(f.agent(0, 0), syscall.SIGKILL)
	for _, b := range f.backends[0] {
		b.stop()
	}
	f.waitStatus(f.names[0] + " down")
	both("www")

	var clients sync.WaitGroup
	var obtained atomic.Bool
	clients.Go(func() {
		for i := range 3 {
			both(fmt.Sprint("restart", i))
		}
		obtained.Store(true)
	})
	restarts := 0
	for ; !obtained.Load(); restarts++ {
		f.stop(directorName(1), syscall.SIGTERM)
		f.startDirector(1)
		f.until("the director answers", func() bool { return f.lookUp(1, 0, "www").err == nil })
	}
	clients.Wait()
	t.Logf("6 certificates during %d restarts of a director", restarts)

	for i := range 50 {
		clients.Go(func() { obtain([]string{"certbot", "lego", "lego", "lego", "lego"}[i%5], fmt.Sprint("many", i)) })
	}
	clients.Wait()
}

// After NOERROR, no director denies the record: neither one that stops, nor one that starts. It may fail to answer, because resolvers then ask another one.
func TestChallengesDuringRestarts(t *testing.T) {
	t.Parallel()
	f := newChallengeFleet(t)
	var phase atomic.Value
	var client sync.WaitGroup
	phase.Store("runs")
	client.Go(func() {
		for i := 0; phase.Load() != "done"; i++ {
			name := fmt.Sprint("_acme-challenge.n", i, ".apps")
			if outcome(signedExchange("udp", f.dns[0], "acme.", updateOf("+"+name+" 60 TXT token"))) != "NOERROR" {
				continue
			}
			r, _, err := (&dns.Client{Timeout: queryTimeout}).Exchange(new(dns.Msg).SetQuestion(name+".geo.example.com.", dns.TypeTXT), local(f.dns[1]))
			if err == nil && r.Rcode != dns.RcodeServerFailure && len(r.Answer) == 0 {
				t.Errorf("the director that %s denies %s", phase.Load(), name)
			}
			time.Sleep(30 * time.Millisecond) // the table has room for a limited number
		}
	})
	defer client.Wait()
	defer phase.Store("done")
	for range 4 {
		phase.Store("stops")
		f.stop(directorName(1), syscall.SIGTERM)
		phase.Store("starts")
		f.startDirector(1)
		f.until("the director answers", func() bool { return f.lookUp(1, 0, "www").err == nil })
	}
}
