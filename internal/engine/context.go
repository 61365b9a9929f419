package engine

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// maxContext bounds the context that an engine reports, in tokens. A greater one counts as unknown.
	maxContext = 1 << 30
	// shownFor is how long after a response the loaded model is assumed to be the one that gave it. It is short, because other programs
	// may use the engine too and load the model differently.
	shownFor = 2 * time.Second
)

// contexts learns the default context length of each model (cluster.Model.Context). Ollama does not report it: it depends on the
// VRAM, the environment, the model's num_ctx and the model's own limit. /api/ps reports only the context length of a loaded model,
// which any client may have chosen. But after Ollama has served a request without num_ctx, the model is loaded with the default, so
// the next probe of /api/ps shows it.
type contexts struct {
	look chan struct{} // sending a value triggers a probe of the loaded models

	mu     sync.Mutex
	models map[string]*modelContext // of the listed models, by CanonicalModel
}

type modelContext struct {
	digest  string
	tokens  int
	settled bool      // the model is loaded with that many tokens, so a response shows nothing new
	shownAt time.Time // when the engine last began a response with its default; reset by the next probe

	// These count the requests that may load the model with a different context length: all so far, and the open ones.
	othersBegun, othersOpen int
}

func newContexts(held []cluster.Model) *contexts {
	c := &contexts{look: make(chan struct{}, 1), models: map[string]*modelContext{}}
	for _, m := range held {
		c.models[cluster.CanonicalModel(m.Name)] = &modelContext{digest: m.Digest, tokens: m.Context}
	}
	return c
}

// sendAndLearn is like send, and records how the request affects the context length with which its model is loaded.
func (e *Engine) sendAndLearn(r *http.Request) (*http.Response, error) {
	prompt := cluster.RequestOf(r.Context())
	switch k := e.kind(); {
	case prompt == nil || !takesSlot(r.URL.Path):
		return e.send(r)
	case k.loadsLast:
		return e.sendAndNoteModel(r, prompt.Key())
	case !k.can.Truncates:
		return e.send(r)
	}
	c := e.contexts
	c.mu.Lock()
	m := c.models[prompt.Key()]
	if m == nil { // not listed yet
		c.mu.Unlock()
		return e.send(r)
	}
	if !prompt.DefaultContext {
		m.othersBegun, m.othersOpen, m.settled, m.shownAt = m.othersBegun+1, m.othersOpen+1, false, time.Time{}
	}
	before := *m
	c.mu.Unlock()

	resp, err := e.send(r) // an Ollama responds after the load

	c.mu.Lock()
	defer c.mu.Unlock()
	alone := before.othersOpen == 0 && before.othersBegun == m.othersBegun
	if !prompt.DefaultContext {
		m.othersOpen--
	} else if err == nil && resp.StatusCode == http.StatusOK && alone && !m.settled {
		m.shownAt = time.Now()
		c.askForLook()
	}
	return resp, err
}

// sendAndNoteModel is like send, and remembers the model if the request succeeds.
func (e *Engine) sendAndNoteModel(r *http.Request, model string) (*http.Response, error) {
	resp, err := e.send(r)
	if err == nil && resp.StatusCode == http.StatusOK {
		if last := e.lastModel.Swap(&model); last == nil || *last != model {
			e.contexts.askForLook()
		}
	}
	return resp, err
}

func (c *contexts) askForLook() {
	select {
	case c.look <- struct{}{}:
	default: // a probe is already due
	}
}

// shown returns the models that have just served a request with their default context length, so that a probe which starts now will show
// it. The values are their counts in othersBegun, by which learn detects a request that has interfered since.
func (c *contexts) shown() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	shown := map[string]int{}
	for name, m := range c.models {
		if time.Since(m.shownAt) < shownFor {
			shown[name] = m.othersBegun
		}
		m.shownAt = time.Time{}
	}
	return shown
}

// learn takes the result of a probe, and returns it with the default context lengths of its models filled in. It returns the same Status
// if that already has them.
func (c *contexts) learn(status *Status, shown map[string]int) *Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, changed := *status, false
	next.Models = slices.Clone(status.Models)
	listed := make(map[string]*modelContext, len(status.Models))
	for i, held := range status.Models {
		name := cluster.CanonicalModel(held.Name)
		m := c.models[name]
		if m == nil || m.digest != held.Digest { // another model may have another num_ctx
			m = &modelContext{digest: held.Digest}
		}
		loaded := loadedContext(status.Loaded, held.Blob, name)
		begun, isShown := shown[name]
		isDefault := !status.Engine.Can().Truncates || (isShown && begun == m.othersBegun) // on other engines, clients cannot choose
		if isDefault && loaded > 0 {
			m.tokens = loaded
		}
		if m.tokens == 0 && held.Context <= maxContext {
			m.tokens = held.Context // some engines and Modelfiles report it before the model is loaded
		}
		m.settled = m.tokens > 0 && m.tokens == loaded
		listed[name], next.Models[i].Context, changed = m, m.tokens, changed || held.Context != m.tokens
	}
	if c.models = listed; !changed {
		return status
	}
	return &next
}

// loadedContext returns the context of the runner that serves a model, or 0.
func loadedContext(loaded []cluster.Loaded, blob, name string) int {
	for _, l := range loaded {
		if l.Runs(blob, name) && l.ContextLength > 0 && l.ContextLength <= maxContext {
			return l.ContextLength
		}
	}
	return 0
}
