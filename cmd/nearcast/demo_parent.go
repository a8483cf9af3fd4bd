package main

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
)

// NS records have no ports. So each name server of the demo has an address of its own, and all use the first DNS port.
const (
	demoSecondHost = "127.0.0.2" // ns2 in demo.zone
	demoParentHost = "127.0.0.3"
	demoParentFile = "example.com.zone"
)

// demoParentZone has no delegation: the user adds it.
const demoParentZone = `$ORIGIN example.com.
$TTL 300
@   SOA ns hostmaster 1 3600 600 604800 30
@   NS  ns
ns  A   ` + demoParentHost + "\n"

// parent returns one more director, which plays the provider of the parent zone. It does not join the mesh.
func (d *demo) parent(dir string, log *slog.Logger) (*director, error) {
	config := fmt.Sprintf("listen: {dns: [%q], admin: %q}\nzones: [{name: example.com, file: %s}]\n",
		hostPort(demoParentHost, d.dns), hostPort(demoParentHost, d.admin), demoParentFile)
	from := source{path: filepath.Join(dir, "parent.yaml")}
	for path, text := range map[string]string{from.path: config, filepath.Join(dir, demoParentFile): demoParentZone} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return nil, err
		}
	}
	l, err := from.load(nil)
	if err != nil {
		return nil, err
	}
	return &director{source: from, name: "parent", state: filepath.Join(dir, "parent"), log: log, loaded: l}, nil
}

// printDelegation shows how to check the delegation. The parent's server also stands in for the resolver, because it knows all names that the check asks for.
func (d *demo) printDelegation(w io.Writer, path string) {
	fmt.Fprintf(w, "Check the delegation. A server at %s simulates the parent zone example.com:\n", hostPort(demoParentHost, d.dns))
	fmt.Fprintf(w, "  %s check --delegation -c %s --resolver %s --port %d\n", program(), path, hostPort(demoParentHost, d.dns), d.dns)
	fmt.Fprintf(w, "Then add the printed records to %s, and check again.\n\n", filepath.Join(filepath.Dir(path), demoParentFile))
}

func hostPort(host string, port int) string { return net.JoinHostPort(host, fmt.Sprint(port)) }
