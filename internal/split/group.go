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
)

const (
	borrowTimeout = 75 * time.Second // for one lender that is alive, whose slow disk or GPU may have to wake up
	unloadTimeout = 10 * time.Second
	planFresh     = 10 * time.Second // how old a plan may be when an engine is started with it
	failureFresh  = 2 * time.Second  // how long requests get the last error without a new plan
	planEvery     = time.Minute      // how often an unused model is planned again, so that its description stays right
	restAfter     = time.Minute      // how long after the model was unloaded the lenders get their memory back
	maxSilence    = 50 * time.Second // how long to wait for a silent lender that no other can replace; it keeps its part for a minute
	maxCrashes    = 3                // after so many crashes of an engine, requests stop waiting for it
)

// group is one split model and its engine.
type group struct {
	deps  Deps
	key   string
	model cluster.Model
	ctx   context.Context
	end   context.CancelFunc
	done  chan struct{}

	asked chan struct{}        // signalled when a request comes
	all   func() []*group      // returns all groups of this head node
	hold  atomic.Pointer[hold] // nil while no plan runs

	mu      sync.Mutex
	now     state
	changed chan struct{} // closed when now has changed
	waiting int           // requests whose response has not begun
}

// state has the running engine, or the error that explains why there is none. If it has neither, the next request starts an engine.
type state struct {
	engine Engine
	window int    // tokens of context for each response
	loaded bool   // requests may go to the engine
	whole  bool   // requests go to the usual engine
	text   string // how it runs, for users
	note   string // what to add to text, about the last response
	err    error
	at     time.Time // of err
}

func newGroup(ctx context.Context, deps Deps, key string, m cluster.Model, all func() []*group) *group {
	g := &group{
		deps: deps, key: key, model: m, all: all,
		done: make(chan struct{}), changed: make(chan struct{}), asked: make(chan struct{}, 1),
	}
	g.ctx, g.end = context.WithCancel(ctx)
	return g
}

func (g *group) ended() bool {
	select {
	case <-g.done:
		return true
	default:
		return false
	}
}

func (g *group) set(s state) {
	g.mu.Lock()
	g.now = s
	close(g.changed)
	g.changed = make(chan struct{})
	g.mu.Unlock()
	g.deps.Changed()
}

func (g *group) state() (state, <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.now, g.changed
}

func (g *group) engine() Engine {
	now, _ := g.state()
	return now.engine
}

// await waits a while for a request. It returns false if none has come, or as soon as the lenders differ from those that the last
// plan knew.
func (g *group) await(known []lender, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(g.ctx, limit)
	defer cancel()
	for {
		if g.awaited() {
			return true
		}
		select {
		case <-ctx.Done():
			return false
		case <-g.asked:
		case <-time.After(time.Second):
			if !slices.Equal(known, lenders(g.deps.View())) {
				return false
			}
		}
	}
}

// awaited reports whether a request waits.
func (g *group) awaited() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.waiting > 0
}

// expect changes the number of requests that wait.
func (g *group) expect(more int) {
	g.mu.Lock()
	g.waiting += more
	g.mu.Unlock()
	select {
	case g.asked <- struct{}{}:
	default:
	}
}

// retireEngine keeps later requests from using the engine, so that it can be stopped. It returns false if a request has just
// arrived.
func (g *group) retireEngine() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiting > 0 {
		return false
	}
	g.now.engine = nil
	return true
}

// run plans again and again, until the group's context ends. It borrows memory and runs the engine only while somebody uses the model.
func (g *group) run() {
	defer close(g.done)
	defer g.set(state{err: errors.New("the model has just moved: retry the request")})
	g.unload()
	began := time.Now()
	var without []cluster.NodeID // lenders that have failed since the last plan that worked
	var failure error            // the error of the last of them
	problem := ""                // of the last start, for users
	had := map[cluster.NodeID]int64{}
	for g.ctx.Err() == nil {
		known := lenders(g.deps.View())
		plan, err := g.deps.Plan(g.ctx, g.model, had, without)
		clear(had)
		if plan.Whole {
			g.set(state{whole: true, text: plan.Text})
			select {
			case <-g.ctx.Done():
			case <-time.After(planEvery): // plan again, because a GPU may fail
			}
			continue
		}
		if now, _ := g.state(); now.whole { // the main engine has run the model until now
			g.set(state{})
			g.unload()
			continue
		}
		if err == nil {
			g.set(state{text: plan.Text + problem})
			if planned := time.Now(); !g.await(known, planEvery) || time.Since(planned) > planFresh {
				without, failure = nil, nil // they may be back
				continue
			}
			for _, p := range plan.Parts {
				had[p.Lender] = p.Bytes
			}
			var lost *lostError
			err, problem = g.runPlan(plan), ""
			if err != nil {
				problem = "; last error: " + err.Error()
			}
			if errors.As(err, &lost) {
				if lost.ran {
					without = nil
				}
				without, failure = append(without, lost.lender), err
				continue
			}
		} else if plan, victims := g.planEvicting(without); victims != nil {
			g.set(state{text: plan.Text + "; it shares memory with another model, so they are loaded in turns" + problem})
			if planned := time.Now(); g.await(known, planEvery) && time.Since(planned) <= planFresh {
				g.evict(victims)
			}
			err = nil
		} else if failure != nil {
			err = fmt.Errorf("%w; %w", failure, err)
		} else {
			err = nameAbsent(err, known)
		}
		without, failure = nil, nil // they may be back
		if err == nil || g.ctx.Err() != nil {
			continue
		}
		if now, _ := g.state(); now.err == nil || now.err.Error() != err.Error() {
			g.deps.Log.Warn("a split model cannot run now", "model", g.model.Name, "why", err)
		}
		g.set(state{err: err, at: time.Now()})
		select {
		case <-g.ctx.Done():
		case <-time.After(failureFresh):
			g.await(known, min(time.Since(began), planEvery)) // sooner at first: a starting node does not know its files yet
		}
	}
}

// unload has the usual engine free the memory of the model, which may have run there until now.
func (g *group) unload() {
	if _, loaded := g.deps.View().SelfNode().LoadedModel(g.key); !loaded {
		return
	}
	if plan, _ := g.deps.Plan(g.ctx, g.model, nil, nil); plan.Whole { // an error can be ignored, because run gets it too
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
		select {
		case <-ctx.Done():
			return
		case <-time.After(lookEvery):
		}
	}
	// A failure is only logged: the next request tries the load too, and gets the reason.
	if err := g.tell(ctx, e, map[string]any{"model": g.model.Name}); err != nil && ctx.Err() == nil {
		g.deps.Log.Warn("cannot load a split model", "model", g.model.Name, "err", err)
	}
	if now, _ := g.state(); ctx.Err() == nil && now.engine == e {
		now.loaded, now.text = true, text
		g.set(now)
	}
}

func isResponding(e Engine) bool {
	return slices.Contains([]cluster.EngineCondition{cluster.EngineReady, cluster.EngineSilent}, e.Status().Engine.Condition)
}

// tell sends a request without a prompt to an engine.
func (g *group) tell(ctx context.Context, engine http.RoundTripper, request map[string]any) error {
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
	g.expect(1)
	defer g.expect(-1)
	refuse := func(why string) (*http.Response, error) {
		if g.orWhole() {
			return nil, engine.ErrNotSplit
		}
		return refusal(r, why), nil
	}
	var woken time.Time // when this request has woken the lenders
	for {
		now, changed := g.state()
		switch {
		case now.whole:
			return nil, engine.ErrNotSplit
		case now.err != nil && now.at.Before(woken) && g.ctx.Err() == nil: // wait for a plan with them
		case now.err != nil && (time.Since(now.at) <= failureFresh || g.ctx.Err() != nil):
			if !woken.IsZero() || g.ctx.Err() != nil || g.deps.WakeLenders == nil || !g.deps.WakeLenders(r.Context()) {
				return refuse(now.err.Error())
			}
			woken = time.Now()
		case now.engine != nil && now.loaded && isResponding(now.engine):
			if err := keepPlan(r, now.window); err != nil {
				return nil, err
			}
			resp, err := now.engine.RoundTrip(r)
			if err == nil && resp.StatusCode == http.StatusBadRequest {
				return adviseContext(resp)
			}
			return resp, err
		case now.engine != nil && now.engine.Crashes() >= maxCrashes:
			return refuse("the Ollama instance for " + g.model.Name + " failed to start: " + now.engine.Ended())
		}
		select {
		case <-r.Context().Done():
			return nil, context.Cause(r.Context())
		case <-changed:
		case <-time.After(lookEvery): // the engine is starting
		}
	}
}

// orWhole reports whether the usual engine gets the prompts while the model cannot be spread.
func (g *group) orWhole() bool {
	w, _ := g.deps.State().DesiredModel(g.key)
	return w.OrWhole
}

// refusal returns an error response in place of the engine's. Its status says that another attempt would fail in the same way now.
func refusal(r *http.Request, why string) *http.Response {
	body, _ := json.Marshal(map[string]string{"error": why}) // strings always marshal
	return &http.Response{
		StatusCode: http.StatusInsufficientStorage, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Request: r, ContentLength: int64(len(body)),
		Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(bytes.NewReader(body)),
	}
}
