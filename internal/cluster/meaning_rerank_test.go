package cluster

import (
	"slices"
	"testing"
	"time"
)

func TestAnEngineThatReranksItselfKeepsItsRequests(t *testing.T) {
	const route = "/v1/rerank"
	routes := []string{route}
	ollama := &Node{
		ID: "a", Name: "a", Condition: Alive,
		Engine: &Engine{Kind: Ollama, Abilities: abilitiesOf(Ollama), Emulated: routes},
		Models: []Model{{Name: "m:latest", Digest: "1", Reranker: "copy"}, {Name: "other:latest", Digest: "2", Reranker: "copy"}},
	}

	for name, held := range map[string]Model{"the same weights": {Name: "m:latest", Weights: "1"}, "unknown weights": {Name: "m:latest"}} {
		llama := &Node{
			ID: "b", Name: "b", Condition: Alive,
			Engine: &Engine{Kind: LlamaServer, Routes: routes}, Models: []Model{held},
		}
		v := NewView("a", time.Time{}, []*Node{ollama, llama})

		r := &Request{Model: "m", Path: route, Accepts: ExactModel}
		var got []NodeID
		for _, holder := range v.Holders("m") {
			if v.Meaning(r).Fit(holder, r) != Unfit {
				got = append(got, holder.Node.ID)
			}
		}
		if !slices.Equal(got, []NodeID{"b"}) {
			t.Errorf("with %s, got the nodes %v, want only the llama-server's", name, got)
		}
		if implied, several := v.OnlyModel(route); implied != "m:latest" || several {
			t.Errorf("with %s, got %q for a request without a model, want the llama-server's", name, implied)
		}
	}
}
