// Package split runs models that are larger than any machine of the cluster. One machine, the head node, has a model's files and
// computes its first layers. Worker nodes (lenders) lend their memory for the rest, and compute those layers.
//
// The Runner works on the head node. For each split model it plans who computes which layers. When a request for the model arrives,
// it borrows the memory, and starts an Ollama for this model alone. When that Ollama has unloaded the model, it is stopped, and the
// lenders get their memory back. If a part is lost, the whole engine is useless: llama-server aborts, or waits for ever. So the
// Runner stops it, plans without that part, and starts another one. Requests wait meanwhile, and the gateway resumes the broken
// responses.
//
// The package copies no files. A part that is only slow does not count as lost. It is lost if its server or its node dies, or if
// nothing is computed or transferred while a request waits for a token.
//
// Start reading at Runner, then group.run.
package split

import (
	"context"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Deps is what a Runner needs of its node.
type Deps struct {
	Log   *slog.Logger
	View  func() *cluster.View
	State func() *cluster.State
	// Plan divides a model of which this node is the head node. The nodes in without are not asked to lend. had is the memory that
	// counts as free on each node although the View may not show that: this model has just released it, or evicting other models
	// would.
	Plan func(ctx context.Context, model cluster.Model, had map[cluster.NodeID]int64, without []cluster.NodeID) (Plan, error)
	// Borrow has another node lend memory for a model of this node.
	Borrow func(ctx context.Context, lender cluster.NodeID, model string, asked cluster.LoanRequest) (Loan, error)
	// Start returns an Ollama that can use the loans at the given addresses, which are separated by commas. It keeps its own data in
	// the named folder. environment returns more variables for it, given this machine's GPUs. The Engine calls the functions of
	// observers that follow its responses and the lenders' work. It does not start before its Run is called.
	Start func(ctx context.Context, folder, loans string, environment Environment, observers engine.Deps) (Engine, error)
	// WakeLenders wakes the lenders that sleep, and waits for them. It returns false if there are none. It may be nil.
	WakeLenders func(context.Context) bool
	// Spread makes this node the head node of a model that a client asks for and that fits on no single machine, if there is a good
	// plan.
	Spread func(ctx context.Context, model string)
	// Unload has the main engine unload a model that is about to be spread.
	Unload func(ctx context.Context, model string) error
	// Changed is called when Loaded or Busy may have changed. It must not block.
	Changed func()
}

// Environment returns the variables for an Ollama whose llama-server has these GPUs, the one with the most free memory first.
type Environment func([]cluster.GPU) map[string]string

// Engine is a second Ollama on this machine.
type Engine interface {
	http.RoundTripper
	Run(ctx context.Context) error
	Status() *engine.Status
	Busy() int
	Idle() bool
	Hangs() bool
	Crashes() int64
	Ended() string
}

// Loan is memory that another node lends.
type Loan struct {
	Addr    string          // of a ggml-rpc-server, on this machine's loopback
	Layers  []int           // on each device of the server; nil: it has one device
	Lost    <-chan struct{} // closed when the memory is lost
	Why     func() error    // why it is lost
	Release func()
	Work    func() int64                           // grows while the lender works
	Waited  func() (total time.Duration, now bool) // for the lender's responses
}

// lookEvery is how often the Runner looks for changes.
const lookEvery = 250 * time.Millisecond

// Runner runs the split models of which this node is the head node.
type Runner struct {
	deps Deps

	mu     sync.Mutex
	groups map[string]*group // by cluster.CanonicalModel
}

// New returns a Runner. Its Run starts the engines.
func New(deps Deps) *Runner { return &Runner{deps: deps, groups: map[string]*group{}} }

// Run runs the split models until ctx ends, and returns when their engines have ended.
func (r *Runner) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	ticker := periodic.NewTicker(ctx, lookEvery)
	defer ticker.Stop()
	for {
		desired := r.desired()
		r.mu.Lock()
		for key, g := range r.groups {
			if m, still := desired[key]; !still || m.Digest != g.model.Digest {
				g.end()
				if !g.ended() {
					delete(desired, key) // until the former engine has ended
					continue
				}
				delete(r.groups, key)
			} else {
				delete(desired, key)
			}
		}
		for key, m := range desired {
			g := newGroup(ctx, r.deps, key, m, r.all)
			r.groups[key] = g
			running.Go(g.run)
		}
		r.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// desired returns the split models of which this node is the head node and has the files, by their canonical names.
func (r *Runner) desired() map[string]cluster.Model {
	models := map[string]cluster.Model{}
	for key := range r.deps.State().Models {
		if m, isHead := r.headedModel(key); isHead {
			models[key] = m
		}
	}
	return models
}

// headedModel returns the model if this node is its head node and has its files.
func (r *Runner) headedModel(key string) (m cluster.Model, isHead bool) {
	w, ok := r.deps.State().DesiredModel(key)
	v := r.deps.View()
	if self := v.SelfNode(); ok && w.Split && slices.Equal(w.Nodes, []cluster.NodeID{v.Self}) && self != nil {
		m, isHead = self.Model(key)
	}
	return m, isHead && m.Digest == w.Digest
}

// Spread says how a split model runs now, or why it cannot. It returns "" for other models, and until the first plan is made.
func (r *Runner) Spread(key string) (text string, cannotRun bool) {
	r.mu.Lock()
	g := r.groups[key]
	r.mu.Unlock()
	if g == nil {
		return "", false
	}
	now, _ := g.state()
	switch {
	case now.err != nil && g.orWhole():
		return "", false
	case now.err != nil:
		return cluster.CannotRunNow + now.err.Error(), true
	}
	return now.text + now.note, false
}

// all returns the groups in the order of their models' names.
func (r *Runner) all() (groups []*group) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(r.groups)) {
		groups = append(groups, r.groups[key])
	}
	return groups
}

// Loaded returns the split models in memory. Their VRAM is unknown: most of it is on other machines.
func (r *Runner) Loaded() (loaded []cluster.Loaded) {
	for _, g := range r.all() {
		if e := g.engine(); e != nil {
			loaded = append(loaded, e.Status().Loaded...)
		}
	}
	for i := range loaded {
		loaded[i].VRAM = 0
	}
	return loaded
}

// Busy returns the number of requests that generate or embed now.
func (r *Runner) Busy() (busy int) {
	for _, g := range r.all() {
		if e := g.engine(); e != nil {
			busy += e.Busy()
		}
	}
	return busy
}

// Idle reports whether no request is being served.
func (r *Runner) Idle() bool {
	return !slices.ContainsFunc(r.all(), func(g *group) bool { e := g.engine(); return e != nil && !e.Idle() })
}

// Prepare splits the model of a client's request if it fits on no single machine. The request's context names the model
// (cluster.RequestOf).
func (r *Runner) Prepare(req *http.Request) {
	prompt := cluster.RequestOf(req.Context())
	if prompt != nil && Needed(r.deps.View(), r.deps.State(), prompt.Key()) && req.URL.Path != "/api/show" && !unloads(req) {
		r.deps.Spread(req.Context(), prompt.Key())
	}
}

// Serve sends a request for a split model to its engine, and waits while that engine is being started. If the model cannot run now, the
// response is an error that says what is missing. For all other requests Serve returns engine.ErrNotSplit.
func (r *Runner) Serve(req *http.Request) (*http.Response, error) {
	prompt := cluster.RequestOf(req.Context())
	if prompt == nil || req.URL.Path == "/api/show" {
		return nil, engine.ErrNotSplit
	}
	for {
		r.mu.Lock()
		g := r.groups[prompt.Key()]
		r.mu.Unlock()
		if g != nil && g.engine() == nil && unloads(req) { // the main engine handles it without loading the model
			return nil, engine.ErrNotSplit
		}
		if g != nil {
			return g.roundTrip(req)
		}
		if _, isHead := r.headedModel(prompt.Key()); !isHead {
			return nil, engine.ErrNotSplit
		}
		select { // until Run has noticed
		case <-req.Context().Done():
			return nil, context.Cause(req.Context())
		case <-time.After(lookEvery):
		}
	}
}
