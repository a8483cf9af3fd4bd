package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"text/template"
)

// worldConfig is the configuration of all nodes of a world. The checks have their default settings. The zone is signed, except in worlds whose agents only connect outwards. So the same faults run with and without signatures.
const worldConfig = `
listen: {}
geo: {database: ../geo.mmdb}
mesh:
  key_file: mesh.key
  identity: node.key
  directors: [{{range .Directors}}"{{.}}", {{end}}]
  join: [{{range .Join}}"{{.}}:7946", {{end}}]
  connect: [{{range .Connect}}"{{.}}:7947", {{end}}]
regions:
{{- range .Regions}}
  - {name: {{.Name}}, location: {{.Location}}, capacity: 100, agent_keys: [{{range .Keys}}"{{.}}", {{end}}]
    {{- if $.Load}}, keep_clients: true, load: {url: "http://{{.Endpoint}}:8080", json: load, smooth: 1ms}{{end}}}
{{- end}}
zones:
  - name: geo.example.com
    file: geo.zone
    {{- if not .Outwards}}
    dnssec: {keys: ../keys}
    {{- end}}
    services:
      - name: www
        ttl: 30
        check: {type: http, path: /healthz}
        regions: &regions
        {{- range .Regions}}
          - {region: {{.Name}}, addresses: [{{.Endpoint}}]}
        {{- end}}
    {{- if .Outwards}}
    announced:
      - {under: api, addresses: [198.18.0.0/16], check: {type: https, verify: off, path: /healthz}}
    {{- else}}
      - name: api
        ttl: 30
        check: {type: https, verify: off, path: /healthz}
        regions: *regions
    {{- end}}
`

// writeFiles makes a folder for each node, with its key and the configuration, which is the same for all.
func (w *world) writeFiles() {
	w.t.Helper()
	w.keygen("mesh", w.path("mesh.key"))
	gossip, err := os.ReadFile(w.path("mesh.key"))
	if err != nil {
		w.t.Fatal(err)
	}
	runIn(w.t, w.path("."), w.bin, "keygen", "dnssec", "geo.example.com", "--out", "keys")
	writeDatabase(w.t, w.path("geo.mmdb"), clientPlaces())
	type region struct {
		Name, Location, Endpoint string
		Keys                     []string
	}
	var data struct {
		Join, Connect, Directors []string
		Outwards                 bool
		Regions                  []region
		Load                     int
	}
	data.Load, data.Outwards = w.load, w.outwards
	var folders []string
	keyOf := func(name string) string {
		folders = append(folders, w.path(name))
		if err := os.Mkdir(w.path(name), 0o700); err != nil {
			w.t.Fatal(err)
		}
		return w.keygen("agent", filepath.Join(w.path(name), "node.key"))
	}
	for d := range directors {
		data.Join, data.Connect = append(data.Join, directorAt(d)), append(data.Connect, directorAt(d))
		data.Directors = append(data.Directors, keyOf(directorName(d)))
	}
	for r, p := range places {
		if !w.isBehindFirewall(regionNet(r)) {
			data.Join = append(data.Join, agentAt(r, 0))
		}
		if err := os.WriteFile(w.path(p.name+".yaml"), fmt.Appendf(nil, "[{name: api.geo.example.com, addresses: [%s]}]", endpointAt(r)), 0o600); err != nil {
			w.t.Fatal(err)
		}
		one := region{p.name, p.location, endpointAt(r), nil}
		for k := range p.agents {
			one.Keys = append(one.Keys, keyOf(agentName(r, k)))
		}
		data.Regions = append(data.Regions, one)
	}
	var config bytes.Buffer
	if err := template.Must(template.New("").Parse(worldConfig)).Execute(&config, data); err != nil {
		w.t.Fatal(err)
	}
	for _, folder := range folders {
		for name, text := range map[string][]byte{"mesh.key": gossip, "nearcast.yaml": config.Bytes(), "geo.zone": []byte(zoneText)} {
			if err := os.WriteFile(filepath.Join(folder, name), text, 0o600); err != nil {
				w.t.Fatal(err)
			}
		}
	}
}

// writeKeyFiles gives all nodes a key file with the gossip keys from some files.
func (w *world) writeKeyFiles(from ...string) {
	w.t.Helper()
	var keys []byte
	for _, name := range from {
		key, err := os.ReadFile(w.path(name))
		if err != nil {
			w.t.Fatal(err)
		}
		keys = append(keys, key...)
	}
	files, err := filepath.Glob(w.path("*/mesh.key"))
	if err != nil || len(files) == 0 {
		w.t.Fatalf("key files: %v, %v", files, err)
	}
	for _, file := range files {
		if err := os.WriteFile(file, keys, 0o600); err != nil {
			w.t.Fatal(err)
		}
	}
}

// keygen makes a key and returns its public part.
func (w *world) keygen(kind, file string) string {
	w.t.Helper()
	out, err := command(w.bin, "keygen", kind, "--out", file)
	if err != nil {
		w.t.Fatalf("keygen: %v\n%s", err, out)
	}
	return strings.TrimSpace(out)
}
