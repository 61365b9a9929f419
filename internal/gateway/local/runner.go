package local

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local/checkpoint"
	"github.com/ollamamax/ollamamax/internal/window"
)

// runner is what has been learned about running some weights. Unlike the record in package residency, it outlasts their process.
// Engines.mu guards it.
//
// The embedded window.Runner has Samples of how windows have fitted into memory. A miss is the sample of a window that has failed to
// load, or has run partly on the CPU. Only followModel writes its field Loaded.
type runner struct {
	window.Runner
	key                  string
	options              uint64 // a hash of the last request's options and its model's; see cluster.Request.Runner
	optionsWithoutNumGPU uint64
	usedAt               time.Time
	stoppedAt            time.Time              // when a request last unloaded it
	defaults             map[int]*defaultWindow // by the num_ctx of the Modelfile
	directReloads        directReloads
	retirement           retirement

	prompts    checkpoint.Tracker
	prefixDone chan struct{} // closed when the last prefix's prompt is on its way; nil before the first

	explicitWindow int // the num_ctx of the last call, whether the client or the node has chosen it; 0 if it had none
	// requestedDefault points to the entry of defaults that the last call has asked the running engine for; nil if it had a num_ctx.
	requestedDefault *defaultWindow
}

// runnerOf returns the runner with a key, and creates it if necessary. The caller holds the lock.
func (e *Engines) runnerOf(key string) *runner {
	if e.runners[key] == nil {
		e.runners[key] = &runner{key: key, defaults: map[int]*defaultWindow{}}
	}
	return e.runners[key]
}

// keyOf identifies a model's runner: by its weights, or by its manifest if the engine does not name them.
func keyOf(held cluster.Model) string { return cmp.Or(held.Blob, held.Digest) }

// keyIn is keyOf for a loaded model.
func keyIn(t cluster.Target, l cluster.Loaded) string {
	if l.Blob != "" {
		return l.Blob
	}
	held, _ := t.Model(cluster.CanonicalModel(l.Name))
	return cmp.Or(keyOf(held), l.Name)
}

// loadedIn returns a runner from the engine's list of loaded models.
func loadedIn(t cluster.Target, key string) (cluster.Loaded, bool) {
	for _, l := range t.Loaded {
		if keyIn(t, l) == key {
			return l, true
		}
	}
	return cluster.Loaded{}, false
}

func (r *runner) loadedIn(t cluster.Target) (cluster.Loaded, bool) { return loadedIn(t, r.key) }

// useOptions records a request's options, which differ from the last ones. The engine reloads the model, and its layers may be
// divided differently between GPU and CPU. So what has fitted or missed so far no longer counts.
func (r *runner) useOptions(hash, numGPU uint64) {
	r.options = hash
	// The hash is a sum over the options, so one of them can be subtracted.
	r.optionsWithoutNumGPU = hash - numGPU
	r.Samples = lastingSamples(r.Samples)
}

// lastingSamples deletes the samples of windows that have fitted or missed. Those that have evicted a model or crashed the engine stay.
func lastingSamples(samples []window.Sample) []window.Sample {
	return slices.DeleteFunc(samples, func(s window.Sample) bool { return s.Result == window.Fitted || s.Missed() })
}

// noteStop records that a request unloads the model. It forgets the misses, because those windows may fit at the next load.
func (r *runner) noteStop(now time.Time) {
	r.stoppedAt = now
	r.Samples = slices.DeleteFunc(r.Samples, window.Sample.Missed)
}
