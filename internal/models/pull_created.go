package models

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// A model that a user created (Made) is in no registry, so pulling another model of the same name would destroy it. Only `ollama pull`
// may do that, and only on the entry node, as Ollama alone would. Everything else needs an update with a confirmation.

var errCreated = cluster.Explained(cluster.ErrTheirs, "there is a model with that name that a user created")

// conflictingCreated returns the desired state of the pulled name, and reports whether it is a created model other than digest.
func (p *pull) conflictingCreated(digest string) (created cluster.Desired, ok bool) {
	desired, isDesired := p.m.deps.State().DesiredModel(p.key)
	cameFromRegistry := desired.Digest == p.servedDigest
	isCreated := isDesired && desired.Made && !cameFromRegistry
	return desired, isCreated && desired.Digest != digest
}

// replacesCreated reports whether agreeing on digest would replace a created model on another node, even one that is offline.
func (p *pull) replacesCreated(digest string) bool {
	return len(p.createdElsewhere(digest)) > 0
}

// createdElsewhere returns the other nodes that hold a created model which digest would replace.
func (p *pull) createdElsewhere(digest string) (nodes []*cluster.Node) {
	created, ok := p.conflictingCreated(digest)
	for _, r := range p.m.deps.View().Replicas(p.key) {
		if ok && r.Node.ID != p.m.deps.Self && r.Model.Digest == created.Digest {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// checkCreated returns an error if pulling digest would replace a created model that it must not replace. The digest is "" if the
// registry has not named it.
func (p *pull) checkCreated(ctx context.Context, digest string) error {
	created, conflicts := p.conflictingCreated(digest)
	holdsCreatedReplica := conflicts && p.localBefore.Digest == created.Digest

	if isOllamaPull := p.req.Here; !isOllamaPull {
		// A pull that names no nodes replaces what this node has under the name.
		replacesCreatedHere := p.req.OpenPlacement && (holdsCreatedReplica || p.replacesOriginal(ctx, digest))
		if replacesCreatedHere || p.replacesCreated(digest) {
			return p.createdError()
		}
	}

	// Not even `ollama pull` replaces the last replica of a model that was created through another node.
	isOnlineOrExpectedBack := func(n *cluster.Node) bool { return n.Condition != cluster.Dead || n.Away() }
	survives := slices.ContainsFunc(p.createdElsewhere(digest), isOnlineOrExpectedBack)
	origin := p.localBefore.Origin()
	isThisMachinesWork := origin == cluster.MachinesOwn || origin == cluster.CreatedHere
	if holdsCreatedReplica && !isThisMachinesWork && !survives {
		return fmt.Errorf("pull %s: this node has the last replica of a model with that name that a user created on another node: "+
			"copy it to a new name, or remove it with `ollama rm` first", p.name)
	}
	return nil
}

// replacesOriginal reports whether digest would replace a model that was created in this node's Ollama.
func (p *pull) replacesOriginal(ctx context.Context, digest string) bool {
	held := p.localBefore
	return held.Digest != digest && looksCreated(held) && !p.m.cameFromRegistry(ctx, p.name, held.Digest)
}

func (p *pull) createdError() error {
	return fmt.Errorf("pull %s: %w: `ollamamax update %s` replaces it", p.name, errCreated, p.name)
}

// noteServedVersion checks whether a desired version that is marked as created came from the registry after all. The pull may then
// replace it. The mark alone proves nothing, because the cluster also sets it if a version's origin is unknown.
func (p *pull) noteServedVersion(ctx context.Context, latest string) {
	if desired, ok := p.conflictingCreated(latest); ok && p.m.cameFromRegistry(ctx, p.name, desired.Digest) {
		p.servedDigest = desired.Digest
	}
}

// looksCreated reports whether a replica is marked as created, or is a machine's own and has a parent. Models of Ollama's library may have
// a parent too, and only cameFromRegistry tells them apart.
func looksCreated(model cluster.Model) bool {
	return model.Origin().IsCreated() || (model.Origin() == cluster.MachinesOwn && model.IsDerived())
}

// anyReplica reports whether a condition holds for a replica of one version of a model.
func (m *Models) anyReplica(key, digest string, holds func(cluster.Model) bool) bool {
	return slices.ContainsFunc(m.deps.View().Replicas(key), func(r cluster.Replica) bool {
		return r.Model.ModelDigest() == digest && holds(r.Model)
	})
}

// The limits of cameFromRegistry.
const (
	evidenceWithin   = 5 * time.Second
	maxEvidenceBlobs = 16 // a model with more has a blob for each tensor
)

// cameFromRegistry reports whether the registry still serves every file of a version that some node has under the name. Replacing
// such a version loses nobody's work.
func (m *Models) cameFromRegistry(ctx context.Context, name manifest.Name, digest string) bool {
	isMarkedCreated := func(model cluster.Model) bool { return model.Origin().IsCreated() }
	if m.anyReplica(cluster.CanonicalModel(name.String()), digest, isMarkedCreated) {
		return false
	}

	// Ollama lists only one of the variants under a name, and a user may have added another with `ollama create --combine`.
	if dir := m.stock.Folder(); dir != nil && dir.Variants(name) > 1 {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, evidenceWithin)
	defer cancel()
	held, known := m.manifestOfHeld(ctx, digest)
	if !known || len(held.Blobs) > maxEvidenceBlobs {
		return false
	}

	remote := m.upstream.Remote(name)
	for _, b := range held.Blobs {
		firstByte, err := remote.Open(ctx, b.Digest, 0, min(b.Size, 1))
		if err != nil {
			return false
		}
		firstByte.Close()
	}
	return true
}
