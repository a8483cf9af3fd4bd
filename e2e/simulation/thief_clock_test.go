package simulation

import (
	"strings"
	"testing"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/wire"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// Region eu-west has answered with errors for minutes, and has left the answers. The thief reports in the names of us-east's agents, with a clock that shows 1970. First he
// says that us-east works, and then that it fails. If this failure counts as the first one, the guard brings eu-west back.
func Test_a_false_clock_brings_no_failing_region_back(t *testing.T) {
	testhelp.Long(t)
	attackedAt(t, 0.6, 2, []int{2, 2, 2, 2}, 20*time.Millisecond, func(t *testing.T, s *simulation) {
		x := s.thief(t, 0, "10.9.9.9", "us-east")
		defer x.stop()
		s.pass(90*time.Second, nil)
		s.answerErrors(1)
		s.pass(4*time.Minute, nil)
		if got := s.answering(s.nodes[0], www); strings.Contains(got, "eu-west") {
			t.Fatalf("before the attack, the answers have %s", got)
		}
		life := uint64(time.Now().UnixMilli())
		for second := range 30 {
			for _, a := range s.agentsOf(0) {
				r, _, _, _ := wire.DecodeReport(x.honestly(func(e *simEndpoint) health.State {
					if e.region == 0 && second >= 5 {
						return health.Down
					}
					return health.Up
				})[6:])
				r.Agent, r.Incarnation, r.Ahead = a.name, life, life
				for i := range r.Endpoints {
					r.Endpoints[i].Reason = health.Reason{Code: health.ReasonMinLive} // other regions cannot overrule this
				}
				p := &wire.Part{Raw: x.as.Sign(wire.ContextReport, r.Encode(nil)), At: time.Now()}
				x.tell(s.nodes[0].addr(), append([]byte{8}, wire.EncodeReport(p, p.At)...))
			}
			s.pass(time.Second, nil)
		}
		for _, d := range s.nodes[:s.directors] {
			if got := s.answering(d, www); strings.Contains(got, "eu-west") {
				t.Errorf("eu-west answers with errors, and %s answers with %s", d.name, got)
			}
		}
	})
}
