package main

import (
	"fmt"
	"net"
	"os/user"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/agent"
	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/load"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/zones"
)

// Config is the configuration file. The packages that use its parts define them.
type Config struct {
	// The addresses on which a director answers. Agents do not need them.
	Listen Listen `mapstructure:"listen"`
	// The folder for data that must survive a restart, such as the orders of operators (drain, pin), the last known
	// health, and a copy of the files with geographic data. Each node makes its own folder in it. Optional, default "state".
	State string `mapstructure:"state"`
	// The Unix user to run as. The node must start as root, or as this user. It reads this file, becomes the user, and then reads all other
	// files as this user. It makes missing folders and gives them to the user. Optional, default: the user that starts the
	// node. docs/SECURITY.md says which rights the node keeps.
	User string `mapstructure:"user"`
	// A file with tokens for the API. Agents do not read it. Clients on other hosts need a token to give orders. The file
	// has a line for each token, at most 100: "NAME ROLE TOKEN". The role is read or operate. For each order, "nearcast status" and the log show the
	// name of the token. The token has 16 to 256 bytes without spaces; "openssl rand -hex 16" makes one. A line can also have only a
	// token. Then the name is "admin", and the role is operate. A line that begins with "#" is a comment.
	//
	// If any token has the role read, or if the file is empty, clients on other hosts need a token for everything, also for metrics. Only /healthz,
	// /readyz and the description of the API stay open. Otherwise, everybody who reaches the address can read. Clients on the director's host never need
	// a token. If you change the file, the directors read it again. Optional: without it, only clients on the director's host can
	// give orders.
	AdminTokenFile string `mapstructure:"admin_token_file"`
	// DNS settings of a director. Optional.
	DNS dnsserver.Config `mapstructure:"dns"`
	// The databases that say where clients are. Optional, default: the embedded database.
	Geo geo.Config `mapstructure:"geo"`
	// Settings for the communication between nodes. Optional for a director that has no services.
	Mesh healthmesh.Config `mapstructure:"mesh"`
	// The regions, at most 1024.
	Regions []Region `mapstructure:"regions"`
	// The zones that directors serve.
	Zones []Zone `mapstructure:"zones"`
}

// Listen has the addresses on which a director answers.
type Listen struct {
	// Addresses for DNS over UDP and TCP, each "address:port".
	DNS []string `mapstructure:"dns"`
	// Addresses for DNS over TLS (RFC 7858), each "address:port". The usual port is 853. Optional. Needs dns.tls.
	TLS []string `mapstructure:"tls"`
	// Network devices, such as eth0, from which the director takes queries over UDP directly (AF_XDP). Then it can answer more queries at full load. But these queries do not pass the machine's
	// firewall. If a device cannot be used, the director warns and uses sockets. docs/OPERATING.md explains it. Optional.
	XDP []string `mapstructure:"xdp"`
	// The address for the API and the metrics, "address:port". Optional, default 127.0.0.1:8053. docs/API.md says how Prometheus on another host can
	// reach it.
	Admin string `mapstructure:"admin"`
	// The address for agents that only connect outwards, "address:port" (TCP): see mesh.connect. Optional.
	Agents string `mapstructure:"agents"`
}

// listenKeys lists the keys of Listen for DNS. Each is also a flag of directors. A new transport needs a row here.
var listenKeys = []struct {
	name, help string
	values     func(*Listen) *[]string
	isValid    func(string) bool
	accepted   string
}{
	{"dns", "addresses for DNS", func(l *Listen) *[]string { return &l.DNS }, isAddrPort, acceptedAddrPort},
	{"tls", "addresses for DNS over TLS", func(l *Listen) *[]string { return &l.TLS }, isAddrPort, acceptedAddrPort},
	{"xdp", "network devices whose queries bypass the kernel and its firewall (AF_XDP)", func(l *Listen) *[]string { return &l.XDP }, isDeviceName, "the name of a network device, such as eth0"},
}

const acceptedAddrPort = `"address:port", such as 192.0.2.1:53 or [2001:db8::1]:53`

// isDeviceName tells if Linux accepts a name for a network device. An address is surely a mistake.
func isDeviceName(s string) bool {
	return s != "" && len(s) <= 15 && !strings.ContainsAny(s, "/: \t") && net.ParseIP(s) == nil
}

// Region is a region with the load sources and backends that its agents watch.
type Region struct {
	zones.RegionConfig `mapstructure:",squash"`
	// How the region's agents read the load. nearcast uses the load to decide if the other regions have room for the clients of a failed or drained region. A full region
	// passes some of its clients on: see target_load and docs/STEERING.md. Each agent must read the load of the whole region: directors use the median of the agents, not
	// the sum. Optional: without this key, the region reports no load.
	Load load.Config `mapstructure:"load"`
	// If true, the region keeps its clients even if it is full. Use it if the load does not depend on the answers of nearcast. The load still decides if
	// there is room for a drain. Optional, default false.
	KeepClients bool `mapstructure:"keep_clients"`
	// The servers behind the region's endpoints. Agents check them, and add up the capacities of the healthy ones.
	// Directors then use this sum as the capacity of the region. Optional: without it, they use the configured capacity of
	// the region.
	Backends agent.BackendsConfig `mapstructure:"backends"`
	// The public keys of the region's agents, at most 64. "nearcast keygen agent --out FILE" prints them. Nodes refuse agents of this region with other keys. A key
	// must not be in two lists of the configuration. Optional: without keys, everybody who has the gossip key can act as an agent of this region. Agents
	// also check endpoints of other regions. Example: region A has agent_keys, and region B has none. Then directors ignore what agents of B report about endpoints of A. So set agent_keys in all regions.
	AgentKeys []string `mapstructure:"agent_keys"`
}

// maxCapacity returns the highest live capacity that is accepted for the region.
func (r Region) maxCapacity() float64 {
	if r.MaxCapacity == nil {
		return r.Capacity
	}
	return *r.MaxCapacity
}

// forZones returns what zones has to know of the region.
func (r Region) forZones() zones.RegionConfig {
	c := r.RegionConfig
	c.ReadsLoad = r.Load.WithDefaults().Type != ""
	c.PassesOn = !r.KeepClients && (r.Load.GrowsWithClients() || c.ReadsLoad && r.TargetLoad != nil)
	return c
}

// Zone is a zone with its steered names.
type Zone struct {
	zones.ZoneConfig `mapstructure:",squash"`
	// The names whose answers depend on the client. Optional.
	Services []Service `mapstructure:"services"`
	// The parts of the zone in which agents may announce names, from external-dns or from a file. docs/ANNOUNCED.md explains it. Optional.
	Announced []Announced `mapstructure:"announced"`
	// Servers from which the director transfers the zone (AXFR, IXFR, NOTIFY), at most 8. It asks them in this order until
	// one has a newer version.
	//
	// The director saves its copy of the zone in the file that zones[].file names. It serves the copy until the zone
	// expires, also after a restart. Use a folder that has only copies of zones. Your own
	// zone files, keys and nearcast.yaml must be in other folders. A running
	// director can write only to the folders that it had when it started. So after you name a new folder, restart the
	// director.
	//
	// The director passes signed updates (RFC 2136) on to the first of these servers that it can reach.
	//
	// Optional: without primaries, zones[].file is your own zone file.
	Primaries []dnsserver.PrimaryConfig `mapstructure:"primaries"`
	// Lets clients such as certbot answer the challenges of certificate authorities (DNS-01). docs/CERTIFICATES.md explains it. Optional.
	Challenges dnsserver.ChallengesConfig `mapstructure:"challenges"`
	// Makes the zone a catalog (RFC 9432). The director then also serves all zones that the catalog lists. Optional.
	Catalog *Catalog `mapstructure:"catalog"`
	// Which servers may transfer the zone from the director. Optional, default: none.
	Transfer dnsserver.TransferConfig `mapstructure:"transfer"`
}

// Service is a steered name with its health check.
type Service struct {
	zones.ServiceConfig `mapstructure:",squash"`
	// The health check for the service's endpoints. Optional: without a check, an endpoint is up as long as an agent of its
	// region sends reports.
	Check check.Check `mapstructure:"check"`
	// Several checks for each endpoint, at most 8. Use it in place of check.
	Checks []check.Check `mapstructure:"checks"`
	// How many of the checks must succeed: all, any, or a number. If the agent cannot make one of the checks, and the other checks are
	// not enough to decide, the state of the endpoint is unknown. Optional, default all. Only with checks.
	Need check.Need `mapstructure:"need"`
}

// Announced is a part of a zone in which agents may announce names, with its health check.
type Announced struct {
	zones.AnnouncedConfig `mapstructure:",squash"`
	// The health check for the announced addresses. There is one check for each address, and not for each name. With "under: apps", the default for "host" is
	// wildcard.apps.geo.example.com. Optional: without a check, an address is up as long as an agent of its region sends reports.
	Check check.Check `mapstructure:"check"`
}

// Catalog has the settings for the members of a catalog.
type Catalog struct {
	// The folder for copies of the listed zones. It must not have other files that nearcast reads. The director deletes
	// copies of zones that are no longer in the catalog.
	Folder string `mapstructure:"folder"`
	// Servers from which the director transfers the listed zones. Optional, default: the primaries of the catalog.
	Primaries []dnsserver.PrimaryConfig `mapstructure:"primaries"`
	// Which servers may transfer the listed zones from the director. Optional, default: none.
	Transfer dnsserver.TransferConfig `mapstructure:"transfer"`
}

const defaultState = "state"

func (c *Config) adminAddr() string {
	if c.Listen.Admin == "" {
		return defaultAdmin
	}
	return c.Listen.Admin
}

// validate reports errors in the parts that belong to no other package, and sets their default values. Paths are
// relative to dir.
func (c *Config) validate(dir string, report zones.Reporter) {
	for _, k := range listenKeys {
		for i, value := range *k.values(&c.Listen) {
			if !k.isValid(value) {
				report(keyOf("listen."+k.name, i), value, k.accepted)
			}
		}
	}
	if len(c.Listen.TLS) > 0 && c.DNS.TLS.Certificate == "" {
		report("listen.tls", c.Listen.TLS, "addresses for TLS, only together with dns.tls.certificate and dns.tls.key")
	}
	if !isAddrPort(c.adminAddr()) {
		report("listen.admin", c.Listen.Admin, `"address:port", such as 127.0.0.1:8053`)
	}
	if c.Listen.Agents != "" && !isAddrPort(c.Listen.Agents) {
		report("listen.agents", c.Listen.Agents, `"address:port", such as 192.0.2.1:7947`)
	}
	if c.User != "" {
		if _, err := user.Lookup(c.User); err != nil {
			report("user", c.User, "a user of this machine")
		}
	}
	if c.State == "" {
		c.State = defaultState
	}
	c.State = file.Absolute(dir, c.State)
	if c.AdminTokenFile != "" {
		c.AdminTokenFile = file.Absolute(dir, c.AdminTokenFile)
	}
}

// sites returns the regions that overrides may name. It skips regions with errors, which are reported elsewhere.
func (c *Config) sites() []geo.Site {
	var all []geo.Site
	for _, r := range c.Regions {
		if len(r.Location) == 2 {
			all = append(all, geo.Site{Name: r.Name, Point: geo.Point{Lat: r.Location[0], Lon: r.Location[1]}})
		}
	}
	return all
}

// validateCatalogs reports missing settings of catalogs. It does not check their contents.
func (c *Config) validateCatalogs(report zones.Reporter) {
	for i, z := range c.Zones {
		if z.Catalog == nil {
			continue
		}
		key := keyOf("zones", i) + ".catalog"
		if len(z.memberPrimaries()) == 0 {
			report(key+".primaries", "", "servers that the members are transferred from, here or for the catalog")
		}
		if z.Catalog.Folder == "" {
			report(key+".folder", "", "a folder for the members' copies")
		}
	}
}

// dnsZones returns the zones' settings that concern other servers.
func (l *loaded) dnsZones() []dnsserver.ZoneConfig {
	all := make([]dnsserver.ZoneConfig, 0, len(l.Zones))
	for i, z := range l.Zones {
		all = append(all, dnsserver.ZoneConfig{
			Key: keyOf("zones", i), Name: dns.CanonicalName(z.Name), File: file.Absolute(l.dir, z.File), Transfer: z.Transfer, Primaries: z.Primaries, Challenges: z.Challenges,
		})
	}
	return all
}

// isAddrPort tells if s has a port, and an address or nothing before it.
func isAddrPort(s string) bool {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		return false
	}
	n, err := net.LookupPort("udp", port)
	return err == nil && n >= 0 && (host == "" || net.ParseIP(host) != nil)
}

// readTokens reads a file with tokens for the API.
func readTokens(path string) ([]admin.Token, error) {
	text, err := file.Read(path, admin.MaxTokensFile)
	if err != nil {
		return nil, err
	}
	tokens, err := admin.ParseTokens(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return tokens, nil
}
