package felt

import (
	"encoding/json"
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/nearcast/nearcast/e2e/lab"
	"github.com/nearcast/nearcast/internal/testhelp"
	"github.com/nearcast/nearcast/steer"
)

// Two regions in each answer send the people of the world farther. This test prints how much farther.
func TestDistance(t *testing.T) {
	testhelp.Long(t)
	bin := filepath.Join(t.TempDir(), "nearcast")
	if err := lab.Build("../..", bin); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(bin, "simulate", "-c", "testdata/distance/nearcast.yaml", "--json").Output()
	var all []steer.Forecast
	if err == nil {
		err = json.Unmarshal(out, &all)
	}
	if err != nil {
		t.Fatal(err)
	}
	rows := [][]string{{"`answers`", "`band_km`", "people with only one region", "average distance"}}
	var distances, singles []float64
	for _, f := range all {
		var answers, band int
		if _, err := fmt.Sscanf(f.Service, "answers%d-band%d.", &answers, &band); err != nil {
			t.Fatal(f.Service, err)
		}
		km := 0.0
		for _, r := range f.Regions {
			km += r.After * r.KM
		}
		if answers == 1 {
			f.Single = 1
		}
		distances, singles = append(distances, math.Round(km/100)), append(singles, -f.Single) // the forecast uses a sample of networks
		rows = append(rows, []string{fmt.Sprint(answers), fmt.Sprint(band), fmt.Sprintf("%.0f %%", 100*f.Single), lab.Thousands(10*int(math.Round(km/10))) + " km"})
	}
	if !slices.IsSorted(distances) || !slices.IsSorted(singles) {
		t.Error("a wider band must give more people two regions, and a longer distance")
	}
	publish(t, map[string]string{"distance": lab.Table(rows)}, nil)
}
