package e2e

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/nearcast/nearcast/internal/testhelp"
)

const rulesFile = "../deploy/prometheus/nearcast.rules.yml"

// An alertRule is one alert in the file of rules.
type alertRule struct {
	Alert       string
	Expr        string
	Labels      map[string]string
	Annotations map[string]string
}

// alertRules reads the alerts that operators get.
func alertRules(t *testing.T) (all []alertRule) {
	t.Helper()
	text, err := os.ReadFile(rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	var file struct{ Groups []struct{ Rules []alertRule } }
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			if r.Alert != "" {
				all = append(all, r)
			}
		}
	}
	return all
}

// runbook returns the address of the section about an alert.
func runbook(alert string) string {
	return "https://" + module + "/blob/main/docs/OPERATING.md#" + strings.ToLower(alert)
}

// healthySeries returns the metrics of both directors of a healthy deployment. The key is a series without its job and instance.
func healthySeries() map[string]string {
	s := map[string]string{
		`up{}`: "1", `nearcast_isolated{}`: "0", `nearcast_frozen{}`: "0", `nearcast_reload_refused{}`: "0",
		`nearcast_mesh_members{role="director"}`: "2", `nearcast_mesh_members{role="agent"}`: "4",
		`nearcast_mesh_lost_members{role="director",region=""}`: "0", `nearcast_mesh_relayed_agents{}`: "0",
		`nearcast_zone_serial{zone="geo."}`: "7",
	}
	for _, region := range []string{"us", "eu"} {
		s[fmt.Sprintf(`nearcast_region_capacity{region=%q}`, region)] = "100"
		s[fmt.Sprintf(`nearcast_region_load_stale{region=%q}`, region)] = "0"
		s[fmt.Sprintf(`nearcast_evidence_age_seconds{region=%q}`, region)] = "1"
		s[fmt.Sprintf(`nearcast_mesh_lost_members{role="agent",region=%q}`, region)] = "0"
		maps.Copy(s, inState(region, "up", "www.", "api."))
		for _, service := range []string{"www.", "api."} {
			s[fmt.Sprintf(`nearcast_guard_held{service=%q,region=%q}`, service, region)] = "0"
			s[fmt.Sprintf(`nearcast_service_fail_open{service=%q}`, service)] = "0"
		}
	}
	return s
}

// inState returns the series of a region that is in one state for some services. If these are all services, the region as a whole has this state.
func inState(region, state string, services ...string) map[string]string {
	s := map[string]string{}
	whole := state
	if len(services) == 1 {
		whole = "degraded"
	}
	for _, one := range []string{"up", "down", "unknown", "kept", "drained", "waiting", "degraded"} {
		is := func(state string) string {
			if one == state {
				return "1"
			}
			return "0"
		}
		s[fmt.Sprintf(`nearcast_region_state{region=%q,state=%q}`, region, one)] = is(whole)
		for _, service := range services {
			s[fmt.Sprintf(`nearcast_service_region_state{service=%q,region=%q,state=%q}`, service, region, one)] = is(state)
		}
	}
	return s
}

// both returns all entries of some maps.
func both(all ...map[string]string) map[string]string {
	s := map[string]string{}
	for _, one := range all {
		maps.Copy(s, one)
	}
	return s
}

// away is a metric of a director that restarts: it is absent for a minute.
const away = "_x3 "

// Each fault causes its alert, with a summary that names what fails, and no other alert. Planned work causes none. The test gives the rules the metrics
// of two directors: 10 minutes of a healthy deployment, and then 65 minutes of the fault.
func TestAlerts(t *testing.T) {
	testhelp.Long(t) // promtool needs much processor time
	t.Parallel()
	need(t, "prometheus")
	cutOff := both(inState("eu", "down", "www.", "api."), map[string]string{
		`nearcast_evidence_age_seconds{region="eu"}`: "1+15x480", `nearcast_mesh_lost_members{role="agent",region="eu"}`: "2",
	})
	restart := map[string]string{} // one director after the other, and then the agents
	for name, value := range healthySeries() {
		restart["ns1 "+name] = away + value + "x480"
		restart["ns2 "+name] = value + "x7 " + away + value + "x480"
	}
	restart["ns1 up{}"], restart["ns2 up{}"] = "0x3 1x480", "1x7 0x3 1x480"
	restart[`nearcast_evidence_age_seconds{region="eu"}`] = "1x15 1+15x3 1x480"
	restart[`nearcast_mesh_lost_members{role="agent",region="eu"}`] = "0x15 1x4 0x480"
	restart[`nearcast_configuration_differs{node="eu/eu-1"}`] = "1x160 _x300" // versions can write their configuration differently
	moment := map[string]string{}                                             // Prometheus sees the fault once
	for name, value := range inState("eu", "down", "www.", "api.") {
		moment[name] = value + "x0 " + healthySeries()[name] + "x480"
	}

	covered := map[string]bool{}
	var tests []any
	for _, c := range []struct {
		name    string
		changes map[string]string // the values during the fault; a name can begin with the only director that has them
		alert   string            // "" for none
		labels  string
		summary string
	}{
		{"no director answers", map[string]string{"up{}": "0"}, "NearcastNoDirector", "", "No director of nearcast answers Prometheus"},
		{"one of two directors does not answer", map[string]string{"ns1 up{}": "0"}, "NearcastOneDirectorLeft", "instance=ns1", "ns1 does not answer Prometheus, and only one director is left"},
		{"one of several directors does not answer", map[string]string{"ns1 up{}": "0", `up{site="other"}`: "1"}, "NearcastDirectorDown", "instance=ns1", "ns1 does not answer Prometheus, but other directors do"},
		{"a region removes too many names", map[string]string{`nearcast_announced_names{region="eu",state="unconfirmed"}`: "40"}, "NearcastRemovalWaits", "region=eu",
			"eu removed 40 names at once, and nearcast still serves them"},
		{"nobody announces some names", map[string]string{`nearcast_announced_names{region="eu",state="orphaned"}`: "2"}, "NearcastNamesOrphaned", "region=eu",
			"2 names will disappear within a day, because eu no longer announces them"},
		{"a region is cut off, with its agents", cutOff, "NearcastRegionOut", "region=eu", "eu fails for all of its services"},
		{"nothing is known about a region", inState("eu", "unknown", "www.", "api."), "NearcastRegionOut", "region=eu", "eu fails for all of its services"},
		{"a service fails in one region", inState("eu", "down", "www."), "NearcastServiceOut", "region=eu service=www.", "www. fails in eu, so its clients get another region"},
		{"a service fails in all regions", both(inState("eu", "down", "www."), inState("us", "down", "www."), map[string]string{`nearcast_service_fail_open{service="www."}`: "1"}),
			"NearcastFailOpen", "service=www.", "Some or all clients of www. have no working region"},
		{"the guard keeps a region", both(inState("eu", "kept", "www."), map[string]string{`nearcast_guard_held{service="www.",region="eu"}`: "1"}),
			"NearcastRegionKept", "region=eu", "eu fails, but still gets clients"},
		{"a region waits after a failure", inState("eu", "waiting", "www.", "api."), "NearcastRegionWaits", "region=eu", "eu works again, and waits for an operator"},
		{"a director is cut off", map[string]string{"ns1 nearcast_isolated{}": "1", `ns1 nearcast_evidence_age_seconds{region="eu"}`: "1+15x480", `ns1 nearcast_evidence_age_seconds{region="us"}`: "1+15x480",
			`ns1 nearcast_mesh_lost_members{role="agent",region="eu"}`: "2", `ns1 nearcast_mesh_lost_members{role="agent",region="us"}`: "2"},
			"NearcastDirectorIsolated", "instance=ns1", "ns1 gets no reports, so it does not notice failures"},
		{"all agents of a region are dead", map[string]string{`nearcast_evidence_age_seconds{region="eu"}`: "1+15x480", `nearcast_mesh_lost_members{role="agent",region="eu"}`: "2"},
			"NearcastRegionSilent", "region=eu", "No agent of eu reports"},
		{"a firewall blocks agents", map[string]string{`ns1 nearcast_mesh_relayed_agents{}`: "2"}, "NearcastAgentsBlocked", "instance=ns1", "2 agents do not reach the director ns1"},
		{"one agent is dead", map[string]string{`nearcast_mesh_lost_members{role="agent",region="eu"}`: "1"}, "NearcastAgentLost", "region=eu", "eu lost 1 of its agents"},
		{"a reload is refused", map[string]string{"ns1 nearcast_reload_refused{}": "1", `ns1 nearcast_configuration_differs{node="ns2"}`: "1"},
			"NearcastReloadRefused", "instance=ns1", "ns1 uses older files than those on its disk"},
		{"the store is away", map[string]string{"ns1 nearcast_store_failing{}": "1"}, "NearcastStoreFailing", "instance=ns1", "ns1 cannot read the store of its configuration"},
		{"a director was not reloaded", map[string]string{`ns1 nearcast_configuration_differs{node="ns2"}`: "1", `ns2 nearcast_configuration_differs{node="ns1"}`: "1", `ns1 nearcast_zone_serial{zone="geo."}`: "8"},
			"NearcastConfigurationsDiffer", "", "Nodes of nearcast have different configurations"},
		{"a freeze is forgotten", map[string]string{"nearcast_frozen{}": "1"}, "NearcastFrozen", "", "A freeze has kept the states of all regions for more than an hour"},
		{"a zone has expired", map[string]string{`ns1 nearcast_zone_serial{zone="geo."}`: "_", `ns1 nearcast_zone_unserved{zone="geo."}`: "1"},
			"NearcastZoneUnserved", "instance=ns1 zone=geo.", "ns1 has no valid copy of the zone geo."},
		{"a region is overloaded", map[string]string{`nearcast_region_load{region="eu"}`: "150"}, "NearcastRegionOverloaded", "region=eu", "eu has more load than its capacity"},
		{"a region is full", map[string]string{`nearcast_region_overflow_ratio{region="eu",clients="own"}`: "0.2"}, "NearcastRegionFull", "region=eu", "eu is full, so some of its clients get another region"},
		{"the load of a region cannot be read", map[string]string{`nearcast_region_load_stale{region="eu"}`: "1"}, "NearcastLoadUnknown", "region=eu", "The agents of eu cannot read its load"},
		{"a region fails, with its load source", both(inState("eu", "down", "www.", "api."), map[string]string{`nearcast_region_load_stale{region="eu"}`: "1"}),
			"NearcastRegionOut", "region=eu", "eu fails for all of its services"},
		{"nobody signs a zone again", map[string]string{`ns1 nearcast_zone_signatures_expire_seconds{zone="geo."}`: "7200", `ns1 nearcast_zone_signatures_expire_seconds{zone="good."}`: "604800"},
			"NearcastSignaturesExpire", "zone=geo.", "The signatures of the zone geo. end in 2h 0m 0s"},
		{"no primary confirms a zone", map[string]string{`ns1 nearcast_zone_expires_seconds{zone="geo."}`: "7200"}, "NearcastZoneExpires", "zone=geo.",
			"No primary confirms the zone geo., and its copy expires in 2h 0m 0s"},
		{"a director is flooded", map[string]string{`ns1 nearcast_dns_dropped_total{cause="overload"}`: "0+1000x480"}, "NearcastDirectorFlooded", "cause=overload instance=ns1",
			"ns1 gets more queries than it can answer"},
		{"a director does not get new versions of a zone", map[string]string{`ns1 nearcast_zone_serial{zone="geo."}`: "8"}, "NearcastZoneOld", "instance=ns2 zone=geo.", "ns2 has an old version of the zone geo."},

		{name: "a region fails for a moment", changes: moment},
		{name: "a rolling upgrade", changes: restart},
		{name: "new files arrive one by one", changes: map[string]string{"nearcast_reload_refused{}": "1x4 0x480", `ns1 nearcast_configuration_differs{node="ns2"}`: "1x20 _x480"}},
		{name: "a drained region is switched off", changes: both(inState("eu", "drained", "www.", "api."), map[string]string{`nearcast_evidence_age_seconds{region="eu"}`: "1+15x480"})},
		{name: "the load source of a drained region is switched off", changes: both(inState("eu", "drained", "www.", "api."), map[string]string{`nearcast_region_load_stale{region="eu"}`: "1"})},
		{name: "a machine of a drained region is switched off", changes: both(inState("eu", "drained", "www.", "api."), map[string]string{`nearcast_mesh_lost_members{role="agent",region="eu"}`: "1"})},
		{name: "an agent was removed while a director was stopped", changes: map[string]string{`ns1 nearcast_mesh_lost_members{role="agent",region="eu"}`: "1"}},
		{name: "a zone changes all the time", changes: map[string]string{`ns1 nearcast_zone_serial{zone="geo."}`: "8+1x480", `ns2 nearcast_zone_serial{zone="geo."}`: "7+1x480"}},
		{name: "the serial of a zone starts again", changes: map[string]string{`nearcast_zone_serial{zone="geo."}`: "1"}},
		{name: "a deployment without agents", changes: both(inState("eu", "unknown", "www.", "api."), inState("us", "unknown", "www.", "api."), map[string]string{
			`nearcast_mesh_members{role="director"}`: "0", `nearcast_evidence_age_seconds{region="eu"}`: "_", `nearcast_evidence_age_seconds{region="us"}`: "_"})},
	} {
		one := map[string]any{"name": c.name, "interval": "15s", "input_series": inputSeries(c.changes)}
		fired := []any{}
		if c.alert != "" {
			covered[c.alert] = true
			fired = append(fired, map[string]any{"labels": fmt.Sprintf("{alertname=%q}", c.alert), "value": 1})
			one["alert_rule_test"] = []any{expectedAlert(t, c.alert, c.labels, c.summary)}
		}
		one["promql_expr_test"] = []any{map[string]any{
			"expr": `count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[2h])) # ` + c.name, "eval_time": "75m", "exp_samples": fired,
		}}
		tests = append(tests, one)
	}
	for _, r := range alertRules(t) {
		if !covered[r.Alert] {
			t.Errorf("no fault causes %s here", r.Alert)
		}
	}
	rules, err := filepath.Abs(rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	text, err := yaml.Marshal(map[string]any{"rule_files": []string{rules}, "evaluation_interval": "15s", "tests": tests})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "tests.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

// inputSeries returns the series of both directors, as promtool reads them.
func inputSeries(changes map[string]string) (all []any) {
	healthy := healthySeries()
	names := both(healthy)
	for name := range changes {
		_, series, one := strings.Cut(name, " ")
		if !one {
			series = name
		}
		names[series] = ""
	}
	for _, series := range slices.Sorted(maps.Keys(names)) {
		for _, instance := range []string{"ns1", "ns2"} {
			before, ok := healthy[series]
			if !ok {
				before = "_"
			}
			during, ok := changes[series]
			if own, has := changes[instance+" "+series]; has && !ok {
				during, ok = own, true
			}
			if !ok {
				during = before
			}
			if !strings.Contains(during, "x") {
				during += "x480"
			}
			name := strings.Replace(series, "{", fmt.Sprintf("{job=\"nearcast\",instance=%q,", instance), 1)
			all = append(all, map[string]string{"series": strings.Replace(name, ",}", "}", 1), "values": before + "x39 " + during})
		}
	}
	return all
}

// expectedAlert describes the only alert of a kind, in the form of promtool.
func expectedAlert(t *testing.T, alert, labels, summary string) any {
	t.Helper()
	rules := alertRules(t)
	i := slices.IndexFunc(rules, func(r alertRule) bool { return r.Alert == alert })
	if i < 0 {
		t.Fatalf("there is no alert %s", alert)
	}
	with := map[string]string{"job": "nearcast", "severity": rules[i].Labels["severity"]}
	for _, label := range strings.Fields(labels) {
		name, value, _ := strings.Cut(label, "=")
		with[name] = value
	}
	description := rules[i].Annotations["description"]
	for name, value := range with {
		description = strings.ReplaceAll(description, "{{ $labels."+name+" }}", value)
	}
	return map[string]any{"alertname": alert, "eval_time": "75m", "exp_alerts": []any{map[string]any{
		"exp_labels": with, "exp_annotations": map[string]string{"summary": summary, "description": description, "runbook_url": runbook(alert)},
	}}}
}

// docs/OPERATING.md has a section for each alert, and no others. The warnings that it explains exist.
func TestOperatingExplainsAlerts(t *testing.T) {
	text, err := os.ReadFile("../docs/OPERATING.md")
	if err != nil {
		t.Fatal(err)
	}
	_, after, _ := strings.Cut(string(text), "\n## Alerts\n")
	sections, after, _ := strings.Cut(after, "\n## Warnings of `nearcast status`\n")
	warnings, _, _ := strings.Cut(after, "\n## ")
	var want, got []string
	for _, r := range alertRules(t) {
		want = append(want, r.Alert)
		if r.Annotations["description"] == "" {
			t.Errorf("%s does not say what it means for users, and what to do first", r.Alert)
		}
		if r.Annotations["runbook_url"] != runbook(r.Alert) {
			t.Errorf("%s links to %s, want %s", r.Alert, r.Annotations["runbook_url"], runbook(r.Alert))
		}
	}
	for _, m := range regexp.MustCompile(`(?m)^### (.*)\n\n\w`).FindAllStringSubmatch(sections, -1) {
		got = append(got, m[1])
	}
	if !slices.Equal(got, want) {
		t.Errorf("sections %q, want one for each alert, in the same order: %q", got, want)
	}

	var code strings.Builder
	for _, pattern := range []string{"../steer/*.go", "../dnsserver/admin/*.go", "../cmd/nearcast/*.go"} {
		files, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range files {
			one, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			if !strings.HasSuffix(name, "_test.go") {
				code.Write(one)
			}
		}
	}
	rows := regexp.MustCompile("(?m)^\\| `(.*?)` \\|").FindAllStringSubmatch(warnings, -1)
	if len(rows) == 0 {
		t.Error("no warning is explained")
	}
	for _, row := range rows {
		if !strings.Contains(code.String(), row[1]) {
			t.Errorf("nearcast never warns: %s", row[1])
		}
	}
}
