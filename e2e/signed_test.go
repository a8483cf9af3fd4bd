package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/testhelp"
)

func needValidators(t *testing.T) {
	for _, what := range []string{"root", "resolvers", "signers"} {
		need(t, what)
	}
}

// signedQuestions begin with names that do not exist. So resolvers have their proofs in the cache when they get the questions for the neighbours.
var signedQuestions = []struct {
	name  string
	qtype uint16
	want  string // a regular expression
}{
	{"gone", dns.TypeA, "NXDOMAIN secure"},
	{"wwv", dns.TypeA, "NXDOMAIN secure"},
	{"wwx", dns.TypeA, "NXDOMAIN secure"},
	{"pa", dns.TypeA, "NXDOMAIN secure"},
	{"www", dns.TypeAAAA, "NOERROR secure"},
	{"x.apps", dns.TypeTXT, "NOERROR secure"},
	{"b.deep", dns.TypeA, "NOERROR secure"},
	{"info", dns.TypeTXT, `NOERROR secure "a static name"`},
	{"*foo", dns.TypeA, "NOERROR secure 192.0.2.9"},
	{"x.wild", dns.TypeA, "NOERROR secure 192.0.2.8"},
	{"www", dns.TypeHTTPS, `NOERROR secure 1 . alpn="h2"`},
	{"www", dns.TypeA, "NOERROR secure 192.0.2.10."},
	{"pair", dns.TypeA, "NOERROR secure 192.0.2.10."},
	{"alias", dns.TypeA, "NOERROR secure 192.0.2.10."},
	{"sho.k8s", dns.TypeA, "NXDOMAIN secure"},
	{"shop.k8s", dns.TypeAAAA, "NOERROR secure"},
	{"shop.k8s", dns.TypeA, "NOERROR secure 192.0.2.10."},
	{"x.preview.k8s", dns.TypeA, "NOERROR secure 192.0.2.10."},
	{"y.apps", dns.TypeA, "NOERROR secure 192.0.2.10."},
}

// wrongAnswers asks a resolver all questions, and returns what is wrong. With mayBeInsecure, answers need not be validated.
func (n *signedInternet) wrongAnswers(v validating, from netip.Addr, mayBeInsecure bool) (wrong []string) {
	for _, q := range signedQuestions {
		got := n.resolve(v, from, q.name, q.qtype)
		if mayBeInsecure {
			got, _, _ = strings.Cut(strings.Replace(got, "insecure", "secure", 1), " ipv4hint") // an unsigned zone has hints
		}
		if !regexp.MustCompile("^" + q.want + "$").MatchString(got) {
			wrong = append(wrong, fmt.Sprintf("%s: %s %v: %s, want %s", v.name, q.name, dns.Type(q.qtype), got, q.want))
		}
	}
	return wrong
}

// Four validating resolvers accept all answers. Those that send client subnets give each client its own region, also for names from a steered wildcard.
func TestValidators(t *testing.T) {
	testhelp.Long(t)
	needValidators(t)
	n := newSignedInternet(t, 3600)
	n.sameZone()
	update := updateOf("+_acme-challenge.www 60 TXT token").SetTsig("acme.", dns.HmacSHA256, 300, time.Now().Unix())
	n.until("the directors have the challenge", func() (ok bool) {
		n.Do(func() {
			r, _, err := (&dns.Client{TsigSecret: map[string]string{"acme.": updateSecret}}).Exchange(update.Copy(), ourServer.String()+":53")
			ok = err == nil && r.Rcode == dns.RcodeSuccess
		})
		return ok
	})
	clients := drawClients(rand.New(rand.NewPCG(1, 2)), clientCount)
	own, validators := n.regions(clients, "www."+signedZone), n.startValidators()
	made := n.signatures(0)
	for _, v := range validators {
		for _, wrong := range n.wrongAnswers(v, someClient, false) {
			t.Error(wrong)
		}
		if got := n.resolve(v, someClient, "_acme-challenge.www", dns.TypeTXT); got != `NOERROR secure "token"` {
			t.Errorf("%s: the challenge: %s", v.name, got)
		}
		wildcard := n.regions(clients, "z.apps."+signedZone)
		var wrong atomic.Int64
		n.each(clients, func(c netip.Addr) {
			for name, region := range map[string]string{"www": own[c], fmt.Sprintf("n%d.apps", c.As4()[3]%16): wildcard[c]} {
				want := "NOERROR secure " + region
				if !v.sendECS {
					want = "NOERROR secure 192.0.2.10"
				}
				if got := n.resolve(v, c, name, dns.TypeA); !strings.HasPrefix(got, want) && wrong.Add(1) <= 5 {
					t.Errorf("%s, client %v, %s: %s, want %s", v.name, c, name, got, want)
				}
			}
		})
		t.Logf("%s: %d clients, %d wrong answers", v.name, len(clients), wrong.Load())
	}
	n.write(n.dir, "delv.conf", "trust-anchors { "+regexp.MustCompile(`.*DNSKEY 257 3 13 (.*)\n`).ReplaceAllString(runIn(t, n.dir, "cat", "anchor"), `. static-key 257 3 13 "$1";`)+" };")
	if out, _ := n.Command("delv", "@"+resolverAt.String(), "-a", filepath.Join(n.dir, "delv.conf"), "pair."+signedZone).CombinedOutput(); !strings.Contains(string(out), "; fully validated") {
		t.Errorf("delv: %s", out)
	}
	if now := n.signatures(0); now != made {
		t.Errorf("queries made %d signatures", now-made)
	}
}

// All TTLs are two seconds, so days pass quickly. Four resolvers are asked all the time. No answer may be invalid.
func TestSignedLife(t *testing.T) {
	testhelp.Long(t)
	needValidators(t)
	const ttl = 2
	n := newSignedInternet(t, ttl)
	validators := n.startValidators()
	var phase atomic.Value
	var rounds, wrongs atomic.Int64
	var askers sync.WaitGroup
	phase.Store("start")
	ctx, stop := context.WithCancel(t.Context())
	for i, v := range validators {
		askers.Go(func() {
			for _, c := range drawClients(rand.New(rand.NewPCG(uint64(i), 2)), clientCount) {
				found := n.wrongAnswers(v, c, phase.Load() == "unsign")
				if rounds.Add(1); found != nil && wrongs.Add(1) <= 10 {
					t.Errorf("%s: %q", phase.Load(), found)
				}
				select {
				case <-ctx.Done():
					return
				case <-time.After(100 * time.Millisecond):
				}
			}
		})
	}
	defer askers.Wait()
	defer stop()
	age := func() { time.Sleep((ttl + 1) * time.Second) } // all caches turn over
	keys := func(want string, args ...string) (out string) {
		t.Helper()
		n.until(fmt.Sprintf("%q says %q", args, want), func() bool {
			var err error
			if out, err = n.run(append(args, "--resolver", resolverAt.String())...); err != nil {
				t.Fatalf("%q: %v\n%s", args, err, out)
			}
			return strings.Contains(out, want)
		})
		t.Logf("$ nearcast %s\n%s", strings.Join(args, " "), out)
		return out
	}
	copyKeys := func() {
		for d := range signedDirectors {
			n.copyKeys(d)
			age()
		}
	}

	phase.Store("a region fails")
	made := n.signatures(0)
	n.setEndpoint("192.0.2.102", false)
	n.waitRegions(2)
	age()
	n.setEndpoint("192.0.2.102", true)
	n.waitRegions(3)
	if now := n.signatures(0); now != made {
		t.Errorf("the failure of a region made %d signatures", now-made)
	}
	phase.Store("an endpoint flaps")
	for i := range 4 {
		n.setEndpoint("192.0.2.104", i%2 == 1)
		n.waitStatus("192.0.2.104 up", i%2)
		age()
	}
	phase.Store("a new announced name")
	n.announce(1, "shop", "*.preview", "shoe")
	n.waitServed("shoe")
	age()
	for _, v := range validators {
		if got := n.resolve(v, someClient, "shoe.k8s", dns.TypeA); got != "NOERROR secure 192.0.2.102" {
			t.Errorf("%s: the new name: %s", v.name, got)
		}
	}
	phase.Store("a drain")
	for _, order := range []string{"drain", "undrain"} {
		if out, err := n.run(order, "eu-west", "--server", ourAdmin); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		age()
	}
	phase.Store("a director restarts")
	n.stops[1]()
	n.startDirector(1)
	age()

	phase.Store("clocks are wrong")
	weeks := map[string]bool{}
	for _, days := range []int{6, -6, 0} {
		for d, sign := range []int{1, -1} {
			n.write(n.folder(d), "clock", fmt.Sprint(sign*days*86400))
		}
		age()
		age()
		weeks[strings.SplitN(n.transfer(0), "\n", 2)[0]] = true
	}
	if len(weeks) < 2 {
		t.Errorf("no new week began: %v", weeks)
	}
	n.sameZone()

	phase.Store("roll")
	keys("the delegation is good", "check", "--delegation")
	keys("The roll has begun", "keys", "roll", signedZone)
	n.copyKeys(0)
	age()
	keys("Not ready: ns2.geo.example.com (45.0.2.1).", "keys", "next")
	keys("1 of 2", "keys", "status")
	n.copyKeys(1)
	ds := dsIn(keys("The roll waits for the parent zone", "keys", "next"))
	copyKeys()
	n.sameZone()
	keys("The roll waits for the parent zone", "keys", "next")
	n.setDS(ds)
	keys("The roll is done", "keys", "next")
	copyKeys()
	n.sameZone()

	phase.Store("emergency")
	spare := dsIn(runIn(t, n.dir, n.bin, "keygen", "dnssec", signedZone, "--out", "safe"))
	file, _ := filepath.Glob(filepath.Join(n.dir, "safe", "*.key"))
	n.setDS(ds + spare)
	age()
	keys("unless this is your spare key", "check", "--delegation")
	n.write(n.folder(1), "clock", fmt.Sprint(-6*86400))
	keys("The emergency roll has begun", "keys", "roll", signedZone, "--emergency", "--spare", file[0])
	copyKeys()
	keys("takes the place of the old keys", "keys", "next")
	copyKeys()
	keys("Then remove all DS", "keys", "next")
	n.setDS(spare)
	keys("The roll is done", "keys", "next")
	copyKeys()

	phase.Store("unsign")
	keys("Remove the DS record", "keys", "unsign", signedZone)
	copyKeys()
	keys("The zone stays signed until", "keys", "next")
	n.setDS("")
	keys("All keys are retired", "keys", "next")
	copyKeys()
	if zone := n.transfer(1); strings.Contains(zone, "RRSIG") || strings.Contains(zone, "DNSKEY") {
		t.Errorf("the zone is still signed:\n%s", zone)
	}
	t.Logf("%d answers, %d rounds with a wrong one", rounds.Load()*int64(len(signedQuestions)), wrongs.Load())
}
