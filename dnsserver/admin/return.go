package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// needReturn lists the services that send clients to a region only after an operator's return, when its drain or pin has ended. v is a view without the order o.
func (s *Server) needReturn(v *view.View, o health.Order) []string {
	if o.Region == "" || o.Kind != health.None && (takes(o) < 1 || o.Kind == health.Shed) {
		return nil
	}
	after, r := *v, view.Region{}
	if known := v.Regions[o.Region]; known != nil {
		r = *known
	}
	if r.Order, r.Drained = &o, 1; o.Kind == health.None {
		r.Order, r.Drained = nil, 0
	}
	after.Regions = maps.Clone(v.Regions)
	after.Regions[o.Region] = &r
	return s.newest(&after).WaitsAfterDrain(o.Region)
}

// returnRegion ends the waits of a region for one service or for all, except for services that still fail there.
func (s *Server) returnRegion(ctx context.Context, q OrderRequest) (*Order, error) {
	if q.Share != 0 || q.Begin != "" || q.Over != "" || q.For != "" || q.Force {
		return nil, problem{http.StatusBadRequest, errors.New("return: accepted: only region, service, owner and reason")}
	}
	v := s.o.Mesh.View()
	if r := v.Regions[q.Region]; r != nil && r.Order != nil && takes(*r.Order) == 1 {
		return nil, fmt.Errorf("%s is still %v. First run: nearcast undrain %s", q.Region, r.Order, q.Region)
	}
	newest, only := s.newest(v), (*zones.Service)(nil)
	if q.Service != "" {
		if only = serviceNamed(newest.Set, q.Service); only == nil {
			return nil, problem{http.StatusBadRequest, fmt.Errorf("service: %q is not the whole name of a service, such as www.geo.example.com", q.Service)}
		}
	}
	groups, failing := newest.Returnable(v, q.Region, only)
	text := strings.Join(failing, "; ")
	switch {
	case groups == nil && failing == nil && only != nil:
		return nil, fmt.Errorf("%.*s does not wait for %s. \"nearcast status\" lists the regions that wait", health.MaxRegionName, q.Region, strings.TrimSuffix(only.Name, "."))
	case groups == nil && failing == nil:
		return nil, fmt.Errorf("%.*s does not wait. \"nearcast status\" lists the regions that wait", health.MaxRegionName, q.Region)
	case groups == nil:
		return nil, fmt.Errorf("%s. First repair it. If you have repaired it, wait until its checks succeed, and run this command again. If the checks are wrong, run: nearcast pin %s up", text, q.Region)
	}
	now := time.Now()
	var orders []health.Order
	for _, group := range groups {
		o := health.Order{Region: q.Region, Kind: health.Return, Group: group, Owner: q.Owner, Reason: q.Reason, By: s.o.Node, At: now, Given: now}
		if err := o.Check(); err != nil {
			return nil, problem{http.StatusBadRequest, err}
		}
		orders = append(orders, o)
	}
	if err := s.putInForce(ctx, orders...); err != nil {
		return nil, err
	}
	told := toOrder(&orders[0], s.o.Snapshot(), s.o.Mesh.View(), now)
	told.Group = ""
	if failing != nil {
		told.Note = "it still waits for the services that fail: " + text
	}
	if only != nil {
		told.NeedsReturn = slices.DeleteFunc(newest.WaitsAfterDrain(q.Region), func(name string) bool { return serviceNamed(newest.Set, name).Group == only.Group })
	}
	return told, nil
}

// serviceNamed returns the service with a name, nil if there is none.
func serviceNamed(set *zones.Set, name string) *zones.Service {
	i := slices.IndexFunc(set.Services, func(s *zones.Service) bool { return s.Name == dns.CanonicalName(name) })
	if i < 0 {
		return nil
	}
	return set.Services[i]
}
