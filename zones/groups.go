package zones

import (
	"fmt"
	"slices"
	"strings"
)

// MaxWaits is the most regions that can wait, counted for each group of services. The orders of a mesh have room for so many.
const MaxWaits = 512

// groupServices sets the group of each service of a zone. all has the services by position in configs, nil for those with a wrong name.
func (l *loader) groupServices(zone int, d *draft, configs []ServiceConfig, all []*Service) {
	for i, s := range all {
		if s == nil {
			continue
		}
		c, key := &configs[i], fmt.Sprintf("zones[%d].services[%d].together", zone, i)
		if s.Manual {
			s.Group = s.Name
		}
		if c.Together == "" {
			continue
		}
		at := slices.IndexFunc(configs, func(o ServiceConfig) bool { return strings.EqualFold(o.Name, c.Together) })
		switch {
		case at < 0:
			l.report(key, c.Together, "the name of another service in "+d.zone.Name)
		case at == i:
			l.report(key, c.Together, "the name of another service, not its own")
		case configs[at].Together != "":
			l.report(key, c.Together, fmt.Sprintf("a service without together. Write %s here, too", configs[at].Together))
		case c.Failback != "" || c.FailbackAfter != nil:
			l.report(key, c.Together, fmt.Sprintf("together without failback and failback_after, because those of %s count for both", c.Together))
		case !s.Policy.hasStandbys() || all[at] != nil && !all[at].Policy.hasStandbys():
			l.report(key, c.Together, "together only if both services have steer failover")
		case all[at] != nil:
			if lacks := regionsWithout(configs[at].Regions, c.Regions); lacks != "" {
				l.report(key, c.Together, "a service with all regions of this one. It lacks "+lacks)
			} else if !inSameOrder(configs[at].Regions, c.Regions) {
				l.report(key, c.Together, "a service that lists the regions in the same order. Otherwise the two services would prefer different regions")
			}
			s.Manual, s.FailbackAfter, s.Group, all[at].Group = all[at].Manual, all[at].FailbackAfter, all[at].Name, all[at].Name
		}
	}
	groups := map[string][]*Service{}
	for _, s := range all {
		if s != nil && s.Group != "" {
			groups[s.Group] = append(groups[s.Group], s)
		}
	}
	for _, group := range groups {
		for _, s := range group {
			s.Together = group
		}
	}
}

// inSameOrder says whether some of the regions are in the same order as in the list of all.
func inSameOrder(all, some []MemberConfig) bool {
	position := func(m MemberConfig) int {
		return slices.IndexFunc(all, func(o MemberConfig) bool { return o.Region == m.Region })
	}
	return slices.IsSortedFunc(some, func(a, b MemberConfig) int { return position(a) - position(b) })
}

// regionsWithout names the regions in others that are not in regions.
func regionsWithout(regions, others []MemberConfig) string {
	var lacks []string
	for _, o := range others {
		if !slices.ContainsFunc(regions, func(m MemberConfig) bool { return m.Region == o.Region }) {
			lacks = append(lacks, o.Region)
		}
	}
	return strings.Join(lacks, ", ")
}

// checkWaits reports too many regions that can wait.
func (l *loader) checkWaits() {
	waits := 0
	for _, s := range l.set.Services {
		if s.Manual && s.Group == s.Name { // it has all regions of its group
			waits += len(s.Members)
		}
	}
	if waits > MaxWaits {
		l.report("zones", fmt.Sprintf("%d regions in services with failback manual", waits),
			fmt.Sprintf("at most %d. Services with the same database can share one place with the key together", MaxWaits))
	}
}
