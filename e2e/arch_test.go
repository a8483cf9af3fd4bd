package e2e

import (
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/nearcast/nearcast"

// rules say which packages must not reach which others, and why. A package stands for all packages below it.
var rules = []struct {
	from, never, why string
	direct           bool // it must not import them itself; others that it imports may
}{
	{from: "zones", never: "geo", why: "what is asked does not depend on who asks"},
	{from: "zones", never: "healthmesh", why: "a zone is the same whatever is up"},
	{from: "zones", never: "steer", why: "a leaf knows nothing of what joins it"},
	{from: "zones", never: "dnsserver", why: "a leaf knows nothing of what joins it"},
	{from: "geo", never: "zones", why: "where a client is does not depend on what it asks"},
	{from: "geo", never: "healthmesh", why: "a place is the same whatever is up"},
	{from: "geo", never: "steer", why: "a leaf knows nothing of what joins it"},
	{from: "geo", never: "dnsserver", why: "a leaf knows nothing of what joins it"},
	{from: "healthmesh", never: "zones", why: "agents and directors of different configurations must be able to gossip"},
	{from: "healthmesh", never: "geo", why: "health has no place"},
	{from: "healthmesh", never: "steer", why: "a leaf knows nothing of what joins it"},
	{from: "healthmesh", never: "dnsserver", why: "a leaf knows nothing of what joins it"},
	{from: "steer", never: "dnsserver", why: "deciding must not depend on how queries come: explain and simulate decide as well"},
	{from: "steer", never: "github.com/hashicorp", why: "a build must not be able to wait for gossip"},
	{from: "steer", never: "net/http", why: "steering is pure"},
	{from: "steer", never: "math/rand", why: "the same inputs give the same answers on every director", direct: true},
	{from: "dnsserver", never: "dnsserver/xdp", why: "a worker must not know where its packets come from"},
	{from: "dnsserver", never: "cmd", why: "wiring is outermost"},
	{from: "dnsserver", never: "github.com/hashicorp", why: "a query must not be able to wait for gossip", direct: true},
	{from: "dnsserver", never: "github.com/oschwald", why: "a query is answered from compiled tables", direct: true},
	{from: "zones", never: "github.com/spf13", why: "the form of the configuration file is the verbs' concern alone"},
	{from: "geo", never: "github.com/spf13", why: "the form of the configuration file is the verbs' concern alone"},
	{from: "healthmesh", never: "github.com/spf13", why: "the form of the configuration file is the verbs' concern alone"},
	{from: "steer", never: "github.com/spf13", why: "the form of the configuration file is the verbs' concern alone"},
	{from: "dnsserver", never: "github.com/spf13", why: "the form of the configuration file is the verbs' concern alone"},
}

// layers are the packages of the mesh, and which of the others each imports. Agents check without the mesh, and steering needs no gossip.
var layers = map[string][]string{
	"healthmesh/health":    nil,
	"healthmesh/check":     {"healthmesh/health"},
	"healthmesh/load":      {"healthmesh/health", "healthmesh/overflow"},
	"healthmesh/overflow":  {"healthmesh/health"},
	"healthmesh/agent":     {"healthmesh/check", "healthmesh/health", "healthmesh/load"},
	"healthmesh/wire":      {"healthmesh/health"},
	"healthmesh/view":      {"healthmesh/health", "healthmesh/wire"},
	"healthmesh/challenge": {"healthmesh/health", "healthmesh/wire"},
	"healthmesh/announce":  {"healthmesh/health"},
	"healthmesh":           {"healthmesh/announce", "healthmesh/challenge", "healthmesh/health", "healthmesh/view", "healthmesh/wire"},
}

type pkg struct {
	ImportPath    string
	Imports, Deps []string // directly, and in all
}

func TestImportsRunOneWay(t *testing.T) {
	out, err := exec.Command("go", "list", "-json=ImportPath,Imports,Deps", "../...").Output()
	if err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p pkg
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		room := strings.TrimPrefix(p.ImportPath, module+"/")
		seen[room] = true
		for _, r := range rules {
			reached := p.Deps
			if r.direct {
				reached = p.Imports
			}
			for _, i := range reached {
				if below(room, r.from) && below(strings.TrimPrefix(i, module+"/"), r.never) {
					t.Errorf("%s reaches %s, but %s must not reach %s: %s", room, i, r.from, r.never, r.why)
				}
			}
		}
		for _, i := range p.Imports {
			other, ours := strings.CutPrefix(i, module+"/")
			if may, layered := layers[room]; ours && layered && below(other, "healthmesh") && !slices.Contains(may, other) {
				t.Errorf("%s imports %s, only %v are wanted", room, other, may)
			}
		}
	}
	for _, r := range rules {
		if !seen[r.from] {
			t.Errorf("a rule is about %s, which does not exist", r.from)
		}
	}
	for room := range layers {
		if !seen[room] {
			t.Errorf("a layer is %s, which does not exist", room)
		}
	}
}

func below(path, root string) bool { return path == root || strings.HasPrefix(path, root+"/") }
