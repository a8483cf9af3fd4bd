package lab

import (
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"testing"
)

// A Pair is two namespaces, with a virtual Ethernet cable between them.
type Pair struct{ Client, Server *Namespace }

// Both ends of the cable have the name Device.
const Device, ClientMAC, ServerMAC = "eth0", "02:00:00:00:00:01", "02:00:00:00:00:02"

// The addresses of a Pair.
var (
	Client4, Client6 = netip.MustParseAddr("198.18.0.1"), netip.MustParseAddr("2001:2::1")
	Server4, Server6 = netip.MustParseAddr("198.18.0.2"), netip.MustParseAddr("2001:2::2")
)

// NewPair makes a pair. options are for "ip link add", for both devices.
func NewPair(t testing.TB, options ...string) *Pair {
	t.Helper()
	Need(t, "root", IsRoot())
	Need(t, "root", Installed("ip"))
	name, more := fmt.Sprintf("nearcast-%d-%d", os.Getpid(), networks.Add(1)), strings.Join(options, " ")
	p := &Pair{AddNamespace(t, name+"-client"), AddNamespace(t, name+"-server")}
	p.Client.IP(t, fmt.Sprintf("link add %s address %s %s type veth peer name %[1]s address %[4]s %[3]s netns %[5]s", Device, ClientMAC, more, ServerMAC, p.Server.name))
	end := func(n *Namespace, own4, own6, other4, other6 netip.Addr, otherMAC string) {
		n.IP(t, fmt.Sprintf("addr add %s/24 dev %s", own4, Device), fmt.Sprintf("addr add %s/64 dev %s nodad", own6, Device), "link set "+Device+" up",
			fmt.Sprintf("neigh add %s lladdr %s dev %s", other4, otherMAC, Device), fmt.Sprintf("neigh add %s lladdr %s dev %s", other6, otherMAC, Device))
	}
	end(p.Client, Client4, Client6, Server4, Server6, ServerMAC)
	end(p.Server, Server4, Server6, Client4, Client6, ClientMAC)
	return p
}

// Datagrams returns how many UDP packets the sockets of the namespace have read.
func (n *Namespace) Datagrams(t testing.TB) (all int) {
	t.Helper()
	var v4, v6 []byte
	n.Do(func() {
		v4, _ = os.ReadFile("/proc/thread-self/net/snmp")
		v6, _ = os.ReadFile("/proc/thread-self/net/snmp6")
	})
	for text, before := range map[string]string{string(v4): "\nUdp: ", string(v6): "Udp6InDatagrams"} {
		at := strings.LastIndex(text, before)
		if at < 0 {
			t.Fatalf("the kernel's counters lack %q", before)
		}
		count, err := strconv.Atoi(strings.Fields(text[at+len(before):])[0])
		if err != nil {
			t.Fatal(err)
		}
		all += count
	}
	return all
}
