package placement_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// pullMany places new models of 4 GB one after the other, and returns how many each node got.
func pullMany(t *testing.T, models int, nodes []*cluster.Node) (counts []int) {
	t.Helper()
	for m := range models {
		w := cluster.Desired{Name: nameOf(m), Digest: digestOf(m, 0), Replicas: 2}
		in := input(w, slices.Clone(nodes)...)
		chosen, _, err := placement.Choose(placement.Config{}, in, w, 4*gb, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, id := range chosen {
			if m%2 == 0 {
				named(w.Name, w.Digest, 4*gb)(in.View.Node(id))
			} else {
				fetching(w.Name, w.Digest)(in.View.Node(id))
			}
		}
	}
	for _, n := range nodes {
		counts = append(counts, len(n.Models)+len(n.Fetches))
	}
	return counts
}

func TestEqualNodesShareTheModels(t *testing.T) {
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 2))
		var nodes []*cluster.Node
		for i := range 6 {
			n := node(fmt.Sprint("n", i), memory(32*gb-r.Int64N(gb/10), r.Int64N(30*gb)), disk(60*gb+r.Int64N(900*gb)), slots(r.IntN(3), 2))
			if seed%2 == 0 {
				oneGPU(16<<30-r.Int64N(64<<20), r.Int64N(16*gb))(n)
			}
			nodes = append(nodes, n)
		}
		if got := pullMany(t, 6, nodes); !slices.Equal(got, []int{2, 2, 2, 2, 2, 2}) {
			t.Fatalf("seed %d: the nodes hold %v models", seed, got)
		}
	}
}

func TestSharingKeepsTheBestGPUAndSparesSlowNodes(t *testing.T) {
	nodes := []*cluster.Node{
		node("a", oneGPU(12*gb, 12*gb)), node("b", oneGPU(12*gb, 12*gb)), node("best", oneGPU(24*gb, gb)), node("cpu", server),
	}
	if got := pullMany(t, 6, nodes); !slices.Equal(got, []int{3, 3, 6, 0}) {
		t.Errorf("with GPUs, the nodes hold %v models", got)
	}
	nodes = []*cluster.Node{node("a", memory(32*gb, 30*gb)), node("b"), node("c"), node("tiny", memory(8*gb, 7*gb))}
	if got := pullMany(t, 6, nodes); !slices.Equal(got, []int{4, 4, 4, 0}) {
		t.Errorf("without GPUs, the nodes hold %v models", got)
	}
}
