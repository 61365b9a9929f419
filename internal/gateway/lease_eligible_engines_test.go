package gateway

import (
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

func TestARequestThatKindsOfEngineReadDifferentlyStaysWithItsKind(t *testing.T) {
	for _, tc := range []struct {
		path, members string
		shared        bool
	}{
		{v1Chat, `"temperature":0,"stop":["x"],"n":1,"user":"u","logit_bias":{},"tool_choice":"auto","parallel_tool_calls":true`, true},
		{v1Chat, `"logit_bias":{"7":100}`, false},
		{v1Chat, `"top_k":1`, false},
		{v1Chat, `"max_completion_tokens":5`, false},
		{v1Chat, `"parallel_tool_calls":false`, false},
		{v1Chat, `"skip_special_tokens":false`, false},
		{v1Chat, `"novelty":1`, false},
		{"/v1/messages", `"system":"s","thinking":{"type":"adaptive"},"metadata":{"user_id":"u"}`, true},
		{"/v1/completions", `"prompt":"a"`, false},
		{"/v1/responses", `"input":"a","store":false`, true},
		{"/v1/responses", `"input":"a"`, false},
		{"/api/chat", `"think":true,"keep_alive":"1h"`, true},
		{"/api/generate", `"prompt":"a","raw":true`, true},
		{"/api/generate", `"prompt":"a"`, false},
	} {
		t.Run(tc.path+" "+tc.members, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHolders(t, ollamaWith("a", "m", "1"), serverWith("b", "vllm", 0, "m"))
				h.response = func(string, *http.Request) (*http.Response, error) {
					<-time.After(15 * time.Second)
					return nil, nil
				}
				body := askFor("m", ","+tc.members)
				if tc.path == "/api/generate" {
					body = `{"model":"m",` + tc.members + `}`
				}
				var clients sync.WaitGroup
				for range 4 {
					clients.Go(func() { do(h, "POST", tc.path, body) })
				}
				clients.Wait()
				if !slices.Contains(h.asked, "a") || slices.Contains(h.asked, "b") != tc.shared {
					t.Errorf("asked %q", h.who())
				}
			})
		})
	}
}

func TestAFollowUpFindsTheEngineThatHasStoredItsResponse(t *testing.T) {
	const followUp = `{"model":"m","input":"and then?","previous_response_id":"resp_1"}`
	for _, status := range []int{http.StatusBadRequest, http.StatusNotFound} {
		for _, stores := range []string{"a", "b", "nobody"} {
			h := newHolders(t, serverWith("a", "x", 0, "m"), serverWith("b", "x", 0, "m"), ollamaWith("c", "m", "1"))
			h.response = func(node string, _ *http.Request) (*http.Response, error) {
				if node == stores || node == "c" { // an Ollama ignores the field, and answers without the conversation
					return nil, nil
				}
				return respond(status, `{"error":{"message":"no such response"}}`), nil
			}
			w, want := do(h, "POST", "/v1/responses", followUp), http.StatusOK
			if stores == "nobody" {
				want = status
			}
			if w.Code != want || strings.Contains(h.who(), "c") {
				t.Errorf("%s has it, others answer %d: asked %q, and got %d %s", stores, status, h.who(), w.Code, w.Body)
			}
		}
	}
}

func TestTwoRefusedRequestsDoNotWaitForEachOthersSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHolders(t, serverWith("a", "x", 0, "m"), serverWith("b", "x", 0, "m"))
		h.response = func(string, *http.Request) (*http.Response, error) {
			<-time.After(time.Second)
			return respond(http.StatusNotFound, `{"error":{"message":"no such response"}}`), nil
		}
		var clients sync.WaitGroup
		for range 2 {
			clients.Go(func() {
				w := do(h, "POST", "/v1/responses", `{"model":"m","input":"x","previous_response_id":"r"}`, "X-Deadline", "2500ms")
				if w.Code != http.StatusNotFound {
					t.Errorf("%d %s", w.Code, w.Body)
				}
			})
		}
		clients.Wait()
		if len(h.asked) != 4 {
			t.Errorf("before the deadline, only %q were asked", h.who())
		}
	})
}

// bookedModels is a Ledger that notes the models.
type bookedModels struct {
	spending
	models []string
}

func (b *bookedModels) End(_ cluster.Caller, _, model string, _ cluster.Spent) {
	b.models = append(b.models, model)
}

func TestUsageHasOneRowForAllNamesOfAModel(t *testing.T) {
	h, ledger := newHolders(t, ollamaWith("a", "m", "0123456789abcdef")), &bookedModels{}
	h.g.deps.Ledger = ledger
	for _, name := range []string{"m", "m:local", "0123456789ab"} {
		do(h, "POST", v1Chat, askFor(name, ""))
	}
	if !slices.Equal(ledger.models, []string{"m:latest", "m:latest", "m:latest"}) {
		t.Errorf("booked %q", ledger.models)
	}
}
