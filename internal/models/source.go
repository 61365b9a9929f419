package models

import (
	"context"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// This file says what a command does to the source of a model, and whether the managed replicas follow it. See cluster.View.Source.

// placeFor returns the change for a command that speaks for a machine, or for the cluster.
func placeFor(speaksFor cluster.NodeID, change cluster.Place) cluster.Place {
	change.Source = &speaksFor
	if speaksFor == "" {
		change.Stays = new(true)
	}
	return change
}

// mayReplaceReplicas reports whether a command may make its model the cluster's version. It may if it speaks for the model's source, or if
// no other node's replica is in the way. The request comes from placeFor.
func (m *Models) mayReplaceReplicas(request cluster.PlaceRequest) bool {
	key := cluster.CanonicalModel(request.Place.Model)
	digest := *request.Place.Digest
	view := m.deps.View()
	desired, isDesired := m.deps.State().DesiredModel(key)
	if isDesired && (desired.Digest == digest || view.Source(desired) == *request.Place.Source) {
		return true
	}

	// A pulled GGUF takes the place of a pulled MLX variant, which stays on its Macs, because only the GGUF runs on every machine.
	displacesMLX := isDesired && !desired.Made && !request.Place.Made
	isVariant := func(m cluster.Model) bool { return displacesMLX && m.MLX() && request.Runner != manifest.MLX }

	// An original is in the way if it has the name for the other nodes' clients.
	isInTheWay := func(r cluster.Replica) bool {
		isOtherVersion := r.Node.ID != m.deps.Self && r.Model.Digest != "" && !r.Is(digest)
		hasName := !isDesired || r.Is(desired.Digest)
		isFollowed := r.Model.Placed || hasName
		return isOtherVersion && isFollowed && !isVariant(r.Model)
	}
	return !slices.ContainsFunc(view.Replicas(key), isInTheWay)
}

// willReplaceReplicas reports whether digest becomes the cluster's version of a model once there is a quorum.
func (m *Models) willReplaceReplicas(key, digest string) bool {
	change, isDeferred := m.allDeferred()[key]
	return isDeferred && *change.Place.Digest == digest && m.mayReplaceReplicas(change.PlaceRequest)
}

// keepModel has a model outlive a deletion at its source.
func (m *Models) keepModel(ctx context.Context, desired cluster.Desired) error {
	if desired.Source == "" || desired.Stays {
		return nil
	}

	ctx, cancel := m.withAgreeTimeout(ctx)
	defer cancel()
	return m.apply(ctx, cluster.Command{Place: &cluster.Place{Model: desired.Name, Stays: new(true)}})
}

// isSource reports whether the replicas of a model follow this machine.
func (m *Models) isSource(desired cluster.Desired) bool {
	isAgreed := desired.Deleted == nil && desired.Source == m.deps.Self
	return isAgreed && m.deps.View().Source(desired) == m.deps.Self
}

// sourceOfNew returns the source for the first placement of an existing version: this machine if it has the original, or else the best
// of its holders. If no node has the version, that is the cluster.
func (m *Models) sourceOfNew(name, digest string) *cluster.NodeID {
	view := m.deps.View()
	key := cluster.CanonicalModel(name)
	if own, _ := view.SelfNode().Model(key); own.Digest == digest && !own.Placed {
		return new(m.deps.Self)
	}

	if heir, found := view.Heir(key, digest); found {
		return new(heir.Node.ID)
	}
	return new(cluster.NodeID(""))
}
