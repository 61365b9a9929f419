package schedule

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// In these tests a message has 1,000 tokens, and is processed in a second. The first turn has three, and the second one five.
func TestOnlyTokensThatTheEngineHadProcessedCountAsReprocessed(t *testing.T) {
	v1 := func(tokens, cached int) cluster.Outcome {
		return cluster.Outcome{
			Result: cluster.Answered, First: time.Duration(tokens-cached) * ms, MeanGap: 10 * ms,
			PromptTokens: tokens, CachedTokens: cached, OutputTokens: 100,
		}
	}
	with := func(o cluster.Outcome, change func(*cluster.Outcome)) cluster.Outcome { change(&o); return o }
	first, miss := v1(3000, 0), v1(5000, 0)
	for name, tc := range map[string]struct {
		first, second cluster.Outcome
		moves         bool
		want          uint32
	}{
		"a miss":                        {first: first, second: miss, want: 3},
		"a miss with the engine's time": {first: first, second: with(miss, func(o *cluster.Outcome) { o.Prefill = 10 * time.Second }), want: 6},
		"a hit":                         {first: first, second: v1(5000, 3000)},
		"a hit without a count":         {first: first, second: with(v1(5000, 3000), func(o *cluster.Outcome) { o.CachedTokens = 0 })},
		"a hit with dense new text":     {first: first, second: v1(10000, 3000)},
		"a truncated prompt":            {first: first, second: with(miss, func(o *cluster.Outcome) { o.MayBeTruncated = true })},
		"a restore":                     {first: first, second: with(miss, func(o *cluster.Outcome) { o.Restored = &cluster.Restored{} })},
		"the first turn was given up":   {first: cluster.Outcome{Result: cluster.Abandoned}, second: miss},
		"a move to another engine":      {first: first, second: miss, moves: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := twoHomes(t)
			takeTurn(t, s, promptOf(11, 12, 13), 0, "a") // both speeds become known
			takeTurn(t, s, promptOf(21, 22, 23), 0, "b")
			response := func(r *cluster.Claim, o cluster.Outcome, not cluster.NodeID) {
				lease, err := s.Acquire(t.Context(), r, mains(not))
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(max(o.First, o.Prefill))
				lease.Done(o)
				time.Sleep(time.Second)
			}
			response(promptOf(1, 2, 3), tc.first, "b")
			response(promptOf(1, 2, 3, 4, 5), tc.second, map[bool]cluster.NodeID{false: "b", true: "a"}[tc.moves])
			if got := s.Reprocessed(); got["a"] != tc.want || got["b"] != 0 {
				t.Errorf("%s: %v, want %d s on a", name, got, tc.want)
			}
		})
	}
}

// A stream on /v1 has no token counts unless the client asks for them, and a guess from the bytes may be far off.
func TestWithoutTokenCountsTheClockShowsWhatAnUnloadHasCost(t *testing.T) {
	h := &home{}
	p := &modelStats{home: h, engine: &engineState{}, prefill: 0.001}
	c := &conversation{turns: 2, processedBy: h, processed: 16000}
	a := &attempt{r: promptOf(1, 2, 3, 4, 5), engine: &engineState{}, stats: p, cold: true, turn: turn{conversation: c, number: 2}}
	a.countReprocessed(cluster.Outcome{}, 5000, 5000, 20+guessLoad, time.Now())
	if got := a.engine.reprocessed; got < 15.9 || got > 16.1 {
		t.Errorf("%v s, want four fifths of 20 s", got)
	}
}
