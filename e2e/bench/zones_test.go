//go:build linux && (amd64 || arm64)

package bench

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/nearcast/nearcast/internal/testhelp"
)

const manyZones = 100_000

// smallZone has ten records. %[1]d is its number, and %[2]d its serial.
const smallZone = `$TTL 3600
@ SOA ns1.example.net. hostmaster.example.net. %[2]d 7200 1800 259200 60
@ NS ns1.example.net.
@ NS ns2.example.net.
@ A 198.51.100.%[2]d
@ AAAA 2001:db8::%[2]d
@ MX 10 mail
@ TXT "v=spf1 mx -all"
mail A 203.0.113.25
www CNAME @
_dmarc TXT "v=DMARC1; p=reject; rua=mailto:reports-%[1]d@example.net"
`

// addZones adds zones to the files of nearcast, each in its own file.
func (s *server) addZones(t *testing.T, n int) {
	t.Helper()
	config, err := os.ReadFile(filepath.Join(s.Dir, "nearcast.yaml"))
	must(t, err)
	for i := range n {
		s.writeZone(t, i, 1)
		config = fmt.Appendf(config, "  - {name: zone%d.example, file: zones/%[1]d}\n", i)
	}
	s.write(t, "nearcast.yaml", string(config))
}

func (s *server) writeZone(t *testing.T, zone, serial int) {
	t.Helper()
	s.write(t, fmt.Sprint("zones/", zone), fmt.Sprintf(smallZone, zone, serial))
}

// hasZone tells if the server has a zone with a serial.
func (s *server) hasZone(t *testing.T, zone, serial int) bool {
	t.Helper()
	q, err := new(dns.Msg).SetQuestion(fmt.Sprintf("zone%d.example.", zone), dns.TypeA).Pack()
	must(t, err)
	var m dns.Msg
	return m.Unpack(s.ask(t, q, lateTime)) == nil && len(m.Answer) == 1 && strings.HasSuffix(m.Answer[0].String(), fmt.Sprint("198.51.100.", serial))
}

func TestManyZones(t *testing.T) {
	measuring(t)
	j := drawClients(t, smallDatabase(t))
	queries := j.withSubnets()
	s := loopback.prepare(t, nearcast, j)
	s.addZones(t, manyZones)
	rows, changed := [][]string{{"cores", "start, s", "peak memory, MiB", "with a reload, MiB", "reload, s"}}, 0
	for _, cores := range []int{1, 2} {
		var start, peak, later, reload figure
		for range min(*rounds, 3) {
			s.cores = cores
			s.run(t, queries[0]).settle(t)
			start.add(s.start.Seconds())
			peak.add(s.peak(t) * 1e6 / (1 << 20))
			began := time.Now()
			s.writeZone(t, changed, 2)
			if !testhelp.Within(startTime, func() bool { return s.hasZone(t, changed, 2) }) || !s.hasZone(t, manyZones-1, 1) {
				t.Fatalf("a zone is old or missing:\n%s", &s.log)
			}
			reload.add(time.Since(began).Seconds())
			s.settle(t)
			later.add(s.peak(t) * 1e6 / (1 << 20))
			s.stop(t)
			changed++
		}
		rows = append(rows, []string{fmt.Sprint(cores), start.text(1), peak.text(0), later.text(0), reload.text(1)})
	}
	publish(t, "zones", rows)
}
