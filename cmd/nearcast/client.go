package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver/admin"
)

const (
	defaultPort    = "8053"
	defaultAdmin   = "127.0.0.1:" + defaultPort
	serverVariable = "NEARCAST_SERVER" // environment variable that replaces defaultAdmin
	clientTimeout  = 10 * time.Second  // longer than the director's own timeout for an order
	maxReply       = 64 << 20          // a status of 10,000 services has several MiB
)

// client sends requests to a running director.
type client struct {
	config, server, tokenFile string
	json                      bool
}

func (c *client) flags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&c.config, "config", "c", "", "configuration file with the address of the API")
	cmd.Flags().StringVar(&c.server, "server", "", "address of the director's API (default: the variable "+serverVariable+", or "+defaultAdmin+")")
	cmd.Flags().StringVar(&c.tokenFile, "token-file", "", "file with your token for the API. You may need one for directors on other hosts")
	cmd.MarkFlagsMutuallyExclusive("config", "server")
}

// target returns the address of the director, and the token for it, "" for none.
func (c *client) target() (addr, token string, err error) {
	addr = cmp.Or(c.server, os.Getenv(serverVariable), defaultAdmin)
	if ip, err := netip.ParseAddr(addr); err == nil {
		addr = net.JoinHostPort(ip.String(), defaultPort)
	}
	if c.config != "" {
		cfg, err := readConfig(c.config)
		if err != nil {
			return "", "", fmt.Errorf("%w\nTo ask the director anyway, use --server ADDRESS in place of -c", err)
		}
		if addr = cfg.adminAddr(); !isLocal(addr) {
			token = cfg.sharedToken()
		}
	}
	if c.tokenFile == "" {
		return addr, token, nil
	}
	tokens, err := readTokens(c.tokenFile)
	if err == nil && len(tokens) != 1 {
		err = fmt.Errorf("%s has %d tokens. Use a file with only yours", c.tokenFile, len(tokens))
	}
	if err != nil {
		return "", "", err
	}
	return addr, tokens[0].Secret, nil
}

// sharedToken returns the token in admin_token_file if it is the only one, and this user may read it. If there are
// several, each belongs to somebody, and the log of the director would name the wrong person.
func (c *Config) sharedToken() string {
	if tokens, err := readTokens(c.AdminTokenFile); err == nil && len(tokens) == 1 {
		return tokens[0].Secret
	}
	return "" // if the director needs a token, its error says so
}

// isLocal tells if an address of a director leads to this host for sure. Then no token is needed.
func isLocal(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return host == "" || ip.IsLoopback() || ip.IsUnspecified()
}

// call sends one request and decodes the response into out.
func (c *client) call(ctx context.Context, method, path string, body, out any) error {
	addr, token, err := c.target()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	var send bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&send).Encode(body); err != nil {
			return err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+addr+path, &send)
	if err != nil {
		return fmt.Errorf("%q is not an address such as %s: %w", addr, defaultAdmin, err)
	}
	if method == http.MethodPost {
		req.Header.Set("Content-Type", "application/json")
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		if u, ok := errors.AsType[*url.Error](err); ok {
			err = u.Err // without the URL
		}
		return fmt.Errorf("no director answers at %s: %w. Agents do not answer this command: run it on a director. If the director listens on another address (listen.admin), use --server. If it does not run, start it. If it runs but does not answer, restart it", addr, err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxReply))
	if err != nil {
		return fmt.Errorf("the answer of %s ends early: %w", addr, err)
	}
	if resp.StatusCode != http.StatusOK {
		var f admin.Failure
		if json.Unmarshal(data, &f) != nil || f.Error == "" {
			f.Error = resp.Status
		}
		return fmt.Errorf("%s: %s", addr, f.Error)
	}
	if err := json.Unmarshal(data, out); err != nil {
		return fmt.Errorf("%s is not a director of this version: %w", addr, err)
	}
	return nil
}

// show prints v as JSON, or with the function text.
func (c *client) show(w io.Writer, v any, text func(io.Writer)) error {
	if !c.json {
		text(w)
		return nil
	}
	return printJSON(w, v)
}

// printJSON prints v as all commands print JSON.
func printJSON(w io.Writer, v any) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

func query(pairs ...string) string {
	q := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		q.Set(pairs[i], pairs[i+1])
	}
	return "?" + q.Encode()
}
