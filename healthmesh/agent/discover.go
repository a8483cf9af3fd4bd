package agent

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/load"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/valid"
)

// capacityLabel is the label of a file's targets that states the capacity of each.
const capacityLabel = "nearcast_capacity"

// lookupTimeout is how long one look-up may take, of all names together.
const lookupTimeout = 5 * time.Second

// maxListError is the most characters of an error about a file. The YAML library can add a line for each line of the file.
const maxListError = 500

// A backend is one server behind a region's endpoints.
type backend struct {
	addr     string  // "host:port"
	capacity float64 // 0: as the configuration says for all
}

// A discoverer reads the list of backends once: ascending by address, each once. After an error, the old list stays in use. An empty list means that
// there are no backends. It is used by one goroutine at a time.
type discoverer func(context.Context) ([]backend, error)

// errUnsettled: the list may still be being written.
var errUnsettled = errors.New("changed since the reading before")

func newDiscoverer(c BackendsConfig) discoverer {
	switch {
	case c.DNS != "":
		return dnsDiscoverer(c)
	case c.File != "":
		return fileDiscoverer(c.File)
	case c.Metric != "":
		return countDiscoverer(c.URL, c.Metric)
	case c.URL != "":
		return urlDiscoverer(c.URL, c.Interval)
	}
	var all []backend
	for _, b := range c.Static {
		all = append(all, backend{b.Address, b.Capacity})
	}
	return func(context.Context) ([]backend, error) { return inOrder(all) }
}

// countDiscoverer reads the number of working backends from a metric, and lists so many. They have no addresses.
func countDiscoverer(url, metric string) discoverer {
	return func(ctx context.Context) ([]backend, error) {
		n, err := load.Read(ctx, load.Config{URL: url, Metric: metric})
		if err != nil {
			return nil, err
		}
		if n > maxBackends {
			return nil, fmt.Errorf("%s is %v; accepted: at most %d backends", metric, n, maxBackends)
		}
		all := make([]backend, int(math.Round(n)))
		for i := range all {
			all[i].addr = fmt.Sprintf("number-%04d:1", i)
		}
		return all, nil
	}
}

// inOrder sorts backends and takes each once.
func inOrder(all []backend) ([]backend, error) {
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b backend) int {
		return cmp.Or(cmp.Compare(a.addr, b.addr), cmp.Compare(a.capacity, b.capacity))
	})
	all = slices.Compact(all)
	for i := range all {
		if i > 0 && all[i].addr == all[i-1].addr {
			return nil, fmt.Errorf("backend %s has two capacities, %v and %v", all[i].addr, all[i-1].capacity, all[i].capacity)
		}
	}
	if len(all) > maxBackends {
		return nil, fmt.Errorf("%d backends; accepted: at most %d", len(all), maxBackends)
	}
	return all, nil
}

// dnsDiscoverer looks a name up. A partial result is an error. Otherwise a failed lookup would look like backends that were removed.
func dnsDiscoverer(c BackendsConfig) discoverer {
	r := &net.Resolver{PreferGo: true, StrictErrors: true}
	if c.Server != "" {
		r.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, network, c.Server)
		}
	}
	return func(ctx context.Context) ([]backend, error) {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		var all []backend
		var err error
		if c.withSRV() {
			all, err = lookUpSRV(ctx, r, c.DNS)
		} else {
			all, err = lookUpHost(ctx, r, c.DNS, c.Port)
		}
		if failed, ok := errors.AsType[*net.DNSError](err); ok && c.Server != "" {
			failed.Server = c.Server // the resolver names the host's, which was not asked
		}
		if err != nil {
			return nil, err
		}
		return inOrder(all)
	}
}

func lookUpSRV(ctx context.Context, r *net.Resolver, name string) ([]backend, error) {
	_, records, err := r.LookupSRV(ctx, "", "", name)
	switch {
	case err != nil:
		return nil, err
	case len(records) > maxBackends:
		return nil, fmt.Errorf("%d SRV records; accepted: at most %d", len(records), maxBackends)
	}
	var all []backend
	for _, srv := range records {
		if srv.Target == "." {
			continue // RFC 2782: the service is not available
		}
		some, err := lookUpHost(ctx, r, srv.Target, int(srv.Port))
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	return all, nil
}

func lookUpHost(ctx context.Context, r *net.Resolver, name string, port int) ([]backend, error) {
	addrs, err := r.LookupNetIP(ctx, "ip", name)
	if err != nil {
		return nil, err
	}
	var all []backend
	for _, a := range addrs {
		all = append(all, backend{addr: netip.AddrPortFrom(a.Unmap(), uint16(port)).String()})
	}
	return all, nil
}

// fileDiscoverer reads the whole file each time. A watcher could miss a change, and two versions could have the same time. It uses a version that it
// has read twice in a row, so that it never uses half of one.
func fileDiscoverer(path string) discoverer {
	var seen []byte // what the reading before found
	settled := false
	return func(context.Context) ([]backend, error) {
		text, err := file.Read(path, maxBackendsFile)
		if err != nil {
			seen, settled = nil, false
			return nil, err
		}
		if seen == nil || !bytes.Equal(text, seen) {
			again := seen != nil && !settled
			seen, settled = text, false
			if again {
				return nil, fmt.Errorf("%s changes from each reading to the next", path)
			}
			return nil, errUnsettled
		}
		settled = true
		all, err := parseFile(text, filepath.Ext(path) == ".json")
		switch {
		case err != nil && file.IsLink(path) && !file.IsPublic(path):
			return nil, fmt.Errorf("%s: not a list of backends (the text is not shown, since not every user can read the file)", path)
		case err != nil:
			return nil, fmt.Errorf("%s: %.*s", path, maxListError, err)
		}
		return all, nil
	}
}

// urlDiscoverer asks for a list in the form of Prometheus's http_sd. Its errors have only the host, because the rest of the URL can have a secret.
func urlDiscoverer(address string, interval time.Duration) discoverer {
	// It has no proxy, because the registry is in the region. It keeps no connection, so nothing is left when the configuration changes.
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: lookupTimeout}
	return func(ctx context.Context) ([]backend, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
		if err != nil {
			return nil, errors.New("backends.url is not a URL")
		}
		req.Header.Set("Accept", "application/json")
		req.Header.Set("X-Prometheus-Refresh-Interval-Seconds", strconv.FormatFloat(interval.Seconds(), 'f', -1, 64))
		all, err := askList(client, req)
		if err != nil {
			return nil, fmt.Errorf("%s: %.*s", req.URL.Host, maxListError, err)
		}
		return all, nil
	}
}

func askList(client *http.Client, req *http.Request) ([]backend, error) {
	answer, err := client.Do(req)
	if err != nil {
		return nil, cmp.Or(errors.Unwrap(err), err) // without the URL
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %d", answer.StatusCode)
	}
	text, err := io.ReadAll(io.LimitReader(answer.Body, maxBackendsAnswer+1))
	switch {
	case err != nil:
		return nil, err
	case len(text) > maxBackendsAnswer:
		return nil, fmt.Errorf("the answer has more than %d bytes", maxBackendsAnswer)
	}
	return parseFile(text, true)
}

// A fileGroup is one element of a file_sd list.
type fileGroup struct {
	Targets []string          `json:"targets" yaml:"targets"`
	Labels  map[string]string `json:"labels" yaml:"labels"`
}

// parseFile reads a list in the form of Prometheus's file_sd.
func parseFile(text []byte, isJSON bool) ([]backend, error) {
	var decode func(any) error
	if isJSON {
		d := json.NewDecoder(bytes.NewReader(text))
		d.DisallowUnknownFields()
		decode = d.Decode
	} else {
		if err := valid.Keys(text); err != nil {
			return nil, err
		}
		d := yaml.NewDecoder(bytes.NewReader(text))
		d.KnownFields(true)
		decode = d.Decode
	}
	var groups []fileGroup
	if err := decode(&groups); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if groups == nil {
		return nil, errors.New("there is no list; [] is one without backends")
	}
	var more yaml.Node // whatever it is, it is not decoded
	if err := decode(&more); !errors.Is(err, io.EOF) {
		return nil, errors.New("there is something behind the list")
	}
	var all []backend
	for i, g := range groups {
		capacity, err := g.capacity()
		if err != nil {
			return nil, fmt.Errorf("group %d: %w", i+1, err)
		}
		if g.Targets == nil {
			return nil, fmt.Errorf("group %d has no targets; [] is none", i+1)
		}
		for _, addr := range g.Targets {
			if !validBackend(addr) {
				return nil, fmt.Errorf("target %q, accepted: %s", addr, acceptedBackend)
			}
			all = append(all, backend{addr, capacity})
		}
	}
	return inOrder(all)
}

// capacity returns the capacity in the group's label, 0 if there is no label.
func (g fileGroup) capacity() (float64, error) {
	text, ok := g.Labels[capacityLabel]
	if !ok {
		return 0, nil
	}
	c, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	if err != nil || health.Amount(c) == 0 {
		return 0, fmt.Errorf("label %s is %q; accepted: a number above 0", capacityLabel, text)
	}
	return c, nil
}
