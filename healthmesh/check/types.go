package check

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/nearcast/nearcast/internal/valid"
)

// The kinds of Check.
const (
	HTTP  = "http"
	HTTPS = "https"
	HTTP2 = "http2"
	TCP   = "tcp"
	TLS   = "tls"
	DNS   = "dns"
	GRPC  = "grpc"
	ICMP  = "icmp"
	Exec  = "exec"
)

// Types are the types of Check, for people.
const Types = "http, https, http2, tcp, tls, dns, grpc, icmp or exec"

// A kind is what is particular to a type of check.
type kind struct {
	port    int    // default; 0: it must be stated
	keys    string // of a Check that it has, beside those that all have
	overTCP bool
	probe   func(p *Probe, ctx context.Context) (Outcome, error)
}

const webKeys = "port method path host headers status body body_regexp "

var kinds = map[string]kind{
	HTTP:  {80, webKeys, true, (*Probe).http},
	HTTPS: {443, webKeys + "verify", true, (*Probe).http},
	HTTP2: {443, webKeys + "tls verify", true, (*Probe).http},
	TCP:   {0, "port", true, (*Probe).tcp},
	TLS:   {0, "port host verify", true, (*Probe).tls},
	DNS:   {53, "port host", false, (*Probe).dns},
	GRPC:  {0, "port host service tls verify", true, (*Probe).grpc},
	ICMP:  {0, "", false, (*Probe).icmp},
	Exec:  {0, "command", false, (*Probe).exec},
}

func (k kind) has(key string) bool { return slices.Contains(strings.Fields(k.keys), key) }

// onlyFor are the kinds that have a key, for people.
func onlyFor(key string) string {
	var names []string
	for name, k := range kinds {
		if k.has(key) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return "only for " + strings.Join(names, ", ")
}

// A field is a key of a Check that not all kinds have.
type field struct {
	key   string
	value any
	set   bool
}

func (c Check) fields() []field {
	return []field{
		{"port", c.Port, c.Port != 0},
		{"tls", c.TLS, c.TLS != ""},
		{"verify", c.Verify, c.Verify != ""},
		{"method", c.Method, c.Method != ""},
		{"path", c.Path, c.Path != ""},
		{"host", c.Host, c.Host != ""},
		{"headers", c.Headers, len(c.Headers) > 0},
		{"status", c.Status, len(c.Status) > 0},
		{"body", c.Body, c.Body != ""},
		{"body_regexp", c.BodyRegexp, c.BodyRegexp != ""},
		{"service", c.Service, c.Service != ""},
		{"command", c.Command, len(c.Command) > 0},
	}
}

// overTLS says whether the check speaks TLS.
func (c Check) overTLS() bool {
	switch c.Type {
	case HTTPS, TLS:
		return true
	case HTTP2, GRPC:
		return c.TLS != "off"
	}
	return false
}

// HasPort says whether the check needs a port.
func (c Check) HasPort() bool { return kinds[c.Type].has("port") }

// RunsProgram says whether the agent must be allowed to run programs.
func (c Check) RunsProgram() bool { return c.Type == Exec }

// SendsEchoes says whether the agent must be allowed to send ICMP.
func (c Check) SendsEchoes() bool { return c.Type == ICMP }

// Summary says to people what the check asks, such as "http port 8080 /health". It has no arguments of a program and no query of a path, because
// these can have secrets.
func (c Check) Summary() string {
	text := c.Type
	if c.Port != 0 {
		text += fmt.Sprintf(" port %d", c.Port)
	}
	if path, _, _ := strings.Cut(c.Path, "?"); path != "" {
		text += " " + path
	}
	if len(c.Command) > 0 {
		text += " " + c.Command[0]
	}
	if body := cmp.Or(c.Body, c.BodyRegexp); body != "" {
		text += fmt.Sprintf(" with %.40q in the body", body)
	}
	return text
}

func (c Check) WithDefaults() Check {
	k := kinds[c.Type]
	if k.has("path") {
		c.Path, c.Method = cmp.Or(c.Path, "/"), cmp.Or(c.Method, "GET")
	}
	if c.Type == HTTP2 && !c.overTLS() {
		k.port = 80
	}
	c.Port = cmp.Or(c.Port, k.port)
	c.Interval = cmp.Or(c.Interval, time.Second)
	c.Timeout = cmp.Or(c.Timeout, 500*time.Millisecond)
	c.Fall, c.Rise = cmp.Or(c.Fall, 2), cmp.Or(c.Rise, 2)
	c.HoldDown = cmp.Or(c.HoldDown, 5*time.Second)
	return c
}

// Validate reports what is wrong with the check at key and returns it with its defaults filled in. An empty check is no check. It stays as it is.
func (c Check) Validate(key string, report valid.Reporter) Check {
	k, known := kinds[c.Type]
	switch {
	case c.IsZero():
		return c
	case !known:
		report(key+".type", c.Type, Types)
	}
	for _, f := range c.fields() {
		if known && f.set && !k.has(f.key) {
			report(key+"."+f.key, f.value, onlyFor(f.key))
		}
	}
	c = c.WithDefaults()
	if k.has("port") && (c.Port < 1 || c.Port > 65535) {
		report(key+".port", c.Port, "1 to 65535")
	}
	c.validateTLS(key, k, report)
	if !known || k.has("path") {
		c.validateWeb(key, report)
	}
	if k.has("host") && (len(c.Host) > 255 || strings.ContainsAny(c.Host, " /:@\t\r\n")) {
		report(key+".host", c.Host, "a host name of at most 255 bytes")
	}
	if len(c.Service) > maxText {
		report(key+".service", c.Service, fmt.Sprintf("at most %d bytes", maxText))
	}
	if k.has("command") {
		c.validateCommand(key, report)
	}
	valid.Within(key+".interval", c.Interval, MinInterval, MaxInterval, report)
	valid.Within(key+".timeout", c.Timeout, minTimeout, maxTimeout, report)
	valid.Within(key+".fall", c.Fall, 1, maxCount, report)
	valid.Within(key+".rise", c.Rise, 1, maxCount, report)
	valid.Within(key+".hold_down", c.HoldDown, MinHold, MaxHold, report)
	return c
}

func (c Check) IsZero() bool {
	return c.Type == "" && c.Interval == 0 && c.Timeout == 0 && c.Fall == 0 && c.Rise == 0 && c.HoldDown == 0 &&
		!slices.ContainsFunc(c.fields(), func(f field) bool { return f.set })
}

func (c Check) validateTLS(key string, k kind, report valid.Reporter) {
	for _, f := range []struct{ key, value string }{{"tls", c.TLS}, {"verify", c.Verify}} {
		if k.has(f.key) && f.value != "" && f.value != "on" && f.value != "off" {
			report(key+"."+f.key, f.value, "on or off")
		}
	}
	if c.TLS == "off" && k.has("tls") && c.Verify != "" {
		report(key+".verify", c.Verify, "only with TLS")
	}
}

// validateWeb reports what is wrong with the fields of http, https and http2.
func (c Check) validateWeb(key string, report valid.Reporter) {
	if !slices.Contains([]string{"", "GET", "HEAD", "OPTIONS", "POST"}, c.Method) {
		report(key+".method", c.Method, "GET, HEAD, OPTIONS or POST")
	}
	if _, err := url.ParseRequestURI(c.Path); c.Path != "" && (err != nil || c.Path[0] != '/' || len(c.Path) > maxText) {
		report(key+".path", c.Path, fmt.Sprintf(`a path that begins with "/", at most %d bytes`, maxText))
	}
	if len(c.Headers) > maxHeaders {
		report(key+".headers", len(c.Headers), fmt.Sprintf("at most %d headers", maxHeaders))
	}
	for i, h := range c.Headers {
		h.validate(fmt.Sprintf("%s.headers[%d]", key, i), report)
	}
	for i, code := range c.Status {
		valid.Within(fmt.Sprintf("%s.status[%d]", key, i), code, 100, 599, report)
	}
	if len(c.Body) > maxText {
		report(key+".body", c.Body, fmt.Sprintf("at most %d bytes", maxText))
	}
	if _, err := regexp.Compile(c.BodyRegexp); err != nil || len(c.BodyRegexp) > maxText {
		report(key+".body_regexp", c.BodyRegexp, fmt.Sprintf("a regular expression of RE2, at most %d bytes", maxText))
	}
	if c.Method == "HEAD" && (c.Body != "" || c.BodyRegexp != "") {
		report(key+".method", c.Method, "a method whose answer has a body, since one is looked at")
	}
}

// reserved are headers that checks make by themselves or that no single request can have (RFC 9113, section 8.2.2).
var reserved = []string{"host", "connection", "content-length", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding", "upgrade"}

func (h Header) validate(key string, report valid.Reporter) {
	if !httpguts.ValidHeaderFieldName(h.Name) || len(h.Name) > maxText || slices.Contains(reserved, strings.ToLower(h.Name)) {
		report(key+".name", h.Name, "the name of a header, none of "+strings.Join(reserved, ", "))
	}
	if !httpguts.ValidHeaderFieldValue(h.Value) || len(h.Value) > maxText {
		report(key+".value", h.Value, fmt.Sprintf("the value of a header, at most %d bytes", maxText))
	}
}

func (c Check) validateCommand(key string, report valid.Reporter) {
	if len(c.Command) == 0 || len(c.Command) > maxCommand || !filepath.IsAbs(c.Command[0]) {
		report(key+".command", strings.Join(c.Command, " "), fmt.Sprintf("the absolute path of a program and its arguments, at most %d in all", maxCommand))
	}
	for i, arg := range c.Command {
		if len(arg) > maxText || strings.ContainsRune(arg, 0) {
			report(fmt.Sprintf("%s.command[%d]", key, i), arg, fmt.Sprintf("at most %d bytes, none of them 0", maxText))
		}
	}
}

func (c Check) accepts(status int) bool {
	if len(c.Status) == 0 {
		return status >= 200 && status <= 399
	}
	return slices.Contains(c.Status, status)
}
