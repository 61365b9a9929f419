package e2e

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// varying matches what differs between two equal responses: ids, times and cached tokens.
var varying = regexp.MustCompile(`"(id|item_id|request_id)":"[^"]*"|"(created|created_at|completed_at|cached_tokens|cache_read_input_tokens|input_tokens)":\d+|"timings":\{[^}]*\}`)

// The node's Ollama has a window that is too small for the prompts. A second Ollama has a large one, and shows what is right.
func TestSmokeAPromptThatOutgrowsItsWindowGetsOllamasOwnResponse(t *testing.T) {
	testenv.Tier(t, "short")
	t.Parallel()
	file := toyFile(t, tinymodel.Spec{Name: "noise", Layers: 1, Width: 64, Context: 1024})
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
					return []string{head, fmt.Sprint(wholeResponse(t, text))}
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

// smallWindowOllama has a default window of 512 tokens, and the model m, which was trained for 2,048. Each byte is a token.
func smallWindowOllama(t *testing.T) loggingOllama {
	t.Helper()
	o := startLoggingOllama(t, "OLLAMA_CONTEXT_LENGTH=512")
	file := toyFile(t, tinymodel.Spec{Name: "noise", Layers: 1, Width: 64, Context: 2048})
	createWith(t, o.url, "m", file, map[string]any{"num_thread": 1, "num_predict": 4, "temperature": 0})
	return o
}

// wordsOf returns a text of so many bytes.
func wordsOf(bytes int) string { return strings.Repeat("a ", bytes/2) }

// expectWhole sends a prompt on /v1, and fails the test unless the model has read all of it.
func expectWhole(t *testing.T, url, model string, tokens int) {
	t.Helper()
	body := fmt.Sprintf(`{"model":%q,"max_tokens":4,"messages":[{"role":"user","content":%q}]}`, model, wordsOf(tokens))
	if _, text := ask(t, "POST", url+"/v1/chat/completions", body); gjson.Get(text, "usage.prompt_tokens").Int() < int64(tokens) {
		t.Errorf("%d tokens for %s: %s", tokens, model, text)
	}
}

// `ollama cp` gives a model the name that an agent expects. Ollama runs both names in one process.
func TestTwoNamesOfAModelShareItsWindow(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	o := smallWindowOllama(t)
	ask(t, "POST", o.url+"/api/copy", `{"source":"m","destination":"twin"}`)
	_, node := startReadyNode(t, "--engine-url", o.url)
	for range 3 {
		expectWhole(t, node, "twin", 20)
		expectWhole(t, node, "m", 700)
	}
	if loads := loadsIn(o.program); loads != 2 {
		t.Errorf("one step of growth has caused %d loads", loads)
	}
}

func TestAGrownWindowIsShownAndLeavesNothingBehind(t *testing.T) {
	testenv.Tier(t, "e2e", "ci")
	t.Parallel()
	o := smallWindowOllama(t)
	_, before := ask(t, "GET", o.url+"/api/tags", "")
	process, node := startReadyNode(t, "--engine-url", o.url)
	expectWhole(t, node, "m", 700)
	for command, want := range map[string]string{"requests --recent": " 1024 ", "ps": " 1024 ", "explain m": "up to 2048"} {
		eventually(t, command+" shows "+want, func() bool {
			text, _ := run(t, append(strings.Fields(command), "--api", node)...)
			return strings.Contains(text, want)
		})
	}
	process.kill()
	if _, after := ask(t, "GET", o.url+"/api/tags", ""); after != before {
		t.Errorf("Ollama has listed %s, and now lists %s", before, after)
	}
}

func TestImpossibleWindowsGetOllamasOwnResponses(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	alone, behind := smallWindowOllama(t), smallWindowOllama(t)
	_, node := startReadyNode(t, "--engine-url", behind.url)
	expectWhole(t, alone.url, "m", 20)
	expectWhole(t, node, "m", 20)
	for _, tc := range []struct {
		tokens int
		fields string
	}{
		{3000, ``}, {9000, `,"truncate":false`}, // more than the model was trained for
		{700, `,"options":{"num_ctx":0}`}, {700, `,"options":{"num_ctx":-5}`}, {700, `,"options":{"num_ctx":1000000000}`},
	} {
		describe := func(url, more string) string {
			status, text := ask(t, "POST", url+"/api/generate", fmt.Sprintf(`{"model":"m","stream":false,"prompt":%q%s}`, wordsOf(tc.tokens), tc.fields+more))
			return fmt.Sprint(status, " ", gjson.Get(text, "[response,prompt_eval_count,error]").Raw)
		}
		largest := ""
		if tc.tokens > 2048 {
			largest = `,"options":{"num_ctx":2048}`
		}
		if want, got := describe(alone.url, largest), describe(node, ""); got != want {
			t.Errorf("%d tokens%s: %s, and from Ollama alone %s", tc.tokens, tc.fields, got, want)
		}
	}
	if got, want := loadsIn(behind.program), loadsIn(alone.program); got > want {
		t.Errorf("%d loads, and with Ollama alone %d", got, want)
	}
	if alone.truncations() == 0 {
		t.Error("the log shows no truncation, so other tests cannot rely on it")
	}
}

// The long prompt skips a size, which needs the exact length from Ollama's refusal.
func TestAWindowGrowsFromTheNumCtxOfAModelfile(t *testing.T) {
	testenv.Tier(t, "e2e")
	t.Parallel()
	file := toyFile(t, tinymodel.Spec{Name: "noise", Layers: 1, Width: 64, Context: 2048})
	o := startLogging(t, newest(t), "OLLAMA_CONTEXT_LENGTH=256")
	createWith(t, o.url, "m", file, map[string]any{"num_thread": 1, "num_predict": 4, "num_ctx": 512})
	_, node := startReadyNode(t, "--engine-url", o.url)
	for _, step := range []struct{ tokens, window int }{{20, 512}, {400, 512}, {1400, 2048}} {
		expectWhole(t, node, "m", step.tokens)
		_, listed := ask(t, "GET", o.url+"/api/ps", "")
		if window := int(gjson.Get(listed, "models.0.context_length").Int()); window != step.window {
			t.Errorf("%d tokens have a window of %d, want %d", step.tokens, window, step.window)
		}
	}
	if loads := loadsIn(o.program); loads > 2 {
		t.Errorf("%d loads, want 2", loads)
	}
}
