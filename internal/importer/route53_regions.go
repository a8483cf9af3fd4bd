package importer

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

const (
	guessedCapacity = 100
	maxBaseName     = 56 // of a region. A name has at most 63 letters, and a number may follow
	maxBias         = 99 // of Route 53, in percent
)

// A region comes with a note that says where its values are from.
type region struct {
	zones.RegionConfig
	kind   Kind
	origin string
}

// awsRegions has a city or an area for each region. AWS does not publish where its data centres are.
var awsRegions = map[string]struct {
	near     string
	lat, lon float64
}{
	"af-south-1": {"Cape Town", -33.92, 18.42}, "ap-east-1": {"Hong Kong", 22.32, 114.17}, "ap-east-2": {"Taipei", 25.03, 121.57},
	"ap-northeast-1": {"Tokyo", 35.68, 139.69}, "ap-northeast-2": {"Seoul", 37.57, 126.98}, "ap-northeast-3": {"Osaka", 34.69, 135.50},
	"ap-south-1": {"Mumbai", 19.08, 72.88}, "ap-south-2": {"Hyderabad", 17.39, 78.49},
	"ap-southeast-1": {"Singapore", 1.35, 103.82}, "ap-southeast-2": {"Sydney", -33.87, 151.21}, "ap-southeast-3": {"Jakarta", -6.21, 106.85},
	"ap-southeast-4": {"Melbourne", -37.81, 144.96}, "ap-southeast-5": {"Kuala Lumpur", 3.14, 101.69}, "ap-southeast-6": {"Auckland", -36.85, 174.76},
	"ap-southeast-7": {"Bangkok", 13.76, 100.50}, "ca-central-1": {"Montreal", 45.50, -73.57}, "ca-west-1": {"Calgary", 51.05, -114.07},
	"cn-north-1": {"Beijing", 39.90, 116.41}, "cn-northwest-1": {"Ningxia", 37.50, 105.19},
	"eu-central-1": {"Frankfurt", 50.11, 8.68}, "eu-central-2": {"Zurich", 47.38, 8.54}, "eu-north-1": {"Stockholm", 59.33, 18.07},
	"eu-south-1": {"Milan", 45.46, 9.19}, "eu-south-2": {"Aragon", 41.65, -0.89},
	"eu-west-1": {"Dublin", 53.35, -6.26}, "eu-west-2": {"London", 51.51, -0.13}, "eu-west-3": {"Paris", 48.86, 2.35},
	"il-central-1": {"Tel Aviv", 32.09, 34.78}, "me-central-1": {"Dubai", 25.20, 55.27}, "me-south-1": {"Bahrain", 26.07, 50.56},
	"mx-central-1": {"Queretaro", 20.59, -100.39}, "sa-east-1": {"Sao Paulo", -23.55, -46.63},
	"us-east-1": {"Northern Virginia", 38.95, -77.45}, "us-east-2": {"Ohio", 39.96, -83.00},
	"us-gov-east-1": {"Ohio", 39.96, -83.00}, "us-gov-west-1": {"Oregon", 45.84, -119.70},
	"us-west-1": {"Northern California", 37.35, -121.96}, "us-west-2": {"Oregon", 45.84, -119.70},
}

var (
	awsRegionName = regexp.MustCompile(`\b[a-z]{2}(-gov)?-(north|south|east|west|central)+-[0-9]+\b`)
	notInName     = regexp.MustCompile(`[^a-z0-9]+`)
)

func newRegion(name string, lat, lon float64, kind Kind, origin string) region {
	name = notInName.ReplaceAllString(strings.ToLower(name), "-")
	name = cmp.Or(strings.Trim(name[:min(len(name), maxBaseName)], "-"), "site")
	return region{zones.RegionConfig{Name: name, Location: []float64{lat, lon}, Capacity: guessedCapacity}, kind, origin}
}

// awsRegion returns the region for a region or a Local Zone of AWS. ok is false if its place is not known.
func awsRegion(name string) (r region, ok bool) {
	parent := awsRegionName.FindString(name)
	switch at, ok := awsRegions[parent]; {
	case !ok:
		return newRegion(name, 0, 0, Missing, "the import does not know where it is, so the wrong clients get it. Set its location"), false
	case parent != name:
		return newRegion(name, at.lat, at.lon, Missing, "the import does not know where this Local Zone is, and used "+at.near+". Set its location"), true
	default:
		return newRegion(name, at.lat, at.lon, Guessed, "the location is "+at.near), true
	}
}

// findHomes remembers the regions of the endpoints behind latency and geoproximity records. So all services use these regions for them.
func (z *route53) findHomes(names []string) {
	for _, name := range names {
		for _, typ := range []string{"A", "AAAA", "CNAME"} {
			if sets := z.sets[name][typ]; sets != nil && sets[0].policy().byDistance() {
				if d := (&draft{zone: z, name: name, types: []string{typ}}); d.build(false) == nil { // importName reports errors
					z.rememberHomes(d)
				}
			}
		}
	}
}

// rememberHomes remembers the region of each endpoint of a draft that has no region yet.
func (z *route53) rememberHomes(d *draft) {
	for i, r := range d.regions {
		m := d.service.Regions[i]
		if first := endpointOf(m.Addresses, m.CNAME); z.homes[first] == nil {
			z.homes[first] = &r
		}
	}
}

// endpointOf returns the host name, or the first address.
func endpointOf(addresses []string, cname string) string {
	if len(addresses) == 0 {
		return cname
	}
	return addresses[0]
}

// regionOf guesses the region of a leaf whose place decides nothing: from other services, its host name, or its identifier.
func (z *route53) regionOf(l *node) region {
	a, id := l.answer(), l.set.SetIdentifier
	if home := z.homes[endpointOf(a.Addresses, a.CNAME)]; home != nil {
		return *home
	}
	for _, text := range []string{a.CNAME, id} {
		if r, ok := awsRegion(awsRegionName.FindString(text)); ok {
			return r
		}
	}
	if l.several {
		id = "multivalue"
	}
	return newRegion(id, 0, 0, Guessed, "the name is from the records, and the place is unknown. The location [0, 0] has no effect on the answers. Make sure that its endpoints are in one place")
}

// placesOf returns the place of each latency or geoproximity record.
func (d *draft) placesOf(branches []branch) ([]region, error) {
	places := make([]region, len(branches))
	var all geo.Preference
	for i, b := range branches {
		switch at := b.GeoProximityLocation; {
		case at == nil:
			places[i], _ = awsRegion(b.Region)
		case at.Coordinates == nil:
			places[i], _ = awsRegion(cmp.Or(at.AWSRegion, at.LocalZoneGroup))
		default:
			lat, errLat := at.Coordinates.Latitude.Float64()
			lon, errLon := at.Coordinates.Longitude.Float64()
			if errLat != nil || errLon != nil || math.Abs(lat) > 90 || math.Abs(lon) > 180 {
				return nil, fmt.Errorf("%s has coordinates that are not on the Earth", b.recordSet)
			}
			places[i] = newRegion(b.SetIdentifier, lat, lon, Guessed, "the name is the identifier of a record. The location is from Route 53")
		}
		all.Sites = append(all.Sites, geo.Site{Point: geo.Point{Lat: places[i].Location[0], Lon: places[i].Location[1]}})
	}
	for i, b := range branches {
		if at := b.GeoProximityLocation; at != nil && at.Bias != 0 && len(branches) > 1 {
			km := all.Distances(geo.Location{Point: all.Sites[i].Point, Known: true})
			places[i].BiasKM = biasKM(at.Bias, slices.Min(slices.Delete(km, i, i+1)))
			places[i].Name += "-bias" // bias_km counts for all services of a region
			d.note(Guessed, "the bias %d of the record %q becomes bias_km %g. Route 53 multiplies the distance, and nearcast subtracts from it. So some clients get another region",
				at.Bias, b.SetIdentifier, places[i].BiasKM)
		}
	}
	return places, nil
}

// biasKM returns the bias_km that puts the border to the nearest other region where the bias of Route 53 puts it. km is the distance to this region.
// The result is exact only on the line between the two, and only if the other region has no bias.
func biasKM(bias int, km float64) float64 {
	part := float64(min(max(bias, -maxBias), maxBias)) / 100
	factor := 1 - part // Route 53 multiplies the distance by it
	if bias < 0 {
		factor = 1 / (1 + part)
	}
	return math.Round(km * (1 - factor) / (1 + factor))
}

// useRegion returns the name of a region that the service does not have yet. at is its place, nil if it does not matter.
// The name gets a number if the service has it already, or if another service has it with another place.
func (d *draft) useRegion(at *region, l *node) string {
	if at == nil {
		at = new(d.zone.regionOf(l))
	}
	for r, n := *at, 2; ; n++ {
		old := d.zone.region(r.Name)
		if (old == nil || slices.Equal(old.Location, r.Location) && old.BiasKM == r.BiasKM) &&
			!slices.ContainsFunc(d.regions, func(o region) bool { return o.Name == r.Name }) {
			d.regions = append(d.regions, r)
			return r.Name
		}
		r.Name = fmt.Sprintf("%s-%d", at.Name[:min(len(at.Name), maxBaseName)], n)
	}
}

func (r *Result) region(name string) *zones.RegionConfig {
	if i := slices.IndexFunc(r.regions, func(c zones.RegionConfig) bool { return c.Name == name }); i >= 0 {
		return &r.regions[i]
	}
	return nil
}
