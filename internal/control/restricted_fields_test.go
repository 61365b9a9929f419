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

func TestAKeyForSomeModelsSeesThatTheKVCacheIsOn(t *testing.T) {
	for trouble, want := range map[string]string{"": "", "secret:latest cannot be restored": reasonHidden} {
		got := nodeFor(ann, &cluster.Node{PromptCache: &cluster.PromptCache{Files: 2, Trouble: trouble}}).PromptCache
		if got == nil || got.Files != 2 || got.Trouble != want {
			t.Errorf("with the trouble %q, the cache is %+v", trouble, got)
		}
	}
}
