package importer

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/miekg/dns"
)

// A recordSet is a ResourceRecordSet of the API of Route 53.
type recordSet struct {
	Name, Type, SetIdentifier string
	TTL                       uint32
	ResourceRecords           []struct{ Value string }
	AliasTarget               *struct {
		DNSName              string
		EvaluateTargetHealth bool
	}
	HealthCheckId string

	// At most one of these is set. It is the routing policy.
	Weight               *uint8
	Region               string
	Failover             string
	MultiValueAnswer     bool
	GeoLocation          *geoLocation
	GeoProximityLocation *struct {
		AWSRegion, LocalZoneGroup string
		Coordinates               *struct{ Latitude, Longitude json.Number }
		Bias                      int
	}
	CidrRoutingConfig *struct{ LocationName string }
}

type geoLocation struct{ ContinentCode, CountryCode, SubdivisionCode string }

// everywhere is the location of the default record.
var everywhere = geoLocation{CountryCode: "*"}

type policy string

const (
	simple       policy = "simple"
	weighted     policy = "weighted"
	latency      policy = "latency"
	failover     policy = "failover"
	multivalue   policy = "multivalue"
	geolocation  policy = "geolocation"
	geoproximity policy = "geoproximity"
	ipBased      policy = "IP-based"
	unknown      policy = "unknown"
)

func (p policy) byDistance() bool { return p == latency || p == geoproximity }

func (s *recordSet) policy() policy {
	switch {
	case s.Weight != nil:
		return weighted
	case s.Region != "":
		return latency
	case s.Failover != "":
		return failover
	case s.MultiValueAnswer:
		return multivalue
	case s.GeoLocation != nil:
		return geolocation
	case s.GeoProximityLocation != nil:
		return geoproximity
	case s.CidrRoutingConfig != nil:
		return ipBased
	case s.SetIdentifier != "":
		return unknown
	}
	return simple
}

func (s *recordSet) String() string {
	if s.SetIdentifier == "" {
		return s.Name + " " + s.Type
	}
	return fmt.Sprintf("%s %s %q", s.Name, s.Type, s.SetIdentifier)
}

// A page is one answer of list-resource-record-sets or list-health-checks.
type page struct {
	ResourceRecordSets []json.RawMessage
	HealthChecks       []healthCheck

	// The API says where the next page begins. The command "aws" gives only a token.
	IsTruncated                                          bool
	NextRecordName, NextRecordType, NextRecordIdentifier string
	NextToken                                            string
}

// read takes the record sets and health checks from all pages. Pages may overlap, and may come in any order.
func (z *route53) read(inputs []Input) error {
	ended, next := false, map[string]string{} // the first set of each next page, and the file that names it
	for _, in := range inputs {
		pages, err := pagesOf(in.Text)
		if err != nil {
			return fmt.Errorf(`%s: %w. Use the output of "aws route53 list-resource-record-sets" or "aws route53 list-health-checks", with --output json`, in.Name, err)
		}
		for _, p := range pages {
			for _, h := range p.HealthChecks {
				z.checks[h.Id] = h
			}
			for i, raw := range p.ResourceRecordSets {
				if err := z.readSet(raw); err != nil {
					return fmt.Errorf("%s: ResourceRecordSets[%d]: %w", in.Name, i, err)
				}
			}
			switch {
			case p.ResourceRecordSets == nil:
			case p.NextRecordName != "":
				name, _ := nameOf(p.NextRecordName) // no page has a bad name
				next[(&recordSet{Name: name, Type: p.NextRecordType, SetIdentifier: p.NextRecordIdentifier}).String()] = in.Name
			case p.NextToken != "" || p.IsTruncated:
				z.note(Guessed, "pages", "the import assumes that no page in the middle is missing, because NextToken does not show this. To be sure, export without --max-items")
			default:
				ended = true
			}
		}
	}
	const remedy = `Give all pages. Without --max-items and --no-paginate, "aws route53 list-resource-record-sets" prints the whole zone`
	for _, first := range slices.Sorted(maps.Keys(next)) {
		if z.seen[first] == nil {
			return fmt.Errorf("%s: the next page is missing. It begins with %s. %s", next[first], first, remedy)
		}
	}
	switch {
	case z.Zone == "":
		return errors.New("no file has the SOA record of the zone. " + remedy)
	case !ended:
		return errors.New("the last page is missing. " + remedy)
	}
	return nil
}

// pagesOf returns the JSON documents in a file.
func pagesOf(text []byte) (all []page, _ error) {
	for d := json.NewDecoder(bytes.NewReader(text)); ; {
		var p page
		switch err := d.Decode(&p); {
		case err == io.EOF && all != nil:
			return all, nil
		case err == io.EOF:
			return nil, errors.New("the file is empty")
		case err != nil:
			if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
				err = fmt.Errorf("line %d: %w", 1+bytes.Count(text[:min(int(syntax.Offset), len(text))], []byte("\n")), err)
			}
			return nil, err
		case p.ResourceRecordSets == nil && p.HealthChecks == nil:
			return nil, errors.New("it has neither ResourceRecordSets nor HealthChecks")
		}
		all = append(all, p)
	}
}

func (z *route53) readSet(raw json.RawMessage) (err error) {
	s, keys := new(recordSet), map[string]json.RawMessage{}
	if err := cmp.Or(json.Unmarshal(raw, s), json.Unmarshal(raw, &keys)); err != nil {
		return err
	}
	if s.Name, err = nameOf(s.Name); err != nil {
		return err
	}
	if s.AliasTarget != nil {
		if s.AliasTarget.DNSName, err = nameOf(s.AliasTarget.DNSName); err != nil {
			return err
		}
	}
	if s.Type == "SOA" {
		if z.Zone != "" && z.Zone != s.Name {
			return fmt.Errorf("the files have two zones, %s and %s Import each zone into a folder of its own", z.Zone, s.Name)
		}
		z.Zone = s.Name
	}
	if old := z.seen[s.String()]; old != nil {
		if !reflect.DeepEqual(old, s) {
			return fmt.Errorf("%s differs from an earlier copy. Export the zone again, and use only the new files", s)
		}
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if _, known := reflect.TypeFor[recordSet]().FieldByName(key); !known {
			z.note(Differs, s.String(), "the import ignores the key %q", key)
		}
	}
	if z.sets[s.Name] == nil {
		z.sets[s.Name] = map[string][]*recordSet{}
	}
	z.seen[s.String()], z.sets[s.Name][s.Type] = s, append(z.sets[s.Name][s.Type], s)
	return nil
}

var escape = regexp.MustCompile(`\\([0-3][0-7][0-7]|.)`)

// decimalEscapes rewrites the escapes of Route 53, which are octal. In zone files they are decimal (RFC 1035, section 5.1): \052 becomes \042.
func decimalEscapes(text string) string {
	return escape.ReplaceAllStringFunc(text, func(e string) string {
		if n, err := strconv.ParseUint(e[1:], 8, 8); err == nil && len(e) == len(`\000`) {
			return fmt.Sprintf(`\%03d`, n)
		}
		return e
	})
}

// nameOf returns a name of Route 53 as zone files write it: absolute, in lower case, and without needless escapes.
func nameOf(text string) (string, error) {
	name, err := canonical(decimalEscapes(text))
	if err != nil || text == "" {
		return "", fmt.Errorf("%q is not a domain name", text)
	}
	return name, nil
}

func canonical(name string) (string, error) {
	var wire [256]byte
	n, err := dns.PackDomainName(dns.Fqdn(name), wire[:], 0, nil, false)
	if err != nil {
		return "", err
	}
	name, _, err = dns.UnpackDomainName(wire[:n], 0)
	return strings.ToLower(name), err
}

// records parses the values of a set that is no alias. Route 53 takes all names in them as absolute, also without a final dot.
func (s *recordSet) records() (all []dns.RR, _ error) {
	if _, known := dns.StringToType[s.Type]; !known || len(s.ResourceRecords) == 0 {
		return nil, fmt.Errorf("%s has an unknown type, or no value", s)
	}
	for _, r := range s.ResourceRecords {
		rr, err := dns.NewRR(fmt.Sprintf(". %d IN %s %s", s.TTL, s.Type, decimalEscapes(r.Value)))
		if err != nil || rr == nil || strings.TrimSpace(strings.TrimPrefix(rr.String(), rr.Header().String())) == "" || strings.Contains(r.Value, "\n") {
			return nil, fmt.Errorf("%s has the value %q, which is not valid for its type", s, r.Value)
		}
		all = append(all, rr)
	}
	return all, nil
}
