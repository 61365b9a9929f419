package models

import (
	"context"
	"errors"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
	"github.com/ollamamax/ollamamax/internal/models/install"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/owner"
)

// This file keeps track of who owns each replica in the local engine. Package owner stores the records. There are three kinds:
//
//   - A replica without a record belongs to a user, and the cluster neither removes nor replaces it.
//   - A Placed replica was put here by the cluster, which manages it.
//   - A Placed replica that is also Made was created here by a client of another node. It may be the only one, so it is protected
//     like a user's.
//
// A claim says that a user has asked this node for a model, so that the replica belongs to that user when it arrives.

// heldHere returns the model that the local Ollama has under a canonical name.
func (m *Models) heldHere(key string) (cluster.Model, bool) {
	models, _ := m.deps.EngineModels()
	for _, model := range models {
		if cluster.CanonicalModel(model.Name) == key {
			return model, true
		}
	}
	return cluster.Model{}, false
}

// hasUsersReplica reports whether the local Ollama has a model under a canonical name that a user has added or created.
func (m *Models) hasUsersReplica(key string) bool {
	model, exists := m.heldHere(key)
	record, placed := m.owners.ReplicaOf(model)
	belongsToUser := !placed || record.Made
	return exists && belongsToUser
}

// mayReplace is asked by the installer before another model takes the place of one that the engine has.
func (m *Models) mayReplace(name manifest.Name, old install.Held, newDigest string) error {
	m.mu.Lock()
	version := uint64(0)
	if j := m.jobs[target{cluster.CanonicalModel(name.String()), newDigest}]; j != nil {
		version = j.version
	}
	m.mu.Unlock()
	return m.owners.MayReplace(cluster.Model{Name: name.String(), Digest: old.Digest, ModifiedAt: old.Modified}, newDigest, version)
}

// hasConsent reports whether an operator has confirmed that a fetch replaces the model that a user added here.
func (m *Models) hasConsent(ctx context.Context, j *job, existing cluster.Model) bool {
	peercall.CatchUp(ctx, m.deps.State, j.request.Version)
	w, desired := m.deps.State().DesiredModel(j.name)
	return desired && w.Digest == j.digest && w.HasConsent(m.deps.Self, existing)
}

// noteNamed is called by the installer when it has given a name to a model, before anybody else can install something.
// It records whether the new replica belongs to the cluster or to a user.
func (m *Models) noteNamed(name manifest.Name, now install.Held) {
	key := cluster.CanonicalModel(name.String())
	m.mu.Lock()
	j := m.jobs[target{key, now.Digest}]
	version := uint64(0)
	staysManaged := false
	if j != nil {
		version = j.version
		staysManaged = j.staysManaged
	}
	m.mu.Unlock()
	isClaimed := m.owners.EndClaim(key, now.Digest)
	askedByUser := isClaimed && !staysManaged
	fetchedByCluster := j != nil
	isRecognizable := !now.Modified.IsZero() // without the time, nobody could tell later whether a user has replaced it
	var err error
	if askedByUser || !fetchedByCluster || !isRecognizable {
		err = m.owners.Set(key, nil) // without a record, it belongs to a user
	} else {
		previous, _ := m.owners.Get(key)
		staysMade := previous.Made && previous.Digest == now.Digest // a repair installs the same model again
		model := cluster.Model{Name: name.String(), Digest: now.Digest, ModifiedAt: now.Modified}
		err = m.owners.Placed(model, version, staysMade)
	}
	if err != nil {
		m.deps.Log.Warn("cannot record that a replica is managed by the cluster; it stays until a user deletes it",
			"model", name, "err", err)
	}
}

// openOwners loads the ownership records, and drops those that were made for another kind of engine.
func (m *Models) openOwners(dir string) (*owner.Owners, error) {
	deps := owner.Deps{
		Log:       m.deps.Log,
		Dir:       dir,
		ClusterID: func() string { return m.deps.State().ClusterID },
		Folder:    m.EngineFolder,
		Held:      m.heldHere,
	}
	// Only a llama-server has Deps.Files, and only its records name a file. Such a record is kept while its file is unchanged.
	keep := func(record owner.Replica) bool {
		isForThisOllama := m.deps.Files == nil && record.File == ""
		return isForThisOllama || m.isOurs(record)
	}
	return owner.Open(deps, keep)
}

// EngineFolder is the folder of the engine's models; "": not known.
func (m *Models) EngineFolder() string {
	if dir := m.stock.Folder(); dir != nil {
		return dir.Dir()
	}
	return m.deps.ModelsDir
}

// Mark records in a model of the local Ollama whether the cluster manages the replica.
func (m *Models) Mark(model *cluster.Model) {
	if record, placed := m.owners.ReplicaOf(*model); placed {
		model.Placed = true
		model.Made = record.Made
	}
}

// Disown marks all models as added by a user, as they were before this node joined the cluster.
func (m *Models) Disown() error {
	m.mu.Lock()
	m.deferred = map[string]deferredChange{}
	m.mu.Unlock()
	return errors.Join(m.owners.Disown(), Disown(m.deps.DataDir))
}

// claim records that a user has asked for a model on this node. The replica belongs to that user, at once if it is already here.
func (m *Models) claim(name, digest string) {
	if err := m.owners.Claim(name, digest); err != nil {
		m.deps.Log.Warn("cannot record that a user added a model on this node", "model", name, "err", err)
	}
}
