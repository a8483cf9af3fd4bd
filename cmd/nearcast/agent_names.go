package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/net/netutil"

	"github.com/nearcast/nearcast/healthmesh/announce"
)

// agentFlags adds the flags that only agents have.
func (s *source) agentFlags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&s.healthz, "healthz", "", "address on which the agent answers GET /healthz, for the probes of Kubernetes")
	cmd.Flags().StringVar(&s.externalDNS, "external-dns", "", "announce the names of external-dns. This is the local address of its webhook provider, usually 127.0.0.1:8888")
	cmd.Flags().StringVar(&s.namesFile, "announce", "", "announce the names in this file, and watch it")
	cmd.MarkFlagsMutuallyExclusive("external-dns", "announce")
}

func (s source) checkAnnounceFlags() error {
	if at, err := netip.ParseAddrPort(s.externalDNS); s.externalDNS != "" && (err != nil || !at.Addr().IsLoopback()) {
		return fmt.Errorf("--external-dns %s; accepted: a loopback address such as 127.0.0.1:8888. The protocol has no password, so run external-dns on the same host or in the same pod", s.externalDNS)
	}
	if s.announces() && s.agent == "" {
		return errors.New("only agents announce names: add --region")
	}
	return nil
}

// checkNames returns an error if an agent could not announce all names of its file as they are.
func (s source) checkNames(l *loaded) error {
	if err := s.checkAnnounceFlags(); err != nil || s.namesFile == "" {
		return err
	}
	records, err := announce.ReadFile(s.namesFile)
	if err != nil {
		return err
	}
	if _, problems := l.admitOwn(s.agent, records); problems != nil {
		return errors.New(s.namesFile + ": " + strings.Join(problems, "\n"+s.namesFile+": "))
	}
	return nil
}

func (a *agentProcess) namesSource() *announce.Source {
	region := a.source.agent
	return &announce.Source{
		Store: a.lists, Region: region, Log: a.log,
		Admit: func(records []announce.Record) ([]announce.Record, []string) {
			return a.config.Load().admitOwn(region, records)
		},
		Domains: func() []string { return a.config.Load().domains(region) },
	}
}

// announceFile announces the names in the agent's file, until ctx ends. A new configuration may allow other names, so it also reads the file after a reload.
func (a *agentProcess) announceFile(ctx context.Context, names *announce.Source) error {
	select {
	case <-a.lists.Current():
	case <-ctx.Done():
		return nil
	}
	path := a.source.namesFile
	w, err := watchFiles(filesRead{files: []string{path}, seen: stampFiles([]string{path})}, nil, a.log)
	if err != nil {
		return err
	}
	defer w.Close()
	for {
		if err := names.AnnounceFile(path); err != nil {
			a.log.Error("the served names differ from the file", "error", err)
		}
		select {
		case <-w.Changed():
		case <-a.reloaded:
		case <-ctx.Done():
			return nil
		}
	}
}

// The bounds of an agent's HTTP servers. Each has one client: external-dns, or the probes.
const (
	maxLocalConns = 16
	localTimeout  = 15 * time.Second // as long as external-dns waits
	hangsAfter    = 10 * time.Second // without a round of the loop of the checks, which has one each second
)

// A localServer is an HTTP server of an agent.
type localServer struct {
	ln   net.Listener
	http *http.Server
}

type localServers []localServer

// listen opens the sockets for external-dns and for probes, if the agent has these flags. The caller must close the servers, also after an error.
func (a *agentProcess) listen(names *announce.Source) (all localServers, err error) {
	probes := http.NewServeMux()
	probes.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		if time.Since(*a.alive.Load()) > hangsAfter {
			http.Error(w, "the health checks hang", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	for _, s := range []struct {
		flag, addr string
		handler    http.Handler
	}{{"--external-dns", a.source.externalDNS, names.Webhook()}, {"--healthz", a.source.healthz, probes}} {
		if s.addr == "" {
			continue
		}
		ln, err := net.Listen("tcp", s.addr)
		if err != nil {
			return all, fmt.Errorf("%s: %w", s.flag, err)
		}
		server := &http.Server{Handler: s.handler, ReadTimeout: localTimeout, WriteTimeout: localTimeout, ErrorLog: slog.NewLogLogger(a.log.Handler(), slog.LevelDebug)}
		all = append(all, localServer{netutil.LimitListener(ln, maxLocalConns), server})
	}
	return all, nil
}

func (all localServers) close() {
	for _, s := range all {
		_ = s.ln.Close() // serve may have closed it
	}
}

// serve answers requests until ctx ends. A client that loses its request then sends it again.
func (s localServer) serve(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { _ = s.http.Close() })()
	if err := s.http.Serve(s.ln); ctx.Err() == nil {
		return err
	}
	return nil
}
