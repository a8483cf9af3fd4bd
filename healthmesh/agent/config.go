package agent

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/internal/valid"
)

// BackendsConfig are the servers behind a region's endpoints, as its agents see them. The sum of what the healthy ones carry is
// the region's live capacity, at most its max_capacity: it follows scaling in and out. One of Static, DNS, File and URL. While they cannot be
// read, the last list stays.
type BackendsConfig struct {
	// A list of backends, at most 1024.
	Static []BackendConfig `mapstructure:"static"`
	// A name in DNS. Its addresses (A and AAAA) are the backends. If the name begins with "_", its SRV records are the
	// backends. If a look-up gives an error or no records, the last list stays in use.
	DNS string `mapstructure:"dns"`
	// Port of each backend, 1 to 65535. Only for dns, and not with SRV records, because these have the port.
	Port int `mapstructure:"port"`
	// The DNS server to ask, "address:port". Optional, default: the DNS server of the host.
	Server string `mapstructure:"server"`
	// A file with a list of backends, as Prometheus reads it (file_sd), at most 1 MiB. Example: [{targets:
	// ["10.0.0.1:8080"], labels: {nearcast_capacity: "50"}}]. The label sets the capacity of each target. The format is
	// JSON if the name ends in .json, otherwise YAML. Only agents read the file.
	File string `mapstructure:"file"`
	// A URL that answers with a list of backends, as Prometheus reads it (http_sd): the same JSON as in file, at most 8 MiB. It begins with
	// http:// or https://, and can have "user:password@" before the host. docs/STORES.md has an example for Eureka.
	URL string `mapstructure:"url"`
	// Use it with url if you have only the number of working backends, and no list. The URL then answers with metrics in the format of Prometheus, and this is the name of the one with
	// the number. Its samples are added up. Agents cannot check such backends. docs/MOVING.md has an example for CloudWatch. Optional.
	Metric string `mapstructure:"metric"`
	// Time between two readings of the list, 100ms to 1h. Optional. Default: 5s for dns and url, 1s for file.
	Interval time.Duration `mapstructure:"interval"`
	// Capacity of each backend that has no capacity of its own, above 0. It has the same unit as the capacity of the
	// region. Optional if each backend in static has its own capacity.
	Capacity float64 `mapstructure:"capacity"`
	// The health check for each backend. Optional: without a check, all backends count as healthy.
	Check check.Check `mapstructure:"check"`
	// A percentage of regions[].capacity, 1 to 100. If the healthy backends together have less than this, the region is down. It is up
	// again after 5s with enough capacity. Optional, default 50.
	MinLive int `mapstructure:"min_live"`
}

// BackendConfig is one backend.
type BackendConfig struct {
	// "host:port". The host is an address or a name.
	Address string `mapstructure:"address"`
	// Capacity of this backend, above 0. Optional, default: backends.capacity.
	Capacity float64 `mapstructure:"capacity"`
}

// The bounds of a BackendsConfig.
const (
	maxBackends         = 1024    // of one region: at a check each second, as many sockets a second
	maxBackendsFile     = 1 << 20 // bytes: a KiB for each backend
	maxBackendsAnswer   = 8 << 20 // bytes: registries add many labels to each backend
	defaultMinLive      = 50
	defaultFileInterval = time.Second // a small file costs nothing to read
	defaultAskInterval  = 5 * time.Second
	anyPort             = 1 // stands for each backend's own where a check is validated
	acceptedBackend     = `"host:port" with a port from 1 to 65535`
)

func (c BackendsConfig) isZero() bool {
	return !c.configured() && c.Port == 0 && c.Metric == "" && c.Server == "" && c.Interval == 0 && c.Capacity == 0 && c.MinLive == 0 &&
		c.Check.IsZero()
}

// configured says that there are backends to watch.
func (c BackendsConfig) configured() bool {
	return len(c.Static) > 0 || c.DNS != "" || c.File != "" || c.URL != ""
}

// withSRV says that the backends are the SRV records of the name.
func (c BackendsConfig) withSRV() bool { return strings.HasPrefix(c.DNS, "_") }

// Validate reports what is wrong with the backends at key and returns them with their defaults filled in; dir is what paths are
// relative to.
func (c BackendsConfig) Validate(key, dir string, report valid.Reporter) BackendsConfig {
	if c.isZero() {
		return c
	}
	sources := 0
	for _, given := range []bool{len(c.Static) > 0, c.DNS != "", c.File != "", c.URL != ""} {
		if given {
			sources++
		}
	}
	if sources != 1 {
		report(key, fmt.Sprintf("%d sources", sources), "one of static, dns, file and url")
	}
	if c.File != "" && !filepath.IsAbs(c.File) {
		c.File = filepath.Join(dir, c.File)
	}
	c.MinLive = cmp.Or(c.MinLive, defaultMinLive)
	valid.Within(key+".min_live", c.MinLive, 1, 100, report)
	c.validateInterval(key, report)
	c.validateDNS(key, report)
	c.validateURL(key, report)
	c.validateStatic(key, report)
	if c.Capacity != 0 && health.Amount(c.Capacity) == 0 {
		report(key+".capacity", c.Capacity, "a number above 0")
	}
	needed := c.DNS != "" || c.File != "" || c.URL != "" || slices.ContainsFunc(c.Static, func(b BackendConfig) bool { return b.Capacity == 0 })
	if c.Capacity == 0 && needed {
		report(key+".capacity", c.Capacity, "the capacity of each backend that has none of its own, above 0")
	}
	c.Check = c.validateCheck(key+".check", report)
	return c
}

func (c *BackendsConfig) validateInterval(key string, report valid.Reporter) {
	switch {
	case c.File != "":
		c.Interval = cmp.Or(c.Interval, defaultFileInterval)
	case c.DNS != "", c.URL != "":
		c.Interval = cmp.Or(c.Interval, defaultAskInterval)
	case c.Interval != 0:
		report(key+".interval", c.Interval, "only for dns, file and url")
		return
	default:
		return
	}
	valid.Within(key+".interval", c.Interval, check.MinInterval, check.MaxInterval, report)
}

func (c BackendsConfig) validateDNS(key string, report valid.Reporter) {
	const onlyDNS = "only for dns"
	switch {
	case c.DNS == "":
		if c.Port != 0 {
			report(key+".port", c.Port, onlyDNS)
		}
		if c.Server != "" {
			report(key+".server", c.Server, onlyDNS)
		}
		return
	case c.withSRV() && c.Port != 0:
		report(key+".port", c.Port, "none for a name that begins with \"_\": its SRV records state the ports")
	case !c.withSRV():
		valid.Within(key+".port", c.Port, 1, 65535, report)
	}
	if len(c.DNS) > 254 || strings.ContainsAny(c.DNS, " /:@\t\r\n") {
		report(key+".dns", c.DNS, "a name of at most 254 characters")
	}
	if c.Server == "" {
		return
	}
	if addr, err := netip.ParseAddrPort(c.Server); err != nil || addr.Port() == 0 {
		report(key+".server", c.Server, `"address:port", such as 127.0.0.1:8600`)
	}
}

func (c BackendsConfig) validateURL(key string, report valid.Reporter) {
	if u, err := url.Parse(c.URL); c.URL != "" && (err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https") {
		report(key+".url", "an invalid URL (not shown)", "http:// or https:// with a host") // the value can have a password
	}
	if c.Metric != "" && (c.URL == "" || !c.Check.IsZero()) {
		report(key+".metric", c.Metric, "only with url, and without check")
	}
}

func (c BackendsConfig) validateStatic(key string, report valid.Reporter) {
	if len(c.Static) > maxBackends {
		report(key+".static", len(c.Static), fmt.Sprintf("at most %d backends", maxBackends))
	}
	seen := map[string]bool{}
	for i, b := range c.Static {
		at := fmt.Sprintf("%s.static[%d]", key, i)
		switch {
		case !validBackend(b.Address):
			report(at+".address", b.Address, acceptedBackend)
		case seen[b.Address]:
			report(at+".address", b.Address, "each backend once")
		}
		seen[b.Address] = true
		if b.Capacity != 0 && health.Amount(b.Capacity) == 0 {
			report(at+".capacity", b.Capacity, "a number above 0")
		}
	}
}

// validateCheck validates the check with a port in place of each backend's own.
func (c BackendsConfig) validateCheck(key string, report valid.Reporter) check.Check {
	perBackend, own := c.Check, c.Check.Port == 0
	if own && perBackend.HasPort() {
		perBackend.Port = anyPort
	}
	if perBackend.Type == check.DNS && perBackend.Host == "" {
		report(key+".host", perBackend.Host, "the name that the check asks the backends for")
	}
	perBackend = perBackend.Validate(key, report)
	if own {
		perBackend.Port = 0
	}
	return perBackend
}

// validBackend says whether s is a host and a port to connect to.
func validBackend(s string) bool {
	h, _, err := net.SplitHostPort(s)
	return err == nil && h != "" && valid.HostPort(s, 1) && len(s) <= 260 && !strings.ContainsAny(h, " /@\t\r\n")
}
