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
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// Delete deletes a model at the request of a user of this node: this node's replica, whoever added it, and the replicas that the
// cluster made. Nodes that are offline delete theirs when they come back. Without a quorum, the deletion of a model that is here is
// deferred, and any other is refused. Replicas that users added on other nodes stay: kept has the names of these nodes.
//
// The error is cluster.ErrUnknownModel if nobody has the model, and cluster.ErrTheirs if only other users have it.
func (m *Models) Delete(ctx context.Context, name string) (kept []string, err error) {
	key := cluster.CanonicalModel(name)
	hasQuorum := m.catchUp(ctx)
	view := m.deps.View()
	w, desired := m.deps.State().DesiredModel(key)
	if !desired { // but the user may have made it through this node
		w = cluster.Desired{Digest: m.owners.Made(key)}
	}
	own := "" // the digest of this node's replica, if a user added it
	if held, _ := view.SelfNode().Model(key); !held.Placed {
		own = held.Digest
	}
	onlyHere := m.sparesCreated(w, own)
	here, placed := false, false
	stays := map[cluster.NodeID]bool{}
	for _, r := range view.Replicas(key) {
		switch {
		case !r.Node.Engine.Has("/api/delete") && r.Model.Weights == "": // an engine that deletes nothing
			stays[r.Node.ID] = true
		case r.Node.ID == m.deps.Self:
			here = true
		case !onlyHere && w.Takes(r.Model):
			placed = true
		default:
			stays[r.Node.ID] = true
			kept = append(kept, r.Node.Name)
		}
	}
	switch {
	case here && !hasQuorum:
		return kept, m.deferDeletion(ctx, name, own)
	case onlyHere:
		return kept, m.discard(ctx, name)
	case !here && !placed && len(kept) > 0:
		return nil, cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
			"model '%s' exists only on %s, where a user added it: delete it there, or with ollamamax rm --everywhere",
			name, strings.Join(kept, ", ")))
	case !here && !placed && !desired:
		return nil, cluster.Explained(cluster.ErrUnknownModel, "no node has "+name)
	case placed || desired:
		err := m.agreeDeleted(ctx, name, w.Digest)
		if here && isUnagreed(err) {
			return kept, m.deferDeletion(ctx, name, own)
		}
		if err != nil {
			return nil, err
		}
	}
	isSkipped := func(n *cluster.Node) bool { return n.Condition == cluster.Dead || stays[n.ID] }
	return kept, m.deleteOn(ctx, name, slices.DeleteFunc(slices.Clone(view.Nodes), isSkipped))
}

// sparesCreated reports whether the cluster's replicas must stay when a user deletes their own replica, whose digest is own. They must stay
// if they are the last replicas of a different model, which somebody created and no registry has.
func (m *Models) sparesCreated(w cluster.Desired, own string) bool {
	if own == "" || own == w.Digest || !w.Made {
		return false
	}
	survives := func(r cluster.Replica) bool { return r.Model.Digest == w.Digest && !w.Takes(r.Model) }
	return !slices.ContainsFunc(m.deps.View().Replicas(w.Name), survives)
}

// deferDeletion deletes this node's replica now, and the cluster's when there is a quorum.
func (m *Models) deferDeletion(ctx context.Context, name, own string) error {
	removed, _ := m.heldHere(cluster.CanonicalModel(name))
	if err := m.discardAs(ctx, name, cluster.ByOwner); err != nil { // the leader does not copy such a replica back
		return err
	}
	m.deps.Log.Info("the model was deleted on this node, and its replicas will be when the cluster has a quorum again", "model", name)
	seen := m.deps.State().Models[cluster.CanonicalModel(name)].Version
	request := cluster.PlaceRequest{Place: cluster.Place{Model: name, Digest: &own, Seen: seen}}
	m.deferChange(deferredChange{PlaceRequest: request, Deletes: true, Removed: removed.Digest, At: time.Now()})
	return nil
}

// deleteOn deletes a model on some nodes at the same time.
func (m *Models) deleteOn(ctx context.Context, name string, nodes []*cluster.Node) error {
	var mu sync.Mutex
	var failed, done []string
	var running sync.WaitGroup
	for _, n := range nodes {
		_, held := n.Model(cluster.CanonicalModel(name))
		running.Go(func() {
			var err error
			if n.ID == m.deps.Self {
				err = m.discard(ctx, name)
			} else {
				err = m.deps.RemoveOn(ctx, n.ID, name)
			}
			mu.Lock()
			defer mu.Unlock()
			switch {
			case peercall.LeaderLost(err):
				m.deps.Log.Info("the model will be deleted from a node when that node is reachable again",
					"model", name, "node", n.Name, "err", err)
			case err != nil:
				failed = append(failed, n.Name+": "+err.Error())
			case held:
				done = append(done, n.Name)
			}
		})
	}
	running.Wait()
	if len(failed) == 0 {
		return nil
	}
	slices.Sort(failed)
	slices.Sort(done)
	text := "failed on " + strings.Join(failed, "; ")
	if len(done) > 0 {
		text += "; succeeded on " + strings.Join(done, ", ")
	}
	return errors.New(text + "; the cluster will keep retrying")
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
