package models

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// repairRequest is one call of Repair. keepRepairing serves it, so that only one repair runs at a time.
type repairRequest struct {
	m    *Models
	name string
	// hasLeft returns an error once the user no longer waits. That prevents a deletion, but never interrupts one.
	hasLeft func() error

	step       atomic.Pointer[repairStep]
	isIntact   map[string]bool // by the digests of the blobs that have been verified
	hasDeleted bool

	done   chan struct{} // closed when result and err are set
	result api.Repaired
	err    error
}

// repairStep is what a repair is doing now.
type repairStep struct {
	status    string
	total     int64
	completed func() int64
}

// Repair verifies the files of a model in the local Ollama, and restores those that have changed or are missing, even in an original.
// They come from another node or from the registry. The other models that use these files are reinstalled too. Originals stay originals.
func (m *Models) Repair(ctx context.Context, name string, progress func(api.Progress) error) (api.Repaired, error) {
	if _, isOllama := m.deps.EngineModels(); !isOllama {
		return api.Repaired{}, conflict(m.nameOf(m.deps.Self)+" has no running Ollama", "`ollamamax doctor` there finds the cause")
	}

	r := &repairRequest{m: m, name: name, hasLeft: ctx.Err, isIntact: map[string]bool{}, done: make(chan struct{})}
	r.begin("waiting for its turn", nil, func() int64 { return 0 })

	for queue := m.repairs.requests; ; {
		select {
		case queue <- r:
			queue = nil
		case <-r.done:
			return r.result, r.err
		case <-ctx.Done():
			return api.Repaired{}, context.Cause(ctx)
		case <-time.After(progressEvery):
			if err := progress(r.progress()); err != nil {
				return api.Repaired{}, err
			}
		}
	}
}

// progress returns how far the repair is. If a download stands still, the status says why.
func (r *repairRequest) progress() api.Progress {
	step := r.step.Load()
	p := api.Progress{Status: step.status, Total: step.total, Completed: step.completed()}

	r.m.mu.Lock()
	defer r.m.mu.Unlock()
	if reason := r.m.repairs.obstacle.Reason; reason != "" {
		p.Status += ": " + reason
	}
	return p
}

func (r *repairRequest) begin(status string, blobs []manifest.Blob, completed func() int64) {
	step := &repairStep{status: status, completed: completed}
	for _, b := range blobs {
		step.total = addSize(step.total, b.Size)
	}
	r.step.Store(step)
}

// serve does the repair, and hands the result to the user.
func (r *repairRequest) serve(ctx context.Context) {
	defer close(r.done)
	r.result.Node = r.m.nameOf(r.m.deps.Self)
	r.err = r.verifyAndRestore(ctx)
}

func (r *repairRequest) verifyAndRestore(ctx context.Context) error {
	m := r.m
	if err := m.restore(ctx); err != nil {
		return r.failure(fmt.Errorf("an earlier repair has not finished: %w", err))
	}
	model, err := r.findModel(ctx)
	if err != nil {
		return err
	}

	if err := r.verify(ctx, "verifying files", model.Blobs); err != nil {
		return r.failure(err)
	}
	changed := slices.IndexFunc(model.Blobs, func(b manifest.Blob) bool { return !r.isIntact[b.Digest] })
	if changed < 0 {
		return nil
	}

	plan, err := r.plan(ctx, model, model.Blobs[changed].Digest)
	if err == nil {
		err = r.restore(ctx, plan)
	}
	if err != nil {
		return r.failure(err)
	}

	r.result.Restored = len(plan.bad)
	for _, affected := range plan.names {
		if cluster.CanonicalModel(affected.Name) != cluster.CanonicalModel(r.name) {
			r.result.Shared = append(r.result.Shared, affected.Name)
		}
	}
	return nil
}

// findModel returns the manifest that the local Ollama has under the name right now.
func (r *repairRequest) findModel(ctx context.Context) (manifest.Manifest, error) {
	m := r.m
	m.deps.Refresh(ctx)
	m.stock.Rescan(ctx)

	held, isHere := m.localModel(cluster.CanonicalModel(r.name))
	if !isHere {
		return manifest.Manifest{}, cluster.Explained(cluster.ErrUnknownModel,
			fmt.Sprintf("%s has no model %s, and a repair changes only the machine that you send it to", r.result.Node, r.name))
	}

	model, isKnown := m.stock.Model(held.Digest)
	if !isKnown || m.stock.Folder() == nil {
		return manifest.Manifest{}, conflict(fmt.Sprintf("%s has no files of %s that OllamaMax can read", r.result.Node, r.name),
			"unless it is a cloud model, run `ollamamax doctor` there")
	}
	return model.Manifest, nil
}

// verify compares blobs with their digests at full speed. It skips those that this request has verified already.
func (r *repairRequest) verify(ctx context.Context, status string, blobs []manifest.Blob) error {
	blobs = slices.DeleteFunc(slices.Clone(blobs), func(b manifest.Blob) bool {
		_, isVerified := r.isIntact[b.Digest]
		return isVerified
	})
	var read atomic.Int64
	r.begin(status, blobs, read.Load)

	for _, b := range blobs {
		isIntact, err := r.m.stock.Verify(b.Digest, func(size int) error {
			read.Add(int64(size))
			return cmp.Or(ctx.Err(), r.hasLeft())
		})
		if err != nil {
			return fmt.Errorf("verify blob %s: %w", short(b.Digest), err)
		}
		r.isIntact[b.Digest] = isIntact
	}
	return nil
}

// plan plans the repair of a model's bad blob. It fails if that would also undo a change in another original, which nobody has asked for.
func (r *repairRequest) plan(ctx context.Context, model manifest.Manifest, digest string) (repairPlan, error) {
	m := r.m
	first := m.planRepair(digest)
	if err := r.verify(ctx, "verifying the models that share them", first.good); err != nil {
		return repairPlan{}, err
	}

	plan := m.planRepair(digest)
	if len(plan.names) == 0 {
		return repairPlan{}, errChanged
	}

	unasked := map[string]bool{}
	for _, b := range plan.bad {
		_, isOfModel := model.Blob(b.Digest)
		unasked[b.Digest] = !isOfModel
	}
	for _, other := range plan.names {
		if m.usesAnyBlob(other.Digest, unasked) && m.isOriginal(other.Name) {
			return repairPlan{}, fmt.Errorf("the original %s must be reinstalled with it, and has other changed files: "+
				"run `ollamamax repair %[1]s` to restore these too, or delete that model", other.Name)
		}
	}
	return plan, nil
}

// restore replaces the bad blobs of a plan.
func (r *repairRequest) restore(ctx context.Context, plan repairPlan) error {
	r.begin("getting intact files", plan.bad, func() (received int64) {
		for _, b := range plan.bad {
			received += r.m.spool.Received(b.Digest)
		}
		return received
	})

	err := r.m.repair(ctx, plan, r.name, func() error {
		left := r.hasLeft()
		r.hasDeleted = left == nil
		r.begin("reinstalling", nil, func() int64 { return 0 })
		return left
	})

	// A repair also ends without an error if somebody has deleted its models meanwhile.
	if err == nil && !r.hasDeleted {
		return errChanged
	}
	return err
}

// failure tells the user why the model was not repaired, and what state it is in.
func (r *repairRequest) failure(err error) error {
	outcome := "nothing was changed"
	hint := "if no intact copy exists, `ollama rm` the models that use the file, and create or import them again"
	if r.hasDeleted {
		outcome = "it has not finished, and the node goes on reinstalling any model that it has deleted for it"
		hint = ""
	}
	why := strings.ReplaceAll(err.Error(), "\n", "; ")
	return conflict(fmt.Sprintf("repair %s on %s: %s: %s", r.name, r.result.Node, outcome, why), hint)
}

// warnIfChanged tells the user of a pull that this machine's original still has its changed files. Ollama keeps every file that exists.
func (p *pull) warnIfChanged() error {
	held, _ := p.m.localModel(p.key)
	model, _ := p.m.stock.Model(held.Digest)
	if p.m.stock.DamageOf(model.Manifest) == "" || !p.m.isOriginal(p.key) {
		return nil
	}
	return p.warn(fmt.Sprintf("the files of %s on %s have changed, and a pull does not replace them: `ollamamax repair %[1]s` there does",
		p.name, p.m.nameOf(p.m.deps.Self)))
}
