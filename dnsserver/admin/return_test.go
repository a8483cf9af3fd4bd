package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// A return ends the waits of a region that works again.
func TestReturn(t *testing.T) {
	s, mesh := newServer(t, "")
	old := s.o.Snapshot()
	set, www := *old.Set, *old.Set.Services[0]
	www.Policy, www.Manual, www.Group = zones.Failover, true, www.Name
	set.Services = []*zones.Service{&www}
	now := time.Now()
	for _, region := range []string{"us-east", "eu-west"} { // eu-west is down
		mesh.view.Regions[region].Waits = map[string]*health.Order{
			www.Name: {Region: region, Kind: health.Wait, Group: www.Name, By: "director-2", At: now, Given: now},
		}
	}
	s.o.Snapshot = func() *steer.Snapshot {
		return steer.Build(steer.Input{Generation: 8, Rankings: rank(&set), View: mesh.view})
	}
	at := serve(t, s)
	for _, c := range []struct {
		body string
		code int
		want string
	}{
		{`{"region":"eu-west","kind":"return"}`, 409, "www.geo.example.com fails in eu-west: unreachable: timeout, seen from us-east. First repair it. If you have repaired it, wait until its checks succeed, and run this command again. If the checks are wrong, run: nearcast pin eu-west up"},
		{`{"region":"mars","kind":"return"}`, 409, "mars does not wait"},
		{`{"region":"us-east","kind":"return","for":"1h"}`, 400, "accepted: only region, service, owner and reason"},
		{`{"region":"us-east","kind":"wait"}`, 400, "order of kind"},
		{`{"region":"us-east","kind":"none"}`, 200, `"needs_return": [`},
		{`{"region":"us-east","kind":"pin-up"}`, 200, `"kind": "pin-up"`},
		{`{"region":"us-east","kind":"return","reason":"data is copied"}`, 200, `"kind": "return"`},
	} {
		mesh.orders = nil
		if code, answer := post(t, at, c.body); code != c.code || !strings.Contains(answer, c.want) {
			t.Errorf("%s: %d %s; want %d %s", c.body, code, answer, c.code, c.want)
		}
	}
	if len(mesh.orders) != 1 || mesh.orders[0].Kind != health.Return || mesh.orders[0].Group != www.Name || mesh.orders[0].Reason != "data is copied" {
		t.Errorf("orders given: %+v", mesh.orders)
	}
	mesh.view.Regions["us-east"].Order = &health.Order{Region: "us-east", Kind: health.Drain, By: "director-2"}
	if code, answer := post(t, at, `{"region":"us-east","kind":"return"}`); code != 409 || !strings.Contains(answer, "us-east is still drained at director-2. First run: nearcast undrain us-east") {
		t.Errorf("return of a drained region: %d %s", code, answer)
	}
}

// With a service, only the services that share its database return. The reply names the others that wait.
func TestReturnOfOneService(t *testing.T) {
	s, mesh := newServer(t, "")
	set, now := *s.o.Snapshot().Set, time.Now()
	first := *set.Services[0]
	set.Services = nil
	up, waits := map[health.EndpointID]view.Endpoint{}, map[string]*health.Order{}
	const zone = ".geo.example.com."
	for i, names := range [][2]string{{"www", "www"}, {"api", "www"}, {"shop", "shop"}, {"blog"}} {
		svc := first
		svc.Index, svc.Name, svc.Policy = i, names[0]+zone, zones.Failover
		if svc.Manual = names[1] != ""; svc.Manual {
			svc.Group = names[1] + zone
		}
		set.Services = append(set.Services, &svc)
		for _, e := range svc.Members[0].Endpoints() {
			up[health.ID(svc.Name, "us-east", e)] = view.Endpoint{State: health.Up}
		}
		if svc.Manual {
			waits[svc.Group] = &health.Order{Region: "us-east", Kind: health.Wait, Group: svc.Group, By: "director-2", At: now, Given: now}
		}
	}
	mesh.view.Regions["us-east"].Waits, mesh.view.Regions["us-east"].Endpoints = waits, up
	s.o.Snapshot = func() *steer.Snapshot {
		return steer.Build(steer.Input{Generation: 8, Rankings: rank(&set), View: mesh.view})
	}
	at := serve(t, s)
	for _, c := range []struct {
		order, groups string
		code          int
		want          []string
	}{
		{`"kind":"return","service":"API.geo.example.com"`, "www", 200, []string{`"needs_return": [`, `"shop.geo.example.com."`}},
		{`"kind":"return","service":"shop.geo.example.com."`, "shop", 200, []string{`"www.geo.example.com."`, `"api.geo.example.com."`}},
		{`"kind":"return"`, "shop www", 200, nil},
		{`"kind":"return","service":"blog.geo.example.com"`, "", 409, []string{"us-east does not wait for blog.geo.example.com"}},
		{`"kind":"return","service":"shop"`, "", 400, []string{`\"shop\" is not the whole name of a service`}},
		{`"kind":"drain","service":"shop"`, "", 400, []string{"service: accepted only for a return"}},
	} {
		mesh.orders = nil
		code, answer := post(t, at, `{"region":"us-east",`+c.order+`}`)
		var groups []string
		for _, o := range mesh.orders {
			groups = append(groups, strings.TrimSuffix(o.Group, zone))
		}
		if code != c.code || strings.Join(groups, " ") != c.groups {
			t.Errorf("%s: %d, and %q return; want %d and %s", c.order, code, groups, c.code, c.groups)
		}
		for _, want := range c.want {
			if !strings.Contains(answer, want) {
				t.Errorf("%s: no %s in %s", c.order, want, answer)
			}
		}
	}
}

// A drain and its end say which services send clients to the region only after a return.
func TestOrdersThatNeedAReturn(t *testing.T) {
	s, mesh := newServer(t, "")
	believe(s, mesh, view.Region{Endpoints: map[health.EndpointID]view.Endpoint{health.ID("www.geo.example.com.", "eu-west", "192.0.2.20"): {State: health.Up}}})
	old := s.o.Snapshot()
	set, www := *old.Set, *old.Set.Services[0]
	set.Services = []*zones.Service{&www}
	www.Policy = zones.Failover
	s.o.Snapshot = func() *steer.Snapshot {
		return steer.Build(steer.Input{Generation: 8, Rankings: rank(&set), View: mesh.view})
	}
	at, later := serve(t, s), time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	for body, needs := range map[string]bool{
		`{"region":"us-east","kind":"drain","for":"8s"}`:              true,
		`{"region":"us-east","kind":"drain","begin":"` + later + `"}`: true,
		`{"region":"us-east","kind":"drain","over":"1m"}`:             true,
		`{"region":"us-east","kind":"pin-down"}`:                      true,
		`{"region":"us-east","kind":"pin-up"}`:                        false,
		`{"region":"us-east","kind":"shed","share":0.5}`:              false,
		`{"region":"us-east","kind":"none"}`:                          false, // it never left
		`{"region":"eu-west","kind":"drain"}`:                         false, // the standby region
	} {
		for _, manual := range []bool{false, true} {
			www.Manual, www.Group = manual, www.Name
			code, answer := post(t, at, body)
			if got := strings.Contains(answer, `"needs_return": [`); code != 200 || got != (needs && manual) {
				t.Errorf("%s, manual %v: %d %s", body, manual, code, answer)
			}
		}
	}
}
