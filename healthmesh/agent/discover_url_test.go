package agent

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestBackendsFromURL(t *testing.T) {
	for _, c := range []struct {
		status     int
		body, want string
	}{
		{200, `[{"targets": ["b:80", "a:80"], "labels": {"__meta_zone": "x"}}, {"targets": ["c:80"], "labels": {"nearcast_capacity": "5"}}]`, "[{a:80 0} {b:80 0} {c:80 5}] <nil>"},
		{200, `[]`, "[] <nil>"},
		{200, ``, "there is no list"},
		{200, `[{"targets": ["a:80"]}`, "unexpected EOF"},
		{200, `[]` + strings.Repeat(" ", maxBackendsAnswer), "more than"},
		{503, `[]`, "status 503"},
		{0, ``, "EOF"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, password, _ := r.BasicAuth(); password != "secret" || r.Header.Get("X-Prometheus-Refresh-Interval-Seconds") != "5" {
				t.Errorf("request: %v", r.Header)
			}
			if c.status == 0 {
				panic(http.ErrAbortHandler)
			}
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		}))
		config := BackendsConfig{URL: strings.Replace(server.URL, "//", "//ann:secret@", 1) + "/?key=secret", Capacity: 1}
		config = config.Validate("backends", "", func(key string, value any, accepted string) { t.Error(key, value, accepted) })
		list, err := newDiscoverer(config)(t.Context())
		if got := fmt.Sprint(list, err); !strings.Contains(got, c.want) || strings.Contains(got, "secret") {
			t.Errorf("%d %.40s: %s; want %s", c.status, c.body, got, c.want)
		}
		server.Close()
	}
	var keys []string
	BackendsConfig{URL: "eureka:8761"}.Validate("b", "", func(key string, _ any, _ string) { keys = append(keys, key) })
	if got := fmt.Sprint(keys); got != "[b.url b.capacity]" {
		t.Errorf("problems: %s", got)
	}
}
