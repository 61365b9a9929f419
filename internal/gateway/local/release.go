package local

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
)

// When a machine's owner reserves it, the node frees its memory. It unloads the models that the cluster has loaded, and leaves those
// that the owner has loaded or is using.

// HoldsOwnersModel reports whether the main engine has a model loaded that its owner may have loaded, or is using.
func (e *Engines) HoldsOwnersModel(t cluster.Target) bool {
	return slices.ContainsFunc(t.Loaded, func(l cluster.Loaded) bool { return e.status(keyIn(t, l)).IsOwners(time.Now()) })
}

// Release unloads the cluster's models from the main engine, and reports whether there were any. kept says why each other one stays.
func (e *Engines) Release(ctx context.Context) (released bool, kept []string) {
	t := e.main()
	if !t.Engine.IsReadyOllama() {
		return false, nil
	}

	for _, l := range t.Loaded {
		// A model that is split across nodes has an engine of its own.
		if held, _ := t.Model(cluster.CanonicalModel(l.Name)); held.Spread != "" {
			continue
		}

		why := e.whyKept(t, l)
		if why == "" {
			why = e.release(ctx, keyIn(t, l))
		}
		if why == "" {
			released = true
		} else {
			kept = append(kept, l.Name+" "+why)
		}
	}
	return released, kept
}

// whyKept returns why a model must stay loaded, or "" if nothing is known against unloading it.
func (e *Engines) whyKept(t cluster.Target, l cluster.Loaded) string {
	// A busy engine saves no KV cache, so an unload waits even for the responses of other models.
	busy := e.deps.Busy() > 0
	held, listed := t.Model(cluster.CanonicalModel(l.Name))
	_, currentIsLoaded := loadedIn(t, keyOf(held))

	e.mu.Lock()
	defer e.mu.Unlock()
	runner := e.state.Status(keyIn(t, l), time.Now())
	switch {
	case !listed:
		return "stays loaded until its keep-alive ends, because Ollama cannot unload a model that was deleted"
	case isReplaced(t, l) && t.Engine.IsOutdated():
		return "stays loaded until its keep-alive ends, because this Ollama is too old to unload a version that was replaced"
	case isReplaced(t, l) && currentIsLoaded:
		// An unload by name would hit the new version.
		return "stays loaded in its old version until the new one is unloaded"
	case !runner.IsClusters:
		return fmt.Sprintf("stays loaded, because it may be the owner's: `ollamamax stop %s` unloads it", l.Name)
	case busy || runner.Calls > 0 || l.IsInUse():
		return "stays loaded until the running responses have moved or finished"
	case runner.IsOwners(time.Now()):
		return fmt.Sprintf("stays loaded until another program has not prompted it for %.0f minutes", residency.OwnerPause.Minutes())
	}
	return ""
}

// isReplaced reports whether a loaded model's name now stands for other weights.
func isReplaced(t cluster.Target, l cluster.Loaded) bool {
	held, _ := t.Model(cluster.CanonicalModel(l.Name))
	return keyIn(t, l) != keyOf(held)
}

// release unloads a runner after checking /api/ps again, or says why it stays loaded.
func (e *Engines) release(ctx context.Context, key string) (whyKept string) {
	l, why := e.recheck(ctx, key)
	if why != "" || l.Name == "" {
		return why
	}

	if err := e.Unload(ctx, l.Name); err != nil {
		e.deps.Log.Warn("cannot unload a model for the machine's owner", "model", l.Name, "err", err)
		return "cannot be unloaded: the node's log has the engine's error"
	}

	e.deps.Log.Info("unloaded a model, because the node is reserved by its owner", "model", l.Name)
	return ""
}

// recheck reads /api/ps again, and returns a runner's entry and the reason to keep it. l is zero if it is no longer loaded.
func (e *Engines) recheck(ctx context.Context, key string) (l cluster.Loaded, whyKept string) {
	e.refresh(ctx)
	t := e.main()
	l, loaded := loadedIn(t, key)
	if !loaded {
		return l, ""
	}
	return l, e.whyKept(t, l)
}
