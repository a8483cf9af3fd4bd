package store

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"
)

const (
	webInterval = 5 * time.Second // each file takes a request, and object storage bills them
	etagAge     = 2 * time.Second // see etag
)

// web is a store that has each file at its own URL.
type web struct {
	*client
	main *url.URL
}

func (s *Store) openWeb(address string) error {
	u, err := url.Parse(address)
	switch {
	case err != nil:
		return err
	case u.Hostname() == "" || strings.HasSuffix(u.Path, "/") || !IsName(path.Base(u.Path)):
		return errors.New("it must name a host and a file, such as https://config.example.com/dns/nearcast.yaml")
	case u.Scheme == "http" && !isLoopback(u.Hostname()):
		return errors.New("http:// is only for this machine (loopback), because others could change the configuration on its way. Use https://")
	}
	s.Main, s.Address, s.Interval, s.server = path.Base(u.Path), Shown(address), webInterval, web{s.client, u}
	return nil
}

func (w web) begin(context.Context) (getter, error) { return w.get, nil }

func (w web) get(ctx context.Context, name string, old entry) (entry, error) {
	u := w.main
	if name != path.Base(u.Path) {
		u = w.main.ResolveReference(&url.URL{Path: "./" + name, RawQuery: w.main.RawQuery}) // Consul needs "?raw" for each file
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return entry{}, withoutURL(err)
	}
	if err := w.authorize(req); err != nil {
		return entry{}, err
	}
	if old.version != "" {
		req.Header.Set("If-None-Match", old.version)
	}
	resp, body, err := w.do(req)
	if err != nil {
		return entry{}, err
	}
	status := fmt.Sprintf("status %d (%s)", resp.StatusCode, http.StatusText(resp.StatusCode)) // the server's own text could repeat a secret
	switch code := resp.StatusCode; {
	case code == http.StatusOK:
		return entry{text: body, version: etag(resp.Header)}, nil
	case code == http.StatusNotModified && old.version != "":
		return old, nil
	case code == http.StatusNotFound:
		return entry{}, ErrMissing
	case code == http.StatusUnauthorized, code == http.StatusForbidden:
		return entry{}, fmt.Errorf("%s. Check the credentials (%s or %s), and that the file exists", status, TokenVariable, LoginVariable)
	case code/100 == 3:
		return entry{}, fmt.Errorf("%s. nearcast follows no redirect: use the final address", status)
	}
	return entry{}, errors.New(status)
}

func (w web) authorize(req *http.Request) error {
	token, tokenErr := w.token.read()
	user, password, err := w.user()
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	} else if user != "" {
		req.SetBasicAuth(user, password)
	}
	return errors.Join(tokenErr, err)
}

// etag returns the version of a file, "" if the file is very new. The ETag of nginx has only the size and the time in seconds. So the next version could get the same one.
func etag(h http.Header) string {
	if changed, err := http.ParseTime(h.Get("Last-Modified")); err == nil {
		if now, err := http.ParseTime(h.Get("Date")); err != nil || now.Sub(changed) < etagAge {
			return ""
		}
	}
	return h.Get("ETag")
}
