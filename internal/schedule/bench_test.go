package schedule

import (
	"fmt"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func BenchmarkADecisionAmongThirtyNodes(b *testing.B) {
	for _, warm := range []int{1, 30} {
		for _, gap := range []time.Duration{time.Microsecond, 100 * time.Millisecond} {
			b.Run(fmt.Sprintf("loaded on %d/%v a token", warm, gap), func(b *testing.B) { benchmarkDecisions(b, warm, gap) })
		}
	}
}

func benchmarkDecisions(b *testing.B, warm int, gap time.Duration) {
	var nodes []*cluster.Node
	for i := range 30 {
		model := "other"
		if i < warm {
			model = "m"
		}
		nodes = append(nodes, slots(loaded(ready(cluster.NodeID(fmt.Sprint("node", i)), "m", "other"), model, 4096), 8))
	}
	v := cluster.NewView("node0", time.Time{}, nodes)
	s, err := New(Default(), DefaultQueue(), Deps{View: func() *cluster.View { return v }, Busy: func(string) int { return 0 }})
	if err != nil {
		b.Fatal(err)
	}
	r := prompt(1000)
	r.Canonical = "m:latest"
	b.ReportAllocs()
	for b.Loop() {
		lease, err := s.Acquire(b.Context(), r, nil)
		if err != nil {
			b.Fatal(err)
		}
		lease.Began()
		lease.Done(cluster.Outcome{Result: cluster.Answered, First: time.Millisecond, MeanGap: gap, PromptTokens: 250, OutputTokens: 10})
	}
}
