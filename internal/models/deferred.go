package models

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// A person can pull or create a model on this machine while the cluster has no majority. The node then keeps a deferred Wish for the model. When a
// majority is back, the node sends the wish to the leader, and the cluster makes the other copies. The leader refuses the wish if the cluster has
// agreed on another model of that name meanwhile: then the model stays on this machine alone.

const deferredFile = "deferred.json"

// agreeWithin is how long a person who wants a model on this machine waits for the cluster's agreement.
const agreeWithin = 3 * time.Second

var errUnagreed = errors.New("the cluster has no quorum to record the model right now")

// placeSoon has the leader place a model, with a short timeout: a person waits at this machine. It returns errUnagreed if the cluster cannot agree in time.
func (m *Models) placeSoon(ctx context.Context, wish cluster.Wish) (cluster.Placed, error) {
	asking, cancel := context.WithTimeout(ctx, agreeWithin)
	defer cancel()
	placed, err := m.deps.Place(asking, wish)
	if err != nil && ctx.Err() == nil && (peercall.LeaderLost(err) || errors.Is(err, cluster.ErrUncertain) || asking.Err() != nil) {
		err = fmt.Errorf("%w: %w", errUnagreed, err)
	}
	return placed, err
}

// deferWish keeps a wish until the cluster can agree on it.
func (m *Models) deferWish(wish cluster.Wish) {
	m.deps.Log.Info("the model is on this node and will be replicated when the cluster has a quorum again", "model", wish.Place.Model)
	m.changeDeferred(func(all map[string]cluster.Wish) { all[cluster.CanonicalModel(wish.Place.Model)] = wish })
}

// changeDeferred changes the deferred wishes, and writes them down for the next start.
func (m *Models) changeDeferred(f func(map[string]cluster.Wish)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.deferred = maps.Clone(m.deferred)
	f(m.deferred)
	if err := atomicfile.WriteJSON(filepath.Join(m.deps.DataDir, spoolDir, deferredFile), m.deferred); err != nil {
		m.deps.Log.Warn("cannot save the list of models that still need replicas; if this node restarts before the quorum is back, pull them again", "err", err)
	}
}

// loadDeferred reads the wishes that were deferred before this start. If the file is lost or damaged, the models stay on this machine alone.
func (m *Models) loadDeferred() {
	if atomicfile.ReadJSON(filepath.Join(m.deps.DataDir, spoolDir, deferredFile), &m.deferred) != nil || m.deferred == nil {
		m.deferred = map[string]cluster.Wish{}
	}
}

// Disown makes all models people's in the data directory of a node that does not run: the cluster may remove none of them.
func Disown(dataDir string) error {
	dir := filepath.Join(dataDir, spoolDir)
	err := os.Remove(filepath.Join(dir, deferredFile))
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, owner.Disown(dir))
}

// keepDeferred has the cluster agree on the deferred wishes as soon as it can, until ctx ends. The pause between two attempts
// doubles while the leader keeps refusing.
func (m *Models) keepDeferred(ctx context.Context) {
	const firstPause, longestPause = time.Second, time.Minute
	ticker := periodic.NewTicker(ctx, firstPause)
	defer ticker.Stop()
	for pause := firstPause; ticker.Wait(ctx) && sleep(ctx, pause-firstPause); {
		m.mu.Lock()
		all := m.deferred
		m.mu.Unlock()
		if _, ready := m.deps.EngineModels(); len(all) == 0 || !ready || !m.deps.View().Quorum {
			pause = firstPause
			continue
		}
		pause = min(2*pause, longestPause)
		for key, wish := range all {
			if m.agreeDeferred(ctx, key, wish) {
				m.changeDeferred(func(all map[string]cluster.Wish) {
					if now, there := all[key]; there && *now.Place.Digest == *wish.Place.Digest { // else a newer wish
						delete(all, key)
					}
				})
			}
		}
	}
}

// agreeDeferred sends a deferred wish to the leader. It returns false if the node must try again later. Only a conflict is
// final: a leader that has just returned may see no room for the model, because the engines are still starting.
func (m *Models) agreeDeferred(ctx context.Context, key string, wish cluster.Wish) (done bool) {
	if held, here := m.heldHere(key); !here || held.Digest != *wish.Place.Digest {
		return true // that person has deleted or replaced the model
	}
	if wish.Place.Made && m.othersHave(key, *wish.Place.Digest, m.deps.Self) {
		return true
	}
	_, err := m.deps.Place(ctx, wish)
	if err == nil && wish.Place.Made {
		err = m.owners.SetMade(key, *wish.Place.Digest)
	}
	switch {
	case errors.Is(err, cluster.ErrChanged):
		m.deps.Log.Info("a model will not be replicated and stays on this node only", "model", wish.Place.Model, "why", err)
	case err != nil:
		m.deps.Log.Debug("a model cannot be replicated yet", "model", wish.Place.Model, "why", err)
		return false
	}
	return true
}
