package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// An Ollama at its defaults chooses a window that holds an agent's conversation. Its own log shows what the model has read.
func TestFieldAgentsConversationsAreReadWholeAfterOneLoad(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	file := toyFile(t, tinymodel.Spec{Name: "sentence", Context: 131072})
	for _, agent := range []codingAgent{claudeCode, codex, opencode} {
		t.Run(agent.name, func(t *testing.T) {
			engine := startLoggingOllama(t)
			// Codex takes a response that ends at a token limit for an error.
			createWith(t, engine.url, "toy", file, map[string]any{"stop": []string{"."}, "num_thread": 1})
			createFrom(t, engine.url, "m", "toy", map[string]any{"renderer": "qwen3-coder", "parser": "qwen3-coder"})
			_, node := startReadyNode(t, "--engine-url", engine.url, "--config", configured(t, unfrozen))
			turn, longest := agent.session(t, node, "m"), 4096
			for i := range 4 {
				task := fmt.Sprint("Say hello ", i, ". ", wordsOf(1000))
				got := turn(task)
				tokens := slices.Max(append(engine.lengths(), 0))
				t.Logf("turn %d: %d tokens, after %d loads", i+1, tokens, loadsIn(engine.program))
				if got.err != nil || !strings.Contains(got.response, "A cluster is") || tokens < longest+500 {
					t.Fatalf("turn %d has %d tokens after %d: %v", i+1, tokens, longest, got)
				}
				longest = tokens
			}
			if truncations, loads := engine.truncations(), loadsIn(engine.program); truncations > 0 || loads != 1 {
				t.Errorf("Ollama has logged %d truncations and %d loads, want none and one", truncations, loads)
			}
			_, listed := ask(t, "GET", node+"/api/v1/requests?recent=true", "")
			for _, r := range gjson.Get(listed, "requests").Array() {
				t.Logf("%s: status %d in a window of %d tokens", r.Get("path").Str, r.Get("status").Int(), r.Get("context").Int())
				if r.Get("state").Str != "left" && (r.Get("cut").Exists() || r.Get("error").Exists()) {
					t.Error(r.Raw)
				}
			}
		})
	}
}
