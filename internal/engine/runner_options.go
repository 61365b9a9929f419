package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine/runner"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/netx"
)

// No route of an Ollama tells with which options it runs a model, but the command line of each runner does. They determine how much
// memory the runner takes, and where llama.cpp makes its checkpoints.

// checkOptionsEvery is shorter than most loads, so that a runner's options are known by the time it is ready.
const checkOptionsEvery = 500 * time.Millisecond

// runnerOptions knows the options of the models that an Ollama has loaded since its start. The zero value is ready for use.
type runnerOptions struct {
	mu      sync.Mutex
	byBlob  map[string]runner.Options // by cluster.Model.Blob; zero if the model was loaded, and nothing told them
	awaited []string                  // the model of each request whose response has not begun

	// Only check uses these.
	restarts int64
	loaded   []string // identifies the runners that Ollama listed at the last check
}

// watchOptions reads the options of the runners of an Ollama on this machine until ctx ends. It runs apart from the probes, for
// which requests may wait.
func (e *Engine) watchOptions(ctx context.Context) {
	scan := e.deps.Runners
	if netx.IsSystem(e.deps.Network) {
		scan = func() runner.Commands { return runner.Scan(ctx, int(e.pid.Load())) }
	}
	if scan == nil {
		return
	}

	periodic.Poll(ctx, checkOptionsEvery, func() {
		if e.onOtherMachine() {
			return
		}
		changed := e.options.check(e.Status(), scan)
		if changed {
			e.deps.Changed()
		}
	})
}

// check updates the options, and reports whether they have changed. It calls scan, which reads all processes, only once after each
// load, and while a request waits for a model's first load.
func (s *runnerOptions) check(status *Status, scan func() runner.Commands) (changed bool) {
	next := map[string]runner.Options{}
	s.mu.Lock()
	maps.Copy(next, s.byBlob)
	awaited := slices.Clone(s.awaited)
	s.mu.Unlock()

	if status.Engine.Restarts != s.restarts {
		s.restarts = status.Engine.Restarts
		s.loaded = nil
		clear(next)
	}

	// A runner that has already ended is not found, and its model keeps the options that it had.
	scan = sync.OnceValue(scan)
	read := func(digest string) {
		model := status.shown[digest]
		if model.file == "" {
			return
		}
		if options, found := scan().Options(model.file, digest); found {
			options.Slots = boundedSlots(options.Slots)
			next[model.blob] = options
		}
	}

	// Known options are read again after a load, because until then the only runner with that file may have been another Ollama's.
	var loaded []string
	for _, l := range status.Loaded {
		id := fmt.Sprint(l.Blob, " ", l.ContextLength)
		loaded = append(loaded, id)
		if _, known := next[l.Blob]; !known {
			next[l.Blob] = runner.Options{}
		}
		if !slices.Contains(s.loaded, id) {
			read(l.Digest)
		}
	}
	s.loaded = loaded

	// Ollama lists a model only when it is ready, but its runner exists from the start of the load.
	for _, m := range status.Models {
		if _, known := next[m.Blob]; !known && slices.Contains(awaited, cluster.CanonicalModel(m.Name)) {
			read(m.Digest)
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	changed = !maps.Equal(next, s.byBlob)
	s.byBlob = next
	return changed
}

// beginWait records that a request waits for a model, until endWait is called.
func (s *runnerOptions) beginWait(model string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.awaited = append(s.awaited, model)
}

func (s *runnerOptions) endWait(model string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.awaited, model)
	s.awaited = slices.Delete(s.awaited, i, i+1)
}

// addTo returns the status's models with their options. It does not change the status.
func (s *runnerOptions) addTo(status *Status) []cluster.Model {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byBlob) == 0 {
		return status.Models
	}

	// The command line rarely has the context window, because llama.cpp chooses it during the load.
	windows := map[string]int{}
	for _, l := range status.Loaded {
		windows[l.Blob] = l.ContextLength
	}

	models := slices.Clone(status.Models)
	for i, m := range models {
		if o := s.byBlob[m.Blob]; o != (runner.Options{}) {
			models[i].LastLoad = cluster.LoadOptions{
				Tokens: windows[m.Blob], Slots: o.Slots, SharedCache: o.SharedCache, KVCacheType: o.KVCacheType, Batch: o.Batch,
			}
		}
	}
	return models
}
