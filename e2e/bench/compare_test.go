//go:build linux && (amd64 || arm64)

package bench

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/nearcast/nearcast/e2e/lab"
)

// The short form checks the replies under load, and that they need no memory. It measures no time.
func TestShort(t *testing.T) {
	const length = 200 * time.Millisecond
	j := newJob(t)
	queries := j.withSubnets()
	check := func(t *testing.T, w *wire, k kind) {
		s := w.prepare(t, k, j).run(t, firstQuery(k, queries))
		s.busy(t, length, plain())
		if s.paced(t, length, queries); k.echo {
			return
		}
		if wrong := (query{queries[0].packet, 9 - queries[0].region}); wrong.isRight(s.ask(t, wrong.packet, time.Minute)) {
			t.Error("the load accepts a wrong region")
		}
		const allocations, least = "go_memstats_mallocs_total", 400_000
		s.metric(t, allocations) // the first request needs more
		before, replies := s.metric(t, allocations), 0.0
		for replies < least {
			replies += s.busy(t, length, queries).rate * length.Seconds()
		}
		// The requests for the metric make up to 9,000. The tests of dnsserver look closer.
		if n := s.metric(t, allocations) - before; n == 0 || n > replies/10 {
			t.Errorf("%.0f allocations during %.0f replies", n, replies)
		} else {
			t.Logf("%.0f allocations during %.0f replies", n, replies)
		}
	}
	t.Run("C echo", func(t *testing.T) { check(t, loopback, echo) })
	t.Run("sockets", func(t *testing.T) { check(t, loopback, nearcast) })
	t.Run("AF_XDP", func(t *testing.T) { check(t, newCable(t), nearcast.withXDP()) })
}

func firstQuery(k kind, queries []query) query {
	if k.echo {
		return plain()[0]
	}
	return queries[0]
}

// A result has the figures of one kind of server.
type result struct {
	kind
	subnets, plain, slow figure // µs of processor time for a reply: busy with client subnets, busy without EDNS, and at lowRate
	rate                 figure
	p50, p99             figure
	start, peak          figure
}

// compare starts each server in each round, and measures it. So a machine that gets slower or faster affects all of them.
func compare(t *testing.T, w *wire, kinds ...kind) (all []*result) {
	t.Helper()
	const warmUp, length = 200 * time.Millisecond, time.Second
	j := newJob(t)
	queries := j.withSubnets()
	t.Logf("%s client networks, of %s IPv4 networks in the database", lab.Thousands(len(j.clients)), lab.Thousands(j.networks))
	for _, k := range kinds {
		all = append(all, &result{kind: k})
	}
	for range *rounds {
		for _, r := range all {
			runtime.GC() // now, and not during a measurement
			datagrams := 0
			if r.xdp {
				datagrams = w.server.Datagrams(t)
			}
			s := w.prepare(t, r.kind, j).run(t, firstQuery(r.kind, queries))
			s.settle(t)
			s.busy(t, warmUp, queries)
			busy := s.busy(t, length, queries)
			r.subnets.add(busy.cost)
			r.rate.add(busy.rate)
			r.plain.add(s.busy(t, length, plain()).cost)
			slow := s.paced(t, 2*length, queries)
			r.slow.add(slow.cost)
			r.p50.add(micros(slow.wait(0.5)))
			r.p99.add(micros(slow.wait(0.99)))
			r.start.add(s.start.Seconds())
			r.peak.add(s.peak(t))
			if s.stop(t); r.xdp && w.server.Datagrams(t) > datagrams+1000 {
				t.Fatalf("%s has used sockets:\n%s", r.name, &s.log)
			}
		}
	}
	return all
}

// costs returns a table of the processor time. The first result is the floor, and the second one is gdnsd.
func costs(all []*result) [][]string {
	floor, peer := all[0], all[1]
	rows := [][]string{{"server", "replies a second, ECS", "µs, ECS", "× C echo, ECS", "× C echo, plain", "× gdnsd, ECS", "× gdnsd, plain"}}
	for _, r := range all {
		ratio := func(f, other figure, of *result) string {
			if r == of {
				return "1"
			}
			return f.over(other).text(2)
		}
		rows = append(rows, []string{
			r.name, lab.Thousands(int(r.rate.median()/1000) * 1000), fmt.Sprintf("%.2f", r.subnets.median()),
			ratio(r.subnets, floor.subnets, floor), ratio(r.plain, floor.plain, floor), ratio(r.subnets, peer.subnets, peer), ratio(r.plain, peer.plain, peer),
		})
	}
	return rows
}

// waits returns a table of the figures at lowRate, and of the start.
func waits(all []*result) [][]string {
	rows := [][]string{{"server", "processor time, µs", "p50, µs", "p99, µs", "start, s", "peak memory, MB"}}
	for _, r := range all {
		rows = append(rows, []string{r.name, r.slow.text(1), r.p50.text(0), r.p99.text(0), r.start.text(2), fmt.Sprintf("%.0f", r.peak.median())})
	}
	return rows
}

func TestSockets(t *testing.T) {
	measuring(t, gdnsd, knot)
	all := compare(t, loopback, echo, gdnsd, nearcast, knot)
	publish(t, "sockets", costs(all))
	publish(t, "low rate", waits(all))
}

func TestXDP(t *testing.T) {
	measuring(t, gdnsd, knot)
	w, kinds := newCable(t), []kind{echo, gdnsd, nearcast, goEcho.withXDP(), nearcast.withXDP()}
	if s := w.prepare(t, knot.withXDP(), newJob(t)); s.starts(t, plain()[0]) {
		s.stop(t)
		kinds = append(kinds, s.kind)
	} else {
		log := s.log.String()
		t.Logf("%s is left out, because it does not start on this machine: ...%s", s.name, log[max(len(log)-700, 0):])
	}
	all := compare(t, w, kinds...)
	publish(t, "xdp", costs(all))
	publish(t, "xdp at a low rate", waits(all))
}
