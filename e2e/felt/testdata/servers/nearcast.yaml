geo: {database: ../geo.mmdb}
mesh:
  key_file: ../mesh.key
  join: [{{range .Join}}"{{.}}:7946", {{end}}]
regions:
{{- range .Regions}}
  - {name: {{.}}, location: [{{lat .}}, {{lon .}}], capacity: 100}
{{- end}}
zones:
  - name: {{.Zone}}
    file: zone
    services:
{{- range $s := .Setups}}
      - name: "*.{{.Label}}"
        ttl: {{.Seconds}}
        {{- if .Two}}
        answers: 2
        band_km: 500
        {{- end}}
        check: {type: http, host: www.example.com{{if not .Default}}, interval: 100ms, timeout: 250ms, hold_down: 100ms{{end}}}
        regions:
        {{- range $.Regions}}
          - {region: {{.}}, addresses: [{{v4 .}}{{if $s.IPv6}}, "{{v6 .}}"{{end}}]}
        {{- end}}
{{- end}}
