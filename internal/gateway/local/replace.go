package local

import (
	"context"
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
)

// windowChoice returns the window that a loaded model should get now, or 0 to leave it alone. It runs under the lock.
type windowChoice func(cluster.Target, cluster.Loaded) int

// replace unloads a model between two of its responses and loads it again, and reports whether it did. The model keeps its options, and
// package residency restores its keep-alive.
func (e *Engines) replace(ctx context.Context, key, why string, choose windowChoice) bool {
	loaded, _ := loadedIn(e.main(), key)
	e.deps.Prompts.MakeWay(ctx, "", cluster.CanonicalModel(loaded.Name), true)

	call := &residency.Call{Key: key, Model: loaded.Name, Replaces: true}
	defer e.tell(residency.Ended{Call: call})

	round, isAdmitted := e.awaitReplacement(ctx, call, choose)
	if !isAdmitted {
		return false
	}
	e.deps.Log.Info("loading a model again", "model", call.Model, "tokens", round.Window, "why", why)

	// The list comes only when the unload is over. A load that arrived earlier would get the old runner.
	own := ownCall{model: call.Model, options: round.Options, isAdmitted: true}
	unloadErr := e.sendOwn(ctx, dialect.GenerateRoute, own, field("keep_alive", "0"))
	e.refresh(ctx)

	loadErr := e.load(ctx, own, round.Window, 0)
	e.tell(residency.Responded{Call: call, IsLoaded: loadErr == nil})
	e.refresh(ctx)

	if err := errors.Join(unloadErr, loadErr); err != nil {
		e.deps.Log.Warn("cannot load a model again", "model", call.Model, "err", err)
		return false
	}
	return true
}

// awaitReplacement waits until a call has its runner to itself, or until there is nothing to replace any more.
func (e *Engines) awaitReplacement(ctx context.Context, call *residency.Call, choose windowChoice) (residency.Round, bool) {
	for {
		e.mu.Lock()
		round := e.replacement(call, choose)
		if round.Window == 0 {
			e.mu.Unlock()
			return round, false
		}
		_, isAdmitted := e.step(residency.Arrived{Call: call, Round: round}).(residency.Send)
		retry := e.retry
		e.mu.Unlock()

		if isAdmitted {
			return round, true
		}
		if !awaitRetry(ctx, retry) {
			return round, false
		}
	}
}

// replacement returns the round that replaces a call's runner, which has no window if the runner must be left alone. The caller holds
// the lock.
func (e *Engines) replacement(call *residency.Call, choose windowChoice) residency.Round {
	t := e.main()
	loaded, _ := loadedIn(t, call.Key)
	runner := e.state.Status(call.Key, time.Now())

	// The options of another program are unknown, and it may be in the middle of a response.
	otherProgramWasLast := runner.PromptedAt.After(runner.EndedAt)
	isListed := runner.Window > 0 && runner.Window == loaded.ContextLength
	if !t.Serves() || !isListed || otherProgramWasLast {
		return residency.Round{}
	}

	tokens := choose(t, loaded)
	return residency.Round{
		Window:        tokens,
		Options:       runner.Options,
		ClientWindow:  runner.ClientWindow,
		Reloads:       true,
		LoadsFirst:    true,
		Grows:         runner.Grown > 0 && tokens > runner.ClientWindow,
		ByNode:        true,
		EvictionCause: residency.ByWindow,
	}
}
