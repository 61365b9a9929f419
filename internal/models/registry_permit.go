package models

import (
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// A request to a registry tells it a model's name and digests, and any model may be its owner's private work. So a fetch or a repair uses
// the registry only for a version that a user's command has found there.

// isResolved reports whether a digest is the agreed version of a model, and a user's command has found it in its registry.
func (m *Models) isResolved(name, digest string) bool {
	desired, isDesired := m.deps.State().DesiredModel(name)
	return isDesired && desired.Digest == digest && desired.IsResolved()
}

// mayAskRegistry reports whether a job may ask its model's registry for what no node has. The order to fetch may overtake its
// placement, so callers keep asking for supply.UntilTold.
func (m *Models) mayAskRegistry(j *job) bool {
	isResolved := m.isResolved(j.name, j.digest)

	// A job finishes its download even if the cluster has agreed on a newer version meanwhile.
	m.mu.Lock()
	defer m.mu.Unlock()
	j.usesRegistry = j.usesRegistry || isResolved
	return j.usesRegistry
}

// originOf returns the origin of a job's blobs.
func (m *Models) originOf(j *job, name manifest.Name) supply.Origin {
	return supply.Origin{Name: name, MayAskRegistry: func() bool { return m.mayAskRegistry(j) }}
}
