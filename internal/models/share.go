package models

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/stock"
)

// outcome is the result of the cluster's attempt to download a model.
type outcome struct {
	placeRequest cluster.PlaceRequest
	placed       cluster.Placed
	agreed       bool // placed.Version is that of the name's cluster.Desired
	claimed      bool // the replica that comes to this node is a user's
	refused      bool // the leader has found no place for the model
	err          error
}

// share has the cluster agree on a model, and waits until it is on the chosen nodes.
func (p *pull) share(ctx context.Context, model stock.Model) outcome {
	m := p.m
	asked := time.Now()
	before := m.deps.State().Models[p.key]
	m.noteDigest(p.running, model.Model)
	a := p.agree(ctx, model)
	if a.agreed {
		m.noteAgreed(p.key, model.Model, a.placed.Version, before)
	}
	if a.err == nil && !a.agreed { // the model would come to this node alone
		a.err = p.tooOldHere()
		if !a.claimed && before.Digest != model.Model { // the leader would undo a managed replica that it does not want
			a.claimed = true
			m.claim(p.req.Name, model.Model)
		}
	}
	if a.err == nil {
		a.err = p.tellPlaced(a.placed)
	}
	if a.err == nil {
		p.begun()
		own, here := m.heldHere(p.key)
		isOutdated := here && own.Digest != model.Model && p.tooOldHere() == nil
		if isOutdated && p.req.Here && !slices.Contains(a.placed.Nodes, m.deps.Self) {
			a.placed.Nodes = append(slices.Clone(a.placed.Nodes), m.deps.Self) // else the name would still mean the old model here
		}
		a.placed, a.err = follower{m, p.req.Detach && a.agreed}.follow(ctx, a.placeRequest, a.placed, progress.New(), p.say)
	}
	if a.err == nil && a.agreed {
		m.noteDesired(lastDesired{Name: p.key, Pulled: asked})
	}
	if a.err == nil && a.placeRequest.Deferred {
		m.deferPlaceRequest(a.placeRequest)
	}
	if a.err != nil && a.claimed {
		m.owners.Unclaim(p.req.Name, model.Model)
	}
	return a
}

// tellPlaced passes on what the leader says about its choice.
func (p *pull) tellPlaced(placed cluster.Placed) (err error) {
	for _, text := range placed.Warnings {
		err = p.warn(text)
	}
	for _, r := range placed.Refusals {
		if !p.req.Here {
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
	alone, err := m.othersMade(p.req, model.Model)
	if err != nil {
		a.err = err
		return a
	}
	if p.req.Here {
		a.placeRequest.Asked = m.deps.Self
	}
	if p.claims {
		a.claimed = true
		m.claim(p.req.Name, model.Model)
	}
	here := func() cluster.Placed {
		return cluster.Placed{Nodes: []cluster.NodeID{m.deps.Self}, Version: m.deps.State().Version}
	}
	seen := m.deps.State().Models[p.key].Version
	if alone {
		a.placeRequest.Place.Seen, a.placeRequest.Deferred = seen, true
	}
	if alone || p.keepsAgreedVariant(a.placeRequest) {
		a.placed = here()
		return a
	}
	place := m.placeSoon
	if _, ready := m.deps.EngineModels(); !p.req.Here || p.req.Detach || !ready {
		place = m.deps.Place
	}
	a.placed, a.err = place(ctx, a.placeRequest)
	switch {
	case a.err == nil:
		a.agreed = true
		m.dropDeferred(p.key)
	case errors.Is(a.err, errUnagreed): // the model comes to this machine alone
		a.placeRequest.Place.Seen, a.placeRequest.Deferred = seen, true
		a.placed, a.err = here(), nil
	default:
		a.refused = !isUnagreed(a.err)
	}
	return a
}

// keepsAgreedVariant reports whether a user on a Mac pulls the MLX variant of a name that the cluster has as GGUF. The agreed digest stays
// then, because only the GGUF can be copied to every machine.
func (p *pull) keepsAgreedVariant(request cluster.PlaceRequest) bool {
	w, desired := p.m.deps.State().DesiredModel(p.key)
	if !desired || !p.req.Here || request.Runner != manifest.MLX || w.Digest == *request.Place.Digest {
		return false
	}
	return slices.ContainsFunc(p.m.deps.View().Replicas(p.key), func(r cluster.Replica) bool {
		return r.Model.Of() == w.Digest && !r.Model.MLX()
	})
}

// placeRequestFor returns the request that a pull sends to the leader.
func (p *pull) placeRequestFor(ctx context.Context, model stock.Model) cluster.PlaceRequest {
	m, req, name := p.m, p.req, p.name
	text := name.String()
	if name.Plain {
		text = "http://" + text
	}
	request := cluster.PlaceRequest{
		Place: cluster.Place{Model: text, Digest: &model.Model, Replicas: req.Replicas, Nodes: req.Nodes, Labels: req.Labels},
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

// othersMade reports whether a pull must wait before it replaces the replicas of a model that somebody created through another node.
// No registry has that model, so they are replaced only while its original is online. Until then the pull comes to this node alone.
func (m *Models) othersMade(req Request, digest string) (bool, error) {
	key := cluster.CanonicalModel(req.Name)
	w, desired := m.deps.State().DesiredModel(key)
	if !desired || !w.Made || w.Digest == digest || m.owners.Made(key) == w.Digest {
		return false, nil
	}
	originals := slices.DeleteFunc(slices.Clone(m.deps.View().Replicas(key)), func(r cluster.Replica) bool {
		return r.Model.Digest != w.Digest || !r.Model.AddedByUser()
	})
	if !req.Here || len(originals) == 0 {
		return true, fmt.Errorf(
			"pull %s: it would replace a different model with that name that a user created in the cluster: remove that one with `ollama rm` first",
			req.Name)
	}
	if slices.ContainsFunc(originals, func(r cluster.Replica) bool { return r.Node.Condition != cluster.Dead }) {
		return false, nil
	}
	held, _ := m.heldHere(key)
	_, placed := m.owners.ReplicaOf(held)
	if placed && !slices.ContainsFunc(m.deps.View().Replicas(key), func(r cluster.Replica) bool {
		return r.Node.ID != m.deps.Self && r.Node.Condition != cluster.Dead && r.Model.Digest == held.Digest
	}) {
		return true, fmt.Errorf(
			"pull %s: this node has the last replica of a model with that name that a user created on another node: copy it to a new name, or remove it with `ollama rm` first",
			req.Name)
	}
	return true, nil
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
