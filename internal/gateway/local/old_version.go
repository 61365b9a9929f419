package local

import (
	"context"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local/residency"
)

// After an update, Ollama keeps a model's old version loaded until its keep-alive ends, although no request can use it. For a preloaded
// model that is never. So the node unloads the old version of a model that is preloaded, or that a user has stopped.
//
// An unload names only the model, and Ollama applies it to the old version only while the new one is not loaded.

// maxRetirementUnloads bounds the unloads for one old version, so that an unload without effect is not repeated for ever.
const maxRetirementUnloads = 4

// retirement is how far the node is with unloading an old version.
type retirement struct {
	isStopped bool // a user has asked to unload the model
	isSending bool
	unloads   int
}

// RetireOldVersions starts the next unload for each old version that must go. self is the node's entry, after Describe.
func (e *Engines) RetireOldVersions(self *cluster.Node, desired map[string]cluster.Desired) {
	t := self.Main()
	if !t.Engine.IsReadyOllama() {
		return
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	for _, l := range t.Loaded {
		if !isOldVersion(t, l) {
			continue
		}

		r := &e.runnerOf(keyIn(t, l)).retirement
		if !r.isSending && r.unloads < maxRetirementUnloads && e.isUnloadDue(t, l, isPreloaded(self, desired, l)) {
			r.isSending = true
			r.unloads++
			e.start(func(ctx context.Context) { e.retire(ctx, l.Name, r) })
		}
	}
}

// isOldVersion reports whether a loaded model's name has new weights, and no other name has the loaded ones.
func isOldVersion(t cluster.Target, l cluster.Loaded) bool {
	held, isListed := t.Model(cluster.CanonicalModel(l.Name))
	hasLoadedWeights := func(m cluster.Model) bool { return keyOf(m) == keyIn(t, l) }
	return isListed && held.Spread == "" && !slices.ContainsFunc(t.Models, hasLoadedWeights)
}

func isPreloaded(self *cluster.Node, desired map[string]cluster.Desired, l cluster.Loaded) bool {
	name := cluster.CanonicalModel(l.Name)
	return desired[name].Preload || slices.Contains(self.Preload, name)
}

// isUnloadDue reports whether an unload of an old version's name is wanted, and would help now. The caller holds the lock.
func (e *Engines) isUnloadDue(t cluster.Target, old cluster.Loaded, isPreloaded bool) bool {
	held, _ := t.Model(cluster.CanonicalModel(old.Name))
	current, currentIsLoaded := loadedIn(t, keyOf(held))

	switch {
	case keepAliveLeft(old) == residency.AtOnce:
		// Ollama only waits for the end of its responses.
		return false
	case e.state.Status(keyOf(held), time.Now()).Calls > 0:
		return false
	case currentIsLoaded:
		// The new version has to go first. That is harmless only if it is preloaded again afterwards.
		return isPreloaded && keepAliveLeft(current) != residency.AtOnce
	}
	return isPreloaded || e.runnerOf(keyIn(t, old)).retirement.isStopped
}

// retire sends one unload for a model that has an old version loaded.
func (e *Engines) retire(ctx context.Context, model string, r *retirement) {
	e.deps.Log.Info("unloading a model, because its old version is still loaded", "model", model)
	if err := e.Unload(ctx, model); err != nil {
		e.deps.Log.Warn("cannot unload a model's old version", "model", model, "err", err)
	}
	e.refresh(ctx)

	e.mu.Lock()
	r.isSending = false
	e.mu.Unlock()
	e.deps.Changed()
}

// stopOldVersions makes a user's unload apply to the model's old versions too.
func (v *visit) stopOldVersions() {
	isByOperator := !v.own && v.Guest == ""
	if !isByOperator || !v.goesToMainOllama() || !v.unloads() {
		return
	}

	v.e.mu.Lock()
	defer v.e.mu.Unlock()
	for _, l := range v.target.Loaded {
		if cluster.CanonicalModel(l.Name) == v.Request.Key() && isOldVersion(v.target, l) {
			r := &v.e.runnerOf(keyIn(v.target, l)).retirement
			r.isStopped = true
			r.unloads = 0
		}
	}
}
