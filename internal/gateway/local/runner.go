package local

import (
	"cmp"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/rawjson"
	"github.com/ollamamax/ollamamax/internal/window"
)

// viewLag is how long after a load the View may still show the model as it was.
const viewLag = 2 * time.Second

// runner is what is known of the process that runs some weights. Ollama has one for all models with these weights, and lists it
// under the name that has loaded it. Engines.mu guards it.
//
// The embedded window.Runner has the loaded context window (Loaded), and Samples of how other windows have fitted into memory. A miss is
// the sample of a window that has failed to load, or has run partly on the CPU.
type runner struct {
	window.Runner
	key                  string
	options              uint64 // a hash of the last request's options and its model's; see cluster.Request.Runner
	optionsWithoutNumGPU uint64
	askedOptions         rawjson.Value // the request's part of those options, as a JSON object; nil if it had none
	usedAt               time.Time
	defaults             map[int]*defaultWindow // by the num_ctx of the Modelfile

	loads          int       // the requests that load the model and have no response yet
	loadedAt       time.Time // when a request last loaded or unloaded it; see isChanging
	stoppedAt      time.Time // when a request last unloaded it
	expiresAt      time.Time
	keepAlive      time.Duration // as last seen; see Engines.ownKeepAlive
	loadTook       time.Duration // the longest that one of the node's loads has taken
	absentAt       time.Time     // when /api/ps stopped listing it; zero while it is listed
	grown          int           // the window that the node has loaded, or 0; a smaller one in /api/ps is another program's
	displacedUntil time.Time     // the expiry that it had, if a grown window may have evicted it
	directReloads  directReloads

	// See order.go.
	active   []*visit      // the calls that use the runner, from decide until their round or their response is over
	waiting  []*visit      // the calls that need another runner, the oldest first
	reloader *visit        // the call that is changing the window, or nil; all other calls wait for it
	changed  chan struct{} // closed when one of these three loses a call; nil if nobody waits

	explicitWindow int // the num_ctx of the last call, whether the client or the node has chosen it; 0 if it had none
	// requestedDefault points to the entry of defaults that the last call has asked the running engine for; nil if it had a num_ctx.
	requestedDefault *defaultWindow
	// clientWindow is the window that the last client's call would have given the runner with Ollama alone; 0 if it is unknown.
	clientWindow int
	// mayBeEvicted says that an abandoned load may wait inside Ollama until this runner is idle.
	mayBeEvicted bool

	// The last calls that have set the keep-alive since the runner was loaded; see sendKeepAliveOnce.
	keptAliveBy []keepAliveCall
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

func (r *runner) hasCalls() bool { return len(r.active)+len(r.waiting) > 0 }

// useOptions records a request's options, which differ from the last ones. The engine reloads the model, and its layers may be
// divided differently between GPU and CPU. So what has fitted or missed so far no longer counts.
func (r *runner) useOptions(hash, numGPU uint64, asked rawjson.Value) {
	r.options = hash
	// The hash is a sum over the options, so one of them can be subtracted.
	r.optionsWithoutNumGPU = hash - numGPU
	r.askedOptions = asked

	r.keptAliveBy = nil
	r.unload(time.Now())
	r.forgetSamples()
}

// forgetSamples drops the samples of windows that have fitted or missed. Those that have evicted a model or crashed the engine stay.
func (r *runner) forgetSamples() {
	r.Samples = slices.DeleteFunc(r.Samples, func(s window.Sample) bool { return s.Result == window.Fitted || s.Missed() })
}

// unload records that a request unloads the model. It forgets the misses, because those windows may fit at the next load.
func (r *runner) unload(now time.Time) {
	// An active call may load the model again, so its window is kept then.
	if len(r.active) == 0 {
		r.Loaded = 0
	}

	r.grown = 0
	r.loadedAt = now
	r.stoppedAt = now
	r.Samples = slices.DeleteFunc(r.Samples, window.Sample.Missed)
}

// markGone records that the engine has unloaded the model, before the View shows that.
func (r *runner) markGone(now time.Time) {
	r.Loaded = 0
	r.grown = 0
	r.loadedAt = now
}

// beginLoad records that a request begins to load the model with the plan's window.
func (r *runner) beginLoad(plan window.Plan) {
	r.loads++
	r.Loaded = plan.Tokens
	r.NeededAt = time.Time{}
	if plan.Why == window.GoesBack {
		r.GaveUpAt = time.Now()
	}

	// The model no longer counts as grown if its window shrinks, or is the one that the client would get with Ollama alone.
	if plan.Tokens < r.grown || plan.NumCtx == 0 {
		r.grown = 0
	}
}

// endLoad records the result of a load that beginLoad has announced.
func (r *runner) endLoad(loaded bool, now time.Time) {
	r.loads--
	r.loadedAt = now

	// After a failure, only the engine knows which window is loaded.
	if !loaded {
		r.Loaded = 0
		r.trustList()
	}
}

// trustList makes /api/ps count again at once, without the wait of viewLag that follows a load.
func (r *runner) trustList() { r.loadedAt = time.Time{} }

// isChanging reports whether a request has made the View outdated.
func (r *runner) isChanging(now time.Time) bool { return r.loads > 0 || now.Sub(r.loadedAt) < viewLag }
