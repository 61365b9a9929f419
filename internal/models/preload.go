package models

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	preloadEvery = time.Second
	steadyFor    = time.Minute          // a model that stays loaded for so long has not failed
	forEver      = 365 * 24 * time.Hour // a model that the engine keeps for longer is kept for ever
	// keepAliveForEver is the keep_alive with which Ollama never unloads a model.
	keepAliveForEver = -1
	// renewBefore is how long before it expires a model is renewed, if a client has loaded it with a non-default context window.
	renewBefore = 15 * time.Second
	// reloadTakes is how long to wait for a busy engine to list a model again. It lists none while it reloads the model for a client.
	reloadTakes = 10 * time.Second
)

// Loader loads and unloads the models of the local engine. See local.Engines.
type Loader interface {
	Load(ctx context.Context, model string, keepAlive time.Duration) error
	Unload(ctx context.Context, model string) error
	Reload(context.Context, cluster.Loaded) error
}

// preloading is what this node has done to keep a model loaded.
type preloading struct {
	loads       int       // attempts since the model last stayed loaded
	retryAt     time.Time // when it may be loaded again
	loadedSince time.Time // the zero time unless it is loaded for ever
}

// Preload returns the models that are configured to be kept loaded, by cluster.CanonicalModel. The caller must not modify the list.
func (m *Models) Preload() []string { return m.config.Load().Preload }

// canonicals returns the canonical names of models, sorted and each once.
func canonicals(names []string) []string {
	var list []string
	for _, name := range names {
		list = append(list, cluster.CanonicalModel(name))
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// keepLoaded keeps the configured models loaded while the engine holds them and may be used, until ctx ends. It loads one at a time. A
// model that cannot be loaded, or that does not stay because others need its memory, is tried less and less often.
func (m *Models) keepLoaded(ctx context.Context) {
	states := map[string]*preloading{}
	ticker := periodic.NewTicker(ctx, preloadEvery)
	defer ticker.Stop()

	for {
		for _, name := range m.Preload() {
			if states[name] == nil {
				states[name] = &preloading{}
			}
			m.keepOneLoaded(ctx, name, states[name])
		}

		if !ticker.Wait(ctx) {
			return
		}
	}
}

// keepOneLoaded loads a model if it is not loaded, or would expire.
func (m *Models) keepOneLoaded(ctx context.Context, name string, state *preloading) {
	self := m.deps.View().SelfNode()
	now := time.Now()
	if self == nil || !self.Serves() {
		return
	}
	if !self.Engine.IsReadyOllama() {
		return
	}

	held, holds := self.Model(name)
	if !holds {
		*state = preloading{}
		return
	}

	// A model that is loaded for ever needs nothing. Once it has stayed for a while, its backoff starts over.
	loaded, isLoaded := self.LoadedModel(name)
	if isLoaded && loaded.ExpiresAt.Sub(now) > forEver {
		if state.loadedSince.IsZero() {
			state.loadedSince = now
		}
		if now.Sub(state.loadedSince) >= steadyFor {
			state.loads = 0
		}
		return
	}
	state.loadedSince = time.Time{}

	// A client that set its own context window may also have set options that the engine does not list. A request without them would make
	// the engine reload the model.
	otherWindow := isLoaded && held.Context > 0 && loaded.ContextLength != held.Context
	inUse := otherWindow && loaded.ExpiresAt.Sub(now) > renewBefore
	if inUse || now.Before(state.retryAt) {
		return
	}

	m.deps.Log.Info("preloading a model", "model", held.Name, "loaded", isLoaded)
	// A client may just have chosen another context window, which the load must keep.
	m.deps.Refresh(ctx)
	err := m.LoadOn(ctx, m.deps.Self, held.Name)
	m.deps.Refresh(ctx)

	wait := backoff(state.loads)
	state.loads++
	state.retryAt = time.Now().Add(wait)
	if err != nil && ctx.Err() == nil {
		m.deps.Log.Warn("cannot preload a model; will retry", "model", held.Name, "err", err, "in", wait)
	}
}

// LoadOn has a node's engine load a model and keep it loaded. A model that is loaded already keeps its context.
func (m *Models) LoadOn(ctx context.Context, id cluster.NodeID, name string) error {
	loaded := m.awaitReload(ctx, id, name)
	switch {
	case id == m.deps.Self:
		return m.deps.Loader.Load(ctx, name, keepAliveForEver)
	case loaded:
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, loadTimeout)
	defer cancel()
	request := map[string]any{"model": name, "keep_alive": keepAliveForEver}
	err := m.callEngine(ctx, id, dialect.GenerateRoute, request)
	if err == nil || ctx.Err() != nil {
		return err
	}

	// An embedding model refuses to generate, but an empty embedding request loads any model. Either error may name the cause.
	request["input"] = []string{}
	embedErr := m.callEngine(ctx, id, dialect.EmbedRoute, request)
	if embedErr != nil {
		return fmt.Errorf("%w; second attempt: %w", err, embedErr)
	}
	return nil
}

// awaitReload waits while a client's request may be loading the model with its own context, and reports whether it is loaded.
func (m *Models) awaitReload(ctx context.Context, id cluster.NodeID, name string) bool {
	began := time.Now()
	for {
		n := m.deps.View().Node(id)
		if n == nil {
			return false
		}

		_, loaded := n.LoadedModel(cluster.CanonicalModel(name))
		if loaded || n.Slots.Busy == 0 || time.Since(began) >= reloadTakes {
			return loaded
		}
		if !periodic.Sleep(ctx, preloadEvery) {
			return false
		}
	}
}
