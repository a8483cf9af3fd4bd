package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/internal/store"
	"github.com/nearcast/nearcast/internal/testhelp"
)

const storeSecret = "s3cret-of-the-store"

// A testStore is a server with a configuration.
type testStore struct {
	address     string
	credentials string // the file that the nodes read
	start, stop func()
	put         func(name, text string)
}

// storeCluster returns a cluster in a folder that other users can open. Its nodes trust the certificate for localhost in store.crt.
func storeCluster(t *testing.T) *cluster {
	c := newCluster(t, nearcast)
	cert := testhelp.Certificate(t, "localhost", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err := errors.Join(err, os.Chmod(filepath.Dir(c.dir), 0o755), os.Chmod(c.dir, 0o755), os.Chmod(filepath.Join(c.dir, "geo.mmdb"), 0o644)); err != nil {
		t.Fatal(err)
	}
	c.write("store.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})))
	c.write("store.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	t.Setenv(store.CAVariable, filepath.Join(c.dir, "store.crt"))
	return c
}

// A real etcd, with TLS and a user who may only read. The first member in the address is dead.
func TestStoreInEtcd(t *testing.T) {
	testhelp.Long(t)
	need(t, "etcd")
	c := storeCluster(t)
	ports, crt := freePorts(t, 3), filepath.Join(c.dir, "store.crt")
	url := fmt.Sprintf("https://localhost:%d", ports[0])
	etcdctl := func(input string, args ...string) bool {
		cmd := exec.Command("etcdctl", append([]string{"--endpoints", url, "--cacert", crt, "--user", "root:root"}, args...)...)
		cmd.Stdin = strings.NewReader(input)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Logf("etcdctl %v: %v: %s", args, err, out)
		}
		return err == nil
	}
	s := testStore{
		address: fmt.Sprintf("etcd://localhost:%d,localhost:%d/dns", ports[2], ports[0]), credentials: "reader:" + storeSecret,
		start: func() {
			c.procs["etcd"] = startProcess(t, filepath.Join(c.dir, "etcd.txt"), exec.Command("etcd", "--data-dir", filepath.Join(c.dir, "etcd"),
				"--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", fmt.Sprintf("http://127.0.0.1:%d", ports[1]),
				"--cert-file", crt, "--key-file", filepath.Join(c.dir, "store.key")), func(f func()) { f() })
			c.until("etcd answers", func() bool { return etcdctl("", "get", "x") })
		},
		stop: func() { c.stop("etcd", syscall.SIGKILL) },
		put: func(name, text string) {
			c.until("etcd takes "+name, func() bool { return etcdctl(text, "put", "/dns/"+name) })
		},
	}
	s.start()
	for _, line := range []string{"user add root:root", "user grant-role root root", "user add " + s.credentials, "role add reader",
		"role grant-permission --prefix reader read /dns/", "user grant-role reader reader", "auth enable"} {
		if !etcdctl("", strings.Fields(line)...) {
			t.FailNow()
		}
	}
	t.Setenv(store.LoginVariable, filepath.Join(c.dir, "credentials"))
	c.useStore(s)
}

// An HTTPS server that answers as the key-value store of Consul does.
func TestStoreOverHTTPS(t *testing.T) {
	testhelp.Long(t)
	c := storeCluster(t)
	var values sync.Map
	consul := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch value, ok := values.Load(r.URL.Path); {
		case r.Header.Get("Authorization") != "Bearer "+storeSecret:
			http.Error(w, "ACL not found", http.StatusForbidden)
		case !ok:
			w.WriteHeader(http.StatusNotFound)
		case r.URL.Query().Has("raw"):
			fmt.Fprint(w, value)
		default:
			_ = json.NewEncoder(w).Encode([]map[string]any{{"Key": r.URL.Path, "Value": []byte(value.(string))}})
		}
	})
	cert, err := tls.LoadX509KeyPair(filepath.Join(c.dir, "store.crt"), filepath.Join(c.dir, "store.key"))
	if err != nil {
		t.Fatal(err)
	}
	port := freePorts(t, 1)[0]
	var server *http.Server
	s := testStore{
		address: fmt.Sprintf("https://localhost:%d/v1/kv/dns/nearcast.yaml?raw&sig=%s", port, storeSecret), credentials: storeSecret,
		start: func() {
			ln, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			if err != nil {
				t.Fatal(err)
			}
			server = &http.Server{Handler: consul, ErrorLog: log.New(io.Discard, "", 0)}
			go server.Serve(tls.NewListener(ln, &tls.Config{Certificates: []tls.Certificate{cert}}))
		},
		stop: func() { server.Close() },
		put:  func(name, text string) { values.Store("/v1/kv/dns/"+name, text) },
	}
	s.start()
	defer s.stop()
	t.Setenv(store.TokenVariable, filepath.Join(c.dir, "credentials"))
	c.useStore(s)
}

// useStore runs two directors and an agent from a store, through changes and faults. If the test runs as root, the nodes become another user.
func (c *cluster) useStore(s testStore) {
	t := c.t
	local, err := os.ReadFile(filepath.Join(c.dir, "nearcast.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	config := strings.NewReplacer("file: geo.example.com.zone", "file: zones/geo.zone", "geo.mmdb", "geo.mmdb, overrides: networks.csv, max_moved: 100",
		"listen: {}", fmt.Sprintf("listen: {admin: 127.0.0.1:%d}", c.admin[0])).Replace(string(local))
	asRoot := os.Geteuid() == 0
	if asRoot {
		config += "user: nobody\n"
	}
	setCredentials := func(text string) {
		c.write("credentials", text+"\n")
		if err := os.Chmod(filepath.Join(c.dir, "credentials"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	setCredentials(s.credentials)
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(c.bin, append(args, "-c", s.address)...)
		cmd.Dir = c.dir // for geo.mmdb
		return cmd
	}
	expect := func(good bool, want string, args ...string) {
		t.Helper()
		if out, err := command(args...).CombinedOutput(); (err == nil) != good || !strings.Contains(string(out), want) || strings.Contains(string(out), storeSecret) {
			t.Fatalf("%v: %v; want %q, and no secret:\n%s", args, err, want, out)
		}
	}
	node := func(verb string, i int) []string {
		args := []string{verb, "--state", "state", "--mesh", fmt.Sprintf("127.0.0.1:%d", c.mesh[i])}
		if i >= directors {
			return append(args, "--region", "us-east")
		}
		return append(args, "--dns", fmt.Sprintf("127.0.0.1:%d", c.dns[i]), "--admin", fmt.Sprintf("127.0.0.1:%d", c.admin[i]))
	}
	names := []string{"director-0", "director-1", "agent"}
	logged := func(name, text string) int {
		log, _ := os.ReadFile(filepath.Join(c.dir, name+".log")) // without a log, the count is 0
		return strings.Count(string(log), text)
	}
	restart := func() {
		t.Helper()
		agents := logged("agent", "agent started")
		for i, verb := range []string{"serve", "serve", "agent"} {
			if c.procs[names[i]] != nil {
				c.stop(names[i], syscall.SIGTERM)
			}
			c.procs[names[i]] = startProcess(t, filepath.Join(c.dir, names[i]+".log"), command(node(verb, i)...), func(f func()) { f() })
		}
		c.until("the agent starts", func() bool { return logged("agent", "agent started") > agents })
	}
	// all waits until both directors serve a text, and have a warning, "" for none about the store.
	all := func(text, warning string, failing, refused float64) {
		t.Helper()
		for d := range directors {
			c.until(fmt.Sprintf("director %d serves %q and warns of %q", d, text, warning), func() bool {
				r, err := dns.Exchange(new(dns.Msg).SetQuestion("part.geo.example.com.", dns.TypeTXT), fmt.Sprintf("127.0.0.1:%d", c.dns[d]))
				status, _ := c.get(d, "/api/v1/status")
				return err == nil && len(r.Answer) == 1 && r.Answer[0].(*dns.TXT).Txt[0] == text &&
					strings.Contains(string(status), warning) && (warning != "" || !strings.Contains(string(status), "the store")) &&
					!strings.Contains(string(status), storeSecret) &&
					c.metric(d, "nearcast_store_failing") == failing && c.metric(d, "nearcast_reload_refused") == refused
			})
		}
	}
	const away, bad = "the store of the configuration cannot be read", "the configuration in the store has errors"

	t.Log("the first start needs the store")
	expect(false, "the store has no such file", node("serve", 0)...)
	expect(false, "needs --state", "serve")
	s.put("zones/parts/a", `part TXT "one"`)
	s.put("zones/geo.zone", zoneText+"$INCLUDE \"parts/a\"\n")
	s.put("networks.csv", "198.18.0.0/24,ap-south\n")
	s.put("nearcast.yaml", strings.Replace(config, "database: geo.mmdb, ", "", 1)) // this database has no countries
	expect(true, "eu-west", "simulate", "--against", s.address)
	s.put("nearcast.yaml", config)
	expect(true, "good: 1 zone, 1 service", node("check", 0)...)
	expect(true, "region ap-south, by an override", "geo", "lookup", "198.18.0.1")
	restart()
	all("one", "", 0, 0)
	expect(true, "us-east", "status")

	t.Log("changes of each file")
	s.put("zones/parts/a", `part TXT "two"`)
	expect(true, "is in use", "reload")
	s.put("networks.csv", regions[0].client+",eu-west\n")
	config = strings.Replace(config, "ttl: 30", "ttl: 17", 1)
	s.put("nearcast.yaml", config)
	all("two", "", 0, 0)
	for d := range directors {
		c.until("the new TTL", func() bool { return c.ask(d, 0).ttl == 17 })
		c.waitAnswer(d, 0, 1)
	}
	c.until("the agent reloads", func() bool { return logged("agent", "applied") > 0 })

	t.Log("bad versions replace neither the one in use nor the copy")
	s.put("nearcast.yaml", strings.Replace(config, "zones/geo.zone", "../geo.example.com.zone", 1))
	all("two", "a file beside the configuration", 0, 1)
	s.put("zones/parts/a", "part TXT \"three\"\nbad A 1.2.3\n")
	s.put("nearcast.yaml", strings.Replace(config, "ttl: 17", "ttl: 18", 1))
	all("two", "zones/parts/a:2", 0, 1)
	expect(false, "zones/parts/a:2", node("check", 0)...)
	restart()
	all("two", bad, 0, 1)

	t.Log("the store goes away, and nodes start without it")
	s.stop()
	all("two", away, 1, 1)
	restart()
	all("two", away, 1, 0)
	c.waitAnswer(0, 0, 1)
	expect(false, "use --server", "status")
	s.start()
	s.put("zones/parts/a", `part TXT "four"`)
	all("four", "", 0, 0)

	t.Log("the store refuses")
	setCredentials(s.credentials + "x")
	s.stop() // this ends the sessions of etcd
	s.start()
	all("four", "NEARCAST_STORE_", 1, 0)
	setCredentials(s.credentials)
	all("four", "", 0, 0)
	for _, name := range names {
		c.until(name+" logs the faults", func() bool { return logged(name, away) > 0 && logged(name, "can be read again") > 0 })
		if logged(name, storeSecret) > 0 {
			t.Errorf("%s logs the secret", name)
		}
		c.stop(name, syscall.SIGTERM)
	}
	s.stop()
	if !asRoot {
		return
	}

	t.Log("the node's user cannot become root by writing the copy")
	copies, _ := filepath.Glob(filepath.Join(c.dir, "state/store-director/*.zip"))
	if len(copies) != 1 {
		t.Fatalf("copies: %v", copies)
	}
	files, _, err := store.ReadCopy(copies[0])
	if err != nil {
		t.Fatal(err)
	}
	files["nearcast.yaml"] = strings.Replace(config, "user: nobody", "user: root", 1)
	if err := errors.Join(files.Save(copies[0]), os.Chown(copies[0], nobody, nobody)); err != nil {
		t.Fatal(err)
	}
	expect(false, "only root can become another user", node("serve", 0)...)
}
