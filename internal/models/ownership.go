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

// Package owner records the managed replicas in the local engine. A replica without a matching record is an original.
//
// A claim is made before a fetch for a user. It lets the model replace the original that has its name, and arrive as an original.

// localModel returns the model that the local Ollama has under a canonical name.
func (m *Models) localModel(key string) (cluster.Model, bool) {
	models, _ := m.deps.EngineModels()
	engine := cluster.EngineState{Models: models}
	return engine.Model(key)
}

// mayReplace returns an error unless a new model may take the name of one that the engine has. The installer calls it first.
func (m *Models) mayReplace(name manifest.Name, old install.Held, newDigest string) error {
	m.mu.Lock()
	version := uint64(0)
	if j := m.jobs[target{name: cluster.CanonicalModel(name.String()), digest: newDigest}]; j != nil {
		version = j.version
	}
	m.mu.Unlock()

	existing := cluster.Model{Name: name.String(), Digest: old.Digest, ModifiedAt: old.Modified}
	return m.owners.MayReplace(existing, newDigest, version)
}

// hasConsent reports whether an operator has allowed a fetch to replace an original.
func (m *Models) hasConsent(ctx context.Context, j *job, existing cluster.Model) bool {
	var allowing cluster.Desired
	if c := j.request.Replaces; c != nil {
		allowing.Replaces = []cluster.Consent{*c}
	} else {
		peercall.CatchUp(ctx, m.deps.State, j.request.Version)
		if desired, _ := m.deps.State().DesiredModel(j.name); desired.Digest == j.digest {
			allowing = desired
		}
	}

	held, _ := m.stock.Model(existing.Digest)
	isAllowed := func() bool {
		existing.Damaged = m.stock.DamageOf(held.Manifest) != ""
		return allowing.HasConsent(m.deps.Self, existing)
	}

	// The owner may have patched a file since it was last verified, and then nobody has agreed to lose that.
	return isAllowed() && m.stock.VerifyWritten(ctx, held.Manifest) == nil && isAllowed()
}

// noteInstalled records whether a model that has just been installed is a managed replica. The installer calls it as soon as the model has
// its name, before anybody else can install something.
func (m *Models) noteInstalled(name manifest.Name, installed install.Held) {
	key := cluster.CanonicalModel(name.String())
	m.mu.Lock()
	j := m.jobs[target{name: key, digest: installed.Digest}]
	version := uint64(0)
	if j != nil {
		version = j.version
	}
	m.mu.Unlock()

	// A record needs the modification time. Without it, nobody could tell later whether a user has replaced the model.
	isClaimed := m.owners.EndClaim(key, installed.Digest)
	if isClaimed || j == nil || installed.Modified.IsZero() {
		m.warnUnrecorded(key, m.owners.Set(key, nil))
		return
	}
	model := cluster.Model{Name: name.String(), Digest: installed.Digest, ModifiedAt: installed.Modified}
	m.warnUnrecorded(key, m.owners.Record(model, version))
}

// setUnmanaged drops the record of a replica, so that the cluster leaves it alone.
func (m *Models) setUnmanaged(ctx context.Context, key string) {
	if _, hasRecord := m.owners.Get(key); hasRecord {
		m.warnUnrecorded(key, m.owners.Set(key, nil))
		m.deps.Refresh(ctx)
	}
}

// adopt makes the replica of an agreed change a managed one, if the command was not for this machine and the model's other
// replicas follow its sender too.
func (m *Models) adopt(ctx context.Context, key string, change deferredChange) {
	held, _ := m.localModel(key)
	if !change.Adopts || held.Digest != *change.Place.Digest || held.ModifiedAt.IsZero() {
		return
	}
	desired, _ := m.deps.State().DesiredModel(key)
	if speaker := change.speaksFor(); speaker != "" && speaker != desired.Source {
		return
	}

	m.warnUnrecorded(key, m.owners.Record(held, m.deps.State().Version))
	m.deps.Refresh(ctx)
}

// NoteUse records that this machine's own clients have used a model, by its canonical name. It never blocks.
func (m *Models) NoteUse(key string) { m.owners.NoteUse(key) }

// updateRecords brings the records of the managed replicas up to date, and has the changes published.
func (m *Models) updateRecords() {
	hasChanged, err := m.owners.Update()
	if err != nil {
		m.deps.Log.Warn("cannot record which replicas the cluster manages; will retry", "err", err)
	}
	if hasChanged {
		m.deps.Changed()
	}
}

// forgetOwnership drops what is recorded about a replica that a user has deleted.
func (m *Models) forgetOwnership(key string) {
	if err := m.owners.Set(key, nil); err != nil {
		m.deps.Log.Warn("cannot record that a replica was deleted; will retry", "model", key, "err", err)
	}
}

func (m *Models) warnUnrecorded(key string, err error) {
	if err != nil {
		m.deps.Log.Warn("cannot record where a replica came from; it stays until a user deletes it", "model", key, "err", err)
	}
}

// openOwners loads the ownership records, and drops those that were made for another kind of engine.
func (m *Models) openOwners(dir string) (*owner.Owners, error) {
	deps := owner.Deps{
		Log:    m.deps.Log,
		Dir:    dir,
		Self:   m.deps.Self,
		State:  m.deps.State,
		Folder: m.EngineFolder,
	}

	// Only a llama-server's records name a file. Such a record is kept while its file is unchanged.
	keep := func(record owner.Replica) bool {
		isForThisOllama := !m.hasLlamaServer() && record.File == ""
		return isForThisOllama || m.ownsFile(record)
	}
	return owner.Open(deps, keep)
}

// EngineFolder returns the folder of the engine's models, or "" if it is unknown.
func (m *Models) EngineFolder() string {
	if dir := m.stock.Folder(); dir != nil {
		return dir.Dir()
	}
	return m.deps.ModelsDir
}

// MarkOwnership sets Placed and Used for a model of the local Ollama.
func (m *Models) MarkOwnership(model *cluster.Model) {
	// A replica that is newer than its model's deletion is reported as an original, so that nobody hides it or tries to remove it.
	if record, placed := m.owners.ReplicaOf(*model); placed {
		desired := m.deps.State().Models[cluster.CanonicalModel(model.Name)]
		model.Placed = desired.Deleted == nil || desired.Version > record.Version
		model.Used = model.Placed && record.Used
	}
}

// CopiedFrom returns the value of cluster.Model.CopiedFrom for a model of the local Ollama.
func (m *Models) CopiedFrom(model cluster.Model) cluster.NodeID { return m.owners.CopiedFrom(model) }

// Disown makes all models originals, as they were before this node joined the cluster.
func (m *Models) Disown() error {
	m.mu.Lock()
	m.deferred = map[string]deferredChange{}
	m.mu.Unlock()
	return errors.Join(m.owners.Disown(), Disown(m.deps.DataDir))
}
