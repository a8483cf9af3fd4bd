package main

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/nearcast/nearcast/geo"
)

// A hostedZone answers as the documentation of Route 53 says. It shares no code with the importer. It takes the distance for the latency.
type hostedZone struct {
	ResourceRecordSets []awsSet
}

type awsSet struct {
	Name, Type           string
	SetIdentifier        string        `json:",omitempty"`
	TTL                  int           `json:",omitempty"`
	ResourceRecords      []awsValue    `json:",omitempty"`
	AliasTarget          *awsAlias     `json:",omitempty"`
	HealthCheckId        string        `json:",omitempty"`
	Weight               *int          `json:",omitempty"`
	Region, Failover     string        `json:",omitempty"`
	MultiValueAnswer     bool          `json:",omitempty"`
	GeoLocation          *awsLocation  `json:",omitempty"`
	GeoProximityLocation *awsProximity `json:",omitempty"`
}

type (
	awsValue struct{ Value string }
	awsAlias struct {
		DNSName              string
		EvaluateTargetHealth bool
	}
	awsLocation struct {
		ContinentCode, CountryCode, SubdivisionCode string `json:",omitempty"`
	}
	awsProximity struct {
		AWSRegion   string                                `json:",omitempty"`
		Coordinates *struct{ Latitude, Longitude string } `json:",omitempty"`
		Bias        int
	}
)

var awsPlaces = map[string]geo.Point{
	"us-east-1": {Lat: 38.95, Lon: -77.45}, "us-west-2": {Lat: 45.84, Lon: -119.70}, "eu-west-1": {Lat: 53.35, Lon: -6.26},
	"ap-southeast-2": {Lat: -33.87, Lon: 151.21}, "ap-south-1": {Lat: 19.08, Lon: 72.88},
}

// An outage tells which servers are down. Server n has the check hc-n, and addresses whose last byte is n.
type outage func(server int) bool

func (down outage) has(address string) bool {
	a, err := netip.ParseAddr(address)
	return err == nil && down(int(a.As16()[15]))
}

func (z *hostedZone) sets(name, typ string) (all []awsSet) {
	for _, s := range z.ResourceRecordSets {
		if s.Name == name && s.Type == typ {
			all = append(all, s)
		}
	}
	return all
}

func (z *hostedZone) healthy(s awsSet, down outage) bool {
	if n, err := strconv.Atoi(strings.TrimPrefix(s.HealthCheckId, "hc-")); err == nil && down(n) {
		return false
	}
	return s.AliasTarget == nil || !s.AliasTarget.EvaluateTargetHealth ||
		slices.ContainsFunc(z.sets(s.AliasTarget.DNSName, s.Type), func(s awsSet) bool { return z.healthy(s, down) })
}

// answers returns the probability of each answer. An answer has sorted values, with spaces between them.
func (z *hostedZone) answers(name, typ string, at geo.Location, down outage) map[string]float64 {
	sets := slices.DeleteFunc(z.sets(name, typ), func(s awsSet) bool { return math.IsInf(s.rank(at), 1) })
	if healthy := slices.DeleteFunc(slices.Clone(sets), func(s awsSet) bool { return !z.healthy(s, down) }); len(healthy) > 0 {
		sets = healthy
	}
	best := slices.MinFunc(sets, func(a, b awsSet) int { return cmp.Compare(a.rank(at), b.rank(at)) }).rank(at)
	sets = slices.DeleteFunc(sets, func(s awsSet) bool { return s.rank(at) > best })
	if sets[0].MultiValueAnswer {
		for _, s := range sets[1:] {
			sets[0].ResourceRecords = slices.Concat(sets[0].ResourceRecords, s.ResourceRecords)
		}
		sets = sets[:1]
	}
	all, total := map[string]float64{}, 0.0
	for _, s := range sets {
		total += s.weight()
	}
	for _, s := range sets {
		var values []string
		for _, r := range s.ResourceRecords {
			values = append(values, r.Value)
		}
		slices.Sort(values)
		own := map[string]float64{strings.Join(values, " "): 1}
		if a := s.AliasTarget; a != nil && strings.HasSuffix(a.DNSName, ".example.com.") {
			own = z.answers(a.DNSName, typ, at, down)
		} else if a != nil {
			own = map[string]float64{a.DNSName: 1}
		}
		for answer, p := range own {
			all[answer] += p * s.weight() / total
		}
	}
	return all
}

func (s awsSet) weight() float64 {
	if s.Weight == nil {
		return 1
	}
	return float64(max(*s.Weight, 1))
}

// rank is lowest for the sets that a client gets first. It is infinite for those that it never gets.
func (s awsSet) rank(at geo.Location) float64 {
	km := func(p geo.Point) float64 { return (&geo.Preference{Sites: []geo.Site{{Point: p}}}).Distances(at)[0] }
	switch g, p := s.GeoLocation, s.GeoProximityLocation; {
	case s.Failover == "SECONDARY", s.Weight != nil && *s.Weight == 0:
		return 1
	case s.Region != "":
		return km(awsPlaces[s.Region])
	case p != nil:
		place := awsPlaces[p.AWSRegion]
		if c := p.Coordinates; c != nil {
			fmt.Sscan(c.Latitude+" "+c.Longitude, &place.Lat, &place.Lon)
		}
		if p.Bias < 0 {
			return km(place) / (1 + float64(p.Bias)/100)
		}
		return km(place) * (1 - float64(p.Bias)/100)
	case g != nil:
		state := map[string]string{"California": "CA", "Texas": "TX"}[at.Subdivision]
		around := []awsLocation{{"", at.Country, state}, {"", at.Country, ""}, {at.Continent, "", ""}, {"", "*", ""}}
		if i := slices.Index(around, *g); i >= 0 {
			return float64(i)
		}
		return math.Inf(1)
	}
	return 0
}

// allows tells if Route 53 can give an answer. Of more than eight multivalue records, it gives any eight.
func allows(answers map[string]float64, got string) bool {
	all, some := strings.Fields(slices.Collect(maps.Keys(answers))[0]), strings.Fields(got)
	return answers[got] > 0 || len(all) > 8 && len(slices.Compact(some)) == 8 && !slices.ContainsFunc(some, func(v string) bool { return !slices.Contains(all, v) })
}
