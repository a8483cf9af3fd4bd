package main

import (
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/zones/dnssec"
)

// digest identifies what decides the answers and the health of regions. An agent has no zones and no geography.
func (l *loaded) digest() (d view.Digest) {
	d.Set(view.DigestKeyFile, l.plan.GossipKey)
	regions := []any{l.Mesh.Directors, l.plan.Witnesses}
	for _, r := range l.Regions {
		regions = append(regions, r.RegionConfig, r.AgentKeys) // the load and the backends matter to agents alone
	}
	d.Set(view.DigestRegions, regions...)
	var services, zones []any
	for i, z := range l.zoneConfigs[:l.own] {
		if len(l.Zones[i].Services) > 0 {
			services = append(services, z.Name, l.Zones[i].Services)
		}
		if len(l.Zones[i].Announced) > 0 {
			services = append(services, z.Name, l.Zones[i].Announced)
		}
		zones = append(zones, z.Name, z.Fed, z.Catalog, l.Zones[i].Challenges)
		if z.Signer != nil {
			zones = append(zones, dnssec.Describe(z.Signer.Keys))
		}
		if !z.Fed && z.Content != nil {
			zones = append(zones, z.Content.Sum())
		}
	}
	d.Set(view.DigestServices, services...)
	if l.table != nil {
		d.Set(view.DigestZones, zones...)
		d.Set(view.DigestGeography, l.table.Sum(), l.DNS.ECSFrom)
	}
	return d
}
