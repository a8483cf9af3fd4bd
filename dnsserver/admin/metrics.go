package admin

import (
	"cmp"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/nearcast/nearcast/healthmesh"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
)

// StateMetrics exports a director's state: snapshot and view, evidence and members. It reads them at each scrape and stores
// nothing.
type StateMetrics struct {
	Snapshot  func() *steer.Snapshot
	View      func() *view.View
	Stats     func() healthmesh.Stats
	Announced func() *Announced // can be nil, and can return nil
	Version   string            // of this program
}

var (
	descGeneration = prometheus.NewDesc("nearcast_snapshot_generation", "Number of the snapshot in use.", nil, nil)
	descView       = prometheus.NewDesc("nearcast_view_number", "Number of the newest view of the mesh.", nil, nil)
	descIsolated   = prometheus.NewDesc("nearcast_isolated", "1 while this director gets no reports and keeps its last view.", nil, nil)
	descMembers    = prometheus.NewDesc("nearcast_mesh_members", "Members of the mesh.", []string{"role"}, nil)
	descAge        = prometheus.NewDesc("nearcast_evidence_age_seconds", "Time since the last new report of the region; absent if none came.", []string{"region"}, nil)
	descRegion     = prometheus.NewDesc("nearcast_region_state", "1 for the state that the region is in.", []string{"region", "state"}, nil)
	descCapacity   = prometheus.NewDesc("nearcast_region_capacity", "Configured capacity of the region.", []string{"region"}, nil)
	descLoad       = prometheus.NewDesc("nearcast_region_load", "Reported load of the region, in the unit of capacity; absent if none.", []string{"region"}, nil)
	descLive       = prometheus.NewDesc("nearcast_region_live_capacity", "Capacity of the region that its agents report as live; absent if none.", []string{"region"}, nil)
	descStale      = prometheus.NewDesc("nearcast_region_load_stale", "1 while agents of the region run, but cannot read its load; absent if regions[].load is not set.", []string{"region"}, nil)
	descFlips      = prometheus.NewDesc("nearcast_region_suppressed_flips_total", "How often endpoints of the region failed again while they were still held down (hold_down), since its agents started.", []string{"region"}, nil)
	descUnused     = prometheus.NewDesc("nearcast_mesh_unused_messages_total", "Messages, reports and orders of the mesh that were not used, by reason: forged (the signature is wrong), undecodable, refused (beyond a limit), earlier (from before the agent restarted), dropped (this director had too much to do; they come again).", []string{"reason"}, nil)
	descQueued     = prometheus.NewDesc("nearcast_mesh_queued_messages", "Messages that wait for gossip.", nil, nil)
	descDrained    = prometheus.NewDesc("nearcast_region_drained_ratio", "How far a drain of the region has come, 0 to 1.", []string{"region"}, nil)
	descShed       = prometheus.NewDesc("nearcast_region_shed_ratio", "Part of the region's clients that an order sheds, 0 to 1.", []string{"region"}, nil)
	descOverflow   = prometheus.NewDesc("nearcast_region_overflow_ratio", "Part of the clients that the region passes on because it is full, 0 to 1: of its own ones, and of guests from other regions.", []string{"region", "clients"}, nil)
	descFrozen     = prometheus.NewDesc("nearcast_frozen", "1 while an order keeps all states as they are.", nil, nil)
	descGuard      = prometheus.NewDesc("nearcast_guard_held", "1 while the region fails, and the service's guard or a freeze keeps it in the answers.", []string{"service", "region"}, nil)
	descDiffers    = prometheus.NewDesc("nearcast_configuration_differs", "1 for each node that has had another configuration than this director for more than a minute.", []string{"node"}, nil)
	descMember     = prometheus.NewDesc("nearcast_service_region_state", "1 for the state that the region is in for the service.", []string{"service", "region", "state"}, nil)
	descEndpoints  = prometheus.NewDesc("nearcast_service_endpoints", "Endpoints of the service in the region, by state.", []string{"service", "region", "state"}, nil)
	descRelayed    = prometheus.NewDesc("nearcast_mesh_relayed_agents", "Agents that run, but do not reach this director. Their reports come by way of other nodes.", nil, nil)
	descGone       = prometheus.NewDesc("nearcast_mesh_lost_members", "Nodes that disappeared within the last day, without leaving the mesh. Directors have no region.", []string{"role", "region"}, nil)
	descNames      = prometheus.NewDesc("nearcast_announced_names", "Announced names that are served for the region. The states unconfirmed and orphaned count those of them that it has removed.", []string{"region", "state"}, nil)
	descVersion    = prometheus.NewDesc("nearcast_announced_version", "Version of the region's list of announced names.", []string{"region"}, nil)
	descBuild      = prometheus.NewDesc("nearcast_build_info", "1, with the version of this program.", []string{"version", "goversion"}, nil)
	descFailOpen   = prometheus.NewDesc("nearcast_service_fail_open", "1 while some or all clients of the service have no working region, and get answers as if all of their regions were up.", []string{"service"}, nil)
)

// Describe implements prometheus.Collector.
func (m StateMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descGeneration, descView, descIsolated, descMembers, descAge, descRegion, descCapacity, descLoad, descLive, descStale, descFlips, descUnused, descQueued, descFailOpen, descDiffers, descMember, descEndpoints, descGone, descBuild,
		descDrained, descShed, descOverflow, descFrozen, descGuard, descNames, descVersion, descRelayed,
	} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m StateMetrics) Collect(ch chan<- prometheus.Metric) {
	s, v := m.Snapshot(), m.View()
	gauge := func(d *prometheus.Desc, x float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, x, labels...)
	}
	gauge(descGeneration, float64(s.Generation))
	gauge(descView, float64(v.Number))
	counter := func(d *prometheus.Desc, n uint64, label string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), label)
	}
	stats := m.Stats()
	counter(descUnused, stats.Forged, "forged")
	counter(descUnused, stats.Undecodable, "undecodable")
	counter(descUnused, stats.Refused, "refused")
	counter(descUnused, stats.Earlier, "earlier")
	counter(descUnused, stats.Dropped, "dropped")
	gauge(descQueued, float64(stats.Queued))
	gauge(descIsolated, truth(v.Isolated))
	gauge(descFrozen, truth(v.Freeze != nil))
	roles := map[string]int{"director": 0, "agent": 0}
	for _, m := range v.Members {
		if _, known := roles[m.Role]; known {
			roles[m.Role]++
		}
	}
	for role, n := range roles {
		gauge(descMembers, float64(n), role)
	}
	for _, d := range v.Differences {
		gauge(descDiffers, 1, d.Node)
	}
	for i, whole := range s.Regions(v) {
		r := s.Set.Regions[i]
		gauge(descCapacity, r.Capacity, r.Name)
		for _, state := range steer.RegionStates {
			gauge(descRegion, truth(state == whole.State), r.Name, state.String())
		}
		drained, shed, overflow := 0.0, 0.0, health.Overflow(0)
		if seen := v.Regions[r.Name]; seen != nil {
			drained, overflow = seen.Drained, seen.Overflow
			if seen.Shed != nil {
				shed = seen.Shed.Share
			}
			if !seen.Heard.IsZero() {
				gauge(descAge, time.Since(seen.Heard).Seconds(), r.Name)
			}
			counter(descFlips, uint64(seen.Suppressed), r.Name)
			if seen.Capacity > 0 && !seen.Silent {
				gauge(descLive, seen.Capacity, r.Name)
			}
			if seen.HasLoad {
				gauge(descLoad, seen.Load, r.Name)
			}
		}
		if r.ReadsLoad {
			gauge(descStale, truth(steer.CannotReadLoad(r, v.Regions[r.Name])), r.Name)
		}
		gauge(descDrained, drained, r.Name)
		gauge(descShed, shed, r.Name)
		gauge(descOverflow, overflow.Own(), r.Name, "own")
		gauge(descOverflow, overflow.Guests(), r.Name, "guests")
	}
	lost := map[[2]string]int{{"director", ""}: 0} // by role and region
	for _, r := range s.Set.Regions {
		lost[[2]string{"agent", r.Name}] = 0
	}
	for _, g := range v.Gone {
		of := [2]string{g.Role, g.Region}
		if _, known := lost[of]; known && !g.Left && !g.Since.IsZero() {
			lost[of]++
		}
	}
	for of, n := range lost {
		gauge(descGone, float64(n), of[:]...)
	}
	gauge(descRelayed, float64(len(relayedAgents(s.Set.Regions, v, time.Now()))))
	gauge(descBuild, 1, m.Version, runtime.Version())
	collectServices(s.Status(v), gauge)
	if m.Announced != nil {
		m.Announced().collect(gauge)
	}
}

type gaugeFunc = func(d *prometheus.Desc, x float64, labels ...string)

// collectServices exports the state of each service in each region. All announced names of a subtree count as one service, since they can be thousands. This service has
// each state that one of its names has.
func collectServices(services []steer.ServiceStatus, gauge gaugeFunc) {
	type key struct{ service, region string }
	type member struct {
		states    map[string]bool
		endpoints map[string]string // the state of each
		held      bool
	}
	failOpen, members := map[string]bool{}, map[key]*member{}
	for _, svc := range services {
		name := cmp.Or(svc.Announced, svc.Name)
		failOpen[name] = failOpen[name] || svc.FailOpen
		for _, r := range svc.Regions {
			m := members[key{name, r.Region}]
			if m == nil {
				m = &member{states: map[string]bool{}, endpoints: map[string]string{}}
				members[key{name, r.Region}] = m
			}
			m.states[r.State], m.held = true, m.held || r.State == steer.Kept.String() || r.Hidden
			for _, e := range r.Endpoints {
				m.endpoints[e.Endpoint] = e.State
			}
		}
	}
	for name, open := range failOpen {
		gauge(descFailOpen, truth(open), name)
	}
	for k, m := range members {
		for _, state := range steer.RegionStates {
			gauge(descMember, truth(m.states[state.String()]), k.service, k.region, state.String())
		}
		endpoints := map[string]int{"up": 0, "down": 0}
		for _, state := range m.endpoints {
			endpoints[state]++
		}
		for state, n := range endpoints {
			gauge(descEndpoints, float64(n), k.service, k.region, state)
		}
		gauge(descGuard, truth(m.held), k.service, k.region)
	}
}

// collect exports the lists. a can be nil.
func (a *Announced) collect(gauge gaugeFunc) {
	if a == nil {
		return
	}
	orphans := map[string]int{}
	for _, o := range a.Orphans {
		orphans[o.Region]++
	}
	for _, l := range a.Lists {
		gauge(descVersion, float64(l.Version), l.Region)
		gauge(descNames, float64(l.Names), l.Region, "served")
		gauge(descNames, float64(len(l.Unconfirmed)), l.Region, "unconfirmed")
		gauge(descNames, float64(orphans[l.Region]), l.Region, "orphaned")
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
