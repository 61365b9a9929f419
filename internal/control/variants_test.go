package control

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestVariantsAreNoConflictButTwoVersionsOfOneAre(t *testing.T) {
	holder := func(name, digest, runner string) *cluster.Node {
		return &cluster.Node{ID: cluster.NodeID(name), Name: name, Models: []cluster.Model{{Name: "q", Digest: digest, Runner: runner}}}
	}
	mac, pc := holder("mac", "a", cluster.MLX), holder("pc", "b", "llamacpp")
	for _, c := range []struct {
		third *cluster.Node
		want  bool
	}{
		{holder("server", "b", "ggml"), false},
		{holder("air", "a", cluster.MLX), false},
		{holder("server", "c", "ggml"), true},
		{holder("air", "c", cluster.MLX), true},
	} {
		list := collectModels(cluster.NewView("", time.Time{}, []*cluster.Node{mac, pc, c.third}), cluster.NewState())
		if len(list) != 1 || list[0].Conflict != c.want {
			t.Errorf("with %s on %s: %+v", c.third.Models[0].Digest, c.third.Name, list)
		}
	}
}
