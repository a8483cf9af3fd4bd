package importer

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones"
)

const (
	maxSetsOfTree = 2000 // record sets that one name reaches by aliases. It ends trees that grow exponentially
	aliasTTL      = 60   // seconds. Route 53 uses the TTL of the alias target, and load balancers of AWS have this one
)

// A node is a decision of Route 53, with a branch for each record set. Or it is a leaf: an answer.
// An alias to a name in the zone leads to the node of this name.
type node struct {
	policy   policy // "" for a leaf
	branches []branch

	set     *recordSet // it names the leaf in notes
	records []dns.RR   // without an owner name
	health  []health
	several bool // the records have their own checks (multivalue)
}

type branch struct {
	*recordSet
	to *node
}

func (n *node) isLeaf() bool { return n.policy == "" }

func (n *node) leaves() (all []*node) {
	if n.isLeaf() {
		return []*node{n}
	}
	for _, b := range n.branches {
		all = append(all, b.to.leaves()...)
	}
	return all
}

// isChecked tells if Route 53 can find a part of the tree unhealthy.
func (n *node) isChecked() bool {
	return slices.ContainsFunc(n.leaves(), func(l *node) bool { return l.health != nil })
}

// answer returns the addresses or the host name of a leaf.
func (n *node) answer() (a zones.LastResortConfig) {
	for _, rr := range n.records {
		switch rr := rr.(type) {
		case *dns.A:
			a.Addresses = append(a.Addresses, rr.A.String())
		case *dns.AAAA:
			a.Addresses = append(a.Addresses, rr.AAAA.String())
		case *dns.CNAME:
			a.CNAME = strings.TrimSuffix(strings.ToLower(rr.Target), ".")
		}
	}
	slices.Sort(a.Addresses)
	a.Addresses = slices.Compact(a.Addresses)
	return a
}

// A walk builds the tree of one name and type.
type walk struct {
	*draft
	shallow bool // an alias to a steered name becomes a CNAME to this name, so the tree has one level
	path    []string
	sets    int
}

// tree returns the node of a name. below tells if a routing policy has led here.
func (w *walk) tree(name, typ string, below bool) (*node, error) {
	sets := w.zone.sets[name][typ]
	switch w.sets += len(sets); {
	case sets == nil:
		return nil, fmt.Errorf("the alias target %s has no %s record", name, typ)
	case slices.Contains(w.path, name):
		return nil, fmt.Errorf("the aliases form a loop at %s", name)
	case w.sets > maxSetsOfTree:
		return nil, fmt.Errorf("the aliases lead to more than %d record sets", maxSetsOfTree)
	}
	w.path = append(w.path, name)
	defer func() { w.path = w.path[:len(w.path)-1] }()
	n := &node{policy: sets[0].policy()}
	if slices.ContainsFunc(sets, func(s *recordSet) bool { return s.policy() != n.policy }) {
		return nil, fmt.Errorf("%s has several routing policies", name)
	}
	switch steered := typ == "A" || typ == "AAAA" || typ == "CNAME"; {
	case n.policy == ipBased || n.policy == unknown:
		sets, n.policy = w.keepOne(sets, fmt.Sprintf("the import does not know the routing policy (%s). For networks of clients, write a service with rules[].networks", n.policy)), simple
	case !steered && n.policy != simple && n.policy != multivalue:
		sets, n.policy = w.keepOne(sets, "nearcast steers only A, AAAA and CNAME"), simple
	}
	for _, s := range sets {
		to, err := w.target(s, below || n.policy != simple)
		if err != nil {
			return nil, err
		}
		n.branches = append(n.branches, branch{s, to})
	}
	switch {
	case n.policy == simple:
		return n.branches[0].to, nil
	case n.policy == failover:
		slices.SortStableFunc(n.branches, func(a, b branch) int { return cmp.Compare(a.Failover, b.Failover) }) // PRIMARY, SECONDARY
	case n.policy == multivalue && (len(sets) <= zones.MaxAnswers || typ != "A" && typ != "AAAA"):
		if len(sets) > zones.MaxAnswers {
			w.note(Differs, "each answer has all %d values. Route 53 gives eight of them", len(sets))
		}
		all := &node{set: sets[0], several: true}
		for _, l := range n.leaves() {
			all.records, all.health = append(all.records, l.records...), append(all.health, l.health...)
		}
		for _, l := range n.leaves() {
			if l.health == nil && all.health != nil {
				w.noteUnchecked(l)
			}
		}
		return all, nil
	}
	return n, nil
}

// keepOne returns the set that most clients probably get, and lists the others.
func (w *walk) keepOne(sets []*recordSet, why string) []*recordSet {
	rank := func(s *recordSet) int {
		switch {
		case s.Weight != nil:
			return int(*s.Weight)
		case s.Failover == "PRIMARY", s.GeoLocation != nil && *s.GeoLocation == everywhere, s.CidrRoutingConfig != nil && s.CidrRoutingConfig.LocationName == "*":
			return 1
		}
		return 0
	}
	kept := slices.MaxFunc(sets, func(a, b *recordSet) int { return rank(a) - rank(b) })
	w.note(Differs, "all clients get the record %q", kept.SetIdentifier)
	for _, s := range sets {
		if s != kept {
			w.notes = append(w.notes, Note{Missing, s.String(), why})
		}
	}
	return []*recordSet{kept}
}

// target returns the node to which one set leads.
func (w *walk) target(s *recordSet, below bool) (n *node, err error) {
	own := w.zone.healthOf(s)
	alias := s.AliasTarget
	switch {
	case alias == nil:
		n = &node{set: s, health: own}
		n.records, err = s.records()
		return n, err
	case !dns.IsSubDomain(w.zone.Zone, alias.DNSName):
		if s.Type != "A" && s.Type != "AAAA" && s.Type != "CNAME" {
			return nil, fmt.Errorf("nearcast cannot copy the %s records of the alias target %s Write them into the zone file", s.Type, alias.DNSName)
		}
		w.note(Differs, "an alias to another zone becomes a CNAME, with the TTL %d. So the name gets all records of the target, also other types", aliasTTL)
		if alias.EvaluateTargetHealth {
			own = append(own, health{set: s, lost: "nearcast cannot ask AWS if the alias target is healthy (EvaluateTargetHealth)"})
		}
		return hostLeaf(s, aliasTTL, own), nil
	}
	if n, err = w.tree(alias.DNSName, s.Type, below); err != nil {
		return nil, err
	}
	if !below {
		w.note(Differs, "the alias becomes a copy of %s If you change one of them, also change the other", alias.DNSName)
		return n, nil
	}
	if w.shallow && !n.isLeaf() {
		var inner []health
		for _, l := range n.leaves() {
			for _, h := range l.health {
				h.target = strings.TrimSuffix(alias.DNSName, ".") // the inner name has the note about the real target
				inner = append(inner, h)
			}
		}
		n = hostLeaf(s, slices.Min(n.ttls()), inner)
	}
	switch {
	case n.isLeaf():
		if n.set = s; !alias.EvaluateTargetHealth && !n.several {
			n.health = nil
		}
		n.health = append(n.health, own...)
	case own != nil:
		w.notes = append(w.notes, Note{Missing, s.String(), "its health check counts for a whole group of records. nearcast checks only single endpoints"})
	case !alias.EvaluateTargetHealth && n.isChecked():
		w.note(Differs, "if all endpoints of %s fail, their clients get other endpoints. Route 53 keeps these clients at the failed endpoints, because EvaluateTargetHealth is false", alias.DNSName)
	}
	return n, nil
}

// hostLeaf returns a leaf with a CNAME to the target of an alias.
func hostLeaf(s *recordSet, ttl uint32, h []health) *node {
	cname := &dns.CNAME{Hdr: dns.RR_Header{Rrtype: dns.TypeCNAME, Class: dns.ClassINET, Ttl: ttl}, Target: s.AliasTarget.DNSName}
	return &node{set: s, records: []dns.RR{cname}, health: h}
}

func (n *node) ttls() (all []uint32) {
	for _, l := range n.leaves() {
		for _, rr := range l.records {
			all = append(all, rr.Header().Ttl)
		}
	}
	return all
}

var errOtherRouting = errors.New("a service has one policy for IPv4 and IPv6, but these records are routed in another way than the A records. Add the addresses to the regions of the service")

// merge returns one tree with the addresses of the trees for A and AAAA. It does not change them.
func (d *draft) merge(v4, v6 *node) (*node, error) {
	both := *v4
	switch {
	case v4.isLeaf() && v6.isLeaf():
		if v4.answer().CNAME != v6.answer().CNAME {
			return nil, errors.New("the A and AAAA records have different alias targets, but a name can have only one CNAME")
		}
		if v4.answer().CNAME == "" {
			both.records = slices.Concat(v4.records, v6.records)
		}
		both.health, both.several = slices.Concat(v4.health, v6.health), v4.several || v6.several
		return &both, nil
	case v4.isLeaf(): // all clients get the same IPv4 addresses
		return d.merge(v6, v4)
	case !v6.isLeaf() && v4.policy != v6.policy:
		return nil, errOtherRouting
	}
	both.branches = slices.Clone(v4.branches)
	partners, err := partnersOf(v4, v6)
	if err != nil {
		return nil, err
	}
	for i, b := range v4.branches {
		if partners[i] != nil {
			if both.branches[i].to, err = d.merge(b.to, partners[i]); err != nil {
				return nil, err
			}
		} else if b.to.leaves()[0].answer().CNAME == "" {
			d.note(Differs, "the clients of the record %q get no IPv6 address. Route 53 gives them another AAAA record of this name", b.SetIdentifier)
		}
	}
	return &both, nil
}

// partnersOf returns, for each branch of v4, the node of v6 for the same clients, or nil. Branches with the same identifier are paired first.
func partnersOf(v4, v6 *node) ([]*node, error) {
	if v6.isLeaf() {
		return slices.Repeat([]*node{v6}, len(v4.branches)), nil
	}
	partners, left := make([]*node, len(v4.branches)), slices.Clone(v6.branches)
	for _, anyIdentifier := range []bool{false, true} {
		for i, a := range v4.branches {
			j := slices.IndexFunc(left, func(b branch) bool {
				return (anyIdentifier || a.SetIdentifier == b.SetIdentifier) && sameRouting(a.recordSet, b.recordSet)
			})
			if j >= 0 && partners[i] == nil {
				partners[i] = left[j].to
				left = slices.Delete(left, j, j+1)
			}
		}
	}
	if len(left) > 0 {
		return nil, errOtherRouting
	}
	return partners, nil
}

func sameRouting(a, b *recordSet) bool {
	return a.Region == b.Region && a.Failover == b.Failover && reflect.DeepEqual(a.Weight, b.Weight) &&
		reflect.DeepEqual(a.GeoLocation, b.GeoLocation) && reflect.DeepEqual(a.GeoProximityLocation, b.GeoProximityLocation)
}
