package workloads

import (
	"fmt"
	"testing"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/schedule"
)

func TestWrongRestoredSpeedsDoLittleHarm(t *testing.T) {
	testenv.Tier(t, "long")
	for name, falsify := range map[string]func(slower, faster *schedule.Speed){
		"swapped":                       func(slower, faster *schedule.Speed) { slower.Node, faster.Node = faster.Node, slower.Node },
		"the slower node seems instant": func(slower, _ *schedule.Speed) { slower.Token, slower.Prefill = 1e-6, 1e-9 },
		"the faster node has a new GPU": func(_, faster *schedule.Speed) { faster.Token, faster.Prefill = 0.4, 0.02 },
		"a minute for a token":          func(_, faster *schedule.Speed) { faster.Token = 60 },
		"ten minutes for a load":        func(_, faster *schedule.Speed) { faster.Load = 600 },
	} {
		for _, users := range []int{1, 4} {
			t.Run(fmt.Sprintf("%s/%d users", name, users), func(t *testing.T) {
				d := fixedDraw(1, gpus(3, 1)).add(clients{count: users, requests: 150, pause: 10})
				speeds := []schedule.Speed{
					{Node: "0", Model: "m0:latest", Token: 0.06, Prefill: 0.0015, Load: 10},
					{Node: "1", Model: "m0:latest", Token: 0.02, Prefill: 0.0005, Load: 10},
				}
				falsify(&speeds[0], &speeds[1])
				ours := playTapped(t, d, func(s *schedulers) { s.members[0].Restore(speeds) })
				wantRatio(t, ours, leastConnections(t, d), tolerated)
			})
		}
	}
}

// The second model is used only at first, so nothing corrects what the first one's samples do to its speed.
func TestLearnedSpeedsDoNotDrift(t *testing.T) {
	testenv.Tier(t, "long")
	for _, period := range []float64{10, 100} {
		for _, users := range []int{1, 4} {
			d := fixedDraw(2, gpus(1)).during(flapping(0, period, 8000)...)
			d.machines[0].slots = users
			d.add(clients{count: 1, requests: 5, model: 1}).add(clients{count: users, requests: 600, begin: 100, pause: 5})
			inEachFormat(t, fmt.Sprintf("flapping every %v s/%d users", period, users), d, func(t *testing.T) {
				var entry *member
				playTapped(t, d, func(s *schedulers) { entry = s.members[0] })
				speeds, truth := entry.Speeds(), d.models[0]
				if len(speeds) != len(d.models) {
					t.Errorf("learned speeds: %v", speeds)
				}
				plausible := func(ratio float64) bool { return ratio > 0.1 && ratio < 5 }
				for _, s := range speeds {
					if token, prefill := s.Token/truth.gap, s.Prefill/truth.prefill; !plausible(token) || !plausible(prefill) {
						t.Errorf("%s: learned %.2g times the true token time, and %.2g times the prefill", s.Model, token, prefill)
					}
				}
			})
		}
	}
}
