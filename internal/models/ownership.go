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

// heldHere returns the model that the local Ollama has under a canonical name.
func (m *Models) heldHere(key string) (cluster.Model, bool) {
	models, _ := m.deps.EngineModels()
	for _, of := range models {
		if cluster.CanonicalModel(of.Name) == key {
			return of, true
		}
	}
	return cluster.Model{}, false
}

// hasUsersReplica reports whether the local Ollama has a model under a canonical name that the cluster does not manage.
func (m *Models) hasUsersReplica(key string) bool {
	held, there := m.heldHere(key)
	c, placed := m.owners.ReplicaOf(held)
	return there && (!placed || c.Made)
}

// mayReplace is asked by the installer before another model takes the place of one that the engine has.
func (m *Models) mayReplace(name manifest.Name, old install.Held, by string) error {
	m.mu.Lock()
	version := uint64(0)
	if j := m.jobs[target{cluster.CanonicalModel(name.String()), by}]; j != nil {
		version = j.version
	}
	m.mu.Unlock()
	return m.owners.MayReplace(cluster.Model{Name: name.String(), Digest: old.Digest, ModifiedAt: old.Modified}, by, version)
}

// hasConsent reports whether an operator has confirmed that a fetch replaces the model that a user added here.
func (m *Models) hasConsent(ctx context.Context, j *job, held cluster.Model) bool {
	peercall.CatchUp(ctx, m.deps.State, j.request.Version)
	w, desired := m.deps.State().DesiredModel(j.name)
	return desired && w.Digest == j.digest && w.HasConsent(m.deps.Self, held)
}

// noteNamed is called by the installer when it has given a name to a model, before anybody else can install something.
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
	var err error
	switch {
	case isClaimed && !staysManaged, j == nil, now.Modified.IsZero():
		err = m.owners.Set(key, nil)
	default:
		was, _ := m.owners.Get(key) // a repair brings it back
		err = m.owners.Placed(cluster.Model{
			Name: name.String(), Digest: now.Digest, ModifiedAt: now.Modified,
		}, version, was.Made && was.Digest == now.Digest)
	}
	if err != nil {
		m.deps.Log.Warn("cannot record that a replica is managed by the cluster; it stays until a user deletes it",
			"model", name, "err", err)
	}
}

// openOwners loads the ownership records, and drops those that were made for another kind of engine.
func (m *Models) openOwners(dir string) (*owner.Owners, error) {
	return owner.Open(owner.Deps{
		Log: m.deps.Log, Dir: dir, ClusterID: func() string { return m.deps.State().ClusterID }, Folder: m.EngineFolder, Held: m.heldHere,
	}, func(c owner.Replica) bool { return (m.deps.Files == nil && c.File == "") || m.isOurs(c) })
}

// EngineFolder is the folder of the engine's models; "": not known.
func (m *Models) EngineFolder() string {
	if dir := m.stock.Folder(); dir != nil {
		return dir.Dir()
	}
	return m.deps.ModelsDir
}

// Mark records in a model of the local Ollama whether the cluster manages the replica.
func (m *Models) Mark(of *cluster.Model) {
	if c, is := m.owners.ReplicaOf(*of); is {
		of.Placed, of.Made = true, c.Made
	}
}

// Disown marks all models as added by a user, as they were before this node joined the cluster.
func (m *Models) Disown() error {
	m.mu.Lock()
	m.deferred = map[string]deferredChange{}
	m.mu.Unlock()
	return errors.Join(m.owners.Disown(), Disown(m.deps.DataDir))
}

// claim notes that a user wants a model on this machine.
func (m *Models) claim(name, digest string) {
	if err := m.owners.Claim(name, digest); err != nil {
		m.deps.Log.Warn("cannot record that a user added a model on this node", "model", name, "err", err)
	}
}
