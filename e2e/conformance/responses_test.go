package conformance

import (
	"bufio"
	"io"
	"net/http"
	"regexp"
	"testing"
)

var responseFacts = []fact{
	{"a chat completion obeys max_completion_tokens", since041, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		r := o.succeed("/v1/chat/completions", chat(tiny, "x").with(object{"max_tokens": 9, "max_completion_tokens": 3}))
		if got := r.get("usage.completion_tokens").Int(); got != 3 {
			t.Errorf("got %d tokens, want 3", got)
		}
	}},
	{"a chat completion has the model's own temperature", since041, machine{vramMiB: 8192}, checkTemperature},
	{"a response at its limit is incomplete", since041, machine{vramMiB: 8192}, func(t *testing.T, o *ollama) {
		r := o.succeed("/v1/responses", object{"model": tiny, "input": "x", "max_output_tokens": 3})
		if got := r.get("status").Str; got != "incomplete" {
			t.Errorf("got the status %q, want incomplete", got)
		}
	}},
	{"a dead runner ends a chat with an error", allReleases, machine{vramMiB: 8192}, failsWith("/api/chat", `\n\{"error":".+"\}\n$`)},
	{
		"a dead runner ends a chat completion with an error and [DONE]", since041,
		machine{vramMiB: 8192},
		failsWith("/v1/chat/completions", `data: \{"error":\{.+\}\n\ndata: \[DONE\]\n\n$`),
	},
	{
		"a dead runner ends a chat completion with an empty chunk", before041,
		machine{vramMiB: 8192},
		failsWith("/v1/chat/completions", `"model":"",.+\n\n$`),
	},
	{"a dead runner ends a message with an error", since041, machine{vramMiB: 8192}, failsWith("/v1/messages", `event: error\n.+\n\n$`)},
	{"a dead runner fails a response", since041, machine{vramMiB: 8192}, failsWith("/v1/responses", `event: response.failed\n.+\n\n$`)},
}

func checkTemperature(t *testing.T, o *ollama) {
	for model, wantsSame := range map[string]bool{tiny: true, warm: false} {
		generate := func() string {
			return o.succeed("/v1/chat/completions", chat(model, "x").with(object{"max_tokens": 20})).get("choices.0.message.content").Str
		}
		if first, second := generate(), generate(); (first == second) != wantsSame {
			t.Errorf("%s: got %q and %q, want the same text: %t", model, first, second, wantsSame)
		}
	}
}

// failsWith returns a check that a stream whose runner dies matches a regular expression.
func failsWith(route, pattern string) func(*testing.T, *ollama) {
	return func(t *testing.T, o *ollama) {
		request := chat(tiny, "x").with(object{"input": "x", "stream": true, "max_tokens": endless, "options": object{}})
		resp, err := o.open(t.Context(), http.MethodPost, route, request)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()

		stream := bufio.NewReader(resp.Body)
		if _, err := stream.Peek(1); err != nil {
			t.Fatal(err)
		}
		o.killRunners()

		text, err := io.ReadAll(stream)
		if err != nil || !regexp.MustCompile(pattern).Match(text) {
			t.Errorf("the stream ends with %q and the error %v, want %s", text[max(len(text)-500, 0):], err, pattern)
		}
	}
}
