package schedule

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestOnlyAFarLinkCountsInTheChoice(t *testing.T) {
	far := cluster.Link{RoundTrip: 40 * time.Millisecond, Bandwidth: 1e6, Far: true}
	for name, c := range map[string]struct {
		link   cluster.Link // to a, which has the model loaded
		loaded bool         // b has it loaded, too
		image  int
		want   string
	}{
		"a bad Wi-Fi changes nothing":      {cluster.Link{RoundTrip: time.Second, Bandwidth: 1e5}, true, 5e6, "a"},
		"the nearer of two equal machines": {far, true, 0, "b"},
		"far is sooner than loading":       {far, false, 0, "a"},
		"but not with a large picture":     {far, false, 5e6, "b"},
	} {
		b := ready("b", "m")
		if c.loaded {
			loaded(b, "m:latest", 4096)
		}
		s := scheduler(t, Default(), loaded(ready("a", "m"), "m:latest", 4096), b)
		s.deps.Link = func(id cluster.NodeID) cluster.Link { return map[cluster.NodeID]cluster.Link{"a": c.link}[id] }
		if e := s.Explain(&cluster.Claim{Model: "m", Infers: true, ImageBytes: c.image}); e.Chosen != c.want {
			t.Errorf("%s: want %s: %+v", name, c.want, e)
		}
	}
}
