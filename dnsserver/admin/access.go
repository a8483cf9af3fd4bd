package admin

import (
	"crypto/subtle"
	"errors"
	"log/slog"
	"mime"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/internal/loglimit"
)

// How many log lines a minute are about refused requests, because a refused client may send many.
const (
	maxRefused          = 1
	maxRefusedWithToken = 20 // such a line names somebody, so it is worth more
)

// refusalLogs have a limit each. So a scraper without a token does not hide somebody who tries to give orders, and a stranger does not hide the owner of a token.
type refusalLogs struct{ reads, changes, changesWithToken *loglimit.Limiter }

func newRefusalLogs(log *slog.Logger) refusalLogs {
	return refusalLogs{loglimit.New(log, maxRefused), loglimit.New(log, maxRefused), loglimit.New(log, maxRefusedWithToken)}
}

// allow passes the requests of clients that have a role. A client has it by its token, or because it is a program on
// this host. Everybody may read, unless there is a token for reading, or only this host reaches the server.
//
// A web page in a browser on this host does not count as such a program, even if its domain name leads to loopback. Such
// a page cannot use an address as the Host, or send JSON without permission.
func (s *Server) allow(role Role, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token := s.token(r)
		switch {
		case role == Read && !s.local && !s.readersNeedToken():
		case token != nil && token.may(role):
		case token != nil:
			s.refuse(w, r, http.StatusForbidden, "the token "+token.Name+" is only for reading. Use one with the role operate")
			return
		case !isLocal(r) && s.o.Tokens() == nil:
			s.refuse(w, r, http.StatusForbidden, "this director accepts orders only from its own host. Run the command there, or set admin_token_file")
			return
		case !isLocal(r):
			w.Header().Set("WWW-Authenticate", "Bearer")
			why := "this needs a token with the role " + string(role) + ". Use --token-file"
			if r.Header.Get("Authorization") != "" {
				why = "this director does not know the token. Use one from its admin_token_file"
			}
			s.refuse(w, r, http.StatusUnauthorized, why)
			return
		case !isAddress(r.Host):
			s.refuse(w, r, http.StatusForbidden, "without a token, use the director's address or localhost in the URL, not another name")
			return
		case role == Operate && !isJSON(r):
			s.refuse(w, r, http.StatusUnsupportedMediaType, "without a token, the request needs the header Content-Type: application/json")
			return
		}
		next.ServeHTTP(w, r)
	})
}

// readersNeedToken is true if a token is for reading. It is also true for a file without tokens: a file that was emptied must not open the API.
func (s *Server) readersNeedToken() bool {
	tokens := s.o.Tokens()
	return tokens != nil && len(tokens) == 0 || slices.ContainsFunc(tokens, func(t Token) bool { return t.Role == Read })
}

// refuse sends an error and closes the connection.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, code int, why string) {
	who, refused := "unknown", s.refused.changes
	if t := s.token(r); t != nil {
		who, refused = t.Name, s.refused.changesWithToken
	}
	if r.Method == http.MethodGet {
		refused = s.refused.reads
	}
	refused.Log(slog.LevelWarn, audit, Caller{who, r.RemoteAddr}.attributes(short(r.Method+" "+r.URL.Path), "refused: "+why)...)
	w.Header().Set("Connection", "close")
	fail(w, code, errors.New(why))
}

// token returns the token of a request, nil if it has none or a wrong one.
func (s *Server) token(r *http.Request) (found *Token) {
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return nil
	}
	for _, t := range s.o.Tokens() { // always all of them, so that the time tells nothing
		if subtle.ConstantTimeCompare([]byte(secret), []byte(t.Secret)) == 1 {
			found = &t
		}
	}
	return found
}

// isAddress tells if a Host header (RFC 9110, section 7.2) has an address or localhost.
func isAddress(hostPort string) bool {
	host, _, err := net.SplitHostPort(hostPort)
	if err != nil {
		host = strings.TrimSuffix(strings.TrimPrefix(hostPort, "["), "]")
	}
	_, err = netip.ParseAddr(host)
	return err == nil || strings.EqualFold(host, "localhost")
}

// isLocal tells if a client runs on this host. Its connection then comes from a loopback address, or from the address that it leads to. A
// client elsewhere cannot use this address: the system drops its packets, and sends all replies to itself.
func isLocal(r *http.Request) bool {
	if isLoopback(r.RemoteAddr) {
		return true
	}
	to, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !ok {
		return false
	}
	from, err1 := netip.ParseAddrPort(r.RemoteAddr)
	at, err2 := netip.ParseAddrPort(to.String())
	return err1 == nil && err2 == nil && from.Addr().Unmap() == at.Addr().Unmap()
}

func isLoopback(addrPort string) bool {
	a, err := netip.ParseAddrPort(addrPort)
	return err == nil && a.Addr().Unmap().IsLoopback()
}

func isJSON(r *http.Request) bool {
	kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return err == nil && kind == "application/json"
}
