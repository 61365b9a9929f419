package cluster

import (
	"slices"
	"testing"
	"time"
)

func TestBothVersionsServeDuringAnUpdate(t *testing.T) {
	holder := func(id NodeID, digest string, placed bool, fetches ...Fetch) *Node {
		return &Node{
			ID: id, Name: string(id), Condition: Alive, State: Active, Fetches: fetches,
			Engine: &Engine{Kind: Ollama, Abilities: abilitiesOf(Ollama), Condition: EngineReady}, Models: []Model{{Name: "m:latest", Digest: digest, Placed: placed}},
		}
	}
	update := Fetch{Name: "http://m", Digest: "new"}
	for name, c := range map[string]struct {
		nas, pc *Node
		accepts Accepts
		want    []NodeID
	}{
		"the entry node is first": {holder("nas", "new", true), holder("pc", "old", true, update), ChosenModel, []NodeID{"nas", "pc"}},
		"the entry node is last":  {holder("nas", "old", false, update), holder("pc", "new", true), ChosenModel, []NodeID{"nas", "pc"}},
		"embeddings never mix":    {holder("nas", "new", true), holder("pc", "old", true, update), ExactModel, []NodeID{"nas"}},
		"a user's version stays":  {holder("nas", "new", true), holder("pc", "old", false), ChosenModel, []NodeID{"nas"}},
	} {
		v := NewView("nas", time.Now(), []*Node{c.nas, c.pc})
		v.Desired = map[string]string{"m:latest": "new"}
		r := &Request{Model: "m", Path: "/api/chat", Accepts: c.accepts}
		var serving []NodeID
		for _, replica := range v.Holders("m:latest") {
			if v.Meaning(r).Fit(replica, r) == Shares {
				serving = append(serving, replica.Node.ID)
			}
		}
		if !slices.Equal(serving, c.want) {
			t.Errorf("%s: %v serve, want %v", name, serving, c.want)
		}
	}
}
