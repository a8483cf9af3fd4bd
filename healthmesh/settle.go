package healthmesh

import (
	"context"
	"time"
)

// Settled waits until another node has sent its reports, or no seed has answered, or ctx ends. Then View is good enough to start with.
func (m *Mesh) Settled(ctx context.Context) {
	select {
	case <-m.loop.published.settled:
		m.awaitDirector(ctx)
		m.settleLists(ctx)
		m.settleChallenges(ctx)
	case <-m.stopped:
	case <-ctx.Done():
	}
}

// The wait of a director that starts, for another one.
const (
	directorWait = 500 * time.Millisecond // the round trips of a join. If no other director runs, the start takes so much longer
	directorPoll = 10 * time.Millisecond
)

// awaitDirector waits until another director is a member, if it can have lists or challenges. After a restart, the reports of agents can arrive before the join is done.
func (m *Mesh) awaitDirector(ctx context.Context) {
	if plan := m.loop.lists.plan(); !plan.Announces && plan.Challenges == nil || len(plan.Directors) == 1 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, directorWait)
	defer cancel()
	for ctx.Err() == nil && len(m.loop.challenges.directors()) == 0 {
		pause(ctx, directorPoll)
	}
}

// settleLists waits until a director that starts has the newest lists, or ctx ends. Otherwise it would deny names that exist. If no other director runs, its own lists
// are the best ones. If it has none, it waits for the agents.
func (m *Mesh) settleLists(ctx context.Context) {
	x := m.loop.lists
	if !x.plan().Announces {
		return
	}
	if len(x.store.Lists()) > 0 && len(m.loop.gossip.members.directors()) <= 1 {
		return
	}
	select {
	case <-x.store.Current():
		if len(x.store.Lists()) > 0 {
			return
		}
	case <-m.stopped:
	case <-ctx.Done():
	}
	select { // the other director may have lost its lists, too
	case <-m.stopped:
	case <-ctx.Done():
	}
}

// settleChallenges waits until a director that starts has the challenges of all others, or ctx ends. A certificate authority may ask it at once.
func (m *Mesh) settleChallenges(ctx context.Context) {
	x := m.loop.challenges
	if x.o.OnChallenges == nil || x.plan().Challenges == nil || len(x.directors()) == 0 {
		return
	}
	select {
	case <-x.current:
	case <-m.stopped:
	case <-ctx.Done():
	}
}
