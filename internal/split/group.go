package split

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/engine"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	borrowTimeout = 75 * time.Second // for one lender that is alive, whose slow disk or GPU may have to wake up
	unloadTimeout = 10 * time.Second
	planFresh     = 10 * time.Second // how old a plan may be when an engine is started with it
	failureFresh  = 2 * time.Second  // how long requests get the last error without a new plan
	planEvery     = time.Minute      // how often an unused model is planned again, so that its description stays right
	releaseAfter  = time.Minute      // how long after the model was unloaded the lenders get their memory back
	maxSilence    = 50 * time.Second // how long to wait for a silent lender that no other can replace; it keeps its part for a minute
	maxCrashes    = 3                // after so many crashes of an engine, requests stop waiting for it
)

// A group is one split model and its engine, which is an Ollama for this model alone. The node's main engine serves all other models.
// The method run makes the plans and starts the engine, and roundTrip passes requests to it.
type group struct {
	deps   Deps
	key    string // the model's canonical name
	model  cluster.Model
	ctx    context.Context
	cancel context.CancelFunc
	done   chan struct{} // closed when run has returned

	waitersChanged chan struct{}               // signalled when the number of waiting requests changes
	all            func() []*group             // returns all groups of this head node
	reservation    atomic.Pointer[reservation] // nil while no plan runs

	mu      sync.Mutex
	current state
	changed chan struct{} // closed when current has changed
	waiting int           // requests whose response has not begun
}

// state has the running engine, or the error that explains why there is none. If it has neither, the next request starts an engine.
type state struct {
	engine Engine
	window int    // tokens of context for each response
	loaded bool   // requests may go to the engine
	whole  bool   // the model is not split, and requests go to the main engine
	text   string // how it runs, for users
	note   string // what to add to text, about the last response
	err    error
	at     time.Time // when err occurred
}

func newGroup(ctx context.Context, deps Deps, key string, m cluster.Model, all func() []*group) *group {
	g := &group{
		deps:           deps,
		key:            key,
		model:          m,
		all:            all,
		done:           make(chan struct{}),
		changed:        make(chan struct{}),
		waitersChanged: make(chan struct{}, 1),
	}
	g.ctx, g.cancel = context.WithCancel(ctx)
	return g
}

func (g *group) ended() bool { return periodic.IsClosed(g.done) }

func (g *group) setState(s state) {
	g.mu.Lock()
	g.current = s
	close(g.changed)
	g.changed = make(chan struct{})
	g.mu.Unlock()
	g.deps.Changed()
}

// state returns the current state, and a channel that is closed when it changes.
func (g *group) state() (state, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.current, g.changed
}

func (g *group) engine() Engine {
	current, _ := g.state()
	return current.engine
}

// awaitRequest waits a while for a request. It returns false if none has come, or as soon as the lenders differ from those that the last
// plan knew.
func (g *group) awaitRequest(known []lender, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(g.ctx, limit)
	defer cancel()

	for {
		if g.hasWaiters() {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-g.waitersChanged:
		case <-time.After(time.Second):
			if !slices.Equal(known, lenders(g.deps.View())) {
				return false
			}
		}
	}
}

// hasWaiters reports whether a request waits.
func (g *group) hasWaiters() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.waiting > 0
}

// addWaiters changes the number of requests that wait.
func (g *group) addWaiters(more int) {
	g.mu.Lock()
	g.waiting += more
	g.mu.Unlock()

	periodic.Wake(g.waitersChanged)
}

// retireEngine keeps later requests from using the engine, so that it can be stopped. It returns false if a request has just
// arrived.
func (g *group) retireEngine() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiting > 0 {
		return false
	}
	g.current.engine = nil
	return true
}

// planHistory is what one round of planning passes on to the next.
type planHistory struct {
	failedLenders []cluster.NodeID         // lenders that have failed since the last plan that worked
	lenderErr     error                    // the error of the last of them
	errorNote     string                   // the error of the last start, as a suffix for the model's description
	freed         map[cluster.NodeID]int64 // bytes that the last plan has just given back to each lender
}

// forgetFailedLenders lets the next plan use all lenders again, because they may have recovered.
func (h *planHistory) forgetFailedLenders() {
	h.failedLenders = nil
	h.lenderErr = nil
}

// run plans again and again, until the group's context ends. It borrows memory and runs the engine only while somebody uses the model.
func (g *group) run() {
	defer close(g.done)
	defer g.setState(state{err: errors.New("the model has just moved: retry the request")})
	g.unload()

	began := time.Now()
	history := &planHistory{freed: map[cluster.NodeID]int64{}}
	for g.ctx.Err() == nil {
		known := lenders(g.deps.View())
		err := g.planAndRun(history, known)
		if err == nil || g.ctx.Err() != nil {
			continue
		}

		if current, _ := g.state(); current.err == nil || current.err.Error() != err.Error() {
			g.deps.Log.Warn("a split model cannot run now", "model", g.model.Name, "why", err)
		}
		g.setState(state{err: err, at: time.Now()})

		// The first retries come sooner, because a node that is starting does not know its files yet.
		if periodic.Sleep(g.ctx, failureFresh) {
			g.awaitRequest(known, min(time.Since(began), planEvery))
		}
	}
}

// planAndRun makes one plan and acts on it. It returns nil when the next plan is due, or an error if the model cannot run now.
func (g *group) planAndRun(history *planHistory, known []lender) error {
	plan, err := g.deps.Plan(g.ctx, g.model, history.freed, history.failedLenders)
	clear(history.freed)

	// A model that stays whole is still planned again from time to time, because a GPU may fail.
	if plan.Whole {
		g.setState(state{whole: true, text: plan.Text})
		periodic.Sleep(g.ctx, planEvery)
		return nil
	}

	// If the main engine has run the model until now, it must free that memory first.
	if current, _ := g.state(); current.whole {
		g.setState(state{})
		g.unload()
		return nil
	}

	if err != nil {
		err = g.evictOrExplain(err, history, known)
		history.forgetFailedLenders()
		return err
	}
	return g.runOnDemand(plan, history, known)
}

// runOnDemand waits for a request, and then runs the plan until its engine ends. The loss of a lender is not returned as an error,
// but recorded in the history, so that the next plan does without that lender.
func (g *group) runOnDemand(plan Plan, history *planHistory, known []lender) error {
	g.setState(state{text: plan.Text + history.errorNote})
	if !g.awaitRequestForNewPlan(known) {
		history.forgetFailedLenders()
		return nil
	}

	err := g.runPlan(plan)
	for _, part := range plan.Parts {
		history.freed[part.Lender] = part.Bytes
	}
	history.errorNote = ""
	if err != nil {
		history.errorNote = "; last error: " + err.Error()
	}

	var lost *lostError
	if !errors.As(err, &lost) {
		history.forgetFailedLenders()
		return err
	}
	if lost.wasLoaded {
		history.forgetFailedLenders()
	}
	history.failedLenders = append(history.failedLenders, lost.lender)
	history.lenderErr = err
	return nil
}

// evictOrExplain handles a failure to plan. If the memory of other split models would help, it waits for a request, evicts them and
// returns nil. Otherwise it returns planErr, together with what is wrong with the lenders.
func (g *group) evictOrExplain(planErr error, history *planHistory, known []lender) error {
	if plan, victims := g.planEvicting(history.failedLenders); victims != nil {
		g.setState(state{text: plan.Text + "; it shares memory with another model, so they are loaded in turns" + history.errorNote})
		if g.awaitRequestForNewPlan(known) {
			g.evict(victims)
		}
		return nil
	}

	if history.lenderErr != nil {
		return fmt.Errorf("%w; %w", history.lenderErr, planErr)
	}
	return withAbsentLenders(planErr, known)
}

// awaitRequestForNewPlan waits for a request, and reports whether one has come soon enough to use the plan that was just made.
func (g *group) awaitRequestForNewPlan(known []lender) bool {
	plannedAt := time.Now()
	return g.awaitRequest(known, planEvery) && time.Since(plannedAt) <= planFresh
}

// unload has the main engine free the memory of the model, which may have run there until now.
func (g *group) unload() {
	if _, loaded := g.deps.View().SelfNode().LoadedModel(g.key); !loaded {
		return
	}
	// An error can be ignored here, because planAndRun gets it too.
	if plan, _ := g.deps.Plan(g.ctx, g.model, nil, nil); plan.Whole {
		return
	}

	ctx, cancel := context.WithTimeout(g.ctx, unloadTimeout)
	defer cancel()
	if err := g.deps.Unload(ctx, g.model.Name); err != nil {
		g.deps.Log.Warn("cannot unload a model before splitting it across nodes", "model", g.model.Name, "err", err)
	}
}

// load loads the model, and then lets the requests go to the engine. If the first request loaded it instead, the load would be
// cancelled when that client gives up, and the next request would start it again.
func (g *group) load(ctx context.Context, e Engine, text string) {
	for !isResponding(e) && e.Crashes() < maxCrashes {
		if !periodic.Sleep(ctx, pollInterval) {
			return
		}
	}

	// A failure is only logged: the next request tries the load too, and gets the reason.
	if err := g.sendControlRequest(ctx, e, map[string]any{"model": g.model.Name}); err != nil && ctx.Err() == nil {
		g.deps.Log.Warn("cannot load a split model", "model", g.model.Name, "err", err)
	}

	if current, _ := g.state(); ctx.Err() == nil && current.engine == e {
		current.loaded = true
		current.text = text
		g.setState(current)
	}
}

func isResponding(e Engine) bool {
	condition := e.Status().Engine.Condition
	return condition == cluster.EngineReady || condition == cluster.EngineSilent
}

// sendControlRequest sends a request without a prompt to an engine.
func (g *group) sendControlRequest(ctx context.Context, engine http.RoundTripper, request map[string]any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://engine/api/generate", bytes.NewReader(body))
	if err != nil {
		return err
	}

	resp, err := engine.RoundTrip(r)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}

func (g *group) nameOf(id cluster.NodeID) string {
	if n := g.deps.View().Node(id); n != nil {
		return n.Name
	}
	return string(id)
}

// folder returns a name for a folder of this model.
func (g *group) folder() string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune(`/\:`, r) {
			return '-'
		}
		return r
	}, g.key)
}

// roundTrip sends a request to the engine as soon as there is one.
func (g *group) roundTrip(r *http.Request) (*http.Response, error) {
	g.addWaiters(1)
	defer g.addWaiters(-1)

	var wokenAt time.Time // when this request has woken the lenders
	for {
		current, changed := g.state()
		switch {
		case current.whole:
			return nil, engine.ErrNotSplit
		case g.failureApplies(current, wokenAt):
			// The missing lenders may only be asleep. Each request tries once to wake them.
			mayWake := wokenAt.IsZero() && g.ctx.Err() == nil && g.deps.WakeLenders != nil
			if !mayWake || !g.deps.WakeLenders(r.Context()) {
				return g.refuse(r, current.err.Error())
			}
			wokenAt = time.Now()
		case current.engine != nil && current.loaded && isResponding(current.engine):
			return sendToEngine(r, current.engine, current.window)
		case current.engine != nil && current.engine.Crashes() >= maxCrashes:
			return g.refuse(r, "the Ollama instance for "+g.model.Name+" failed to start: "+current.engine.Ended())
		}

		// Poll as well, because the state does not change when an engine begins to respond or crashes.
		select {
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		case <-changed:
		case <-time.After(pollInterval):
		}
	}
}

// failureApplies reports whether the state has an error that a request should get. If the error is stale, or from before the request
// has woken the lenders, the request waits for the next plan instead. A group that has ended makes no next plan.
func (g *group) failureApplies(s state, wokenAt time.Time) bool {
	if s.err == nil {
		return false
	}
	if g.ctx.Err() != nil {
		return true
	}
	return !s.at.Before(wokenAt) && time.Since(s.at) <= failureFresh
}

// sendToEngine sends a request to an engine that has loaded the model with a context window of so many tokens.
func sendToEngine(r *http.Request, e Engine, window int) (*http.Response, error) {
	if err := enforcePlannedOptions(r, window); err != nil {
		return nil, err
	}

	resp, err := e.RoundTrip(r)
	if err == nil && resp.StatusCode == http.StatusBadRequest {
		return adviseContext(resp)
	}
	return resp, err
}

// refuse responds with an error, or leaves the request to the main engine if the model's placement allows that.
func (g *group) refuse(r *http.Request, why string) (*http.Response, error) {
	if g.mayRunWhole() {
		return nil, engine.ErrNotSplit
	}
	return refusal(r, why), nil
}

// mayRunWhole reports whether the main engine gets the prompts while the model cannot be split.
func (g *group) mayRunWhole() bool {
	desired, _ := g.deps.State().DesiredModel(g.key)
	return desired.OrWhole
}

// refusal returns an error response in place of the engine's. Its status says that another attempt would fail in the same way now.
func refusal(r *http.Request, why string) *http.Response {
	// Strings always marshal.
	body, _ := json.Marshal(map[string]string{"error": why})
	return &http.Response{
		StatusCode:    http.StatusInsufficientStorage,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Request:       r,
		ContentLength: int64(len(body)),
		Header:        http.Header{"Content-Type": {"application/json"}},
		Body:          io.NopCloser(bytes.NewReader(body)),
	}
}
