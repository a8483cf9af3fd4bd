package admin

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/nearcast/nearcast/healthmesh"
)

// A web page whose name leads to loopback cannot read anything.
func TestReadingByName(t *testing.T) {
	s, _ := newServer(t, "")
	at := serve(t, s)
	for host, code := range map[string]int{"evil.example": 403, "localhost": 200, "127.0.0.1": 200} {
		r, err := http.NewRequest(http.MethodGet, at+"/api/v1/status", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = host
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != code {
			t.Errorf("as %s: %d, want %d", host, resp.StatusCode, code)
		}
	}
}

// The current token counts, also after a change.
func TestTokenChanges(t *testing.T) {
	s, _ := newServer(t, "")
	defer s.ln.Close()
	token := "old"
	s.o.Tokens = func() []Token { return []Token{{"ann", Operate, token}} }
	reload := func(bearer string) int { return ask(s, "POST /api/v1/reload", "192.0.2.1:1234", bearer) }
	before := reload("old")
	token = "new"
	if got := fmt.Sprint(before, reload("old"), reload("new")); got != "409 401 409" { // the reload itself fails here
		t.Errorf("status of the old token, and then of the old and the new one: %s, want 409 401 409", got)
	}
}

// ask sends a request with a token from an address, and returns the status.
func ask(s *Server, request, from, bearer string) int {
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequest(method, path, strings.NewReader("{}"))
	r.RemoteAddr = from
	if bearer != "" {
		r.Header.Set("Authorization", "Bearer "+bearer)
	}
	w := httptest.NewRecorder()
	s.http.Handler.ServeHTTP(w, r)
	return w.Code
}

// Reading needs a token if there is one for it. Such a token cannot give orders.
func TestRoles(t *testing.T) {
	s, _ := newServer(t, "")
	defer s.ln.Close()
	s.local = false // as if it had another address
	operator, reader := Token{"ann", Operate, "operates"}, Token{"prometheus", Read, "reads"}
	for _, c := range []struct {
		name, from, bearer string
		tokens             []Token
		read, operate      int // 400: accepted, but the order is empty
	}{
		{"no tokens", "192.0.2.1:1234", "", nil, 200, 403},
		{"an empty file", "192.0.2.1:1234", "", []Token{}, 401, 401},
		{"only for orders", "192.0.2.1:1234", "", []Token{operator}, 200, 401},
		{"one for reading, none sent", "192.0.2.1:1234", "", []Token{operator, reader}, 401, 401},
		{"one for reading, a wrong one sent", "192.0.2.1:1234", "guess", []Token{operator, reader}, 401, 401},
		{"the reader", "192.0.2.1:1234", "reads", []Token{operator, reader}, 200, 403},
		{"the operator", "192.0.2.1:1234", "operates", []Token{operator, reader}, 200, 400},
	} {
		s.o.Tokens = func() []Token { return c.tokens }
		for _, path := range []string{"/metrics", "/api/v1/status", "/api/v1/explain?name=a.test&client=::1", "/api/v1/keyring"} {
			if code := ask(s, "GET "+path, c.from, c.bearer); code != c.read {
				t.Errorf("%s: %s: %d, want %d", c.name, path, code, c.read)
			}
		}
		for _, path := range []string{"/api/v1/orders", "/api/v1/keyring"} {
			if code := ask(s, "POST "+path, c.from, c.bearer); code != c.operate {
				t.Errorf("%s: %s: %d, want %d", c.name, path, code, c.operate)
			}
		}
		for _, path := range []string{"/healthz", "/readyz"} {
			if code := ask(s, "GET "+path, c.from, c.bearer); code != 200 {
				t.Errorf("%s: %s: %d", c.name, path, code)
			}
		}
	}
}

func TestParseTokens(t *testing.T) {
	const a, b = "0123456789abcdef", "fedcba9876543210"
	for text, want := range map[string]string{
		a + "\n": "[{admin operate " + a + "}]",
		"ann operate " + a + "\n\n  prometheus\tread  " + b: "[{ann operate " + a + "} {prometheus read " + b + "}]",
		a + "\nprometheus read " + b:                        "[{admin operate " + a + "} {prometheus read " + b + "}]",
		"":                                                  "[]",
		"####################\n #ann operate " + a: "[]",
		"\nshort":                              "line 2: a token of 5 bytes",
		strings.Repeat("x", 257):               "line 1: a token of 257 bytes",
		"ann " + a:                             "line 1 has 2 words",
		"ann " + a + " operate":                "line 1: the second word is neither read nor operate",
		"ann read " + a + "\nann operate " + a: "line 2: another line has the same token",
		"änn read " + a:                        "line 1: the name is not 1 to 64 printable ASCII characters",
	} {
		got, err := ParseTokens(text)
		if err != nil && err.Error() != want || err == nil && fmt.Sprint(got) != want {
			t.Errorf("%q: %v %v, want %s", text, got, err, want)
		}
	}
	var many strings.Builder
	for i := range maxTokens + 1 {
		fmt.Fprintf(&many, "%0*d\n", minSecret, i)
	}
	if _, err := ParseTokens(many.String()); err == nil {
		t.Errorf("%d tokens are accepted", maxTokens+1)
	}
}

// logOf makes a server log into a buffer, without times.
func logOf(s *Server) *bytes.Buffer {
	var log bytes.Buffer
	s.o.Log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}}))
	s.refused = newRefusalLogs(s.o.Log)
	return &log
}

// A client without the right token cannot fill the log.
func TestRefusalsAreLoggedOnce(t *testing.T) {
	s, _ := newServer(t, "secret")
	defer s.ln.Close()
	log := logOf(s)
	s.o.Tokens = func() []Token { return []Token{{"ann", Operate, "secret"}, {"prometheus", Read, "reads"}} }
	for range 100 {
		ask(s, "GET /metrics", "192.0.2.1:1234", "")
		ask(s, "POST /api/v1/reload", "192.0.2.1:1234", "guess")
	}
	if got, want := log.String(), `level=WARN msg=audit who=unknown from=192.0.2.1:1234 what="GET /metrics" effect="refused: this needs a token with the role read. Use --token-file"`+"\n"+
		`level=WARN msg=audit who=unknown from=192.0.2.1:1234 what="POST /api/v1/reload" effect="refused: this director does not know the token. Use one from its admin_token_file"`+"\n"; got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
	if ask(s, "POST /api/v1/reload", "192.0.2.1:1234", "reads"); !strings.Contains(log.String(), "who=prometheus") {
		t.Errorf("after many wrong tokens, the log does not name a known token that was refused:\n%s", log)
	}
}

// Each request that changes something has one line in the log, with its effect.
func TestAudit(t *testing.T) {
	s, mesh := newServer(t, "secret")
	defer s.ln.Close()
	log := logOf(s)
	for _, c := range []struct {
		path, body string
		err        error // of the mesh
		want       string
	}{
		{"orders", `{"region":"eu-west","kind":"drain","over":"5m","for":"2h","force":true,"reason":"kernel"}`, nil,
			`level=INFO msg=audit who=ann from=192.0.2.1:1234 what="drain eu-west --over 5m --for 2h --force: kernel" effect="in force`},
		{"orders", `{"region":"eu-west","kind":"shed","share":0.125,"owner":"bob"}`, nil, `level=INFO msg=audit who="bob (ann)" from=192.0.2.1:1234 what="shed eu-west 12.5%" effect="in force`},
		{"orders", `{"region":"eu-west","kind":"pin-up"}`, nil, `what="pin eu-west up" effect="in force"`},
		{"orders", `{"region":"eu-west","kind":"none"}`, nil, `what="undrain eu-west" effect="in force"`},
		{"orders", `{"kind":"freeze"}`, nil, `what=freeze effect="in force"`},
		{"orders", `{"kind":"none"}`, nil, `what=unfreeze effect="in force"`},
		{"orders", `{"kind":"freeze"}`, healthmesh.ErrUnsaved, `level=WARN msg=audit who=ann from=192.0.2.1:1234 what=freeze effect="the order is in force, but not on this node's disk"`},
		{"orders", `{"region":"mars","kind":"drain"}`, nil, `level=WARN msg=audit who=ann from=192.0.2.1:1234 what="drain mars" effect="refused: region: \"mars\" is not`},
		{"orders", `{"region":"us-east","kind":"drain"}`, nil, `what="drain us-east" effect="refused: `},
		{"orders", `{"kind":"` + strings.Repeat("x", 10_000) + `"}`, nil, `what="order xxx`},
		{"keyring", `{"change":"add","key":"very secret"}`, nil, `what="keyring add" effect="the keys are now 0123456789abcdef"`},
		{"keyring", `{"change":"use","key":"bad","force":true}`, nil, `what="keyring use --force" effect="refused: no such key"`},
	} {
		log.Reset()
		mesh.err = c.err
		r := httptest.NewRequest(http.MethodPost, "/api/v1/"+c.path, strings.NewReader(c.body))
		r.RemoteAddr = "192.0.2.1:1234"
		r.Header.Set("Authorization", "Bearer secret")
		s.http.Handler.ServeHTTP(httptest.NewRecorder(), r)
		if got := log.String(); !strings.Contains(got, c.want) || strings.Count(got, "\n") != 1 || len(got) > 3*maxLogged || strings.Contains(got, "secret") {
			t.Errorf("%.100s:\n got %s\nwant %s", c.body, got, c.want)
		}
	}
}
