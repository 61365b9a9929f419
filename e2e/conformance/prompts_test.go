package conformance

import (
	"net/http"
	"strings"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

var promptFacts = []fact{
	{"a chat truncates silently", allReleases, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		o.wantTruncation("/api/chat", "prompt_eval_count")
		o.wantTruncation("/v1/chat/completions", "usage.prompt_tokens")
	}},
	{"a chat that forbids truncation is refused with its length", allReleases, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		for _, streams := range []bool{false, true} {
			o.wantRefusal(o.post("/api/chat", overlong().with(object{"truncate": false, "stream": streams})), "error")
		}
	}},
	{"the routes of agents refuse a long prompt with its length", since041, machine{vramMiB: 8192}, checkAgentsRefusals},
	{"the routes of agents truncate", before041, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		o.wantTruncation("/v1/messages", "usage.input_tokens")
		o.wantTruncation("/v1/responses", "usage.input_tokens")
	}},
	{"rendering drops old messages, but not the system's", allReleases, machine{vramMiB: 8192}, checkRendering},
	{"a count loads the model, and has the prompt's tokens and the window", since041, machine{vramMiB: 8192}, checkCount},
	{"a count takes no slot", since041, machine{vramMiB: 8192, numParallel: 1}, func(t *testing.T, o *ollama) {
		o.occupy(tiny)
		o.awaitGauges(1, 0)
		o.succeed("/api/chat", chat(tiny+":local", "x").with(countOnly))
	}},
	{"a count needs a model that is named as local", since041, machine{}, func(t *testing.T, o *ollama) {
		if got := o.post("/api/chat", chat(tiny, "x").with(countOnly)); got.status != http.StatusBadRequest {
			t.Errorf("got %v, want status 400", got)
		}
	}},
	{"a count only renders", before041, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		got := o.succeed("/api/chat", chat(tiny+":local", "x").with(countOnly))
		if info := got.get("_debug_info"); info.Get("prompt_limit").Exists() || info.Get("rendered_template").Str == "" {
			t.Errorf("got %v, want a rendered prompt without a count", got)
		}
	}},
}

// countOnly also asks for rendering, so that an Ollama that cannot count generates nothing.
var countOnly = object{"_count_only": true, "_debug_render_only": true}

const overlongTokens = 1500

// overlong returns a request that every chat route takes, with more tokens than its model's window.
func overlong() object {
	text := words(overlongTokens)
	return chat(limited, text).with(object{"input": text, "max_tokens": 1, "max_output_tokens": 1})
}

// wantTruncation takes the path of the prompt's tokens in the route's response.
func (o *ollama) wantTruncation(route, path string) {
	o.t.Helper()
	if got := o.succeed(route, overlong()).get(path).Int(); got < limitedContext/2 || got > limitedContext*2/3 {
		o.t.Errorf("%s: the model has read %d tokens, want about half of %d", route, got, limitedContext)
	}
}

// wantRefusal checks that a node recognizes a refusal, whose message has the given path.
func (o *ollama) wantRefusal(r response, path string) {
	o.t.Helper()
	const templateTokens = 10
	text := r.get(path).Str
	tokens, window := cluster.LengthsIn(text)
	hasLengths := tokens >= overlongTokens && tokens < overlongTokens+templateTokens && window == limitedContext
	if r.status != http.StatusBadRequest || !cluster.SaysTooLong(text) || !hasLengths {
		o.t.Errorf("got %v, want status 400 for about %d tokens in a window of %d", r, overlongTokens, limitedContext)
	}
}

func checkAgentsRefusals(t *testing.T, o *ollama) {
	for _, streams := range []bool{false, true} {
		request := overlong().with(object{"stream": streams})

		refusal := o.post("/v1/messages", request)
		o.wantRefusal(refusal, "error.message")
		if want := "prompt is too long: "; !strings.HasPrefix(refusal.get("error.message").Str, want) {
			t.Errorf("got %v, want a message that begins with %q", refusal, want)
		}

		refusal = o.post("/v1/responses", request)
		o.wantRefusal(refusal, "error.message")
		if want := "context_length_exceeded"; refusal.get("error.code").Str != want {
			t.Errorf("got %v, want the code %s", refusal, want)
		}
	}
}

func checkRendering(t *testing.T, o *ollama) {
	messages := []object{
		message("system", "Rules"), message("user", "Oldest"+words(overlongTokens)), message("assistant", "Yes"), message("user", "Newest"),
	}
	request := object{"model": limited, "messages": messages, "_debug_render_only": true}
	for _, route := range []string{"/api/chat", "/v1/chat/completions"} {
		got := o.succeed(route, request).get("_debug_info.rendered_template").Str
		if !strings.Contains(got, "Rules") || strings.Contains(got, "Oldest") || !strings.Contains(got, "Newest") {
			t.Errorf("%s: got %.200q, want all but the oldest message of the user", route, got)
		}
	}

	got := o.succeed("/api/chat", request.with(object{"truncate": false})).get("_debug_info.rendered_template").Str
	if !strings.Contains(got, "Oldest") {
		t.Errorf("without truncation: got %.200q, want all messages", got)
	}
}

func checkCount(t *testing.T, o *ollama) {
	count := func(tokens int) (prompt, window int64) {
		limit := o.succeed("/api/chat", chat(limited+":local", words(tokens)).with(countOnly)).get("_debug_info.prompt_limit")
		return limit.Get("n_prompt_tokens").Int(), limit.Get("n_ctx").Int()
	}

	counted, window := count(500)
	o.wantLoads("after a count", 1)
	read := o.succeed("/api/chat", chat(limited, words(500))).get("prompt_eval_count").Int()
	if counted != read || window != limitedContext {
		t.Errorf("got %d tokens in a window of %d, want %d in %d", counted, window, read, limitedContext)
	}

	if got, _ := count(overlongTokens); got != counted-500+overlongTokens {
		t.Errorf("beyond the window: got %d tokens, want %d", got, counted-500+overlongTokens)
	}
}
