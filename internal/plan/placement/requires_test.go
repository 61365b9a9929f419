package placement_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func tooOld(n *cluster.Node) { n.Engine.Version = "0.33.0" }

// withNew adds the desired replica, which requires Ollama 0.40.
func withNew(n *cluster.Node) {
	with(right)(n)
	n.Models[len(n.Models)-1].Requires = "0.40.0"
}

func TestNoReplicaGoesToAnOllamaThatIsTooOld(t *testing.T) {
	type nodes = []*cluster.Node
	current := upgraded(24 * time.Hour)
	for name, c := range map[string]struct {
		want  cluster.Desired
		nodes nodes
		done  string
	}{
		"a repair":          {want(2), nodes{node("a", withNew), node("b", tooOld), node("c")}, "fetch c"},
		"no other node":     {want(2), nodes{node("a", withNew), node("b", tooOld)}, ""},
		"a named node":      {want(2, also("b")), nodes{node("a", withNew), node("b", tooOld)}, ""},
		"a faster node":     {want(1), nodes{node("a", withNew, loaded(time.Minute), server), node("b", tooOld, current, oneGPU(24*gb, 24*gb))}, ""},
		"the night":         {want(2), nodes{node("a", withNew, intermittent), node("b", tooOld, current), node("c", withNew, intermittent)}, ""},
		"an update":         {want(2), nodes{node("a", withNew), node("b", tooOld, with(wrong)), node("c")}, "fetch c"},
		"a pinned update":   {want(1, pinned), nodes{node("a", withNew), node("b", tooOld, with(wrong))}, ""},
		"an excluded node":  {want(1, only("a")), nodes{node("a", withNew), node("b", tooOld, with(wrong))}, "remove b"},
		"after its upgrade": {want(2), nodes{node("a", withNew), node("b", with(wrong))}, "fetch b"},
	} {
		if got := settle(t, c.want, c.nodes); got != c.done {
			t.Errorf("%s: %q, want %q", name, got, c.done)
		}
	}
}

func TestAPullNamesTheNodeThatNeedsAnUpgrade(t *testing.T) {
	in := input(want(2), node("a"), node("b", tooOld), node("c", tooOld), node("d", tooOld, memory(gb, gb)))
	in.Requires = "0.40.0"
	nodes, _, err := placement.Choose(placement.Config{}, in, want(2), 4*gb, nil)
	if !slices.Equal(nodes, []cluster.NodeID{"a"}) || err == nil || !strings.Contains(err.Error(), "b: needs Ollama 0.40.0 or newer, has 0.33.0") {
		t.Errorf("chosen: %v: %v", nodes, err)
	}
	got := placement.Warnings(placement.Config{}, in, want(2), 4*gb, nil, nodes)
	if !slices.Equal(got, []string{"M requires Ollama 0.40.0 or newer: upgrade Ollama on b (0.33.0)"}) {
		t.Errorf("warnings: %q", got)
	}
	if got := placement.Warnings(placement.Config{}, in, want(1), 4*gb, nil, nodes); got != nil {
		t.Errorf("warnings about nodes that are not needed: %q", got)
	}

	kept := placement.Kept(placement.Config{}, input(want(1), node("a", withNew), node("b", tooOld, with(wrong))), want(1))
	if len(kept) != 1 || !strings.Contains(kept[0].Why, "too old") {
		t.Errorf("kept: %+v", kept)
	}
}
