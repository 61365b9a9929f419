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

// There are two kinds of replica in the local engine, and package owner stores the records:
//
//   - One with a record came through the cluster. A pull, an update or a deletion through any node reaches it.
//   - Every other one is the machine's own, and is touched only when a user names or confirms it.
//
// A claim says that a user has asked this node for a model, so that the model may replace the machine's own.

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

// hasConsent reports whether an operator has confirmed that a fetch replaces this machine's own model, or a created one.
func (m *Models) hasConsent(ctx context.Context, j *job, existing cluster.Model) bool {
	peercall.CatchUp(ctx, m.deps.State, j.request.Version)
	w, desired := m.deps.State().DesiredModel(j.name)
	return desired && w.Digest == j.digest && w.HasConsent(m.deps.Self, existing)
}

// noteNamed is called by the installer when it has given a name to a model, before anybody else can install something.
// It records which kind of replica that is.
func (m *Models) noteNamed(name manifest.Name, now install.Held) {
	key := cluster.CanonicalModel(name.String())
	m.mu.Lock()
	j := m.jobs[target{key, now.Digest}]
	version := uint64(0)
	if j != nil {
		version = j.version
	}
	m.mu.Unlock()

	claimed := m.owners.EndClaim(key, now.Digest)
	isRecognizable := !now.Modified.IsZero() // without the time, nobody could tell later whether a user has replaced it
	var err error
	if claimed == owner.Own || j == nil || !isRecognizable {
		err = m.owners.Set(key, nil)
	} else {
		previous, _ := m.owners.Get(key)
		model := cluster.Model{Name: name.String(), Digest: now.Digest, ModifiedAt: now.Modified}
		model.Asked = claimed == owner.Asked || previous.Asked
		model.Made = previous.Made && previous.Digest == now.Digest // a repair installs the same model again
		err = m.owners.Placed(model, version)
	}
	m.warnUnrecorded(key, err)
}

// setOwn makes a replica the machine's own.
func (m *Models) setOwn(ctx context.Context, key string) {
	if _, hasRecord := m.owners.Get(key); hasRecord {
		m.warnUnrecorded(key, m.owners.Set(key, nil))
		m.deps.Refresh(ctx)
	}
}

// adopt records that the replica of an agreed change came through the cluster.
func (m *Models) adopt(ctx context.Context, key string, d deferredChange) {
	held, _ := m.heldHere(key)
	if !d.Adopts || held.Digest != *d.Place.Digest || held.ModifiedAt.IsZero() {
		return
	}

	held.Asked = d.IsAsked
	held.Made = d.Place.Made
	m.warnUnrecorded(key, m.owners.Placed(held, m.deps.State().Version))
	m.deps.Refresh(ctx)
}

func (m *Models) warnUnrecorded(key string, err error) {
	if err != nil {
		m.deps.Log.Warn("cannot record that a replica came through the cluster; it stays until a user deletes it", "model", key, "err", err)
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

// Mark records in a model of the local Ollama whether the replica came through the cluster.
func (m *Models) Mark(model *cluster.Model) {
	record, placed := m.owners.ReplicaOf(*model)
	w := m.deps.State().Models[cluster.CanonicalModel(model.Name)]
	outlivesDeletion := w.Deleted != nil && w.Version <= record.Version // the View would hide it otherwise
	if placed && !outlivesDeletion {
		model.Placed = true
		model.Asked = record.Asked
		model.Made = record.Made
	}
}

// Disown makes all models the machine's own, as they were before this node joined the cluster.
func (m *Models) Disown() error {
	m.mu.Lock()
	m.deferred = map[string]deferredChange{}
	m.mu.Unlock()
	return errors.Join(m.owners.Disown(), Disown(m.deps.DataDir))
}
