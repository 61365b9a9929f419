package engine

import (
	"errors"
	"net/http"
	"testing"
)

func TestAnEngineIsAddedByTheAddressesThatManualsGive(t *testing.T) {
	s, _ := openSet(t, t.TempDir())
	ollama, belowAPI := newBox(t, anOllama).URL, newBox(t, http.StripPrefix("/api", aVLLM)).URL
	for address, want := range map[string]string{
		ollama + "/api": ollama, ollama + "/api/": ollama, ollama + "/api/chat": ollama, ollama + "/api/tags": ollama,
		ollama + "/v1/embeddings": ollama, ollama + "/v1/messages": ollama,
		belowAPI + "/api": belowAPI + "/api", belowAPI + "/api/v1/chat/completions": belowAPI + "/api",
	} {
		name, err := s.Add(t.Context(), Other{URL: address})
		if err != nil {
			t.Fatalf("%s: %v", address, err)
		}
		if got := s.find(name).cfg.URL; got != want {
			t.Errorf("%s is added as %s, want %s", address, got, want)
		}
		if _, err := s.Add(t.Context(), Other{URL: address}); !errors.Is(err, ErrConflict) {
			t.Errorf("%s a second time: %v", address, err)
		}
		if err := s.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
}
