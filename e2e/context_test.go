package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// varying matches what differs between two equal responses: ids, times and cached tokens.
var varying = regexp.MustCompile(`"(id|item_id|request_id)":"[^"]*"|"(created|created_at|completed_at|cached_tokens|cache_read_input_tokens|input_tokens)":\d+|"timings":\{[^}]*\}`)

// The node's Ollama has a window that is too small for the prompts. A second Ollama has a large one, and shows what is right.
func TestAPromptThatOutgrowsItsWindowGetsOllamasOwnResponse(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "noise.gguf")
	if err := tinymodel.Write(file, tinymodel.Spec{Name: "noise", Layers: 1, Width: 64, Context: 1024}); err != nil {
		t.Fatal(err)
	}
	small, large := startOllamaWith(t, []string{"OLLAMA_CONTEXT_LENGTH=512"}), startOllama(t)
	for _, engine := range []string{small, large} {
		createWith(t, engine, "noise", file, map[string]any{"num_thread": 1, "num_predict": 40})
		createFrom(t, engine, "thinks", "noise", map[string]any{"renderer": "qwen3.5", "parser": "qwen3.5"})
	}
	_, node := startReadyNode(t, "--engine-url", small)
	long := strings.Repeat("Leaves float. ", 40) + wholeQuestion
	for _, tc := range slices.Concat(wholeRequests, ollamaRequests) {
		whole := strings.ReplaceAll(wholeBody(tc.path, tc.model, tc.body, "a"), wholeQuestion, long)
		for _, body := range []string{whole, strings.TrimSuffix(whole, "}") + `,"stream":true}`} {
			describe := func(url string) []string {
				status, header, text := askHeader(t, "POST", url+tc.path, body, "Content-Type", "application/json")
				head := fmt.Sprint(status, header.Get("Content-Type"), header.Get("X-Ollamamax-Cut"))
				if status == 200 && body == whole {
					return []string{head, fmt.Sprint(wholeAnswer(t, text))}
				}
				return append(strings.Split(varying.ReplaceAllString(text, "…"), "\n"), head)
			}
			if diff := cmp.Diff(describe(large), describe(node)); diff != "" {
				t.Errorf("%s, stream %t (-Ollama +node):\n%.1500s", tc.name, body != whole, diff)
			}
		}
	}
	if _, ps := ask(t, "GET", small+"/api/ps", ""); !strings.Contains(ps, `"context_length":1024}`) && !strings.Contains(ps, `"context_length":1024,"runner"`) {
		t.Errorf("the window has not grown: %s", ps)
	}
}
