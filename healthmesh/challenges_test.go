package healthmesh

import (
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
)

func Test_other_updates_do_not_put_off_the_limit_of_a_challenge(t *testing.T) {
	t.Parallel()
	o := director("a")
	o.Plan, o.OnChallenges = planFor("us"), func([]health.Challenge) {}
	o.Plan.Challenges = []string{"a.", "b."}
	a := start(t, o)
	other := director("takes-another-zone", a)
	other.Plan, other.OnChallenges = planFor("us"), o.OnChallenges
	other.Plan.Challenges = []string{"b."}
	start(t, other)
	a.eventually("the other director is a member", func(*view.View) bool { return len(a.loop.challenges.directors()) == 1 })

	result := make(chan error, 1)
	go func() {
		result <- a.Challenge([]health.ChallengeChange{{Challenge: health.Challenge{Name: "_acme-challenge.a.", Text: "1"}}}, 3*resendPause)
	}()
	for end := time.Now().Add(20 * time.Second); len(result) == 0; time.Sleep(time.Millisecond) {
		if err := a.Challenge([]health.ChallengeChange{{Challenge: health.Challenge{Name: "_acme-challenge.b."}, Remove: true}}, time.Second); err != nil || time.Now().After(end) {
			t.Fatalf("the first update still waits; the last one got %v", err)
		}
	}
	if <-result == nil {
		t.Error("no error, although a director does not serve the challenge")
	}
}
