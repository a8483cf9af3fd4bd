package zones

import (
	"time"

	"github.com/nearcast/nearcast/zones/dnssec"
)

// Reporter takes one problem of a configuration: its key path ("zones[0].services[1].ttl"), the value found there, and
// the accepted values. Checking goes on after a report, so that an operator sees all problems at once.
type Reporter = func(key string, value any, accepted string)

// OrZero returns a duration that can be 0 in the configuration file, and is 0 if it is missing there.
func OrZero(d *time.Duration) time.Duration {
	if d == nil {
		return 0
	}
	return *d
}

// RegionConfig is one region in the configuration file.
type RegionConfig struct {
	// Name of the region: 1 to 63 of a-z, 0-9 and "-".
	Name string `mapstructure:"name"`
	// [latitude, longitude] in degrees.
	Location []float64 `mapstructure:"location"`
	// The load that the region can carry, above 0. Use the same unit for all regions, such as requests per second. If
	// several regions share clients, each gets a part that matches its capacity. If a region has to leave the answers, the other regions need room for its clients:
	//
	//   - An operator drains the region: the other regions can get load up to their target_load. If this is not enough, nearcast refuses the order.
	//   - The region fails its checks, but accepts connections: the other regions can get load up to 100 % of their capacity. If this is not enough, the region stays in the answers.
	//   - Nobody can connect to the region: it always leaves the answers, even if there is no room.
	Capacity float64 `mapstructure:"capacity"`
	// The highest capacity that directors accept from this region's agents. It matters only if you set regions[].backends, because agents then report the capacity. Not
	// lower than the value of capacity.
	// Optional, default: the value of capacity.
	MaxCapacity *float64 `mapstructure:"max_capacity"`
	// A percentage of the capacity, 1 to 100. If the load of the region is higher, the region is full. Then it passes on some of its clients. Each of them gets the region that is next for this client, such as the second nearest. When the load falls, the region takes its clients back. This needs the key "load": without it, nearcast does not know the load, and the region keeps its clients. Services with
	// "steer: failover" also keep all clients, because other regions may not have their data. If the type of the load is cpu or memory, the region passes on clients only if you set target_load. Before a "drain", nearcast checks that the other regions can take the clients. Each of them must stay below its own target_load. Optional, default 80.
	TargetLoad *float64 `mapstructure:"target_load"`
	// PassesOn: agents read the load of the region, so it can pass on clients. Not a key of its own.
	PassesOn bool `mapstructure:"-"`
	// ReadsLoad: agents read the load of the region. Not a key of its own.
	ReadsLoad bool `mapstructure:"-"`
	// Time in which the region gets its clients back, 0s to 1h. nearcast uses it when the region works again after a failure, and when a "drain" or a "pin REGION down" ends. So its caches and databases are not flooded. If servers are added, the region also gets its additional clients step by step over this time. Services with "steer: failover" do not use it. docs/STEERING.md
	// explains it. Optional, default 0s: the region gets all clients at once.
	SlowStart *time.Duration `mapstructure:"slow_start"`
	// A number of km, -20000 to 20000. For all clients, nearcast subtracts it from the distance to the region. A positive number makes the region seem nearer, a negative one
	// farther away. Optional, default 0.
	BiasKM float64 `mapstructure:"bias_km"`
}

// ZoneConfig is one zone in the configuration file.
type ZoneConfig struct {
	// Name of the zone.
	Name string `mapstructure:"name"`
	// The zone file (RFC 1035) with the SOA, the NS, and all other records that are the same for all clients. $INCLUDE can
	// only read files in the same folder. If the zone has primaries, the director writes its copy here.
	File string `mapstructure:"file"`
	// Lets the directors sign the zone (DNSSEC). docs/DNSSEC.md explains it. Optional: without it, a zone has only the signatures that its file or its primaries have.
	DNSSEC DNSSECConfig `mapstructure:"dnssec"`
	// Signer has the keys that DNSSEC names. If it is nil, Load only checks that the zone can be signed. Not a key of its own.
	Signer *dnssec.Signer `mapstructure:"-"`
	// Now is the time at which the signatures in the file must be valid. If it is zero, Load does not verify them. Not a key of its own.
	Now time.Time `mapstructure:"-"`
	// Fed: the zone has primaries, so its file may be missing or expired. Not a key of its own.
	Fed bool `mapstructure:"-"`
	// Content is the content of File, if it has been read already. If it is nil, Load reads the file. Not a key of its
	// own.
	Content *Content `mapstructure:"-"`
	// Catalog: the zone is a catalog, a list of zones (RFC 9432). Not a key of its own.
	Catalog bool `mapstructure:"-"`
	// Services are the steered names of the zone. Optional.
	Services []ServiceConfig `mapstructure:"-"`
	// Announced are the parts of the zone in which agents may announce names. Optional.
	Announced []AnnouncedConfig `mapstructure:"-"`
}

// DNSSECConfig says how the directors sign a zone.
type DNSSECConfig struct {
	// The folder with the keys of the zone. "nearcast keygen dnssec ZONE --out FOLDER" makes the first key. All directors need the same files, and agents need none. Several zones can share a folder.
	Keys string `mapstructure:"keys"`
}

// ServiceConfig is one steered name in the configuration file.
//
// A service with addresses answers A and AAAA for its name. The zone file must not have A, AAAA or CNAME records there.
// It may have other types, which are served unchanged. A service with CNAMEs owns its name: the zone file must have no
// record there, so the name cannot be the apex. A service cannot be at or below a delegation.
type ServiceConfig struct {
	// Name relative to the zone, such as "www". "@" is the zone itself. "*.apps" is a wildcard.
	Name string `mapstructure:"name"`
	// TTL of the answers in seconds, 1 to 86400. Optional, default 30.
	TTL int `mapstructure:"ttl"`
	// How the service chooses the region. Optional, default nearest.
	//
	//   - nearest: the nearest region.
	//   - failover: the first region in the list that is up.
	//   - weighted: all regions. Each gets a part of the clients that matches its capacity. A client network keeps its region. Load balancers call this IP hash.
	//   - round-robin: all regions in turn. After each TTL, a client network gets the next region. So each region gets the same part of the clients. Its capacity does not matter.
	//   - least-load: all regions. Those with more free capacity get more clients. Example: a region gets 100 clients with "steer: weighted". With "steer: least-load", it gets about 50 to 200, depending on its free capacity. The parts change every five minutes. A region without the key "load" counts as free.
	Steer string `mapstructure:"steer"`
	// A number of km, 0 to 20000. The nearest region shares its clients with regions that are a little farther away. This number says how much farther away they may be. Example with 250: the nearest region
	// is 500 km away. Then all regions up to 750 km share the clients. Only with
	// "steer: nearest". Optional, default 250.
	BandKM *float64 `mapstructure:"band_km"`
	// The most regions in one answer, 1 to 8. If one of them fails, many clients try the next address by themselves: see docs/FAILOVER.md. With "steer: nearest", an answer
	// has only regions that are at most band_km farther away than the nearest one. With "steer: failover", it has one region. "nearcast simulate" shows how many people
	// still get only one region. Resolvers shuffle the addresses. So all regions of an answer get about the same part of its clients. Their capacities do not matter.
	// If the number is more than 1, do not list the same address in two regions. Optional, default 1.
	Answers int `mapstructure:"answers"`
	// on or off: does the client subnet (RFC 7871) in a query choose the region? If off, the address of the resolver always chooses it. Optional, default on.
	ECS string `mapstructure:"ecs"`
	// A percentage of the service's capacity, 1 to 100. If directors get no check results about a region, they remove it from the answers. All removed regions together may have at most this percentage of the capacity. Example: with 50 and four equal regions, at most two regions are removed. The first region without
	// check results is always removed, even if it has more than this percentage. Optional, default 50.
	MaxAutomaticRemoval int `mapstructure:"max_automatic_removal"`
	// At least this many regions of the service must remain after "drain", "pin REGION down" or "shed REGION 100%". Otherwise, nearcast refuses the order, even
	// with --force. There is one exception: a service that has only one region. If you drain this region, nearcast accepts the order, but the clients of the service still go there. Regions that fail their health checks still count as remaining. Optional, default 1.
	MinActive int `mapstructure:"min_active"`
	// Do clients come back when their region works again after a failure or a drain? Optional, default auto.
	//
	//   - auto: they come back by themselves: see failback_after.
	//   - manual: they stay in the other region until you run "nearcast return REGION". Until then, the region waits, also when it works again or its drain has ended. Use
	//     this if the region has a database that can miss the newest data. Only with "steer: failover". A standby region that had no clients does not wait.
	//
	// With manual, it can happen that no region is left, because all of them are down or waiting. Then clients get the first of these that exists:
	//
	//   - the last_resort
	//   - a waiting region that works again
	//   - the region that they had last, although it fails
	Failback string `mapstructure:"failback"`
	// With failback auto: how long a region must work again before clients come back, 0s to 12h. Until then, it gets clients only if no other region works, or if all others are full. It also waits
	// after a drain. Optional, default 0s.
	FailbackAfter *time.Duration `mapstructure:"failback_after"`
	// The name of another service in this zone that uses the same database. Example: the service api has "together: www". If one of the two fails in a region, both leave this region. They
	// also return together. Set failback only in www. The service api uses the same setting. www must have all regions of api, in the same order. It must not have the key "together" itself. Only with
	// "steer: failover". Optional.
	//
	// If no region works for both services, each one gets a region in which it works itself. This can be a waiting region with old data. To prevent this, give each service a last_resort.
	Together string `mapstructure:"together"`
	// Addresses or a host name that clients get if no region works. Optional: without it, they get answers as if all regions worked.
	LastResort *LastResortConfig `mapstructure:"last_resort"`
	// Rules that choose the regions for certain clients, for example by country or network. nearcast uses the first rule that matches the client. If none matches, "steer" chooses the region. If a query has no client subnet (ECS),
	// nearcast uses the address of the resolver. Example: [{countries: [DE, AT], regions: [eu-west, eu-central], only: true}]. Optional.
	Rules []RuleConfig `mapstructure:"rules"`
	// CheckText says to people what the health checks ask. If it is not "", endpoints count as up only if checks confirm it. Not a key of its own: it
	// is made from "check" or "checks".
	CheckText string `mapstructure:"-"`
	// The regions of the service, at least one. For failover, the first one is the preferred one.
	Regions []MemberConfig `mapstructure:"regions"`
}

// RuleConfig names the regions that some clients get first.
type RuleConfig struct {
	// Networks of clients, such as 198.51.100.0/24. Each rule has exactly one of the keys networks, asns, countries, continents and subdivisions.
	Networks []string `mapstructure:"networks"`
	// Networks of clients, by the number of their autonomous system, such as 64500. They need a database: see geo.asn.
	ASNs []int `mapstructure:"asns"`
	// Countries of clients, as codes of two letters (ISO 3166), such as DE.
	Countries []string `mapstructure:"countries"`
	// Continents of clients: AF, AN, AS, EU, NA, OC or SA.
	Continents []string `mapstructure:"continents"`
	// Provinces or states of clients: a code (ISO 3166-2) such as US-NV, or the name in the database, such as California. "nearcast geo lookup" shows the name for an
	// address.
	Subdivisions []string `mapstructure:"subdivisions"`
	// Regions of the service for these clients, the best first. Regions in inner brackets share the clients by their capacity. With "steer: round-robin", they take turns instead, so each gets the same part. Example:
	// [[ap-south, ap-northeast], us-west]. After these regions, the other regions of the service follow, as "steer" says.
	Regions [][]string `mapstructure:"regions"`
	// true: these clients never get another region. If all regions of the rule fail, nearcast still sends these clients there. Optional, default false.
	Only bool `mapstructure:"only"`
	// The answer for these clients if no region of the rule works. You can set this only if the rule has "only: true". Optional.
	LastResort *LastResortConfig `mapstructure:"last_resort"`
}

// LastResortConfig is an answer without a region. It has addresses if the regions of the service have addresses, and a host name if they have host names.
type LastResortConfig struct {
	// IPv4 or IPv6 addresses, at most 32.
	Addresses []string `mapstructure:"addresses"`
	// A host name in place of addresses.
	CNAME string `mapstructure:"cname"`
}

// MemberConfig is one region of a service. It has either Addresses or CNAME.
type MemberConfig struct {
	// Name of a region in this file.
	Region string `mapstructure:"region"`
	// Addresses of the service in this region, IPv4 or IPv6, at most 32.
	Addresses []string `mapstructure:"addresses"`
	// A host name in place of addresses. If one region of a service has it, all must have it. Not for the name "@".
	CNAME string `mapstructure:"cname"`
	// Replaces the capacity of the region for this service, above 0. Optional.
	Weight *float64 `mapstructure:"weight"`
}
