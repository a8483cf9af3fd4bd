package view

import (
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
)

// overruleAfter is the shortest time for which other regions must find an endpoint up before they overrule its region's own agents. It is longer if the checks are rarer
// (PlanEndpoint.Rising). If the endpoint has recovered, its own agents report that within this time, and may hold it down.
const overruleAfter = 3 * time.Second

// decide decides what an endpoint is, from the votes of its region's own agents and one vote of each other region. The first row that fits
// decides:
//
//	own agents              other regions                                    the endpoint is
//	any                     two or more, and all, get no connection          unreachable (see getNoConnection)
//	works                   anything else                                    up
//	exec or min_live fails  two or more, and most, get no connection         unreachable
//	fails                   two or more, and most, found it up since then    up, and other regions overrule its own agents
//	works, but held down    anything else                                    up if it was: a hold-down takes nothing out
//	fails, or held down     anything else                                    as its own agents find it
//	no result               most get good answers                            up
//	no result               as many get good answers as not                  what it was, or up if that is not known
//	no result               most fail; one vote is enough                    down, or unreachable if most get no connection, or half do and it was unreachable
//	no result               no votes                                         not known: ok is false
//
// Other regions never overrule a failure that they cannot see. If the region's own agents differ, the majority counts. If as many find it
// up as find it failing, it fails: a wrong failure costs a detour, a wrong success costs users.
func decide(t *PlanEndpoint, own, others votes, was Endpoint, now time.Time) (e Endpoint, ok bool) {
	if others.getNoConnection(t) {
		e := others.seen(others.first(health.Unreachable))
		switch { // this tells a broken network from a broken server
		case own.count(health.Up) > 0:
			e.Reason += "; its own agents: " + own.first(health.Up).endpoint().Reason
		case own.failing() > 0:
			e.Reason += "; its own agents: " + own.failure().endpoint().Reason
		}
		return e, true
	}
	switch ownUp, ownFailing := own.count(health.Up), own.failing(); {
	case ownUp > ownFailing:
		return own.first(health.Up).endpoint(), true
	case ownFailing > 0 && ownUp == 0 && own.failure().e.Reason.Kind() == health.InnerFailure && others.count(health.Unreachable) >= max(2, len(others)/2+1):
		e := others.seen(others.first(health.Unreachable)) // a failed program does not show if there is a connection
		e.Reason += "; its own agents: " + own.failure().endpoint().Reason
		return e, true
	case ownFailing > 0:
		return decideFailing(own.failure(), others, was, t.Rising, now), true
	case len(others) == 0:
		return Endpoint{}, false
	case others.count(health.Up) == others.failing() && was.State.Fails():
		return was, true
	case others.count(health.Up) >= others.failing():
		return others.seen(others.first(health.Up)), true
	}
	// One vote cannot turn a dead region into a busy one, nor keep a dead region busy if an honest agent restarts.
	if n := 2 * others.count(health.Unreachable); n > len(others) || n == len(others) && was.State == health.Unreachable {
		return others.seen(others.first(health.Unreachable)), true
	}
	return others.seen(others.failure()), true
}

// getNoConnection says whether two or more regions, and all that voted, get no connection. Few regions reach a private address. So there, it takes a third one, if the mesh has
// so many: the way of one region can be broken, and a thief can say the same of his.
func (vs votes) getNoConnection(t *PlanEndpoint) bool {
	n, least := vs.count(health.Unreachable), 2
	if t.many && t.addr.IsPrivate() {
		least = 3
	}
	return n >= least && n == len(vs)
}

// decideFailing decides on an endpoint that fails for its region's own agents.
func decideFailing(failure vote, others votes, was Endpoint, rising time.Duration, now time.Time) Endpoint {
	switch failure.e.Reason.Kind() {
	case health.PastFailure:
		if was.State == health.Up {
			return was
		}
	case health.OpenFailure:
		upFor, least := max(overruleAfter, rising), len(others)/2+1
		if was.Overruled {
			// They overruled before. Agents that restarted since still agree, and half of the votes is enough: a thief and one broken way must not end it.
			upFor, least = 0, (len(others)+1)/2
		}
		if since := others.foundUpSince(failure, upFor, now); len(since) >= max(2, least) {
			e := since.seen(since.first(health.Up))
			e.Overruled, e.OwnFailure = true, failure.e.Reason.String()
			return e
		}
	}
	return failure.endpoint()
}

// seen returns the endpoint as a vote has it, and adds the names of all regions that agree to the reason.
func (vs votes) seen(v vote) Endpoint {
	e, m := v.endpoint(), vs.middle(v.e.State.Fails())
	e.Since, e.At = m.since(), m.at(m.e.Since)
	if e.State.Fails() {
		e.LoadAtFailure = vs.loadAtFailure()
	}
	e.Reason += ", seen from " + vs.regionsThatAgree(v)
	return e
}

// foundUpSince are the votes of regions that have found the endpoint up for some time, and with a check that began overruleAfter after its
// own agents found the failure. An endpoint that flaps works for its own agents now and then: the last time counts. Else it would be up again
// each time that it fails, until other regions see the failure, too.
func (vs votes) foundUpSince(failure vote, upFor time.Duration, now time.Time) (since votes) {
	failed := failure.at(max(failure.e.Since, failure.e.Good))
	for _, v := range vs {
		if v.e.State == health.Up && now.Sub(v.at(v.e.Since)) >= upFor && v.at(v.e.Good).Sub(failed) >= overruleAfter {
			since = append(since, v)
		}
	}
	return since
}
