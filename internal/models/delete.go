package models

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// Delete deletes a model at the request of a user of this node: this node's replica, and all that came through the cluster. Nodes that
// are offline delete theirs when they come back. Without a quorum, a model that this node lacks is not deleted. Other machines'
// own models stay: kept has the names of these nodes.
//
// The error is cluster.ErrUnknownModel if nobody has the model, and cluster.ErrTheirs if it is only other machines' own.
func (m *Models) Delete(ctx context.Context, name string) (kept []string, err error) {
	key := cluster.CanonicalModel(name)
	hasQuorum := m.catchUp(ctx)
	view := m.deps.View()
	w, desired := m.deps.State().DesiredModel(key)

	own := "" // the digest of this node's replica, if it is the machine's own
	held, _ := view.SelfNode().Model(key)
	if held.AddedByUser() {
		own = held.Digest
	}
	onlyHere := desired && sparesCreated(w, held.Of())
	if creator := creatorOfNamesake(view, key, w); desired && creator != "" {
		return nil, cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
			"this node's model '%s' is already deleted, and a different one was created on %s: "+
				"delete it there, or with ollamamax rm --everywhere", name, creator))
	}

	here := false
	var taken []cluster.Replica // on other nodes
	stays := map[cluster.NodeID]bool{}
	for _, r := range view.Replicas(key) {
		switch {
		case !r.Node.Engine.Has("/api/delete") && r.Model.Weights == "": // an engine that deletes nothing
			stays[r.Node.ID] = true
		case r.Node.ID == m.deps.Self:
			here = true
		case !onlyHere && w.Takes(r.Model):
			taken = append(taken, r)
		default:
			stays[r.Node.ID] = true
			kept = append(kept, r.Node.Name)
		}
	}

	isManaged := desired || len(taken) > 0
	switch {
	case onlyHere:
		return kept, m.deleteHere(ctx, name)
	case here && !hasQuorum:
		return kept, m.deferDeletion(ctx, name, own, taken)
	case !here && len(taken) == 0 && len(kept) > 0:
		return nil, cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
			"model '%s' exists only on %s, and did not come through the cluster: delete it there, or with ollamamax rm --everywhere",
			name, strings.Join(kept, ", ")))
	case !here && !isManaged:
		return nil, cluster.Explained(cluster.ErrUnknownModel, "no node has "+name)
	case isManaged:
		err := m.agreeDeleted(ctx, name, w.Digest)
		if here && isUnagreed(err) {
			return kept, m.deferDeletion(ctx, name, own, taken)
		}
		if err != nil {
			return nil, err
		}
	}

	isSkipped := func(n *cluster.Node) bool { return n.Condition == cluster.Dead || stays[n.ID] }
	return kept, m.deleteOn(ctx, name, slices.DeleteFunc(slices.Clone(view.Nodes), isSkipped))
}

// sparesCreated reports whether the cluster's replicas must stay when a user deletes this node's replica, whose digest is own. They
// must stay if they are a different model, which somebody created and no registry has.
func sparesCreated(w cluster.Desired, own string) bool {
	return w.Made && own != "" && own != w.Digest
}

// deleteHere deletes only this node's replica. It records the deletion at once, so that no other model takes the name here.
func (m *Models) deleteHere(ctx context.Context, name string) error {
	if err := m.discardAs(ctx, name, cluster.ByOwner); err != nil {
		return err
	}

	m.noteDeletions()
	m.tell()
	m.deps.Refresh(ctx)
	return nil
}

// creatorOfNamesake returns the node on which the cluster's model was created, if a user has deleted a different model of that name
// here. The name has stayed in the list, so the user may well repeat the command.
func creatorOfNamesake(view *cluster.View, key string, w cluster.Desired) string {
	deletion := view.SelfNode().Deletion(key)
	wasDifferent := deletion.Kind == cluster.ByOwner && deletion.Version == 0
	if _, isBack := view.SelfNode().Model(key); isBack || !wasDifferent {
		return ""
	}

	for _, r := range view.Replicas(key) {
		if r.Model.Made && r.Is(w.Digest) {
			return r.Node.Name
		}
	}
	return ""
}

// deferDeletion deletes this node's replica now, and the others that can be reached. The rest follow when there is a quorum.
func (m *Models) deferDeletion(ctx context.Context, name, own string, others []cluster.Replica) error {
	if err := m.discardAs(ctx, name, cluster.ByOwner); err != nil { // the leader does not copy such a replica back
		return err
	}
	m.deps.Log.Info("the model was deleted on this node, and its replicas will be when the cluster has a quorum again", "model", name)

	place := cluster.Place{Model: name, Digest: &own, Seen: m.deps.State().Models[cluster.CanonicalModel(name)].Version}
	for _, r := range others {
		place.Replaces = append(place.Replaces, cluster.ConsentTo(r.Node.ID, r.Model))
	}
	m.deferChange(deferredChange{PlaceRequest: cluster.PlaceRequest{Place: place}, Deletes: true})

	// The View hides the other replicas once it has this node's deletion, and the user's next command may be `ollama list`.
	m.noteDeletions()
	m.tell()
	m.deps.Refresh(ctx)

	ctx, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	var deleting sync.WaitGroup
	for _, r := range others {
		if r.Node.Condition == cluster.Alive {
			deleting.Go(func() { _ = m.discardOn(ctx, r.Node.ID, discarding{Name: name, Digest: r.Model.Of()}) }) // else it follows later
		}
	}
	deleting.Wait()
	return nil
}

// deleteOn deletes a model on some nodes at the same time. Only this node can fail: the leader goes on trying on the others, and
// no list has their replicas meanwhile.
func (m *Models) deleteOn(ctx context.Context, name string, nodes []*cluster.Node) (err error) {
	waiting, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()

	var deleting sync.WaitGroup
	for _, n := range nodes {
		deleting.Go(func() {
			if n.ID == m.deps.Self {
				err = m.discard(ctx, name)
			} else if why := m.deps.RemoveOn(waiting, n.ID, name); why != nil {
				m.deps.Log.Info("the model will be deleted from a node later", "model", name, "node", n.Name, "why", why)
			}
		})
	}
	deleting.Wait()
	return err
}

const forgetTries = 5

// agreeDeleted has the cluster agree that a model is deleted. A command that arrives twice does not delete what
// somebody has placed in between.
func (m *Models) agreeDeleted(ctx context.Context, name, digest string) error {
	for try := 1; ; try++ {
		w := m.deps.State().Models[cluster.CanonicalModel(name)]
		err := m.deps.Apply(ctx, cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: name, Digest: digest, Seen: w.Version}})
		// ErrChanged means that this node had not yet heard of the last change, so it tries again.
		if !errors.Is(err, cluster.ErrChanged) || try == forgetTries || !sleep(ctx, supply.LookEvery) {
			return err
		}
	}
}
