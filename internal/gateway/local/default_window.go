package local

import (
	"context"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// The node remembers a model's default window, which saves the load that would show it again. This file finds the signs that the owner
// has raised that default, so that no window of the node's choice undercuts it.

// noticesWakeWithin is how long after a suspend the engine may still look as it did before.
const noticesWakeWithin = time.Minute

// doubtDefaults doubts the default windows if Ollama alone has been restarted, because its owner may have changed them. A restart together
// with the node, or across a suspend, is only the machine's night. The caller holds the lock.
func (e *Engines) doubtDefaults(t cluster.Target, now time.Time) {
	if t.Engine.Condition != cluster.EngineReady {
		return
	}

	hasReturned := !e.readyAt.IsZero() && e.wasStopped
	if hasReturned && e.deps.WokeAt().Before(e.readyAt.Add(-noticesWakeWithin)) {
		for _, m := range e.models {
			m.isDoubtful = true
		}
	}
	e.readyAt = now
	e.wasStopped = false
}

// checkEnvironment doubts a default window from before Ollama's start if OLLAMA_CONTEXT_LENGTH is larger now.
func (v *visit) checkEnvironment(ctx context.Context) {
	m := v.model
	v.e.mu.Lock()
	isRemembered := m.Default == 0 && m.LastDefault > 0
	v.e.mu.Unlock()
	if !isRemembered {
		return
	}

	tokens := v.e.deps.ContextLength(ctx)
	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	m.isDoubtful = m.isDoubtful || min(tokens, m.trained) > m.LastDefault
}
