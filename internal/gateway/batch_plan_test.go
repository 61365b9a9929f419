package gateway

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestABatchExpectsAnEvictionByWhatItsModelNeedsWhenLoaded(t *testing.T) {
	const mib = 1 << 20

	// 32,768 tokens take 3.5 GiB.
	footprint := &cluster.Footprint{Weights: 600 * mib, PerToken: 112 << 10}
	for name, tc := range map[string]struct {
		model cluster.Model
		free  int64
		want  bool
	}{
		"room for the usual window":       {cluster.Model{Size: 600 * mib, Footprint: footprint}, 3000 * mib, false},
		"no room for a large window":      {cluster.Model{Size: 600 * mib, Footprint: footprint, OwnContext: 32768}, 3000 * mib, true},
		"a window that Ollama has fitted": {cluster.Model{Size: 600 * mib, Footprint: footprint, Context: 32768}, 3000 * mib, false},
		"no room for the reserve":         {cluster.Model{Size: 600 * mib}, 1500 * mib, true},
		"a model without a footprint":     {cluster.Model{Size: 600 * mib}, 3000 * mib, false},
	} {
		n := ollamaWith("a", "e", "1")
		n.Room = &cluster.Room{Fast: cluster.Memory{Total: 12000 * mib}}
		n.Loaded = []cluster.Loaded{{Name: "chat", VRAM: 12000*mib - tc.free}}

		engine := batchEngine{holder: cluster.Replica{Target: n.Main(), Model: tc.model}}
		if got := engine.mustEvict(); got != tc.want {
			t.Errorf("%s: mustEvict is %v, want %v", name, got, tc.want)
		}
	}
}
