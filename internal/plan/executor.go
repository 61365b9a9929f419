package plan

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/plan/placement"
)

// Step is one change on one node.
type Step struct {
	placement.Action
	// Version is the version of the cluster.Desired that a Fetch fulfils.
	Version uint64 `json:"Version"`
	// Remedy is what a step of the kind Treat carries out.
	Remedy cluster.Remedy `json:"Remedy"`
	// Manifest is a node that has the manifest of the model to fetch; empty: any that holds the model.
	Manifest cluster.NodeID `json:"Manifest"`
}

const (
	settleFor = 5 * time.Second // until the View shows what a step has done

	firstPause = 5 * time.Second
	maxPause   = 5 * time.Minute
)

// errUndesired ends a fetch of a model that is no longer desired.
var errUndesired = errors.New("the model was deleted or replaced by another version")

// executor carries out steps as long as this node is the leader.
type executor struct {
	deps Deps
	ctx  context.Context // ends with the leadership
	work sync.WaitGroup

	mu       sync.Mutex
	last     map[target]*attempt
	proposed map[target]Entry // steps that wait for a user
}

// target is what a step changes. There is one step at a time for each.
type target struct {
	node  cluster.NodeID
	model string // canonical; "" for a remedy
}

func (s Step) target() target {
	if s.Kind == Treat {
		return target{node: s.Node}
	}
	return target{s.Node, cluster.CanonicalModel(s.Name)}
}

// attempt is the last step for a target.
type attempt struct {
	step   Step
	run    *run // nil: the step has ended
	began  time.Time
	ended  time.Time
	err    error // of the last run
	failed int   // times in a row
	loaded int   // loads in a row; each further one means that the engine has unloaded the model again
}

// run is one execution of a step. Several callers may wait for it.
type run struct {
	step     Step
	cancel   context.CancelCauseFunc
	progress *progress.Progress
	done     chan struct{}
	err      error // once done is closed
}

// pause returns how long to wait before the step may run again. Repeated loads back off like failures, because an engine with too little
// memory unloads one model to load another, and would otherwise do so forever.
func (a *attempt) pause() time.Duration {
	switch {
	case errors.Is(a.err, errCancelled):
		return time.Hour
	case a.failed > 0:
		return pauseAfter(a.failed - 1)
	case a.loaded > 0:
		return pauseAfter(a.loaded)
	}
	return 0
}

// pauseAfter returns an exponential backoff of at most maxPause.
func pauseAfter(times int) time.Duration { return min(firstPause<<min(times, 10), maxPause) }

// running returns the actions that are under way.
func (e *executor) running() (actions []placement.Action) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, a := range e.last {
		if a.run != nil && a.step.Kind != Treat {
			actions = append(actions, a.step.Action)
		}
	}
	return actions
}

// ended returns the actions whose effect the View may not show yet, and the failed ones that must wait before the next try.
func (e *executor) ended(now time.Time) (done, failed []placement.Action) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for of, a := range e.last {
		switch rest := now.Sub(a.ended); {
		case a.run != nil:
		case a.step.Kind == Treat:
			if rest > time.Hour { // until then it stays listed, and a cancelled one blocks the next
				delete(e.last, of)
			}
		case a.failed == 0 && rest < settleFor:
			done = append(done, a.step.Action)
		case rest < a.pause():
			failed = append(failed, a.step.Action)
		case rest > 2*maxPause:
			delete(e.last, of)
		}
	}
	return done, failed
}

// cancelUndesired ends the fetching and loading of models that are no longer desired, so that they can be removed.
func (e *executor) cancelUndesired() {
	e.mu.Lock()
	defer e.mu.Unlock()
	state := e.deps.State() // read under the lock, so that it is not older than any running step
	for _, a := range e.last {
		if a.run != nil && a.step.Kind != placement.Remove && a.step.Kind != Treat && !isDesired(state, a.step.Action) {
			a.run.cancel(errUndesired)
		}
	}
}

func isDesired(state *cluster.State, a placement.Action) bool {
	w, desired := state.DesiredModel(a.Name)
	return desired && w.Digest == a.Digest
}

// begin carries out a step, unless another one for the same target is running. It returns the run that is under way, or nil if this
// node is no longer the leader.
func (e *executor) begin(s Step) *run {
	of := s.target()
	e.mu.Lock()
	defer e.mu.Unlock()
	a := e.last[of]
	if a == nil {
		a = &attempt{}
		e.last[of] = a
	}
	if a.run != nil {
		return a.run
	}
	if e.ctx.Err() != nil {
		return nil
	}

	// A user's command retries without waiting for the backoff, so its failures say nothing about how long the trouble lasts.
	isEarlyRetry := a.failed > 0 && time.Since(a.ended) < a.pause()

	ctx, cancel := context.WithCancelCause(e.ctx)
	r := &run{step: s, cancel: cancel, progress: progress.New(), done: make(chan struct{})}
	a.step, a.run, a.began = s, r, time.Now()
	e.work.Go(func() {
		defer cancel(nil)
		err := e.do(ctx, s, func(record []byte) error { r.progress.Say(record); return nil })
		defer close(r.done)
		undesired := errors.Is(err, errUndesired) || errors.Is(context.Cause(ctx), errUndesired)
		switch {
		case err != nil && undesired:
			r.err = errUndesired
		case err != nil && errors.Is(context.Cause(ctx), errCancelled):
			r.err = errCancelled
		case err != nil && e.ctx.Err() != nil:
			r.err = peercall.ErrNoResponse // the next leader continues
		default:
			r.err = err
		}
		e.mu.Lock()
		a.run, a.ended, a.err = nil, time.Now(), r.err
		switch {
		case undesired:
			delete(e.last, of) // it has not failed
		case err != nil:
			if !isEarlyRetry {
				a.failed++
			}
		case s.Kind == placement.Load:
			a.failed, a.loaded = 0, a.loaded+1
		default:
			a.failed, a.loaded = 0, 0
		}
		e.mu.Unlock()
		if err != nil && !undesired && ctx.Err() == nil {
			what := "cannot change a node's models; will retry"
			if s.Kind == Treat {
				what = "a repair failed"
			}
			e.deps.Log.Warn(what, "step", s.Kind, "model", s.Name, "node", e.deps.Peers.Name(s.Node), "err", err)
		}
	})
	return r
}

// await carries out a step, or joins it if it is running, and returns when it is done.
func (e *executor) await(ctx context.Context, s Step, to func(record []byte) error) error {
	for {
		if s.Kind == placement.Fetch && !isDesired(e.deps.State(), s.Action) {
			return errUndesired // do not wait for another version of the model first
		}
		r := e.begin(s)
		if r == nil {
			return cluster.ErrNotLeader
		}
		if r.step.Kind != s.Kind || (s.Digest != "" && r.step.Digest != s.Digest) { // another step for the model must end first
			if err := r.progress.Follow(ctx, r.done, nil); err != nil {
				return err
			}
			continue
		}
		if err := r.progress.Follow(ctx, r.done, to); err != nil {
			return err
		}
		return r.err
	}
}

func (e *executor) do(ctx context.Context, s Step, to func(record []byte) error) error {
	if s.Kind == Treat {
		e.deps.Log.Info("starting a repair on a node", "remedy", s.Remedy.Kind, "node", e.deps.Peers.Name(s.Node), "why", s.Why)
		return e.deps.Do(ctx, s, to)
	}
	e.deps.Log.Info("changing a node's models",
		"step", s.Kind, "model", s.Name, "digest", s.Digest[:min(12, len(s.Digest))], "node", e.deps.Peers.Name(s.Node), "why", s.Why)
	if s.Kind == placement.Fetch {
		state := e.deps.State()
		if !isDesired(state, s.Action) {
			return errUndesired // the placement has just changed
		}
		if holdsVariant(e.deps.View(), s.Action) {
			return nil // only a node of commit 466aa22 asks for this step, because it knows no variants
		}
		w, _ := state.DesiredModel(s.Name)
		s.Version = w.Version
	}
	return e.deps.Do(ctx, s, to)
}

// holdsVariant reports whether the action's node has good files of the model's variant for another runner.
func holdsVariant(v *cluster.View, a placement.Action) bool {
	return slices.ContainsFunc(v.Replicas(a.Name), func(r cluster.Replica) bool {
		return r.Node.ID == a.Node && slices.Contains(r.VariantOf, a.Digest) && !r.Model.Damaged
	})
}
