// Package admin serves a director's HTTP API: metrics, readiness, status, explanations and orders. It knows nothing of
// packets or of how a view is merged.
package admin

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// The limits of one request. People and scrapers send requests, but never the query path.
const (
	maxBody       = 64 << 10         // an order is a few hundred bytes
	headerTimeout = 5 * time.Second  // a slow header occupies one goroutine
	readTimeout   = 10 * time.Second // the same for a slow body
	idleTimeout   = 60 * time.Second // a scraper's usual interval
	orderTimeout  = 5 * time.Second  // until an order is in the view and on disk
	closeTimeout  = 2 * time.Second  // for open requests at shutdown
	writeTimeout  = 30 * time.Second // for a client that reads slowly
	maxConns      = 256              // enough for a few people and scrapers, and for connections that are not closed
	maxFromOne    = 32               // of these, from one address, so that one client cannot block the others
)

// Mesh has the parts of the mesh that the admin server needs.
type Mesh interface {
	View() *view.View
	Give(context.Context, health.Order) error
	Unconfirmed(ctx context.Context, region string) []string
	Rotate(context.Context, healthmesh.KeyChange) (healthmesh.Keyring, error)
}

// Options are the settings and data sources of the admin server. All are immutable.
type Options struct {
	Addr        string // "host:port"
	Node        string // this director's name
	Tokens      func() []Token
	Snapshot    func() *steer.Snapshot
	Follow      func(context.Context) error // waits until the snapshot has the newest orders
	Explain     func(name string, qtype uint16, client netip.Prefix) (*dnsserver.Explanation, error)
	Transferred func() []dnsserver.TransferredZone
	Mesh        Mesh
	Metrics     *prometheus.Registry
	Reload      func(context.Context, Caller) error                            // logs its result, see Audit
	AcceptGeo   func(context.Context, Caller) error                            // the same, and takes any valid geographic data
	Announced   func() *Announced                                              // nil: no zone allows announced names
	Confirm     func(ctx context.Context, names []string, region string) error // see announce.Store; it returns when the answers follow
	Refused     func() *string                                                 // why not all files on disk are in use; nil if they are
	LastChange  func() *ConfigChange                                           // see Status
	Log         *slog.Logger
}

// Server is a bound admin server.
type Server struct {
	o     Options
	ln    net.Listener
	local bool   // only this host can reach it
	host  string // this host's name
	http  *http.Server

	refused refusalLogs
}

// Listen binds the address.
func Listen(o Options) (*Server, error) {
	ln, err := net.Listen("tcp", o.Addr)
	if err != nil {
		return nil, fmt.Errorf("admin address %s cannot be used: %w. Does another director run here? Choose another address with listen.admin or --admin", o.Addr, err)
	}
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	s := &Server{o: o, host: host, refused: newRefusalLogs(o.Log), ln: newListener(ln), local: isLoopback(ln.Addr().String())}
	foreign := http.NewCrossOriginProtection() // a page in an operator's browser must not be able to give orders
	foreign.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.refuse(w, r, http.StatusForbidden, "the request comes from a web page of another site")
	}))
	s.http = &http.Server{
		Handler:           foreign.Handler(http.MaxBytesHandler(s.mux(), maxBody)),
		ReadHeaderTimeout: headerTimeout,
		ReadTimeout:       readTimeout,
		IdleTimeout:       idleTimeout,
		WriteTimeout:      writeTimeout,
		ErrorLog:          slog.NewLogLogger(o.Log.Handler(), slog.LevelDebug),
	}
	return s, nil
}

// Addr returns the address in use.
func (s *Server) Addr() string { return s.ln.Addr().String() }

// Serve answers requests until ctx ends. Then it waits for open requests, up to a limit.
func (s *Server) Serve(ctx context.Context) error {
	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(closed)
		closing, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		if err := s.http.Shutdown(closing); err != nil {
			s.http.Close()
		}
	})
	err := s.http.Serve(s.ln)
	if stop() { // ctx has not ended: the server failed
		return fmt.Errorf("admin server: %w", err)
	}
	<-closed
	return nil
}

// A route is a request that the server answers. openapi.json describes all of them.
type route struct {
	pattern string // method and path
	role    Role   // that the client needs; "" for none
	serve   http.Handler
}

func (s *Server) routes() []route {
	metrics := promhttp.HandlerFor(s.o.Metrics, promhttp.HandlerOpts{ErrorLog: slog.NewLogLogger(s.o.Log.Handler(), slog.LevelWarn)})
	return []route{
		// Neither depends on the health of any region, because a director that hears no agent still answers.
		{"GET /healthz", "", plain("ok")},
		{"GET /readyz", "", http.HandlerFunc(s.ready)},
		{"GET /api/v1/openapi.json", "", http.HandlerFunc(describe)},
		{"GET /metrics", Read, metrics},
		{"GET /api/v1/status", Read, http.HandlerFunc(s.status)},
		{"GET /api/v1/explain", Read, http.HandlerFunc(s.explain)},
		{"GET /api/v1/keyring", Read, http.HandlerFunc(s.keyring)},
		{"POST /api/v1/orders", Operate, http.HandlerFunc(s.order)},
		{"POST /api/v1/keyring", Operate, http.HandlerFunc(s.changeKeyring)},
		{"POST /api/v1/reload", Operate, http.HandlerFunc(s.reload)},
		{"POST /api/v1/accept/removal", Operate, http.HandlerFunc(s.acceptRemoval)},
		{"POST /api/v1/accept/geo", Operate, http.HandlerFunc(s.acceptGeo)},
	}
}

func (s *Server) mux() *http.ServeMux {
	mux := http.NewServeMux()
	for _, r := range s.routes() {
		if r.role != "" {
			r.serve = s.allow(r.role, r.serve)
		}
		mux.Handle(r.pattern, r.serve)
	}
	return mux
}

//go:embed openapi.json
var openAPI []byte

func describe(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(openAPI) // the server does not care if the client has gone
}

func plain(text string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintln(w, text)
	}
}

// ready fails if clients get SERVFAIL for all zones.
func (s *Server) ready(w http.ResponseWriter, r *http.Request) {
	set := s.o.Snapshot().Set
	if !slices.ContainsFunc(set.Zones, func(z *zones.Zone) bool { return z.Absent == "" && !z.Catalog }) {
		if slices.ContainsFunc(set.Zones, func(z *zones.Zone) bool { return z.Absent != "" }) {
			fail(w, http.StatusServiceUnavailable, errors.New(`clients get SERVFAIL for all zones; "nearcast status" says why`)) // everybody may read this
			return
		}
	}
	plain("ready")(w, r)
}

func (s *Server) status(w http.ResponseWriter, _ *http.Request) {
	st := makeStatus(s.o.Node, s.o.Snapshot(), s.o.Mesh.View(), s.o.Transferred(), time.Now())
	if why := s.notInUse(); why != "" {
		st.Warnings = append(st.Warnings, why)
	}
	st.Announced = s.announced()
	st.Warnings = append(st.Warnings, st.Announced.warnings()...)
	if s.o.LastChange != nil {
		st.LastChange = s.o.LastChange()
	}
	reply(w, http.StatusOK, st)
}

func (s *Server) explain(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	qtype, ok := dns.StringToType[strings.ToUpper(q.Get("type"))]
	if q.Get("type") == "" {
		qtype, ok = dns.TypeA, true
	}
	if !ok {
		fail(w, http.StatusBadRequest, fmt.Errorf("type: %q is not a record type such as A or AAAA", q.Get("type")))
		return
	}
	client, err := ParseClient(q.Get("client"))
	if err != nil {
		fail(w, http.StatusBadRequest, err)
		return
	}
	e, err := s.o.Explain(q.Get("name"), qtype, client)
	if err != nil {
		fail(w, http.StatusBadRequest, err)
		return
	}
	reply(w, http.StatusOK, e)
}

// ParseClient reads a client's address or network.
func ParseClient(text string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return p, fmt.Errorf("client: %q is neither an address nor a network", text)
	}
	return p.Masked(), nil
}

func (s *Server) reload(w http.ResponseWriter, r *http.Request) { s.reloadBy(s.o.Reload, w, r) }

func (s *Server) acceptGeo(w http.ResponseWriter, r *http.Request) { s.reloadBy(s.o.AcceptGeo, w, r) }

func (s *Server) reloadBy(reload func(context.Context, Caller) error, w http.ResponseWriter, r *http.Request) {
	by, ok := s.caller(w, r)
	if !ok {
		return
	}
	if err := reload(r.Context(), by); err != nil {
		fail(w, http.StatusConflict, err)
		return
	}
	reply(w, http.StatusOK, Reloaded{s.o.Snapshot().Generation, s.notInUse()})
}

// notInUse says why not all files on disk are in use, "" if they are.
func (s *Server) notInUse() string {
	if s.o.Refused == nil {
		return ""
	}
	return *cmp.Or(s.o.Refused(), new(""))
}

// Reloaded is the reply to a reload.
type Reloaded struct {
	Generation uint64 `json:"generation"` // number of the snapshot in use
	NotInUse   string `json:"not_in_use"` // which parts of the files are not in use yet, and what to do; "" if all are in use
}

func reply(w http.ResponseWriter, code int, v any) {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(append(text, '\n')) // the server does not care if the client has gone
}

// Failure is the body of every response that reports an error.
type Failure struct {
	Error string `json:"error"` // what is wrong, and usually what to do
}

func fail(w http.ResponseWriter, code int, err error) { reply(w, code, Failure{err.Error()}) }
