package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/healthmesh/announce"
	"github.com/nearcast/nearcast/healthmesh/check"
	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

// announced has the parts of the regions' lists that a configuration allows. It is immutable.
type announced struct {
	config  *loaded
	regions []announcedRegion // by position in the configuration
	orphans []announce.Orphan
	targets []check.Target // one for each announced address
}

// An announcedRegion is one region's part of announced.
type announcedRegion struct {
	list    *announce.List
	own     *zones.Gate // with the names that the region still announces, and the unconfirmed ones
	orphans []string    // that keep the addresses of this region
	all     *zones.Gate // with the orphans, too
}

// admit applies the configuration to the lists. It reuses the unchanged regions of prev, which can be nil. If nothing has changed, it returns prev itself.
func (l *loaded) admit(lists announce.Lists, prev *announced, now time.Time) *announced {
	a := &announced{config: l}
	var known []announcedRegion
	if prev != nil && prev.config == l {
		known = prev.regions
	}
	configured := announce.Lists{}
	for i, region := range l.Set.Regions {
		r := announcedRegion{list: lists[region.Name]}
		if known != nil && known[i].list == r.list {
			r = known[i]
		} else {
			r.own = l.gate(region.Name, lists.Of(region.Name), nil)
			r.all = r.own
		}
		if a.regions = append(a.regions, r); r.list != nil {
			configured[region.Name] = r.list
		}
	}
	orphans := configured.Orphans(now, func(region string, removed announce.Record) bool {
		if slices.ContainsFunc(a.regions, func(r announcedRegion) bool { return r.own.Has(removed.Name) }) {
			return false
		}
		_, allowed := l.Set.Gate(region).Admit(announcement(removed))
		return allowed
	})
	for i, region := range l.Set.Regions {
		var names []string
		for _, o := range orphans {
			if o.Region == region.Name {
				names = append(names, o.Name)
			}
		}
		r := &a.regions[i]
		if !slices.Equal(names, r.orphans) {
			r.orphans, r.all = names, l.gate(region.Name, r.list, names)
		}
		for _, t := range l.Set.Subtrees {
			for _, e := range r.all.Endpoints(t) {
				a.targets = append(a.targets, l.announcedTarget(t, region.Name, e))
			}
		}
	}
	if slices.EqualFunc(a.regions, known, func(x, y announcedRegion) bool { return x.all == y.all }) && known != nil {
		return prev
	}
	a.orphans = slices.DeleteFunc(orphans, func(o announce.Orphan) bool {
		return !slices.ContainsFunc(a.regions, func(r announcedRegion) bool { return r.all.Has(o.Name) })
	})
	return a
}

// gate admits the records of a list. Of the removed ones, it admits only the orphans, which are sorted.
func (l *loaded) gate(region string, list *announce.List, orphans []string) *zones.Gate {
	g := l.Set.Gate(region)
	var leaving []announce.Record
	for _, r := range list.Records {
		if r.Type == announce.TXT {
			continue
		}
		if r.IsLive() {
			g.Admit(announcement(r))
		} else if _, isOrphan := slices.BinarySearch(orphans, r.Name); isOrphan || r.Unconfirmed {
			leaving = append(leaving, r)
		}
	}
	for _, r := range leaving {
		g.Admit(announcement(r))
	}
	return g
}

func announcement(r announce.Record) zones.Announcement {
	return zones.Announcement{Name: r.Name, Targets: r.Targets, TTL: r.TTL, Weight: r.Weight, Steer: r.Steer, Leaving: !r.IsLive()}
}

func (l *loaded) announcedTarget(t *zones.Subtree, region, endpoint string) check.Target {
	name := t.Template.HealthName()
	return check.Target{
		ID: health.ID(name, region, endpoint), Name: name + " " + endpoint, Service: "*." + t.Under, Region: region, Endpoint: endpoint,
		Group: name, Checks: l.announcedChecks[slices.Index(l.Set.Subtrees, t)],
	}
}

// plan returns the plan of the configuration, with the announced addresses.
func (a *announced) plan() *view.Plan {
	p := *a.config.plan
	p.Endpoints = append(slices.Clone(p.Endpoints), planEndpoints(a.targets)...)
	return &p
}

// hasSamePlan tells if the mesh and the checks need not change. prev can be nil.
func (a *announced) hasSamePlan(prev *announced) bool {
	return prev != nil && prev.config == a.config && slices.EqualFunc(a.targets, prev.targets, func(x, y check.Target) bool { return x.ID == y.ID })
}

// The pace at which a node follows the lists.
const (
	listsRest        = 2                      // after a change, as a multiple of the time that it took. So a region that changes its list all the time cannot keep a processor busy
	longestListsRest = 500 * time.Millisecond // the next change may be urgent
	orphanPause      = 10 * time.Second       // between two looks for orphans that have expired
)

// A listPacer says when a node should look at the lists again.
type listPacer struct {
	due    *time.Timer
	rested time.Time
}

func newListPacer() *listPacer { return &listPacer{due: time.NewTimer(orphanPause)} }

// schedule makes the timer due as soon as the node has rested.
func (p *listPacer) schedule() { p.due.Reset(time.Until(p.rested)) }

// handle calls follow, and measures it.
func (p *listPacer) handle(follow func()) {
	began := time.Now()
	follow()
	p.rested = time.Now().Add(min(listsRest*time.Since(began), longestListsRest))
	p.due.Reset(orphanPause)
}

// serve puts a configuration in use, together with the newest lists. base are the rankings of the configuration alone.
func (d *director) serve(ctx context.Context, config *loaded, base *steer.Rankings) error {
	next := config.admit(d.lists.Lists(), d.announced, time.Now())
	if next == d.announced {
		return nil
	}
	rankings, status := next.rankings(base, d.keeper.Snapshot().Rankings)
	d.dns.Expect(rankings.Set)
	if err := d.keeper.Reload(ctx, rankings); err != nil {
		return err
	}
	d.challenges.Follow(rankings.Set)
	if !next.hasSamePlan(d.announced) {
		d.mesh.Adopt(next.plan())
	}
	d.base, d.announced = base, next
	d.showAnnounced(status)
	return nil
}

// maxProblems is how many problems with announced names the status has. The thief of an agent's key can cause many.
const maxProblems = 1000

// rankings adds the announced names to the rankings of the configuration. It reuses parts of previous, which can be nil. status is nil if no zone allows such names.
func (a *announced) rankings(base, previous *steer.Rankings) (_ *steer.Rankings, status *admin.Announced) {
	if len(a.config.Set.Subtrees) == 0 {
		return base, nil
	}
	status = &admin.Announced{Lists: []admin.AnnouncedList{}, Orphans: append([]announce.Orphan{}, a.orphans...), Problems: []string{}}
	var gates []*zones.Gate
	for _, r := range a.regions {
		l := r.list
		if l == nil {
			continue
		}
		gates = append(gates, r.all)
		unconfirmed := slices.DeleteFunc(l.Unconfirmed(), func(name string) bool { return !r.all.Has(name) })
		status.Lists = append(status.Lists, admin.AnnouncedList{Region: l.Region, Version: l.Version.Number, By: l.By, Time: l.Time, Names: r.all.Names(), Unconfirmed: append([]string{}, unconfirmed...)})
		for _, p := range r.all.Problems[:min(len(r.all.Problems), maxProblems-len(status.Problems))] {
			status.Problems = append(status.Problems, fmt.Sprintf("in the list of %s, %s", l.Region, p))
		}
	}
	set, problems := a.config.Set.With(gates)
	status.Problems = append(status.Problems, problems[:min(len(problems), maxProblems-len(status.Problems))]...)
	return base.WithAnnounced(set, previous), status
}

// showAnnounced publishes the status of the announced names, and logs what has changed. now can be nil.
func (d *director) showAnnounced(now *admin.Announced) {
	before := d.announcedStatus.Swap(now)
	if now == nil {
		return
	}
	if before == nil {
		before = &admin.Announced{}
	}
	for _, l := range now.Lists {
		var was admin.AnnouncedList
		if i := slices.IndexFunc(before.Lists, func(o admin.AnnouncedList) bool { return o.Region == l.Region }); i >= 0 {
			was = before.Lists[i]
		}
		log := d.listLogs.Of(l.Region)
		if was.Version != l.Version {
			log.Log(slog.LevelInfo, "announced names in use", "region", l.Region, "version", l.Version, "by", l.By, "names", l.Names)
		}
		if names := added(was.Unconfirmed, l.Unconfirmed); names != nil {
			log.Log(slog.LevelWarn, "a region removed too many names at once, so they are still served. If the removal is right, run: nearcast accept region "+l.Region, "names", admin.SomeNames(names))
		}
	}
	log, was, is := d.listLogs.Of(""), orphanNames(before), orphanNames(now)
	if names := added(was, is); names != nil {
		log.Log(slog.LevelWarn, `no region announces these names any more, so they keep their last addresses for a day. "nearcast accept" shows how to remove them now`, "names", admin.SomeNames(names))
	}
	set := d.keeper.Snapshot().Set
	if names := slices.DeleteFunc(added(is, was), set.Announces); len(names) > 0 {
		log.Log(slog.LevelWarn, "names removed from the answers, because no region announces them", "names", admin.SomeNames(names))
	}
	if problems := added(before.Problems, now.Problems); problems != nil {
		log.Log(slog.LevelWarn, `some announced names are dropped or changed: "nearcast status" says why`, "number", len(problems), "first", problems[0])
	}
}

// added returns the texts of now that before does not have.
func added(before, now []string) (more []string) {
	had := make(map[string]bool, len(before))
	for _, text := range before {
		had[text] = true
	}
	for _, text := range now {
		if !had[text] {
			more = append(more, text)
		}
	}
	return more
}

func orphanNames(a *admin.Announced) (names []string) {
	for _, o := range a.Orphans {
		names = append(names, o.Name)
	}
	return names
}

// confirm removes names for an operator. It returns when this director's answers follow.
func (d *director) confirm(ctx context.Context, names []string, region string) error {
	if err := d.lists.Confirm(names, region); err != nil {
		return err
	}
	return d.ask(ctx, reloadRequest{onlyLists: true})
}

// admitOwn is announce.Source.Admit for the agents of a region.
func (l *loaded) admitOwn(region string, records []announce.Record) (admitted []announce.Record, problems []string) {
	g := l.Set.Gate(region)
	for _, r := range records {
		if a, ok := g.Admit(announcement(r)); ok {
			admitted = append(admitted, announce.Record{Name: a.Name, Type: r.Type, Targets: a.Targets, TTL: a.TTL, Weight: a.Weight, Steer: a.Steer})
		}
	}
	return admitted, g.Problems
}

// domains is announce.Source.Domains for the agents of a region.
func (l *loaded) domains(region string) []string {
	all := []string{}
	for _, t := range l.Set.Subtrees {
		if l.isIn(t.Template, region) {
			all = append(all, strings.TrimSuffix(t.Under, "."))
		}
	}
	return all
}

// isIn tells if a service has a region.
func (l *loaded) isIn(s *zones.Service, region string) bool {
	return slices.ContainsFunc(s.Members, func(m zones.Member) bool { return l.Set.Regions[m.Region].Name == region })
}
