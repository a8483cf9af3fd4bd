package healthmesh

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/loglimit"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// A director names the nodes that have had another configuration for more than a minute. Agents have no zones, so they cannot have other ones.
func TestOtherConfigurationsAreNoticed(t *testing.T) {
	digest := func(regions, zones string) (d view.Digest) {
		d.Set(view.DigestRegions, regions)
		if zones != "" {
			d.Set(view.DigestZones, zones)
		}
		return d
	}
	log := &testhelp.Log{}
	c := loopOf(t, Options{Name: "d1", Role: roleDirector, Plan: &view.Plan{Digest: digest("r", "z")}})
	c.o.Log, c.logs.members = log.Logger(), loglimit.NewGroup(log.Logger(), maxMemberLines)
	agent := view.Member{Name: "1", Region: "a", Role: roleAgent, Digest: digest("r", "")}
	other := view.Member{Name: "d2", Role: roleDirector, Digest: digest("old", "other")}
	same := view.Member{Name: "d2", Role: roleDirector, Digest: digest("r", "z")}
	now, last := time.Now(), &view.View{}
	for _, step := range []struct {
		after time.Duration
		d2    view.Member
		want  string
	}{
		{0, other, ""},
		{differsAfter - 1, other, ""},
		{differsAfter, other, "d2: regions or mesh, zones"},
		{differsAfter + 1, same, ""},
		{2 * differsAfter, other, ""}, // it begins anew
		{3 * differsAfter, other, "d2: regions or mesh, zones"},
	} {
		v := &view.View{Differences: c.compareConfigurations([]view.Member{agent, step.d2}, now.Add(step.after))}
		got := ""
		for _, d := range v.Differences {
			got += fmt.Sprintf("%s: %s", d.Node, strings.Join(d.Parts, ", "))
		}
		if got != step.want {
			t.Errorf("after %v: %q, want %q", step.after, got, step.want)
		}
		c.logDifferences(last, v)
		last = v
	}
	if warned, ended := log.Count("another node has another configuration"), log.Count("the same configuration again"); warned != 2 || ended != 1 {
		t.Errorf("%d warnings and %d ends are logged, want 2 and 1", warned, ended)
	}
	for i := range 1000 { // a thief of the agent's key changes its card again and again
		agent.Digest = digest("old", []string{"", "other"}[i%2])
		v := &view.View{Differences: c.compareConfigurations([]view.Member{agent}, now.Add(time.Duration(4+i)*differsAfter))}
		c.logDifferences(last, v)
		last = v
	}
	if warnings := log.Count("level=WARN"); warnings > 2+maxMemberLines {
		t.Errorf("%d warnings are logged in a moment", warnings)
	}
}

// A director warns once if another node has a copy of its key, and not about nodes without a key.
func TestSharedKeysAreNoticed(t *testing.T) {
	t.Parallel()
	file, _ := keyFile(t)
	log, same := new(testhelp.Log), wire.NewIdentity()
	with := keyed(file, planFor("a"))
	o := with(director("d1"), same)
	o.Log = log.Logger()
	d1 := begin(t, o, nil)
	begin(t, with(agentIn("a", d1), same), nil)
	log.Wait(t, `the same private key`, 1)
	for _, name := range []string{"d2", "d3"} {
		begin(t, with(director(name, d1), nil), nil)
	}
	d1.eventually("four members", func(v *view.View) bool { return len(v.Members) == 4 })
	if n := log.Count("the same private key"); n != 1 || log.Count(`members="a/a-agent, d1"`) != 1 {
		t.Errorf("%d warnings:\n%s", n, log)
	}
}
