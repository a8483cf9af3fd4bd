package e2e

import (
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// An attacker sends queries with forged sources of the server's own network, where nobody is. The kernel then keeps each reply for 3 s, and counts it for the
// socket. Honest clients still get answers.
func TestDeadNeighboursBlockNobody(t *testing.T) {
	testhelp.Long(t)
	need(t, "root")
	v := newVictim(t)
	v.IP(t, "link add near type veth peer name nobody", "link set near up", "link set nobody up", "route replace "+forgedNetwork+" dev near table local src 44.0.2.1 scope link")
	const (
		attack = 5 * time.Second
		pause  = 100 * time.Millisecond // between bursts: 640 queries a second
	)
	stop := make(chan struct{})
	time.AfterFunc(attack, func() { close(stop) })
	var attacking sync.WaitGroup
	sent := 0
	v.Go(&attacking, func() {
		f, err := newForger(1)
		if err != nil {
			t.Error(err)
			return
		}
		defer unix.Close(f.fd)
		for ; !closed(stop); time.Sleep(pause) {
			if err := f.send(); err != nil {
				t.Error(err)
				return
			}
			sent += floodBurst
		}
	})
	asked, lost := 0, 0
	for ; !closed(stop); asked++ {
		if r, err := v.Ask(netip.MustParseAddr("60.0.1.1"), ourServer, new(dns.Msg).SetQuestion("www.geo.example.com.", dns.TypeA)); err != nil || len(r.Answer) == 0 {
			lost++
		}
		time.Sleep(honestPause)
	}
	attacking.Wait()
	t.Logf("%d forged queries; of %d honest ones, %d got no answer", sent, asked, lost)
	if lost > 0 || asked < 20 {
		t.Errorf("of %d honest queries, %d got no answer", asked, lost)
	}
}
