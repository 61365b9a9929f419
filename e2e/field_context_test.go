package e2e

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/lib/testenv"
	"github.com/ollamamax/ollamamax/internal/lib/tinymodel"
)

// Each agent's first request is too long for an Ollama at its defaults. Ollama's own log shows what the model has read.
func TestFieldAgentsGetTheWindowThatTheyNeed(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	file := toyFile(t, tinymodel.Spec{Name: "sentence", Context: 131072})
	for _, agent := range []codingAgent{claudeCode, codex, opencode} {
		t.Run(agent.name, func(t *testing.T) {
			engine := startLoggingOllama(t)
			createWith(t, engine.url, "toy", file, map[string]any{"num_predict": 8, "num_thread": 1})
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
			if truncations, loads := engine.truncations(), loadsIn(engine.program); truncations > 0 || loads > 4 {
				t.Errorf("Ollama has logged %d truncations and %d loads", truncations, loads)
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

// The KV cache is saved only if that gains a second. The toy's feed-forward layer makes a turn take longer, as with a real model.
func TestFieldAGrowingConversationIsNotReadTwice(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	a := realMember(t, "a")
	a.args = append(a.args, "--config", configured(t, unfrozen))
	form(t, a).share(t, toyFile(t, tinymodel.Spec{Name: "noise", Layers: 2, Width: 64, FeedForward: 1 << 17, Context: 131072}))
	chat, known, twice := newLongChat(t, 1, 2000), 0, 0
	for turn := uint64(2); known < 60_000; turn++ {
		r := chat.turn(a, "")
		t.Logf("%d tokens in a window of %d: %d cached, %v of prefill", r.tokens, r.listed.Context, r.cached, r.reading.Round(time.Millisecond))
		if r.tokens < known+2000 {
			t.Fatalf("the prompt has %d tokens after %d", r.tokens, known)
		}
		known, twice = r.tokens, twice+max(known-r.cached, 0)
		chat.messages[len(chat.messages)-1] = newLongChat(t, turn, 1960).messages[0]
	}
	loads := loadsIn(a.program)
	t.Logf("%d loads, and %d tokens were read twice", loads, twice)
	if loads != 5 || twice > 0 {
		t.Error("want 5 loads, and no token read twice")
	}
}

// The node's Ollama has a window that is too small for the prompt. A second Ollama has the larger one, and shows what is right.
func TestFieldATrainedModelGivesOllamasOwnTextInAGrownWindow(t *testing.T) {
	testenv.Tier(t, "e2e")
	fieldDir(t)
	small, large := startLoggingOllama(t, "OLLAMA_CONTEXT_LENGTH=512"), startLoggingOllama(t, "OLLAMA_CONTEXT_LENGTH=1024")
	for _, engine := range []loggingOllama{small, large} {
		create(t, engine.url, "m", filepath.Join(trainedDir(t), "chat.gguf"))
	}
	_, node := startReadyNode(t, "--engine-url", small.url, "--config", configured(t, unfrozen))
	notes := "My cat is called Biscuit. " + strings.Repeat("The river runs past the old mill. ", 70) + "What is my cat called?"
	for _, route := range []struct{ path, fields, text string }{
		{"/v1/chat/completions", `"max_tokens":24,"messages":[{"role":"user","content":%q}]`, "choices.0.message.content"},
		{"/v1/messages", `"max_tokens":24,"messages":[{"role":"user","content":%q}]`, "content.0.text"},
		{"/v1/responses", `"max_output_tokens":24,"input":%q`, "output.0.content.0.text"},
		{"/v1/completions", `"max_tokens":24,"prompt":%q`, "choices.0.text"},
	} {
		textOf := func(url string) string {
			_, text := ask(t, "POST", url+route.path, fmt.Sprintf(`{"model":"m","temperature":0,`+route.fields+`}`, notes))
			return gjson.Get(text, route.text).Str
		}
		want, got := textOf(large.url), textOf(node)
		t.Logf("%s: %q", route.path, got)
		if got != want || got == "" {
			t.Errorf("%s: Ollama alone says %q", route.path, want)
		}
	}
	eventually(t, "both logs have all responses", func() bool { return len(small.lengths()) == 4 && len(large.lengths()) == 4 })
	if got, want := small.lengths(), large.lengths(); !slices.Equal(got, want) || got[0] <= 512 {
		t.Errorf("llama.cpp has counted %d tokens, and with Ollama alone %d", got, want)
	}
}
