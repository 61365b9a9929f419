package cluster

import (
	"slices"
	"testing"
	"time"
)

func TestTheBarFromFallbackProvidersIsStoredAmongThePatterns(t *testing.T) {
	for _, models := range [][]string{nil, {"*"}, {"llama*"}, {"*", "qwen3"}} {
		for _, barred := range []bool{false, true} {
			stored := JoinNoFallback(models, barred)
			if got, is := SplitNoFallback(stored); is != barred || !slices.Equal(got, models) {
				t.Errorf("%q, barred %v comes back as %q, %v", models, barred, got, is)
			}
			if why := (UserRights{Name: "ann", Role: RoleUser, Models: stored}).malformed(); why != "" {
				t.Errorf("%q: %s", stored, why)
			}
			for _, name := range []string{"llama3", "hf.co/a/b:q4"} {
				if (Caller{Models: stored}).MayUse(name) != (Caller{Models: models}).MayUse(name) {
					t.Errorf("the bar in %q changes the right to %s", stored, name)
				}
			}
		}
	}
}

func TestTheModelsOfAFallbackProviderAreNoHolders(t *testing.T) {
	ready := func(name string, fallback *Fallback, models ...Model) EngineState {
		return EngineState{Engine: &Engine{Name: name, Kind: Ollama, Abilities: abilitiesOf(Ollama), Condition: EngineReady, Fallback: fallback}, Models: models}
	}
	n := &Node{ID: "a", Condition: Alive, State: Active, EngineState: ready("", nil, Model{Name: "m", Digest: "1"}, Model{Name: "e", Digest: "5"})}
	n.OtherEngines = []EngineState{
		ready("office", &Fallback{}, Model{Name: "m", Digest: "2"}, Model{Name: "e", Digest: "5"}, Model{Name: "far"}, Model{Name: "x:cloud"}),
		ready("service", &Fallback{}, Model{Name: "e"}, Model{Name: "far"}),
	}
	v := NewView("a", time.Time{}, []*Node{n})
	if len(v.Holders("m")) != 1 || len(v.Holders("far")) != 0 || len(v.Models("/v1/models")) != 2 || len(v.FallbackModels()) != 3 {
		t.Errorf("own models %v, in reserves %v", v.Models("/v1/models"), v.FallbackModels())
	}
	for _, tc := range []struct {
		r    Request
		want []bool // for each fallback provider with the model
	}{
		{Request{Path: "/api/chat", Model: "m"}, []bool{true}},
		{Request{Path: "/api/chat", Model: "m", Pinned: true, Digest: "1"}, []bool{false}},
		{Request{Path: "/api/chat", Model: "far", Pinned: true}, []bool{false, false}},
		{Request{Path: "/api/embed", Model: "m", Accepts: ExactModel}, []bool{false}},
		{Request{Path: "/v1/embeddings", Model: "e", Accepts: ExactModel}, []bool{true, false}},
		{Request{Path: "/api/embed", Model: "far", Accepts: ExactModel}, []bool{true, false}},
	} {
		var got []bool
		for _, replica := range v.InFallbacks(tc.r.Key()) {
			got = append(got, v.WhyNotFallback(replica, &tc.r) == "")
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s of %s, pinned %v: reserves that may answer: %v", tc.r.Path, tc.r.Model, tc.r.Pinned, got)
		}
	}
}
