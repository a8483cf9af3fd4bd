// Package view makes one view of all regions from what agents report and operators order. All directors with the same reports and orders make the same
// view. It knows nothing of the network.
package view

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
)

// A View is all that a node knows of the mesh at one moment, immutable once published. Two views with the same Number
// differ in nothing but Heard.
type View struct {
	Number   uint64             // counts the changes
	Regions  map[string]*Region // by name; a region never heard of is absent, unless an order names it
	Members  []Member           // of the mesh, by name
	Isolated bool               // this node hears no agent, and keeps its last view
	Freeze   *health.Order      // in force: the states of endpoints do not change; nil if none
	Starts   Starts             // regions that returned, and get their clients step by step

	Differences []Difference // by node
	Gone        []Gone       // the last one first
}

// A Region is what a director knows of one region.
type Region struct {
	Silent     bool            // no agent of the region was heard for the lease: other regions decide on its endpoints
	OutOfDate  bool            // Endpoints may be out of date: they are from disk, or a freeze keeps them
	Heard      time.Time       // when the last new report came, here or at the peer that passed it on; monotonic, zero if never
	Agents     []string        // names of the agents that are heard
	Capacity   float64         // live capacity; 0 if never reported
	Failing    string          // the backends that fail, and why, as an agent says; "" if all work
	Load       float64         // in the unit of capacity
	HasLoad    bool            // a load is reported now
	LoadStale  bool            // Load is old: the agents cannot read a new one
	Free       float64         // the free part of Capacity, 0 to 1; 0: not reported
	Expected   float64         // the load when all clients have followed the answers; 0: not reported
	Overflow   health.Overflow // the clients that it passes on to other regions because it is full
	Suppressed uint32          // changes of its endpoints that flap damping suppressed
	Endpoints  map[health.EndpointID]Endpoint
	Order      *health.Order            // of drain, pin-up or pin-down, in force; nil if none
	Drained    float64                  // progress of a drain, 0 to 1, in steps of 1/64; 0 without a drain
	Planned    *health.Order            // a drain that begins later; nil if none. Then Order is nil
	MaxTTL     uint32                   // of answers with the region, in seconds, because of a planned drain; 0: no limit
	Shed       *health.Order            // in force, nil if none
	Waits      map[string]*health.Order // in force, by group of services; nil if none

	AgentsLeft bool // the newest report of its agents says that the agent leaves

	name       string
	overflowed time.Time    // when its agents last reported an Overflow
	LastReport health.Stamp // of the newest report of the region's agents
}

// An Endpoint is what a director knows of one endpoint.
type Endpoint struct {
	State  health.State
	Reason string       // of the last change: "connection refused", "status 503"
	Since  health.Stamp // when it began to work or to fail, alike at all directors
	At     time.Time    `json:"-"` // the same by this node's monotonic clock; zero if unknown

	// LoadAtFailure is the load of the service's regions when the endpoint failed, divided by the capacity of the other regions. It is in
	// thousandths: above 1000, the other regions cannot carry all clients.
	LoadAtFailure uint16 `json:"Busy,omitempty"`
	// Overruled says whether the endpoint is up because other regions overrule its own agents. OwnFailure is the failure that these report.
	Overruled  bool   `json:"-"` // the state file has only OwnFailure: see RestoreRegions
	OwnFailure string `json:"Contradicts,omitempty"`

	// Hidden is the state that the endpoint would have without a freeze, if it is another one. HiddenReason is the reason for it.
	Hidden       health.State `json:"-"`
	HiddenReason string       `json:"-"`
	// NotBefore is the earliest possible start of the failure. An agent cannot claim an earlier one.
	NotBefore health.Stamp `json:",omitempty"`

	doubted  bool      // Since, NotBefore and LoadAtFailure are by an agent whose key is not listed any more
	noResult time.Time // since when its region's agents are heard and have no result; zero if they have one, or are silent
	cutOff   bool      // its own agents have a result, and no other region gets a connection
	byOthers bool      // other regions decided
	noVotes  time.Time // since when they have no result; zero if they have one
}

// known says whether any agent has a result.
func (e Endpoint) known() bool { return e.State == health.Up || e.State.Fails() }

// A Member is one node of the mesh.
type Member struct {
	Name   string `json:"name"`           // name of the node
	Role   string `json:"role"`           // director or agent
	Region string `json:"region"`         // of an agent
	Addr   string `json:"addr"`           // for gossip. For an agent with a TLS stream: the address that it connects from
	Way    string `json:"way"`            // how it reaches this director: "gossip" or "TLS stream"
	Keys   string `json:"keys,omitempty"` // names the gossip keys that it has

	Version string     `json:"version"` // of its program
	Config  string     `json:"config"`  // a hash of its configuration. Only directors have the part after "-"
	Digest  Digest     `json:"-"`       // of its configuration
	Signer  wire.KeyID `json:"-"`       // names its own key; zero if it has none
}

// The values of Member.Way.
const (
	ByGossip = "gossip"
	ByStream = "TLS stream"
)

// SharedKeys returns the members that have the same private key, a list for each such key. The names of agents have their region before them.
func (v *View) SharedKeys() (shared [][]string) {
	byKey := make(map[wire.KeyID][]string)
	for _, m := range v.Members {
		if m.Signer != (wire.KeyID{}) {
			byKey[m.Signer] = append(byKey[m.Signer], strings.TrimPrefix(m.Region+"/"+m.Name, "/"))
		}
	}
	for _, names := range byKey {
		if len(names) > 1 {
			shared = append(shared, names)
		}
	}
	slices.SortFunc(shared, slices.Compare)
	return shared
}

// A Gone is a node that is not a member any more, or that runs and is refused.
type Gone struct {
	Member
	Left  bool      `json:"left"`  // it was stopped; false: it crashed, it is cut off, or the mesh has no gossip key, and nobody knows
	Since time.Time `json:"since"` // when it was last a member; the year 1 if it never was

	Refused string `json:"refused"` // why the node is refused although it runs: "gossip key", "identity" or "no identity"; "" if it does not run, as far as this director knows
}

// The values of Gone.Refused. Somebody who forges messages can cause them, so they are only hints for operators.
const (
	OtherGossipKey = "gossip key"  // it closes connections of this director: probably it has another gossip key
	UnlistedKey    = "identity"    // the configuration does not list its public key
	NoIdentity     = "no identity" // the configuration lists keys for such nodes, and it has none
)

// A Difference is a node that has had another configuration than this director for some time.
type Difference struct {
	Node  string    `json:"node"`  // name of the node, with its region before it
	Parts []string  `json:"parts"` // the parts of the configuration that differ, such as services or zones
	Since time.Time `json:"since"` // when this director noticed it
}

// Compose makes a view of the states, the orders in force at now, and the members.
func Compose(b States, all *Orders, members []Member, now time.Time) *View {
	v := &View{Regions: maps.Clone(b.Regions), Isolated: b.Isolated, Freeze: all.Freeze(now), Members: members}
	for s, o := range all.BySlot {
		if s == (health.Slot{}) || !o.InForce(now) {
			continue
		}
		r := Region{} // an order stands for a region not heard of, too
		if believed := v.Regions[s.Region]; believed != nil {
			r = *believed
		}
		switch {
		case s.Shed:
			r.Shed = &o
		case s.Group != "":
			if r.Waits == nil { // otherwise it belongs to this view already
				r.Waits = make(map[string]*health.Order)
			}
			r.Waits[s.Group] = &o
		default:
			if r.MaxTTL = o.MaxTTL(now); o.IsPlanned(now) {
				r.Planned = &o
			} else {
				r.Order, r.Drained = &o, o.Drained(now)
			}
		}
		v.Regions[s.Region] = &r
	}
	return v
}

// InForce lists the orders of a view.
func (v *View) InForce() (all []*health.Order) {
	if v.Freeze != nil {
		all = append(all, v.Freeze)
	}
	for _, r := range v.Regions {
		for _, o := range []*health.Order{r.Order, r.Planned, r.Shed} {
			if o != nil {
				all = append(all, o)
			}
		}
		all = slices.AppendSeq(all, maps.Values(r.Waits))
	}
	return all
}

// During returns the view with all orders that will be in force at any time together with a planned order o. Drains and slow starts are complete in it. It has no
// order that o replaces.
func (v *View) During(o health.Order) *View {
	later := *v
	later.Starts = nil
	later.Regions = make(map[string]*Region, len(v.Regions))
	counts := func(other *health.Order) bool {
		return other != nil && (other.For == 0 || other.Until().After(o.Begin())) && (o.For == 0 || other.Begin().Before(o.Until()))
	}
	for name, was := range v.Regions {
		r := *was
		if r.Order == nil {
			r.Order = r.Planned
		}
		r.Planned, r.Drained = nil, 0
		if name == o.Region || !counts(r.Order) {
			r.Order = nil
		} else if r.Order.Drains() {
			r.Drained = 1
		}
		if !counts(r.Shed) {
			r.Shed = nil
		}
		later.Regions[name] = &r
	}
	return &later
}

// difference is how two views differ.
type difference uint8

const (
	Same    difference = iota // in nothing but Heard
	Amounts                   // in loads, capacities or failing backends
	Meaning                   // in more
)

func Compare(a, b *View) difference {
	if a.Isolated != b.Isolated || !slices.Equal(a.Gone, b.Gone) || !health.SameOrder(a.Freeze, b.Freeze) || len(a.Regions) != len(b.Regions) || !slices.Equal(a.Members, b.Members) || !maps.Equal(a.Starts, b.Starts) ||
		!slices.EqualFunc(a.Differences, b.Differences, func(x, y Difference) bool { return x.Node == y.Node && slices.Equal(x.Parts, y.Parts) }) {
		return Meaning
	}
	diff := Same
	for name, r := range b.Regions {
		was := a.Regions[name]
		if was == nil {
			return Meaning
		}
		diff = max(diff, was.compare(r))
	}
	return diff
}

func (r *Region) compare(o *Region) difference {
	switch {
	case r.Silent != o.Silent || r.OutOfDate != o.OutOfDate,
		!health.SameOrder(r.Order, o.Order) || !health.SameOrder(r.Shed, o.Shed) || r.Drained != o.Drained,
		!health.SameOrder(r.Planned, o.Planned) || r.MaxTTL != o.MaxTTL,
		!maps.EqualFunc(r.Waits, o.Waits, health.SameOrder),
		!slices.Equal(r.Agents, o.Agents), !maps.Equal(r.Endpoints, o.Endpoints):
		return Meaning
	case r.Capacity != o.Capacity || r.Load != o.Load || r.HasLoad != o.HasLoad || r.LoadStale != o.LoadStale || r.Free != o.Free || r.Overflow != o.Overflow || r.Expected != o.Expected || r.Suppressed != o.Suppressed || r.Failing != o.Failing:
		return Amounts
	}
	return Same
}
