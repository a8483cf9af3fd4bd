// Package felt measures failover as users feel it. Real clients fetch a page again and again, through real resolvers, while a region fails.
// The page docs/FAILOVER.md has the results, and says how to run it.
package felt

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

var (
	runs    = flag.Int("runs", 3, "how often TestComparison repeats all faults")
	keep    = flag.String("keep", "", "a folder for all requests of TestComparison, as JSON. Runs that are there already are not repeated")
	update  = flag.Bool("update", false, "write the tables and plots into docs/")
	healthy = flag.Duration("healthy", 30*time.Minute, "how long TestHealthy runs")
)

func TestMain(m *testing.M) {
	if kind := os.Getenv(clientVariable); kind != "" {
		runClient(kind)
		return
	}
	os.Exit(m.Run())
}

func needBasics(t *testing.T) {
	t.Helper()
	_, err := os.Stat("/dev/net/tun")
	lab.Need(t, "root", lab.IsRoot())
	lab.Need(t, "tun", errors.Join(err, lab.Installed("ip")))
	lab.Need(t, "resolvers", lab.Installed("nsd", "unbound", "named", "pdns_recursor", "curl"))
}

func needAll(t *testing.T) {
	t.Helper()
	needBasics(t)
	lab.Need(t, "felt", lab.Installed("chromium", "java", "javac", "gdnsd", "pdns_server"))
}

// The setups. Unless the name says otherwise, each server checks as fast as its documentation allows.
var (
	ours        = setup{Name: "nearcast, fast checks", Server: nearcast, Label: "one"}
	oursDefault = setup{Name: "nearcast, default checks", Server: nearcast, Label: "default", Default: true}
	oursTwo     = setup{Name: "nearcast, fast checks", Server: nearcast, Label: "two", Two: true}
	oursShort   = setup{Name: "one region, TTL 2 s", Server: nearcast, Label: "short", TTL: 2}
	gdnsdOne    = setup{Name: "gdnsd", Server: gdnsd, Label: "one"}
	powerDNSOne = setup{Name: "PowerDNS", Server: powerDNS, Label: "one"}
	roundRobin  = setup{Name: "round robin", Server: static, Label: "two", Two: true}

	// groups are compared among themselves.
	groups = []group{
		{"One region in each answer", []setup{ours, gdnsdOne, powerDNSOne, oursDefault}},
		{"Two regions in each answer", []setup{
			oursTwo,
			{Name: "gdnsd", Server: gdnsd, Label: "two", Two: true},
			{Name: "PowerDNS", Server: powerDNS, Label: "two", Two: true},
			roundRobin,
		}},
		{"nearcast, fast checks, other settings", []setup{
			oursShort,
			{Name: "one region, HTTPS records", Server: nearcast, Label: "https", HTTPS: true},
			{Name: "two regions, also IPv6", Server: nearcast, Label: "ipv6", Two: true, IPv6: true},
		}},
	}
)

type group struct {
	name   string
	setups []setup
}

const (
	ttl           = 30 * time.Second
	chromiumKeeps = 60 * time.Second                     // the least time for which Chromium keeps addresses
	notice        = 3 * time.Second                      // nearcast notices a fault within this time
	afterFault    = ttl + chromiumKeeps + 10*time.Second // until the next one
)

// usualPlan has all resolvers and clients. No cache expires after a whole number of requests, so that jitter does not decide which request is the first with a new address.
func usualPlan(setups ...setup) plan {
	return plan{
		setups: setups, resolvers: resolvers, clients: clients,
		users: 10, every: 2900 * time.Millisecond, timeout: 5 * time.Second, resolverSpread: ttl, clientSpread: chromiumKeeps,
	}
}

// The short form: curl and Unbound, while a region is cut off. Users of nearcast recover and come back. Round robin goes on to give out the region. It prints times, but sets no close limit for them.
func TestShort(t *testing.T) {
	testhelp.Long(t)
	needBasics(t)
	one, plain, cut := oursDefault, roundRobin, cutOff
	one.TTL, plain.TTL, cut.lasts = 2, 2, 25*time.Second
	p := plan{
		setups: []setup{one, plain}, resolvers: resolvers[:1], clients: []client{curl},
		users: 5, every: time.Second, timeout: 4 * time.Second, resolverSpread: 2 * time.Second,
	}
	r := startRun(t, p, 0)
	r.suffer(cut, 0)
	r.until(func() error { return r.checkBack(0) })
	all := results{plan: p}
	all.add(r.finish())
	t.Log("\n" + all.faultTable(0, []group{{"Short form", p.setups}}))
	got, e := all.records[0], r.Events[0]
	if last := recovery(all.between(got, one, e.Begin, e.End, everyone), e.Begin, e.End, request.failed); last == 0 || last == never {
		t.Errorf("nearcast: %v. Want some failed requests, and then none", all.cell(0, one, 0))
	}
	for s, stays := range map[setup]bool{one: false, plain: true} {
		if out := all.answered(got, s, e.Begin, e.End, hasFrankfurt); (out == never) != stays {
			t.Errorf("%s: Frankfurt stays in the answers for %s", s.Name, spread{out}.format(1, cut.lasts))
		}
	}
}

// All servers side by side. Each run takes 14 minutes.
func TestComparison(t *testing.T) {
	testhelp.Long(t)
	needAll(t)
	var all results
	for _, g := range groups {
		all.plan = usualPlan(append(all.setups, g.setups...)...)
	}
	for number := range *runs {
		t.Run(fmt.Sprint("run ", number+1), func(t *testing.T) {
			got := keptOr(t, number, func() record {
				r := startRun(t, all.plan, number)
				for _, f := range faults {
					r.suffer(f, afterFault)
				}
				if r.endpoints[frankfurt].encrypted.Load() == 0 {
					t.Error("no request used TLS, so Chromium did not read the HTTPS records")
				}
				return r.finish()
			})
			if got.Failed || !slices.Equal(got.Setups, all.setups) {
				t.Fatal("this run had an error, or other setups. It is not in the tables")
			}
			all.checkStart(t, got)
			all.add(got)
		})
	}
	if len(all.records) == 0 {
		return
	}
	publish(t, map[string]string{
		"runs":      fmt.Sprintf("The tables show %d of %d runs, with %s", len(all.records), *runs, all.summary()),
		"killed":    all.faultTable(killedAt, groups),
		"503":       all.faultTable(unavailableAt, groups),
		"cut":       all.faultTable(cutAt, groups),
		"servers":   all.serverTable(),
		"return":    all.returnTable(),
		"resolvers": all.resolverTable(unavailableAt),
		"losses":    all.losses(groups[0], ours) + all.losses(groups[0], oursDefault) + all.losses(groups[1], oursTwo),
	}, map[string]string{
		"failover.svg":       all.plot(cutAt, unavailableAt, killedAt),
		"failover-small.svg": all.plot(cutAt),
	})
	if lost := all.lostCells(groups[0], ours); len(lost) > 0 { // with two regions, resolvers shuffle the addresses, so chance decides some cells
		t.Errorf("another server was better in every run: %q", lost)
	}
	for _, browser := range []int{0, 1} {
		if c := all.cell(cutAt, oursTwo, browser); c.requests == 0 || c.worst() > 0 {
			t.Errorf("%s, two regions, one is cut off: %v. Want no bad requests", clients[browser].name, c)
		}
	}
	for c, client := range clients {
		for s, limit := range map[setup]time.Duration{oursDefault: notice + ttl + chromiumKeeps, oursShort: notice + chromiumKeeps} {
			if got := all.cell(unavailableAt, s, c); got.failed == 0 || got.worst() > limit {
				t.Errorf("%s, %s, status 503: %v. Want some failed requests, for at most %v", s.Name, client.name, got, limit)
			}
		}
	}
}

// keptOr returns the record of a run from the folder of the flag -keep. If it is not there, it runs.
func keptOr(t *testing.T, number int, run func() record) (r record) {
	t.Helper()
	if *keep == "" {
		return run()
	}
	path := filepath.Join(*keep, fmt.Sprintf("run-%d.json", number+1))
	text, err := os.ReadFile(path)
	if err == nil {
		t.Log("not repeated, read from", path)
		err = json.Unmarshal(text, &r)
	} else if errors.Is(err, fs.ErrNotExist) {
		r = run()
		text, err = json.Marshal(r)
		err = errors.Join(err, os.MkdirAll(*keep, 0o755), os.WriteFile(path, text, 0o644))
	}
	if err != nil {
		t.Error(err)
	}
	return r
}

// checkStart fails the test unless all users got their usual regions before the first fault. Otherwise a server or a resolver has a wrong configuration.
func (p plan) checkStart(t *testing.T, r record) {
	t.Helper()
	for _, q := range r.Requests {
		if q.At+p.timeout < r.Events[0].Begin && !p.isUsual(q) {
			t.Fatalf("before the first fault, %s fetched %s: status %d, %s", p.clients[q.Client].name, p.setups[q.Setup].host(q.User), q.Status, q.From)
		}
	}
}

func (p plan) isUsual(q request) bool {
	return !q.failed() && slices.ContainsFunc(p.setups[q.Setup].usual(), func(r place) bool { return r.String() == q.From })
}

// The delay that is left if two others are taken away. No other user refills the resolver's cache. And the kernel ends an attempt to connect after 3 s, so that
// each request of Chromium gets a new connection. Then default settings are enough to recover within the time for which Chromium keeps addresses, plus notice.
func TestChromiumAlone(t *testing.T) {
	testhelp.Long(t)
	needAll(t)
	p := usualPlan(oursDefault)
	p.clients, p.users, p.every, p.resolverSpread = clients[:2], 40, 1900*time.Millisecond, 0
	p.alone = true
	r := startRun(t, p, 0)
	const giveUpSoon = `cd /proc/sys/net/ipv4 && echo 1 >tcp_syn_retries && { [ ! -e tcp_syn_linear_timeouts ] || echo 0 >tcp_syn_linear_timeouts; }`
	if out, err := r.home.Command("sh", "-c", giveUpSoon).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, f := range []fault{unavailable, cutOff} {
		f.lasts = chromiumKeeps + 20*time.Second
		r.suffer(f, chromiumKeeps+15*time.Second)
	}
	all := results{plan: p}
	all.add(r.finish())
	all.checkStart(t, all.records[0])
	rows := [][]string{{"fault", p.clients[0].name, p.clients[1].name}}
	for f, e := range r.Events {
		rows = append(rows, []string{e.Fault})
		for c := range p.clients {
			got := all.cell(f, oursDefault, c)
			if rows[f+1] = append(rows[f+1], got.String()); got.failed == 0 || got.worst() > chromiumKeeps+notice {
				t.Errorf("%s, %s: %v. Want some failed requests, for at most %v", e.Fault, p.clients[c].name, got, chromiumKeeps+notice)
			}
		}
	}
	publish(t, map[string]string{"alone": lab.Table(rows)}, nil)
}

const (
	loss         = 0.02             // of the packets, in each direction
	restartEvery = 20 * time.Second // the time between the restarts of two nodes
)

// No region fails. But packets get lost, and the directors and agents restart one after the other, again and again. No request may fail or go to another region.
func TestHealthy(t *testing.T) {
	testhelp.Long(t)
	needAll(t)
	two := oursTwo
	two.Name = "nearcast, fast checks, two regions"
	p := usualPlan(ours, oursDefault, two, gdnsdOne, powerDNSOne)
	p.timeout = 30 * time.Second // TCP needs some seconds after lost packets, and that is no failure of DNS
	r := startRun(t, p, 0)
	r.Cut(func(from, to *lab.Host, packet lab.Packet) bool {
		asksResolver := (from == r.home || to == r.home) && packet.IsUDP() // no name server can help with a loss there
		return !asksResolver && rand.Float64() < loss
	})
	restarts := 0
	for end := r.now() + *healthy; r.now() < end; restarts++ {
		r.restart(r.nodes[restarts%len(r.nodes)])
		r.sleep(restartEvery)
	}
	got := r.finish()
	rows := [][]string{{"server", "requests", "failed", "sent to another region", "slow"}}
	for s, setup := range p.setups {
		var n, failed, moved, late int
		for _, q := range got.Requests {
			if q.Setup != s {
				continue
			}
			switch n++; {
			case q.failed():
				failed++
				t.Logf("%s, %s: %+v", setup.Name, p.clients[q.Client].name, q)
			case !p.isUsual(q):
				moved++
			case q.bad():
				late++
			}
		}
		rows = append(rows, []string{setup.Name, lab.Thousands(n), lab.Thousands(failed), lab.Thousands(moved), lab.Thousands(late)})
		wrong := slices.IndexFunc(got.Probes, func(q probe) bool { return q.Setup == s && q.Given != nil && !slices.Equal(q.Given, setup.usual()) })
		if setup.Server == nearcast && (failed > 0 || moved > 0 || wrong >= 0) {
			t.Errorf("%s: %d requests failed, and %d went to another region. The first wrong answer to a probe (-1: none): %d", setup.Name, failed, moved, wrong)
		}
	}
	publish(t, map[string]string{"healthy": fmt.Sprintf("%s\nThis run took %.0f minutes, and had %d restarts.\n", lab.Table(rows), healthy.Minutes(), restarts)}, nil)
}
