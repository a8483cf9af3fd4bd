package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// The example is valid without changes, for directors and agents.
func TestExample(t *testing.T) {
	path := "../../deploy/example/nearcast.yaml"
	l, err := source{path: path}.load(nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(l.Set.Services) != 1 || len(l.Set.Regions) != 3 || l.table == nil || len(l.files) != 4 {
		t.Errorf("%d services, %d regions, files %v", len(l.Set.Services), len(l.Set.Regions), l.files)
	}
	a, err := source{path: path, agent: "eu-west"}.load(nil)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, target := range targetsIn(a, "eu-west") {
		names = append(names, target.Name)
	}
	if want := []string{"www.geo.example.com. 127.0.2.1", "www.geo.example.com. 2001:db8:2::1"}; !slices.Equal(names, want) || a.table != nil {
		t.Errorf("an agent of eu-west checks %v, want %v; and needs no geography", names, want)
	}
}

// All settings in the example's comments work: each policy, and the region that is commented out.
func TestExampleOffersWhatThereIs(t *testing.T) {
	const dir = "../../deploy/example/"
	files := map[string]string{}
	for _, name := range []string{"nearcast.yaml", "geo.example.com.zone", "networks.csv"} {
		text, err := os.ReadFile(dir + name)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = string(text)
	}
	example := files["nearcast.yaml"]
	load := func(what, config string) {
		files["nearcast.yaml"] = config
		if _, err := (source{path: layout(t, files), agent: "eu-west"}).load(nil); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	steer := regexp.MustCompile(`steer: nearest +# (.*)`).FindStringSubmatch(example)
	if steer == nil {
		t.Fatal("the example lists no policies")
	}
	for policy := range strings.SplitSeq(steer[1], " | ") {
		load(policy, strings.Replace(example, "steer: nearest", "steer: "+policy, 1))
	}
	whole := regexp.MustCompile(`(?m)^  # (- name|  )`).ReplaceAllString(example, "  $1")
	if !strings.Contains(whole, "\n  - name: eu-mid\n") {
		t.Fatal("the example has no region that is commented out")
	}
	load("the region that is commented out", whole)
}

// The file for real machines in docs/START.md is complete: with keys and tokens, a director and an agent find no error.
func TestFileForRealMachines(t *testing.T) {
	page, err := os.ReadFile("../../docs/START.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("(?s)```yaml\nuser: nearcast\n(.*?)```").FindSubmatch(page) // this machine may not have the user
	if block == nil {
		t.Fatal("the page has no such file")
	}
	private := map[string]string{}
	config := regexp.MustCompile(`KEY-OF-[A-Z0-9-]+`).ReplaceAllStringFunc(string(block[1]), func(node string) string {
		key := wire.NewIdentity()
		private[node] = key.Private()
		return key.Public().String()
	})
	for node, s := range map[string]source{
		"KEY-OF-NS1":  {over: overrides{listen: Listen{DNS: []string{"192.0.2.1:53"}}, mesh: "192.0.2.1:7946"}},
		"KEY-OF-EU-2": {over: overrides{mesh: "203.0.113.7:7946"}, agent: "eu-west"},
	} {
		s.path = layout(t, map[string]string{
			"nearcast.yaml": config, "geo.example.com.zone": testZone, "node.key": private[node], "mesh.key": healthmesh.GenerateKey(),
			"tokens": "ann operate 6c1f0e5b9a374d28b0d5c7e1f2a39486\n",
		})
		if _, err := s.load(builtIn()); err != nil {
			t.Errorf("%s: %v", node, err)
		}
	}
}
