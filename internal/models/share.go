package models

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/owner"
	"github.com/ollamamax/ollamamax/internal/models/stock"
)

// outcome is the result of the cluster's attempt to download a model.
type outcome struct {
	placeRequest cluster.PlaceRequest
	placed       cluster.Placed
	agreed       bool // placed.Version is that of the name's cluster.Desired
	refused      bool // the leader has found no place for the model
	err          error
}

// share has the cluster agree on a model, and waits until it is on the chosen nodes. For a client of Ollama's API, the first is enough.
func (p *pull) share(ctx context.Context, model stock.Model) outcome {
	m := p.m
	isOutdatedHere := p.req.OpenPlacement && p.before.Digest != "" && p.before.Digest != model.Model
	if p.req.Here || (isOutdatedHere && p.before.AddedByUser()) {
		m.owners.Claim(p.req.Name, model.Model, owner.Asked)
		defer m.owners.Unclaim(p.req.Name, model.Model)
	}

	before := m.deps.State().Models[p.key]
	m.noteDigest(p.running, model.Model)
	a := p.agree(ctx, model)
	if a.err != nil {
		return a
	}
	m.noteAgreed(p.key, model.Model, a.placed.Version, before)

	if a.err = p.tellPlaced(a.placed); a.err != nil {
		return a
	}
	p.begun()

	// The name must not go on meaning the old model on the node where the user has pulled it.
	if isOutdatedHere && p.tooOldHere() == nil && !slices.Contains(a.placed.Nodes, m.deps.Self) {
		a.placed.Nodes = append(slices.Clone(a.placed.Nodes), m.deps.Self)
	}
	waiting := follower{Models: m, onlyWatches: p.req.Detach, firstIsEnough: p.req.Here && !isOutdatedHere}
	a.placed, a.err = waiting.follow(ctx, a.placeRequest, a.placed, progress.New(), p.say)
	return a
}

// tellPlaced passes on what the leader says about its choice.
func (p *pull) tellPlaced(placed cluster.Placed) (err error) {
	for _, text := range placed.Warnings {
		err = p.warn(text)
	}
	for _, r := range placed.Refusals {
		if !p.req.OpenPlacement {
			err = p.say(status(r.Name + " gets no replica: " + r.Why))
		}
	}
	return err // say repeats its first error
}

// agree has the cluster agree on a pull.
func (p *pull) agree(ctx context.Context, model stock.Model) outcome {
	m := p.m
	a := outcome{placeRequest: p.placeRequestFor(ctx, model)}
	if p.update != nil {
		return p.agreeOnUpdate(ctx, a)
	}
	if p.replacesCreated(model.Model) {
		a.err = p.createdError()
		return a
	}
	if p.keepsAgreedVariant(a.placeRequest) {
		a.err = errVariant
		return a
	}

	place := m.deps.Place
	if p.req.OpenPlacement {
		a.placeRequest.Asked = m.deps.Self
		if _, isOllama := m.deps.EngineModels(); isOllama && !p.req.Detach {
			place = m.placeSoon
		}
	}

	a.placed, a.err = place(ctx, a.placeRequest)
	a.agreed = a.err == nil
	a.refused = a.err != nil && !isUnagreed(a.err)
	if a.agreed {
		m.dropDeferred(p.key)
	}
	return a
}

var errVariant = errors.New("the cluster keeps the model's GGUF variant")

// mustStayHere reports whether an attempt has failed because the cluster cannot agree now, or must keep what it has agreed on.
func (p *pull) mustStayHere(err error) bool {
	return p.req.OpenPlacement && (errors.Is(err, errUnagreed) || errors.Is(err, errCreated) || errors.Is(err, errVariant))
}

// keepsAgreedVariant reports whether a user on a Mac pulls the MLX variant of a name that the cluster has as GGUF. The agreed digest stays
// then, because only the GGUF can be copied to every machine.
func (p *pull) keepsAgreedVariant(request cluster.PlaceRequest) bool {
	w, desired := p.m.deps.State().DesiredModel(p.key)
	if !desired || !p.req.OpenPlacement || request.Runner != manifest.MLX || w.Digest == *request.Place.Digest {
		return false
	}
	return slices.ContainsFunc(p.m.deps.View().Replicas(p.key), func(r cluster.Replica) bool {
		return r.Model.Of() == w.Digest && !r.Model.MLX()
	})
}

// placeRequestFor returns the request that a pull sends to the leader.
func (p *pull) placeRequestFor(ctx context.Context, model stock.Model) cluster.PlaceRequest {
	m, req, name := p.m, p.req, p.name
	request := cluster.PlaceRequest{
		Place: cluster.Place{Model: p.nameForNodes(), Digest: &model.Model, Replicas: req.Replicas, Nodes: req.Nodes, Labels: req.Labels},
		Size:  model.Size(), Footprint: m.footprintForPull(ctx, name, model.Manifest),
		Strict: req.Replicas != nil || req.Nodes != nil, Manifest: m.deps.Self,
	}
	request.Runner = p.runnerOf(model)
	request.Requires = p.requires
	request.Blobs = shortBlobs(model.Manifest)
	if req.Replicas == nil {
		request.Place.Replicas = oneOnEach(req.Nodes)
	}
	if request.Place.Replicas == nil {
		request.Place.Replicas = m.replicasIfNew(p.key)
	}
	return request
}

// nameForNodes returns the name as in FetchRequest.
func (p *pull) nameForNodes() string {
	if p.name.Plain {
		return "http://" + p.name.String()
	}
	return p.name.String()
}

// isStillDesired reports whether a model's desired state is the same as when a pull began. It asks the leader, because this node may not
// have heard yet of a deletion or a cancellation.
func (m *Models) isStillDesired(ctx context.Context, a outcome) bool {
	same := cluster.Place{Model: a.placeRequest.Place.Model, Digest: a.placeRequest.Place.Digest, Seen: a.placed.Version}
	ctx, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	if errors.Is(m.deps.Apply(ctx, cluster.Command{At: time.Now(), Place: &same}), cluster.ErrChanged) {
		return false
	}
	return m.deps.State().Models[cluster.CanonicalModel(same.Model)].Version <= a.placed.Version
}

// Throttle waits until models.bandwidth lets this node send so many more bytes.
func (m *Models) Throttle(ctx context.Context, bytes int) error {
	return m.exchange.Throttle(ctx, bytes)
}
