package steer

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones"
)

// A ServiceStatus is the status of one service in a snapshot.
type ServiceStatus struct {
	Name      string         `json:"name"`                // its domain name
	Announced string         `json:"announced,omitempty"` // if agents announce it: the name that metrics have for it
	Names     []string       `json:"names,omitempty"`     // if agents announce it: all names with these regions, addresses and settings. The first one is in "name"
	Policy    string         `json:"policy"`              // how it chooses the region: nearest, failover, weighted, round-robin or least-load
	TTL       uint32         `json:"ttl"`                 // of its answers, in seconds
	Check     string         `json:"check"`               // what the health checks ask at each endpoint; "" if there are none
	FailOpen  bool           `json:"fail_open"`           // some or all clients have no working region, so they get answers as if all of their regions worked
	Warnings  []string       `json:"warnings"`            // problems that need an operator
	Regions   []MemberStatus `json:"regions"`             // its regions, in the order of the configuration
}

// A MemberStatus is the status of one region in a service.
type MemberStatus struct {
	Region    string           `json:"region"`    // name of the region
	State     string           `json:"state"`     // unknown, up, kept, drained, pinned-down, down or waiting
	Cause     string           `json:"cause"`     // why it has this state
	Since     *time.Time       `json:"since"`     // when it got this state; null if that is not known
	Weight    float64          `json:"weight"`    // live capacity that counts when this service's regions share clients
	Admit     float64          `json:"admit"`     // the part of its own clients that it accepts, 0 to 1
	Hidden    bool             `json:"hidden"`    // all of its endpoints fail, but a freeze keeps it in the answers
	Endpoints []EndpointStatus `json:"endpoints"` // the service's addresses in this region
}

// An EndpointStatus is one endpoint of a region in a service.
type EndpointStatus struct {
	Endpoint string `json:"endpoint"`         // an address or a host name
	State    string `json:"state"`            // unknown, up, doubtful, down or unreachable
	Reason   string `json:"reason,omitempty"` // what the health checks found
}

// Status returns the status of every service. The causes come from the view v: pass the newest one.
func (s *Snapshot) Status(v *view.View) []ServiceStatus {
	all, working := make([]ServiceStatus, len(s.Set.Services)), s.workingServices()
	for i, svc := range s.Set.Services {
		all[i] = ServiceStatus{Name: svc.Name, Policy: svc.Policy.String(), TTL: svc.TTL, Check: svc.CheckText, FailOpen: s.failsOpen(svc), Warnings: s.warnings(v, svc, working)}
		if svc.Subtree != nil {
			all[i].Announced, all[i].Names = svc.HealthName(), svc.Names
		}
		for j, m := range svc.Members {
			b := s.members[i][j]
			st := MemberStatus{
				Region: s.regionName(svc, uint16(j)), State: s.stateOf(svc, j).String(), Cause: s.cause(v, svc, j), Weight: b.weight, Admit: b.admits(false), Hidden: s.hidesFailure(v, svc, j),
			}
			st.Since = s.stateSince(v, svc, st.Region, s.stateOf(svc, j))
			for k, e := range endpoints(m) {
				es := EndpointStatus{Endpoint: e.name, State: b.endpoints[k].String()}
				if r := v.Regions[st.Region]; r != nil {
					end := r.Endpoints[health.ID(svc.HealthName(), st.Region, e.name)]
					if es.Reason = end.Reason; end.Hidden != health.Unknown {
						es.Reason = fmt.Sprintf("%s without the freeze: %s", end.Hidden, end.HiddenReason)
					}
				}
				st.Endpoints = append(st.Endpoints, es)
			}
			all[i].Regions = append(all[i].Regions, st)
		}
	}
	return all
}

// stateOf returns the state of a member for people. A failing member that the guard keeps is Down if it gets no clients, for example as the standby region of a failover service.
func (s *Snapshot) stateOf(svc *zones.Service, j int) State {
	state := s.members[svc.Index][j].best(svc)
	if state == Kept && !s.getsClients(svc, j) {
		return Down
	}
	return state
}

// getsClients tells if any client can get a member.
func (s *Snapshot) getsClients(svc *zones.Service, j int) bool {
	return slices.ContainsFunc(asked(svc), func(f family) bool {
		return provides(svc, f) && slices.ContainsFunc(s.answers[svc.Index][f].choices, func(ch choice) bool { return slices.Contains(ch.members, uint16(j)) })
	})
}

// workingServices returns the services that are up in each region, by position in Set.Regions. It leaves out services that have no other region,
// because no order takes their region out.
func (s *Snapshot) workingServices() [][]string {
	all := make([][]string, len(s.Set.Regions))
	for i, svc := range s.Set.Services {
		for j, m := range svc.Members {
			if len(svc.Members) > 1 && s.members[i][j].best(svc) == Up {
				all[m.Region] = append(all[m.Region], svc.Name)
			}
		}
	}
	return all
}

// warnings lists problems of a service that need an operator's attention: regions that the guard keeps in the answers,
// orders without effect, agents that other regions contradict, and regions without evidence. Each warning says what to
// do. working is from workingServices.
func (s *Snapshot) warnings(v *view.View, svc *zones.Service, working [][]string) []string {
	all, orders := []string{}, effectiveOrders(svc, s.Set.Regions, v)
	var unknown []string
	weight, answers := 0.0, false
	for j := range s.members[svc.Index] {
		region := s.regionName(svc, uint16(j))
		r := v.Regions[region]
		switch s.stateOf(svc, j) {
		case Unknown:
			unknown, weight = append(unknown, region), weight+svc.Members[j].Weight
		case Up:
			if answers = true; s.hidesFailure(v, svc, j) {
				all = append(all, fmt.Sprintf("%s: %s fails, but a freeze keeps it in the answers; to send its clients to other regions, run: nearcast unfreeze", svc.Title(), region))
			}
		case Waiting:
			if able, _ := s.Returnable(v, region, nil); svc.Name == svc.Group && slices.Contains(able, svc.Group) { // once for all services that are together
				all = append(all, fmt.Sprintf("%s: %s works again, and waits. When its data is up to date, run: %s", svc.Title(), region, s.returnCommand(svc, region)))
			}
		case Kept:
			answers = true
			text := fmt.Sprintf("%s in %s: %s; try the service yourself. If it works, correct the health check. Otherwise repair the region. To move its clients, even if this overloads the other regions, run: nearcast pin %s down --force", svc.Title(), region, s.cause(v, svc, j), region)
			if others := working[svc.Members[j].Region]; others != nil {
				text += " (this also takes it out for " + listed(others) + ", where it works)"
			}
			all = append(all, text)
		}
		if r == nil {
			continue
		}
		if r.Order != nil && orders[j] == nil && len(svc.Members) > 1 {
			all = append(all, fmt.Sprintf("%s: %s is %s; to take it out: bring another region back, or lower min_active",
				svc.Title(), region, barred(svc, r.Order)))
		}
		for _, e := range endpoints(svc.Members[j]) {
			if end := r.Endpoints[health.ID(svc.HealthName(), region, e.name)]; end.Overruled {
				all = append(all, fmt.Sprintf("%s: %s in %s works for other regions, but its own agents find: %s; look at the network and the log of %s",
					svc.Title(), e.name, region, end.OwnFailure, strings.Join(r.Agents, ", ")))
			}
		}
	}
	if part := 100 * weight / totalWeight(svc); answers && part > float64(svc.Removal) {
		all = append(all, fmt.Sprintf("%s: no agent has a result for %s (%.0f %% of the capacity); no client is sent there while other regions are up; start agents there (nearcast agent --region NAME), or look at their logs",
			svc.Title(), strings.Join(unknown, ", "), part))
	}
	if text := s.openText(svc); text != "" {
		all = append(all, svc.Title()+": "+text)
	}
	return all
}

// stateSince returns when a region got its state in a service. For a region that is down, it is when the last endpoint failed. So an order, or a restart of this
// director, does not make the failure look new.
func (s *Snapshot) stateSince(v *view.View, svc *zones.Service, region string, state State) *time.Time {
	since, ok := s.since[memberKey{svc.Name, region}]
	if r := v.Regions[region]; state == Down && r != nil {
		var failed time.Time
		for _, e := range endpoints(svc.Members[s.member(svc, region)]) {
			end := r.Endpoints[health.ID(svc.HealthName(), region, e.name)]
			at := end.At
			if at.IsZero() && end.Since > 0 { // only the agent's clock knows
				at = time.UnixMilli(int64(end.Since))
			}
			if at.After(failed) {
				failed = at
			}
		}
		if !failed.IsZero() {
			since, ok = failed, true
		}
	}
	if !ok {
		return nil
	}
	since = since.Round(0).UTC()
	return &since
}

// A memberKey is a region in a service.
type memberKey struct{ service, region string }

// stateTimes are when regions got their states in services, immutable.
type stateTimes map[memberKey]time.Time

// with returns the times after some changes.
func (t stateTimes) with(changes []Change, now time.Time) stateTimes {
	if len(changes) == 0 {
		return t
	}
	next := make(stateTimes, len(t))
	maps.Copy(next, t)
	for _, c := range changes {
		if c.Region == "" || c.Endpoint != "" {
			continue
		}
		for _, service := range c.Services {
			next[memberKey{service, c.Region}] = now
		}
	}
	return next
}
