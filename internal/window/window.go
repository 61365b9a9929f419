// Package window chooses the context window with which this node's Ollama runs each request.
//
// An Ollama truncates a prompt that is longer than its context window, and reloads the model for every other num_ctx. The Sizer
// therefore lets a window grow when a prompt needs it, and gives later requests the window that is loaded already. Every gateway's
// requests pass through the engine's own node, so one Sizer decides for all. It sends nothing itself, and stores nothing.
//
//   - window.go: the choice for a request, and what the Sizer learns from its outcome.
//   - model.go: what is known of a model, and how that follows the engine's list of loaded models.
//   - memory.go: how far a window may grow.
//   - growth.go: the order of the requests before and after a growth.
//
// Start reading at Sizer.Choose.
package window

import (
	"cmp"
	"log/slog"
	"math/bits"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Deps are what a Sizer needs of its node.
type Deps struct {
	Log *slog.Logger
	// Busy returns the number of requests that the main engine serves.
	Busy func() int
	// Changed is called when the result of Describe may have changed. It must not block.
	Changed func()
}

// Sizer chooses context windows for a node's main engine. It is safe for concurrent use.
type Sizer struct {
	deps Deps

	mu      sync.Mutex
	config  Config
	crashes map[string]crash  // by the model's digest
	models  map[string]*model // those that have had a request, by digest
	uses    map[string]use    // of the loaded models
}

// New returns a Sizer. cfg must be valid.
func New(cfg Config, deps Deps) *Sizer {
	return &Sizer{deps: deps, config: cfg.canonical(), models: map[string]*model{}, crashes: map[string]crash{}}
}

// Configure puts a valid configuration into effect.
func (s *Sizer) Configure(cfg Config) {
	s.mu.Lock()
	s.config = cfg.canonical()
	s.mu.Unlock()
	s.deps.Changed()
}

// Freedom says how the Sizer may change a request's context window.
type Freedom uint8

// The freedoms.
const (
	Fixed    Freedom = iota // not at all
	MayShare                // to a larger one that is loaded
	MayGrow                 // also to a larger one that must be loaded
)

// Need describes a request.
type Need struct {
	Model   cluster.Model
	Freedom Freedom
	NumCtx  int    // the request's own; 0 means the engine's default
	Options uint64 // see cluster.Request.Runner
	Prompt  int    // its probable length in tokens
	Output  int    // the limit of the response in tokens; 0 means none
}

// Choice is the context window for one request. Pass it to End when the engine has responded or failed.
type Choice struct {
	// Later is set if another request is making the window grow. Nothing is chosen then: choose again when it is closed.
	Later <-chan struct{}
	// Ready is set with Grows. Send nothing before it is closed.
	Ready <-chan struct{}

	NumCtx  int // that the request must carry; 0 if it stays as it is
	Tokens  int // of the window that the request will have; 0 if that is unknown
	Default int // of a request without num_ctx; 0 if the engine has not shown that
	// Grows says that the request makes the engine reload the model with a larger window.
	Grows bool
	// MaySpill says that the model may not stay on the GPU. Load it first, and ask Stands.
	MaySpill bool
	// Untried says that the engine has never listed the window that NumCtx asks for. After status 500, ask Stands.
	Untried bool
	// KeepAlive is what the model would lose with its reload: negative for ever, and 0 if that is no more than usual.
	KeepAlive time.Duration

	model   *model
	name    string // by which the request calls it
	growth  *growth
	changes bool // the request loads the model
}

// Choose returns the context window for a request to the engine of t.
func (s *Sizer) Choose(t cluster.Target, need Need) Choice {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	m := s.modelOf(need.Model)
	if m.growth != nil {
		return Choice{Later: m.growth.over}
	}
	s.follow(m, t, now)
	m.useOptions(need.Options)
	c := Choice{Tokens: cmp.Or(need.NumCtx, m.base), Default: m.base, model: m, name: need.Model.Name}
	if need.NumCtx > 0 {
		c.Tokens = min(c.Tokens, m.trained)
	}
	wish := cmp.Or(c.Tokens, m.told)
	mayNeedDefault := need.Freedom == MayGrow && m.base == 0 && need.Prompt >= m.tokens // which may be larger
	if need.Freedom != Fixed && !mayNeedDefault && m.mayShare(wish, s.config.maxFor(need.Model)) {
		c.NumCtx, c.Tokens = m.tokens, m.tokens
	}
	if larger := s.larger(t, m, need, c.Tokens); larger > 0 {
		c.NumCtx, c.Tokens, c.Grows = larger, larger, true
		c.MaySpill = larger > m.wholeAt && m.isOnGPU(t, need.Model)
		s.deps.Log.Info("loading a model with a larger context window", "model", need.Model.Name, "tokens", larger, "prompt", need.Prompt)
	}
	if c.changes = c.Tokens == 0 || c.Tokens != m.tokens; c.changes {
		if c.Grows && m.tokens > 0 || m.goesBack {
			c.KeepAlive = m.keepAlive(now)
		}
		m.beginLoad(c.Tokens, c.Grows)
	}
	c.Untried = c.NumCtx > m.listedAt
	m.usedAt = now
	m.begin(&c)
	return c
}

// larger returns the window to which a request makes one of so many tokens grow, or 0. It doubles, so that a conversation causes
// few loads. A model grows only after the engine has shown its default, which is the floor.
func (s *Sizer) larger(t cluster.Target, m *model, need Need, tokens int) int {
	if need.Freedom != MayGrow || m.base == 0 || !cluster.Outgrows(need.Prompt, need.Output, tokens) {
		return 0
	}
	limit := s.limit(t, m, need.Model)
	if !cluster.WorthGrowing(tokens, limit) || need.Prompt >= limit {
		return 0
	}
	for tokens < limit && cluster.Outgrows(need.Prompt, need.Output, tokens) {
		tokens = 1 << bits.Len(uint(tokens+tokens/4))
	}
	return min(tokens, limit)
}

// Limit returns the largest window that a request could get instead of its Choice, or 0 if there is none.
func (s *Sizer) Limit(t cluster.Target, need Need, c Choice) int {
	if need.Freedom != MayGrow {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	limit := s.limit(t, c.model, need.Model)
	if !cluster.WorthGrowing(cmp.Or(c.Tokens, c.model.told), limit) {
		return 0
	}
	return limit
}

// End reports whether the engine has loaded the model for a Choice.
func (s *Sizer) End(c Choice, loaded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.model.end(c)
	if c.changes {
		c.model.endLoad(loaded, time.Now())
	}
}

// Refused reports that the engine has refused a prompt that is too long for a window of so many tokens. t must be newer than that.
// It returns the Choice with what that has shown.
func (s *Sizer) Refused(t cluster.Target, need Need, c Choice, tokens int) Choice {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := c.model
	loaded, _ := m.loadedIn(t)
	c.Tokens = cmp.Or(tokens, c.Tokens, loaded.ContextLength)
	if loaded.ContextLength == c.Tokens {
		m.see(t, loaded, time.Now())
	}
	if c.NumCtx == 0 && need.NumCtx == 0 && m.base != c.Tokens {
		m.base = c.Tokens
		m.tokens = cmp.Or(m.tokens, c.Tokens)
		s.deps.Changed()
	}
	c.Default = m.base
	return c
}

// Stands reports whether a window that has grown may stay. t must be newer than its load, and failed says that the engine has
// returned an error. Otherwise the window is not tried again for a while, and the next Choice goes back to a smaller one.
func (s *Sizer) Stands(t cluster.Target, c Choice, failed bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, now := c.model, time.Now()
	loaded, _ := m.loadedIn(t)
	why := "the engine failed to load it"
	switch {
	case loaded.ContextLength == c.Tokens:
		m.see(t, loaded, now)
		if !c.MaySpill || !isSplit(t, loaded) {
			return true
		}
		why = "a part of it moved from the GPU to the CPU"
	case !failed:
		if loaded.ContextLength == 0 { // an engine that keeps no model would load it twice for each prompt
			m.wholeAt = c.Tokens
		}
		return true
	}
	s.deps.Log.Warn("a model does not fit into memory with a larger context window; going back", "model", c.name, "tokens", c.Tokens, "why", why)
	m.grown, m.goesBack, m.peak = false, true, 0
	m.restrict(c.Tokens/2, now.Add(remembersFor))
	s.deps.Changed()
	return false
}

// Broke reports that the engine has dropped the connection of a Choice's request. If it was loading a window that it has never listed,
// it has probably run out of memory and died. The window is then not tried again for a while, even after the engine's restart.
func (s *Sizer) Broke(c Choice) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := c.model
	if !c.Grows || c.Tokens <= m.listedAt {
		return
	}
	s.deps.Log.Warn("the engine died while it loaded a model with a larger context window; going back", "model", c.name, "tokens", c.Tokens)
	s.crashes[m.digest] = crash{most: c.Tokens / 2, until: time.Now().Add(remembersFor)}
	s.deps.Changed()
}

// crash limits the growth of a model whose window has killed the engine.
type crash struct {
	most  int
	until time.Time
}

// Unloaded reports a request that unloads a model.
func (s *Sizer) Unloaded(held cluster.Model) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.modelOf(held)
	m.beginLoad(0, false)
	m.endLoad(true, time.Now())
	m.expiresAt = time.Time{}
}

// Grows reports whether a model has a larger window that the engine does not list under this name: it is being loaded, has just
// been, or was loaded by another name.
func (s *Sizer) Grows(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.models {
		if _, named := m.names[name]; named && m.grown && (m.isChanging(time.Now()) || m.listedAs != name) {
			return true
		}
	}
	return false
}

// Grown returns the window to which a loaded model has grown, or 0.
func (s *Sizer) Grown(held cluster.Model) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m := s.models[held.Digest]; m != nil && m.grown {
		return m.tokens
	}
	return 0
}

// Look follows the engine's loaded models. Call it about once a second, or more often.
func (s *Sizer) Look(t cluster.Target) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.noteUses(t, now)
	for digest, c := range s.crashes {
		if now.After(c.until) {
			delete(s.crashes, digest)
			s.deps.Changed()
		}
	}
	stopped := t.Engine == nil || t.Engine.Condition == cluster.EngineDown || t.Engine.Condition == cluster.EngineStarting
	for digest, m := range s.models {
		s.follow(m, t, now)
		if m.expire(now) {
			s.deps.Changed()
		}
		if stopped || m.isIdle(now) { // its owner may have given the engine another default
			delete(s.models, digest)
			s.deps.Changed()
		}
	}
}

// Describe sets MaxContext in the models of the node's main engine. It changes their list in place.
func (s *Sizer) Describe(self *cluster.Node) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.config.Enabled || !self.Engine.Can().Cuts {
		return
	}
	for i := range self.Models {
		held := &self.Models[i]
		m := s.models[held.Digest]
		if m == nil {
			m = newModel(*held)
		}
		if m.trained == 0 || held.Digest == "" || held.Spread != "" || held.MLX() || held.RemoteHost() != "" {
			continue
		}
		m.noteTold(*held)
		held.Context = cmp.Or(m.base, held.Context)
		held.MaxContext = max(s.lastingLimit(self.Main(), m, *held), 1)
		if !cluster.WorthGrowing(held.Context, held.MaxContext) {
			held.MaxContext = held.Context
		}
	}
}
