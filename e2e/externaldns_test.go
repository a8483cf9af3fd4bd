package e2e

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"flag"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/nearcast/nearcast/internal/testhelp"
)

var recordExchanges = flag.Bool("externaldns.record", false, "write the requests of the real external-dns, and the replies, to "+recording)

const recording = "testdata/externaldns.jsonl"

// A webhookCall is a request of external-dns, with the reply of an agent.
type webhookCall struct {
	Method, Path string
	Header       http.Header
	Body         string
	Status       int
	Type, Reply  string
}

// A kubernetes stands for a cluster: external-dns gets its records from it (--source=connector). It also records what external-dns says to the agent.
type kubernetes struct {
	source, webhook string // addresses for external-dns

	mu        sync.Mutex
	endpoints []ednsEndpoint
	exchanges []webhookCall
}

func newKubernetes(t *testing.T, agent string) *kubernetes {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	k := &kubernetes{source: ln.Addr().String()}
	var serving sync.WaitGroup
	serving.Go(func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			k.mu.Lock()
			_ = gob.NewEncoder(conn).Encode(k.endpoints) // external-dns logs what it cannot read
			k.mu.Unlock()
			conn.Close()
		}
	})
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: agent})
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		reply := httptest.NewRecorder()
		proxy.ServeHTTP(reply, r)
		k.mu.Lock()
		k.exchanges = append(k.exchanges, webhookCall{r.Method, r.URL.Path, r.Header, string(body), reply.Code, reply.Header().Get("Content-Type"), reply.Body.String()})
		k.mu.Unlock()
		w.Header()["Content-Type"] = reply.Header()["Content-Type"]
		w.WriteHeader(reply.Code)
		_, _ = w.Write(reply.Body.Bytes())
	}))
	k.webhook = server.URL
	t.Cleanup(func() { server.Close(); ln.Close(); serving.Wait() })
	return k
}

func (k *kubernetes) set(endpoints []ednsEndpoint) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.endpoints = endpoints
}

func (k *kubernetes) recorded() []webhookCall {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.exchanges)
}

// isQuiet tells if the last three rounds of external-dns changed nothing. Each has two requests.
func (k *kubernetes) isQuiet(since int) bool {
	all := k.recorded()[since:]
	return len(all) >= 6 && !slices.ContainsFunc(all[len(all)-6:], func(e webhookCall) bool { return e.Status != http.StatusOK })
}

// The real external-dns runs in three regions. The first one has its default registry, which keeps the owners of names in TXT records.
func TestExternalDNS(t *testing.T) {
	testhelp.Long(t) // the first build takes seven minutes
	program := filepath.Join(bin, "external-dns")
	build := exec.Command("go", "build", "-o", program, "sigs.k8s.io/external-dns")
	build.Dir = "externaldns"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	const us, eu, ap = 0, 1, 2
	f := newFleet(t, 3, "geo.mmdb")
	f.startAll()
	var clusters []*kubernetes
	for r, registry := range []string{"txt", "noop", "noop"} {
		f.until("the agent answers", func() bool { return f.call(r, 0, "GET", "/records", nil, nil) == nil })
		k := newKubernetes(t, local(f.webhook[2*r]))
		k.set(endpointsOf(r, "shop"))
		name := "external-dns-" + f.names[r]
		f.procs[name] = startProcess(t, filepath.Join(f.dir, name+".log"), exec.Command(program, "--provider=webhook", "--webhook-provider-url="+k.webhook, "--registry="+registry,
			"--source=connector", "--connector-source-server="+k.source, "--policy=sync", "--interval=1s", "--metrics-address=127.0.0.1:0"), func(f func()) { f() })
		t.Cleanup(func() { f.stop(name, syscall.SIGKILL) }) // before its webhook closes, which it would not survive
		clusters = append(clusters, k)
	}
	change := func(region int, endpoints []ednsEndpoint) {
		t.Helper()
		k := clusters[region]
		k.set(endpoints)
		since := len(k.recorded())
		f.until("external-dns has nothing more to change", func() bool { return k.isQuiet(since) })
	}
	f.waitFor("shop", us, eu, ap)
	end := f.watch("shop", us, eu, ap)

	annotated := endpointsOf(us, "shop", "*.preview", "UPPER")
	annotated[0].RecordTTL, annotated[0].ProviderSpecific = 1, []ednsProperty{{"webhook/steer", "failover"}, {"webhook/weight", "50.0"}, {"aws/weight", "1"}}
	annotated[1].Targets = []string{"127.0.1.2", "10.0.0.1", "127.0.1.1"}
	annotated = append(annotated, ednsEndpoint{DNSName: "ns1.geo.example.com", Targets: []string{addressIn(us)}, RecordType: "A"})
	change(us, annotated)
	f.waitFor("shop", us)
	f.waitFor("x.preview", us)
	f.waitFor("upper", us)
	if a := f.lookUp(0, eu, "shop"); a.ttl != 5 {
		t.Errorf("TTL %d, want min_ttl", a.ttl)
	}
	many := append(numbered("app", 12), "shop")
	change(us, endpointsOf(us, many...))
	f.waitFor("shop", us, eu, ap)
	if a := f.lookUp(0, eu, "shop"); a.ttl != 30 {
		t.Errorf("TTL %d after the annotation is gone", a.ttl)
	}
	change(us, nil)
	f.waitStatus("nearcast accept region us-east")
	f.waitFor("app3", us)
	change(us, endpointsOf(us, many[1:]...))
	f.waitStatus("so they are still served: app0.apps.geo.example.com;")

	// An agent dies, and comes back without its disk.
	f.stop(f.agent(eu, 0), syscall.SIGKILL)
	clusters[eu].set(endpointsOf(eu, append(numbered("app", 100), "shop")...))
	if err := os.RemoveAll(f.state(f.agent(eu, 0))); err != nil {
		t.Fatal(err)
	}
	f.startAgent(eu, 0)
	f.waitFor("app99", eu)
	change(ap, nil)
	f.waitFor("shop", us, eu, eu)
	end()

	if *recordExchanges && !t.Failed() {
		var lines bytes.Buffer
		seen := map[string]bool{} // since the last change
		for _, e := range clusters[us].recorded() {
			if e.Method+e.Path == "POST/records" {
				clear(seen)
			} else if seen[e.Path+e.Body] {
				continue
			}
			seen[e.Path+e.Body] = true
			_ = json.NewEncoder(&lines).Encode(e)
		}
		if err := os.WriteFile(recording, lines.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// An agent gives the replies with which the real external-dns worked in TestExternalDNS.
func TestRecordedExternalDNS(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(recording)
	if err != nil {
		t.Fatal(err)
	}
	f := newFleet(t, 1, "geo.mmdb")
	f.startAll()
	f.until("the agent answers", func() bool { return f.call(0, 0, "GET", "/records", nil, nil) == nil })
	for line := range strings.Lines(string(text)) {
		var e webhookCall
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		req, err := http.NewRequest(e.Method, "http://"+local(f.webhook[0])+e.Path, strings.NewReader(e.Body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header = e.Header
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		reply, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil || resp.StatusCode != e.Status || resp.Header.Get("Content-Type") != e.Type || string(reply) != e.Reply {
			t.Fatalf("%s %s %s\ngot  %d %s %s %v\nwant %d %s %s", e.Method, e.Path, e.Body, resp.StatusCode, resp.Header.Get("Content-Type"), reply, err, e.Status, e.Type, e.Reply)
		}
	}
	f.waitFor("app11", 0)
}
