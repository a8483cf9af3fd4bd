package healthmesh

import (
	"fmt"
	"os"
	"testing"

	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// An agent comes back with another gossip key. The director sees that it runs, and that its key is the cause.
func Test_a_director_finds_agents_with_another_gossip_key(t *testing.T) {
	t.Parallel()
	file, key := keyFile(t)
	own, _ := keyFile(t)
	if err := os.WriteFile(own, []byte(key), 0o600); err != nil {
		t.Fatal(err)
	}
	o := director("d")
	o.Config.KeyFile = file
	d := begin(t, o, nil)
	o = agentIn("a", d)
	o.Config.KeyFile = own
	a := begin(t, o, nil)
	gone := func(refused string) func(*view.View) bool {
		return func(v *view.View) bool { return len(v.Gone) == 1 && v.Gone[0].Refused == refused }
	}
	d.eventually("an agent", func(v *view.View) bool { return len(v.Members) == 2 })
	a.kill()
	d.eventually("a lost agent", gone(""))
	if err := os.WriteFile(own, []byte(GenerateKey()), 0o600); err != nil {
		t.Fatal(err)
	}
	a = a.again(nil)
	d.eventually("an agent with another key", gone(view.OtherGossipKey))
	a.kill()
	d.eventually("a lost agent again", gone(""))
}

// The configuration does not list the keys of two nodes that run. One was a member before, with another key. The director shows both, until it lists their keys.
func Test_a_director_shows_nodes_with_unlisted_keys(t *testing.T) {
	t.Parallel()
	file, _ := keyFile(t)
	own, first, second, other := wire.NewIdentity(), wire.NewIdentity(), wire.NewIdentity(), wire.NewIdentity()
	listing := func(agents ...*wire.Identity) *view.Plan {
		p := planFor("a")
		p.Directors = []wire.PublicKey{own.Public()}
		for _, i := range agents {
			p.Regions[0].Keys = append(p.Regions[0].Keys, i.Public())
		}
		return p
	}
	with := func(o Options, i *wire.Identity) Options {
		o.Config.KeyFile, o.Identity, o.Plan = file, i, listing(first, second, other)
		return o
	}
	o := with(director("d"), own)
	o.Plan = listing(first)
	d := begin(t, o, nil)
	a := begin(t, with(agentIn("a", d), first), nil)
	for _, n := range []*node{d, a} { // the agent must know the director, to prove that it is the one that leaves
		n.eventually("the other", func(v *view.View) bool { return len(v.Members) == 2 })
	}
	a.leave()
	a.o.Identity = second
	a.again(nil)
	o = with(agentIn("a", d), other)
	o.Name = "new"
	begin(t, o, nil)
	d.eventually("two refused agents", func(v *view.View) bool {
		return len(v.Gone) == 2 && v.Gone[0].Refused == view.UnlistedKey && v.Gone[0].Left && v.Gone[1].Refused == view.UnlistedKey && v.Gone[1].Since.IsZero()
	})
	d.Adopt(listing(second, other))
	d.eventually("two agents", func(v *view.View) bool { return len(v.Members) == 3 && len(v.Gone) == 0 })
}

// If two nodes have different gossip keys, both say so, and name their keys. They do not repeat it for each message.
func Test_nodes_with_different_gossip_keys_say_so(t *testing.T) {
	t.Parallel()
	var nodes []*node
	var logs []*testhelp.Log
	var keys []string
	for i := range 2 {
		file, key := keyFile(t)
		o, log := director(fmt.Sprint("d", i), nodes...), new(testhelp.Log)
		o.Config.KeyFile, o.Log = file, log.Logger()
		nodes, logs, keys = append(nodes, begin(t, o, nil)), append(logs, log), append(keys, fingerprintOf(t, key))
		if c := o.Config; c.KeyFingerprint() != keys[i] {
			t.Errorf("the key is %s, not %s", c.KeyFingerprint(), keys[i])
		}
	}
	logs[1].Wait(t, "probably it has another gossip key", 1)
	logs[0].Wait(t, "own_key="+keys[0], 1)
	logs[0].Wait(t, "compare own_key with", 1)
	for range 3 {
		if err := nodes[0].loop.joiner.join(nodes[1].Addr()); err == nil {
			t.Fatal("joined without the key")
		}
	}
	logs[1].Wait(t, "own_key="+keys[1], 1)
	for _, log := range logs {
		if n := log.Count(errNoKey.Error()) + log.Count("own_key="); n != 1 {
			t.Errorf("%d lines about the keys:\n%s", n, log)
		}
	}
}

func Test_the_log_names_another_label(t *testing.T) {
	t.Parallel()
	file, _ := keyFile(t)
	first, log := director("d1"), new(testhelp.Log)
	first.Config.KeyFile, first.Log = file, log.Logger()
	second := director("d2", begin(t, first, nil))
	second.Config.KeyFile, second.Config.Label = file, "staging"
	begin(t, second, nil)
	log.Wait(t, "different values of mesh.label", 1)
}
