package e2e

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// places are the regions of a world. The endpoint of region n (from 0) is at 198.18.n+1.80, and its agents are at
// 198.18.n+1.1 and so on. Its client is a network near it.
var places = []struct {
	name, location, client string
	agents                 int
}{
	{"us-east", "[38.95, -77.45]", "128.112.0.0/16", 2},
	{"eu-west", "[53.35, -6.26]", "193.0.0.0/21", 1},
	{"ap-south", "[19.08, 72.88]", "117.192.0.0/16", 1},
	{"sa-east", "[-23.55, -46.63]", "200.160.0.0/20", 1},
	{"ap-southeast", "[-33.87, 151.21]", "1.128.0.0/11", 1}, // Sydney
}

// The regions of a world, by position in places.
const (
	usEast = iota
	euWest
	apSouth
	saEast
	apSoutheast
)

// roundTrips are the times between places in milliseconds, similar to real data centres there.
var roundTrips = [][]int{
	euWest:      {80},
	apSouth:     {200, 120},
	saEast:      {120, 180, 300},
	apSoutheast: {200, 260, 150, 300},
}

func roundTrip(a, b int) time.Duration {
	return time.Duration(roundTrips[max(a, b)][min(a, b)]) * time.Millisecond
}

// A cable with a round trip of at least longDistance loses packets.
const (
	longDistance = 150 * time.Millisecond
	longLoss     = 0.02
)

func distance(a, b int) (trip time.Duration, loss float64) {
	if trip = roundTrip(a, b); trip >= longDistance {
		loss = longLoss
	}
	return trip, loss
}

// measureRoundTrips connects from each region to the endpoints of the others, once per second. It returns how long that
// took. The time includes the round trip and the delay of this machine. A lost packet adds a second.
func (w *world) measureRoundTrips(length time.Duration) string {
	took := make(map[[2]int][]time.Duration)
	var mu sync.Mutex
	var all sync.WaitGroup
	for begin := time.Now(); time.Since(begin) < length; time.Sleep(time.Second) {
		for a := range places {
			for b := range a {
				all.Go(func() {
					started := time.Now()
					conn, err := w.At(agentAt(a, 0)).Dial("tcp4", net.JoinHostPort(endpointAt(b), "80"))
					if err != nil {
						return // several packets were lost
					}
					conn.Close()
					mu.Lock()
					defer mu.Unlock()
					took[[2]int{a, b}] = append(took[[2]int{a, b}], time.Since(started))
				})
			}
		}
	}
	all.Wait()
	var lines strings.Builder
	for a := range places {
		for b := range a {
			if of := took[[2]int{a, b}]; len(of) > 0 {
				slices.Sort(of)
				fmt.Fprintf(&lines, "%s to %s: %v by configuration; measured %v at the median, %v for 90 %%, %v at most\n", places[a].name, places[b].name,
					roundTrip(a, b), of[len(of)/2].Round(time.Millisecond), of[len(of)*9/10].Round(time.Millisecond), of[len(of)-1].Round(time.Millisecond))
			}
		}
	}
	return lines.String()
}

// A site is the endpoint of a region: an HTTP and an HTTPS server at the same address.
type site []*backend

func newSite(t testing.TB, h *lab.Host, addr string) site {
	// Go's default key exchange takes twice as long as X25519 alone, and a world makes 25 handshakes per second.
	encrypted := func(network, addr string) (net.Listener, error) {
		cert := testhelp.Certificate(t, "endpoint", time.Now(), time.Now().AddDate(1, 0, 0)) // checks do not verify it
		ln, err := h.Listen(network, addr)
		if err != nil {
			return nil, err
		}
		return tls.NewListener(ln, &tls.Config{Certificates: []tls.Certificate{cert}, CurvePreferences: []tls.CurveID{tls.X25519}}), nil
	}
	return site{{addr: addr, port: 80, listen: h.Listen}, {addr: addr, port: 443, listen: encrypted}}
}

// reportLoad serves a region's load to its agents, until the test ends. This load does not follow the answers, so the regions have keep_clients.
// TestFullRegion has a real load.
func (w *world) reportLoad(region int) error {
	if w.load == 0 {
		return nil
	}
	ln, err := w.At(endpointAt(region)).Listen("tcp", endpointAt(region)+":8080")
	if err != nil {
		return err
	}
	srv := &http.Server{ReadHeaderTimeout: deadline, Handler: http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(rw, `{"load": %d}`, w.load)
	})}
	w.t.Cleanup(func() { srv.Close() })
	go srv.Serve(ln) //nolint:errcheck // ends when it is closed
	return nil
}

// fail makes the endpoint answer with status 503, or work again.
func (s site) fail(fails bool) {
	for _, b := range s {
		b.failing.Store(fails)
	}
}

// shun makes the endpoint ignore its own region's agents, or answer them again.
func (s site) shun(shuns bool) {
	for _, b := range s {
		b.shunning.Store(shuns)
	}
}

// start makes the endpoint listen.
func (s site) start() error {
	for _, b := range s {
		if err := b.start(); err != nil {
			return err
		}
	}
	return nil
}

// stop makes the endpoint refuse connections.
func (s site) stop() {
	for _, b := range s {
		b.stop()
	}
}
