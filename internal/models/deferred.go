package models

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// Ollama's commands change this node first. The node then keeps a deferredChange until the cluster has agreed on it, which is at once
// if there is a quorum. Until then a new replica counts as this machine's own, so no leader touches it. If the model has been changed
// through another node meanwhile, the deferred change stays on this node.

// deferredChange is the last thing that a user did to a model on this node, if the cluster has yet to agree on it.
type deferredChange struct {
	// Place.Seen is the version of the model's cluster.Desired that the node knew. For a deletion, Place.Digest is that of the deleted
	// replica if it was the machine's own, and otherwise "". Place.Replaces then has the replicas that the deletion was meant for.
	cluster.PlaceRequest
	Deletes bool `json:"deletes,omitempty"`
	// Adopts says that the replica becomes the cluster's. In a file of 0.6.0 or older, it stays the machine's own.
	Adopts  bool `json:"adopts,omitempty"`
	IsAsked bool `json:"is_asked,omitempty"` // as in cluster.Model
}

const deferredFile = "deferred.json"

// agreeWithin is how long a user who wants a model on this machine waits for the cluster's agreement.
const agreeWithin = 3 * time.Second

var errUnagreed = errors.New("the cluster has no quorum to record the model right now")

// announce has the cluster agree on a model that a user has just put on this node, now or when there is a quorum. before is what the
// node had under the name. staysOwn is asked once the State is current. The error is the leader's refusal; the node then tries again.
func (m *Models) announce(ctx context.Context, d deferredChange, before cluster.Model, staysOwn func() bool) (cluster.Placed, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), agreeWithin)
	defer cancel()
	key := cluster.CanonicalModel(d.Place.Model)

	// A command that has changed nothing in Ollama changes nothing in the cluster.
	isUnchanged := before.Digest == *d.Place.Digest
	_, isDeferred := m.allDeferred()[key]
	if isUnchanged && !before.Placed && !isDeferred {
		return cluster.Placed{}, nil
	}

	hasQuorum := m.catchUp(ctx)
	w, known := m.deps.State().Models[key]
	isAgreed := w.Deleted == nil && w.Digest == before.Digest
	isOlderOriginal := w.Deleted == nil && before.IsUsersWork()
	if isUnchanged && before.Placed && (isAgreed || isOlderOriginal || !known) {
		d.Place.Made = before.Made
		m.adopt(ctx, key, d) // Ollama has changed the replica's time
		return cluster.Placed{}, nil
	}

	// The replica is the machine's own until the cluster has agreed on it, so that no leader replaces it meanwhile.
	m.setOwn(ctx, key)
	if staysOwn() {
		m.dropDeferred(key)
		return cluster.Placed{}, nil
	}

	d.Place.Seen = w.Version
	m.deferChange(d)
	if !hasQuorum {
		m.deps.Log.Info("the model is on this node and will be replicated when the cluster has a quorum again", "model", key)
		return cluster.Placed{}, nil
	}

	placed, err := m.agreeDeferred(ctx, key, d)
	if errors.Is(err, errUnagreed) || errors.Is(err, cluster.ErrChanged) || ctx.Err() != nil {
		return placed, nil // keepDeferred finds out what has happened
	}
	return placed, err
}

// placeSoon has the leader place a model, with a short timeout: a user waits at this machine. It returns errUnagreed if
// the cluster cannot agree in time.
func (m *Models) placeSoon(ctx context.Context, request cluster.PlaceRequest) (cluster.Placed, error) {
	asking, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	placed, err := m.deps.Place(asking, request)
	if err != nil && ctx.Err() == nil && (isUnagreed(err) || asking.Err() != nil) {
		err = fmt.Errorf("%w: %w", errUnagreed, err)
	}
	return placed, err
}

func isUnagreed(err error) bool {
	return peercall.LeaderLost(err) || errors.Is(err, cluster.ErrUncertain)
}

// catchUp reports whether this node has a quorum, and knows all that was agreed.
func (m *Models) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	return m.deps.View().Leader != "" && m.deps.CatchUp(ctx) == nil
}

func (m *Models) deferChange(d deferredChange) {
	m.changeDeferred(func(all map[string]deferredChange) { all[cluster.CanonicalModel(d.Place.Model)] = d })
}

// dropDeferred is called when a later change through this node has taken the place of a deferred one.
func (m *Models) dropDeferred(key string) {
	if _, there := m.allDeferred()[key]; there {
		m.changeDeferred(func(all map[string]deferredChange) { delete(all, key) })
	}
}

// allDeferred returns a map that never changes.
func (m *Models) allDeferred() map[string]deferredChange {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.deferred
}

// DeferredDeletions returns cluster.Node.DeferredDeletions.
func (m *Models) DeferredDeletions() map[string][]cluster.Consent {
	deletions := map[string][]cluster.Consent{}
	for key, d := range m.allDeferred() {
		if d.Deletes {
			deletions[key] = d.Place.Replaces
		}
	}
	return deletions
}

// changeDeferred changes the deferred changes, and writes them down for the next start.
func (m *Models) changeDeferred(f func(map[string]deferredChange)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.deferred = maps.Clone(m.deferred)
	f(m.deferred)
	if err := atomicfile.WriteJSON(filepath.Join(m.deps.DataDir, spoolDir, deferredFile), m.deferred); err != nil {
		m.deps.Log.Warn("cannot save the changes of models that wait for a quorum; repeat them if this node restarts before it is back",
			"err", err)
	}
}

// loadDeferred reads the changes that were deferred before this start. If the file is lost or damaged, the models stay
// on this machine alone.
func (m *Models) loadDeferred() {
	if atomicfile.ReadJSON(filepath.Join(m.deps.DataDir, spoolDir, deferredFile), &m.deferred) != nil || m.deferred == nil {
		m.deferred = map[string]deferredChange{}
	}
}

// Disown makes all models in the data directory of a stopped node the machine's own, so that the cluster may remove none of them.
func Disown(dataDir string) error {
	dir := filepath.Join(dataDir, spoolDir)
	err := os.Remove(filepath.Join(dir, deferredFile))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, owner.Disown(dir))
}

// keepDeferred has the cluster agree on the deferred changes as soon as it can, until ctx ends. The pause between two attempts
// doubles while the leader keeps refusing.
func (m *Models) keepDeferred(ctx context.Context) {
	const firstPause, longestPause = time.Second, time.Minute
	ticker := periodic.NewTicker(ctx, firstPause)
	defer ticker.Stop()
	var released uint64 // the State's version at the last call of releaseRecreated
	for pause := firstPause; ticker.Wait(ctx) && sleep(ctx, pause-firstPause); {
		m.owners.RetrySave()
		if state := m.deps.State(); state.Version != released {
			released = state.Version
			m.releaseRecreated(ctx, state)
		}
		if m.agreeAllDeferred(ctx) {
			pause = firstPause
		} else {
			pause = min(2*pause, longestPause)
		}
	}
}

// agreeAllDeferred returns false if the leader has refused a change. A leader that has just restarted may see no room for a model, because
// the engines are still starting.
func (m *Models) agreeAllDeferred(ctx context.Context) (ok bool) {
	ok = true
	for key, d := range m.allDeferred() {
		_, ready := m.deps.EngineModels()
		if !ready || !m.deps.View().Quorum || !m.catchUp(ctx) {
			continue
		}

		m.heldByNow(ctx, key) // the View must have the other nodes' replicas
		if _, err := m.agreeDeferred(ctx, key, d); err != nil {
			m.deps.Log.Debug("a change of a model cannot be replicated yet", "model", key, "why", err)
			ok = false
		}
	}
	return ok
}

// agreeDeferred commits a deferred change, unless it is outdated, and forgets it. After an error the node must try again.
func (m *Models) agreeDeferred(ctx context.Context, key string, d deferredChange) (placed cluster.Placed, err error) {
	if d.Deletes {
		err = m.agreeDeferredDeletion(ctx, key, d)
	} else {
		placed, err = m.agreeDeferredModel(ctx, key, d)
	}
	if err != nil {
		return placed, err
	}

	m.changeDeferred(func(all map[string]deferredChange) {
		if all[key].Place.Digest == d.Place.Digest { // the same pointer; a newer change has another
			delete(all, key)
		}
	})
	return placed, nil
}

const whyOutdated = "a change of a model stays on this node, because the model was also changed through another node"

func (m *Models) agreeDeferredModel(ctx context.Context, key string, d deferredChange) (cluster.Placed, error) {
	digest := *d.Place.Digest
	if held, _ := m.heldHere(key); held.Digest != digest {
		return cluster.Placed{}, nil // the model was changed on this node again
	}

	state := m.deps.State()
	w, desired := state.DesiredModel(key)
	switch {
	case desired && w.Digest == digest:
		d.Place.Made = d.Place.Made && w.Made // a pulled model stays one if it is copied away and back
		m.adopt(ctx, key, d)
		return cluster.Placed{}, nil
	case state.Models[key].Version != d.Place.Seen:
		m.deps.Log.Info(whyOutdated, "model", key)
		return cluster.Placed{}, nil
	}

	request := d.PlaceRequest
	request.Deferred = true
	request.Update = desired
	request.Place.Replicas = m.replicasIfNew(key)
	placed, err := m.placeSoon(ctx, request)
	if err == nil {
		m.adopt(ctx, key, d)
	}
	return placed, err
}

func (m *Models) agreeDeferredDeletion(ctx context.Context, key string, d deferredChange) error {
	w, desired := m.deps.State().DesiredModel(key)
	_, isBack := m.heldHere(key)
	if !desired || isBack || sparesCreated(w, *d.Place.Digest) {
		return nil
	}

	meant := cluster.Desired{Replaces: d.Place.Replaces}
	isAskedAnew := func(r cluster.Replica) bool {
		return r.Model.Asked && w.Takes(r.Model) && !meant.HasConsent(r.Node.ID, r.Model)
	}
	if w.Version != d.Place.Seen || slices.ContainsFunc(m.deps.View().Replicas(key), isAskedAnew) {
		m.deps.Log.Info(whyOutdated, "model", key)
		return nil
	}
	return m.apply(ctx, cluster.Command{Forget: &cluster.Forget{Model: d.Place.Model, Seen: w.Version}})
}

// replicasIfNew returns the configured number of replicas, or nil for a model whose number is set already.
func (m *Models) replicasIfNew(key string) *cluster.Replicas {
	if _, desired := m.deps.State().DesiredModel(key); desired {
		return nil
	}
	return &m.config.Load().Replicas
}
