package schedule

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// respondAsOllama has a node serve a prompt of 100 tokens. Ollama counts the first token of the response, but its time is part
// of the prefill.
func respondAsOllama(s *Scheduler, avoid cluster.NodeID, tokens int, gap time.Duration) {
	lease := s.Try(prompt(400), mains(avoid))
	prefill := 10 * gap
	eval := max(time.Duration(tokens-1)*gap, time.Microsecond)
	time.Sleep(prefill + eval)
	lease.Done(cluster.Outcome{
		Result: cluster.Answered, First: prefill, Total: prefill + eval,
		PromptTokens: 100, Prefill: prefill, OutputTokens: tokens, Eval: eval,
	})
}

func slowAndFast(t *testing.T) *Scheduler {
	return scheduler(t, Default(), loaded(ready("slow", "m"), "m", 0), loaded(ready("fast", "m"), "m", 0))
}

func TestResponsesOfOneTokenDoNotDistortASpeed(t *testing.T) {
	const gap = 100 * ms
	for _, shortFirst := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := slowAndFast(t)
			respondAsOllama(s, "slow", 100, gap/10)
			if !shortFirst {
				respondAsOllama(s, "fast", 100, gap)
			}
			for range 12 {
				respondAsOllama(s, "fast", 1, gap)
			}
			if shortFirst {
				respondAsOllama(s, "fast", 100, gap)
			}
			got := statsOn(s, "slow", "m:latest").measured(time.Now())
			want := speed{tokenGap: gap.Seconds(), prefill: gap.Seconds() / 10}
			if math.Abs(got.tokenGap/want.tokenGap-1) > 0.05 || math.Abs(got.prefill/want.prefill-1) > 0.05 {
				t.Errorf("before a long response: %t: learned %+v, want %+v", shortFirst, got, want)
			}
		})
	}
}

func TestANodeThatHasOnlyAnsweredHealthChecksDoesNotSeemToGenerateInNoTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := slowAndFast(t)
		respondAsOllama(s, "slow", 100, 10*ms)
		respondAsOllama(s, "fast", 1, 100*ms)
		expectChoice(t, s, prompt(4), "fast", "a long response to a short prompt")
	})
}

// A classifier asks for one token, so only its prefill is ever measured.
func TestResponsesOfOneTokenEarnAnotherNodeCredit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := scheduler(t, Default(), loaded(ready("warm", "m"), "m", 0), ready("cold", "m"))
		respondAsOllama(s, "cold", 1, 100*ms)
		r := prompt(40)
		r.MaxTokens = 1
		if lease := s.Try(r, nil); lease.Node.ID != "warm" {
			t.Fatalf("the request went to %s", lease.Node.ID)
		}
		if statsOn(s, "cold", "m:latest").worth == 0 {
			t.Error("the other node has earned nothing, so it will never load the model")
		}
	})
}

func TestAHeardEmbeddingSpeedDoesNotPriceOtherModels(t *testing.T) {
	for _, embeds := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			node := ready("a", "m")
			node.Models[0].Size = 1 << 30
			node.Models[0].Embeds = embeds
			s := scheduler(t, Default(), node)
			s.refreshView(time.Now())
			s.mergeSpeed(statsOn(s, "a", "m:latest"), speed{tokenGap: 0.01, prefill: 0.001})
			if priced := s.gapPerByte > 0; priced == embeds {
				t.Errorf("embedding model: %t; a byte of a model costs %v s", embeds, s.gapPerByte)
			}
		})
	}
}
