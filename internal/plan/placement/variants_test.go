package placement_test

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// withMLX adds the variant of m for MLX, which the cluster has placed.
func withMLX(digest string) change {
	return func(n *cluster.Node) {
		with(digest)(n)
		n.Models[len(n.Models)-1].Runner = cluster.MLX
	}
}

func TestAVariantCountsAsAReplicaAndStays(t *testing.T) {
	stale := strings.Repeat("c", 64)
	pc, air := func() *cluster.Node { return node("pc", with(right), server) }, node("air", withMLX(wrong), mac)
	for name, c := range map[string]struct {
		in   placement.Input
		plan []string
	}{
		"two copies are there":       {input(want(2), pc(), air, node("c")), nil},
		"a third one is made":        {input(want(3), pc(), air, node("c")), []string{"fetch c M"}},
		"it is no surplus":           {input(want(1), pc(), air), nil},
		"it makes no GGUF a surplus": {input(want(2), pc(), node("b", with(right)), node("air", withMLX(wrong), mac, addedByUser)), nil},
		"a third GGUF is a surplus":  {input(want(2), pc(), node("b", with(right)), node("c", with(right), disk(gb)), air), []string{"remove c m:latest"}},
		"an old GGUF is removed":     {input(want(2), pc(), air, node("c", with(stale))), []string{"remove c m:latest"}},
		"every node, and pinned":     {input(want(cluster.EveryNode, pinned), pc(), air), nil},
		"the MLX is agreed":          {input(want(2), node("air", withMLX(right), mac), node("pc", with(wrong), server)), nil},
		"the GGUF has not come yet":  {input(want(1), air, node("pc", server)), []string{"fetch pc M"}},
		"it is loaded too":           {input(want(2, preloaded), node("pc", with(right), loaded(0)), air), []string{"load air m:latest"}},
		"its machine is excluded":    {input(want(1, only("pc")), pc(), air), []string{"remove air m:latest"}},
		"the model is deleted":       {input(want(2, deleted), pc(), air), []string{"remove air m:latest", "remove pc m:latest"}},
	} {
		t.Run(name, func(t *testing.T) { expect(t, c.in, c.plan...) })
	}
}

func TestNoMachineGetsAVariantThatItCannotRun(t *testing.T) {
	intel := func(n *cluster.Node) { n.OS, n.Arch = "darwin", "amd64" }
	docker := func(n *cluster.Node) { n.Engine.Contained = true }
	runsMLX := func(n *cluster.Node) { n.Models = []cluster.Model{{Name: "other", Digest: wrong, Runner: cluster.MLX}} }
	rtx := oneGPU(24*gb, 24*gb)
	for name, c := range map[string]struct {
		b           *cluster.Node
		named, gets bool
	}{
		"a Mac":                            {node("b", mac), false, true},
		"a server":                         {node("b", server), true, false},
		"a Mac with an Intel processor":    {node("b", intel), false, false},
		"Docker on a Mac":                  {node("b", mac, docker), false, false},
		"a llama-server on a Mac":          {node("b", mac, ownLlama), true, false},
		"a PC":                             {node("b", rtx), false, false},
		"a named PC may have MLX for CUDA": {node("b", rtx), true, true},
		"a PC that has shown MLX":          {node("b", rtx, runsMLX), false, true},
	} {
		t.Run(name, func(t *testing.T) {
			w, plan := want(2), []string(nil)
			if c.named {
				w.Also = []cluster.NodeID{"b"}
			}
			if c.gets {
				plan = []string{"fetch b M"}
			}
			expect(t, input(w, node("a", withMLX(right), mac), c.b), plan...)
		})
	}
}
