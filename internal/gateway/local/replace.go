package local

import (
	"context"
	"errors"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
)

// This file unloads models between two of their responses, and loads them again. A model keeps its options, and package residency
// restores its keep-alive.

// replacement is a call that has a runner to itself, until replace ends it.
type replacement struct {
	call  *residency.Call
	round residency.Round
}

// windowChoice returns the window that a loaded model should get now, or 0 to leave it alone. It runs under the lock.
type windowChoice func(cluster.Target, cluster.Loaded) int

// awaitReplacement waits for the running responses of a model. It returns false if there is nothing to replace any more.
func (e *Engines) awaitReplacement(ctx context.Context, key string, choose windowChoice) (replacement, bool) {
	loaded, _ := loadedIn(e.main(), key)
	r := replacement{call: &residency.Call{Key: key, Model: loaded.Name, Replaces: true}}

	for {
		e.mu.Lock()
		r.round = e.replacingRound(key, choose)
		isWanted := r.round.Window > 0
		var answer residency.Action
		if isWanted {
			answer = e.step(residency.Arrived{Call: r.call, Round: r.round})
		}
		retry := e.retry
		e.mu.Unlock()

		if _, isAdmitted := answer.(residency.Send); isAdmitted {
			return r, true
		}
		if !isWanted || !awaitRetry(ctx, retry) {
			e.tell(residency.Ended{Call: r.call})
			return r, false
		}
	}
}

// replacingRound returns the round that replaces a runner. It has no window if the runner is gone or going. The caller holds the lock.
func (e *Engines) replacingRound(key string, choose windowChoice) residency.Round {
	t := e.main()
	loaded, _ := loadedIn(t, key)
	runner := e.state.Status(key, time.Now())
	if !t.Serves() || runner.Window != loaded.ContextLength {
		return residency.Round{}
	}

	tokens := min(choose(t, loaded), loaded.ContextLength)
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

// replace unloads all the models, and then loads them in their order. If one stayed loaded, Ollama would judge the free VRAM by that
// runner's outdated figure, and evict it.
func (e *Engines) replace(ctx context.Context, all []replacement, why string) {
	var failures error
	for _, r := range all {
		failures = errors.Join(failures, e.sendOwn(ctx, dialect.GenerateRoute, r.ownCall(), field("keep_alive", "0")))
	}

	// The list comes only when the unloads are over. A load that arrived earlier would get the old runner.
	e.refresh(ctx)

	for _, r := range all {
		e.deps.Log.Info("loading a model again", "model", r.call.Model, "tokens", r.round.Window, "why", why)
		err := e.load(ctx, r.ownCall(), r.round.Window, 0)
		failures = errors.Join(failures, err)

		e.tell(residency.Responded{Call: r.call, IsLoaded: err == nil})
		e.refresh(ctx)
		e.tell(residency.Ended{Call: r.call})
	}

	if failures != nil {
		e.deps.Log.Warn("cannot load a model again", "err", failures)
	}
}

func (r replacement) ownCall() ownCall {
	return ownCall{model: r.call.Model, options: r.round.Options, isAdmitted: true}
}
