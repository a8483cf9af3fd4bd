package dnsserver

import (
	"slices"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/zones"
)

// maxSteps is the most versions by which a secondary can be behind and still get only the changes.
const maxSteps = 32

// journals has the recent changes of zones, by name. It is immutable.
type journals map[string]*journal

// A journal has the recent changes of a zone. It is immutable.
//
// A step has the changes from one serial to another. It is only correct if all secondaries with the first serial have
// the same content. So a step never starts from a serial that may have had several contents. Safe serials came with a
// reload, and are newer than all before. The content for the first serial before this process started is not known. So
// secondaries with that version get the whole zone once.
type journal struct {
	doubt uint32 // secondaries may have other contents for this serial and older ones
	steps []step // the oldest first; all their serials are after doubt
}

type step struct {
	from, to       dns.RR // SOAs
	removed, added []dns.RR
}

// since returns the changes from the version from to the current one, in the order of IXFR (RFC 1995, section 4). It
// returns nil if they are not known.
func (j *journal) since(from uint32, zone *zones.Zone) (parts [][]dns.RR) {
	if j == nil {
		return nil
	}
	i := slices.IndexFunc(j.steps, func(s step) bool { return s.from.(*dns.SOA).Serial == from })
	if i < 0 || j.steps[len(j.steps)-1].to.(*dns.SOA).Serial != zone.Serial() {
		return nil
	}
	soa := zone.Records[:1]
	parts = append(parts, soa)
	for _, s := range j.steps[i:] {
		parts = append(parts, []dns.RR{s.from}, s.removed, []dns.RR{s.to}, s.added)
	}
	return append(parts, soa)
}

// update returns the journals after a reload. unseen lists the zones that changed without a newer serial, so that their
// secondaries will not notice it.
func (js journals) update(before, after *zones.Set) (next journals, unseen []string) {
	next = make(journals, len(after.Zones))
	was := make(map[string]*zones.Zone, len(before.Zones))
	for _, z := range before.Zones {
		was[z.Name] = z
	}
	for _, z := range after.Zones {
		j, old := js[z.Name], was[z.Name]
		if old == nil || old.Absent != "" {
			if j == nil && z.Absent == "" {
				j = &journal{doubt: z.Serial()}
			}
			next[z.Name] = j
			continue
		}
		if j == nil {
			j = &journal{doubt: old.Serial()}
		}
		switch {
		case z == old:
		case z.Absent != "", z.Signer != nil && newer(z.Serial(), old.Serial()): // a director that is in another week can have other records under the same serial
			j = j.without(old)
		case newer(z.Serial(), old.Serial()):
			j = j.with(old, z)
		case z.Serial() != old.Serial() || changed(old, z):
			j = j.without(old)
			unseen = append(unseen, z.Name)
		}
		next[z.Name] = j
	}
	return next, unseen
}

// changed tells if two versions differ.
func changed(before, after *zones.Zone) bool {
	removed, added := zones.Diff(before, after)
	return len(removed)+len(added) > 0 || before.Records[0].String() != after.Records[0].String()
}

// without returns the journal after a version that was removed, or that was changed without a new serial.
func (j *journal) without(old *zones.Zone) *journal {
	if newer(old.Serial(), j.doubt) {
		return &journal{doubt: old.Serial()}
	}
	return &journal{doubt: j.doubt}
}

// with returns the journal with the step to a newer version. It drops the oldest steps if there are more than maxSteps,
// or if all steps together have more records than the zone. If the serial wrapped around to one in doubt (RFC 1982),
// with returns an empty journal.
func (j *journal) with(old, z *zones.Zone) *journal {
	switch {
	case !newer(old.Serial(), j.doubt):
		return &journal{doubt: j.doubt}
	case !newer(z.Serial(), j.doubt):
		return &journal{doubt: old.Serial()}
	}
	removed, added := zones.Diff(old, z)
	steps := append(slices.Clone(j.steps), step{old.Records[0], z.Records[0], removed, added})
	steps = steps[max(len(steps)-maxSteps, 0):]
	size := 0
	for i := len(steps) - 1; i >= 0; i-- {
		if size += len(steps[i].removed) + len(steps[i].added); size > len(z.Records) {
			return &journal{j.doubt, steps[i+1:]}
		}
	}
	return &journal{j.doubt, steps}
}

// newer tells if serial a comes after b (RFC 1982).
func newer(a, b uint32) bool { return int32(a-b) > 0 }
