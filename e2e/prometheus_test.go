package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// alertTime is the longest time from a fault to its alert.
const alertTime = time.Minute

const prometheusConfig = `
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: [%q]
scrape_configs:
  - job_name: nearcast
    static_configs: [{targets: ["127.0.0.1:%d", "127.0.0.1:%d"]}]
`

// A real Prometheus with the project's rules watches a cluster. No alert fires during a reload, while all nodes restart one after the other, or while a region is drained.
// When a region fails, its alert fires within a minute, and no other. The same holds when the last region fails, and when no agent reports. The queries of the dashboard have results.
func TestPrometheus(t *testing.T) {
	testhelp.Long(t)
	need(t, "prometheus")
	c := newCluster(t, nearcast)
	c.startAll()
	rules, err := filepath.Abs(rulesFile)
	if err != nil {
		t.Fatal(err)
	}
	c.write("prometheus.yml", fmt.Sprintf(prometheusConfig, rules, c.admin[0], c.admin[1]))
	p := prometheusServer{t, fmt.Sprintf("127.0.0.1:%d", freePorts(t, 1)[0])}
	server := startProcess(t, filepath.Join(c.dir, "prometheus.log"), exec.Command("prometheus", "--config.file="+filepath.Join(c.dir, "prometheus.yml"),
		"--storage.tsdb.path="+filepath.Join(c.dir, "prometheus"), "--web.listen-address="+p.addr), func(f func()) { f() })
	t.Cleanup(func() {
		if err := server.end(syscall.SIGTERM); err != nil {
			t.Error(err)
		}
	})
	c.until("Prometheus reads the metrics of both directors", func() bool { return len(p.query(`nearcast_build_info`)) == directors })

	c.configure("ttl: 30", "ttl: 20")
	p.wait("both directors have reloaded", `count(nearcast_reloads_total{result="applied"} > 0) == 2`)
	for d := range directors {
		c.stop(fmt.Sprintf("director-%d", d), syscall.SIGTERM)
		c.startDirector(d)
		c.waitHeard(d, len(regions))
	}
	for r := range regions {
		c.stop("agent-"+regions[r].name, syscall.SIGTERM)
		c.startAgent(r)
		for d := range directors {
			c.until("the agent is back", func() bool { return c.hears(d, r) })
		}
	}
	c.order(0, "drain", regions[2].name)
	c.waitAnswer(1, 2, 1)
	c.failRegion(2) // switched off for maintenance
	p.wait("a whole minute of this", `min(min_over_time(nearcast_region_state{region="ap-south",state="drained"}[1m])) == 1`)
	if fired := p.fired(); len(fired) > 0 {
		t.Fatalf("planned work fires %q", fired)
	}

	var want []string
	for _, fault := range []struct {
		cause       func()
		alert, with string
	}{
		{func() { c.failRegion(1) }, "NearcastRegionOut", " eu-west"},
		{func() { c.failRegion(0) }, "NearcastFailOpen", ""},
		{func() {
			for _, r := range regions {
				c.stop("agent-"+r.name, syscall.SIGKILL)
			}
		}, "NearcastDirectorIsolated", ""},
	} {
		fault.cause()
		start := time.Now()
		if !testhelp.Within(alertTime, func() bool { return len(p.fired()) > len(want) }) {
			t.Errorf("no %s within %v", fault.alert, alertTime)
		}
		t.Logf("%v after the fault: %q", time.Since(start).Round(time.Second), p.fired())
		p.wait("the alert has fired for a minute", `min(count_over_time(ALERTS{alertname="`+fault.alert+`",alertstate="firing"}[2m])) >= 6`)
		want = append(want, fault.alert+fault.with)
		if fired := p.fired(); !slices.Equal(slices.Sorted(slices.Values(fired)), slices.Sorted(slices.Values(want))) {
			t.Errorf("these alerts have fired: %q, want %q", fired, want)
		}
	}

	_, dashboard := readDashboard(t)
	variables := strings.NewReplacer("$job", "nearcast", "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			if len(p.query(variables.Replace(target.Expr))) == 0 {
				t.Errorf("%s shows nothing: %s", panel.Title, target.Expr)
			}
		}
	}
}

// A prometheusServer answers queries.
type prometheusServer struct {
	t    *testing.T
	addr string
}

// query returns the labels of all results. There are none before the server answers.
func (p prometheusServer) query(expr string) (all []map[string]string) {
	p.t.Helper()
	resp, err := http.Get("http://" + p.addr + "/api/v1/query?query=" + url.QueryEscape(expr))
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	var reply struct {
		Error string
		Data  struct {
			Result []struct{ Metric map[string]string }
		}
	}
	if resp.StatusCode == http.StatusServiceUnavailable { // it starts
		return nil
	}
	if err := json.NewDecoder(resp.Body).Decode(&reply); err != nil || reply.Error != "" {
		p.t.Fatalf("%s: %v %s", expr, err, reply.Error)
	}
	for _, r := range reply.Data.Result {
		all = append(all, r.Metric)
	}
	return all
}

// wait returns when a query has a result.
func (p prometheusServer) wait(what, expr string) {
	p.t.Helper()
	if !testhelp.Within(3*time.Minute, func() bool { return len(p.query(expr)) > 0 }) {
		p.t.Fatalf("not so: %s", what)
	}
}

// fired lists all alerts that have fired until now, with their regions.
func (p prometheusServer) fired() (all []string) {
	for _, labels := range p.query(`count by (alertname, region) (count_over_time(ALERTS{alertstate="firing"}[1h]))`) {
		all = append(all, strings.TrimSpace(labels["alertname"]+" "+labels["region"]))
	}
	return all
}
