package engine

import (
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	// maxContext bounds the context length that an engine reports, in tokens. A greater one counts as unknown.
	maxContext = 1 << 30
	// defaultVisibleFor is how long after a response the model is assumed to be still loaded as it was for that response. It is short,
	// because other programs may use the engine too and load the model differently.
	defaultVisibleFor = 2 * time.Second
)

// contexts follows the context length that Ollama has last chosen for each model, which is called its default (cluster.Model.Context).
// It depends on the free memory, the environment, the model's num_ctx and the model's own limit.
//
// /api/ps reports only the context length of a loaded model,
// which any client may have chosen. But after Ollama has served a request without num_ctx, the model is loaded with the default, so
// the next probe of /api/ps shows it.
type contexts struct {
	probeRequests chan struct{} // sending a value triggers a probe of the loaded models

	mu     sync.Mutex
	models map[string]*modelContext // the models that the engine lists, by cluster.CanonicalModel
}

// modelContext is what is known about the default context length of one model.
type modelContext struct {
	digest          string
	tokens          int       // the default context length; 0 if it is unknown
	settled         bool      // the model is loaded with that length, so another response would show nothing new
	servedDefaultAt time.Time // when the engine last began a response with its default; reset by the next probe

	// A custom request is one that may load the model with a context length other than the default.
	customBegun int // custom requests so far
	customOpen  int // custom requests whose response has not begun
}

func newContexts(held []cluster.Model) *contexts {
	c := &contexts{probeRequests: make(chan struct{}, 1), models: map[string]*modelContext{}}
	for _, m := range held {
		c.models[cluster.CanonicalModel(m.Name)] = &modelContext{digest: m.Digest, tokens: m.Context}
	}
	return c
}

// sendAndLearn is like send, and records how the request affects the context length with which its model is loaded.
func (e *Engine) sendAndLearn(r *http.Request) (*http.Response, error) {
	prompt := cluster.RequestOf(r.Context())
	if prompt == nil || !takesSlot(r.URL.Path) {
		return e.send(r)
	}

	k := e.kind()
	if k.loadsLast {
		return e.sendAndNoteModel(r, prompt.Key())
	}
	clientsChooseContext := k.can.Truncates
	if !clientsChooseContext {
		return e.send(r)
	}

	c := e.contexts
	c.mu.Lock()
	m := c.models[prompt.Key()]
	if m == nil {
		// No probe has listed the model yet.
		c.mu.Unlock()
		return e.send(r)
	}
	if !prompt.DefaultContext {
		m.customBegun++
		m.customOpen++
		m.settled = false
		m.servedDefaultAt = time.Time{}
	}
	before := *m
	c.mu.Unlock()

	// An Ollama begins its response only after it has loaded the model.
	resp, err := e.send(r)

	c.mu.Lock()
	defer c.mu.Unlock()
	if !prompt.DefaultContext {
		m.customOpen--
		return resp, err
	}

	// The model is now loaded with its default, unless a custom request has overlapped with this one.
	succeeded := err == nil && resp.StatusCode == http.StatusOK
	overlapped := before.customOpen != 0 || before.customBegun != m.customBegun
	if succeeded && !overlapped && !m.settled {
		m.servedDefaultAt = time.Now()
		c.requestProbe()
	}
	return resp, err
}

// sendAndNoteModel is like send, and remembers the model if the request succeeds. It is for servers that keep the model of their last
// response loaded, and do not report which one that is.
func (e *Engine) sendAndNoteModel(r *http.Request, model string) (*http.Response, error) {
	resp, err := e.send(r)
	if err == nil && resp.StatusCode == http.StatusOK {
		previous := e.lastModel.Swap(&model)
		if previous == nil || *previous != model {
			e.contexts.requestProbe()
		}
	}
	return resp, err
}

// requestProbe asks for a probe of the loaded models, unless one is already due.
func (c *contexts) requestProbe() {
	periodic.Wake(c.probeRequests)
}

// takeServedWithDefault returns and resets the models that have just served a request with their default context length, so that a probe
// which starts now will show it. Each value is the model's customBegun, by which learn detects a custom request during the probe.
func (c *contexts) takeServedWithDefault() map[string]int {
	c.mu.Lock()
	defer c.mu.Unlock()

	served := map[string]int{}
	for name, m := range c.models {
		if time.Since(m.servedDefaultAt) < defaultVisibleFor {
			served[name] = m.customBegun
		}
		m.servedDefaultAt = time.Time{}
	}
	return served
}

// learn takes the result of a probe, and returns it with the default context lengths of its models filled in. It returns the same Status
// if that already has them. servedWithDefault is what takeServedWithDefault returned before the probe.
func (c *contexts) learn(status *Status, servedWithDefault map[string]int) *Status {
	c.mu.Lock()
	defer c.mu.Unlock()

	next := *status
	next.Models = slices.Clone(status.Models)
	changed := false
	listed := make(map[string]*modelContext, len(status.Models))
	for i, model := range status.Models {
		// A model with a new digest starts afresh, because it may have another num_ctx.
		name := cluster.CanonicalModel(model.Name)
		m := c.models[name]
		if m == nil || m.digest != model.Digest {
			m = &modelContext{digest: model.Digest}
		}
		listed[name] = m

		loadedTokens := loadedContext(status.Loaded, model.Blob, name)
		customBefore, servedDefault := servedWithDefault[name]
		stillHasDefault := servedDefault && customBefore == m.customBegun
		clientsChooseContext := status.Engine.Can().Truncates
		if loadedTokens > 0 && (stillHasDefault || !clientsChooseContext) {
			m.tokens = loadedTokens
		}

		// Some engines and Modelfiles report the length before the model is loaded.
		if m.tokens == 0 && model.Context <= maxContext {
			m.tokens = model.Context
		}
		m.settled = m.tokens > 0 && m.tokens == loadedTokens

		if model.Context != m.tokens {
			next.Models[i].Context = m.tokens
			changed = true
		}
	}

	c.models = listed
	if !changed {
		return status
	}
	return &next
}

// loadedContext returns the context length with which a model is loaded, or 0.
func loadedContext(loaded []cluster.Loaded, blob, name string) int {
	for _, l := range loaded {
		if l.Runs(blob, name) && l.ContextLength > 0 && l.ContextLength <= maxContext {
			return l.ContextLength
		}
	}
	return 0
}
