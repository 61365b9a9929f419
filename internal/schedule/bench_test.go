package schedule

import (
	"fmt"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func BenchmarkAnArrivalThatFindsRoom(b *testing.B) {
	var nodes []*cluster.Node
	for i := range 8 {
		nodes = append(nodes, slots(loaded(ready(cluster.NodeID(fmt.Sprint("node", i)), "m"), "m", 4096), 8))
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
		lease.Done(cluster.Outcome{Result: cluster.Answered, First: time.Millisecond, MeanGap: time.Millisecond, PromptTokens: 250, OutputTokens: 10})
	}
}
