package heal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
)

const (
	maxPerHour    = 8   // number of remedies that a node runs in an hour
	maxKept       = 30  // number of remedies that it remembers
	maxErrorBytes = 200 // length of a remembered error
	remedyTimeout = 5 * time.Minute

	// A rest is a remedy that keeps new requests away from this node. It lasts for restFor at most, and ends early if it is not needed.
	restFor        = 10 * time.Minute
	checkRestEvery = time.Second

	// checkIdleEvery is how often tryLoad checks whether a client needs the engine.
	checkIdleEvery = 100 * time.Millisecond
)

// WorkerDeps is what a Worker needs of its node.
type WorkerDeps struct {
	Log *slog.Logger
	// File keeps the remedies over a restart.
	File string
	// Machine describes this machine now.
	Machine func() cluster.Machine
	// Idle reports whether the engine serves no request.
	Idle func() bool
	// Free unloads the models that nobody uses. Reload unloads models and loads them again. Check reads their files.
	Free   func(context.Context) error
	Reload func(ctx context.Context, models []string) error
	Check  func(ctx context.Context, models []string) error
	// RepairGarbage is Reload for models that generate garbage. It spares those of the owner, and tests whether it has helped.
	RepairGarbage func(ctx context.Context, models []string) error
	// Load has the engine load models and run a test prompt, and fails if it cannot. A success clears the node's symptom. Requests avoid
	// a failing model, so nothing else would show whether a remedy has helped.
	Load func(ctx context.Context, models []string) error
	// Responds reports whether the models are loaded, and answer a test prompt.
	Responds func(ctx context.Context, models []string) bool
	// Restart restarts the engine, which this node must have started, or returns ErrBusy. A frozen engine never becomes idle.
	Restart func(ctx context.Context, frozen bool) error
	// Evidence returns when the machine itself last had evidence for a fault.
	Evidence func(cluster.FaultClass) time.Time
	// Has reports whether the machine itself still notices a fault.
	Has func(cluster.FaultClass) bool
	// Spared reports whether other machines can do this one's work now. See the function CanBeSpared.
	Spared func() bool
	// Changed is called after each remedy, and at the beginning and the end of a rest.
	Changed func()
}

// Worker carries out remedies on this machine, one at a time. It is safe for concurrent use.
type Worker struct {
	deps    WorkerDeps
	working chan struct{} // a lock, which is held during a remedy, and for ever after Run
	stopped chan struct{} // closed when Run ends
	done    atomic.Pointer[[]cluster.Remedy]
	resting atomic.Pointer[rest]
}

// rest keeps prompts away from this machine because of a fault.
type rest struct {
	until time.Time
	class cluster.FaultClass
}

func (r *rest) hasExpired() bool { return !time.Now().Before(r.until) }

// errNothingNew means that the last remedy may have helped: there has been no evidence for the fault since then.
var errNothingNew = errors.New("there is no evidence that the last repair failed")

// ErrBusy means that the engine is busy, which the leader does not know yet. Nothing was done.
var ErrBusy = errors.New("the engine is serving a request or installing a model")

// NewWorker returns a Worker with the remedies in its file.
func NewWorker(deps WorkerDeps) *Worker {
	w := &Worker{deps: deps, working: make(chan struct{}, 1), stopped: make(chan struct{})}
	var done []cluster.Remedy
	if err := atomicfile.ReadJSON(deps.File, &done); err != nil {
		deps.Log.Warn("cannot read the repair history", "err", err)
		done = nil
	}
	w.done.Store(&done)
	return w
}

// Done returns the last remedies, the oldest first. The list must not be changed.
func (w *Worker) Done() []cluster.Remedy { return *w.done.Load() }

// Resting returns why prompts should stay away from this machine, or "" if they need not.
func (w *Worker) Resting() string {
	r := w.resting.Load()
	if r == nil || r.hasExpired() {
		return ""
	}
	if r.class == cluster.Failing {
		return "it is predicted to fail soon, so it gets no new requests for now"
	}
	return "it is cooling down after overheating"
}

// Run ends a rest when the fault is over, or when the machine is needed, until ctx ends.
func (w *Worker) Run(ctx context.Context) {
	ticker := periodic.NewTicker(ctx, checkRestEvery)
	defer ticker.Stop()

	for ticker.Wait(ctx) {
		r := w.resting.Load()
		if r == nil {
			continue
		}
		if r.hasExpired() || !w.deps.Has(r.class) || !w.deps.Spared() {
			w.resting.Store(nil)
			w.deps.Changed()
		}
	}

	// Cancel the running remedy, and wait for it to end.
	close(w.stopped)
	w.working <- struct{}{}
}

// Do carries out a remedy and records it. Cancelling ctx ends only the wait: a remedy that has begun is finished even if the leader dies,
// because stopping halfway could leave a model unloaded.
func (w *Worker) Do(ctx context.Context, r cluster.Remedy) error {
	if r.Kind == cluster.EndRest {
		w.resting.Store(nil)
		w.deps.Changed()
		return nil
	}

	select {
	case w.working <- struct{}{}:
	default:
		return errors.New("this node is still running the previous repair")
	}

	done := make(chan error, 1)
	go func() {
		err := w.do(context.WithoutCancel(ctx), r)
		<-w.working
		done <- err
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// do is the part of Do that runs while w.working is held.
func (w *Worker) do(ctx context.Context, r cluster.Remedy) error {
	began := time.Now()
	if err := w.checkAllowed(r, began); err != nil {
		return err
	}

	w.deps.Log.Warn("attempting a repair", "fault", r.Incident, "remedy", r.Kind, "models", r.Models)
	ctx, cancel := context.WithTimeout(ctx, remedyTimeout)
	defer cancel()
	go func() {
		select {
		case <-w.stopped:
			cancel()
		case <-ctx.Done():
		}
	}()

	err := w.carryOut(ctx, r)
	if err == nil && r.Class == cluster.ModelFails && r.Kind != cluster.CheckModel {
		err = w.tryLoad(ctx, r.Models)
	}
	if errors.Is(err, ErrBusy) {
		return err
	}

	r.Did = began
	r.Error = ""
	if err != nil {
		text := err.Error()
		r.Error = text[:min(len(text), maxErrorBytes)]
	}
	w.remember(r)
	w.deps.Changed()
	return err
}

// checkAllowed returns an error if this node must not run the remedy now, although the leader asks for it.
func (w *Worker) checkAllowed(r cluster.Remedy, now time.Time) error {
	recent := 0
	lastMayHaveHelped := false
	for _, done := range w.Done() {
		if now.Sub(done.Did) < time.Hour {
			recent++
		}
		if done.Incident == r.Incident {
			lastMayHaveHelped = w.mayHaveHelped(done, r.Class)
		}
	}
	if recent >= maxPerHour {
		return fmt.Errorf("%s: this node has already run %d repairs in the last hour and needs an operator's attention", r.Kind, recent)
	}

	// The leader has checked this too, but its View may be behind.
	machine := w.deps.Machine()
	if endangersGPU(&machine, r.Class, r.Kind) {
		return fmt.Errorf("%s: the engine could lose its GPU, because the GPU driver needs a reboot of this machine", r.Kind)
	}

	needsIdleEngine := r.Class != cluster.EngineFrozen && r.Kind != cluster.CheckModel && r.Kind != cluster.Rest
	if needsIdleEngine && !w.deps.Idle() {
		return ErrBusy
	}
	if lastMayHaveHelped && r.Kind != cluster.CheckModel {
		return errNothingNew
	}
	return nil
}

// mayHaveHelped reports whether there has been no evidence for a fault since a remedy had time to show its effect.
// A mere check of a model's files does not count as help.
func (w *Worker) mayHaveHelped(done cluster.Remedy, class cluster.FaultClass) bool {
	if done.Kind == cluster.CheckModel || stillFails(done) {
		return false
	}
	effectDueAt := done.Did.Add(settleAfter(done.Kind))
	return !w.deps.Evidence(class).After(effectDueAt)
}

// tryLoad has the engine load models, but gives up as soon as a client needs the engine: Ollama serves other models only after a load has
// finished, which may take minutes. Clients' requests will then show whether the models load.
func (w *Worker) tryLoad(ctx context.Context, models []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loaded := make(chan error, 1)
	go func() { loaded <- w.deps.Load(ctx, models) }()

	ticker := time.NewTicker(checkIdleEvery)
	defer ticker.Stop()
	for {
		select {
		case err := <-loaded:
			return err
		case <-ticker.C:
		}

		if !w.deps.Idle() {
			cancel()
			<-loaded
			return nil
		}
	}
}

func (w *Worker) carryOut(ctx context.Context, r cluster.Remedy) error {
	switch r.Kind {
	case cluster.FreeMemory:
		return w.deps.Free(ctx)
	case cluster.ReloadModel:
		if r.Class == cluster.GarbageOutput {
			return w.deps.RepairGarbage(ctx, r.Models)
		}
		// A model that has failed to load earlier may be loaded now because it works.
		if r.Class == cluster.ModelFails && w.deps.Responds(ctx, r.Models) {
			return nil
		}
		return w.deps.Reload(ctx, r.Models)
	case cluster.CheckModel:
		return w.deps.Check(ctx, r.Models)
	case cluster.RestartEngine:
		return w.deps.Restart(ctx, r.Class == cluster.EngineFrozen)
	case cluster.Rest:
		w.resting.Store(&rest{time.Now().Add(restFor), r.Class})
		return nil
	}
	return fmt.Errorf("unknown repair %q: it was requested by a newer version of ollamamax", r.Kind)
}

func (w *Worker) remember(r cluster.Remedy) {
	done := append(slices.Clone(w.Done()), r)
	done = done[max(0, len(done)-maxKept):]
	w.done.Store(&done)
	if err := atomicfile.WriteJSON(w.deps.File, done); err != nil {
		w.deps.Log.Warn("cannot save the repair history", "err", err)
	}
}
