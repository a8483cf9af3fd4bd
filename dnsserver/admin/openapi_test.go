package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"mime"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/nearcast/nearcast/dnsserver"
	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/testhelp"
)

var update = flag.Bool("update", false, "write openapi.json anew")

// An operation describes a route for openapi.json.
type operation struct {
	summary    string
	parameters []parameter
	request    any // a value of the type of the body; nil: no body
	reply      any // a value of the type of the reply; nil: text
}

type parameter struct {
	name, description, example string
	required                   bool
}

var operations = map[string]operation{
	"GET /healthz":             {summary: "Tells if the process runs."},
	"GET /readyz":              {summary: "Tells if the director answers DNS queries. The status is 503 if it can serve none of its zones."},
	"GET /metrics":             {summary: "Metrics in the format of Prometheus."},
	"GET /api/v1/openapi.json": {summary: "This document.", reply: map[string]any{}},
	"GET /api/v1/status":       {summary: "What the director knows about regions, services and nodes.", reply: Status{}},
	"GET /api/v1/explain": {summary: "The answer that a client gets, and the reasons for it.", reply: dnsserver.Explanation{}, parameters: []parameter{
		{"name", "The name to look up.", "www.geo.example.com", true},
		{"client", "The address that sends the query, or a client subnet.", "193.0.6.139", true},
		{"type", "The record type. Default: A.", "AAAA", false},
	}},
	"GET /api/v1/keyring":         {summary: "The fingerprints of the gossip keys.", reply: healthmesh.Keyring{}},
	"POST /api/v1/orders":         {summary: "Gives an order, or takes one back. The reply comes when the order is in force.", request: OrderRequest{}, reply: Order{}},
	"POST /api/v1/keyring":        {summary: "Changes the gossip keys of all nodes, in the steps of \"nearcast keyring\".", request: healthmesh.KeyChange{}, reply: healthmesh.Keyring{}},
	"POST /api/v1/reload":         {summary: "Reads the configuration again. If it has an error, the old one stays in use.", reply: Reloaded{}},
	"POST /api/v1/accept/removal": {summary: "Confirms that announced names may go. Their regions have removed them, but they are still served.", request: Removal{}, reply: Removal{}},
	"POST /api/v1/accept/geo":     {summary: "Reads the configuration again, and uses new geographic data even if it sends many people to another region.", reply: Reloaded{}},
}

// openapi.json describes each route, and each field of requests and replies, with the comments of the code.
func TestOpenAPI(t *testing.T) {
	s, _ := newServer(t, "")
	s.ln.Close()
	comments := testhelp.FieldComments(t, ".", "..", "../../geo", "../../steer", "../../zones", "../../healthmesh", "../../healthmesh/announce", "../../healthmesh/view", "../../healthmesh/health")
	d := describer{t, comments, map[string]any{}, map[string]reflect.Type{}}
	paths := map[string]map[string]any{}
	for _, r := range s.routes() {
		method, path, _ := strings.Cut(r.pattern, " ")
		o, ok := operations[r.pattern]
		if !ok {
			t.Errorf("%s is not in operations", r.pattern)
		}
		if paths[path] == nil {
			paths[path] = map[string]any{}
		}
		paths[path][strings.ToLower(method)] = d.operation(o, r.role)
	}
	text, err := json.MarshalIndent(map[string]any{
		"openapi": "3.1.0",
		"info": map[string]any{
			"title": "nearcast", "version": "1",
			"description": "The API of a nearcast director. docs/API.md has examples. New fields and paths can come at any time.",
		},
		"paths": paths,
		"components": map[string]any{
			"schemas":         d.schemas,
			"securitySchemes": map[string]any{"token": map[string]any{"type": "http", "scheme": "bearer", "description": "A token from admin_token_file. Clients on the director's host need none."}},
		},
	}, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	text = append(text, '\n')
	if *update {
		if err := os.WriteFile("openapi.json", text, 0o644); err != nil {
			t.Fatal(err)
		}
	} else if !bytes.Equal(text, openAPI) {
		t.Error("openapi.json is not what the code says: go test ./dnsserver/admin -run TestOpenAPI -update")
	}
}

// A describer makes the schemas of types.
type describer struct {
	t        *testing.T
	comments map[string]string
	schemas  map[string]any          // by type name
	types    map[string]reflect.Type // the same
}

func (d describer) operation(o operation, role Role) map[string]any {
	reply := map[string]any{"text/plain": map[string]any{}}
	if o.reply != nil {
		reply = d.body(o.reply)
	}
	out := map[string]any{"summary": o.summary, "responses": map[string]any{
		"200":     map[string]any{"description": "OK", "content": reply},
		"default": map[string]any{"description": "An error", "content": d.body(Failure{})},
	}}
	if role != "" {
		out["security"] = []any{map[string]any{"token": []any{}}, map[string]any{}}
		out["description"] = "Needs the role " + string(role) + "."
	}
	if o.request != nil {
		out["requestBody"] = map[string]any{"required": true, "content": d.body(o.request)}
	}
	for _, p := range o.parameters {
		list, _ := out["parameters"].([]any)
		out["parameters"] = append(list, map[string]any{
			"name": p.name, "in": "query", "required": p.required, "description": p.description, "example": p.example, "schema": map[string]any{"type": "string"},
		})
	}
	return out
}

func (d describer) body(v any) map[string]any {
	return map[string]any{"application/json": map[string]any{"schema": d.schema(reflect.TypeOf(v))}}
}

func (d describer) schema(t reflect.Type) map[string]any {
	if t == reflect.TypeFor[time.Time]() {
		return map[string]any{"type": "string", "format": "date-time"}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return map[string]any{"anyOf": []any{d.schema(t.Elem()), map[string]any{"type": "null"}}}
	case reflect.Slice:
		return map[string]any{"type": "array", "items": d.schema(t.Elem())}
	case reflect.Map:
		return map[string]any{"type": "object"}
	case reflect.String:
		return map[string]any{"type": "string"}
	case reflect.Bool:
		return map[string]any{"type": "boolean"}
	case reflect.Float64:
		return map[string]any{"type": "number"}
	case reflect.Int, reflect.Uint32, reflect.Uint64:
		return map[string]any{"type": "integer"}
	case reflect.Struct:
		if same := d.types[t.Name()]; same != nil && same != t {
			d.t.Errorf("%v and %v need different names, because a schema has the name of its type", same, t)
		}
		if d.schemas[t.Name()] == nil {
			d.types[t.Name()] = t
			properties, required := map[string]any{}, []string{}
			d.schemas[t.Name()] = map[string]any{"type": "object", "properties": properties}
			d.fields(t, properties, &required)
			if len(required) > 0 {
				d.schemas[t.Name()].(map[string]any)["required"] = required
			}
		}
		return map[string]any{"$ref": "#/components/schemas/" + t.Name()}
	}
	d.t.Fatalf("no schema for %v", t)
	return nil
}

// fields adds the fields of a struct. Those of an embedded struct are fields of the same object.
func (d describer) fields(t reflect.Type, properties map[string]any, required *[]string) {
	for f := range fieldsOf(t) {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			d.fields(f.Type, properties, required)
			continue
		}
		if name == "-" {
			continue
		}
		schema := d.schema(f.Type)
		text := strings.Join(strings.Fields(d.comments[t.String()+"."+f.Name]), " ")
		if text == "" {
			d.t.Errorf("%s.%s has no comment", t, f.Name)
		}
		schema["description"] = text
		properties[name] = schema
		if !strings.Contains(options, "omitempty") {
			*required = append(*required, name)
		}
	}
}

func fieldsOf(t reflect.Type) func(func(reflect.StructField) bool) {
	return func(yield func(reflect.StructField) bool) {
		for i := range t.NumField() {
			if !yield(t.Field(i)) {
				return
			}
		}
	}
}

// A describedOperation is an operation in openapi.json.
type describedOperation struct {
	Parameters []struct {
		Name     string
		Required bool
	}
	RequestBody *struct{ Content describedContent }
	Responses   map[string]struct{ Content describedContent } // by status; "default" has all others
}

// A describedContent is a body. The key is its media type.
type describedContent map[string]struct{ Schema *jsonschema.Schema }

// described reads openapi.json. In its schemas, no object may have more fields than they say.
var described = sync.OnceValue(func() (doc struct {
	Paths      map[string]map[string]describedOperation
	Components struct{ Schemas map[string]*jsonschema.Schema }
}) {
	if err := json.Unmarshal(bytes.ReplaceAll(openAPI, []byte("#/components/schemas/"), []byte("#/$defs/")), &doc); err != nil {
		panic(err)
	}
	for _, s := range doc.Components.Schemas {
		s.AdditionalProperties = &jsonschema.Schema{Not: &jsonschema.Schema{}}
	}
	return doc
})

// check holds a body against its schema.
func (c describedContent) check(mediaType string, body []byte) error {
	one, ok := c[mediaType]
	if !ok {
		return fmt.Errorf("openapi.json has no body of type %q here", mediaType)
	}
	if one.Schema == nil {
		return nil
	}
	schema := *one.Schema
	schema.Defs = described().Components.Schemas
	resolved, err := schema.CloneSchemas().Resolve(nil)
	if err != nil {
		return err
	}
	var value any
	if err := json.Unmarshal(body, &value); err != nil {
		return err
	}
	return resolved.Validate(value)
}

// checkRequest holds the parameters and the body of a request against openapi.json.
func (o describedOperation) checkRequest(r *http.Request, body []byte) error {
	query := r.URL.Query()
	for _, p := range o.Parameters {
		if p.Required && !query.Has(p.Name) {
			return fmt.Errorf("no parameter %s", p.Name)
		}
		query.Del(p.Name)
	}
	if len(query) > 0 {
		return fmt.Errorf("unknown parameters %v", query)
	}
	if o.RequestBody == nil {
		return nil
	}
	return o.RequestBody.Content.check("application/json", body)
}

// asDescribed holds each reply of a handler against openapi.json, and each request that succeeds.
func asDescribed(t *testing.T, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sent, got := new(bytes.Buffer), &replyCopy{ResponseWriter: w, code: http.StatusOK}
		r.Body = readCloser{io.TeeReader(r.Body, sent), r.Body}
		next.ServeHTTP(got, r)
		o, ok := described().Paths[r.URL.Path][strings.ToLower(r.Method)]
		if !ok {
			if got.code < 400 {
				t.Errorf("openapi.json lacks %s %s", r.Method, r.URL)
			}
			return
		}
		if got.code == http.StatusOK && (r.Method == http.MethodGet || isJSON(r)) { // a client with a token may send another type
			if err := o.checkRequest(r, sent.Bytes()); err != nil {
				t.Errorf("%s %s: %v", r.Method, r.URL, err)
			}
		}
		reply, ok := o.Responses[fmt.Sprint(got.code)]
		if !ok {
			reply = o.Responses["default"]
		}
		mediaType, _, err := mime.ParseMediaType(w.Header().Get("Content-Type"))
		if err == nil {
			err = reply.Content.check(mediaType, got.body.Bytes())
		}
		if err != nil {
			t.Errorf("%s %s: %d: %v", r.Method, r.URL, got.code, err)
		}
	})
}

type readCloser struct {
	io.Reader
	io.Closer
}

// A replyCopy keeps a copy of a reply.
type replyCopy struct {
	http.ResponseWriter
	code int
	body bytes.Buffer
}

func (r *replyCopy) WriteHeader(code int) {
	r.code = code
	r.ResponseWriter.WriteHeader(code)
}

func (r *replyCopy) Write(b []byte) (int, error) {
	r.body.Write(b)
	return r.ResponseWriter.Write(b)
}

func (r *replyCopy) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// A status with all kinds of orders is as openapi.json says.
func TestStatusWithOrders(t *testing.T) {
	s, mesh := newServer(t, "secret")
	defer s.ln.Close()
	now := time.Now()
	order := func(kind string) *health.Order {
		return &health.Order{Region: "us-east", Kind: kind, By: "director-2", Owner: "ann", At: now, Given: now, For: time.Hour}
	}
	us := *mesh.view.Regions["us-east"]
	us.Order, us.Drained, us.Shed, us.HasLoad, us.Heard = order(health.Drain), 1, order(health.Shed), true, now
	planned := order(health.PlannedDrain)
	planned.Delay = time.Hour
	us.Planned = planned
	us.Waits = map[string]*health.Order{"www.geo.example.com.": {Region: "us-east", Kind: health.Wait, Group: "www.geo.example.com.", By: "director-2", At: now, Given: now}}
	mesh.view = &view.View{Freeze: order(health.Freeze), Regions: map[string]*view.Region{"us-east": &us}, Members: []view.Member{{Name: "director-1", Role: "director"}}}
	if code := ask(s, "GET /api/v1/status", "127.0.0.1:1234", "secret"); code != 200 {
		t.Error(code)
	}
}

// The commands of docs/API.md work. There is one for each request in openapi.json. If the page has a reply, it is the
// real one, apart from numbers and names of users.
func TestExamplesOfThePage(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip(err)
	}
	page, err := os.ReadFile("../../docs/API.md")
	if err != nil {
		t.Fatal(err)
	}
	s, _ := newServer(t, "0123456789abcdef")
	s.o.Reload = func(context.Context, Caller) error { return nil }
	s.o.AcceptGeo = s.o.Reload
	s.o.Announced = func() *Announced {
		return &Announced{Lists: []AnnouncedList{}, Problems: []string{}, Orphans: []announce.Orphan{{Name: "shop.apps.geo.example.com", Region: "eu-west"}}}
	}
	s.o.Confirm = func(context.Context, []string, string) error { return nil }
	var mu sync.Mutex
	missing := maps.Clone(operations)
	next := s.http.Handler
	s.http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		delete(missing, r.Method+" "+r.URL.Path)
		mu.Unlock()
		next.ServeHTTP(w, r)
	})
	at := strings.TrimPrefix(serve(t, s), "http://")
	dir := t.TempDir()
	for name, text := range map[string]string{".curlrc": "fail\nsilent\nshow-error\n", "ann.token": "0123456789abcdef\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	varies := regexp.MustCompile(`[0-9]+|\S+@\S+`)
	plain := func(text string) string { return strings.TrimSpace(varies.ReplaceAllString(text, "#")) }
	for _, block := range regexp.MustCompile("(?ms)^```console\n(.*?)^```$").FindAllStringSubmatch(string(page), -1) {
		for _, step := range strings.Split("\n"+block[1], "\n$ ")[1:] {
			command, want, _ := strings.Cut(step, "\n")
			cmd := exec.Command("sh", "-c", strings.NewReplacer("127.0.0.1:8053", at, "192.0.2.1:8053", at).Replace(command))
			cmd.Dir, cmd.Env = dir, append(os.Environ(), "CURL_HOME="+dir)
			out, err := cmd.CombinedOutput()
			if err != nil || want != "" && plain(string(out)) != plain(want) {
				t.Errorf("%s: %v\n%s\nthe page says:\n%s", command, err, out, want)
			}
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if left := slices.Sorted(maps.Keys(missing)); left != nil {
		t.Errorf("no example for %q", left)
	}
}
