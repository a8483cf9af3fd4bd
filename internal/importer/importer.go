// Package importer turns the data of another DNS provider into a zone file and a configuration. It reads no files, and asks no servers.
// It lists all that it leaves out, changes or guesses.
package importer

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/miekg/dns"
	"go.yaml.in/yaml/v3"

	"github.com/nearcast/nearcast/zones"
)

// An Input is one file of the other provider.
type Input struct {
	Name string // for errors
	Text []byte
}

// A Kind says how serious a note is.
type Kind int

const (
	Missing Kind = iota // a record or a health check is not in the result
	Differs             // it is in the result, but some answers differ
	Guessed             // the input does not have a value that nearcast needs
	kinds
)

var headings = [kinds]string{
	Missing: "NOT IMPORTED. Solve these before you move the zone:",
	Differs: "DIFFERENT. nearcast behaves in another way here:",
	Guessed: "GUESSED. Correct these values:",
}

// A Note tells the operator about one thing that is not the same after the import.
type Note struct {
	Kind    Kind
	Subject string // such as "www.example.com. A"
	Text    string
}

// A Result is one imported zone.
type Result struct {
	Zone  string // absolute name
	Notes []Note

	records  []dns.RR
	regions  []zones.RegionConfig
	services []service
	noted    map[Note]bool
}

// A service has its checks. An endpoint is up if one of them succeeds.
type service struct {
	zones.ServiceConfig
	checks []check
}

// A check has the keys of a health check that an import can fill.
type check struct {
	Type     string `yaml:"type"`
	Port     int    `yaml:"port"`
	Host     string `yaml:"host,omitempty"`
	Path     string `yaml:"path,omitempty"`
	Body     string `yaml:"body,omitempty"`
	Verify   string `yaml:"verify,omitempty"`
	Interval string `yaml:"interval"`
	Timeout  string `yaml:"timeout"`
	Fall     int    `yaml:"fall"`
	Rise     int    `yaml:"rise"`
}

// note adds a note, unless the result has it already.
func (r *Result) note(kind Kind, subject, format string, args ...any) {
	if n := (Note{kind, subject, fmt.Sprintf(format, args...)}); !r.noted[n] {
		r.noted[n], r.Notes = true, append(r.Notes, n)
	}
}

// Count returns the number of notes of a kind.
func (r *Result) Count(kind Kind) (n int) {
	for _, note := range r.Notes {
		if note.Kind == kind {
			n++
		}
	}
	return n
}

// Report returns the notes as text, the most serious first.
func (r *Result) Report() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %d records in the zone file, %d services, %d regions\n", r.name(), len(r.records), len(r.services), len(r.regions))
	for kind := range kinds {
		if r.Count(kind) > 0 {
			fmt.Fprintf(&b, "\n%s\n", headings[kind])
		}
		for _, n := range r.Notes {
			if n.Kind == kind {
				fmt.Fprintf(&b, "- %s: %s\n", n.Subject, n.Text)
			}
		}
	}
	return b.String()
}

func (r *Result) name() string { return strings.TrimSuffix(r.Zone, ".") }

// ZoneFileName returns the name by which the configuration knows the zone file.
func (r *Result) ZoneFileName() string {
	return strings.ReplaceAll(r.name(), "/", "_") + ".zone" // a zone for reverse look-ups can have "/" (RFC 2317)
}

// ZoneFile returns the records that are the same for all clients.
func (r *Result) ZoneFile() string {
	var b strings.Builder
	for _, rr := range r.records {
		if strings.HasPrefix(rr.Header().Name, "$") { // otherwise it would be a directive
			b.WriteByte('\\')
		}
		fmt.Fprintln(&b, rr)
	}
	return b.String()
}

const configHead = `# Made by "nearcast import". The addresses are for a trial on one machine. docs/START.md has the steps for real machines.
listen:
  dns: ["127.0.0.1:5300"]
mesh:
  listen: 127.0.0.1:7946
  join: ["127.0.0.1:7946"]
`

// Config returns the configuration file.
func (r *Result) Config() string {
	var b strings.Builder
	b.WriteString(configHead)
	if len(r.regions) > 0 {
		b.WriteString("regions:\n")
	}
	for _, region := range r.regions {
		fmt.Fprintf(&b, "  - %s\n", flow(struct {
			Name     string
			Location []float64
			Capacity float64
			BiasKM   float64 `yaml:"bias_km,omitempty"`
		}{region.Name, region.Location, region.Capacity, region.BiasKM}))
	}
	fmt.Fprintf(&b, "zones:\n  - name: %s\n    file: %s\n", flow(r.name()), flow(r.ZoneFileName()))
	if len(r.services) > 0 {
		b.WriteString("    services:\n")
	}
	for _, s := range r.services {
		s.write(&b)
	}
	return b.String()
}

// answerKeys are the keys of a last resort, and of a region in a service.
type answerKeys struct {
	Region    string   `yaml:",omitempty"`
	Addresses []string `yaml:",omitempty"`
	CNAME     string   `yaml:",omitempty"`
	Weight    *float64 `yaml:",omitempty"`
}

func lastResortKeys(c *zones.LastResortConfig) *answerKeys {
	if c == nil {
		return nil
	}
	return &answerKeys{Addresses: c.Addresses, CNAME: c.CNAME}
}

func (s *service) write(b *strings.Builder) {
	key := func(name string, value any) { fmt.Fprintf(b, "        %s: %s\n", name, flow(value)) }
	list := func(name string, n int, item func(int) any) {
		if n > 0 {
			fmt.Fprintf(b, "        %s:\n", name)
		}
		for i := range n {
			fmt.Fprintf(b, "          - %s\n", flow(item(i)))
		}
	}
	fmt.Fprintf(b, "      - name: %s\n", flow(s.Name))
	key("ttl", s.TTL)
	key("steer", s.Steer)
	if s.BandKM != nil {
		key("band_km", s.BandKM)
	}
	if s.Answers > 1 {
		key("answers", s.Answers)
	}
	if len(s.checks) == 1 {
		key("check", s.checks[0])
	} else if len(s.checks) > 1 {
		list("checks", len(s.checks), func(i int) any { return s.checks[i] })
		key("need", "any")
	}
	list("regions", len(s.Regions), func(i int) any {
		m := s.Regions[i]
		return answerKeys{m.Region, m.Addresses, m.CNAME, m.Weight}
	})
	list("rules", len(s.Rules), func(i int) any {
		r := s.Rules[i]
		return struct {
			Networks, Continents, Countries, Subdivisions []string `yaml:",omitempty"`
			Regions                                       [][]string
			Only                                          bool        `yaml:",omitempty"`
			LastResort                                    *answerKeys `yaml:"last_resort,omitempty"`
		}{r.Networks, r.Continents, r.Countries, r.Subdivisions, r.Regions, r.Only, lastResortKeys(r.LastResort)}
	})
	if s.LastResort != nil {
		key("last_resort", lastResortKeys(s.LastResort))
	}
}

// flow returns a value as YAML on one line.
func flow(value any) string {
	var n yaml.Node
	if err := n.Encode(value); err != nil {
		panic(err) // only for types such as channels
	}
	n.Style |= yaml.FlowStyle
	text, err := yaml.Marshal(&n)
	if err != nil {
		panic(err)
	}
	return strings.TrimSpace(string(text))
}

// plainName matches the names that a configuration accepts for zones and services.
var plainName = regexp.MustCompile(`^(\*\.)?([a-z0-9_/-]+\.)+$`)

// refusal says why nearcast would refuse a service, nil if it accepts it. Package zones decides, so its limits are not repeated here.
func refusal(s zones.ServiceConfig, regions []zones.RegionConfig) (err error) {
	zone := zones.ZoneConfig{Name: "invalid", Services: []zones.ServiceConfig{s}}
	zones.Load("", regions, []zones.ZoneConfig{zone}, func(key string, value any, accepted string) {
		if key, ok := strings.CutPrefix(key, "zones[0].services[0]."); ok && err == nil {
			err = fmt.Errorf("the service would have %v in %s, but nearcast accepts: %s", value, key, accepted)
		}
	})
	return err
}
