package models

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/atomicfile"
	"github.com/ollamamax/ollamamax/internal/lib/sharedfile"
	"github.com/ollamamax/ollamamax/internal/models/folder"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// Ollama does not announce `ollama rm`. So the node compares each list of models with the last one, and decides whether a missing
// model was deleted or lost. It reports the deletions to the leader, which repairs only the losses. It also finds the versions that
// the owner has made directly in Ollama (create.go).

const inventoryFile = "inventory.json"

// inventory is what the local Ollama listed last. It is saved, because the owner may delete a model while the node does not run.
type inventory struct {
	Folder    string                   `json:"folder,omitempty"`
	Held      map[string]listedReplica `json:"held"` // by canonical name
	Deletions []cluster.Deletion       `json:"deletions,omitempty"`
	Store     uint64                   `json:"store,omitempty"` // the folder.StoreID of Folder; 0 if it is unknown
	Loss      Loss                     `json:"loss,omitzero"`

	mu      sync.Mutex
	watched bool        // the engine has been ready ever since it listed Held
	blobs   os.FileInfo // the folder of blobs at that time; nil if it cannot be read

	// removals has the replicas that the node removes itself. It maps a listedReplica to a cluster.DeletionKind, which is "" if no user
	// has asked for the removal.
	removals sync.Map
}

type listedReplica struct {
	Name     string `json:"name"`
	Digest   string `json:"digest"`
	Modified int64  `json:"modified"`
	MLX      bool   `json:"mlx,omitempty"`
}

func listedReplicaOf(m cluster.Model) listedReplica {
	return listedReplica{Name: m.Name, Digest: m.Digest, Modified: m.ModifiedAt.UnixNano(), MLX: m.MLX()}
}

func (m *Models) inventoryPath() string {
	return filepath.Join(m.deps.DataDir, spoolDir, inventoryFile)
}

func (m *Models) loadInventory() {
	if err := atomicfile.ReadJSON(m.inventoryPath(), &m.inventory); err != nil {
		m.deps.Log.Warn("cannot read which models were deleted on this node; they may be replicated to it again", "err", err)
	}
}

// saveInventory writes the inventory to disk, and has its deletions published. The caller holds the inventory's lock.
func (m *Models) saveInventory() {
	if err := atomicfile.WriteJSON(m.inventoryPath(), &m.inventory); err != nil {
		m.deps.Log.Warn("cannot record which models were deleted on this node", "err", err)
	}
	m.publishSoon()
}

// compareWithInventory compares the engine's models with the inventory. It touches no disk unless something has changed.
func (m *Models) compareWithInventory() {
	listed, ready := m.deps.EngineModels()
	view := m.deps.View()
	state := m.deps.State()
	dir := m.EngineFolder()
	held := map[string]listedReplica{}
	for _, model := range listed {
		held[cluster.CanonicalModel(model.Name)] = listedReplicaOf(model)
	}

	inv := &m.inventory
	inv.mu.Lock()
	defer inv.mu.Unlock()
	if !ready || state.Version == 0 {
		inv.watched = false
		return
	}

	dir = cmp.Or(dir, inv.Folder)
	isNewList := dir != inv.Folder || !maps.Equal(held, inv.Held)
	store := inv.Store
	if dir != "" && (isNewList || !inv.watched) {
		store = folder.StoreID(dir)
	}

	// Other engines may list only the models that are loaded.
	var loss Loss
	if self := view.SelfNode(); self == nil || self.Engine == nil || self.Engine.Can().Stores {
		loss = inv.nextLoss(held, store)
	}

	// A deletion is reported until the model is back, or the cluster has stopped wanting it.
	deletions := slices.DeleteFunc(slices.Clone(inv.Deletions), func(d cluster.Deletion) bool {
		_, isBack := held[d.Name]
		_, isDesired := state.DesiredModel(d.Name)
		return isBack || (!isDesired && state.Version > d.Version)
	})
	deletions = append(deletions, m.newDeletions(held, state, view)...)

	// Another model store, such as one that was restored from a backup, has other versions and no new ones.
	for _, model := range listed {
		previous, existed := inv.Held[cluster.CanonicalModel(model.Name)]
		isNewer := existed && previous.Digest != model.Digest && previous.Modified < model.ModifiedAt.UnixNano()
		if isNewer && inv.whoChanged(held) == cluster.ByOwner {
			m.noteNewVersion(model)
		}
	}

	hasNewReports := !slices.Equal(deletions, inv.Deletions) || !slices.Equal(loss.Models, inv.Loss.Models)
	changed := isNewList || store != inv.Store || hasNewReports
	if dir != "" && (changed || !inv.watched) {
		inv.blobs = statBlobs(dir)
	}

	inv.Folder = dir
	inv.Held = held
	inv.Deletions = deletions
	inv.Store = store
	inv.Loss = loss
	inv.watched = true
	if changed {
		m.saveInventory()
	}
}

// newDeletions returns the replicas that users have deleted since the inventory was taken.
func (m *Models) newDeletions(held map[string]listedReplica, state *cluster.State, view *cluster.View) (found []cluster.Deletion) {
	for key, previous := range m.inventory.Held {
		if _, exists := held[key]; exists {
			continue
		}
		expectedKind, removedByNode := m.inventory.removals.LoadAndDelete(previous)
		desired, isDesired := state.DesiredModel(key)

		// A model that is being repaired or fetched will be back.
		if m.isDeletedForRepair(previous.Digest) || m.isFetching(previous.Digest) {
			continue
		}

		// The node knows the reason for its own removals, and must infer any other. A kind of "" means that no user deleted the replica.
		kind, _ := expectedKind.(cluster.DeletionKind)
		if !removedByNode {
			kind = m.inventory.whyGone(previous, held)
		}
		if !removedByNode && kind == cluster.ByOwner {
			// An update that the cluster has begun would bring the model back.
			m.cancelFetches(key, func(j *job) bool { return !j.request.isForUser })
			m.forgetOwnership(key)
		}

		// A deletion names the version of the desired state that has lost a replica.
		var version uint64
		switch {
		case isDesired && (previous.Digest == desired.Digest || previous.MLX):
			// An MLX variant counts as a replica although its digest differs.
			version = desired.Version
		case view.Leader == "" && !removedByNode:
			// Without a leader, this node may have missed a pull that made the model desired.
			version = state.Version
		case isDesired:
			// The replica had another digest. The name must not come back here, but no desired replica is missing.
			version = 0
		default:
			continue
		}

		if kind != "" {
			m.deps.Log.Info("a replica was deleted on this node; pull the model to get it back", "model", key, "kind", kind)
			found = append(found, cluster.Deletion{Name: key, Kind: kind, Version: version, Left: replicasElsewhere(view, key, desired)})
		}
	}
	return found
}

// replicasElsewhere counts the replicas on other nodes that have the desired version, or will get it.
func replicasElsewhere(view *cluster.View, key string, desired cluster.Desired) (count int) {
	for _, r := range view.Replicas(key) {
		if r.Node.ID != view.Self && desired.IsKeptBy(r) {
			count++
		}
	}
	return count
}

// whyGone classifies a model that the engine no longer lists. It returns "" if the model was lost rather than deleted.
func (inv *inventory) whyGone(previous listedReplica, held map[string]listedReplica) cluster.DeletionKind {
	// If the manifest is still in the folder, Ollama omits the model because that manifest is corrupted.
	name, err := manifest.ParseName(previous.Name)
	if err != nil || (inv.Folder != "" && folder.HasName(inv.Folder, name)) {
		return ""
	}
	return inv.whoChanged(held)
}

// whoChanged says whether the owner has changed single models since the inventory was taken. It returns "" if the engine has another
// model store.
func (inv *inventory) whoChanged(held map[string]listedReplica) cluster.DeletionKind {
	// Any model that is unchanged proves that the engine still uses the same model store.
	for key, other := range held {
		if inv.Held[key] == other {
			return cluster.ByOwner
		}
	}

	// None of the earlier models is left, so the whole store may have been lost.
	switch {
	case !inv.watched:
		// The engine has started with another store.
		return ""
	case inv.blobs == nil:
		// The folder cannot be read, so nothing shows whether it is still the same.
		return cluster.InDoubt
	case !os.SameFile(inv.blobs, statBlobs(inv.Folder)):
		// The folder was replaced while the engine ran.
		return ""
	case len(inv.Held) > 1:
		// Several models have changed at once.
		return cluster.InDoubt
	}
	return cluster.ByOwner
}

// statBlobs returns the identity of a model store's folder of blobs, for os.SameFile. It returns nil if the folder cannot be read.
func statBlobs(dir string) os.FileInfo {
	// The folder is opened because on Windows, os.Stat would read the identity only when it is compared.
	file, err := sharedfile.Open(filepath.Join(dir, "blobs"))
	if err != nil {
		return nil
	}
	defer file.Close()

	info, _ := file.Stat()
	return info
}

// forgetDeletion stops reporting the deletion of a model, because somebody wants it on this node again. undo reports it again.
func (m *Models) forgetDeletion(key string) (undo func()) {
	inv := &m.inventory
	inv.mu.Lock()
	defer inv.mu.Unlock()

	isOfModel := func(d cluster.Deletion) bool { return d.Name == key }
	i := slices.IndexFunc(inv.Deletions, isOfModel)
	if i < 0 {
		return func() {}
	}

	forgotten := inv.Deletions[i]
	inv.Deletions = slices.DeleteFunc(slices.Clone(inv.Deletions), isOfModel)
	m.saveInventory()
	return func() {
		inv.mu.Lock()
		defer inv.mu.Unlock()
		inv.Deletions = append(slices.Clone(inv.Deletions), forgotten)
		m.saveInventory()
	}
}

// deletions returns a snapshot of the reported deletions. The caller must not modify it.
func (inv *inventory) deletions() []cluster.Deletion {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	return inv.Deletions
}

// expectRemoval keeps the node's own removal of a model from counting as the owner's.
func (inv *inventory) expectRemoval(model cluster.Model, kind cluster.DeletionKind) {
	inv.removals.Store(listedReplicaOf(model), kind)
}
