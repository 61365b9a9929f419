package schedule

import (
	"fmt"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAShortRequestLooksOnlyAtEnginesWithTheModelLoaded(t *testing.T) {
	silent := func(n *cluster.Node) { n.Engine.Condition = cluster.EngineSilent }
	for _, tc := range []struct {
		name          string
		tokens, bytes int
		change        func(*cluster.Node)
		lookedAt      int
		warmAnswers   bool
	}{
		{"a short one", 2, 10, func(*cluster.Node) {}, 1, true},
		{"a long answer", 2000, 10, func(*cluster.Node) {}, 30, true},
		{"a prompt that does not fit there", 2, 100_000, func(*cluster.Node) {}, 30, false},
		{"a silent engine", 2, 10, silent, 30, false},
	} {
		nodes := []*cluster.Node{with(loaded(ready("warm", "m"), "m", 4096), tc.change)}
		for i := range 29 {
			nodes = append(nodes, ready(cluster.NodeID(fmt.Sprint("cold", i)), "m"))
		}
		s, r := scheduler(t, Default(), nodes...), prompt(tc.bytes)
		r.MaxTokens = tc.tokens
		lease, err := s.Acquire(t.Context(), r, nil)
		if err != nil {
			t.Fatal(err)
		}
		if len(s.engines) != tc.lookedAt || (lease.Node.ID == "warm") != tc.warmAnswers {
			t.Errorf("%s: looked at %d engines, and chose %s", tc.name, len(s.engines), lease.Name())
		}
		lease.Done(cluster.Outcome{})
	}
}
