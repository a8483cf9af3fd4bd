package dnsserver

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

var (
	queriesDesc = prometheus.NewDesc("nearcast_dns_queries_total",
		"Queries that were answered, by the zone of the question (\"\" for none) and the reply's rcode.",
		[]string{"zone", "rcode"}, nil)
	typesDesc = prometheus.NewDesc("nearcast_dns_query_types_total",
		"The same queries over all zones, by the question's type, the reply's rcode and the transport.",
		[]string{"type", "rcode", "transport"}, nil)
	answersDesc = prometheus.NewDesc("nearcast_answers_total",
		"Regions in answers, by service and region.", []string{"service", "region"}, nil)
	failOpenDesc = prometheus.NewDesc("nearcast_fail_open_answers_total",
		"Answers that were given as if all regions were up, because no region of the service is.", []string{"service"}, nil)
	droppedDesc = prometheus.NewDesc("nearcast_dns_dropped_total",
		"Packets and connections that got no reply, by cause.", []string{"cause"}, nil)
	limitedDesc = prometheus.NewDesc("nearcast_rate_limited_total",
		"Replies over the rate limit, by class (positive, negative, referral, error) and action (slipped: sent without records, dropped: not sent).",
		[]string{"class", "action"}, nil)
	serialDesc = prometheus.NewDesc("nearcast_zone_serial",
		"Serial of each zone. A zone that was not transferred yet, or that has expired, has none.", []string{"zone"}, nil)
	unservedDesc = prometheus.NewDesc("nearcast_zone_unserved",
		"1 for each zone that this director cannot serve, because it was not transferred yet, or has expired.", []string{"zone"}, nil)
	expiresDesc = prometheus.NewDesc("nearcast_zone_expires_seconds",
		"Time until the copy of a zone expires, for each zone whose primaries did not confirm it when they were asked last.", []string{"zone"}, nil)
	signedForDesc = prometheus.NewDesc("nearcast_zone_signatures_expire_seconds",
		"Time until the first signature of a zone ends, for each signed zone (DNSSEC).", []string{"zone"}, nil)
	signaturesDesc = prometheus.NewDesc("nearcast_signatures_total",
		"Signatures that this director computed, for each zone that it signs (DNSSEC).", []string{"zone"}, nil)
	feedsDesc = prometheus.NewDesc("nearcast_zone_refreshes_total",
		"Transfers of zones from primaries, by result: applied (a new version is served), failed (no primary had a valid zone; failures in a row count once).",
		[]string{"result"}, nil)
	notifiesDesc = prometheus.NewDesc("nearcast_notifies_total",
		"NOTIFY messages that others sent, by the reply's rcode: NOERROR (accepted), REFUSED (not from a primary of the zone, or signed with the key of another one), NOTAUTH (a wrong signature, or an unknown zone).",
		[]string{"rcode"}, nil)
	connsDesc = prometheus.NewDesc("nearcast_tcp_connections", "TCP connections that are open.", nil, nil)
)

// Answers returns how many regions answers had since the start.
func (s *Server) Answers() (n uint64) {
	for _, count := range s.counters.current().answers {
		n += count.Load()
	}
	return n
}

// Describe implements prometheus.Collector.
func (s *Server) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{queriesDesc, typesDesc, answersDesc, failOpenDesc, droppedDesc, limitedDesc, serialDesc, unservedDesc, expiresDesc, signedForDesc, signaturesDesc, feedsDesc, notifiesDesc, connsDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (s *Server) Collect(ch chan<- prometheus.Metric) {
	count := func(desc *prometheus.Desc, n uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(n), labels...)
	}
	s.counters.each(
		func(qtype, rcode string, t Transport, n uint64) { count(typesDesc, n, qtype, rcode, t.String()) },
		func(zone, rcode string, n uint64) { count(queriesDesc, n, zone, rcode) },
		func(service, region string, n uint64) { count(answersDesc, n, service, region) },
		func(service string, n uint64) { count(failOpenDesc, n, service) },
	)
	for rcode := range s.counters.notifies {
		if n := s.counters.notifies[rcode].Load(); n > 0 {
			count(notifiesDesc, n, rcodeName(rcode))
		}
	}
	for c := noCause + 1; c < causes; c++ {
		count(droppedDesc, s.dropped[c].Load(), c.String())
	}
	for c := range classes {
		for a := slip; a < actions; a++ {
			count(limitedDesc, s.limiter.counted[c][a].Load(), c.String(), a.String())
		}
	}
	for _, z := range s.o.Snapshot().Set.Zones {
		if z.Absent == "" {
			ch <- prometheus.MustNewConstMetric(serialDesc, prometheus.GaugeValue, float64(z.Serial()), z.Name)
		} else {
			ch <- prometheus.MustNewConstMetric(unservedDesc, prometheus.GaugeValue, 1, z.Name)
		}
		if z.IsSigned() {
			ch <- prometheus.MustNewConstMetric(signedForDesc, prometheus.GaugeValue, time.Until(z.Expires).Seconds(), z.Name)
		}
		if z.Signer != nil {
			ch <- prometheus.MustNewConstMetric(signaturesDesc, prometheus.CounterValue, float64(z.Signer.Made()), z.Name)
		}
	}
	for zone := range s.refresher.errors() {
		if z := s.refresher.zone(zone); z != nil {
			ch <- prometheus.MustNewConstMetric(expiresDesc, prometheus.GaugeValue, z.Left().Seconds(), zone)
		}
	}
	ch <- prometheus.MustNewConstMetric(feedsDesc, prometheus.CounterValue, float64(s.refresher.good.Load()), "applied")
	ch <- prometheus.MustNewConstMetric(feedsDesc, prometheus.CounterValue, float64(s.refresher.bad.Load()), "failed")
	conns := 0
	for _, l := range s.tcp {
		conns += l.open()
	}
	ch <- prometheus.MustNewConstMetric(connsDesc, prometheus.GaugeValue, float64(conns))
}
