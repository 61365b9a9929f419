package placement_test

import (
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

func lends(bytes int64) change {
	return func(n *cluster.Node) { n.Lends = &cluster.Lends{Total: bytes, Free: bytes} }
}

func TestAModelThatFitsNowhereGetsAHeadNodeWithEnoughLentMemory(t *testing.T) {
	small := memory(16*gb, 12*gb)
	withGPU := func(n *cluster.Node) {
		n.Room = &cluster.Room{All: cluster.Memory{Total: 40 * gb, Free: 36 * gb}, Fast: cluster.Memory{Total: 24 * gb, Free: 24 * gb}}
	}
	for _, tc := range []struct {
		name  string
		nodes []*cluster.Node
		want  cluster.NodeID
		says  string // if there is no head node
	}{
		{"the largest machine leads", []*cluster.Node{node("a", small, lends(12*gb)), node("b", memory(32*gb, 30*gb)), node("c", small, lends(12*gb))}, "b", ""},
		{"the machine with the files leads", []*cluster.Node{node("a", small, lends(12*gb), with(right)), node("b", memory(32*gb, 30*gb), lends(20*gb)), node("c", small, lends(12*gb))}, "a", ""},
		{"a llama-server cannot lead", []*cluster.Node{node("a", memory(32*gb, 30*gb), ownLlama, lends(30*gb)), node("b", small)}, "b", ""},
		{"the cards of the lead count", []*cluster.Node{node("a", small, withGPU), node("b", small, lends(12*gb))}, "a", ""},
		{"nobody lends", []*cluster.Node{node("a", small), node("b", small)}, "", "no other node lends it memory"},
		{"a dead machine lends nothing", []*cluster.Node{node("a", small), node("b", small, lends(40*gb), condition(cluster.Dead))}, "", "no other node lends it memory"},
		{"too little together", []*cluster.Node{node("a", small, lends(12*gb)), node("b", small, lends(12*gb))}, "", "a has 14.9 GiB of memory, and other nodes lend 11.2 GiB"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			view := cluster.NewView("a", now, tc.nodes)
			got, err := placement.HeadNode(placement.Config{}, placement.Input{View: view, Now: now}, cluster.Desired{Name: "m", Digest: right, Replicas: 1}, 40*gb, nil)
			if got != tc.want || (err == nil) != (tc.says == "") || err != nil && !strings.Contains(err.Error(), tc.says) {
				t.Errorf("%q leads: %v", got, err)
			}
		})
	}
}

func TestAModelThatLlamaCppCannotReadGetsNoHeadNode(t *testing.T) {
	view := cluster.NewView("a", now, []*cluster.Node{node("a", memory(16*gb, 12*gb)), node("b", memory(32*gb, 30*gb), lends(30*gb))})
	desired, footprint := cluster.Desired{Name: "m", Digest: right, Replicas: 1}, &cluster.Footprint{OllamaOnly: "gptoss"}
	got, err := placement.HeadNode(placement.Config{}, placement.Input{View: view, Now: now}, desired, 40*gb, footprint)
	if err == nil || !strings.Contains(err.Error(), "gptoss") {
		t.Errorf("%q leads: %v", got, err)
	}
}
