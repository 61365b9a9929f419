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

// A user can pull, create, copy or delete a model on this node while the cluster has no quorum. The node then keeps a deferredChange,
// and commits it when the quorum is back, so that it reaches the cluster's replicas. If the model was also changed through another
// node meanwhile, the later change wins. No version orders two such changes, so this is the one place where the clocks decide.

// deferredChange is the last thing that a user did to a model on this node, if the cluster has yet to agree on it.
type deferredChange struct {
	// Place.Seen is the version of the model's cluster.Desired that the node knew. For a deletion, Place.Digest is that of the deleted
	// replica if a user had added it, and otherwise "".
	cluster.PlaceRequest
	Deletes bool      `json:"deletes,omitempty"`
	Removed string    `json:"removed,omitempty"` // the digest of the deleted replica, whoever had added it
	At      time.Time `json:"at"`                // zero in a file of 0.5.0 or older
}

const deferredFile = "deferred.json"

// agreeWithin is how long a user who wants a model on this machine waits for the cluster's agreement.
const agreeWithin = 3 * time.Second

var errUnagreed = errors.New("the cluster has no quorum to record the model right now")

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

// deferPlaceRequest saves a request until the cluster can agree on it.
func (m *Models) deferPlaceRequest(request cluster.PlaceRequest) {
	m.deps.Log.Info("the model is on this node and will be replicated when the cluster has a quorum again", "model", request.Place.Model)
	m.deferChange(deferredChange{PlaceRequest: request, At: time.Now()})
}

func (m *Models) deferChange(d deferredChange) {
	m.changeDeferred(func(all map[string]deferredChange) { all[cluster.CanonicalModel(d.Place.Model)] = d })
}

// dropDeferred is called when the cluster has agreed on a later change through this node.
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

// Disown marks all models in the data directory of a stopped node as added by a user, so that the cluster may remove none of them.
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
		if !ready || !m.deps.View().Quorum || m.awaitsOriginal(d) { // catching up would write to the voters' disks each time
			continue
		}
		if !m.catchUp(ctx) || m.awaitsOriginal(d) {
			continue
		}
		if err := m.agreeDeferred(ctx, key, d); err != nil {
			m.deps.Log.Debug("a change of a model cannot be replicated yet", "model", key, "why", err)
			ok = false
			continue
		}
		m.changeDeferred(func(all map[string]deferredChange) {
			if all[key].Place.Digest == d.Place.Digest { // the same pointer; a newer change has another
				delete(all, key)
			}
		})
	}
	return ok
}

// awaitsOriginal reports whether a pull must not yet replace the replicas of a model that a user created. See othersMade.
func (m *Models) awaitsOriginal(d deferredChange) bool {
	if d.Deletes || d.Place.Made {
		return false
	}
	waits, err := m.othersMade(Request{Name: d.Place.Model, Here: true}, *d.Place.Digest)
	held, _ := m.heldHere(cluster.CanonicalModel(d.Place.Model))
	return (waits || err != nil) && held.Digest == *d.Place.Digest
}

// agreeDeferred commits a deferred change, unless a later one has overruled it. After an error the node must try again.
func (m *Models) agreeDeferred(ctx context.Context, key string, d deferredChange) error {
	result := *d.Place.Digest
	if d.Deletes {
		result = ""
	}
	if held, _ := m.heldHere(key); held.Digest != result {
		return nil // the model was changed on this node again
	}
	m.heldByNow(ctx, key) // the View must have the other nodes' replicas
	w, known := m.deps.State().Models[key]
	last := m.exchangeLastDesired(ctx, lastDesired{Name: key})
	switch {
	case known && (m.isOverruled(d, w) || last.overrules(d)):
		m.deps.Log.Info("a change of a model stays on this node, because the model was changed later through another node", "model", key)
		return nil
	case d.Deletes && (!known || m.sparesCreated(w, *d.Place.Digest)):
		return nil
	case d.Deletes && w.Version != d.Place.Seen && m.sparesCreated(w, d.Removed): // the user has never seen that model
		return nil
	case d.Deletes:
		return m.deps.Apply(ctx, cluster.Command{At: d.At, Forget: &cluster.Forget{Model: d.Place.Model, Seen: w.Version}})
	}
	request := d.PlaceRequest
	request.Place.Seen = w.Version
	if request.Place.Made {
		return m.placeMade(ctx, request)
	}
	request.Place.Replicas = m.replicasIfNew(key)
	_, err := m.deps.Place(ctx, request)
	return err
}

// isOverruled reports whether the agreed state of a model comes from a later change than the deferred one.
//
// The State has no time for a pull or a create. That is when a user last added the agreed version to a node or, if no user has a
// replica, when the cluster made its first one.
func (m *Models) isOverruled(d deferredChange, w cluster.Desired) bool {
	changed := w.Version != d.Place.Seen
	switch {
	case d.At.IsZero():
		return changed
	case w.Deleted != nil:
		return changed && !w.Deleted.Before(d.At)
	}
	var byUsers, byCluster []time.Time
	for _, r := range m.deps.View().Replicas(w.Name) {
		switch {
		case r.Model.Of() != w.Digest:
		case r.Model.AddedByUser():
			byUsers = append(byUsers, r.Model.ModifiedAt)
		default:
			byCluster = append(byCluster, r.Model.ModifiedAt)
		}
	}
	isLater := func(at time.Time) bool { return !at.Before(d.At) }
	if len(byUsers) > 0 {
		return slices.ContainsFunc(byUsers, isLater)
	}
	return changed && !slices.ContainsFunc(byCluster, d.At.After)
}

// replicasIfNew returns the configured number of replicas, or nil for a model whose number is set already.
func (m *Models) replicasIfNew(key string) *cluster.Replicas {
	if _, desired := m.deps.State().DesiredModel(key); desired {
		return nil
	}
	return &m.config.Load().Replicas
}
