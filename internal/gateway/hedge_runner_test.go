package gateway

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

func TestTheRunnerTellsALongToolCallFromAFreeze(t *testing.T) {
	const long = 5 * time.Minute
	works := func(ctx context.Context, _, _ string, worked func()) error {
		for periodic.Sleep(ctx, time.Second) {
			worked()
		}
		return ctx.Err()
	}
	stands := func(ctx context.Context, _, _ string, _ func()) error {
		<-ctx.Done()
		return ctx.Err()
	}
	isHidden := func(context.Context, string, string, func()) error { return errors.New("not found") }

	frozen, end, ten := []timed{{0, ""}}, []timed{{0, chatEnd + "}\n"}}, wordsFrom(0, 10)
	oneCall := slices.Concat(ten, silentCall(0, "1"))
	longCall := slices.Concat(ten, silentCall(long, "1"), end)
	for name, tc := range map[string]struct {
		runner       func(context.Context, string, string, func()) error
		first, later []timed
		calls        int
		after        time.Duration
		prompts      int32
	}{
		"frozen behind the last call": {stands, slices.Concat(oneCall, frozen), slices.Concat(oneCall, end), 1, 2 * time.Minute, 4},
		"frozen in a second call": {
			stands, slices.Concat(oneCall, frozen), slices.Concat(oneCall, silentCall(0, "2"), end), 2, 30 * time.Second, 2,
		},
		"frozen behind the last word":     {stands, slices.Concat(ten, frozen), slices.Concat(ten, end), 0, 2 * time.Minute, 4},
		"a long call is generated once":   {works, longCall, longCall, 1, long, 1},
		"a long call of a hidden process": {isHidden, longCall, longCall, 1, long, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, prompts := scriptedOllamas(t, tc.first, tc.later)
				h.g.deps.WatchRunner = tc.runner
				began := time.Now()
				text := do(h, "POST", "/api/chat", `{"model":"m",`+oneTool+`"messages":[{"role":"user","content":"x"}]}`).Body.String()
				took := time.Since(began)

				if got := listen(t, "/api/chat", text); strings.Count(text, `"by"`) != tc.calls || got.ends != 1 || got.failures != 0 {
					t.Errorf("got %s, want a whole response with %d calls", text, tc.calls)
				}
				if took < tc.after || took > tc.after+3*time.Second || prompts.Load() != tc.prompts {
					t.Errorf("got %d prompts in %v, want %d in %v", prompts.Load(), took, tc.prompts, tc.after)
				}
			})
		})
	}
}

// A runner's counts change once in each batch. Beside another slot's long prompt, a slow machine needs tens of seconds for one.
func TestARunnerWithSlowBatchesKeepsItsToolCall(t *testing.T) {
	slowBatches := func(ctx context.Context, _, _ string, worked func()) error {
		for ; ctx.Err() == nil; periodic.Sleep(ctx, 25*time.Second) {
			worked()
		}
		return ctx.Err()
	}
	isHidden := func(context.Context, string, string, func()) error { return errors.New("not found") }

	end, ten := []timed{{0, chatEnd + "}\n"}}, wordsFrom(0, 10)
	for name, runner := range map[string]func(context.Context, string, string, func()) error{"seen": slowBatches, "hidden": isHidden} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, _ := scriptedOllamas(t, slices.Concat(ten, silentCall(90*time.Second, "1"), end), slices.Concat(ten, end))
				h.g.deps.WatchRunner = runner
				began := time.Now()
				text := do(h, "POST", "/api/chat", `{"model":"m",`+oneTool+`"messages":[{"role":"user","content":"x"}]}`).Body.String()
				if calls := strings.Count(text, `"by"`); calls != 1 {
					t.Errorf("got %d calls after %v (%+v), want the healthy engine's call", calls, time.Since(began), listen(t, "/api/chat", text))
				}
			})
		})
	}
}
