package importer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

const maxChecks = 8 // of a service

// A healthCheck is a HealthCheck of the API of Route 53.
type healthCheck struct {
	Id                string
	HealthCheckConfig struct {
		Type, IPAddress, FullyQualifiedDomainName, ResourcePath, SearchString string
		Port, RequestInterval, FailureThreshold                               int
		Inverted, Disabled                                                    bool
	}
}

// health is one way in which Route 53 finds a record unhealthy.
type health struct {
	set    *recordSet
	check  check
	target string // the address or the host name to which Route 53 connects
	lost   string // why there is no check; "" if there is one
}

// healthOf returns the health check of a set, nil if Route 53 never finds it unhealthy.
func (z *route53) healthOf(s *recordSet) []health {
	found, ok := z.checks[s.HealthCheckId]
	c := found.HealthCheckConfig
	lost := func(why string) []health {
		return []health{{set: s, lost: fmt.Sprintf("its health check %q %s", s.HealthCheckId, why)}}
	}
	switch {
	case s.HealthCheckId == "":
		return nil
	case !ok:
		return lost(`is in no file. Also give the output of "aws route53 list-health-checks"`)
	case c.Inverted:
		return lost(`is inverted. To take a region out by hand, use "nearcast drain"`)
	case c.Disabled:
		return nil
	}
	host, threshold := strings.ToLower(strings.TrimSuffix(c.FullyQualifiedDomainName, ".")), cmp.Or(c.FailureThreshold, 3)
	h := health{set: s, target: cmp.Or(c.IPAddress, host)}
	switch kind := strings.TrimSuffix(c.Type, "_STR_MATCH"); kind {
	case "TCP":
		h.check = check{Type: "tcp", Port: c.Port, Timeout: "10s"}
	case "HTTP", "HTTPS":
		// Route 53 waits 4 s for the connection, and 2 s for the status. It does not verify certificates.
		h.check = check{Type: "http", Port: cmp.Or(c.Port, 80), Host: host, Path: "/" + strings.TrimPrefix(c.ResourcePath, "/"), Body: c.SearchString, Timeout: "6s"}
		if kind == "HTTPS" {
			h.check.Type, h.check.Port, h.check.Verify = "https", cmp.Or(c.Port, 443), "off"
		}
	default:
		return lost(fmt.Sprintf("has the type %q, which does not ask an endpoint", c.Type))
	}
	h.check.Interval, h.check.Fall, h.check.Rise = fmt.Sprintf("%ds", cmp.Or(c.RequestInterval, 30)), threshold, threshold
	return []health{h}
}

// checksOf returns the checks for the regions of a service. In Route 53, each record has its own check. In nearcast, all regions have the same ones.
func (d *draft) checksOf(leaves []*node) (checks []check) {
	var found []health
	for _, l := range leaves {
		for _, h := range l.health {
			if h.lost != "" {
				d.notes = append(d.notes, Note{Missing, h.set.String(), h.lost + `. The record is imported. Write a "check" for its service`})
				continue
			}
			if found = append(found, h); !l.has(h.target) {
				d.note(Differs, "Route 53 checks %q for the record %q. Agents check the record's own value", h.target, h.set.SetIdentifier)
			}
		}
	}
	web := slices.DeleteFunc(slices.Clone(found), func(h health) bool { return h.check.Type == "tcp" })
	sameHost := !slices.ContainsFunc(web, func(h health) bool { return h.check.Host != web[0].check.Host })
	if !sameHost {
		d.note(Differs, "the health checks send different host names. Agents send the name of the service")
	}
	for _, h := range found {
		if !sameHost {
			h.check.Host = ""
		}
		if !slices.Contains(checks, h.check) {
			checks = append(checks, h.check)
		}
	}
	switch {
	case len(checks) == 0:
		return nil
	case len(checks) > maxChecks:
		d.note(Missing, `the records have %d different health checks, but a service can have only %d. The records are imported. Write a "check" for the service`, len(checks), maxChecks)
		return nil
	case len(checks) > 1:
		d.note(Differs, "the records have different health checks. Agents run all of them at each endpoint, and one success is enough (need: any)")
	}
	for _, h := range found {
		d.checkIDs = append(d.checkIDs, h.set.HealthCheckId)
	}
	for _, l := range leaves {
		if l.health == nil {
			d.noteUnchecked(l)
		}
	}
	return checks
}

func (d *draft) noteUnchecked(l *node) {
	d.note(Differs, "the record %q has no health check, so Route 53 always uses it. Agents check it like the others: make sure that it passes", l.set.SetIdentifier)
}

// has tells if an address or a host name is a value of a leaf.
func (n *node) has(target string) bool {
	if a, err := netip.ParseAddr(target); err == nil {
		return slices.Contains(n.answer().Addresses, a.String())
	}
	return target == n.answer().CNAME
}
