package e2e

import (
	"fmt"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// majority is the number of peers that must agree on a part of a reply. Then nearcast must agree with them.
const majority = 3

// proofSlack is by how many octets NSEC records may be longer in nearcast. They are packed before the query is known, so their names are compressed less.
const proofSlack = 32

// A part of a reply is compared separately. Peers can agree on one part even if they differ in another.
type part struct {
	name string
	text func(zones []string, r, ours reply) string // returns equal texts for equal parts
	fine string                                     // a text that is always accepted; "" if there is none
}

var parts = []part{
	{name: "rcode", text: func(_ []string, r, _ reply) string { return dns.RcodeToString[r.whole.Rcode] }},
	{name: "flags", text: flags},
	{name: "EDNS", text: func(_ []string, r, _ reply) string {
		o := r.whole.IsEdns0()
		if o == nil {
			return "none"
		}
		return fmt.Sprintf("version %d, DO %v", o.Version(), o.Do())
	}},
	// A server that compresses names better may send a complete reply where the peers truncate theirs. A referral
	// without some of the glue is not complete. If a peer has fewer records, its truncation says nothing: the parts "answer" and "authority" judge this.
	{name: "truncation", text: func(_ []string, r, ours reply) string {
		shorter := len(r.whole.Answer)+len(r.whole.Ns) < len(ours.whole.Answer)+len(ours.whole.Ns)
		barely := ours.udp.Truncated && (r.octets > 512-proofSlack && r.octets <= 512 || r.octets > 1232-proofSlack) &&
			slices.ContainsFunc(r.whole.Ns, func(rr dns.RR) bool { return rr.Header().Rrtype == dns.TypeNSEC })
		return fmt.Sprint(r.udp.Truncated || shorter || barely || len(glueOf(r.udp)) < len(glueOf(ours.whole)))
	}, fine: "false"},
	{name: "answer", text: func(_ []string, r, _ reply) string { return sorted(r.whole.Answer) }},
	{name: "authority", text: authority},
	{name: "additional"},
}

// flags returns the header flags except CD and TC. Some servers copy CD and others clear it, and TC is a separate part.
func flags(_ []string, r, _ reply) string {
	m := r.whole
	return fmt.Sprintf("AA %v, RD %v, RA %v, Z %v, AD %v", m.Authoritative, m.RecursionDesired, m.RecursionAvailable, m.Zero, m.AuthenticatedData)
}

// authority returns the authority section without an apex's NS records, which some servers add to answers.
func authority(zones []string, r, _ reply) string {
	return sorted(slices.DeleteFunc(slices.Clone(r.whole.Ns), func(rr dns.RR) bool {
		sig, _ := rr.(*dns.RRSIG)
		return (rr.Header().Rrtype == dns.TypeNS || sig != nil && sig.TypeCovered == dns.TypeNS) && slices.Contains(zones, strings.ToLower(rr.Header().Name))
	}))
}

// compare compares our part of a reply with the peers' parts. agreed is the number of peers with the same part. If a
// majority of the peers agrees on another part, agreed is their number, and difference shows both parts.
func (p part) compare(zones []string, ours reply, theirs []reply) (agreed int, difference string) {
	if p.text == nil {
		return majority, compareExtra(ours.whole, theirs)
	}
	votes := map[string]int{}
	for _, r := range theirs {
		votes[p.text(zones, r, ours)]++
	}
	our := p.text(zones, ours, ours)
	for text, n := range votes {
		if n >= majority && text != our && (p.fine == "" || our != p.fine) {
			return n, fmt.Sprintf("nearcast\n%s\n%d peers\n%s", our, n, text)
		}
	}
	return votes[our], ""
}

func sorted(rrs []dns.RR) string {
	var texts []string
	for _, rr := range rrs {
		texts = append(texts, strings.ToLower(strings.Join(strings.Fields(rr.String()), " ")))
	}
	slices.Sort(texts)
	return strings.Join(texts, "\n")
}

// compareExtra compares the additional sections. If three peers have a record of a server at or below a cut, our reply
// must have it. It must not have records that no peer has. The exception are addresses of SVCB and HTTPS targets, which
// the peers only add sometimes, and glue if most peers give no referral: the others may leave out what does not fit.
func compareExtra(ours *dns.Msg, theirs []reply) (difference string) {
	count := map[string]int{}
	owner := map[string]string{}
	referrals := 0
	for _, r := range theirs {
		referrals += min(len(glueOf(r.whole)), 1)
		for _, rr := range r.whole.Extra {
			if rr.Header().Rrtype != dns.TypeOPT {
				text := sorted([]dns.RR{rr})
				count[text]++
				owner[text] = strings.ToLower(rr.Header().Name)
			}
		}
	}
	have := map[string]bool{}
	for _, rr := range ours.Extra {
		if rr.Header().Rrtype == dns.TypeOPT {
			continue
		}
		text := sorted([]dns.RR{rr})
		if have[text] {
			return "nearcast has twice " + text
		}
		if have[text] = true; count[text] == 0 && !isOfSVCB(ours, rr) && !(0 < referrals && referrals < majority && isGlue(ours, strings.ToLower(rr.Header().Name))) {
			return "only nearcast has " + text
		}
	}
	for text, n := range count {
		if n >= majority && isGlue(ours, owner[text]) && !have[text] {
			return "nearcast has not the glue " + text
		}
	}
	return ""
}

// isOfSVCB tells if a record is the address of an SVCB or HTTPS target in the answer.
func isOfSVCB(m *dns.Msg, address dns.RR) bool {
	return slices.ContainsFunc(m.Answer, func(rr dns.RR) bool {
		target := ""
		switch rr := rr.(type) {
		case *dns.SVCB:
			target = rr.Target
		case *dns.HTTPS:
			target = rr.Target
		}
		return strings.EqualFold(target, address.Header().Name)
	})
}

// glueOf returns the addresses of servers at or below the cut in a referral.
func glueOf(m *dns.Msg) (glue []dns.RR) {
	for _, rr := range m.Extra {
		if isGlue(m, strings.ToLower(rr.Header().Name)) {
			glue = append(glue, rr)
		}
	}
	return glue
}

func isGlue(m *dns.Msg, owner string) bool {
	return slices.ContainsFunc(m.Ns, func(rr dns.RR) bool {
		return rr.Header().Rrtype == dns.TypeNS && dns.IsSubDomain(strings.ToLower(rr.Header().Name), owner)
	})
}
