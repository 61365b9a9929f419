package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ollamamax/ollamamax/internal/clustertest/clienttest"
)

type (
	prompt = clienttest.Prompt
	reply  = clienttest.Reply
)

// askAll sends all prompts at once. It returns a function that waits for the replies.
func askAll(ctx context.Context, url string, prompts []prompt) (wait func() []reply) {
	return clienttest.AskAll(ctx, loadClient, url, prompts)
}

// undisturbed sends all prompts at once, and fails the test if a response is not complete.
func undisturbed(t *testing.T, url string, prompts []prompt) []reply {
	t.Helper()
	replies := askAll(t.Context(), url, prompts)()
	for i := range replies {
		if why := replies[i].Incomplete(); why != "" {
			t.Fatalf("%s, undisturbed: %s", prompts[i].Path, why)
		}
	}
	return replies
}

// tally counts what became of streams.
type tally struct {
	streams, broken, complete, equal int
	pauses, others                   []time.Duration // the longest gaps of broken streams, and of others
	problems                         []string
}

// add counts the replies of a round. own is the time before the second node's first token that its response does not report.
func (s *tally) add(round *interrupted, want []reply, own time.Duration) {
	got := round.wait()
	for i, p := range round.prompts {
		s.streams++
		r := &got[i]
		was := round.broken(i)
		if was {
			s.broken++
		}
		why := r.Incomplete()
		if why == "" {
			s.complete++
			if why = r.Differs(&want[i]); why == "" {
				s.equal++
			}
		}
		if why != "" {
			s.problems = append(s.problems, fmt.Sprintf("%s %s (stream: %v, broken: %v): %s", p.ID, p.Path, p.Stream, was, why))
		}
		switch {
		case !p.Stream || r.Err != nil:
		case was:
			s.pauses = append(s.pauses, r.Gap-r.Load-r.Prefill-own)
		default:
			s.others = append(s.others, r.Gap)
		}
	}
}

// quantile returns the duration below which the given share of the durations lies.
func quantile(d []time.Duration, share float64) time.Duration {
	if len(d) == 0 {
		return 0
	}
	d = slices.Sorted(slices.Values(d))
	return d[min(int(share*float64(len(d))), len(d)-1)].Round(time.Millisecond)
}

// report logs the tally. It fails the test if a response was not complete, or had another text.
func (s *tally) report(t *testing.T, what string) {
	t.Helper()
	percent := func(n int) float64 { return 100 * float64(n) / float64(max(s.streams, 1)) }
	t.Logf("%s: %d streams, %d of them had their node taken away: %.2f %% complete, %.2f %% equal; pause p50 %v, p99 %v, longest %v; longest gap of the others p50 %v, p99 %v",
		what, s.streams, s.broken, percent(s.complete), percent(s.equal), quantile(s.pauses, .5), quantile(s.pauses, .99), quantile(s.pauses, 1),
		quantile(s.others, .5), quantile(s.others, .99))
	for i, why := range s.problems {
		if i < 8 {
			t.Error(why)
		}
	}
	if n := len(s.problems); n > 8 {
		t.Errorf("and so on: %d in all", n)
	}
}
