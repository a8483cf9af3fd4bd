// Package load reads how busy a region is, from its balancer, its metrics or the agent's host.
package load

import (
	"cmp"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/procfs"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/internal/valid"
)

// Config is where a region's load is read from.
type Config struct {
	// Where the load comes from. Optional if json or metric is set: then the type is json or prometheus.
	//
	// - json: a number in a JSON document.
	// - prometheus: a metric of type gauge. The load is the sum of its samples.
	// - haproxy: the statistics of HAProxy.
	// - nginx: the number of active connections, from the module stub_status.
	// - envoy: the statistics of Envoy's admin interface.
	// - cpu, memory: how much of the processor or the memory of the agent's host is in use. 100 % is the whole capacity of the region. Only on Linux.
	Type string `mapstructure:"type"`
	// Where the agent reads the load. Not for cpu and memory. The answer can have at most 8 MiB. Examples:
	// "http://127.0.0.1:8404/stats;csv" or "unix:///run/haproxy/admin.sock" for haproxy,
	// "http://127.0.0.1:9901/stats?format=json&filter=downstream_rq_active" for envoy.
	URL string `mapstructure:"url"`
	// Path to the number in a JSON document, such as "servers.0.connections".
	JSON string `mapstructure:"json"`
	// Name of the value.
	//
	// - prometheus: the name of the metric.
	// - haproxy: a column of the statistics. Optional, default scur: the current sessions.
	// - envoy: a counter or gauge, such as "cluster.web.upstream_rq_active". Optional, default: all active requests, without those to the admin interface.
	Metric string `mapstructure:"metric"`
	// Labels of a Prometheus metric, at most 16. The load is the sum of the samples that have all of these labels. Optional, default: all
	// samples.
	Labels []Label `mapstructure:"labels"`
	// Name of the HAProxy frontend, backend or listen section. Optional, default: the sum of all of them.
	Proxy string `mapstructure:"proxy"`
	// Row of the HAProxy statistics: FRONTEND, BACKEND, or the name of a server. Optional, default BACKEND.
	Row string `mapstructure:"row"`
	// The agent multiplies the value by this number, above 0. So the load gets the same unit as the capacity. Optional,
	// default 1.
	Scale *float64 `mapstructure:"scale"`
	// 1ms to 1h. The load is averaged over about this time, so that a short peak has no effect. It is the time constant
	// of an exponential average. Optional, default 10s.
	Smooth time.Duration `mapstructure:"smooth"`
	// Time between two readings, 100ms to 1h. Optional, default 1s.
	Interval time.Duration `mapstructure:"interval"`
	// If the agent cannot read the load, it reports the last value for this time, and marks it as old. After that, it
	// reports no load. Not shorter than the value of interval, at most 24h. Optional. Default: 30s or five times interval, whichever is longer.
	MaxAge time.Duration `mapstructure:"max_age"`
}

// Label is one label of a sample.
type Label struct {
	// Name of the label.
	Name string `mapstructure:"name"`
	// Value of the label. Optional. Without a value, the agent uses only samples that do not have this label.
	Value string `mapstructure:"value"`
}

// The types of sources.
const (
	typeJSON       = "json"
	typePrometheus = "prometheus"
	typeHAProxy    = "haproxy"
	typeNginx      = "nginx"
	typeEnvoy      = "envoy"
	typeCPU        = "cpu"
	typeMemory     = "memory"
)

// A sourceType is one type of source.
type sourceType struct {
	name string
	keys []string // the keys that it reads, except url
	urls []string // the schemes of its URL; nil if it reads the agent's host: see GrowsWithClients
	open opener
}

// An opener makes a source for a region with a capacity. done closes what the source keeps open.
type opener func(c Config, capacity float64) (read source, done func())

// sourceTypes has all types. A new one needs a row here. If it asks a web server, it also needs a function that finds the load in the answer, otherwise an opener. A new
// configuration key also needs a line in validateKeys, and a new scheme of URLs one in validateURL.
var sourceTypes = []sourceType{
	{typeJSON, []string{"json"}, webSchemes, web(func(c Config, body []byte) (float64, error) { return findNumber(body, c.JSON) })},
	{typePrometheus, []string{"metric", "labels"}, webSchemes, web(func(c Config, body []byte) (float64, error) { return sumMetric(body, c.Metric, c.Labels) })},
	{typeHAProxy, []string{"metric", "proxy", "row"}, append(webSchemes, "unix"), openHAProxy},
	{typeNginx, nil, webSchemes, web(func(_ Config, body []byte) (float64, error) { return activeConnections(body) })},
	{typeEnvoy, []string{"metric"}, webSchemes, web(func(c Config, body []byte) (float64, error) { return envoyStat(body, c.Metric) })},
	{typeCPU, nil, nil, host(func() source { return cpuUse(procfs.DefaultMountPoint, cpuFirst) })},
	{typeMemory, nil, nil, host(func() source { return memoryUse(procfs.DefaultMountPoint) })},
}

var webSchemes = []string{"http", "https"}

// sourceTypeOf returns the type with a name, nil if there is none.
func sourceTypeOf(name string) *sourceType {
	if i := slices.IndexFunc(sourceTypes, func(t sourceType) bool { return t.name == name }); i >= 0 {
		return &sourceTypes[i]
	}
	return nil
}

// The bounds of a Config.
const (
	minReadInterval, maxReadInterval = 100 * time.Millisecond, time.Hour
	MinSmooth, maxSmooth             = time.Millisecond, time.Hour
	defaultSmooth                    = 10 * time.Second // long enough that one burst moves no clients, short beside a TTL of 30 s
	maxMaxAge                        = 24 * time.Hour
	defaultMaxAge                    = 30 * time.Second
	staleIntervals                   = 3  // readings that may be missed before the load is stale: one lost and one late are nothing
	maxAgeIntervals                  = 5  // so that load is stale before it is too old
	maxLabels                        = 16 // as many as a sample sensibly has
	defaultColumn                    = "scur"
	defaultRow                       = "BACKEND"
)

// WithDefaults fills in what the configuration leaves out.
func (c Config) WithDefaults() Config {
	switch {
	case c.Type != "":
	case c.JSON != "":
		c.Type = typeJSON
	case c.Metric != "":
		c.Type = typePrometheus
	}
	if c.Type == typeHAProxy {
		c.Metric, c.Row = cmp.Or(c.Metric, defaultColumn), cmp.Or(c.Row, defaultRow)
	}
	c.Smooth = cmp.Or(c.Smooth, defaultSmooth)
	c.Interval = cmp.Or(c.Interval, time.Second)
	c.MaxAge = cmp.Or(c.MaxAge, max(defaultMaxAge, maxAgeIntervals*c.Interval))
	return c
}

// GrowsWithClients says whether the load is a good measure for the number of clients. The load of a host is not, because backups and other work change it.
func (c Config) GrowsWithClients() bool {
	t := sourceTypeOf(c.WithDefaults().Type)
	return t != nil && t.urls != nil
}

// Validate reports what is wrong with the load source at key and returns it with its defaults filled in.
func (c Config) Validate(key string, report valid.Reporter) Config {
	if reflect.ValueOf(c).IsZero() {
		return c
	}
	given := c // without defaults, which are no mistake of the file
	c = c.WithDefaults()
	if t := sourceTypeOf(c.Type); t != nil {
		given.validateKeys(key, t, report)
		c.validateURL(key, t.urls, report)
	} else {
		var names []string
		for _, t := range sourceTypes {
			names = append(names, t.name)
		}
		report(key+".type", c.Type, "one of "+strings.Join(names, ", "))
	}
	switch {
	case c.Type == typeJSON && c.JSON == "":
		report(key+".json", c.JSON, "the path of the number")
	case c.Type == typePrometheus && c.Metric == "":
		report(key+".metric", c.Metric, "the name of the metric")
	}
	if len(c.Labels) > maxLabels {
		report(key+".labels", len(c.Labels), fmt.Sprintf("at most %d", maxLabels))
	}
	for i, l := range c.Labels {
		if l.Name == "" {
			report(fmt.Sprintf("%s.labels[%d].name", key, i), l.Name, "the name of a label")
		}
	}
	if c.Scale != nil && health.Amount(*c.Scale) == 0 {
		report(key+".scale", *c.Scale, "a number above 0")
	}
	valid.Within(key+".smooth", c.Smooth, MinSmooth, maxSmooth, report)
	valid.Within(key+".interval", c.Interval, minReadInterval, maxReadInterval, report)
	valid.Within(key+".max_age", c.MaxAge, c.Interval, maxMaxAge, report)
	return c
}

// validateKeys reports the keys that are given and that the type does not read.
func (c Config) validateKeys(key string, t *sourceType, report valid.Reporter) {
	for _, k := range []struct {
		name  string
		value any
		given bool
	}{
		{"json", c.JSON, c.JSON != ""},
		{"metric", c.Metric, c.Metric != ""},
		{"labels", c.Labels, len(c.Labels) > 0},
		{"proxy", c.Proxy, c.Proxy != ""},
		{"row", c.Row, c.Row != ""},
	} {
		if !k.given || slices.Contains(t.keys, k.name) {
			continue
		}
		var readers []string
		for _, other := range sourceTypes {
			if slices.Contains(other.keys, k.name) {
				readers = append(readers, other.name)
			}
		}
		report(key+"."+k.name, k.value, "only for "+strings.Join(readers, " or ")+", and this is "+t.name)
	}
}

// validateURL reports a URL that has none of the schemes. For unix, the URL names the socket by its absolute path.
func (c Config) validateURL(key string, schemes []string, report valid.Reporter) {
	if len(schemes) == 0 {
		if c.URL != "" {
			report(key+".url", c.URL, "no URL, because "+c.Type+" is measured on the agent's host")
		}
		return
	}
	u, err := url.Parse(c.URL)
	if err == nil && slices.Contains(schemes, u.Scheme) {
		if u.Scheme == "unix" && u.Host == "" && u.Path != "" || u.Scheme != "unix" && u.Host != "" {
			return
		}
	}
	accepted := "an http or https URL"
	if slices.Contains(schemes, "unix") {
		accepted += ", or unix:// and the absolute path of a socket"
	}
	report(key+".url", c.URL, accepted)
}

// staleAfter is how old the last reading of a stale load is, at least: more than a slow source takes from one to the next.
func (c Config) staleAfter() time.Duration {
	return max(staleIntervals*c.Interval, c.Interval+loadTimeout)
}

// scale turns a number that was read into the unit of capacity.
func (c Config) scale(x float64) float64 {
	if c.Scale == nil {
		return x
	}
	return *c.Scale * x
}
