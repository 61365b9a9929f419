package garbage

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

const (
	// A model is tested at most once in testEvery, and loaded for a test at most once in loadEvery.
	testEvery = 30 * time.Second
	loadEvery = 5 * time.Minute
	// trustFor is how long a failed test counts if it cannot be repeated. Then a client's request must find out, because a node
	// that has recovered would otherwise be avoided for ever.
	trustFor = 10 * time.Minute
)

// verdict is the result of a model's last test. The zero value means that there was none.
type verdict struct {
	testedAt     time.Time
	loadedAt     time.Time // when a test last had to load the model
	failingSince time.Time // the zero time if the model has passed
	worksOn      string    // the name of a node that has passed the test meanwhile

	// The verdict holds only for this version of the model, and until the engine restarts.
	digest   string
	restarts int64
}

func (v verdict) failed() bool { return !v.failingSince.IsZero() }

// Check tests a model in this node's engine, unless it has just been tested.
func (w *Watch) Check(ctx context.Context, r Request) Result {
	// w.testing is a lock that allows one test or repair at a time.
	if w.testing.Acquire(ctx, 1) != nil {
		return Result{}
	}
	if time.Since(w.current()[r.Model].testedAt) >= testEvery {
		w.test(ctx, r)
	}
	w.testing.Release(1)

	// A failure may be the model's fault, and not this node's. The same test on another node decides that.
	v := w.current()[r.Model]
	causeIsUnknown := v.failed() && v.worksOn == ""
	if causeIsUnknown && !r.Compares {
		w.compare(ctx, r.Model)
	}
	return Result{Passed: !v.failed() && time.Since(v.testedAt) < testEvery}
}

// Repair reloads the models that have failed the test, and tests them again.
func (w *Watch) Repair(ctx context.Context, models []string) error {
	if w.testing.Acquire(ctx, 1) != nil {
		return context.Cause(ctx)
	}
	defer w.testing.Release(1)

	var failures error
	for _, model := range models {
		if w.current()[model].failed() {
			failures = errors.Join(failures, w.deps.Reload(ctx, model))
			w.test(ctx, Request{Model: model})
		}
	}
	return failures
}

// Symptoms returns a symptom for each model that has failed its last test, sorted by model.
func (w *Watch) Symptoms() (all []cluster.Symptom) {
	for model, v := range w.current() {
		if !v.failed() {
			continue
		}

		s := cluster.Symptom{
			Class: cluster.GarbageOutput,
			Model: model,
			Since: v.failingSince.UTC().Truncate(time.Second),
			Cause: cluster.CauseOther,
			Text:  "the model answered a test prompt with one repeated token",
		}
		if v.worksOn != "" {
			s.Cause = cluster.CauseWorksElsewhere
			s.Text += ", but answered it properly on " + v.worksOn
		}
		all = append(all, s)
	}

	slices.SortFunc(all, func(a, b cluster.Symptom) int { return cmp.Compare(a.Model, b.Model) })
	return all
}

// Evidence returns when a model last failed the test.
func (w *Watch) Evidence() (last time.Time) {
	for _, v := range w.current() {
		if v.failed() && v.testedAt.After(last) {
			last = v.testedAt
		}
	}
	return last
}

// test sends the test prompt, and records the verdict. The caller holds w.testing.
func (w *Watch) test(ctx context.Context, r Request) {
	engine := w.deps.Engine()
	held, listed := engine.Model(r.Model)
	if !listed || engine.Engine == nil {
		return
	}

	last := w.current()[r.Model]
	mayLoad := !r.Compares && time.Since(last.loadedAt) >= loadEvery
	isGarbage, err := w.deps.Prompt(ctx, r.Model, mayLoad)
	if err != nil {
		w.deps.Log.Debug("cannot test a model for garbage output", "model", r.Model, "why", err)
		if last.failed() && time.Since(last.testedAt) >= trustFor {
			w.deps.Log.Info("a model that generated garbage gets requests again, because it cannot be tested", "model", r.Model, "why", err)
			w.record(r.Model, verdict{})
		}
		return
	}

	next := verdict{testedAt: time.Now(), loadedAt: last.loadedAt, digest: held.Digest, restarts: engine.Engine.Restarts}
	if _, wasLoaded := engine.RunnerOf(r.Model); !wasLoaded {
		next.loadedAt = next.testedAt
	}

	switch {
	case isGarbage && last.failed():
		next.failingSince = last.failingSince
		next.worksOn = w.current()[r.Model].worksOn
	case isGarbage:
		next.failingSince = next.testedAt
		w.deps.Log.Warn("a model answered a test prompt with one repeated token, so other nodes get its requests", "model", r.Model)
	case last.failed():
		w.deps.Log.Info("a model answers the test prompt properly again, so this node gets its requests back", "model", r.Model)
	}
	w.record(r.Model, next)
}

// compare looks for a node on which the same version of the model passes the test. One of them soon has it loaded, because the
// requests now go there.
func (w *Watch) compare(ctx context.Context, model string) {
	view := w.deps.View()
	own, _ := view.SelfNode().Model(model)
	for _, other := range view.Replicas(model) {
		failsToo, _ := other.GeneratesGarbage(model)
		isComparable := other.Node.ID != view.Self && other.Serves() && other.Model.IsKin(own.Kin())
		if failsToo || !isComparable {
			continue
		}

		result := w.deps.Ask(ctx, other.Node.ID, Request{Model: model, Compares: true})
		if result.Passed {
			w.recordWorksOn(model, other.Node.Name)
			return
		}
	}
}

// current forgets the verdicts that no longer hold, and returns a copy of the others.
func (w *Watch) current() map[string]verdict {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.verdicts) == 0 {
		return nil
	}

	engine := w.deps.Engine()
	maps.DeleteFunc(w.verdicts, func(model string, v verdict) bool {
		held, listed := engine.Model(model)
		hasRestarted := engine.Engine == nil || engine.Engine.Restarts != v.restarts
		return hasRestarted || !listed || held.Digest != v.digest
	})
	return maps.Clone(w.verdicts)
}

func (w *Watch) record(model string, v verdict) {
	w.mu.Lock()
	w.verdicts[model] = v
	w.mu.Unlock()
	w.deps.Changed()
}

func (w *Watch) recordWorksOn(model, node string) {
	w.mu.Lock()
	v := w.verdicts[model]
	v.worksOn = node
	w.verdicts[model] = v
	w.mu.Unlock()
	w.deps.Changed()
}
