package gateway

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine/enginetest"
)

func TestCountsAndLimitsHoldWhenARecordHasSeveralTokens(t *testing.T) {
	for _, tc := range []struct {
		name, path, model, more string
		afters                  []int // records after which the first engines break
	}{
		{"no limit", "/api/chat", "m", `"stream":true`, []int{5}},
		{"a limit", "/api/chat", "m", `"options":{"num_predict":30}`, []int{5}},
		{"a limit, broken twice", "/api/chat", "m", `"options":{"num_predict":30}`, []int{2, 4}},
		{"a limit that the text has reached", "/api/chat", "m", `"options":{"num_predict":30}`, []int{10}},
		{"a limit, after thinking", "/api/chat", "thinks", `"options":{"num_predict":30}`, []int{11}},
		{"a token of the tokenizer's own", "/api/generate", "bos", `"options":{"num_predict":30}`, []int{5}},
		{"OpenAI", "/v1/chat/completions", "m", `"stream":true,"max_tokens":30,"stream_options":{"include_usage":true}`, []int{5}},
		{"responses", "/v1/responses", "m", `"stream":true,"max_output_tokens":30`, []int{5}},
		{"tools", "/api/chat", "tools", `"tools":[{"type":"function","function":{"name":"f"}}]`, []int{5}},
		{"Anthropic", "/v1/messages", "m", `"stream":true`, []int{5}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newSimulatedCluster(t, 3, patient, func(c *enginetest.Config) { c.Length, c.PerRecord = 60, 3 })
				body := bodyFor(tc.path, tc.model, "tell me", tc.more)
				_, text := h.ask(t, tc.path, body)
				want := listen(t, tc.path, text)
				for i, after := range tc.afters {
					h.engines[i].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: after})
				}
				broken := h.engines[0].Stats().Faulted
				_, text = h.ask(t, tc.path, body)
				if h.engines[0].Stats().Faulted == broken {
					t.Fatal("the answer did not break")
				}
				got := listen(t, tc.path, text)
				if got.text != want.text || got.reason != want.reason || got.prompt != want.prompt || got.output != want.output {
					t.Errorf("got  %+v\nwant %+v", got, want)
				}
			})
		})
	}
}

// patient keeps a busy machine's delays from looking like a frozen engine.
func patient(c *Config) {
	c.Stall = Default().Stall
	c.Resume.Wait = Default().Resume.Wait
}

func TestUsageOfAContinuedResponse(t *testing.T) {
	for _, tc := range []struct {
		name                  string
		counted, read         int // tokens of the prompt; of the prompt and the client's ten records
		wantPrompt, wantBegun int
	}{
		{"records with several tokens", 20, 45, 20, 25},
		{"two tokens that are read as one", 20, 29, 20, 10},
	} {
		u := tokenCount{prompt: tc.counted}.usage(10, cluster.Outcome{PromptTokens: tc.read, OutputTokens: 7})
		if u.Prompt != tc.wantPrompt || u.Output != tc.wantBegun+7 {
			t.Errorf("%s: %d and %d tokens, want %d and %d", tc.name, u.Prompt, u.Output, tc.wantPrompt, tc.wantBegun+7)
		}
	}
}

func TestCountsThatNoEngineHasConfirmedAreLeftOut(t *testing.T) {
	for name, u := range map[string]dialect.Usage{
		"the prompt was not counted":   tokenCount{}.usage(10, cluster.Outcome{PromptTokens: 30, OutputTokens: 7}),
		"the last engine reports none": tokenCount{prompt: 20}.usage(10, cluster.Outcome{}),
		"at the token limit":           tokenCount{}.atLimit(10),
	} {
		if u.Prompt != 0 || u.Output != 0 {
			t.Errorf("%s: got %d and %d tokens, want none", name, u.Prompt, u.Output)
		}
	}
}

func TestAModelThatIsUnloadedAfterItsResponseIsNotLoadedAgainForACount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newSimulatedCluster(t, 2, patient, func(c *enginetest.Config) { c.Length = 40 })
		h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 5})
		_, text := h.ask(t, "/api/chat", bodyFor("/api/chat", "tools", "tell me", callingRoutes["/api/chat"]+`,"keep_alive":0`))

		if got := listen(t, "/api/chat", text); got.ends != 1 || strings.Contains(text, "eval_count") {
			t.Errorf("got %s, want a whole response without counts", text)
		}
	})
}

func TestCountingReadsNoTokenTwiceAndTheSchedulerLearnsItsTime(t *testing.T) {
	h := newTestCluster(t, 2, patient, func(c *enginetest.Config) { c.Slots, c.Prefill = 1, 500 })
	h.engines[0].SetFault(enginetest.Fault{Kind: enginetest.FaultReset, After: 5})
	h.ask(t, "/api/chat", bodyFor("/api/chat", "m", "a b c d e f g h i j k l m n o p q r s t", `"options":{"num_predict":10}`))
	o, read := h.outcome.Load(), h.engines[1].Stats().PrefilledTokens
	if read > int64(o.PromptTokens)+2 {
		t.Errorf("the engine read %d tokens for a prompt of %d", read, o.PromptTokens)
	}
	if least := float64(o.PromptTokens-2) / 500; o.Prefill.Seconds() < least {
		t.Errorf("the scheduler learns %v for %d tokens, which take %v s", o.Prefill, o.PromptTokens, least)
	}
}
