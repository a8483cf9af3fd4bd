package felt

import (
	"cmp"
	"embed"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/template"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/e2e/lab"
)

// A setup is a server with the settings for one name. It is a row in the tables.
type setup struct {
	Name   string
	Server string
	Label  string // users fetch userN.LABEL.SERVER.example.com
	Two    bool   // users get Frankfurt and Amsterdam. Otherwise, they get Frankfurt
	IPv6   bool   // the regions have IPv6 addresses, too
	TTL    int    // 0: 30 s
	// Only for nearcast:
	Default bool // the check has its default settings
	HTTPS   bool // the name has HTTPS records that point to Amsterdam
}

func (s setup) Seconds() int { return cmp.Or(s.TTL, 30) }

func (s setup) host(user int) string {
	return fmt.Sprintf("user%d.%s.%s.example.com", user, s.Label, s.Server)
}

// The servers, as they are named in their zones.
const nearcast, gdnsd, powerDNS, static = "nearcast", "gdnsd", "powerdns", "static"

// machines has the number of each server's machines. Each server runs in both nameServerPlaces, which do not fail.
var (
	machines         = map[string]int{nearcast: 50, gdnsd: 51, powerDNS: 52, static: 53}
	nameServerPlaces = []place{amsterdam, virginia}
)

//go:embed testdata/servers
var serverFolder embed.FS

// serverFiles has the configuration of all servers. Each is a template in testdata/servers.
var serverFiles = template.Must(template.New("").Funcs(template.FuncMap{
	"v4":  func(p place) string { return p.v4(endpointAt) },
	"v6":  func(p place) string { return p.v6(endpointAt) },
	"lat": func(p place) float64 { return places[p].lat },
	"lon": func(p place) float64 { return places[p].lon },
}).ParseFS(serverFolder, "testdata/servers/*"))

// serverData fills the templates.
type serverData struct {
	Setups                         []setup
	Regions                        []place
	Frankfurt, Amsterdam, Virginia place
	Dir, Zone, V4, V6              string // of this server
	NS                             string // the NS records of the zone, with the addresses
	Join                           []string
}

func (w *world) fill(dir string, data serverData, files map[string]string) {
	w.t.Helper()
	data.Regions, data.Frankfurt, data.Amsterdam, data.Virginia, data.Dir = regions, frankfurt, amsterdam, virginia, filepath.Join(w.dir, dir)
	for file, from := range files {
		var text strings.Builder
		if err := serverFiles.ExecuteTemplate(&text, from, data); err != nil {
			w.t.Fatal(err)
		}
		w.write(dir+"/"+file, text.String())
	}
}

// delegation returns the NS records of a server's zone, with the addresses.
func delegation(server string) (records string) {
	for i, p := range nameServerPlaces {
		n := machines[server]
		records += fmt.Sprintf("%s.example.com. NS ns%d.%[1]s.example.com.\nns%[2]d.%[1]s.example.com. A %[3]s\nns%[2]d.%[1]s.example.com. AAAA %[4]s\n", server, i+1, p.v4(n), p.v6(n))
	}
	return records
}

// startNameServers starts the root and the servers of the setups. It returns when all of them give the right answers.
func (w *world) startNameServers(setups []setup) {
	w.t.Helper()
	root := serverData{Zone: ".", V4: amsterdam.v4(rootAt), V6: amsterdam.v6(rootAt), NS: ". NS root.\nroot. A " + amsterdam.v4(rootAt) + "\n"}
	for server, n := range machines {
		data := serverData{Zone: server + ".example.com", NS: delegation(server)}
		if data.Setups = slices.DeleteFunc(slices.Clone(setups), func(s setup) bool { return s.Server != server }); len(data.Setups) == 0 {
			continue
		}
		root.NS += data.NS
		if server == nearcast {
			w.startNearcast(data)
			continue
		}
		for _, p := range nameServerPlaces {
			name := fmt.Sprint(server, "-", p)
			data.V4, data.V6 = p.v4(n), p.v6(n)
			w.startPeer(server, name, w.add(name, p, n), data)
		}
	}
	w.startPeer(static, "root", w.add("root", amsterdam, rootAt), root)
	for _, s := range setups {
		for _, p := range nameServerPlaces {
			w.until(func() error { return w.checkUsualAnswer(s, p) })
		}
	}
}

func (w *world) startPeer(server, name string, h *lab.Host, data serverData) {
	w.t.Helper()
	switch server {
	case gdnsd:
		w.fill(name, data, map[string]string{"config": "gdnsd.conf", "zones/" + data.Zone: "gdnsd.zone"})
		w.start(name, h.Command("gdnsd", "-c", filepath.Join(w.dir, name), "start"))
	case powerDNS:
		w.fill(name, data, map[string]string{"pdns.conf": "powerdns.conf", "named.conf": "powerdns.zones", "zone": "powerdns.zone"})
		w.start(name, h.Command("pdns_server", "--config-dir=."))
	case static:
		w.fill(name, data, map[string]string{"config": "static.conf", "zone": "static.zone"})
		w.start(name, h.Command("nsd", "-d", "-c", "config"))
	}
}

// answer returns the regions that a name server gives to the users.
func (w *world) answer(s setup, server place) (given []place, err error) {
	qtypes := []uint16{dns.TypeA}
	if s.IPv6 {
		qtypes = append(qtypes, dns.TypeAAAA)
	}
	var all []string
	for _, qtype := range qtypes {
		addrs, err := w.ask(server.v4(machines[s.Server]), s.host(0)+".", qtype)
		if err != nil {
			return nil, err
		}
		all = append(all, addrs...)
	}
	return slices.DeleteFunc(slices.Clone(regions), func(r place) bool {
		return !slices.Contains(all, r.v4(endpointAt)) && !slices.Contains(all, r.v6(endpointAt))
	}), nil
}

// usual returns the regions that users get while all regions work.
func (s setup) usual() []place {
	if s.Two {
		return regions[:2]
	}
	return regions[:1]
}

func (w *world) checkUsualAnswer(s setup, server place) error {
	given, err := w.answer(s, server)
	if err == nil && !slices.Equal(given, s.usual()) {
		err = fmt.Errorf("%s in %v answers %v, want %v", s.Name, server, given, s.usual())
	}
	return err
}

// A node is a director or an agent.
type node struct {
	name string
	host *lab.Host
	args []string
	*lab.Process
}

func (w *world) startNearcast(data serverData) {
	w.t.Helper()
	bin := filepath.Join(w.dir, "nearcast")
	if err := lab.Build("../..", bin); err != nil {
		w.t.Fatal(err)
	}
	if out, err := exec.Command(bin, "keygen", "mesh", "--out", filepath.Join(w.dir, "mesh.key")).CombinedOutput(); err != nil {
		w.t.Fatalf("keygen: %v\n%s", err, out)
	}
	n := machines[nearcast]
	for _, p := range nameServerPlaces {
		name := "director-" + p.String()
		data.Join = append(data.Join, p.v4(n))
		w.nodes = append(w.nodes, &node{name: name, host: w.add(name, p, n), args: []string{"serve", "--dns", p.v4(n) + ":53", "--dns", "[" + p.v6(n) + "]:53"}})
	}
	for _, r := range regions {
		w.nodes = append(w.nodes, &node{name: "agent-" + r.String(), host: w.endpoints[r].host, args: []string{"agent", "--region", r.String()}})
	}
	for _, n := range w.nodes {
		w.fill(n.name, data, map[string]string{"nearcast.yaml": "nearcast.yaml", "zone": "nearcast.zone"})
		w.startNode(n)
	}
}

func (w *world) startNode(n *node) {
	w.t.Helper()
	args := append(slices.Clone(n.args), "-c", "nearcast.yaml", "--name", n.name, "--mesh", n.host.Addr.String()+":7946")
	n.Process = w.start(n.name, n.host.Command(filepath.Join(w.dir, "nearcast"), args...))
}

func (w *world) restart(n *node) {
	w.t.Helper()
	if !n.Runs() {
		w.t.Errorf("%s has ended by itself", n.name)
	}
	n.Stop(syscall.SIGTERM)
	w.startNode(n)
}
