// Package check has the health checks: how the configuration states them, and how one is made.
package check

import (
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// Check is how an endpoint's health is measured, as the configuration file states it. Each check makes a connection of its
// own, so that it sees what a new client would see.
type Check struct {
	// The type of the check.
	//
	// - http, https: send a request. They do not follow redirects.
	// - http2: the same with HTTP/2.
	// - tcp: make a connection.
	// - tls: make a connection and a TLS handshake.
	// - dns: ask over UDP for the SOA record of a name. Set this name in "host". The answer must be NOERROR.
	// - grpc: call the method Check of the service grpc.health.v1.Health.
	// - icmp: send a ping. Restart the agents after you add the first check of this type. The agent needs the capability CAP_NET_RAW, or its group must be in the sysctl
	//   net.ipv4.ping_group_range (also for IPv6).
	// - exec: run a program.
	Type string `mapstructure:"type"`
	// Port of the endpoint, 1 to 65535. Not for icmp and exec. Optional for some types: 80 for http, 443 for https, 443
	// for http2 (80 without TLS), 53 for dns. For backends, the default is the port of the backend.
	Port int `mapstructure:"port"`
	// on or off. Only for http2 and grpc. Optional, default on.
	TLS string `mapstructure:"tls"`
	// on: the certificate must be valid for the name in the key "host". off: it is not checked. Only for https, http2, tls and grpc. Optional, default on. If a
	// certificate ends within 14 days, the agent logs a warning once a day.
	Verify string `mapstructure:"verify"`
	// Method of the request: GET, HEAD, OPTIONS or POST. Only for http, https and http2. Optional, default GET.
	Method string `mapstructure:"method"`
	// Path of the request. Only for http, https and http2. Optional, default "/".
	Path string `mapstructure:"path"`
	// Host name in the request and in the TLS handshake. For dns, the name to ask for. Not for tcp, icmp and exec.
	// Optional. Default for backends: the address of the backend. Default for a service: its name. For a wildcard, the word
	// "wildcard" replaces the "*". Example: wildcard.apps.geo.example.com.
	Host string `mapstructure:"host"`
	// Headers of the request, at most 16. Only for http, https and http2. Optional.
	Headers []Header `mapstructure:"headers"`
	// Status codes that count as success, 100 to 599. Only for http, https and http2. Optional, default: 200 to 399.
	Status []int `mapstructure:"status"`
	// A text that must be in the first 64 KiB of the body. Upper and lower case matter. Only for http, https and http2. Optional.
	Body string `mapstructure:"body"`
	// A regular expression (RE2) that must match the first 64 KiB of the body. Only for http, https and http2. Optional.
	BodyRegexp string `mapstructure:"body_regexp"`
	// Name of the service that a grpc check asks for. Optional, default "": the whole server.
	Service string `mapstructure:"service"`
	// The program of an exec check with its absolute path, and its arguments, at most 64 in all. The agent starts it
	// without a shell. Exit status 0 counts as success. Only agents of the endpoint's own region run it. The program gets
	// the variables PATH, NEARCAST_ENDPOINT, NEARCAST_SERVICE and NEARCAST_REGION. It can write only to the agent's
	// folders and /dev/null. An agent that started without an exec check cannot run programs. So restart the agents after
	// you add the first exec check.
	Command []string `mapstructure:"command"`
	// Time between two checks, 100ms to 1h. Optional, default 1s.
	Interval time.Duration `mapstructure:"interval"`
	// Timeout of a check, 10ms to 1m. Optional, default 500ms. Agents of other regions are far away, so they have a longer timeout. It is four times as long as the check usually takes, but at least 3s and at most 10s. If their check takes longer than usual, they try up to three more connections. If none of these gets a reply, they end the check early. They first wait for twice the value of this key, and for at least 500ms. So with the defaults, a network outage that lasts 2s can remove a region from the answers. With "timeout: 2s", it must last about 6s.
	Timeout time.Duration `mapstructure:"timeout"`
	// Number of failures in a row after which the endpoint is down, 1 to 10. Agents of other regions use at least 2.
	// Optional, default 2.
	Fall int `mapstructure:"fall"`
	// Number of successes in a row after which the endpoint is up again, 1 to 10. Optional, default 2.
	Rise int `mapstructure:"rise"`
	// After a failure, the endpoint must work for this time before it is up again, 1ms to 12h. A long time, such as 30m, lets a region recover before its clients return. If the endpoint
	// comes back and fails again, the wait doubles, but to at most 5m. If hold_down is 5m or more, the wait is always hold_down. After every 5m without a failure, the wait is halved, down to hold_down. Optional, default 5s.
	HoldDown time.Duration `mapstructure:"hold_down"`
}

// Header is one header of a request.
type Header struct {
	// Name of the header. For the header Host, use "host" of the check. Some headers are not possible, such as Connection, Content-Length,
	// Transfer-Encoding and Upgrade.
	Name string `mapstructure:"name"`
	// Value of the header, at most 1024 bytes.
	Value string `mapstructure:"value"`
}

// The bounds of a Check.
const (
	MinInterval, MaxInterval = 100 * time.Millisecond, time.Hour
	minTimeout, maxTimeout   = 10 * time.Millisecond, time.Minute
	maxCount                 = 10 // of fall and rise
	MinHold, MaxHold         = time.Millisecond, health.MaxHold
	maxText                  = 1024 // bytes of a path, a header, a text of a body, or an argument
	maxHeaders               = 16   // of one request
	maxCommand               = 64   // a program and its arguments
)
