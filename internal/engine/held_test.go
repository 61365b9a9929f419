package engine

import (
	"log/slog"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Otherwise another machine's model of that name would give the embeddings, and errors would blame a missing route.
func TestAnEngineThatHasNotAnsweredYetKeepsItsModelsOnEveryRoute(t *testing.T) {
	for _, kind := range []cluster.EngineKind{cluster.LlamaServer, cluster.OpenAI} {
		e, err := New(Config{Kind: kind, URL: "http://127.0.0.1:1"}, Deps{Log: slog.New(slog.DiscardHandler), Held: []cluster.Model{{Name: "m"}}})
		if err != nil {
			t.Fatal(err)
		}
		for _, route := range cluster.ModelRoutes {
			if !e.Status().Engine.Has(route.Path) {
				t.Fatalf("%s lacks %s", kind, route.Path)
			}
		}
	}
}
