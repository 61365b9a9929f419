package models

import (
	"context"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// MadeHere is called when a user has created or copied a model on this node. before is what the node had under that name, and isAsked
// is false for a client of another node. The cluster's replicas follow in the background.
func (m *Models) MadeHere(ctx context.Context, before, made cluster.Model, isAsked bool) error {
	m.stock.Look(ctx) // so that other nodes find the model
	m.tell()

	change := deferredChange{PlaceRequest: requestForMade(made, m.deps.Self), Adopts: true, IsAsked: isAsked}
	_, err := m.announce(ctx, change, before, func() bool { return false })
	return err
}

// MadeOn is called when a user of this node has created or copied a model on another node. That node tells the cluster itself, unless
// it runs 0.5.0 or older.
func (m *Models) MadeOn(ctx context.Context, id cluster.NodeID, made cluster.Model) error {
	if !m.catchUp(ctx) {
		return nil
	}

	key := cluster.CanonicalModel(made.Name)
	w, desired := m.deps.State().DesiredModel(key)
	if desired && w.Digest == made.Digest {
		return nil
	}

	request := requestForMade(made, id)
	request.Place.Replicas = m.replicasIfNew(key)
	_, err := m.placeSoon(ctx, request)
	return err
}

func requestForMade(made cluster.Model, on cluster.NodeID) cluster.PlaceRequest {
	return cluster.PlaceRequest{Place: cluster.Place{Model: made.Name, Digest: &made.Digest, Made: true}, Size: made.Size, Manifest: on}
}

// releaseRecreated gives the cluster each replica that was created here through another node, once a user has created that model again.
// The user did not choose the node, so the result must be the same as if the second create had run here too.
func (m *Models) releaseRecreated(ctx context.Context, state *cluster.State) {
	for key, c := range m.owners.All() {
		w, desired := state.DesiredModel(key)
		isRecreated := desired && w.Made && w.Digest != c.Digest && w.Version > c.Version
		if !c.Made || c.Asked || !c.Agreed || !isRecreated {
			continue
		}

		if err := m.owners.Release(key, c.Digest); err != nil {
			m.deps.Log.Warn("cannot record whose a replica is; it stays until a user deletes it", "model", key, "err", err)
		}
		m.deps.Refresh(ctx)
	}
}

// FetchBase copies a model from other nodes to this one, so that a user can create a model from it here. It stays, like the base
// model that Ollama alone would pull.
func (m *Models) FetchBase(ctx context.Context, base cluster.Replica, progress func(record []byte) error) error {
	request := FetchRequest{Name: base.Model.Name, Digest: base.Model.Digest, From: base.Node.ID, isUsers: true}

	// The copy of somebody's work is as safe as its original, unless the cluster protects both.
	kind := owner.Asked
	if w, _ := m.deps.State().DesiredModel(request.Name); base.Model.AddedByUser() && w.Digest != request.Digest {
		kind = owner.Own
	}
	m.owners.Claim(request.Name, request.Digest, kind)
	defer m.owners.Unclaim(request.Name, request.Digest)

	err := m.Fetch(ctx, request, progress)
	m.deps.Refresh(ctx)
	return err
}
