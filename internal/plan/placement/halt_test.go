package placement_test

import (
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func TestAHaltedPlacementCopiesAndRemovesNothing(t *testing.T) {
	type nodes = []*cluster.Node
	type ids = []cluster.NodeID
	has, used := with(right), loaded(time.Minute)
	dead := condition(cluster.Dead)
	var cfg placement.Config

	for name, c := range map[string]struct {
		desired cluster.Desired
		others  nodes // beside the node x, whose copy is stopped
		named   ids
	}{
		"a count":              {want(2), nodes{gpuNode("a", 24, has), gpuNode("spare", 24)}, nil},
		"every node":           {want(cluster.EveryNode), nodes{gpuNode("a", 24, has)}, nil},
		"an added node":        {want(2, also("x")), nodes{gpuNode("a", 24, has)}, nil},
		"named nodes":          {want(2, only("a", "x")), nodes{gpuNode("a", 24, has)}, ids{"a"}},
		"a move":               {want(2, only("b", "x")), nodes{gpuNode("a", 24, has), gpuNode("b", 24, has)}, ids{"a", "b"}},
		"a much faster node":   {want(2), nodes{gpuNode("a", 0, has, used)}, ids{"a"}},
		"a better GPU":         {want(2), nodes{gpuNode("a", 6, has, used), gpuNode("b", 6, has)}, ids{"a", "b"}},
		"an offline holder":    {want(2), nodes{gpuNode("a", 24, has), gpuNode("b", 24, has, dead)}, ids{"a", "b"}},
		"intermittent holders": {want(2), nodes{gpuNode("a", 24, has, intermittent), gpuNode("b", 24, has, intermittent)}, ids{"a", "b"}},
	} {
		t.Run(name, func(t *testing.T) {
			during := input(c.desired, append(slices.Clone(c.others), gpuNode("x", 24, fetching("m:latest", right)))...)
			if got := placement.Awaited(cfg, during, c.desired); !slices.Equal(got, ids{"x"}) {
				t.Errorf("awaited nodes: got %v, want x", got)
			}

			halted, ok := placement.Halt(cfg, during, c.desired, ids{"x"}, nil)
			if !ok || !slices.Equal(halted.Nodes, c.named) {
				t.Errorf("got the nodes %v and %v, want %v", halted.Nodes, ok, c.named)
			}
			after := input(halted, append(slices.Clone(c.others), gpuNode("x", 24))...)
			if got := summary(placement.Plan(cfg, after)); len(got) > 0 {
				t.Errorf("got the plan %v, want none", got)
			}
		})
	}
}
