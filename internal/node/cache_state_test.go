package node

import (
	"context"
	"errors"
	"testing"

	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/promptcache"
)

// savingRunner is a llama-server that has a folder for its KV cache.
type savingRunner struct {
	promptcache.Runner
	ended bool
}

func (r *savingRunner) Awake(context.Context) bool { return !r.ended }

func (r *savingRunner) Save(context.Context, int, string) (runner.Saved, error) {
	return runner.Saved{}, runner.ErrInvalid
}

func TestAReloadIsNotReportedAsAMissingRunner(t *testing.T) {
	var probe runnerProbe
	check := func(running *savingRunner) error {
		probe = probeRunner(t.Context(), probe, func() (promptcache.Runner, error) {
			if running == nil {
				return nil, runner.ErrNotFound
			}
			return running, nil
		})
		return probe.err
	}
	first, second := &savingRunner{}, &savingRunner{}
	if err := check(first); err != nil {
		t.Fatal(err)
	}
	first.ended = true
	if err := check(nil); errors.Is(err, runner.ErrNotFound) {
		t.Errorf("between the two runners: %v", err)
	}
	if err := check(second); err != nil {
		t.Errorf("after the reload: %v", err)
	}
	second.ended = true
	_ = check(nil)
	if err := check(nil); !errors.Is(err, runner.ErrNotFound) {
		t.Errorf("a runner that stays missing: %v", err)
	}
}

// failingRunner responds to every save with an error of its own, such as status 503 while it loads.
type failingRunner struct{ savingRunner }

func (*failingRunner) Save(context.Context, int, string) (runner.Saved, error) {
	return runner.Saved{}, runner.ErrRefused
}

func TestOnlyARunnerThatChecksTheFileNameCountsAsAbleToSave(t *testing.T) {
	if probeRunner(t.Context(), runnerProbe{}, func() (promptcache.Runner, error) { return &failingRunner{}, nil }).err == nil {
		t.Error("a failing runner counts")
	}
}

func TestASleepingRunnerIsNotSearchedForAtEveryCheck(t *testing.T) {
	searches := 0
	find := func() (promptcache.Runner, error) {
		searches++
		return &savingRunner{ended: true}, nil
	}
	if probeRunner(t.Context(), probeRunner(t.Context(), runnerProbe{}, find), find); searches != 1 {
		t.Errorf("%d searches", searches)
	}
}
