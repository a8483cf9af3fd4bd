package e2e

import (
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
)

const slowStartConfig = `
listen: {}
state: state
geo: {database: geo.mmdb}
mesh:
  join: ["127.0.0.1:%[1]d", "127.0.0.1:%[2]d"]
regions:
  - {name: us-east, location: [38.95, -77.45], capacity: 100, slow_start: %[4]s}
  - {name: eu-west, location: [53.35, -6.26], capacity: 100}
zones:
  - name: geo.example.com
    file: geo.example.com.zone
    services:
      - name: www
        failback_after: %[5]s
        check: {type: http, port: %[3]d, path: /healthz, interval: 100ms, timeout: 1s, fall: 2, rise: 2, hold_down: 200ms}
        regions:
          - {region: us-east, addresses: [127.0.1.1]}
          - {region: eu-west, addresses: [127.0.2.1]}
`

// A region that returns after a failure or a drain first gets a small part of its clients. Restarts do not change this part. With failback_after, it first gets none.
func TestSlowStart(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nearcast)
	configure := func(slowStart, failbackAfter string) {
		c.write("nearcast.yaml", fmt.Sprintf(slowStartConfig, c.mesh[0], c.mesh[1], c.http, slowStart, failbackAfter))
	}
	configure("1h", "0s") // so the first step takes nearly a minute
	for i := range 2 {
		c.startAgent(i)
		c.startDirector(i)
	}
	const networks = 16 // of clients near us-east
	waitClients := func(when string, enough func(int) bool) {
		t.Helper()
		for d := range directors {
			got := 0
			c.until(fmt.Sprintf("%s, director %d sends the right number of networks to us-east", when, d), func() bool {
				got = 0
				for i := range networks {
					a := askOver(d, 0, "www", fmt.Sprintf("128.112.%d.0/24", i<<4), func() (net.Conn, error) { return net.Dial("udp4", fmt.Sprintf("127.0.0.1:%d", c.dns[d])) })
					if a.err != nil || a.region < 0 {
						return false
					}
					if a.region == 0 {
						got++
					}
				}
				return enough(got)
			})
		}
	}
	all := func(n int) bool { return n == networks }
	none := func(n int) bool { return n == 0 }
	starts := func(when string) {
		t.Helper()
		for d := range directors {
			c.until(fmt.Sprintf("%s, us-east starts slowly at director %d", when, d), func() bool {
				out, _ := c.run("status", "--server", fmt.Sprintf("127.0.0.1:%d", c.admin[d]))
				return strings.Contains(out, "returned, and gets ") && strings.Contains(out, " of its clients for now (slow_start)")
			})
		}
		waitClients(when, func(n int) bool { return n < networks/2 })
	}
	order := func(args ...string) {
		t.Helper()
		if out, err := c.run(append(args, "--server", fmt.Sprintf("127.0.0.1:%d", c.admin[0]))...); err != nil {
			t.Fatalf("%q: %s", args, out)
		}
	}

	for d := range directors { // a region that is still unknown can have all clients, or none
		c.until("both regions are up", func() bool {
			out, _ := c.run("status", "--server", local(c.admin[d]))
			words := strings.Join(strings.Fields(out), " ")
			return strings.Contains(words, "us-east up") && strings.Contains(words, "eu-west up")
		})
	}
	waitClients("at the start", all)
	c.failRegion(0)
	waitClients("while us-east fails", none)
	c.healRegion(0)
	starts("after the repair")
	c.stop("director-1", syscall.SIGTERM)
	c.startDirector(1)
	c.stop("agent-us-east", syscall.SIGTERM)
	c.startAgent(0)
	c.waitHeard(1, 2)
	starts("after restarts")
	order("pin", "us-east", "up")
	waitClients("when us-east is pinned up", all)
	order("drain", "us-east")
	waitClients("while us-east is drained", none)
	order("undrain", "us-east")
	starts("after the drain")
	configure("1s", "0s")
	waitClients("at the end of the start", all)

	configure("0s", "12h")
	c.failRegion(0)
	waitClients("while us-east fails again", none)
	c.healRegion(0)
	for d := range directors {
		c.until(fmt.Sprintf("director %d says that us-east works again, and waits", d), func() bool {
			out, _ := c.run("status", "--server", fmt.Sprintf("127.0.0.1:%d", c.admin[d]))
			return strings.Contains(out, "works again, and gets its clients back later (failback_after)")
		})
	}
	waitClients("while us-east waits", none)
	configure("0s", "0s")
	waitClients("at the end of the wait", all)
}
