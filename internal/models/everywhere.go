package models

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/api"
	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

const discardPath = "/internal/models/discard" // POST a discarding

// discarding asks a node to delete a replica that an operator has confirmed, even if it is a user's own and the last one.
type discarding struct {
	Name   string `json:"name"`
	Digest string `json:"digest"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// DeleteEverywhere deletes all replicas of a model, including those that users added. It deletes nothing unless each is confirmed.
// A user's replica on an offline node is not deleted later, because the confirmation would be stale by then.
func (m *Models) DeleteEverywhere(ctx context.Context, name string, confirmed []api.ConfirmedReplica) (api.DeletedEverywhere, error) {
	result := api.DeletedEverywhere{Deleted: []string{}, Kept: []api.Kept{}}
	key, view := cluster.CanonicalModel(name), m.deps.View()
	w, desired := m.deps.State().DesiredModel(key)
	replicas := view.Replicas(key)
	if !desired && len(replicas) == 0 {
		return result, cluster.Explained(cluster.ErrUnknownModel, "no node's main engine has "+name)
	}
	for _, r := range replicas {
		if err := m.checkConfirmed(ctx, r, confirmed); err != nil {
			return result, err
		}
	}
	if err := m.agreeDeleted(ctx, name, w.Digest); err != nil {
		return result, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTimeout)
	defer cancel()
	failures := make([]error, len(replicas))
	var running sync.WaitGroup
	for i, r := range replicas {
		running.Go(func() { failures[i] = m.deleteConfirmed(ctx, r) })
	}
	for _, n := range view.Nodes {
		if _, held := n.Model(key); !held && n.Condition == cluster.Alive {
			running.Go(func() { _ = m.RemoveOn(ctx, n.ID, name, "") }) // only to end its transfers of the model
		}
	}
	running.Wait()
	for i, r := range replicas {
		if failures[i] != nil {
			result.Kept = append(result.Kept, api.Kept{Node: r.Node.Name, Why: failures[i].Error()})
		} else {
			result.Deleted = append(result.Deleted, r.Node.Name)
		}
	}
	slices.Sort(result.Deleted)
	return result, nil
}

// checkConfirmed returns an error if a replica differs from what the operator saw, or if its node would refuse to delete it.
func (m *Models) checkConfirmed(ctx context.Context, r cluster.Replica, confirmed []api.ConfirmedReplica) error {
	now := api.ConfirmedReplica{Node: r.Node.Name, Digest: r.Model.Of(), AddedByUser: r.Model.AddedByUser()}
	changed := conflict("nothing was deleted, because the replica on "+r.Node.Name+" is new or has changed",
		"check the model's replicas, and confirm again")
	if !slices.Contains(confirmed, now) {
		return changed
	}
	if !now.AddedByUser || whyUndeletable(r) != nil {
		return nil
	}
	err := m.discardOn(ctx, r.Node.ID, discarding{Name: r.Model.Name, Digest: now.Digest, DryRun: true})
	if errors.Is(err, cluster.ErrChanged) {
		return changed
	}
	if err != nil {
		return conflict(fmt.Sprintf("nothing was deleted, because %s cannot delete its replica: %v", r.Node.Name, err),
			"if that node runs version 0.4.0 or older, upgrade it; otherwise try again")
	}
	return nil
}

func whyUndeletable(r cluster.Replica) error {
	switch {
	case r.Node.Condition == cluster.Dead && r.Model.AddedByUser():
		return fmt.Errorf("the node is %s, so delete the model again when it is back", r.Node.Unreachable(time.Now()))
	case r.Node.Condition == cluster.Dead:
		return fmt.Errorf("the node is %s, and will delete its replica when it is back", r.Node.Unreachable(time.Now()))
	case !r.Node.Engine.Has("/api/delete") && r.Model.Weights == "":
		return errors.New("its engine cannot delete models")
	}
	return nil
}

func (m *Models) deleteConfirmed(ctx context.Context, r cluster.Replica) error {
	if err := whyUndeletable(r); err != nil {
		return err
	}
	if r.Model.AddedByUser() {
		return m.discardOn(ctx, r.Node.ID, discarding{Name: r.Model.Name, Digest: r.Model.Of()})
	}
	return m.RemoveOn(ctx, r.Node.ID, r.Model.Name, r.Model.Of())
}

func (m *Models) discardOn(ctx context.Context, id cluster.NodeID, d discarding) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if id == m.deps.Self {
		return m.discardUnlessChanged(ctx, d)
	}
	defer m.deps.RefreshNode(ctx, id)
	return m.deps.Peers.Call(ctx, id, http.MethodPost, discardPath, d, &struct{}{})
}

func (m *Models) serveDiscard(w http.ResponseWriter, r *http.Request) {
	var d discarding
	if peercall.Read(w, r, peercall.Small, &d) {
		peercall.Respond(w, struct{}{}, m.discardUnlessChanged(r.Context(), d))
	}
}

func (m *Models) discardUnlessChanged(ctx context.Context, d discarding) error {
	m.deps.Refresh(ctx) // the owner may have replaced the model since the last poll
	held, there := m.heldHere(cluster.CanonicalModel(d.Name))
	if there && held.Of() != d.Digest {
		return fmt.Errorf("the replica of %s has %w", d.Name, cluster.ErrChanged)
	}
	if d.DryRun {
		return nil
	}
	m.deps.Log.Info("deleting a model everywhere at an operator's request", "model", d.Name)
	return m.discard(ctx, d.Name)
}
