package engine

import (
	"log/slog"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
)

// Otherwise another machine's model of that name would give the embeddings, and errors would blame a missing route.
func TestAnEngineThatHasNotAnsweredYetKeepsItsModelsOnEveryRoute(t *testing.T) {
	for _, kind := range []cluster.EngineKind{cluster.LlamaServer, cluster.OpenAI} {
		e, err := New(Config{Kind: kind, URL: "http://127.0.0.1:1"}, Deps{Log: slog.New(slog.DiscardHandler), Held: []cluster.Model{{Name: "m"}}})
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range dialect.Paths(dialect.Route.IsProbed) {
			if !e.Status().Engine.Has(path) {
				t.Fatalf("%s lacks %s", kind, path)
			}
		}
	}
}
