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

// Delete deletes a model because a person at this machine wants that: the copy of this machine's engine, whoever put it there, and the copies that the
// cluster made. Nodes that are away delete theirs when they come back. Copies that people put on other machines stay: kept has the names of these nodes. If a
// person has put another model here than the one that the cluster means by the name, only that one is deleted.
//
// The error is cluster.ErrUnknownModel if nobody has the model, and cluster.ErrTheirs if only other people have it.
func (m *Models) Delete(ctx context.Context, name string) (kept []string, err error) {
	key := cluster.CanonicalModel(name)
	view := m.deps.View()
	w, wanted := m.deps.State().WantedModel(key)
	if !wanted { // but the person may have made it through this node
		w = cluster.Wanted{Digest: m.owners.Made(key)}
	}
	here, placed := false, false
	stays := map[cluster.NodeID]bool{}
	private := slices.ContainsFunc(view.Replicas(key), func(r cluster.Replica) bool {
		return r.Node.ID == m.deps.Self && r.Node.Engine.Has("/api/delete") && !r.Model.Placed && !r.Is(w.Digest)
	})
	for _, r := range view.Replicas(key) {
		switch {
		case !r.Node.Engine.Has("/api/delete") && r.Model.Weights == "": // an engine that deletes nothing
			stays[r.Node.ID] = true
		case r.Node.ID == m.deps.Self:
			here = true
		case !private && w.Takes(r.Model):
			placed = true
		default:
			stays[r.Node.ID] = true
			kept = append(kept, r.Node.Name)
		}
	}
	switch {
	case private:
		return kept, m.discard(ctx, name)
	case !here && !placed && len(kept) > 0:
		return nil, cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
			"model '%s' exists only on %s, where a user added it: delete it there, or with ollamamax rm --everywhere",
			name, strings.Join(kept, ", ")))
	case !here && !placed && !wanted:
		return nil, cluster.Explained(cluster.ErrUnknownModel, "no node has "+name)
	case placed || wanted:
		err := m.agreeDeleted(ctx, name, w.Digest)
		if here && errors.Is(err, cluster.ErrNoQuorum) { // what is on this machine needs nobody's agreement
			if failed := m.discard(ctx, name); failed != nil {
				return nil, errors.Join(failed, err)
			}
			return nil, fmt.Errorf("model '%s' was deleted on this node, but not from the cluster; delete it again when the cluster has a quorum: %w", name, err)
		}
		if err != nil {
			return nil, err
		}
	}
	return kept, m.deleteOn(ctx, name, slices.DeleteFunc(slices.Clone(view.Nodes), func(n *cluster.Node) bool { return n.Condition == cluster.Dead || stays[n.ID] }))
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
				m.deps.Log.Info("the model will be deleted from a node when that node is reachable again", "model", name, "node", n.Name, "err", err)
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

// agreeDeleted has the cluster agree that a model is deleted. A command that arrives twice does not delete what somebody has placed in between.
func (m *Models) agreeDeleted(ctx context.Context, name, digest string) error {
	for try := 1; ; try++ {
		w := m.deps.State().Models[cluster.CanonicalModel(name)]
		err := m.deps.Apply(ctx, cluster.Command{At: time.Now(), Forget: &cluster.Forget{Model: name, Digest: digest, Seen: w.Version}})
		if !errors.Is(err, cluster.ErrChanged) || try == forgetTries || !sleep(ctx, supply.LookEvery) { // else this node had not heard of the last change
			return err
		}
	}
}
