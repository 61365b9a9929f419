package gateway

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/gateway/local"
)

// portUses records which models the clients of Ollama's port have used, for as long as Ollama alone would keep them loaded. It decides
// only what their `ps` lists, and gives them no control over a model. The zero value is ready to use.
type portUses struct {
	mu       sync.Mutex
	byRunner map[string]*portUse // by runnerKey
}

// portUse is the runner that Ollama alone would have for a model.
type portUse struct {
	engines   []cluster.EngineID // those that have served its requests
	running   int                // requests in progress
	keepAlive time.Duration
	usedAt    time.Time // when a request last began or ended
}

// maxPortUses is far more than an Ollama keeps loaded. Beyond it, the least recently used model is forgotten.
const maxPortUses = 256

// runnerKey identifies the runner of a model on an engine. Models with the same weights share one.
func runnerKey(t cluster.Target, canonical string) string {
	held, _ := t.Model(canonical)
	return cmp.Or(held.Blob, canonical)
}

func (u *portUse) isLoaded() bool {
	return u != nil && (u.running > 0 || time.Since(u.usedAt) < u.keepAlive)
}

// begin records that an engine has accepted a request. As in Ollama, the keep-alive counts from the call of end, and a request without one
// leaves that of a loaded model unchanged.
func (p *portUses) begin(t cluster.Target, req *request) (end func()) {
	p.mu.Lock()
	defer p.mu.Unlock()

	key := runnerKey(t, req.Key())
	use := p.byRunner[key]
	if !use.isLoaded() {
		use = p.add(key)
	}

	use.running++
	use.usedAt = time.Now()
	if req.fields.SetsKeepAlive() {
		use.keepAlive = req.fields.KeepAlive
	}
	if !slices.Contains(use.engines, t.ID()) {
		use.engines = append(use.engines, t.ID())
	}

	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		use.running--
		use.usedAt = time.Now()
	}
}

// add makes room for a new runner, and returns it. The caller holds mu.
func (p *portUses) add(key string) *portUse {
	if p.byRunner == nil {
		p.byRunner = map[string]*portUse{}
	}

	maps.DeleteFunc(p.byRunner, func(_ string, use *portUse) bool { return !use.isLoaded() })
	if len(p.byRunner) >= maxPortUses {
		byAge := func(a, b string) int { return p.byRunner[a].usedAt.Compare(p.byRunner[b].usedAt) }
		delete(p.byRunner, slices.MinFunc(slices.Collect(maps.Keys(p.byRunner)), byAge))
	}

	use := &portUse{keepAlive: local.DefaultKeepAlive}
	p.byRunner[key] = use
	return use
}

// stop records an `ollama stop`. As in Ollama, the model stays until its requests in progress have ended.
func (p *portUses) stop(v *cluster.View, canonical string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, r := range v.Holders(canonical) {
		if use := p.byRunner[runnerKey(r.Target, canonical)]; use != nil {
			use.keepAlive = 0
		}
	}
}

// includes reports whether the port's clients have used a loaded model on this engine, and Ollama alone would still list it.
func (p *portUses) includes(t cluster.Target, l cluster.Loaded) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	use := p.byRunner[runnerKey(t, cluster.CanonicalModel(l.Name))]
	return use.isLoaded() && slices.Contains(use.engines, t.ID())
}
