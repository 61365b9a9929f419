package models

import (
	"cmp"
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
	"github.com/ollamamax/ollamamax/internal/models/blob"
	"github.com/ollamamax/ollamamax/internal/models/install"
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
	// OpenPlacement: a user asks for the model, and has not said where it goes. It may replace this machine's own model, and comes to
	// this node alone if the cluster cannot place it.
	OpenPlacement bool
	// Here: that user wants the model on this node, as with `ollama pull`, and waits for no other.
	Here bool
	// Detach: Pull returns when the download has begun, and the rest goes on without the caller.
	Detach bool
	// Stopping reports whether this node is shutting down, so that a caller whom it disconnects does not count as
	// having cancelled. It may be nil.
	Stopping func() bool
}

// Pull resolves a name to a model, and returns when the model is where the request wants it. to receives records in the format of
// Ollama's pull; nil implies Request.Detach. Records with a warning, and the success after them, have the field "warning".
// The download stops when the last caller leaves; see withdraw.go.
//
// There are two ways:
//
//   - The model comes to this node first, and the cluster replicates it afterwards (here.go). That is the way of Ollama's API.
//   - The leader chooses the nodes, and they download the model once (share.go).
//
// If the registry answers neither this node nor its engine, the name means what the cluster holds under it (resolve.go).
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
	req.OpenPlacement = req.OpenPlacement || req.Here
	p := &pull{m: m, req: req, name: name, key: cluster.CanonicalModel(req.Name), to: to, begun: func() {}}
	p.before, _ = m.heldHere(p.key)
	m.Mark(&p.before)
	return p, nil
}

// pull is one call of Pull.
type pull struct {
	m     *Models
	req   Request
	name  manifest.Name
	key   string // the canonical name
	begun func() // is called when a download has begun

	before       cluster.Model // what this node had under the name when the pull began
	servedDigest string        // see noteServedVersion
	diskErr      error         // the model has turned out not to fit on this node
	isHeldOnly   bool          // the registry has failed, so only the members have the model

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

// fromAnywhere does the work of Pull.
func (p *pull) fromAnywhere(ctx context.Context) error {
	if err := p.say(status("pulling manifest")); err != nil {
		return err
	}

	model, err := p.resolve(ctx)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err != nil:
		err = p.withoutManifest(ctx, err)
	default:
		p.requires = p.m.requiredOllama(ctx, p.name, model.Manifest)
		p.noteServedVersion(ctx, model.Model)
		err = p.obtain(ctx, model)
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

// obtain gets a model whose manifest is known, in one of the two ways.
func (p *pull) obtain(ctx context.Context, model stock.Model) error {
	// If this node's disk turns out to be too small, another node may still have room.
	if p.beginsHere(ctx, model) {
		err := p.hereFirst(ctx, model)
		if !errors.As(err, new(*blob.NoRoomError)) {
			return err
		}
		p.diskErr = err
	}
	if err := p.checkCreated(ctx, model.Model); err != nil {
		return err
	}

	// The leader chooses the nodes. If the cluster cannot place the model, it may still come to this node alone.
	a := p.share(ctx, model)
	switch {
	case a.err == nil:
		return p.warnIfElsewhere(ctx, model)
	case p.mustStayHere(a.err) && p.canComeHere(ctx, model):
		return p.hereFirst(ctx, model)
	case p.mustStayHere(a.err):
		return cmp.Or(p.tooOldHere(), p.checkEngineRoom(ctx, model), a.err)
	case p.isHeldOnly, !p.engineMayHelp(ctx, a), p.checkEngineRoom(ctx, model) != nil:
		return p.settle(ctx, a, a.err)
	}

	// This node's Ollama tries last, because it may have a login or a proxy that the nodes lack.
	why := a.err
	if a.refused {
		if err := p.warn(a.err.Error()); err != nil {
			return err
		}
		why = errors.New("it may be able to pull the model by itself") // the warning has given the cluster's reason
	}
	if _, err := p.byEngine(ctx, why); err != nil {
		return p.settle(ctx, a, bothFailed(a.err, err))
	}
	return p.shareOwn(ctx)
}

// warnIfElsewhere tells a client of Ollama's API which nodes have got the model instead of this one.
func (p *pull) warnIfElsewhere(ctx context.Context, model stock.Model) error {
	view := p.m.deps.View()
	if !p.req.Here || view.Holds(p.m.deps.Self, p.key, model.Model) {
		return nil
	}

	var names []string
	for _, r := range view.Replicas(p.key) {
		if r.Is(model.Model) && r.Node.Condition != cluster.Dead {
			names = append(names, r.Node.Name)
		}
	}

	why := "this node has too little memory to run it"
	switch _, isOllama := p.m.deps.EngineModels(); {
	case !isOllama:
		why = "this node has no running Ollama"
	case p.tooOldHere() != nil:
		why = "this node's Ollama is too old for it"
	case p.checkEngineRoom(ctx, model) != nil:
		why = "this node has too little disk space"
	}
	return p.warn(fmt.Sprintf("%s was pulled to %s, because %s", p.name, cmp.Or(strings.Join(names, ", "), "another node"), why))
}

// bothFailed returns the error of a pull that neither the nodes nor the engine could do. An engine that has tried only confirms the
// nodes' error, which says what to do. A pull that was cancelled has not failed.
func bothFailed(byNodes, byEngine error) error {
	switch {
	case errors.Is(byEngine, ErrCancelled):
		return byEngine
	case errors.As(byEngine, new(*install.EngineError)):
		return byNodes
	}
	return fmt.Errorf("%w; %v", byNodes, byEngine)
}

// settle returns the result of a pull after a failed attempt. It is enough if other nodes have got the model.
func (p *pull) settle(ctx context.Context, a outcome, err error) error {
	failed, hasFailed := errors.AsType[*failure](a.err)
	if !hasFailed || !failed.elsewhere || ctx.Err() != nil {
		return err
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
		return p.req.OpenPlacement && unable == nil
	case a.refused: // an operator who chooses the nodes gets the leader's refusal
		return p.req.OpenPlacement
	case !errors.As(a.err, &failed), failed.stopped:
		return false
	case p.req.Detach && failed.lost > 0: // the fetches may go on without their leader
		return false
	case !p.req.OpenPlacement && p.anybodyHolds(*a.placeRequest.Place.Digest): // the download was not the trouble
		return false
	}
	return !a.agreed || p.m.isStillDesired(ctx, a)
}

// withoutManifest pulls a model whose registry has not answered this node.
func (p *pull) withoutManifest(ctx context.Context, why error) error {
	final := false
	err := p.checkCreated(ctx, "")
	if err == nil {
		final, err = p.byEngine(ctx, why)
	}
	switch {
	case err == nil:
		return p.shareOwn(ctx)
	case final:
		return fmt.Errorf("pull %s: %w", p.name, err)
	}

	model, err := p.heldInstead(ctx, bothFailed(why, err))
	if err != nil {
		return err
	}
	p.isHeldOnly = true
	return p.obtain(ctx, model)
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
	pulledMLX := (p.req.OpenPlacement && own.MLX()) || p.req.Runner == manifest.MLX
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

// warnOfOtherVersions names the nodes that go on serving another version, because it is their own or a user created it.
func (p *pull) warnOfOtherVersions(model stock.Model) error {
	w, _ := p.m.deps.State().DesiredModel(p.key)
	created, meetsCreated := p.meetsCreated(model.Model)
	isMLX := p.runnerOf(model) == manifest.MLX

	var names []string
	for _, r := range p.m.deps.View().Replicas(p.key) {
		isPulledHere := p.req.OpenPlacement && r.Node.ID == p.m.deps.Self
		isCurrent := r.Is(model.Model) || p.variants.Has(r.Model.Digest)
		isComparable := r.Model.Digest != "" && r.Model.MLX() == isMLX
		stays := !w.MayReplace(r.Node.ID, r.Model) || (meetsCreated && r.Is(created.Digest))
		if isComparable && stays && !isPulledHere && !isCurrent {
			names = append(names, r.Node.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}

	why := "it did not come through the cluster"
	if meetsCreated {
		why = "a user created it"
	}
	return p.warn(fmt.Sprintf("another version of %s stays on %s, because %s: `ollamamax update %s` replaces it",
		p.name, strings.Join(names, ", "), why, p.name))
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
