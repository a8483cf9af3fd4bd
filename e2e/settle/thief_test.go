package settle

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/internal/testhelp"
)

// All regions are above their target. The thief of one region's key says that it is empty, but refuses guests. So the others try to pass on more and more of their own clients,
// and all come back. Then he takes guests. He may get the clients above the target, but no more.
func Test_a_thief_takes_no_clients_that_other_regions_have_room_for(t *testing.T) {
	testhelp.Long(t)
	const stolen = "me-central"
	for _, refused := range []health.Overflow{health.AllGuests, 0.9, 0.6} {
		t.Run(fmt.Sprint(refused), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := run(t, scenario{use: 0.88, end: event + 300, agents: 2, lies: func(s int, v *view.View) {
					r := v.Regions[stolen]
					if r.Load, r.Expected, r.Overflow = 0, 0, 0; s < event+90 {
						r.Overflow = refused
					}
				}})
				for i, region := range places {
					lowest := 1.0
					for _, loads := range r.loads[event:] {
						lowest = min(lowest, loads[i])
					}
					if t.Logf("%s: at least %.2f", region.Name, lowest); region.Name != stolen && lowest < 0.8*target {
						t.Errorf("the load of %s falls from 88 %% to %.0f %%", region.Name, 100*lowest)
					}
				}
			})
		})
	}
}

// The thief says that the clients of his region cause far more load than they do, or far less. Then the region fails. The others must do as well as after an honest failure.
func Test_a_thief_gives_his_clients_no_false_weight(t *testing.T) {
	testhelp.Long(t)
	const stolen, fails = "ap-south", event + 60
	for _, factor := range []float64{0.1, 5} {
		t.Run(fmt.Sprint(factor), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				own := 0.0
				r := run(t, scenario{use: 0.55, end: fails + 450, down: func(s int) string { return failing(stolen)(s - fails + event) }, lies: func(_ int, v *view.View) {
					v.Regions[stolen].Expected *= factor
					for _, r := range v.Regions {
						own = max(own, r.Overflow.Own())
					}
				}})
				if r.check(t, unlucky); own > 0.05 {
					t.Errorf("a region passes on %.0f %% of its own clients, although there is room for them", 100*own)
				}
			})
		})
	}
}
