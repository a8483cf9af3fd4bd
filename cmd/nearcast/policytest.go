package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/internal/valid"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

const maxPolicyTests = 16 << 20 // bytes of a file with policy tests

// lastResort stands in expectations for the last resort of a service or a rule.
const lastResort = "last_resort"

// A policyTest is one expectation: which regions some clients get.
type policyTest struct {
	Name    string             `yaml:"name"`
	Service string             `yaml:"service"` // its domain name
	Client  policyClients      `yaml:"client"`
	Down    oneOrMany          `yaml:"down"`    // regions that nobody can connect to
	Drained oneOrMany          `yaml:"drained"` // regions that are drained
	Load    map[string]float64 `yaml:"load"`    // percentage of a region's capacity, by name: see regionLoads
	Expect  oneOrMany          `yaml:"expect"`  // each client gets one of these regions

	line int
}

// policyClients are an address, a network, or all clients of a place.
type policyClients struct {
	Address     string `yaml:"-"`
	Country     string `yaml:"country"`
	Continent   string `yaml:"continent"`
	Subdivision string `yaml:"subdivision"`
}

func (c *policyClients) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		c.Address = n.Value
		return nil
	}
	for i := 0; i < len(n.Content); i += 2 { // the decoder's own test for unknown keys does not reach this value
		if key := n.Content[i].Value; !slices.Contains([]string{"country", "continent", "subdivision"}, key) {
			return fmt.Errorf("line %d: client.%s: unknown key; accepted: country, continent and subdivision, or an address in place of the keys", n.Line, key)
		}
	}
	type plain policyClients
	return n.Decode((*plain)(c))
}

func (c *policyClients) matches(l geo.Location) bool {
	return (c.Country == "" || c.Country == l.Country) && (c.Continent == "" || c.Continent == l.Continent) &&
		(c.Subdivision == "" || geo.InSubdivision([]string{c.Subdivision})(l))
}

// oneOrMany is a list of names, or one name.
type oneOrMany []string

func (l *oneOrMany) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		*l = oneOrMany{n.Value}
		return nil
	}
	return n.Decode((*[]string)(l))
}

func (t *policyTest) UnmarshalYAML(n *yaml.Node) error {
	t.line = n.Line
	type plain policyTest
	return n.Decode((*plain)(t))
}

// A policyResult is the result of one test.
type policyResult struct {
	Name string `json:"name"`
	Line int    `json:"line"` // in the file
	Why  string `json:"why"`  // why it failed, "" if it passed
}

func newTest() *cobra.Command {
	var path string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "test FILE -c CONFIG",
		Short: "Test which regions clients get, before a configuration is in use",
		Long: `Test if clients get the regions that you expect. No director needs to run. The command uses the same code as a director. It fails if a test fails.

The file has a list of tests:

  - name: Germany stays in the EU
    service: www.geo.example.com
    client: {country: DE}        # or {continent: EU}, {subdivision: US-NV}, or only an address: 193.0.6.139
    down: [eu-central]           # nobody can connect to these regions. For drained regions, write "drained: [...]"
    expect: [eu-west, eu-north]  # each client gets one of these regions. If clients may get the last resort, add last_resort

A test can also set the load of regions: "load: {eu-west: 120}" means that eu-west would use 120 % of its capacity if it kept all of its clients. Regions without
a number have no load. First, full regions pass on some of their clients. Then the test looks at the answers.

If the key "client" names a place, the test checks all clients there, with IPv4 and with IPv6.`,
		Example: `  nearcast test policy_test.yaml -c nearcast.yaml`,
		Args:    arguments(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			tests, err := readPolicyTests(args[0])
			if err != nil {
				return err
			}
			r, err := loadSteering(path)
			if err != nil {
				return err
			}
			return runPolicyTests(cmd.OutOrStdout(), args[0], tests, r, asJSON)
		},
	}
	cmd.Flags().StringVarP(&path, "config", "c", "nearcast.yaml", configHelp)
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

func readPolicyTests(path string) ([]policyTest, error) {
	text, err := file.Read(path, maxPolicyTests)
	if err != nil {
		return nil, err
	}
	if err := valid.Keys(text); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	var tests []policyTest
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&tests); err != nil && !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	for {
		var more yaml.Node
		err := d.Decode(&more)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil || more.Content[0].Tag != "!!null" {
			return nil, fmt.Errorf("%s: more text follows after a line with \"---\". Remove this line, so that all tests are in one list", path)
		}
	}
	if len(tests) == 0 {
		return nil, fmt.Errorf("%s: no tests; accepted: a list of tests, as \"nearcast test --help\" shows it", path)
	}
	return tests, nil
}

// runPolicyTests prints a line for each test that fails, or all results as JSON. It returns an error if any test fails.
func runPolicyTests(w io.Writer, path string, tests []policyTest, r *steer.Rankings, asJSON bool) error {
	crowds, results, failed := r.Table.Clients(), []policyResult{}, 0
	for i := range tests {
		t := &tests[i]
		if problem := t.invalid(r.Set); problem != "" {
			return fmt.Errorf("%s:%d: %s: %s", path, t.line, printable(t.Name), problem)
		}
		why := t.run(r, crowds)
		if results = append(results, policyResult{t.Name, t.line, why}); why != "" {
			failed++
			if !asJSON {
				fmt.Fprintf(w, "%s:%d: %s: %s\n", path, t.line, printable(t.Name), why)
			}
		}
	}
	if asJSON {
		if err := printJSON(w, results); err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d tests failed", failed, len(tests))
	}
	if !asJSON {
		fmt.Fprintf(w, "%s passed\n", counted(len(tests), "test"))
	}
	return nil
}

// invalid says what is wrong with a test, "" if nothing is.
func (t *policyTest) invalid(set *zones.Set) string {
	svc := serviceNamed(set, t.Service)
	switch {
	case svc == nil:
		return noService(set, t.Service).Error()
	case t.Client == policyClients{}:
		return "client is missing; accepted: an address, or a place such as {country: DE}"
	case len(t.Expect) == 0:
		return "expect is missing; accepted: regions, or " + lastResort
	}
	if _, err := regionLoads(t.Load, set); err != nil {
		return "load: " + err.Error()
	}
	for _, name := range slices.Concat(t.Down, t.Drained, t.Expect) {
		if !hasRegion(set, name) && name != lastResort {
			return fmt.Sprintf("%q is not one of the regions %s", name, regionNames(set))
		}
	}
	if t.Client.Address != "" {
		if _, err := admin.ParseClient(t.Client.Address); err != nil {
			return err.Error()
		}
	}
	return ""
}

// run says why a test fails, "" if it does not.
func (t *policyTest) run(r *steer.Rankings, crowds []geo.Crowd) string {
	loads, _ := regionLoads(t.Load, r.Set) // invalid has checked them
	v := r.Assume(steer.Assumption{Down: t.Down, Drained: t.Drained, Loads: loads})
	s := forecastOf(r, v)
	svc := serviceNamed(r.Set, t.Service)
	if t.Client.Address != "" {
		client, _ := admin.ParseClient(t.Client.Address) // invalid has checked it
		return t.check(s, v, svc, client, "", nil)
	}
	found, seen := false, map[any]bool{}
	for _, c := range crowds {
		if !t.Client.matches(c.Location) {
			continue
		}
		found = true
		a := s.Answerer(svc, c)
		if seen[a.Key] {
			continue
		}
		seen[a.Key] = true
		if regions := a.Regions(); t.unexpected(regions) != nil {
			place := strings.Trim(c.Subdivision+", "+c.Country, ", ")
			return t.check(s, v, svc, netip.PrefixFrom(c.Client, c.Client.BitLen()), " in "+printable(place), regions)
		}
	}
	if !found {
		return "the database has no clients in " + printable(strings.Trim(t.Client.Subdivision+" "+t.Client.Country+" "+t.Client.Continent, " "))
	}
	return ""
}

func (t *policyTest) expects(region string) bool {
	if region == "" {
		region = lastResort
	}
	return slices.Contains(t.Expect, region)
}

// unexpected returns the regions that the test does not expect.
func (t *policyTest) unexpected(regions []string) (names []string) {
	for _, r := range regions {
		if !t.expects(r) {
			names = append(names, cmp.Or(r, "the last resort"))
		}
	}
	return names
}

// check asks for a client, and says what it gets and why, if the test does not expect this. all has the regions that the clients of its place share.
func (t *policyTest) check(s *steer.Snapshot, v *view.View, svc *zones.Service, client netip.Prefix, place string, all []string) string {
	asker := steer.Asker{Source: client.Addr()}
	if !client.IsSingleIP() {
		asker.Subnet = client
	}
	p := s.Pick(svc, steer.MainType(svc), s.Client(svc, asker), time.Now())
	e := s.ExplainPick(v, svc, &p, asker)
	expected := strings.Join(t.Expect, " or ")
	got := t.unexpected(s.RegionsIn(svc, &p))
	if got == nil {
		if others := t.unexpected(all); others != nil {
			return fmt.Sprintf("clients%s share regions, so some get %s, not %s", place, strings.Join(others, " or "), expected)
		}
		return ""
	}
	text := fmt.Sprintf("client %v%s gets %s, not %s", client.Addr(), place, strings.Join(got, " and "), expected)
	for _, stage := range e.Stages {
		if stage.Name == "rule" || stage.Name == "group" {
			text += "\n    " + stage.Name + ": " + stage.Effect
		}
	}
	for _, c := range e.Candidates {
		if t.expects(c.Region) {
			text += "\n    " + c.Region + ": " + c.Reason
		}
	}
	return text
}
