package control

import (
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestAKeyForSomeModelsSeesTheNodeFieldsThatNameNoModel(t *testing.T) {
	n := &cluster.Node{StateFormat: 10, Incarnation: 2}
	n.HandsOff, n.Engine = true, &cluster.Engine{Ours: true, Folder: true}
	n.Models = []cluster.Model{{Name: "llama3", Made: true, Footprint: &cluster.Footprint{PerToken: 7}}}
	if got, want := string(marshal(nodeFor(ann, n).EngineState.Models)), string(marshal(n.Models)); got != want {
		t.Errorf("her model is %s, want %s", got, want)
	}
	got := nodeFor(ann, n)
	if got.StateFormat != 10 || got.Incarnation != 2 || !got.HandsOff || !got.Engine.Ours || !got.Engine.Folder {
		t.Errorf("the node is %s", marshal(got))
	}
}
