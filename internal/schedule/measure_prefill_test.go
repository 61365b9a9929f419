package schedule

import (
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The engine of these tests processes 8,000 prompt tokens and generates 50 tokens a second.
const (
	truePrefill = time.Second / 8000
	trueGap     = time.Second / 50
)

// subAgentTurn returns a turn of a sub-agent, whose system prompt of 7,000 tokens is shared with its siblings. Each turn adds the given
// number of tokens.
func subAgentTurn(agent uint64, added ...int) *cluster.Claim {
	r := prompt(4 * 7000)
	r.Prefix = []cluster.Prefix{{Digest: 1, Bytes: r.PromptBytes}}
	for i, tokens := range added {
		r.PromptBytes += 4 * tokens
		r.Prefix = append(r.Prefix, cluster.Prefix{Digest: agent<<8 + uint64(i), Bytes: r.PromptBytes})
	}
	return r
}

// acquired returns the lease of a request that must get one.
func acquired(t *testing.T, s *Scheduler, r *cluster.Claim) *cluster.Lease {
	t.Helper()
	lease, err := s.Acquire(t.Context(), r, nil)
	if err != nil {
		t.Fatalf("got %v, want a lease", err)
	}
	return lease
}

// respondWithoutCount serves a request of which the engine has to process the given tokens. It reports times, but no cached tokens.
func respondWithoutCount(lease *cluster.Lease, r *cluster.Claim, processed int, edits ...func(*cluster.Outcome)) {
	prefill, eval := time.Duration(processed)*truePrefill, 50*trueGap
	time.Sleep(prefill + eval)
	outcome := cluster.Outcome{
		Result: cluster.Answered, First: prefill + eval, Total: prefill + eval,
		PromptTokens: r.PromptBytes / 4, Prefill: prefill, OutputTokens: 50, Eval: eval,
	}
	for _, edit := range edits {
		edit(&outcome)
	}
	lease.Done(outcome)
}

func TestNoFirstSpeedIsLearnedFromAGuessAboutTheCache(t *testing.T) {
	// unmeasured serves a request from which the scheduler learns no prefill speed.
	unmeasured := func(t *testing.T, s *Scheduler, r *cluster.Claim) {
		respondWithoutCount(acquired(t, s, r), r, 0, func(o *cluster.Outcome) { o.Prefill = 0 })
	}
	for _, tc := range []struct {
		name   string
		play   func(*testing.T, *Scheduler)
		learns bool
	}{
		{name: "a sub-agent overtakes its sibling", play: func(t *testing.T, s *Scheduler) {
			first, second := subAgentTurn(1, 200), subAgentTurn(2, 300)
			firstLease, secondLease := acquired(t, s, first), acquired(t, s, second)
			respondWithoutCount(secondLease, second, 7300)
			firstLease.Done(cluster.Outcome{})
		}},
		{name: "a sub-agent is overtaken", play: func(t *testing.T, s *Scheduler) {
			first, second := subAgentTurn(1, 300), subAgentTurn(2, 200)
			firstLease, secondLease := acquired(t, s, first), acquired(t, s, second)
			respondWithoutCount(secondLease, second, 7200)
			respondWithoutCount(firstLease, first, 300)
		}},
		{name: "a later turn was evicted", play: func(t *testing.T, s *Scheduler) {
			unmeasured(t, s, subAgentTurn(1, 200))
			unmeasured(t, s, subAgentTurn(2, 200))
			later := subAgentTurn(1, 200, 300)
			respondWithoutCount(acquired(t, s, later), later, 7500)
		}},
		{name: "a response without times follows a lost prefix", play: func(t *testing.T, s *Scheduler) {
			acquired(t, s, subAgentTurn(1, 200)).Done(cluster.Outcome{})
			second := subAgentTurn(2, 300)
			respondWithoutCount(acquired(t, s, second), second, 7300, withoutTimes)
		}},
		{name: "a later turn follows its own last one", learns: true, play: func(t *testing.T, s *Scheduler) {
			unmeasured(t, s, subAgentTurn(1, 200))
			later := subAgentTurn(1, 200, 300)
			respondWithoutCount(acquired(t, s, later), later, 300)
		}},
		{name: "all requests have one system prompt", learns: true, play: func(t *testing.T, s *Scheduler) {
			unmeasured(t, s, subAgentTurn(1, 200))
			for agent := range uint64(maxSkippedGuesses + 1) {
				r := subAgentTurn(2+agent, 300)
				respondWithoutCount(acquired(t, s, r), r, 300)
			}
		}},
		{name: "nothing can be cached", learns: true, play: func(t *testing.T, s *Scheduler) {
			first := subAgentTurn(1, 200)
			respondWithoutCount(acquired(t, s, first), first, 7200)
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := scheduler(t, Default(), loaded(ready("a", "m"), "m", 65536))
				tc.play(t, s)

				got := statsOn(s, "a", "m:latest").speed
				want := speed{tokenGap: trueGap.Seconds(), prefill: truePrefill.Seconds()}
				isWrong := func(got, want float64) bool { return (got != 0 || tc.learns) && math.Abs(got/want-1) > 0.1 }
				// Overlapping requests count as concurrent, so the generation may seem a little faster than it is.
				if isWrong(got.prefill, want.prefill) || got.tokenGap > 1.1*want.tokenGap {
					t.Errorf("learned %+v, want %+v (may stay unknown: %t)", got, want, !tc.learns)
				}
			})
		})
	}
}
