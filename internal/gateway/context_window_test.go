package gateway

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

func TestATooLongPromptIsTriedElsewhereAndNoFailure(t *testing.T) {
	for name, refusal := range map[string]func() *http.Response{
		"llama-server": func() *http.Response { return respond(400, `{"error":{"type":"exceed_context_size_error"}}`) },
		"vLLM": func() *http.Response {
			return respond(400, `{"message":"This model's maximum context length is 4096 tokens."}`)
		},
		"Ollama": func() *http.Response { return respond(500, `{"error":"the input length exceeds the context length"}`) },
		"in a stream": func() *http.Response {
			return respond(200, `data: {"error":{"message":"maximum context length is 4096"}}`+"\n\n", "Content-Type", "text/event-stream")
		},
		"in a stream, but not in its format": func() *http.Response {
			return respond(200, `error: {"message":"the request exceeds the available context size"}`+"\n\n", "Content-Type", "text/event-stream")
		},
	} {
		for _, large := range []string{"c", "none"} {
			nodes, of := testNodes("a", "b", "c"), &testCluster{leases: new(atomic.Int64)}
			h := gatewayOf(t, counted{inOrder(nodes), of}, nodes, func(node string, _ *http.Request) (*http.Response, error) {
				if node == large {
					return respond(200, "{}"), nil
				}
				return refusal(), nil
			})
			w := do(h, "POST", "/v1/chat/completions", `{"model":"m","messages":[{}]}`)
			refused := w.Code != 502 && strings.Contains(w.Body.String(), "context") && of.outcome.Load().Result == cluster.TooLong
			if large == "c" && w.Code != 200 || large == "none" && !refused || of.leases.Load() != 0 {
				t.Errorf("%s, room on %s: %d %s, %d slots are lent", name, large, w.Code, w.Body, of.leases.Load())
			}
		}
	}
}

func TestACountThatAnOllamaHasHalvedShowsATruncation(t *testing.T) {
	for _, tc := range []struct {
		bytes, tokens int
		cut           bool
	}{{30_000, 2050, true}, {30_000, 2051, true}, {30_000, 3000, false}, {8000, 2050, false}} {
		x := &exchange{status: http.StatusOK, truncation: possibleTruncation{window: 4096, leastTokens: 100, bytes: tc.bytes}}
		if x.detectTruncation(tc.tokens); (x.progress.truncated.Load() == 4096) != tc.cut {
			t.Errorf("%+v: cut at %d", tc, x.progress.truncated.Load())
		}
	}
}

func TestARefusedPromptCountsAsLostUnlessTheWindowIsKnownToBeLargeEnough(t *testing.T) {
	const needed = 32768
	for fit, want := range map[local.Fit]bool{
		{}:                                     false,
		{Window: 8192}:                         true,
		{Window: 8192, Whole: true}:            false,
		{RefusedTokens: 1}:                     true,
		{Window: needed, RefusedTokens: 40000}: false,
	} {
		if got := new(exchange).losesPrompt(fit, needed); got != want {
			t.Errorf("%+v: got %t, want %t", fit, got, want)
		}
	}
}
