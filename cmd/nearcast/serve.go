package main

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/internal/systemd"
)

func newServe() *cobra.Command {
	var from source
	cmd := &cobra.Command{
		Use:   "serve -c FILE",
		Short: "Run a director: answer DNS queries",
		Long: `Run a director. It answers DNS queries, and sends each client to the nearest healthy region. It reloads the configuration when a file changes, or
on SIGHUP. If the new configuration has an error, it keeps the old one. SIGTERM stops it.`,
		Example: `  nearcast serve -c nearcast.yaml
  nearcast serve -c nearcast.yaml --dns 192.0.2.1:53 --mesh 192.0.2.1:7946`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			hup := hangUps()
			limitGarbage()
			ctx, stop := untilSignal(cmd.Context())
			defer stop()
			log := newLog()
			l, _, err := from.start(false, log)
			if err != nil {
				return err
			}
			d := &director{source: from, name: from.node(l), state: from.stateDir(&l.Config), log: log, loaded: l, alone: true, hup: hup, kept: systemd.Sockets()}
			return d.run(ctx, func() {})
		},
	}
	from.flags(cmd)
	from.directorFlags(cmd)
	return cmd
}

// overrides are flags that replace settings in the file, so that several nodes on one host can share it.
type overrides struct {
	listen            Listen
	mesh, state, name string
}

// flags adds the flags that all nodes have.
func (s *source) flags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&s.path, "config", "c", "nearcast.yaml", configHelp)
	cmd.Flags().StringVar(&s.over.mesh, "mesh", "", `address for gossip, instead of mesh.listen. "none" for an agent that only connects outwards, to mesh.connect`)
	cmd.Flags().StringVar(&s.over.state, "state", "", "folder for the state, instead of the one in the configuration file")
	cmd.Flags().StringVar(&s.over.name, "name", "", "name in the mesh (default: role, host and gossip port)")
}

// directorFlags adds the flags that only directors have, and returns their names.
func (s *source) directorFlags(cmd *cobra.Command) []string {
	cmd.Flags().StringVar(&s.over.listen.Admin, "admin", "", "address for the API and metrics, instead of listen.admin")
	cmd.Flags().StringVar(&s.over.listen.Agents, "agents", "", "address for agents that only connect outwards, instead of listen.agents")
	names := []string{"admin", "agents"}
	for _, k := range listenKeys {
		cmd.Flags().StringSliceVar(k.values(&s.over.listen), k.name, nil, k.help+", instead of listen."+k.name)
		names = append(names, k.name)
	}
	return names
}

// apply replaces the settings for which there are flags.
func (o *overrides) apply(c *Config) {
	for _, k := range listenKeys {
		if from := *k.values(&o.listen); from != nil {
			*k.values(&c.Listen) = from
		}
	}
	set := func(to *string, from string) {
		if from != "" {
			*to = from
		}
	}
	set(&c.Listen.Admin, o.listen.Admin)
	set(&c.Listen.Agents, o.listen.Agents)
	set(&c.Mesh.Listen, o.mesh)
	set(&c.State, o.state)
}

// role returns "director", or "agent-" and the agent's region.
func (s source) role() string {
	if s.agent == "" {
		return "director"
	}
	return "agent-" + s.agent
}

// node returns the node's name in the mesh.
func (s source) node(l *loaded) string {
	if s.over.name != "" {
		return s.over.name
	}
	return nodeName(s.role(), l.Mesh.Listen)
}

// stateDir returns the node's own folder for its state. It is separate because nodes on one host may share a
// configuration file.
func (s source) stateDir(c *Config) string {
	return filepath.Join(c.State, s.role()+"-"+portOf(c.Mesh.Listen))
}

// untilSignal returns a context that ends with SIGINT or SIGTERM. A second signal kills the process.
func untilSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

func newLog() *slog.Logger { return slog.New(slog.NewTextHandler(os.Stderr, nil)) }

// logStop logs that the node was told to stop, when ctx ends. Call cancel when it has stopped.
func logStop(ctx context.Context, log *slog.Logger) (cancel func() bool) {
	return context.AfterFunc(ctx, func() { log.Info("stopping, as asked by a signal") })
}
