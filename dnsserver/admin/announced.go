package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/steer"
)

// Announced is what the regions announce. It is immutable.
type Announced struct {
	Lists    []AnnouncedList   `json:"lists"`    // of the regions that have one
	Orphans  []announce.Orphan `json:"orphans"`  // names that no region announces any more, and that are still served
	Problems []string          `json:"problems"` // names that this director does not serve as they are announced, and why
}

// An AnnouncedList describes the list of one region.
type AnnouncedList struct {
	Region      string    `json:"region"`      // name of the region
	Version     uint64    `json:"version"`     // it grows with each change
	By          string    `json:"by"`          // the node that wrote this version
	Time        time.Time `json:"time"`        // when it did
	Names       int       `json:"names"`       // how many names this director serves for the region
	Unconfirmed []string  `json:"unconfirmed"` // names that the region wants to remove. They are served until an operator confirms this
}

func (s *Server) announced() *Announced {
	if s.o.Announced == nil {
		return nil
	}
	return s.o.Announced()
}

const namedNames = 5 // names that a warning has

// SomeNames returns the first names, and the number of the others.
func SomeNames(names []string) string {
	if more := len(names) - namedNames; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:namedNames], ", "), more)
	}
	return cmp.Or(strings.Join(names, ", "), "no name")
}

// warnings says which names need an operator. a can be nil.
func (a *Announced) warnings() (all []string) {
	if a == nil {
		return nil
	}
	for _, l := range a.Lists {
		if len(l.Unconfirmed) > 0 {
			all = append(all, fmt.Sprintf("%s removed more than %d %% of its names at once, so they are still served: %s; if this is a mistake, repair external-dns or the file there. Otherwise run: nearcast accept region %[1]s",
				l.Region, announce.MaxRemoved, SomeNames(l.Unconfirmed)))
		}
	}
	if len(a.Orphans) > 0 {
		var names []string
		first := a.Orphans[0].Until
		for _, o := range a.Orphans {
			if names = append(names, o.Name); o.Until.Before(first) {
				first = o.Until
			}
		}
		all = append(all, fmt.Sprintf(`no region announces these names any more: %s; each keeps its last addresses for a day, the first one until %s. If they are needed, announce them again. Otherwise "nearcast accept" shows how to remove them now`,
			SomeNames(names), first.Format("2006-01-02 15:04 UTC")))
	}
	all = append(all, a.Problems[:min(len(a.Problems), namedNames)]...)
	if more := len(a.Problems) - namedNames; more > 0 {
		all = append(all, fmt.Sprintf("%d more announced names are dropped or changed; status --json lists them", more))
	}
	return all
}

// serviceWarnings returns the warnings of all configured services, and the first ones of announced services: one failure can hit thousands of these.
func serviceWarnings(services []steer.ServiceStatus) (all []string) {
	announced := 0
	for _, svc := range services {
		if svc.Announced != "" && len(svc.Warnings) > 0 {
			if announced++; announced > namedNames {
				continue
			}
		}
		all = append(all, svc.Warnings...)
	}
	if more := announced - namedNames; more > 0 {
		all = append(all, fmt.Sprintf("%d more announced services have warnings; status --json lists them", more))
	}
	return all
}

// A Removal confirms that names may go. It has either a region or names.
type Removal struct {
	Region string   `json:"region,omitempty"` // all names that this region has removed, and that are still served
	Names  []string `json:"names,omitempty"`  // these names. In a reply: the names that were removed
}

func (s *Server) acceptRemoval(w http.ResponseWriter, r *http.Request) {
	by, ok := s.caller(w, r)
	if !ok {
		return
	}
	var q Removal
	err := decode(r, &q, "a removal of names")
	what := "accept region " + q.Region
	if q.Region == "" {
		what = "accept name " + SomeNames(q.Names)
	}
	if err == nil {
		q.Names, err = s.announced().removable(q)
	}
	if err == nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), orderTimeout)
		defer cancel()
		err = s.o.Confirm(ctx, q.Names, q.Region)
	}
	s.conclude(w, by, what, "removed: "+SomeNames(q.Names), q, err)
}

// removable returns the names that a removal is about, sorted. a can be nil.
func (a *Announced) removable(q Removal) (names []string, err error) {
	if (q.Region == "") == (len(q.Names) == 0) {
		return nil, problem{http.StatusBadRequest, errors.New("accepted: either region or names")}
	}
	if a == nil {
		return nil, errors.New("no zone allows announced names")
	}
	for _, l := range a.Lists {
		if q.Region == "" || q.Region == l.Region {
			names = append(names, l.Unconfirmed...)
		}
	}
	for _, o := range a.Orphans {
		if q.Region == "" || q.Region == o.Region {
			names = append(names, o.Name)
		}
	}
	if q.Region == "" {
		waiting := slices.Sorted(slices.Values(names))
		names = nil
		for _, name := range q.Names {
			name = strings.ToLower(strings.TrimSuffix(name, "."))
			if _, waits := slices.BinarySearch(waiting, name); !waits {
				return nil, fmt.Errorf(`nothing was removed: "nearcast accept" does not list %q. If a region still announces it, remove it there first`, name)
			}
			names = append(names, name)
		}
	}
	// A region can have removed addresses of names that others still serve. They go, too, although nothing lists them.
	if q.Region != "" && !slices.ContainsFunc(a.Lists, func(l AnnouncedList) bool { return l.Region == q.Region }) {
		return nil, fmt.Errorf(`nothing was removed: the region %q has announced no names`, q.Region)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
