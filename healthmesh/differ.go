package healthmesh

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/view"
)

// differsAfter is how long nodes can have different configurations without a warning: they do not load a new one at the same time.
const differsAfter = time.Minute

// compareConfigurations lists the nodes that have had another configuration than this director for longer than differsAfter.
func (c *eventLoop) compareConfigurations(members []view.Member, now time.Time) (all []view.Difference) {
	plan := c.plan.Load()
	if c.o.Role != roleDirector || plan == nil {
		return nil
	}
	differ := make(map[string]bool)
	for _, m := range members {
		parts := plan.Digest.Differences(m.Digest)
		if len(parts) == 0 {
			continue
		}
		node := memberName(m.Region, m.Name)
		differ[node] = true
		if _, known := c.membership.differing[node]; !known {
			c.membership.differing[node] = now
		}
		if since := c.membership.differing[node]; now.Sub(since) >= differsAfter {
			all = append(all, view.Difference{Node: node, Parts: parts, Since: since})
		}
	}
	maps.DeleteFunc(c.membership.differing, func(name string, _ time.Time) bool { return !differ[name] })
	return all
}

// logDifferences logs each difference once, and its end. The thief of an agent's key can cause new ones all the time.
func (c *eventLoop) logDifferences(old, now *view.View) {
	find := func(v *view.View, node string) (parts []string) {
		for _, d := range v.Differences {
			if d.Node == node {
				parts = d.Parts
			}
		}
		return parts
	}
	for _, d := range now.Differences {
		if !slices.Equal(find(old, d.Node), d.Parts) {
			c.logOf(d.Node).Log(slog.LevelWarn, "another node has another configuration: give all nodes the same one, and reload them", "member", d.Node, "different", strings.Join(d.Parts, ", "), "since", c.o.Wall().Add(-time.Since(d.Since)).Round(time.Second))
		}
	}
	for _, d := range old.Differences {
		if find(now, d.Node) == nil {
			c.logOf(d.Node).Log(slog.LevelInfo, "the node has the same configuration again, or it has left the mesh", "member", d.Node)
		}
	}
}

// logSharedKeys logs which nodes have the same private key. This happens if somebody copies the whole folder of one node to another.
func (c *eventLoop) logSharedKeys(old, now *view.View) {
	if c.o.Role != roleDirector {
		return
	}
	known := old.SharedKeys()
	for _, names := range now.SharedKeys() {
		if !slices.ContainsFunc(known, func(k []string) bool { return slices.Equal(k, names) }) {
			c.logOf(names[0]).Log(slog.LevelWarn, `nodes have the same private key (mesh.identity): give each node a key of its own, made by "nearcast keygen agent"`, "members", named(names))
		}
	}
}
