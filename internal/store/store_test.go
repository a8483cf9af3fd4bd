package store

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// In these tests, each line of a file that begins with ">" names another file.
func named(_, text string) (names []string) {
	for line := range strings.Lines(text) {
		if name, ok := strings.CutPrefix(strings.TrimSpace(line), ">"); ok {
			names = append(names, name)
		}
	}
	return names
}

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func open(t *testing.T, address string, a Access) *Store {
	t.Helper()
	s, err := Open(address, a)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func serve(t *testing.T, h http.HandlerFunc) *Store {
	t.Parallel()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	return open(t, server.URL+"/dir/main?raw&sig=secret", Access{})
}

func expect(t *testing.T, s *Store, want Files) {
	t.Helper()
	if got, err := s.Fetch(t.Context(), named); err != nil || !maps.Equal(got, want) {
		t.Fatalf("%q, %v; want %q", got, err, want)
	}
}

func TestBadAddresses(t *testing.T) {
	for address, want := range map[string]string{
		"http://192.0.2.1/a.yaml?secret":   "only for this machine",
		"http://localhost.example/a.yaml":  "only for this machine",
		"https://ann:secret@example.com/a": LoginVariable,
		"https://example.com/dir/?secret":  "a host and a file",
		"https://example.com:x/a?secret":   "invalid port",
		"etcd://example.com/a":             "a host and a port",
		"etcd://example.com:2379/a?secret": "no query",
		"s3://bucket/a":                    "accepted: https://",
	} {
		if _, err := Open(address, Access{}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v; want %q", address, err, want)
		}
	}
}

func TestEtcdIsPlainOnlyOnLoopback(t *testing.T) {
	e := open(t, "etcd://[::1]:2379,192.0.2.1:2379", Access{}).server.(*etcd)
	if got := fmt.Sprint(e.members, e.prefix); got != "[http://[::1]:2379 https://192.0.2.1:2379]/" {
		t.Error(got)
	}
}

func TestNamesStayBesideTheConfiguration(t *testing.T) {
	files := Files{"main": ">../up\n>/abs\n>..\\up\n>..;/up\n>%2e%2e/a?b#c\n>x:y\n>missing", "%2e%2e/a?b#c": ">main", "x:y": ""}
	expect(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		name := strings.TrimPrefix(r.URL.Path, "/dir/")
		text, ok := files[name]
		if !ok {
			w.WriteHeader(http.StatusNotFound)
		}
		if !ok && name != "missing" || r.URL.RawQuery != "raw&sig=secret" {
			t.Errorf("asked for %s", r.URL)
		}
		fmt.Fprint(w, text)
	}), files)
}

// Both files change after the first one was read.
func TestFilesAreOfOneVersion(t *testing.T) {
	var requests atomic.Int64
	expect(t, serve(t, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, ">other\n%d", min(requests.Add(1), 2))
	}), Files{"main": ">other\n2", "other": ">other\n2"})
}

func TestETags(t *testing.T) {
	var text, changed atomic.Value
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"same"`)
		http.ServeContent(w, r, "", changed.Load().(time.Time), strings.NewReader(text.Load().(string)))
	})
	now, old := time.Now().Add(time.Minute), time.Now().Add(-time.Minute)
	for _, step := range []struct {
		text    string
		changed time.Time
		want    string
	}{{"1", now, "1"}, {"2", old, "2"}, {"not sent", old, "2"}} {
		text.Store(step.text)
		changed.Store(step.changed)
		expect(t, s, Files{"main": step.want})
	}
}

func TestBadAnswers(t *testing.T) {
	var requests atomic.Int64
	for want, h := range map[string]http.HandlerFunc{
		"no redirect":  func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/other", http.StatusFound) },
		"status 403":   func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.URL.String(), http.StatusForbidden) },
		"no such file": http.NotFound,
		"ends early": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "9")
			fmt.Fprint(w, "a")
		},
		"EOF":          func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"each reading": func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, requests.Add(1)) },
	} {
		t.Run(want, func(t *testing.T) {
			if _, err := serve(t, h).Fetch(t.Context(), named); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
				t.Error(err)
			}
		})
	}
}

func TestCertificatesAndLogin(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		fmt.Fprint(w, r.TLS.PeerCertificates[0].Subject.CommonName, " ", user, " ", password)
	}))
	server.TLS, server.Config.ErrorLog = &tls.Config{ClientAuth: tls.RequireAnyClientCert}, log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	if _, err := open(t, server.URL+"/main", Access{}).Fetch(t.Context(), named); err == nil || !strings.Contains(err.Error(), CAVariable) {
		t.Errorf("without the authority: %v", err)
	}
	own := testhelp.Certificate(t, "ns1", time.Now(), time.Now().Add(time.Hour))
	key, err := x509.MarshalPKCS8PrivateKey(own.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	file := func(kind string, der []byte) string {
		return write(t, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
	}
	expect(t, open(t, server.URL+"/main", Access{
		CA: file("CERTIFICATE", server.Certificate().Raw), Cert: file("CERTIFICATE", own.Certificate[0]), Key: file("PRIVATE KEY", key), Login: write(t, "ann:a:b\n"),
	}), Files{"main": "ns1 ann a:b"})
}

func TestCopy(t *testing.T) {
	files, path := Files{"main": "some text", "zones/a": "\xff"}, filepath.Join(t.TempDir(), "copy")
	if err := files.Save(path); err != nil {
		t.Fatal(err)
	}
	if got, owner, err := ReadCopy(path); err != nil || !maps.Equal(got, files) || owner != os.Geteuid() {
		t.Errorf("%q, %d, %v", got, owner, err)
	}
	data, err := os.ReadFile(path)
	if err == nil {
		err = os.Symlink(path, path+".link")
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{path + ".link", write(t, strings.Replace(string(data), "some", "same", 1)), write(t, string(data[:len(data)/2]))} {
		if got, _, err := ReadCopy(bad); err == nil {
			t.Errorf("%s: %q", bad, got)
		}
	}
}

// Otherwise, a store could fill the memory with a large answer to each request at once.
func TestAnswersShareOneLimit(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("12345")) }))
	defer server.Close()
	s, err := Open(server.URL+"/a", Access{})
	if err != nil {
		t.Fatal(err)
	}
	const others = maxBytes - 4
	s.client.arriving.Store(others)
	if _, err := s.Fetch(t.Context(), func(_, _ string) []string { return nil }); !errors.Is(err, errTooLarge) || s.client.arriving.Load() != others {
		t.Errorf("%v, and %d bytes are counted", err, s.client.arriving.Load())
	}
}
