package store

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/nearcast/nearcast/internal/valid"
)

const (
	etcdMain     = "nearcast.yaml" // the key of the configuration file, after the prefix
	etcdInterval = time.Second     // if nothing has changed, a reading is one small request
)

// etcd is a store that has each file under a key. It uses the JSON gateway of the API version 3. The official client would bring gRPC into the program,
// for two kinds of requests.
type etcd struct {
	*client
	members []string // URLs. The first one is in use
	prefix  string   // ends with "/"
	session string   // the token from the last login; "" if there is none
}

// openEtcd opens "host:port,host:port/prefix".
func (s *Store) openEtcd(address string) error {
	hosts, prefix, _ := strings.Cut(address, "/")
	if strings.Contains(address, "?") {
		return errors.New(`etcd takes no query: remove "?" and the text after it`)
	}
	if s.client.token.path != "" {
		return fmt.Errorf("etcd takes no token: use %s", LoginVariable)
	}
	e := &etcd{client: s.client, prefix: strings.TrimSuffix("/"+prefix, "/") + "/"}
	for member := range strings.SplitSeq(hosts, ",") {
		host, _, err := net.SplitHostPort(member)
		if err != nil || host == "" || !valid.HostPort(member, 1) {
			return errors.New("each member needs a host and a port, such as etcd://10.0.0.1:2379,10.0.0.2:2379/nearcast")
		}
		scheme := "https://"
		if isLoopback(host) && !e.hasTLSFiles {
			scheme = "http://"
		}
		e.members = append(e.members, scheme+member)
	}
	s.Main, s.Address, s.Interval, s.server = etcdMain, "etcd://"+hosts+e.prefix+etcdMain, etcdInterval, e
	return nil
}

type rangeRequest struct {
	Key      []byte `json:"key"`
	End      []byte `json:"range_end,omitempty"`
	Revision string `json:"revision,omitempty"`
	Limit    int    `json:"limit,omitempty"`
	KeysOnly bool   `json:"keys_only,omitempty"`
}

type rangeReply struct {
	Header struct {
		Cluster  string `json:"cluster_id"`
		Term     string `json:"raft_term"`
		Revision string `json:"revision"`
	} `json:"header"`
	Pairs []struct {
		Key      []byte `json:"key"`
		Value    []byte `json:"value"`
		Revision string `json:"mod_revision"`
	} `json:"kvs"`
	More bool `json:"more"`
}

// begin lists the keys at the first member that answers. The getter reads all files at the revision of this list, so it never sees half of a transaction.
func (e *etcd) begin(ctx context.Context) (getter, error) {
	var failures []string
	for range e.members {
		list, err := e.list(ctx)
		if err == nil {
			return e.getter(list), nil
		}
		failures = append(failures, e.members[0]+": "+err.Error())
		e.members, e.session = append(e.members[1:], e.members[0]), ""
		if ctx.Err() != nil {
			break // the next reading begins with the next member
		}
	}
	return nil, errors.New(strings.Join(failures, "; "))
}

// list returns the keys with the prefix, without values.
func (e *etcd) list(ctx context.Context) (list rangeReply, err error) {
	q := rangeRequest{Key: []byte(e.prefix), End: []byte(strings.TrimSuffix(e.prefix, "/") + "0"), Limit: maxFiles, KeysOnly: true} // "0" follows "/"
	hadSession := e.session != ""
	if !hadSession {
		if err := e.logIn(ctx); err != nil {
			return list, err
		}
	}
	err = e.call(ctx, "kv/range", q, &list)
	if _, refused := errors.AsType[etcdError](err); refused && hadSession { // sessions end, for example when a role changes
		e.session = ""
		return e.list(ctx)
	}
	if err == nil && list.More {
		err = fmt.Errorf("more than %d keys begin with %s: use a prefix that has only the configuration", maxFiles, e.prefix)
	}
	return list, err
}

func (e *etcd) getter(list rangeReply) getter {
	versions := map[string]string{}
	for _, p := range list.Pairs {
		versions[string(p.Key)] = list.Header.Cluster + " " + list.Header.Term + " " + p.Revision // after a restore from a backup, revisions are used again
	}
	return func(ctx context.Context, name string, old entry) (entry, error) {
		version, ok := versions[e.prefix+name]
		if !ok {
			return entry{}, ErrMissing
		}
		if version == old.version {
			return old, nil
		}
		var r rangeReply
		if err := e.call(ctx, "kv/range", rangeRequest{Key: []byte(e.prefix + name), Revision: list.Header.Revision}, &r); err != nil {
			return entry{}, err
		}
		if len(r.Pairs) != 1 {
			return entry{}, errors.New("etcd lists the key, but has no value for it")
		}
		return entry{text: string(r.Pairs[0].Value), version: version}, nil
	}
}

// logIn begins a session, if there is a login.
func (e *etcd) logIn(ctx context.Context) error {
	user, password, err := e.user()
	if err != nil || user == "" {
		return err
	}
	var r struct{ Token string }
	err = e.call(ctx, "auth/authenticate", map[string]string{"name": user, "password": password}, &r)
	e.session = r.Token
	return err
}

// An etcdError is an answer of etcd that refuses a request.
type etcdError string

func (e etcdError) Error() string { return string(e) }

func (e *etcd) call(ctx context.Context, method string, request, reply any) error {
	data, err := json.Marshal(request)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.members[0]+"/v3/"+method, bytes.NewReader(data))
	if err != nil {
		return err
	}
	if e.session != "" {
		req.Header.Set("Authorization", e.session)
	}
	resp, body, err := e.do(req)
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusOK {
		return json.Unmarshal([]byte(body), reply)
	}
	var failure struct{ Message string }
	if json.Unmarshal([]byte(body), &failure) != nil || failure.Message == "" {
		failure.Message = strings.TrimSpace(body)
	}
	text := fmt.Sprintf("status %d: %.200q", resp.StatusCode, failure.Message)
	switch {
	case resp.StatusCode == http.StatusNotFound:
		text += ". etcd needs version 3.4 or newer, with enable-grpc-gateway"
	case resp.StatusCode == http.StatusForbidden, strings.Contains(failure.Message, "user"):
		text += fmt.Sprintf(". %s must have a user who may read all keys that begin with %s", LoginVariable, e.prefix)
	}
	return etcdError(text)
}
