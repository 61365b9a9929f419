package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// Each agent's first request is too long for an Ollama at its defaults. The toy's tokens are shorter than a real model's, so
// context.max is raised.
func TestFieldAgentsGetTheWindowThatTheyNeed(t *testing.T) {
	fieldDir(t)
	file := filepath.Join(t.TempDir(), "sentence.gguf")
	if err := tinymodel.Write(file, tinymodel.Spec{Name: "sentence", Context: 131072}); err != nil {
		t.Fatal(err)
	}
	for _, agent := range []codingAgent{claudeCode, codex, opencode} {
		t.Run(agent.name, func(t *testing.T) {
			engine := startOllama(t)
			createWith(t, engine, "toy", file, map[string]any{"num_predict": 8, "num_thread": 1})
			createFrom(t, engine, "m", "toy", map[string]any{"renderer": "qwen3.5", "parser": "qwen3.5"})
			_, node := startReadyNode(t, "--engine-url", engine, "--config", configured(t, "context: {max: 131072}\n"+unfrozen))
			got := agent.work(t, node, "m", "Say hello.")
			_, listed := ask(t, "GET", node+"/api/v1/requests?recent=true", "")
			var largest int64
			for _, r := range gjson.Get(listed, "requests").Array() {
				if !strings.HasPrefix(r.Get("path").Str, "/v1/") || r.Get("state").Str == "left" {
					continue
				}
				t.Logf("%s: status %d in a window of %d tokens", r.Get("path").Str, r.Get("status").Int(), r.Get("context").Int())
				if r.Get("cut").Exists() || r.Get("error").Exists() {
					t.Errorf("%s\n%v", r.Raw, got)
				}
				largest = max(largest, r.Get("context").Int())
			}
			if largest <= 4096 {
				t.Errorf("the window has not grown: %s\n%v", listed, got)
			}
		})
	}
}
