package enginetest

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/ollama/ollama/api"
)

// memory has the loaded models.
type memory struct {
	most    int  // models at a time; 0: all
	gpu     *GPU // may be nil
	slots   int
	loading chan struct{} // a lock that is held while a model loads

	mu      sync.Mutex
	loaded  []*loaded
	taken   int64 // VRAM, by other programs
	history []Load
}

// loaded is a model in memory. It is unloaded when it expires and nobody uses it.
type loaded struct {
	Model
	context int
	vram    int64
	cache   *kvCache // nil without a GPU
	users   int
	keep    time.Duration // after each use
	expires time.Time
}

func newMemory(cfg Config) *memory {
	return &memory{most: cfg.Memory, gpu: cfg.GPU, slots: cfg.Slots, loading: make(chan struct{}, 1)}
}

// use returns the loaded model with that context. If it is not in memory, use calls load, which takes the time of loading. The caller
// releases the model after use.
func (m *memory) use(ctx context.Context, model Model, context int, load func(replaces int) error) (*loaded, error) {
	if l := m.ready(model, context); l != nil {
		return l, nil
	}
	select {
	case m.loading <- struct{}{}:
		defer func() { <-m.loading }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if l := m.ready(model, context); l != nil { // another request has loaded it meanwhile
		return l, nil
	}
	replaces := 0
	for _, l := range m.list() {
		if l.Name == model.Name && l.vram == l.Size && l.keep != 0 {
			replaces = l.context
		}
	}
	for !m.makeRoom(model, context) {
		select {
		case <-time.After(5 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	if err := load(replaces); err != nil {
		return nil, err
	}
	l := &loaded{Model: model, context: context, users: 1, keep: 5 * time.Minute}
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.place(l); err != nil {
		return nil, err
	}
	m.loaded = append(m.loaded, l)
	return l, nil
}

// ready returns the model for use if it is loaded with that context.
func (m *memory) ready(model Model, context int) *loaded {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.current() {
		if l.Name == model.Name && l.Digest == model.Digest && l.context == context {
			l.users++
			return l
		}
	}
	return nil
}

// current returns the loaded models, without those that have expired. The caller holds the lock.
func (m *memory) current() []*loaded {
	now := time.Now()
	m.loaded = slices.DeleteFunc(m.loaded, func(l *loaded) bool { return l.users == 0 && !now.Before(l.expires) })
	return m.loaded
}

// makeRoom unloads the model with another context and, if memory is full, idle models. It returns false if no model is idle.
func (m *memory) makeRoom(model Model, context int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if slices.ContainsFunc(m.current(), func(l *loaded) bool { return l.sharesRunner(model) && l.users > 0 }) {
		return false
	}
	m.loaded = slices.DeleteFunc(m.loaded, func(l *loaded) bool { return l.sharesRunner(model) })
	for m.isFull(model, context) {
		var oldest *loaded
		for _, l := range m.loaded {
			if l.users == 0 && (oldest == nil || l.expires.Before(oldest.expires)) {
				oldest = l
			}
		}
		if oldest == nil {
			return false
		}
		m.loaded = slices.DeleteFunc(m.loaded, func(l *loaded) bool { return l == oldest })
	}
	return true
}

// release ends a use of the model. It stays in memory for the time that the request says; nil means as the last request said, or 5 minutes.
func (m *memory) release(l *loaded, keep *api.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l.users--
	if keep != nil {
		l.keep = keep.Duration
	}
	if l.users == 0 || l.expires.IsZero() { // Ollama moves an expiry only when the model becomes idle
		l.expires = time.Now().Add(l.keep)
	}
}

// keepAlive returns how long the model of a request stays loaded; nil means the usual time.
func (s *Server) keepAlive(req *request) *api.Duration {
	if req.KeepAlive == nil && s.cfg.Unloads {
		return &api.Duration{}
	}
	return req.KeepAlive
}

// unload takes a model out of memory if nobody uses it. On a GPU, one that is in use is unloaded afterwards. With orByName, it takes
// the model's other versions if this one is not loaded.
func (m *memory) unload(model Model, orByName bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	isMeant := func(l *loaded) bool { return l.sharesRunner(model) }
	if orByName && !slices.ContainsFunc(m.current(), isMeant) {
		isMeant = func(l *loaded) bool { return l.Name == model.Name }
	}

	m.loaded = slices.DeleteFunc(m.loaded, func(l *loaded) bool { return isMeant(l) && l.users == 0 })
	for _, l := range m.loaded {
		if isMeant(l) && m.gpu != nil {
			l.keep = 0
		}
	}
}

// list returns copies of the loaded models.
func (m *memory) list() (all []loaded) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.current() {
		all = append(all, *l)
	}
	return all
}
