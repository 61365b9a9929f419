package models

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Update gives the registry's version to every replica of the models, except to those that need a confirmation and have none. A model
// that fails does not stop the others. With a stream, to gets its progress. Stopping is as in Request.
func (m *Models) Update(
	ctx context.Context, req api.UpdateRequest, stopping func() bool, to func(api.UpdateProgress) error,
) ([]api.Update, error) {
	updates, err := m.checkAll(ctx, req.Models, req.Insecure)
	if err != nil {
		return nil, err
	}
	results := []api.Update{}
	checked := time.Now()
	for _, u := range updates {
		if u.State == api.UpdateOutdated && time.Since(checked) > checkLasts {
			u = m.checkAgain(ctx, u)
		}
		if u.State == api.UpdateOutdated && m.confirm(u, req.Confirmed) {
			u.request.Detach = !req.Stream
			u.request.Stopping = stopping
			m.runUpdate(ctx, u, to)
		}
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		results = append(results, u.Update)
		if err := to(api.UpdateProgress{Progress: api.Progress{Status: u.State}, Model: u.Model, Result: &u.Update}); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// checkLasts is how long the result of a check stays valid. While other models are updated, a user may pull an even newer version.
const checkLasts = 2 * time.Second

func (m *Models) checkAgain(ctx context.Context, u *update) *update {
	ctx, cancel := context.WithTimeoutCause(ctx, checkWithin, errSlowRegistry)
	defer cancel()
	return m.check(ctx, u.Model, u.request.Insecure)
}

// confirm records which of the users' replicas the operator has confirmed. It returns false if no replica may be replaced.
func (m *Models) confirm(u *update, confirmed []api.ConfirmedUpdate) (replacesAny bool) {
	w, desired := m.deps.State().DesiredModel(u.Model)
	for _, r := range m.versioned(u.Model) {
		isConfirmed := slices.ContainsFunc(confirmed, func(c api.ConfirmedUpdate) bool {
			return cluster.CanonicalModel(c.Model) == u.Model && c.Node == r.Node.Name && c.Digest == r.Model.Of()
		})
		isWithheld := !isConfirmed && m.needsConfirmation(u, r)
		isAgreedWork := desired && w.Made && w.Digest == r.Model.Of()
		switch {
		case u.current[r.Model.Of()]:
			u.replicas++
		case isWithheld && isAgreedWork: // a new desired digest would replace the managed replicas of a created model
			return false
		case isWithheld, r.Model.MLX() != u.isMLX:
		default:
			u.replicas++
			replacesAny = true
			if r.Model.AddedByUser() {
				u.consents = append(u.consents, cluster.ConsentTo(r.Node.ID, r.Model))
			}
		}
	}
	return replacesAny
}

func (m *Models) runUpdate(ctx context.Context, u *update, to func(api.UpdateProgress) error) {
	p, err := m.newPull(u.request, func(record []byte) error {
		progress := api.UpdateProgress{Model: u.Model}
		if json.Unmarshal(record, &progress.Progress) != nil {
			return nil // it only shows progress
		}
		return to(progress)
	})
	if err == nil {
		p.update = u
		p.variants = u.variants
		p.requires = u.requires
		err = p.start(ctx, p.shareUpdate)
	}
	switch {
	case err != nil:
		u.end(api.UpdateFailed, err.Error())
	case u.request.Detach, !m.isDownloaded(u.Model, u.Digest) && m.awaitsNodes(u):
		u.end(api.UpdateBegun, "")
	default:
		u.end(api.UpdateDone, "")
	}
	u.Outdated = m.outdatedReplicas(u)
	if u.State != api.UpdateDone {
		return
	}
	for i, o := range u.Outdated {
		if o.Why == "" && !o.NeedsConfirmation {
			u.Outdated[i].Why = "it could not take the new version yet, and the cluster keeps trying"
		}
	}
}

// shareUpdate brings the new version to the nodes. A model that the cluster did not manage is released again when all have it.
func (p *pull) shareUpdate(ctx context.Context) error {
	_, wasKnown := p.m.deps.State().Models[p.key]
	a := p.share(ctx, p.update.latest)
	if p.req.Detach {
		p.noteFailedUpdate(ctx, a.err)
	}
	if a.err != nil || wasKnown {
		return a.err
	}
	w, _ := p.m.deps.State().DesiredModel(p.key)
	needsCluster := func(r cluster.Replica) bool {
		isUpdated := r.Model.Asked && r.Is(w.Digest)
		return !isUpdated && w.MayReplace(r.Node.ID, r.Model)
	}
	if slices.ContainsFunc(p.m.deps.View().Replicas(p.key), needsCluster) {
		return nil
	}
	if err := p.m.apply(ctx, cluster.Command{Forget: &cluster.Forget{Model: p.key, Kept: true, Seen: a.placed.Version}}); err != nil {
		p.m.deps.Log.Debug("an updated model stays managed by the cluster", "model", p.key, "why", err)
	}
	return nil
}

// awaitsNodes reports whether no outdated replica can be replaced now, because its node is unavailable or it needs a confirmation.
func (m *Models) awaitsNodes(u *update) bool {
	return !slices.ContainsFunc(m.outdatedReplicas(u), func(o api.OutdatedReplica) bool { return o.Why == "" && !o.NeedsConfirmation })
}

// agreeOnUpdate makes the new version the desired one. A model that the cluster did not manage keeps its number of replicas.
func (p *pull) agreeOnUpdate(ctx context.Context, a outcome) outcome {
	a.placeRequest.Update = true
	a.placeRequest.Place.Replaces = p.update.consents
	w, desired := p.m.deps.State().DesiredModel(p.key)
	if !desired {
		replicas := cluster.Replicas(p.update.replicas)
		a.placeRequest.Place.Replicas = &replicas
	}
	if w.Made && w.Digest != p.update.Digest {
		a.placeRequest.Place.Seen = w.Version // the confirmation covers only that created version
	}
	a.placed, a.err = p.m.deps.Place(ctx, a.placeRequest)
	a.agreed = a.err == nil
	if a.agreed {
		p.m.dropDeferred(p.key)
	}
	if errors.Is(a.err, cluster.ErrNotAllowed) {
		a.err = fmt.Errorf("%w, or pull the model on each node that has its own", a.err)
	}
	return a
}
