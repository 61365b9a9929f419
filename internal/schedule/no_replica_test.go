package schedule

import (
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/cluster/abilitytest"
)

func TestALlamaServerDoesNotResumeAFallbackProvidersModel(t *testing.T) {
	const path = "/v1/chat/completions"
	node := &cluster.Node{ID: "a", Condition: cluster.Alive, State: cluster.Active}
	node.Engine = &cluster.Engine{Kind: cluster.LlamaServer, Abilities: abilitytest.Of(cluster.LlamaServer), Condition: cluster.EngineReady, Routes: []string{path}}
	node.Models = []cluster.Model{{Name: "own"}}
	node.OtherEngines = []cluster.EngineState{{
		Engine: &cluster.Engine{Name: "provider", Kind: cluster.OpenAI, Abilities: abilitytest.Of(cluster.OpenAI), Condition: cluster.EngineReady, Fallback: &cluster.Fallback{}},
		Models: []cluster.Model{{Name: "remote"}},
	}}
	v := cluster.NewView("a", time.Time{}, []*cluster.Node{node})
	for model, want := range map[string]bool{"remote": false, "any other name": true} {
		claim := &cluster.Claim{Path: path, Model: model, Pinned: true, Purpose: cluster.ForTakeover}
		if _, found := engineFor(v, claim, nil, false); found != want {
			t.Errorf("the llama-server resumes %q: %v, want %v", model, found, want)
		}
	}
}
