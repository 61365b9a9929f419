package schedule

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// besideTower is one user on the node "self", which has the model loaded. The node "tower" has it on disk, and has VRAM for one model.
type besideTower struct {
	gap    time.Duration                          // for a token on the tower; "self" needs 100 ms
	change func(tower *cluster.Node, request int) // gives the tower its state before a request
}

// play returns the reasons that Explain gave for the requests that went to the tower.
func (b besideTower) play(t *testing.T) (reasons []string) {
	node := func(id cluster.NodeID) *cluster.Node {
		n := slots(ready(id, "m", "other"), 1)
		n.Models[0].Size, n.Models[1].Size = 8e9, 8e9
		n.Room = &cluster.Room{All: cluster.Memory{Total: 64e9}, Fast: cluster.Memory{Total: 12e9}}
		n.Accelerators = []cluster.Accelerator{{Maker: cluster.NVIDIA, Use: cluster.Expected}}
		return n
	}
	synctest.Test(t, func(t *testing.T) {
		var view *cluster.View
		s, err := New(Default(), DefaultQueue(), Deps{
			View: func() *cluster.View { return view },
			Wake: func(*cluster.Node) { t.Fatal("the tower was woken") },
		})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 300 {
			self, tower := node("self"), node("tower")
			keepInVRAM(self, "m", 5*time.Minute)
			b.change(tower, i)
			view = cluster.NewView("self", time.Now(), []*cluster.Node{self, tower})
			explained := s.Explain(prompt(400))
			lease, err := s.Acquire(t.Context(), prompt(400), nil)
			if err != nil {
				t.Fatal(err)
			}
			if lease.Node.Name != explained.Chosen {
				t.Fatalf("request %d went to %s, but Explain chose %q", i, lease.Node.Name, explained.Chosen)
			}
			gap := 100 * time.Millisecond
			if lease.Node.ID == tower.ID {
				gap, reasons = b.gap, append(reasons, explained.Reason)
			}
			time.Sleep(101 * gap)
			lease.Done(cluster.Outcome{Result: cluster.Answered, PromptTokens: 100, OutputTokens: 100,
				First: gap, Prefill: gap, Eval: 100 * gap, Total: 101 * gap, MeanGap: gap})
		}
	})
	return reasons
}

func keepInVRAM(n *cluster.Node, model string, keepAlive time.Duration) {
	n.Loaded = []cluster.Loaded{{Name: model, Size: 8e9, VRAM: 8e9, ContextLength: 4096, ExpiresAt: time.Now().Add(keepAlive)}}
}

func TestExplorationLeavesAProtectedNodeAlone(t *testing.T) {
	const forever = 100 * 365 * 24 * time.Hour
	for name, change := range map[string]func(*cluster.Node, int){
		"asleep":                 func(n *cluster.Node, _ int) { n.Condition, n.Asleep, n.Sleep = cluster.Dead, true, &cluster.Sleep{} },
		"unavailable":            func(n *cluster.Node, _ int) { n.Unavailable = "on battery" },
		"a model is pinned":      func(n *cluster.Node, _ int) { keepInVRAM(n, "other", forever) },
		"its owner uses a model": func(n *cluster.Node, _ int) { keepInVRAM(n, "other", 5*time.Minute) },
		"a preloaded model has a client's keep-alive": func(n *cluster.Node, _ int) {
			n.Preload = []string{"other:latest"}
			keepInVRAM(n, "other", time.Until(time.Now().Truncate(time.Hour).Add(time.Hour)))
		},
		"a model is preloaded in place of ours": func(n *cluster.Node, request int) {
			model := "other:latest"
			if request == 0 {
				model, n.State = "m:latest", cluster.Drained
			}
			n.Preload = []string{model}
			keepInVRAM(n, model, forever)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if reasons := (besideTower{100 * time.Millisecond, change}).play(t); len(reasons) > 0 {
				t.Errorf("the tower got %d requests, the first one because %q", len(reasons), reasons[0])
			}
		})
	}
}

func TestExplainSaysInOneLineWhyANodeIsExplored(t *testing.T) {
	reasons := besideTower{200 * time.Millisecond, func(*cluster.Node, int) {}}.play(t)
	for _, want := range []string{"loading the model", "has become faster"} {
		if !slices.ContainsFunc(reasons, func(reason string) bool { return strings.Contains(reason, want) }) {
			t.Errorf("no reason contains %q: %q", want, reasons)
		}
	}
	for _, reason := range reasons {
		if len(reason) > 100 || strings.Contains(reason, "\n") {
			t.Errorf("%q is more than a line", reason)
		}
	}
}
