package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// An OrderRequest is the request to give an order or to take one back.
type OrderRequest struct {
	Region  string  `json:"region,omitempty"`  // name of the region; none for a freeze, and to end a freeze
	Kind    string  `json:"kind"`              // drain, pin-up, pin-down, shed, freeze, none or return. none ends a drain, a pin or a freeze. return ends the waits of a region. A shed with share 0 ends a shed
	Service string  `json:"service,omitempty"` // for return: only this service and those that share its database (together) return, such as www.geo.example.com; without it, all services
	Share   float64 `json:"share,omitempty"`   // the part of the region's clients that a shed sends away, 0 to 1
	Begin   string  `json:"begin,omitempty"`   // when a drain begins (RFC 3339), such as 2026-12-20T22:00:00Z; without it, it begins at once
	Over    string  `json:"over,omitempty"`    // how long a drain takes, such as 5m; without it, all clients leave at once
	For     string  `json:"for,omitempty"`     // how long the order is in force, such as 2h; without it, it has no end
	Owner   string  `json:"owner,omitempty"`   // the person who gives the order, if others use the same token or account
	Reason  string  `json:"reason,omitempty"`  // shown in the status and in explanations
	Force   bool    `json:"force,omitempty"`   // give the order even if the other regions have no room for the clients
}

// spreadTime is the time until an order has an effect at all directors.
const spreadTime = time.Second

// String returns the request as a command, with the reason at its end.
func (q OrderRequest) String() string {
	text, known := map[string]string{
		health.Drain: "drain " + q.Region, health.PinUp: "pin " + q.Region + " up", health.PinDown: "pin " + q.Region + " down",
		health.Shed: fmt.Sprintf("shed %s %.4g%%", q.Region, 100*q.Share), health.Freeze: "freeze", health.None: "undrain " + q.Region, health.Return: "return " + q.Region,
	}[q.Kind]
	switch {
	case !known:
		text = "order " + q.Kind
	case q.Kind == health.None && q.Region == "":
		text = "unfreeze"
	}
	if q.Service != "" {
		text += " --service " + q.Service
	}
	if q.Begin != "" {
		text += " --at " + q.Begin
	}
	if q.Over != "" {
		text += " --over " + q.Over
	}
	if q.For != "" {
		text += " --for " + q.For
	}
	if q.Force {
		text += " --force"
	}
	if q.Reason != "" {
		text += ": " + q.Reason
	}
	return text
}

// order accepts an operator's order.
func (s *Server) order(w http.ResponseWriter, r *http.Request) {
	by, ok := s.caller(w, r)
	if !ok {
		return
	}
	effect := "in force"
	var q OrderRequest
	var told *Order
	err := decode(r, &q, "an order")
	if err == nil {
		if q.Owner != "" { // nobody proved this name
			q.Owner, by.Who = q.Owner+" ("+by.Who+")", fmt.Sprintf("%.*s (%s)", maxLogged/2, q.Owner, by.Who)
		} else {
			q.Owner = by.Who
		}
		told, err = s.give(context.WithoutCancel(r.Context()), q) // also if the client has gone, the log must have the real effect
	}
	if err == nil && told.Begin != nil {
		effect = "begins at " + told.Begin.Format(time.RFC3339)
	}
	if err == nil && told.Note != "" {
		effect += "; " + told.Note
	}
	s.conclude(w, by, q.String(), effect, told, err)
}

// give checks an order and gives it to all directors.
func (s *Server) give(ctx context.Context, q OrderRequest) (*Order, error) {
	if q.Kind == health.Return {
		return s.returnRegion(ctx, q)
	}
	o, err := s.check(q)
	if err != nil {
		return nil, problem{http.StatusBadRequest, err}
	}
	v := s.o.Mesh.View()
	var before view.Region
	if r := v.Regions[o.Region]; r != nil {
		before = *r
	}
	if o.Kind == health.PlannedDrain {
		if before.Order != nil { // it would end now
			return nil, fmt.Errorf("%s has an order already: %v. Only one drain or pin is possible. To end it, run: nearcast undrain %s",
				o.Region, before.Order, o.Region)
		}
		v = v.During(o)
	}
	newest := s.newest(v)
	if err := bearable(newest, v, o, q.Force); err != nil {
		return nil, err
	}
	if err := s.putInForce(ctx, o); err != nil {
		return nil, err
	}
	var unconfirmed []string
	if takes(o) > 0 {
		unconfirmed = s.o.Mesh.Unconfirmed(ctx, o.Region)
	}
	told := toOrder(&o, s.o.Snapshot(), s.o.Mesh.View(), time.Now())
	told.NeedsReturn = s.needReturn(v, o)
	if unconfirmed != nil && told.GoneAt != nil { // otherwise the note names them already
		told.GoneAt, told.StaysInAnswers = nil, true
		told.Note = fmt.Sprintf("these directors do not answer, and may still send clients to %s: %s. Ask them with dig, or stop them. Then look at \"nearcast status\"", o.Region, strings.Join(unconfirmed, ", "))
	}
	switch {
	case o.Region != "" && !s.isConfigured(o.Region):
		told.Note = o.Region + " is not in the configuration, so it gets no clients"
	case !told.StaysInAnswers && takes(o) > 0:
		told.Note = newest.Unweighed(v, o.Region)
	case o.Kind == health.PinUp:
		told.Note = newest.Draws(o.Region)
	}
	if p := before.Planned; p != nil && o.Slot() == p.Slot() && !o.TakesBack() && o.Kind != health.PlannedDrain {
		told.addNote("this order replaces a planned one: " + p.String())
	}
	if o.Kind == health.None && before.Shed != nil {
		told.addNote(fmt.Sprintf("another order is still in force: %v. To end it, run: nearcast shed %s 0%%", before.Shed, o.Region))
	}
	for _, other := range s.alsoOut(o) {
		told.addNote(fmt.Sprintf("at the same time, %s is %v", other.Region, other))
	}
	return told, nil
}

// alsoOut returns the orders that take other regions out of the answers while o takes out its own.
func (s *Server) alsoOut(o health.Order) (all []*health.Order) {
	if takes(o) < 1 {
		return nil
	}
	during := s.o.Mesh.View().During(o)
	for _, region := range s.o.Snapshot().Set.Regions {
		if r := during.Regions[region.Name]; r != nil && r.Order != nil && takes(*r.Order) == 1 {
			all = append(all, r.Order)
		}
	}
	return all
}

// newest returns a snapshot for a view. The one in use may not know the last order yet.
func (s *Server) newest(v *view.View) *steer.Snapshot {
	inUse := s.o.Snapshot()
	return steer.Build(steer.Input{Generation: inUse.Generation + 1, Rankings: inUse.Rankings, View: v, Previous: inUse})
}

// putInForce gives orders to all directors, and waits until the answers follow.
func (s *Server) putInForce(ctx context.Context, orders ...health.Order) error {
	ctx, cancel := context.WithTimeout(ctx, orderTimeout)
	defer cancel()
	for _, o := range orders {
		if err := s.o.Mesh.Give(ctx, o); err != nil {
			if !errors.Is(err, healthmesh.ErrUnsaved) {
				err = fmt.Errorf("the order is not in force: %w", err)
			}
			return problem{http.StatusInternalServerError, err}
		}
	}
	if err := s.o.Follow(ctx); err != nil {
		s.o.Log.Warn("an order is in force, but the answers do not follow it yet", "order", orders[0].String(), "error", err)
	}
	return nil
}

func (s *Server) isConfigured(region string) bool {
	return slices.ContainsFunc(s.o.Snapshot().Set.Regions, func(r zones.Region) bool { return r.Name == region })
}

// check turns a request into an order.
func (s *Server) check(q OrderRequest) (o health.Order, err error) {
	now := time.Now()
	o = health.Order{Region: q.Region, Kind: q.Kind, Share: q.Share, Owner: q.Owner, Reason: q.Reason, By: s.o.Node, At: now, Given: now}
	mesh := o.Kind == health.Freeze || o.Kind == health.None && o.Region == ""
	switch {
	case q.Service != "":
		return o, fmt.Errorf("service: accepted only for a return, not for %q", q.Kind)
	case mesh && o.Region != "":
		return o, fmt.Errorf("region: %q; accepted: no region for a freeze", q.Region)
	case !mesh && !s.isConfigured(q.Region) && !endsOrder(o, s.o.Mesh.View()):
		var known []string
		for _, r := range s.o.Snapshot().Set.Regions {
			known = append(known, r.Name)
		}
		return o, fmt.Errorf("region: %q is not one of %s", q.Region, strings.Join(known, ", "))
	}
	if q.Begin != "" {
		if o.Kind != health.Drain {
			return o, fmt.Errorf("begin: accepted only for a drain, not for %q", q.Kind)
		}
		o.Kind = health.PlannedDrain
		if o.Delay, err = delay(q.Begin, now); err != nil {
			return o, err
		}
	}
	if o.Over, err = duration("over", q.Over); err != nil {
		return o, err
	}
	if o.For, err = duration("for", q.For); err != nil {
		return o, err
	}
	return o, o.Check()
}

// endsOrder tells if an order ends one that is in force. This is also possible for a region that is not configured any more.
func endsOrder(o health.Order, v *view.View) bool {
	r := v.Regions[o.Region]
	return r != nil && (o.Kind == health.None && (r.Order != nil || r.Planned != nil) || o.Kind == health.Shed && o.Share == 0 && r.Shed != nil)
}

// delay returns the time until a planned drain begins.
func delay(begin string, now time.Time) (time.Duration, error) {
	t, err := time.Parse(time.RFC3339, begin)
	if err != nil {
		return 0, fmt.Errorf("begin: %q is not a time such as 2026-12-20T22:00:00Z", begin)
	}
	switch d := t.Sub(now); {
	case d <= 0:
		return 0, fmt.Errorf("begin: %s is in the past. On this director, it is %s. To drain the region now, give no time", begin, now.UTC().Format(time.RFC3339))
	case d > health.MaxDelay:
		return 0, fmt.Errorf("begin: %s is more than %.0f days away. Give the order later, because nearcast now checks if the other regions have room", begin, health.MaxDelay.Hours()/24)
	default:
		return d, nil
	}
}

func duration(key, text string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	d, err := time.ParseDuration(text)
	if err != nil || d <= 0 {
		return 0, fmt.Errorf("%s: %q is not a duration above 0 such as 2h or 90m", key, text)
	}
	return d, nil
}

// bearable returns the reason to refuse an order that takes clients from a region. Either too few regions would be
// left, which force cannot override, or they could not carry the load.
func bearable(s *steer.Snapshot, v *view.View, o health.Order, force bool) error {
	share := takes(o)
	if share == 1 {
		if err := s.MinActive(v, o.Region); err != nil {
			return err
		}
	}
	if force || share == 0 {
		return nil
	}
	if err := s.CheckHeadroom(v, o.Region, share); err != nil {
		return fmt.Errorf("%w. To do it anyway, add --force", err)
	}
	return nil
}

// takes returns the part of a region's clients that an order takes away in the end, 0 to 1.
func takes(o health.Order) float64 {
	switch {
	case o.Kind == health.Shed:
		return o.Share
	case o.Drains() || o.Kind == health.PinDown:
		return 1
	}
	return 0
}
