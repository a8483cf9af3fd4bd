package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A fleet has two directors, and regions that announce names. All nodes are real processes on loopback, with keys of their own. The agents of odd regions only connect
// outwards. Region r has the addresses 127.0.r+1.1 to .3.
type fleet struct {
	*cluster
	names   []string // of the regions
	agents  []int    // ports of listen.agents
	gossip  []int    // ports of the agents, two for each region
	webhook []int    // the same
}

const fleetConfig = `
geo: {database: %s}
mesh:
  join: ["127.0.0.1:%d", "127.0.0.1:%d"]
  connect: ["127.0.0.1:%d", "127.0.0.1:%d"]
  key_file: mesh.key
  identity: SELF.key
  directors: [%q, %q]
regions:
%s
zones:
  - name: geo.example.com
    file: geo.example.com.zone
    announced:
      - under: apps
        addresses: [127.0.0.0/16]
        max_names: 6000
        allow_steer: [failover]
        check: {type: http, port: %d, path: /healthz}
`

// newFleet prepares a fleet. It begins with the same regions as a cluster. database is the value of geo.database.
func newFleet(t *testing.T, size int, database string) *fleet {
	t.Helper()
	f := &fleet{cluster: newCluster(t, nearcast)}
	p := freePorts(t, directors+4*size)
	f.agents, f.gossip, f.webhook = p[:directors], p[directors:directors+2*size], p[directors+2*size:]
	nodes := []string{"director-0", "director-1"}
	keygen := func(kind, name string) string {
		out, err := f.run("keygen", kind, "--out", filepath.Join(f.dir, name+".key"))
		if err != nil {
			t.Fatalf("keygen: %v\n%s", err, out)
		}
		return strings.TrimSpace(out)
	}
	keygen("mesh", "mesh")
	var lines []string
	dice := rand.New(rand.NewPCG(1, 1))
	for r := range size {
		name, location := fmt.Sprint("region-", r), fmt.Sprintf("[%d, %d]", dice.IntN(100)-40, dice.IntN(360)-180)
		if r < len(regions) {
			name, location = regions[r].name, regions[r].location
		} else {
			f.backends = append(f.backends, []*backend{{addr: addressIn(r), port: f.http, listen: net.Listen}})
			if err := f.backends[r][0].start(); err != nil {
				t.Fatal(err)
			}
		}
		f.names = append(f.names, name)
		nodes = append(nodes, f.agent(r, 0), f.agent(r, 1))
		lines = append(lines, fmt.Sprintf("  - {name: %s, location: %s, capacity: 100, agent_keys: [%q, %q]}", name, location, keygen("agent", f.agent(r, 0)), keygen("agent", f.agent(r, 1))))
	}
	config := fmt.Sprintf(fleetConfig, database, f.mesh[0], f.mesh[1], f.agents[0], f.agents[1], keygen("director", nodes[0]), keygen("director", nodes[1]), strings.Join(lines, "\n"), f.http)
	for _, node := range nodes {
		f.write(node+".yaml", strings.Replace(config, "SELF", node, 1))
	}
	return f
}

func addressIn(region int) string { return fmt.Sprintf("127.0.%d.1", region+1) }

func (f *fleet) agent(region, k int) string { return fmt.Sprintf("agent-%s-%d", f.names[region], k) }

// state returns the folder with the state of a node.
func (f *fleet) state(node string) string { return filepath.Join(f.dir, "state", node) }

func (f *fleet) startNode(node, verb string, args ...string) {
	f.t.Helper()
	f.start(node, append([]string{verb, "-c", filepath.Join(f.dir, node+".yaml"), "--name", node, "--state", f.state(node)}, args...)...)
}

func local(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

func (f *fleet) startDirector(d int) {
	f.t.Helper()
	f.startNode(directorName(d), "serve", "--dns", local(f.dns[d]), "--admin", local(f.admin[d]), "--mesh", local(f.mesh[d]), "--agents", local(f.agents[d]))
}

// startAgent starts an agent. Without args, it takes its names from external-dns.
func (f *fleet) startAgent(region, k int, args ...string) {
	f.t.Helper()
	mesh := local(f.gossip[2*region+k])
	if region%2 == 1 {
		mesh = "none"
	}
	if args == nil {
		args = []string{"--external-dns", local(f.webhook[2*region+k])}
	}
	f.startNode(f.agent(region, k), "agent", append(args, "--region", f.names[region], "--mesh", mesh)...)
}

// startAll starts the directors, and one agent in each region.
func (f *fleet) startAll() {
	f.t.Helper()
	for d := range directors {
		f.startDirector(d)
	}
	for r := range f.names {
		f.startAgent(r, 0)
	}
}

// An ednsEndpoint is a record of external-dns.
type ednsEndpoint struct {
	DNSName          string         `json:"dnsName"`
	Targets          []string       `json:"targets"`
	RecordType       string         `json:"recordType"`
	RecordTTL        int64          `json:"recordTTL,omitempty"`
	ProviderSpecific []ednsProperty `json:"providerSpecific,omitempty"`
}

type ednsProperty struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// endpointsOf returns a record with the first address of a region for each name. The names are relative to apps.geo.example.com.
func endpointsOf(region int, names ...string) []ednsEndpoint {
	all := []ednsEndpoint{}
	for _, name := range names {
		all = append(all, ednsEndpoint{DNSName: name + ".apps.geo.example.com", Targets: []string{addressIn(region)}, RecordType: "A"})
	}
	return all
}

// numbered returns the names from prefix0 on.
func numbered(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

// call sends a request to the webhook of an agent.
func (f *fleet) call(region, k int, method, path string, body, reply any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	req, err := http.NewRequest(method, "http://"+local(f.webhook[2*region+k])+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/external.dns.webhook+json;version=1")
	resp, err := (&http.Client{Timeout: deadline}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if text, err = io.ReadAll(resp.Body); err != nil || resp.StatusCode >= 300 {
		return fmt.Errorf("%s: %s %w", resp.Status, text, err)
	}
	if reply == nil {
		return nil
	}
	return json.Unmarshal(text, reply)
}

// plan does the first half of a round of external-dns, and returns the changes. They are empty if the agent has what the cluster wants.
func (f *fleet) plan(region, k int, wanted []ednsEndpoint) (changes map[string][]ednsEndpoint, err error) {
	var have, adjusted []ednsEndpoint
	if err := f.call(region, k, "GET", "/records", nil, &have); err != nil {
		return nil, err
	}
	if err := f.call(region, k, "POST", "/adjustendpoints", wanted, &adjusted); err != nil {
		return nil, err
	}
	old, changes := map[string]ednsEndpoint{}, map[string][]ednsEndpoint{}
	for _, e := range have {
		old[e.DNSName+" "+e.RecordType] = e
	}
	for _, e := range adjusted {
		if was, ok := old[e.DNSName+" "+e.RecordType]; !ok {
			changes["create"] = append(changes["create"], e)
		} else if fmt.Sprint(was) != fmt.Sprint(e) {
			changes["updateOld"], changes["updateNew"] = append(changes["updateOld"], was), append(changes["updateNew"], e)
		}
		delete(old, e.DNSName+" "+e.RecordType)
	}
	for _, e := range old {
		changes["delete"] = append(changes["delete"], e)
	}
	return changes, nil
}

// round does what external-dns does in one round.
func (f *fleet) round(region, k int, wanted []ednsEndpoint) error {
	changes, err := f.plan(region, k, wanted)
	if err != nil || len(changes) == 0 {
		return err
	}
	return f.call(region, k, "POST", "/records", changes, nil)
}

// announce repeats rounds at the first agent of a region until one succeeds.
func (f *fleet) announce(region int, names ...string) {
	f.t.Helper()
	f.until("a round of external-dns succeeds in "+f.names[region], func() bool { return f.round(region, 0, endpointsOf(region, names...)) == nil })
}

// lookUp asks a director for a name below apps, as the client of a region of a cluster.
func (f *fleet) lookUp(d, client int, name string) answer {
	return askOver(d, client, name+".apps", regions[client].client, func() (net.Conn, error) { return net.Dial("udp4", local(f.dns[d])) })
}

// noName stands for NXDOMAIN where a region is expected.
const noName = -1

// gives tells if all directors give each client a region. want has one for each client, or one for all.
func (f *fleet) gives(name string, want ...int) bool {
	for d := range directors {
		for client := range regions {
			a, region := f.lookUp(d, client, name), want[client%len(want)]
			if a.err != nil || a.region != region || (region == noName) != (a.rcode == 3) {
				return false
			}
		}
	}
	return true
}

func (f *fleet) waitFor(name string, want ...int) {
	f.t.Helper()
	f.until(fmt.Sprintf("the clients of %s get the regions %v", name, want), func() bool { return f.gives(name, want...) })
}

// waitStatus waits until the status of all directors has a text.
func (f *fleet) waitStatus(text string) {
	f.t.Helper()
	for d := range directors {
		f.until("the status has "+text, func() bool {
			out, _ := f.run("status", "--server", local(f.admin[d]))
			return strings.Contains(strings.Join(strings.Fields(out), " "), text)
		})
	}
}

// logOf returns the log of a node.
func (f *fleet) logOf(node string) string {
	text, err := os.ReadFile(filepath.Join(f.dir, node+".log"))
	if err != nil {
		f.t.Error(err)
	}
	return string(text)
}

// watch asks for a name all the time. The function that it returns ends this, and fails the test if an answer was empty, or had another region than these.
func (f *fleet) watch(name string, allowed ...int) (end func()) {
	tr := startTraffic(f.t, rate, func(n int) answer { return f.lookUp(n%directors, n/directors%len(regions), name) })
	return func() {
		f.t.Helper()
		for _, a := range tr.stop() {
			if a.bad() != "" || a.err == nil && !slices.Contains(allowed, a.region) {
				f.t.Fatalf("%s: director %d answers with %v %s", name, a.director, a.addrs, a.bad())
			}
		}
	}
}
