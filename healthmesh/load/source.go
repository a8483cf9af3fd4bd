package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strings"
	"time"
)

const (
	maxLoadBody = 8 << 20         // bytes of an answer: a large exposition has a few MiB
	loadTimeout = 2 * time.Second // of one reading
)

// A source reads the load once, in the unit of capacity. Only one goroutine at a time uses it.
type source func(context.Context) (float64, error)

// newSource opens the configured source. It scales what the source reads, and refuses what is no number. A negative load
// becomes 0.
func newSource(c Config, capacity float64) (read source, done func()) {
	raw, done := sourceTypeOf(c.Type).open(c, capacity)
	return func(ctx context.Context) (float64, error) {
		ctx, cancel := context.WithTimeout(ctx, loadTimeout)
		defer cancel()
		load, err := raw(ctx)
		if err != nil {
			return 0, err
		}
		load = c.scale(load)
		if math.IsNaN(load) || math.IsInf(load, 0) {
			return 0, fmt.Errorf("load is %v", load)
		}
		return max(load, 0), nil
	}, done
}

// Read reads a number once from a source with a URL.
func Read(ctx context.Context, c Config) (float64, error) {
	read, done := newSource(c.WithDefaults(), 0)
	defer done()
	return read(ctx)
}

// A finder finds the load in an answer.
type finder func(c Config, body []byte) (float64, error)

// web opens sources that answer over HTTP.
func web(find finder) opener {
	return func(c Config, _ float64) (source, func()) {
		transport := http.DefaultTransport.(*http.Transport).Clone()
		transport.Proxy = nil // the region's load is in the region
		client := &http.Client{Transport: transport}
		return func(ctx context.Context) (float64, error) {
			body, err := get(ctx, client, c.URL)
			if err != nil {
				return 0, err
			}
			return find(c, body)
		}, transport.CloseIdleConnections
	}
}

// openHAProxy reads HAProxy's statistics over HTTP or from its stats socket.
func openHAProxy(c Config, capacity float64) (read source, done func()) {
	find := func(c Config, body []byte) (float64, error) { return sumColumn(body, c.Metric, c.Proxy, c.Row) }
	path, isSocket := strings.CutPrefix(c.URL, "unix://")
	if !isSocket {
		return web(find)(c, capacity)
	}
	return func(ctx context.Context) (float64, error) {
		body, err := askSocket(ctx, path, "show stat\n")
		if err != nil {
			return 0, err
		}
		return find(c, body)
	}, func() {}
}

func get(ctx context.Context, client *http.Client, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	answer, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %d", answer.StatusCode)
	}
	return readAnswer(answer.Body)
}

// askSocket sends a command to a Unix socket and reads until the other side closes.
func askSocket(ctx context.Context, path, command string) ([]byte, error) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "unix", path)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if end, ok := ctx.Deadline(); ok {
		if err := conn.SetDeadline(end); err != nil {
			return nil, err
		}
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })() // an agent that ends does not wait for the deadline
	if _, err := io.WriteString(conn, command); err != nil {
		return nil, err
	}
	return readAnswer(conn)
}

// readAnswer reads all of an answer; a part of it would give a part of the load.
func readAnswer(r io.Reader) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r, maxLoadBody+1))
	switch {
	case err != nil:
		return nil, err
	case len(body) > maxLoadBody:
		return nil, fmt.Errorf("answer has more than %d bytes", maxLoadBody)
	case len(body) == 0:
		return nil, errors.New("answer is empty")
	}
	return body, nil
}
