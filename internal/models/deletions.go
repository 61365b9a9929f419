package models

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Ollama does not announce `ollama rm`. So the node compares each list of models with the last one, and decides whether a missing
// model was deleted or lost. It reports the deletions to the leader, which repairs only the losses.

const inventoryFile = "inventory.json"

// inventory is what the local Ollama listed last. It is saved, because the owner may delete a model while the node does not run.
type inventory struct {
	Folder    string                   `json:"folder,omitempty"`
	Held      map[string]listedReplica `json:"held"` // by canonical name
	Deletions []cluster.Deletion       `json:"deletions,omitempty"`

	mu       sync.Mutex
	watched  bool        // the engine has been ready ever since it listed Held
	blobs    os.FileInfo // the folder of blobs at that time; nil if it cannot be read
	removals sync.Map    // the cluster.DeletionKind of each listedReplica that this node removes itself; "" if no user has asked
}

type listedReplica struct {
	Name     string `json:"name"`
	Digest   string `json:"digest"`
	Modified int64  `json:"modified"`
	MLX      bool   `json:"mlx,omitempty"`
}

func listedReplicaOf(m cluster.Model) listedReplica {
	return listedReplica{m.Name, m.Digest, m.ModifiedAt.UnixNano(), m.MLX()}
}

func (m *Models) inventoryPath() string {
	return filepath.Join(m.deps.DataDir, spoolDir, inventoryFile)
}

func (m *Models) loadInventory() {
	if err := atomicfile.ReadJSON(m.inventoryPath(), &m.inventory); err != nil {
		m.deps.Log.Warn("cannot read which models were deleted on this node; they may be replicated to it again", "err", err)
	}
}

// saveInventory needs the inventory's lock.
func (m *Models) saveInventory() {
	if err := atomicfile.WriteJSON(m.inventoryPath(), &m.inventory); err != nil {
		m.deps.Log.Warn("cannot record which models were deleted on this node", "err", err)
	}
	m.tellSoon()
}

// noteDeletions compares the engine's models with the inventory. It touches no disk unless something has changed.
func (m *Models) noteDeletions() {
	listed, ready := m.deps.EngineModels()
	view := m.deps.View()
	state, dir, inv := m.deps.State(), m.EngineFolder(), &m.inventory
	held := map[string]listedReplica{}
	for _, l := range listed {
		held[cluster.CanonicalModel(l.Name)] = listedReplicaOf(l)
	}
	inv.mu.Lock()
	defer inv.mu.Unlock()
	if !ready || state.Version == 0 {
		inv.watched = false
		return
	}
	deletions := slices.DeleteFunc(slices.Clone(inv.Deletions), func(d cluster.Deletion) bool {
		_, back := held[d.Name]
		_, desired := state.DesiredModel(d.Name)
		return back || (!desired && state.Version > d.Version)
	})
	deletions = append(deletions, m.newDeletions(held, state, view)...)
	if dir == "" {
		dir = inv.Folder
	}
	changed := dir != inv.Folder || !maps.Equal(held, inv.Held) || !slices.Equal(deletions, inv.Deletions)
	if dir != "" && (changed || !inv.watched) {
		inv.blobs = statBlobs(dir)
	}
	inv.Folder, inv.Held, inv.Deletions, inv.watched = dir, held, deletions, true
	if changed {
		m.saveInventory()
	}
}

// newDeletions returns the replicas that users have deleted since the inventory was taken.
func (m *Models) newDeletions(held map[string]listedReplica, state *cluster.State, view *cluster.View) (found []cluster.Deletion) {
	for key, was := range m.inventory.Held {
		if _, there := held[key]; there {
			continue
		}
		asked, byNode := m.inventory.removals.LoadAndDelete(was)
		w, desired := state.DesiredModel(key)
		switch {
		case m.isDeleted(was.Digest), m.isFetching(was.Digest):
			continue
		case desired && (was.Digest == w.Digest || was.MLX):
		case !view.Quorum && !byNode: // the node may have missed a pull
			w.Version = state.Version
		case desired: // another version: the name must not come back, but no desired replica is missing
			w.Version = 0
		default:
			continue
		}
		kind, _ := asked.(cluster.DeletionKind)
		if !byNode {
			kind = m.inventory.whyGone(was, held)
		}
		if kind != "" {
			m.deps.Log.Info("a replica was deleted on this node; pull the model to get it back", "model", key, "kind", kind)
			found = append(found, cluster.Deletion{Name: key, Kind: kind, Version: w.Version, Left: replicasElsewhere(view, key, w)})
		}
	}
	return found
}

func replicasElsewhere(view *cluster.View, key string, w cluster.Desired) (count int) {
	for _, r := range view.Replicas(key) {
		if r.Node.ID != view.Self && w.IsKeptBy(r) {
			count++
		}
	}
	return count
}

// whyGone classifies a model that the engine no longer lists. It returns "" if the model was lost rather than deleted.
func (inv *inventory) whyGone(was listedReplica, held map[string]listedReplica) cluster.DeletionKind {
	name, err := manifest.ParseName(was.Name)
	if err != nil || (inv.Folder != "" && folder.HasName(inv.Folder, name)) {
		return "" // Ollama lists no model whose manifest is corrupted
	}
	for key, other := range held {
		if inv.Held[key] == other { // so it is the same store
			return cluster.ByOwner
		}
	}
	switch {
	case !inv.watched: // the engine has started with another store
		return ""
	case inv.blobs == nil:
		return cluster.InDoubt
	case !os.SameFile(inv.blobs, statBlobs(inv.Folder)):
		return ""
	case len(inv.Held) > 1:
		return cluster.InDoubt
	}
	return cluster.ByOwner
}

// statBlobs identifies a model store; nil if it cannot be read. On Windows, os.Stat would read the identity only when it is compared.
func statBlobs(dir string) os.FileInfo {
	file, err := os.Open(filepath.Join(dir, "blobs"))
	if err != nil {
		return nil
	}
	defer file.Close()
	info, _ := file.Stat() // nil after an error
	return info
}

// forgetDeletion is called when somebody wants a model on this node again.
func (m *Models) forgetDeletion(key string) {
	inv := &m.inventory
	inv.mu.Lock()
	defer inv.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(inv.Deletions), func(d cluster.Deletion) bool { return d.Name == key })
	if len(left) < len(inv.Deletions) {
		inv.Deletions = left
		m.saveInventory()
	}
}

// deletions returns a list that never changes.
func (inv *inventory) deletions() []cluster.Deletion {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	return inv.Deletions
}

// expectRemoval keeps the node's own removal of a model from counting as the owner's.
func (inv *inventory) expectRemoval(of cluster.Model, kind cluster.DeletionKind) {
	inv.removals.Store(listedReplicaOf(of), kind)
}
