package main

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nearcast/nearcast/internal/testhelp"
)

// "nearcast reload" can put a version in use that the store has only for a moment. The node must then go back, too.
func TestShortVersionInTheStore(t *testing.T) {
	path := layout(t, map[string]string{"nearcast.yaml": testConfig, "geo.example.com.zone": testZone})
	server := httptest.NewServer(http.FileServer(http.Dir(filepath.Dir(path))))
	defer server.Close()
	from, err := openSource(server.URL + "/nearcast.yaml")
	if err != nil {
		t.Fatal(err)
	}
	first, err := from.load(builtIn())
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(testConfig+"# for a moment\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := from.mirror.fetch(t.Context(), fetchTimeout); err != nil {
		t.Fatal(err)
	}
	second, err := from.load(first)
	if err != nil {
		t.Fatal(err)
	}
	if second.zoneConfigs[0].Content != first.zoneConfigs[0].Content || len(second.files) > 0 {
		t.Errorf("an unchanged zone was parsed again, or local files are watched: %v", second.files)
	}
	if err := os.WriteFile(path, []byte(testConfig), 0o600); err != nil {
		t.Fatal(err)
	}
	var log testhelp.Log
	from.mirror.store.Interval = time.Millisecond
	defer from.mirror.follow(func(reason string) { log.Logger().Info(reason) }, slog.New(slog.DiscardHandler))()
	log.Wait(t, "a change in the store", 1)
}

// While the store hangs, "nearcast reload" cannot ask it. Its reply must not say that the newest version is in use.
func TestReloadWhileTheStoreHangs(t *testing.T) {
	asked := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(asked)
		<-r.Context().Done()
	}))
	defer server.Close()
	m, err := newMirror(server.URL + "/nearcast.yaml")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- m.fetch(ctx, fetchTimeout) }()
	<-asked
	if err := m.fetch(ctx, time.Millisecond); err == nil || m.failure() == nil {
		t.Errorf("error %v, and the director knows of no failure", err)
	}
	cancel()
	<-ended
}
