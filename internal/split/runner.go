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
	"github.com/ollamamax/ollamamax/internal/dialect"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

// Deps is what a Runner needs of its node.
type Deps struct {
	Log   *slog.Logger
	View  func() *cluster.View
	State func() *cluster.State
	// Plan divides a model of which this node is the head node. The nodes in without are not asked to lend. freed is the memory that
	// counts as free on each node although the View may not show that: this model has just released it, or evicting other models
	// would.
	Plan func(ctx context.Context, model cluster.Model, freed map[cluster.NodeID]int64, without []cluster.NodeID) (Plan, error)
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
	// Unload has the main engine unload a model that is about to be split.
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
	Layers  []int           // number of layers on each device of the server, or nil if it has only one device
	Lost    <-chan struct{} // closed when the memory is lost
	Why     func() error    // why it is lost
	Release func()
	Work    func() int64                           // grows while the lender works
	Waited  func() (total time.Duration, now bool) // how long the engine has waited for the lender, and whether it waits now
}

// pollInterval is how often the Runner looks for changes.
const pollInterval = 250 * time.Millisecond

// Runner runs the split models of which this node is the head node.
type Runner struct {
	deps Deps

	mu     sync.Mutex
	groups map[string]*group // each runs one split model; the keys are cluster.CanonicalModel
}

// New returns a Runner. Its Run starts the engines.
func New(deps Deps) *Runner { return &Runner{deps: deps, groups: map[string]*group{}} }

// Run runs the split models until ctx ends, and returns when their engines have ended.
func (r *Runner) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	ticker := periodic.NewTicker(ctx, pollInterval)
	defer ticker.Stop()

	for {
		r.reconcile(ctx, &running)
		if !ticker.Wait(ctx) {
			return
		}
	}
}

// reconcile ends the groups whose model is no longer desired or has changed, and starts a group for each desired model that has none.
func (r *Runner) reconcile(ctx context.Context, running *sync.WaitGroup) {
	desired := r.desired()
	r.mu.Lock()
	defer r.mu.Unlock()

	// A group stays in the map until its engine has ended, which keeps its successor from starting too early.
	for key, g := range r.groups {
		if m, ok := desired[key]; ok && m.Digest == g.model.Digest && g.ctx.Err() == nil {
			continue
		}
		g.cancel()
		if g.ended() {
			delete(r.groups, key)
		}
	}

	for key, m := range desired {
		if r.groups[key] == nil && ctx.Err() == nil {
			g := newGroup(ctx, r.deps, key, m, r.all)
			r.groups[key] = g
			running.Go(g.run)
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
	desired, ok := r.deps.State().DesiredModel(key)
	v := r.deps.View()
	self := v.SelfNode()
	splitHere := ok && desired.Split && slices.Equal(desired.Nodes, []cluster.NodeID{v.Self})
	if !splitHere || self == nil {
		return cluster.Model{}, false
	}

	m, hasFiles := self.Model(key)
	return m, hasFiles && m.Digest == desired.Digest
}

// Describe says how a split model runs now, or why it cannot. It returns "" for other models, and until the first plan is made.
func (r *Runner) Describe(key string) (text string, cannotRun bool) {
	r.mu.Lock()
	g := r.groups[key]
	r.mu.Unlock()
	if g == nil {
		return "", false
	}

	current, _ := g.state()
	switch {
	case current.err != nil && g.mayRunWhole():
		return "", false
	case current.err != nil:
		return cluster.CannotRunNow + current.err.Error(), true
	}
	return current.text + current.note, false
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
	for _, g := range r.all() {
		if e := g.engine(); e != nil && !e.Idle() {
			return false
		}
	}
	return true
}

// Prepare splits the model of a client's request if it fits on no single machine. The request's context names the model
// (cluster.RequestOf).
func (r *Runner) Prepare(req *http.Request) {
	prompt := cluster.RequestOf(req.Context())
	if prompt == nil || req.URL.Path == dialect.ShowRoute {
		return
	}
	if Needed(r.deps.View(), r.deps.State(), prompt.Key()) && !isUnloadRequest(req) {
		r.deps.Spread(req.Context(), prompt.Key())
	}
}

// Serve sends a request for a split model to its engine, and waits while that engine is being started. If the model cannot run now, the
// response is an error that says what is missing. For all other requests Serve returns engine.ErrNotSplit.
func (r *Runner) Serve(req *http.Request) (*http.Response, error) {
	prompt := cluster.RequestOf(req.Context())
	if prompt == nil || req.URL.Path == dialect.ShowRoute {
		return nil, engine.ErrNotSplit
	}

	for {
		r.mu.Lock()
		g := r.groups[prompt.Key()]
		r.mu.Unlock()

		// No engine is started only to unload the model. The main engine handles that request without loading it.
		if g != nil && g.engine() == nil && isUnloadRequest(req) {
			return nil, engine.ErrNotSplit
		}
		if g != nil {
			return g.roundTrip(req)
		}
		if _, isHead := r.headedModel(prompt.Key()); !isHead {
			return nil, engine.ErrNotSplit
		}

		// The model has just been split, and Run has yet to start its group.
		if !periodic.Sleep(req.Context(), pollInterval) {
			return nil, context.Cause(req.Context())
		}
	}
}
