package conformance

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/dialect/native"
	"github.com/ollamamax/ollamamax/internal/lib/testenv"
)

// Ollama does not render the requests of /v1/messages and /v1/responses on demand, so a node converts
// them itself. Two prompts are the same if they have as many tokens, and llama.cpp finds the whole
// second one in the KV cache of the first.
func TestAnAgentsConvertedRequestMakesOllamasOwnPrompt(t *testing.T) {
	testenv.Tier(t, "parity")
	installed := install(t)
	requests, err := filepath.Glob("testdata/*.json")
	if err != nil || len(requests) == 0 {
		t.Fatalf("got the requests %v and the error %v, want some requests", requests, err)
	}

	if before041.include(installed.version) {
		// That release refuses custom tools.
		requests = slices.DeleteFunc(requests, func(file string) bool { return strings.HasSuffix(file, "_custom.json") })
	}

	for _, renderer := range []string{"gemma4", "qwen3.5", "qwen3-coder"} {
		t.Run(renderer, func(t *testing.T) {
			o := installed.start(t, machine{vramMiB: 8192, contextLength: 16384, numParallel: 1})
			o.succeed("/api/create", object{"model": renderer, "from": tiny, "renderer": renderer, "parser": renderer, "stream": false})
			for _, file := range requests {
				o.checkConversion(renderer, file)
			}
		})
	}
}

// checkConversion takes a file whose name begins with the last part of its route.
func (o *ollama) checkConversion(model, file string) {
	name, _, _ := strings.Cut(filepath.Base(file), "_")
	route := "/v1/" + name
	text, err := os.ReadFile(file)
	if err != nil {
		o.t.Fatal(err)
	}
	body := fmt.Appendf(nil, `{"model":%q,%s`, model, text[1:])

	shown := o.succeed("/api/show", object{"model": model})
	facts := native.Model{Thinks: shown.get(`capabilities.#(=="thinking")`).Exists(), Thinking: shown.get("thinking").Raw}
	call, err := native.Convert(route, body, facts)
	if err != nil {
		o.t.Fatalf("convert %s: %v", file, err)
	}

	// Ollama 0.40 would reload the model for this field, which is no part of the prompt.
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(call.Body, &fields); err != nil {
		o.t.Fatal(err)
	}
	delete(fields, "shift")
	fields["stream"] = json.RawMessage("false")

	usage := o.succeed(route, json.RawMessage(body)).get("usage")
	want := usage.Get("input_tokens").Int() + usage.Get("cache_read_input_tokens").Int()
	converted := o.succeed(call.Route, fields)
	tokens, cached := converted.get("prompt_eval_count").Int(), converted.get("prompt_eval_cached_count").Int()

	// llama.cpp always prefills the last token.
	if tokens != want || cached != want-1 {
		o.t.Errorf("%s: got a prompt of %d tokens, of which the first %d are Ollama's; want its %d", file, tokens, cached, want)
	}
}
