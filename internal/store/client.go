package store

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nearcast/nearcast/internal/file"
)

// The environment variables that name the files of an Access.
const (
	CAVariable    = "NEARCAST_STORE_CA_FILE"
	CertVariable  = "NEARCAST_STORE_CERT_FILE"
	KeyVariable   = "NEARCAST_STORE_KEY_FILE"
	TokenVariable = "NEARCAST_STORE_TOKEN_FILE"
	LoginVariable = "NEARCAST_STORE_LOGIN_FILE"
)

const (
	maxAccessFile = 1 << 20         // bytes: a bundle of all public authorities has about 200 KiB
	answerTimeout = 5 * time.Second // to connect, and until an answer begins. The caller limits the whole time
)

// Access has the paths of the files for access to a store. Each is optional.
type Access struct {
	CA        string // certificates of authorities. They replace the system's
	Cert, Key string // of this client
	Token     string // a bearer token
	Login     string // "user:password"
}

// AccessFromEnvironment returns the paths in the environment variables.
func AccessFromEnvironment() Access {
	return Access{CA: os.Getenv(CAVariable), Cert: os.Getenv(CertVariable), Key: os.Getenv(KeyVariable), Token: os.Getenv(TokenVariable), Login: os.Getenv(LoginVariable)}
}

// A secret is a file that is read before each use, so that it can be replaced.
type secret struct {
	variable, path string

	mu   sync.Mutex
	last string
}

// read returns the text of the file, "" without a path. If the process has given up the right to read the file, it returns the last text.
func (s *secret) read() (string, error) {
	if s.path == "" {
		return "", nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	data, err := file.Read(s.path, maxAccessFile)
	switch text := strings.TrimSpace(string(data)); {
	case errors.Is(err, fs.ErrPermission) && s.last != "":
	case err != nil:
		return "", fmt.Errorf("%s: %w", s.variable, err)
	case text == "":
		return "", fmt.Errorf("%s: %s is empty", s.variable, s.path)
	default:
		s.last = text
	}
	return s.last, nil
}

// A client sends requests to a store.
type client struct {
	http                    *http.Client
	hasTLSFiles             bool
	cert, key, token, login secret
	arriving                atomic.Int64 // bytes of the answers that have not ended yet
}

func newClient(a Access) (*client, error) {
	c := &client{
		hasTLSFiles: a.CA != "" || a.Cert != "",
		cert:        secret{variable: CertVariable, path: a.Cert}, key: secret{variable: KeyVariable, path: a.Key},
		token: secret{variable: TokenVariable, path: a.Token}, login: secret{variable: LoginVariable, path: a.Login},
	}
	if a.Token != "" && a.Login != "" {
		return nil, fmt.Errorf("set only one of %s and %s", TokenVariable, LoginVariable)
	}
	config := &tls.Config{}
	if a.CA != "" {
		text, err := file.Read(a.CA, maxAccessFile)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", CAVariable, err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("%s: %s has no certificate in the format PEM", CAVariable, a.CA)
		}
	}
	if a.Cert != "" || a.Key != "" {
		config.GetClientCertificate = c.certificate
		if _, err := c.certificate(nil); err != nil {
			return nil, err
		}
	}
	_, tokenErr := c.token.read()
	if _, _, err := c.user(); err != nil || tokenErr != nil {
		return nil, errors.Join(tokenErr, err)
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.TLSClientConfig, t.MaxIdleConnsPerHost, t.ResponseHeaderTimeout = config, parallel, answerTimeout
	t.DialContext, t.TLSHandshakeTimeout = (&net.Dialer{Timeout: answerTimeout}).DialContext, answerTimeout
	t.Protocols = new(http.Protocols)
	t.Protocols.SetHTTP1(true) // a timeout closes the connection. With HTTP/2, the next request would use the dead one again
	// A redirect could lead the credentials to another server, or to plain HTTP.
	c.http = &http.Client{Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	return c, nil
}

func (c *client) certificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	cert, certErr := c.cert.read()
	key, keyErr := c.key.read()
	if err := errors.Join(certErr, keyErr); err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair([]byte(cert), []byte(key))
	if err != nil {
		return nil, fmt.Errorf("%s and %s: %w", CertVariable, KeyVariable, err)
	}
	return &pair, nil
}

// user returns the login, "" for none.
func (c *client) user() (name, password string, err error) {
	text, err := c.login.read()
	name, password, ok := strings.Cut(text, ":")
	if text != "" && (!ok || name == "") {
		return "", "", fmt.Errorf("%s: %s must have one line, user:password", LoginVariable, c.login.path)
	}
	return name, password, err
}

// do sends a request, and reads the whole answer.
func (c *client) do(req *http.Request) (*http.Response, string, error) {
	resp, err := c.http.Do(req)
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return nil, "", fmt.Errorf("%w. For a private authority, set %s", withoutURL(err), CAVariable)
	}
	if err != nil {
		return nil, "", withoutURL(err)
	}
	defer resp.Body.Close()
	body := answer{all: &c.arriving}
	defer func() { c.arriving.Add(-int64(body.text.Len())) }()
	switch _, err := io.Copy(&body, resp.Body); {
	case errors.Is(err, errTooLarge):
		return nil, "", err
	case err != nil:
		return nil, "", fmt.Errorf("the answer ends early: %w", err)
	}
	return resp, body.text.String(), nil
}

var errTooLarge = fmt.Errorf("the files have more than %d bytes together", maxBytes)

// An answer collects a body. All answers that arrive at the same time share the limit maxBytes.
type answer struct {
	text strings.Builder
	all  *atomic.Int64
}

func (a *answer) Write(p []byte) (int, error) {
	a.text.Write(p)
	if a.all.Add(int64(len(p))) > maxBytes {
		return len(p), errTooLarge
	}
	return len(p), nil
}

// isLoopback tells if a host is this machine.
func isLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.IsLoopback()
}
