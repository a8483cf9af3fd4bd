//go:build linux && (amd64 || arm64)

package bench

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
)

// metric returns the value of a metric of nearcast, 0 if it has none.
func (s *server) metric(t *testing.T, name string) float64 {
	t.Helper()
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	if n := s.wire.server; n != nil {
		client.Transport = &http.Transport{DisableKeepAlives: true, DialContext: func(_ context.Context, network, addr string) (net.Conn, error) { return n.Dial(network, addr) }}
	}
	r, err := client.Get(fmt.Sprintf("http://%s/metrics", s.Admin))
	must(t, err)
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	must(t, err)
	found := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(name) + ` (.*)$`).FindSubmatch(text)
	if found == nil {
		return 0
	}
	value, err := strconv.ParseFloat(string(found[1]), 64)
	must(t, err)
	return value
}

// flap drains region 3 and takes it back, ten changes a second, until stop is called. stop returns the number of changes.
func (s *server) flap(t *testing.T) (stop func() int) {
	end, changes := make(chan struct{}), 0
	var running sync.WaitGroup
	running.Go(func() {
		for tick := time.Tick(100 * time.Millisecond); ; changes++ {
			select {
			case <-end:
				return
			case <-tick:
			}
			order := []string{`{"region": "r3", "kind": "drain", "force": true}`, `{"region": "r3", "kind": "none"}`}[changes%2]
			r, err := http.Post(fmt.Sprintf("http://%s/api/v1/orders", s.Admin), "application/json", strings.NewReader(order))
			if err != nil {
				t.Error(err)
				return
			}
			text, _ := io.ReadAll(r.Body)
			if r.Body.Close(); r.StatusCode/100 != 2 {
				t.Errorf("%s: %s", order, text)
				return
			}
		}
	})
	return func() int { close(end); running.Wait(); return changes }
}

const disturbedTime = 5 * time.Second

// TestDisturbed measures the replies of nearcast while it has other work.
func TestDisturbed(t *testing.T) {
	measuring(t)
	j := newJob(t)
	head := []string{"cores", "what happens in 5 s", "garbage collections", "p99, µs", "× p99 without work", "the longest wait, ms", "peak memory, MB"}
	var p99, longest figure // what the machine itself does to a server
	floor := loopback.prepare(t, echo, j).run(t, plain()[0])
	for range min(*rounds, 5) {
		l := floor.paced(t, disturbedTime, plain())
		p99.add(micros(l.wait(0.99)))
		longest.add(micros(l.wait(1)) / 1000)
	}
	floor.stop(t)
	publish(t, "disturbed", slices.Concat([][]string{head, {"1", "C echo, no other work", "", p99.text(0), "", longest.text(1)}}, disturb(t, j, 1), disturb(t, j, 2)))
}

func disturb(t *testing.T, j *job, cores int) (rows [][]string) {
	queries := j.withSubnets()
	for i, q := range queries {
		if q.region == 3 { // it is drained half of the time
			queries[i].region = 0
		}
	}
	s := loopback.prepare(t, nearcast, j, func(s *settings) {
		s.Mesh, s.Database = netip.AddrPortFrom(loopback.to, freePort(t)).String(), filepath.Join(s.Dir, "geo.mmdb")
	})
	s.write(t, "mesh.key", base64.StdEncoding.EncodeToString([]byte("a key of 32 bytes for this test."))+"\n")
	must(t, os.Chmod(filepath.Join(s.Dir, "mesh.key"), 0o600))
	must(t, exec.Command("cp", j.database, s.Database).Run())
	s.addZones(t, 1)
	s.cores = cores
	defer s.run(t, queries[0]).stop(t)
	serial := 1
	cases := []struct {
		name                     string
		begin                    func()
		flaps                    bool
		p99, longest, collection figure
	}{
		{name: "no other work", begin: func() {}},
		{name: "a new zone, 50 changes of health", flaps: true, begin: func() { serial++; s.writeZone(t, 0, serial) }},
		{name: "a new city database, 50 changes of health", flaps: true, begin: func() { must(t, os.Chtimes(s.Database, time.Now(), time.Now())) }},
	}
	const reloads, collections = `nearcast_reloads_total{result="applied"}`, "go_gc_duration_seconds_count"
	for range min(*rounds, 5) {
		for i := range cases {
			c := &cases[i]
			s.settle(t)
			runtime.GC()
			reloaded, collected, stop := s.metric(t, reloads), s.metric(t, collections), func() int { return 0 }
			if c.begin(); c.flaps {
				stop = s.flap(t)
			}
			l := s.measure(t, disturbedTime, &stream{queries: queries, rate: lowRate, sleeps: cores > 1})
			if changes := stop(); c.flaps && (changes < 45 || s.metric(t, reloads) == reloaded) {
				t.Errorf("%s: only %d changes and %v reloads during the measurement", c.name, changes, s.metric(t, reloads)-reloaded)
			}
			c.p99.add(micros(l.wait(0.99)))
			c.longest.add(micros(l.wait(1)) / 1000)
			c.collection.add(s.metric(t, collections) - collected)
		}
	}
	for _, c := range cases {
		rows = append(rows, []string{strconv.Itoa(cores), c.name, c.collection.text(0), c.p99.text(0), c.p99.over(cases[0].p99).text(1), c.longest.text(1)})
	}
	rows[len(rows)-1] = append(rows[len(rows)-1], fmt.Sprintf("%.0f", s.peak(t)))
	return rows
}

// from returns sources in different networks of loopback, 127.first.0.1 and the following ones.
func from(first, networks int) func(int) netip.Addr {
	return func(n int) netip.Addr {
		n = first<<8 + n%networks
		return netip.AddrFrom4([4]byte{127, byte(n >> 8), byte(n), 1})
	}
}

// TestOverload floods nearcast with three times the queries that it can answer, from 32,000 networks.
func TestOverload(t *testing.T) {
	measuring(t)
	const length, inTime, resolvers = 10 * time.Second, 100 * time.Millisecond, 50
	j := newJob(t)
	queries := j.withSubnets()
	var most, times, during, known, cookie, tcp, unknown figure
	for range min(*rounds, 3) {
		s := loopback.prepare(t, nearcast, j).run(t, queries[0])
		s.settle(t)
		capacity := s.measure(t, time.Second, &stream{queries: queries, window: 2 * batch, source: from(64, 16_000)}).rate
		s.measure(t, 4*time.Second, &stream{queries: queries, rate: 1000, source: from(1, resolvers)})
		var cookies []query
		for i := range resolvers {
			reply := s.askFrom(t, from(2, resolvers)(i), withOption(dns.EDNS0COOKIE, []byte("a cookie")...), time.Second)
			cookies = append(cookies, query{packet: withOption(dns.EDNS0COOKIE, reply[len(reply)-24:]...)})
		}
		streams := []*stream{
			{queries: queries, rate: int(3.05 * capacity), source: from(128, 32_000), deaf: true},
			{queries: queries, rate: 1000, source: from(1, resolvers)},
			{queries: cookies, rate: 1000, source: from(2, resolvers)},
			{queries: queries, rate: 1000, source: from(10, 10_000)},
		}
		overTCP := make(chan float64)
		go func() { overTCP <- s.askOverTCP(length, inTime) }()
		const replies = `nearcast_dns_queries_total{rcode="NOERROR",zone="geo.example."}`
		before := s.metric(t, replies)
		s.measure(t, length, streams...)
		during.add((s.metric(t, replies) - before) / length.Seconds() / capacity * 100)
		most.add(capacity / 1000)
		times.add(float64(streams[0].sent) / length.Seconds() / capacity)
		known.add(100 * streams[1].within(inTime))
		cookie.add(100 * streams[2].within(inTime))
		unknown.add(100 * streams[3].within(inTime))
		tcp.add(100 * <-overTCP)
		s.stop(t)
	}
	publish(t, "overload", [][]string{
		{"", "median (lowest–highest)"},
		{"the normal maximum of one core, in 1,000 queries a second", most.text(0)},
		{"the flood, × normal maximum", times.text(2)},
		{"replies during the flood, % of normal maximum", during.text(0)},
		{"answered within 100 ms: known resolvers, %", known.text(1)},
		{"valid cookies, %", cookie.text(1)},
		{"TCP, with a new connection for each query, %", tcp.text(1)},
		{"unknown resolvers over UDP, %", unknown.text(1)},
	})
}

// askOverTCP asks 20 times a second. It returns the part of the queries that got an answer in time.
func (s *server) askOverTCP(length, limit time.Duration) float64 {
	asked, good := 0, 0
	for began, tick := time.Now(), time.Tick(50*time.Millisecond); time.Since(began) < length; <-tick {
		sent := time.Now()
		m, _, err := (&dns.Client{Net: "tcp", Timeout: limit}).Exchange(new(dns.Msg).SetQuestion(name, dns.TypeA), s.Addr.String())
		if asked++; err == nil && len(m.Answer) == 1 && time.Since(sent) < limit {
			good++
		}
	}
	return float64(good) / float64(asked)
}
