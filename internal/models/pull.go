package models

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/stock"
)

// Request describes a pull. A nil field keeps the model's current desired state or, for a new model, uses the configuration.
type Request struct {
	Name     string
	Insecure bool
	Runner   string // the runner whose variant to pull; "": the one that suits
	Replicas *cluster.Replicas
	Nodes    *[]cluster.NodeID
	Labels   *map[string]string
	// Here: a user wants the model on this node, as with `ollama pull`, and leaves its placement in the cluster open.
	Here bool
	// ByAlias: that user has named an alias of the model. So the replica here becomes a user's only if it is one already.
	ByAlias bool
	// Detach: Pull returns when the download has begun, and the rest goes on without the caller.
	Detach bool
	// Stopping reports whether this node is shutting down, so that a caller whom it disconnects does not count as
	// having cancelled. It may be nil.
	Stopping func() bool
}

// Pull resolves a name to a model, has the cluster agree on it, and returns when the model is on the chosen nodes. to receives records in
// the format of Ollama's pull; nil implies Request.Detach. Records with a warning, and the success after them, have the field "warning".
// The download stops when the last caller leaves; see withdraw.go.
//
// There are three ways, and each is tried if the one before has failed:
//
//  1. This node asks the registry, and the cluster downloads the model once (share.go).
//  2. This machine's Ollama pulls by itself, and the cluster replicates the result (enginepull.go).
//  3. The name means what the cluster holds under it, with a warning (resolve.go).
func (m *Models) Pull(ctx context.Context, req Request, to func(record []byte) error) error {
	p, err := m.newPull(req, to)
	if err != nil {
		return err
	}
	return p.start(ctx, p.fromAnywhere)
}

func (m *Models) newPull(req Request, to func(record []byte) error) (*pull, error) {
	name, err := manifest.ParseName(req.Name)
	if err != nil {
		return nil, err
	}
	if name.IsTemporary() {
		return nil, fmt.Errorf("pull %s: this name is reserved for temporary use during transfers", name)
	}
	name.Plain = name.Plain || req.Insecure
	req.Detach = req.Detach || to == nil
	p := &pull{m: m, req: req, name: name, key: cluster.CanonicalModel(req.Name), to: to, begun: func() {}}
	p.claims = req.Here && (!req.ByAlias || m.hasUsersReplica(p.key))
	return p, nil
}

// pull is one call of Pull.
type pull struct {
	m     *Models
	req   Request
	name  manifest.Name
	key   string // the canonical name
	begun func() // is called when a download has begun

	claims bool // the replica on this node is to be a user's

	running *runningPull
	update  *update // nil unless this is a part of Models.Update

	variants manifest.List // that the registry has under the name; nil: it has no list
	requires string        // the cluster.Model.Requires of what the registry has under the name
	warnings []string

	mu   sync.Mutex
	to   func(record []byte) error // nil: nobody listens
	gone error                     // the first error of to
}

// start does the work of a pull, in the background if it is detached.
func (p *pull) start(ctx context.Context, work func(context.Context) error) error {
	if p.req.Detach {
		return p.detach(ctx, work)
	}
	return p.run(ctx, work)
}

// detach returns when the download has begun, or the pull has ended.
func (p *pull) detach(ctx context.Context, work func(context.Context) error) error {
	begun, ended := make(chan struct{}), make(chan error, 1)
	var hasBegun atomic.Bool
	p.begun = sync.OnceFunc(func() {
		hasBegun.Store(true)
		p.m.failedPulls.Delete(p.key)
		close(begun)
	})
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.to = nil
	}()
	cancel, running := p.m.life.Go(func(ctx context.Context) {
		err := p.run(ctx, work)
		if err != nil && ctx.Err() == nil && !errors.Is(err, ErrCancelled) {
			p.m.deps.Log.Warn("cannot pull a model", "model", p.name, "err", err)
			if hasBegun.Load() && p.update == nil {
				p.noteFailedPull(ctx, err)
			}
		}
		ended <- err
	})
	if !running {
		return peercall.ErrStopping
	}
	select {
	case <-begun:
		return nil
	case err := <-ended:
		return err
	case <-ctx.Done():
		cancel(context.Cause(ctx))
		return context.Cause(ctx)
	}
}

// run does the work, and restores the model's placement if its caller has left or the model cannot be obtained.
func (p *pull) run(ctx context.Context, work func(context.Context) error) error {
	cancellable, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p.running = p.m.beginPull(p.key, cancel)
	err := work(cancellable)
	p.m.endPull(p.running)
	isStopping := p.req.Stopping != nil && p.req.Stopping()
	failed, hasFailed := errors.AsType[*failure](err)
	switch {
	case err == nil, isStopping:
	case ctx.Err() == nil && cancellable.Err() != nil: // CancelPull restores it
	case p.req.Detach && (p.update == nil || ctx.Err() != nil): // nobody reads the error, so the cluster goes on trying and shows the fault
	case ctx.Err() != nil, p.isGone():
		p.m.withdraw(ctx, p.running, "its last client has left")
	case hasFailed && failed.lost == 0:
		p.m.withdraw(ctx, p.running, "it has failed")
	}
	if err != nil && ctx.Err() == nil && cancellable.Err() != nil {
		return fmt.Errorf("pull %s: %w", p.name, context.Cause(cancellable))
	}
	return err
}

func (p *pull) isGone() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.gone != nil
}

// fromAnywhere tries the three ways of Pull.
func (p *pull) fromAnywhere(ctx context.Context) error {
	if err := p.say(status("pulling manifest")); err != nil {
		return err
	}
	model, err := p.resolve(ctx)
	if err == nil {
		p.requires = p.m.requiredOllama(ctx, p.name, model.Manifest)
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		err = p.withoutManifest(ctx, err)
	case p.req.Here && p.variants != nil && (p.req.Runner != "" || !p.anybodyHolds(model.Model)):
		err = p.variantByEngine(ctx, model)
	default:
		err = p.byCluster(ctx, model)
	}
	if err == nil {
		err = p.warnOfOldVariants()
	}
	if err == nil && model.Model != "" {
		err = p.warnOfOtherVersions(model)
	}
	if err != nil {
		return err
	}
	return p.say(warning("success", strings.Join(p.warnings, "; ")))
}

// byCluster has the cluster download a model, and lets the engine pull by itself if that fails.
func (p *pull) byCluster(ctx context.Context, model stock.Model) error {
	a := p.share(ctx, model)
	if a.err == nil {
		return nil
	}
	err := a.err
	if p.engineMayHelp(ctx, a) && p.m.engineHasRoom(ctx, model) {
		var own error
		why := a.err
		if a.refused {
			own = p.warn(a.err.Error())
			why = errors.New("it may be able to pull the model by itself") // the warning has given the cluster's reason
		}
		if own == nil {
			_, own = p.byEngine(ctx, why)
		}
		if own == nil {
			return p.shareOwn(ctx)
		}
		err = bothFailed(a.err, own)
	}
	return p.settle(ctx, a, err)
}

// bothFailed returns the error of a pull that neither the cluster nor the engine could do. An engine that ran out of disk space only
// confirms the cluster's error, which has the sizes. A pull that was cancelled has not failed.
func bothFailed(byCluster, byEngine error) error {
	text := strings.ToLower(byEngine.Error())
	diskFull := slices.ContainsFunc([]string{"no space left", "not enough space", "file too large", "disk quota"}, func(words string) bool {
		return strings.Contains(text, words)
	})
	if diskFull && errors.Is(byCluster, cluster.ErrTooLarge) {
		return byCluster
	}
	if errors.Is(byEngine, ErrCancelled) {
		return byEngine
	}
	return fmt.Errorf("%w; %v", byCluster, byEngine)
}

// settle returns the result of a pull after a failed attempt. It is enough if other nodes have got the model.
func (p *pull) settle(ctx context.Context, a outcome, err error) error {
	failed, hasFailed := errors.AsType[*failure](a.err)
	if !hasFailed || !failed.elsewhere || ctx.Err() != nil {
		return err
	}
	if a.placeRequest.Deferred {
		p.m.deferPlaceRequest(a.placeRequest)
	}
	return p.warn(fmt.Sprintf("the model was pulled to other nodes, but not to this one: %v", err))
}

// engineMayHelp reports whether the engine's own pull can make up for a failed attempt.
func (p *pull) engineMayHelp(ctx context.Context, a outcome) bool {
	var failed *failure
	switch {
	case ctx.Err() != nil, p.tooOldHere() != nil:
		return false
	case errors.Is(a.err, cluster.ErrTooLarge): // why the engine cannot try would only distract from the sizes
		_, unable := p.ownPull()
		return p.req.Here && unable == nil
	case a.refused: // an operator who chooses the nodes gets the leader's refusal
		return p.req.Here
	case !errors.As(a.err, &failed), failed.stopped:
		return false
	case p.req.Detach && failed.lost > 0: // the fetches may go on without their leader
		return false
	case !p.req.Here && p.anybodyHolds(*a.placeRequest.Place.Digest): // the download was not the trouble
		return false
	}
	return !a.agreed || p.m.isStillDesired(ctx, a)
}

// variantByEngine lets the engine choose among the variants, because only it knows what it can run. If the engine cannot reach the
// registry, the cluster downloads the model.
func (p *pull) variantByEngine(ctx context.Context, likely stock.Model) error {
	if !p.m.engineHasRoom(ctx, likely) || p.tooOldHere() != nil {
		return p.byCluster(ctx, likely)
	}
	final, err := p.byEngine(ctx, errors.New("the name has several variants"))
	switch {
	case err == nil:
		return p.shareOwn(ctx)
	case final:
		return fmt.Errorf("pull %s: %w", p.name, err)
	}
	if a := p.share(ctx, likely); a.err != nil {
		return p.settle(ctx, a, fmt.Errorf("%w; %v", a.err, err))
	}
	return nil
}

// withoutManifest pulls a model whose registry has not answered this node.
func (p *pull) withoutManifest(ctx context.Context, why error) error {
	final, err := p.byEngine(ctx, why)
	switch {
	case err == nil:
		return p.shareOwn(ctx)
	case final:
		return fmt.Errorf("pull %s: %w", p.name, err)
	}
	model, err := p.heldInstead(ctx, fmt.Errorf("%w; %v", why, err))
	if err != nil {
		return err
	}
	a := p.share(ctx, model)
	return p.settle(ctx, a, a.err)
}

// anybodyHolds reports whether a living node has the model with this digest under the name.
func (p *pull) anybodyHolds(digest string) bool {
	return slices.ContainsFunc(p.m.deps.View().Replicas(p.key), func(r cluster.Replica) bool {
		return r.Model.Digest == digest && r.Node.Condition != cluster.Dead
	})
}

// warnOfOldVariants names the nodes whose variant for another runner is not in the registry's list any more. This pull
// does not update them.
func (p *pull) warnOfOldVariants() error {
	if p.variants == nil {
		return nil
	}
	own, _ := p.m.heldHere(p.key)
	pulledMLX := (p.req.Here && own.MLX()) || p.req.Runner == manifest.MLX
	var names []string
	for _, r := range p.m.deps.View().Replicas(p.key) {
		if r.Model.Digest != "" && r.Model.MLX() != pulledMLX && !p.variants.Has(r.Model.Digest) {
			names = append(names, r.Node.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return p.warn(fmt.Sprintf("an older variant of %s is on %s: pull it there too", p.name, strings.Join(names, ", ")))
}

// warnOfOtherVersions names the nodes that go on serving another version, because a user added it.
func (p *pull) warnOfOtherVersions(model stock.Model) error {
	w, _ := p.m.deps.State().DesiredModel(p.key)
	isMLX := p.runnerOf(model) == manifest.MLX
	var names []string
	for _, r := range p.m.deps.View().Replicas(p.key) {
		isPulledHere := p.req.Here && r.Node.ID == p.m.deps.Self
		isCurrent := r.Is(model.Model) || p.variants.Has(r.Model.Digest)
		isComparable := r.Model.Digest != "" && r.Model.MLX() == isMLX
		if isComparable && !isPulledHere && !isCurrent && !w.MayReplace(r.Node.ID, r.Model) {
			names = append(names, r.Node.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return p.warn(fmt.Sprintf("another version of %s stays on %s, because a user added it there: `ollamamax update %s` replaces it",
		p.name, strings.Join(names, ", "), p.name))
}

// say passes a record on. After the first error it only repeats that error.
func (p *pull) say(record []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.to != nil && p.gone == nil {
		p.gone = p.to(record)
	}
	return p.gone
}

// warn tells the user something now, and again with the success: a client that does not stream sees only that.
func (p *pull) warn(text string) error {
	text = plaintext.Line(text)
	p.m.deps.Log.Info("a pull produced a warning", "model", p.name, "warning", text)
	p.warnings = append(p.warnings, text)
	return p.say(warning("warning: "+text, text))
}

// warning is a record with a status and, unless it is empty, a warning.
func warning(status, text string) []byte {
	data, _ := json.Marshal(struct { // encoding strings cannot fail
		Status  string `json:"status"`
		Warning string `json:"warning,omitempty"`
	}{status, text})
	return data
}
