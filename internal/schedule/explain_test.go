package schedule

import (
	"math"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestNobodyIsSaidToAnswerWithASplitModelThatCannotRun(t *testing.T) {
	for spread, chosen := range map[string]string{"about 6 tokens a second over a and b": "a", cluster.CannotRunNow + "2 GB are missing": ""} {
		a := ready("a", "m")
		a.Models[0].Spread, a.Models[0].CannotRun = spread, chosen == ""
		if e := scheduler(t, Default(), a, ready("b")).Explain(&cluster.Claim{Model: "m"}); e.Chosen != chosen || e.Reason != spread {
			t.Errorf("%q: %q because %q", spread, e.Chosen, e.Reason)
		}
	}
}

func TestAnExplanationHasTheLinkAndTheRisk(t *testing.T) {
	risky := loaded(ready("a", "m"), "m:latest", 4096)
	risky.Risk = 0.5
	s := scheduler(t, Default(), risky, loaded(ready("b", "m"), "m:latest", 4096))
	s.deps.Link = func(id cluster.NodeID) cluster.Link {
		return map[cluster.NodeID]cluster.Link{"b": {RoundTrip: 2 * time.Millisecond}}[id]
	}
	c := s.Explain(&cluster.Claim{Model: "m", Infers: true}).Candidates
	if c[0].Link != "0s" || math.Abs(c[0].Risk-riskCosts*0.5) > 1e-9 || c[1].Link != "2ms" || c[1].Risk != 0 {
		t.Errorf("%+v", c)
	}
}
