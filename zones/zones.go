// Package zones owns the configured zones and services, the zone files, and the lookup of names in them. It knows
// nothing of clients, places, health or sockets.
//
// Every query reads a Set, and only a reload replaces it. So a Set is immutable, one map finds a name in any zone, and
// each RRset is stored in wire format.
package zones

import (
	"net/netip"
	"time"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones/dnssec"
)

// A Set is everything that a director serves: zones, services, and the regions that the services name. It is immutable
// after Load.
type Set struct {
	Zones    []*Zone          // in the configuration's order
	Services []*Service       // Service.Index is the position
	Regions  []Region         // in the configuration's order
	Subtrees []*Subtree       // where agents may announce names: see With
	names    map[string]*Node // by name in wire format, lower case
	above    map[string]Match // see Above
	steering steering
	chains   map[*Zone]*chain // of signed zones with announced names
	labels   int              // the most labels of any name in names; deeper names are cut to it
}

// A Region is a named place with coordinates in degrees and a capacity.
type Region struct {
	Name        string
	Lat, Lon    float64
	Capacity    float64
	MaxCapacity float64 // the highest live capacity that is accepted, at least Capacity
	TargetLoad  float64 // the part of the capacity above which the region is full, 0 to 1
	PassesOn    bool    // a full region passes on clients: its agents read its load
	ReadsLoad   bool    // its agents read its load
	BiasKM      float64
}

// A Zone is one zone, authoritative here.
type Zone struct {
	Index    int      // no other zone of the set has it. It is not the position: a zone keeps it when other zones come and go
	Name     string   // absolute, lower case: "geo.example.com."
	Wire     []byte   // the same in wire format, with the root's zero
	Catalog  bool     // a list of zones (RFC 9432), for other servers only
	Absent   string   // why a fed zone has no records, "" if it has them; if set, the fields below are not set
	SOA      *RRset   // as in the file
	Records  []dns.RR // everything that a transfer carries, the SOA first; for services the records of Unsteered
	Steered  int      // how many records at the end of Records are for services, or are signatures and proofs that the director made
	Negative *RRset   // the SOA with the negative TTL (RFC 2308, section 5)
	expiry   expiry   // of a fed zone; see Left
	empty    *Node    // stands for all names without records that have no "*" below them: a record can add a hundred of them

	Signer  *dnssec.Signer // nil unless the director has keys for the zone
	Expires time.Time      // when the first signature ends; zero if the zone has none
	chain   *chain         // nil if the zone has no signatures

	// For Reload.
	from     origin
	borrows  bool // it has hints from other zones
	services []*Service
	subtrees []*Subtree
}

// Policy is how a service chooses its regions. steer/policy.go says what each one does.
type Policy uint8

const (
	Nearest    Policy = iota // by great-circle distance, less the region's bias
	Failover                 // by the order in the configuration
	Weighted                 // no order: one group, shared by capacity
	RoundRobin               // no order: one group whose members take turns
	LeastLoad                // no order: one group, shared by free capacity
)

// policyNames are the policies as the configuration names them.
var policyNames = [...]string{Nearest: "nearest", Failover: "failover", Weighted: "weighted", RoundRobin: "round-robin", LeastLoad: "least-load"}

func (p Policy) String() string { return policyNames[p] }

// hasStandbys says whether the first region serves all clients, and the others only replace it. Only such a policy allows failback manual and together.
func (p Policy) hasStandbys() bool { return p == Failover }

// hasBand says whether the policy ranks regions by distance, so that band_km has a meaning.
func (p Policy) hasBand() bool { return p == Nearest }

// A Service is a steered name.
type Service struct {
	Index     int
	Name      string // absolute, lower case; "*.apps.geo.example.com." for a wildcard
	Zone      *Zone
	TTL       uint32 // seconds
	Policy    Policy
	BandKM    float64
	Answers   int    // regions in one answer
	CheckText string // see ServiceConfig
	Removal   int    // percent of the members' weight that may leave the answers without a failed check, 1 to 100
	Active    int    // members that operators cannot take out by orders, 1 to len(Members)
	NoECS     bool   // the resolver's address chooses the region, and client subnets are ignored
	CNAME     bool   // every member has a CNAME and no Addrs
	Manual    bool   // a region that failed gets no clients until an operator returns it
	// FailbackAfter is how long a region that returned gets no clients yet.
	FailbackAfter time.Duration
	Group         string     // the service whose name stands for all services that leave a region together; "" if this one leaves alone and returns by itself
	Together      []*Service // all services of Group, also this one
	Members       []Member   // in the configuration's order
	Rules         []Rule     // the first one that matches a client decides before Policy
	// LastResort answers if no region works, with its Addrs or its CNAME. If it is nil, all regions answer.
	LastResort *Member

	// Subtree is nil unless agents announce the service. Then Names has all of its names, sorted, and Name is the first one.
	Subtree *Subtree
	Names   []string
}

// A Rule names the regions that come first for some clients.
type Rule struct {
	Clients Clients
	Groups  [][]uint16 // positions in Service.Members, the best group first; an announced service can have none
	Only    bool       // these clients get no other regions
	// LastResort answers these clients in place of Service.LastResort. It is nil unless Only is set.
	LastResort *Member
}

// Clients are some clients. Only one of the lists is not empty.
type Clients struct {
	Networks                            []netip.Prefix
	ASNs                                []uint32 // autonomous systems
	Countries, Continents, Subdivisions []string
}

// A Member is a region in a service.
type Member struct {
	Region int          // position in Set.Regions
	Addrs  []netip.Addr // IPv4 first, each family in the configuration's order
	CNAME  string       // absolute, lower case; "" if there are Addrs
	Weight float64      // capacity in this service's shares, above 0

	endpoints []string // see Endpoints; set by Load
}

// Endpoints returns the names under which health reports list the member's endpoints: the addresses as text, or the
// CNAME.
func (m *Member) Endpoints() []string {
	if m.endpoints != nil {
		return m.endpoints
	}
	if m.CNAME != "" {
		return []string{m.CNAME}
	}
	names := make([]string, len(m.Addrs))
	for i, a := range m.Addrs {
		names[i] = a.String()
	}
	return names
}

// A Node is a name that exists: it owns records or a service, or is an empty
// non-terminal (RFC 4592, section 2.2.2).
type Node struct {
	Name    string // absolute, lower case; "" for Zone.empty
	Zone    *Zone
	Service *Service // nil if not steered
	Sets    []*RRset // by ascending type, but NSEC and RRSIG last; without the types that Service answers; empty at a cut
	Cut     *Cut     // the delegation at this name, or nil; a cut has no nodes below it
	DNAME   *RRset   // the DNAME in Sets, or nil; the zone has no nodes below it (RFC 6672, section 2.4)
	star    *Node    // the child "*", nil if none
}

// A Cut is a delegation, with the records of a referral.
type Cut struct {
	Name   string   // absolute, lower case
	NS     *RRset   // packed for a query name at or below the cut, like all sets here
	DS     *RRset   // nil if none
	Glue   *RRset   // addresses of servers at or below the cut, all names and types mixed, packed to follow NS; mandatory (RFC 9471); nil if none
	Beside []*RRset // addresses of the other servers, if the zone has them, packed to follow Glue; a referral may carry them
	Signed *Cut     // the referral with signatures, nil in an unsigned zone. Its NS also has the DS, or the proof that it is missing
}

// An RRset is the records of one name and type, parsed and packed.
type RRset struct {
	Type   uint16
	TTL    uint32
	RRs    []dns.RR   // owner names absolute
	Packed Packed     // to be copied behind a question for this name
	Hints  []*Service // by position in RRs: the service with the addresses for the record's hints; nil if no record needs one
	Extra  []*RRset   // addresses in the zone for the names in RRs, packed to follow Packed; sent as far as they fit
	Signed *RRset     // the same records, followed by their signatures; nil if they have none
}

// For returns the records for a client, with their signatures if it asks for them (DO). s can be nil.
func (s *RRset) For(signatures bool) *RRset {
	if signatures && s != nil && s.Signed != nil {
		return s.Signed
	}
	return s
}

// Kind says how a name was found.
type Kind uint8

const (
	NotAuth  Kind = iota // no zone has the name
	Exact                // Node is the name
	Wildcard             // Node is the wildcard that stands for the name
	Referral             // the name is at or below Node.Cut
	Renamed              // the name is below Node.DNAME
	Missing              // the zone has no such name: NXDOMAIN
	Unserved             // the zone has no records at all: SERVFAIL
)

// A Match is the result of looking up a name.
type Match struct {
	Kind Kind
	Zone *Zone // nil for NotAuth
	Node *Node // nil for NotAuth, Missing and Unserved; for Referral the node of the cut, for Renamed the node of the DNAME
	// Encloser is the offset in the name of its longest suffix that exists (RFC 4592, section 3.3.1). Only for Wildcard and Missing.
	Encloser int
}
