package steer

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/nearcast/nearcast/zones"
)

// A Proof says what the loss of one region, or of two, does to each service.
type Proof struct {
	Losses   int       `json:"losses"`   // number of losses that were tried
	Problems []Problem `json:"problems"` // the smallest losses first
	Worst    []Worst   `json:"worst"`    // for each service: the worst loss of one region, and of two
}

// A Problem is something that a loss breaks. It has the smallest loss that does so.
type Problem struct {
	Services []string `json:"services"` // domain names
	Kind     string   `json:"kind"`     // no-address, no-ipv4, no-ipv6, fence, unused-rule or overload
	Lost     []string `json:"lost"`     // names of regions; empty if no loss is necessary
	People   float64  `json:"people"`   // part of the world's people that it concerns, 0 to 1; 0 if they are only some networks. For a problem of several services together, this is their average
	Text     string   `json:"text"`
	Remedy   string   `json:"remedy"`

	subject string // the region, rule or address that has the problem
}

// The kinds of problems.
const (
	noAddress  = "no-address"  // clients get no address that works
	noIPv4     = "no-ipv4"     // clients get no IPv4 address that works
	noIPv6     = "no-ipv6"     // clients get no IPv6 address that works
	fenceLeak  = "fence"       // clients get a region that a rule with "only" excludes
	unusedRule = "unused-rule" // a rule with "only" matches no client
	overloaded = "overload"    // a region gets more than its capacity, although another one has room
)

// A problemKey tells problems apart, for all services and losses.
type problemKey struct{ kind, subject string }

func (p *Problem) key() problemKey { return problemKey{p.Kind, p.subject} }

// A Worst is the loss after which most people are cut off. If nobody is, it is the one after which a region is the fullest. Each service causes all of the load here.
type Worst struct {
	Services []string `json:"services"` // domain names
	Lost     []string `json:"lost"`     // names of regions
	CutOff   float64  `json:"cut_off"`  // part of the world's people who get no address that works, 0 to 1
	Fullest  string   `json:"fullest"`  // name of the region with the highest load afterwards, "" if none is left
	Load     float64  `json:"load"`     // this load, divided by the region's capacity
}

func (w *Worst) isWorseThan(o *Worst) bool {
	return cmp.Or(cmp.Compare(w.CutOff, o.CutOff), cmp.Compare(w.Load, o.Load)) > 0
}

// Prove tries the loss of each region, and of each pair of regions. Without a loss, each region that has clients has the given load, divided by its capacity. This is the load
// from all services together. Prove does not know which service causes it. So it tries that each service causes all of it, and that all services have the same number of clients.
//
// It looks for these problems:
//
//   - Clients get no address that works, although only one region is lost, or another one works.
//   - Clients get no address of one type, such as IPv6.
//   - Clients get a region that a rule with "only" excludes.
//   - A region gets more than its capacity, although another one has room.
func (r *Rankings) Prove(load float64) *Proof {
	var names []string
	for _, region := range r.Set.Regions {
		names = append(names, region.Name)
	}
	owners := endpointsOf(r.Set, names)
	lose := func(regions ...string) *loss {
		v := Assume(r.Set, Assumption{Down: regions})
		return &loss{regions, lostWith(r.Set, regions), allStates(r.Set, v), sync.OnceValue(func() [][]memberState {
			return allStates(r.Set, passingOn(r.Set.Regions, v))
		})}
	}
	normal, all := lose(), []*trial{}
	for _, svc := range r.Set.Services {
		t := r.newTrial(svc, owners, normal, load)
		t.lose(normal)
		all = append(all, t)
	}
	together, shared := newWorkload(r.Set.Regions, load, all...), findings{}
	p := &Proof{Problems: []Problem{}, Worst: []Worst{}}
	for i := range names {
		for j := i; j < len(names); j++ {
			l := lose(slices.Compact([]string{names[i], names[j]})...) // one region if i = j
			for _, t := range all {
				t.lose(l)
			}
			if len(all) > 1 {
				found := findings{}
				together.lose(l, found)
				shared.merge(found)
			}
			p.Losses++
		}
	}
	for _, t := range all {
		p.add(t.problems)
		p.addWorst(t)
	}
	maps.DeleteFunc(shared, func(key problemKey, found *Problem) bool { // the load of one service is enough for this problem
		return slices.ContainsFunc(p.Problems, func(o Problem) bool { return o.key() == key && len(o.Lost) <= len(found.Lost) })
	})
	p.add(shared)
	slices.SortStableFunc(p.Problems, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(len(a.Lost), len(b.Lost)), cmp.Compare(b.People, a.People))
	})
	return p
}

// lostWith returns the region of each endpoint that is lost with some regions, and of each service that has only these regions: its name can be a last resort of other
// services.
func lostWith(set *zones.Set, regions []string) map[string]string {
	all := endpointsOf(set, regions)
	for _, svc := range set.Services {
		if svc.LastResort == nil && !slices.ContainsFunc(svc.Members, func(m zones.Member) bool { return !slices.Contains(regions, set.Regions[m.Region].Name) }) {
			all[svc.Name] = set.Regions[svc.Members[0].Region].Name
		}
	}
	return all
}

// findings are the problems of a service, or of several together.
type findings map[problemKey]*Problem

// A reporter adds a problem of some people. It sets Services, Lost and People.
type reporter = func(people float64, p Problem)

// reporter returns a function that adds problems of a service after a loss. If several services have a problem together, its people are the average.
func (f findings) reporter(t *trial, l *loss, services int) reporter {
	return func(people float64, p Problem) {
		known := f[p.key()]
		if known == nil {
			first := p
			known, f[p.key()] = &first, &first
			known.Lost = l.regions
		}
		if !slices.Contains(known.Services, t.svc.Name) {
			known.Services = append(known.Services, t.svc.Name)
		}
		known.People += people / float64(services)
	}
}

// merge adds the problems of another loss. Of equal ones, it keeps the one with the smallest loss, and then the one with the most people.
func (f findings) merge(found findings) {
	for key, p := range found {
		if known := f[key]; known == nil || cmp.Or(cmp.Compare(len(known.Lost), len(p.Lost)), cmp.Compare(p.People, known.People)) > 0 {
			f[key] = p
		}
	}
}

// add adds problems. Services with the same problem share an entry.
func (p *Proof) add(problems findings) {
	byKey := func(a, b *Problem) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.subject, b.subject)) }
	for _, found := range slices.SortedFunc(maps.Values(problems), byKey) {
		at := slices.IndexFunc(p.Problems, func(o Problem) bool {
			return o.key() == found.key() && isNear(o.People, found.People) && slices.Equal(o.Lost, found.Lost)
		})
		if at < 0 {
			p.Problems = append(p.Problems, *found)
		} else {
			p.Problems[at].Services = append(p.Problems[at].Services, found.Services...)
		}
	}
}

// addWorst adds the worst losses of one service. Services with the same ones share an entry.
func (p *Proof) addWorst(t *trial) {
	for _, found := range t.worst {
		if found.Lost == nil {
			continue // the service has too few regions
		}
		at := slices.IndexFunc(p.Worst, func(o Worst) bool {
			return isNear(o.CutOff, found.CutOff) && o.Fullest == found.Fullest && isNear(o.Load, found.Load) && slices.Equal(o.Lost, found.Lost)
		})
		if at < 0 {
			at, p.Worst = len(p.Worst), append(p.Worst, found)
		}
		p.Worst[at].Services = append(p.Worst[at].Services, t.svc.Name)
	}
}

// isNear tells if two sums are equal but for rounding.
func isNear(a, b float64) bool { return math.Abs(a-b) < rounding }
