package steer

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/miekg/dns"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/zones"
)

// In a zone that the director signs, Build signs all answers that a service can give with the present states of its endpoints. So no query waits for a signature. The failure of
// a region needs none, because the answers without it are signed already.

// MaxSignedSets is the most sets of several regions that are signed for one service and family. If an endpoint fails, each set with its region needs a new signature. That takes
// at most 10 ms. It is enough for all pairs of 23 regions, or for all pairs and triples of 11.
const MaxSignedSets = 256

// A memberSet has positions in Service.Members, each plus one, in ascending order. Zeros follow.
type memberSet [zones.MaxAnswers]uint16

// signedSets has the signatures for the records of several members together. It is immutable.
type signedSets map[memberSet]*zones.RRset

// A signedKey has all that decides a signedSets in one snapshot.
type signedKey struct {
	service *zones.Service
	ttl     uint32
	used    string // the result of usedEndpoints for each member
}

// Sign prepares the pick for a client that asks for signatures. If it has one region, its records are replaced by their signed form. The records of several regions have
// their signatures together, which Sign returns. If these regions were not signed ahead, the first one answers alone. Sign does not allocate.
func (p *Pick) Sign() (signatures *zones.RRset) {
	if p.N > 1 {
		var key memberSet
		for i, m := range p.Members[:p.N] {
			key[i] = m + 1
		}
		slices.Sort(key[:p.N])
		if signatures = p.signed[key]; signatures != nil {
			return signatures
		}
	}
	p.N, p.Sets[0] = 1, p.Sets[0].For(true)
	return nil
}

// setsToSign returns the sets of members that can be in one answer, at most MaxSignedSets. It depends on no state, so that a failure finds its sets signed. Sets for
// clients whose regions all work come first.
func setsToSign(svc *zones.Service, rankings []geo.Ranking) (all []memberSet) {
	if !svc.Zone.Signer.Signs() || svc.Answers == 1 || svc.CNAME {
		return nil
	}
	var groups [2][][]uint16 // the first groups of rankings, and the others
	seen := map[string]bool{}
	for rest := range groups {
		for _, r := range rankings {
			for at := 0; at < len(r.Order) && (at == 0 || rest == 1); at = int(r.Reach[at]) + 1 {
				if group := slices.Sorted(slices.Values(r.Order[at : r.Reach[at]+1])); len(group) > 1 && !seen[fmt.Sprint(group)] {
					seen[fmt.Sprint(group)], groups[rest] = true, append(groups[rest], group)
				}
			}
		}
	}
	have := map[memberSet]bool{}
	add := func(set memberSet) bool {
		if !have[set] {
			have[set], all = true, append(all, set)
		}
		return len(all) < MaxSignedSets
	}
	for fewer := range svc.Answers - 1 {
		for _, group := range slices.Concat(groups[:]...) {
			if size := min(svc.Answers, len(group)) - fewer; size > 1 && !eachSubset(group, size, memberSet{}, 0, add) {
				return all
			}
		}
	}
	return all
}

// eachSubset calls yield with each set of size members. It begins with the first n of set, and has the others from group. It stops when yield returns false.
func eachSubset(group []uint16, size int, set memberSet, n int, yield func(memberSet) bool) bool {
	if n == size {
		return yield(set)
	}
	for i := 0; len(group)-i >= size-n; i++ {
		if set[n] = group[i] + 1; !eachSubset(group[i+1:], size, set, n+1, yield) {
			return false
		}
	}
	return true
}

// signAhead signs the records that a service does not use now, but may use after the failure of a region. previous can be nil.
func (s *Snapshot) signAhead(svc *zones.Service, f family, previous *Snapshot) {
	if !svc.Zone.Signer.Signs() || !provides(svc, f) {
		return
	}
	for j := range svc.Members {
		s.recordsOf(svc, uint16(j), &s.members[svc.Index][j], false, f)
	}
	if previous == nil || previous.Rankings != s.Rankings { // the signer keeps these signatures
		for _, m := range svc.Members {
			makeRecords(svc, m, &memberState{ttl: svc.TTL}, true, f)
		}
		for rule := -1; rule < len(svc.Rules); rule++ {
			if last := lastResort(svc, rule); last != nil {
				makeRecords(svc, *last, &memberState{ttl: svc.TTL}, true, f)
			}
		}
	}
	s.signedSets(svc, f, svc.TTL, true, previous)
	s.signedSets(svc, f, svc.TTL, false, previous)
}

// signedSets returns the signatures for the answers of a service with several regions, nil if it has none. previous can be nil.
func (s *Snapshot) signedSets(svc *zones.Service, f family, ttl uint32, failOpen bool, previous *Snapshot) signedSets {
	together, states := s.Rankings.services[svc.Index].together, s.members[svc.Index]
	if together == nil {
		return nil
	}
	var used []byte
	for j, m := range svc.Members {
		used = binary.BigEndian.AppendUint32(used, usedEndpoints(m, &states[j], failOpen, f))
	}
	key := signedKey{svc, ttl, string(used)}
	if s.signed[key] == nil && previous != nil && previous.Rankings == s.Rankings {
		s.signed[key] = previous.signed[key]
	}
	if s.signed[key] != nil {
		return s.signed[key]
	}
	var usual signedSets // to copy them with a shorter TTL is faster than to look them up at the signer
	if ttl != svc.TTL {
		usual = s.signedSets(svc, f, svc.TTL, failOpen, previous)
	}
	records, all := map[uint16][]dns.RR{}, signedSets{}
	for _, set := range together {
		var rrs []dns.RR
		if usual != nil {
			for _, signature := range usual[set].RRs {
				rrs = append(rrs, dns.Copy(signature))
				rrs[len(rrs)-1].Header().Ttl = ttl
			}
		} else {
			for _, m := range set {
				if m != 0 && records[m] == nil {
					b := states[m-1]
					b.ttl = ttl
					records[m] = s.recordsOf(svc, m-1, &b, failOpen, f).RRs
				}
				rrs = append(rrs, records[m]...)
			}
			rrs = svc.Zone.Signer.Sign(rrs, ttl)
		}
		var err error
		if all[set], err = zones.NewRRset(rrs, svc.Owner(), "", svc.Zone.Name); err != nil {
			panic(fmt.Sprintf("the signatures of %s do not pack: %v", svc.Name, err))
		}
	}
	s.signed[key] = all
	return all
}
