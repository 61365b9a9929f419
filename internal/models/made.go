package models

import (
	"context"
	"errors"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Made is called when a user has created or copied a model through this node. The cluster's replicas of that name follow, now or when
// there is a quorum. Made returns before they are there.
func (m *Models) Made(ctx context.Context, on cluster.NodeID, name, digest string, size int64) error {
	request := cluster.PlaceRequest{Place: cluster.Place{Model: name, Digest: &digest, Made: true}, Size: size, Manifest: on}
	err := m.owners.SetMade(cluster.CanonicalModel(name), digest)
	switch {
	case on == m.deps.Self:
		m.shareMade(ctx, request)
	case m.catchUp(ctx): // a node of 0.5.0 or older has not shared it in MadeForPeer
		err = errors.Join(err, m.placeMade(ctx, request))
	}
	return err
}

// MadeForPeer is called when a client of another node has created a model here. No user of this machine added it, and its creator may
// delete it. This node shares it with the cluster, because a deferred change must be kept on the node that has the model.
func (m *Models) MadeForPeer(ctx context.Context, name, digest string) {
	held, there := m.heldHere(cluster.CanonicalModel(name))
	if !there || held.Digest != digest || held.ModifiedAt.IsZero() {
		return
	}
	if err := m.owners.Placed(held, m.deps.State().Version, true); err != nil {
		m.deps.Log.Warn("cannot record that a model was created here through another node; it stays until a user deletes it",
			"model", name, "err", err)
	}
	m.shareMade(ctx, cluster.PlaceRequest{
		Place: cluster.Place{Model: name, Digest: &digest, Made: true}, Size: held.Size, Manifest: m.deps.Self,
	})
}

// shareMade has the cluster agree on a model that was made on this node, or defers that.
func (m *Models) shareMade(ctx context.Context, request cluster.PlaceRequest) {
	key := cluster.CanonicalModel(request.Place.Model)
	m.stock.Look(ctx) // so that other nodes find the model
	m.tell()
	m.deps.Refresh(ctx)
	if m.catchUp(ctx) && m.placeMade(ctx, request) == nil {
		m.dropDeferred(key)
		return
	}
	request.Place.Seen = m.deps.State().Models[key].Version
	request.Deferred = true
	m.deferPlaceRequest(request)
}

// placeMade has the cluster agree on a created model. It does not begin to manage a name that users use for other models.
func (m *Models) placeMade(ctx context.Context, request cluster.PlaceRequest) error {
	key, digest := cluster.CanonicalModel(request.Place.Model), *request.Place.Digest
	w, desired := m.deps.State().DesiredModel(key)
	if !desired && m.othersHave(key, digest, request.Manifest) {
		m.deps.Log.Info("a newly created model is not replicated, because other nodes have a different model with that name",
			"model", key, "node", m.nameOf(request.Manifest))
		return nil
	}
	request.Place.Replicas = m.replicasIfNew(key)
	request.Place.Made = !desired || w.Made || w.Digest != digest // a pulled model stays one if it is copied away and back
	if _, err := m.placeSoon(ctx, request); err != nil {
		return err
	}
	c, there := m.owners.Get(key)
	if !there || !c.Made || c.Digest != digest {
		return nil
	}
	c.Agreed = true
	c.Version = m.deps.State().Version
	return m.owners.Set(key, &c)
}

// othersHave reports whether users have another model of that name on other nodes than the named one.
func (m *Models) othersHave(key, digest string, than cluster.NodeID) bool {
	return slices.ContainsFunc(m.deps.View().Replicas(key), func(r cluster.Replica) bool {
		return r.Node.ID != than && !r.Model.Placed && r.Model.Of() != digest
	})
}

// releaseRecreated gives the cluster each replica that was created here through another node, once a user has created that model again.
// The user did not choose the node, so the result must be the same as if the second create had run here too.
func (m *Models) releaseRecreated(ctx context.Context, state *cluster.State) {
	for key, c := range m.owners.All() {
		w, desired := state.DesiredModel(key)
		isRecreated := desired && w.Made && w.Digest != c.Digest && w.Version > c.Version
		if !c.Made || !c.Agreed || !isRecreated {
			continue
		}
		if err := m.owners.Release(key, c.Digest); err != nil {
			m.deps.Log.Warn("cannot record that a replica is managed by the cluster; it stays until a user deletes it",
				"model", key, "err", err)
		}
		m.deps.Refresh(ctx)
	}
}

// FetchBase copies a model from other nodes to this one, so that a user can create a model from it here. The replica is that user's.
func (m *Models) FetchBase(ctx context.Context, base cluster.Replica) error {
	name, digest := base.Model.Name, base.Model.Digest
	m.claim(name, digest)
	defer m.owners.Unclaim(name, digest)
	err := m.Fetch(ctx, FetchRequest{Name: name, Digest: digest, From: base.Node.ID}, nil)
	m.deps.Refresh(ctx)
	return err
}
