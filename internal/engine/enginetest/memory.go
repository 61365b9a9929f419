package enginetest

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ollama/ollama/api"
)

const (
	// defaultKeepAlive is how long an idle model stays loaded if no request has set keep_alive.
	defaultKeepAlive = 5 * time.Minute
	// evictionRetry is how often a load checks whether the models in its way have become idle.
	evictionRetry = 5 * time.Millisecond
)

// memory keeps track of the loaded models, and evicts them as Ollama's scheduler does.
type memory struct {
	maxModels int           // number of models that may be loaded at once; 0 means any
	gpu       *GPU          // nil if the VRAM is unlimited
	slots     int           // number of requests that are served at once
	loading   chan struct{} // a lock that is held while a model loads

	mu      sync.Mutex
	loaded  []*loadedModel
	taken   int64 // bytes of VRAM that other programs use
	history []Load
}

// loadedModel is a model in memory. It is unloaded when it expires and nobody uses it.
type loadedModel struct {
	Model
	context   int // context length in tokens
	vram      int64
	cache     *kvCache      // nil without a GPU
	users     int           // number of requests that use the model
	keepAlive time.Duration // how long it stays loaded after each use
	expires   time.Time
}

// listedExpiry returns the expiry in /api/ps. As in Ollama, it moves with the clock until the model has been idle once.
func (l *loadedModel) listedExpiry() time.Time {
	if l.expires.IsZero() {
		return time.Now().Add(l.keepAlive)
	}
	return l.expires
}

func newMemory(cfg Config) *memory {
	return &memory{maxModels: cfg.MaxLoadedModels, gpu: cfg.GPU, slots: cfg.Slots, loading: make(chan struct{}, 1)}
}

// acquire returns the model, loaded with that context length. The caller must release it. If the model is not in memory yet, the
// function load is called to simulate the loading. Its argument is the context length that the model loses by this, or 0.
func (m *memory) acquire(
	ctx context.Context, model Model, context int, keep *api.Duration, load func(replaces int) error,
) (*loadedModel, error) {
	if l := m.acquireIfLoaded(model, context); l != nil {
		return l, nil
	}

	select {
	case m.loading <- struct{}{}:
		defer func() { <-m.loading }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}

	// Another request may have loaded the model while this one waited for the lock.
	if l := m.acquireIfLoaded(model, context); l != nil {
		return l, nil
	}

	// An earlier load counts as replaced only if it is wholly on the GPU and was meant to stay.
	replaces := 0
	for _, l := range m.list() {
		if l.Name == model.Name && l.vram == l.Size && l.keepAlive != 0 {
			replaces = l.context
		}
	}

	for !m.makeRoom(model, context) {
		select {
		case <-time.After(evictionRetry):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if err := load(replaces); err != nil {
		return nil, err
	}

	l := &loadedModel{Model: model, context: context, users: 1, keepAlive: defaultKeepAlive}
	if keep != nil {
		l.keepAlive = keep.Duration
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.place(l); err != nil {
		return nil, err
	}
	m.loaded = append(m.loaded, l)
	return l, nil
}

// acquireIfLoaded is like acquire, but returns nil instead of loading the model.
func (m *memory) acquireIfLoaded(model Model, context int) *loadedModel {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.current() {
		if l.sharesRunner(model) && l.context == context {
			l.users++
			return l
		}
	}
	return nil
}

// current returns the loaded models, without those that have expired. The caller holds the lock.
func (m *memory) current() []*loadedModel {
	now := time.Now()
	m.loaded = slices.DeleteFunc(m.loaded, func(l *loadedModel) bool { return l.users == 0 && !now.Before(l.expires) })
	return m.loaded
}

// makeRoom unloads the model if it is loaded with another context length, and evicts idle models until it fits.
// It returns false if a model that has to go is still in use.
func (m *memory) makeRoom(model Model, context int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	if slices.ContainsFunc(m.current(), func(l *loadedModel) bool { return l.sharesRunner(model) && l.users > 0 }) {
		return false
	}
	m.loaded = slices.DeleteFunc(m.loaded, func(l *loadedModel) bool { return l.sharesRunner(model) })

	for m.isFull(model, context) {
		var oldest *loadedModel
		for _, l := range m.loaded {
			if l.users == 0 && (oldest == nil || l.expires.Before(oldest.expires)) {
				oldest = l
			}
		}
		if oldest == nil {
			return false
		}
		m.loaded = slices.DeleteFunc(m.loaded, func(l *loadedModel) bool { return l == oldest })
	}
	return true
}

// release ends a use of the model, which then stays loaded for the time keep. If keep is nil, the model's previous keep-alive applies.
func (m *memory) release(l *loadedModel, keep *api.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()

	l.users--
	if keep != nil {
		l.keepAlive = keep.Duration
	}

	// Ollama moves an expiry only when the model becomes idle.
	if l.users == 0 || l.expires.IsZero() {
		l.expires = time.Now().Add(l.keepAlive)
	}
}

// keepAlive returns how long the model of a request stays loaded; nil means the usual time.
func (s *Server) keepAlive(req *request) *api.Duration {
	if req.KeepAlive == nil && s.cfg.Unloads {
		return &api.Duration{}
	}
	return req.KeepAlive
}

// unload unloads a model if it is idle. On a GPU, a busy model is unloaded when its requests have ended. If the model is not loaded
// with these weights and orByName is set, any model of the same name is unloaded instead.
func (m *memory) unload(model Model, orByName bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	isMeant := func(l *loadedModel) bool { return l.sharesRunner(model) }
	if orByName && !slices.ContainsFunc(m.current(), isMeant) {
		isMeant = func(l *loadedModel) bool { return l.Name == model.Name }
	}

	m.loaded = slices.DeleteFunc(m.loaded, func(l *loadedModel) bool { return isMeant(l) && l.users == 0 })
	for _, l := range m.loaded {
		if isMeant(l) && m.gpu != nil {
			l.keepAlive = 0
		}
	}
}

// list returns copies of the loaded models.
func (m *memory) list() (all []loadedModel) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.current() {
		all = append(all, *l)
	}
	return all
}
