package models

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// Remove deletes a replica that came through the cluster, because a user has deleted the model or there are enough replicas. It refuses
// everything else: only RemoveReplica deletes another machine's own model. If digest is "", any digest matches.
func (m *Models) Remove(ctx context.Context, name, digest string) error {
	key := cluster.CanonicalModel(name)
	deleted := m.deps.State().Models[key]
	err := m.endFetches(ctx, key, func(j *job) bool {
		return deleted.Deleted != nil && deleted.Version > j.version && !m.owners.Claimed(key, j.digest)
	})
	if err != nil {
		return err
	}
	return m.removeManaged(ctx, name, digest)
}

func (m *Models) removeManaged(ctx context.Context, name, digest string) error {
	parsed, err := manifest.ParseName(name)
	if err != nil {
		return err
	}
	parsed.Plain = false
	key := cluster.CanonicalModel(name)
	held, there := cluster.Model{}, false
	c, ours := m.owners.Get(key)
	if m.deps.Files == nil {
		held, there = m.heldHere(key)
		if c, ours = m.owners.ReplicaOf(held); there && !ours {
			return fmt.Errorf("remove %s: %w", parsed, owner.ErrNotOurs)
		}
	}
	if !ours || (digest != "" && c.Digest != digest) {
		return nil // it is gone already
	}
	others, err := m.mayRemove(key, c)
	if err != nil {
		return fmt.Errorf("remove %s: %w", parsed, err)
	}
	remove := func() error {
		if m.deps.Files != nil {
			return m.removeFile(ctx, key, digest)
		}
		m.inventory.expectRemoval(held, "")
		if err := m.removeFromOllama(ctx, parsed, install.Held{Digest: held.Digest, Modified: held.ModifiedAt}); err != nil {
			return err
		}
		m.deps.Refresh(ctx)
		m.Look()
		return m.owners.Set(key, nil)
	}
	if len(others) == 0 { // the model is deleted
		return remove()
	}
	return m.removeUnlessLast(ctx, key, others, remove)
}

// unloadTimeout is how long a deletion waits for Ollama to unload the model.
const unloadTimeout = 10 * time.Second

// removeFromOllama unloads a model and deletes it, as `ollama rm` does. Ollama cannot unload a model whose name is gone, so a
// preloaded one would keep its memory for ever.
func (m *Models) removeFromOllama(ctx context.Context, name manifest.Name, held install.Held) error {
	key := cluster.CanonicalModel(name.String())
	if _, loaded := m.deps.View().SelfNode().LoadedModel(key); loaded {
		ctx, cancel := context.WithTimeout(ctx, unloadTimeout)
		defer cancel()
		if err := m.deps.Loader.Unload(ctx, name.String()); err != nil {
			m.deps.Log.Warn("cannot unload a model before deleting it", "model", key, "err", err)
		}
	}
	return m.install.Remove(ctx, name, held)
}

// mayRemove returns an error unless the cluster agreed that the model is deleted, or another node can serve the model.
// A desired state that is older than the replica is ignored, because it comes from a backup. others are the replicas
// that the removal relies on; none if the model is deleted.
func (m *Models) mayRemove(key string, c owner.Replica) (others []cluster.Replica, err error) {
	w := m.deps.State().Models[key]
	if (w.Deleted != nil || w.Digest != c.Digest) && w.Version <= c.Version {
		return nil, errors.New("the replica is newer than the cluster's placement, so it is kept")
	}
	if c.Made && (w.Deleted == nil || !w.Takes(cluster.Model{Placed: true, Made: true, Digest: c.Digest})) {
		return nil, errors.New("a user created the model on this node, so it is kept until a user deletes it")
	}
	if w.Deleted != nil {
		return nil, nil
	}
	if c.Asked {
		return nil, errors.New("a user asked for the model on this node, so it is kept until a user deletes it")
	}
	var own cluster.Model
	if c.File == "" {
		own, _ = m.heldHere(key)
	}
	for _, r := range m.deps.View().Replicas(key) {
		whole := r.Model.Digest != "" || c.File != "" // a model cannot be restored from its weights
		sameFile := !own.ModifiedAt.IsZero() && r.Model.ModifiedAt.Equal(own.ModifiedAt)
		available := r.Node.Condition == cluster.Alive && r.Node.Serves() && !r.Model.Damaged
		if r.Node.ID != m.deps.Self && available && r.Model.Of() == w.Digest && whole && !sameFile {
			others = append(others, r)
		}
	}
	if len(others) == 0 {
		return nil, errors.New("no other node can serve the model, so its last replica is kept")
	}
	return others, nil
}

// discard deletes what this node's engine has under a name, whoever put it there, at the request of a user of this node.
func (m *Models) discard(ctx context.Context, name string) error {
	return m.discardAs(ctx, name, cluster.ByOperator)
}

// discardAs is discard, and tells the leader that the deletion was of this kind.
func (m *Models) discardAs(ctx context.Context, name string, kind cluster.DeletionKind) error {
	parsed, err := manifest.ParseName(name)
	if err != nil {
		return err
	}
	parsed.Plain = false
	key := cluster.CanonicalModel(name)
	if err := m.endFetches(ctx, key, func(*job) bool { return true }); err != nil {
		return err
	}
	m.owners.EndClaim(key, "")
	err = m.giveUpRestoring(key)
	if m.deps.Files != nil {
		return errors.Join(err, m.removeFile(ctx, key, ""))
	}
	if held, there := m.heldHere(key); there {
		m.inventory.expectRemoval(held, kind)
		err = errors.Join(err, m.removeFromOllama(ctx, parsed, install.Held{Digest: held.Digest}))
	}
	m.deps.Refresh(ctx)
	m.Look()
	if err != nil { // the replica is still there, and keeps its owner
		return err
	}
	return m.owners.Set(key, nil)
}

// endFetches cancels the fetches of a name that ends selects, and waits until they have ended. ends is called under the lock.
func (m *Models) endFetches(ctx context.Context, key string, ends func(*job) bool) error {
	var ending []*job
	m.mu.Lock()
	for of, j := range m.jobs {
		if of.name == key && ends(j) {
			j.stop(errDeleted)
			ending = append(ending, j)
		}
	}
	m.mu.Unlock()
	for _, j := range ending { // it may be about to give the model its name
		select {
		case <-j.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	if len(ending) > 0 {
		m.deps.Refresh(ctx)
	}
	return nil
}
