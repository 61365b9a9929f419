package models

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// No registry has a model that a user created. So only `ollama pull` replaces it, on the entry node, as Ollama alone would.
// Everything else needs an update with a confirmation.

var errCreated = cluster.Explained(cluster.ErrTheirs, "there is a model with that name that a user created")

// meetsCreated reports whether the cluster has agreed on another model than digest, which a user may have created.
func (p *pull) meetsCreated(digest string) (created cluster.Desired, ok bool) {
	w, desired := p.m.deps.State().DesiredModel(p.key)
	return w, desired && w.Made && w.Digest != digest && w.Digest != p.servedDigest
}

// replacesCreated reports whether agreeing on digest would replace a created model on another node, even one that is offline.
func (p *pull) replacesCreated(digest string) bool {
	return len(p.createdElsewhere(digest)) > 0
}

func (p *pull) createdElsewhere(digest string) (nodes []*cluster.Node) {
	created, ok := p.meetsCreated(digest)
	for _, r := range p.m.deps.View().Replicas(p.key) {
		if ok && r.Node.ID != p.m.deps.Self && r.Model.Digest == created.Digest {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// checkCreated returns an error if a pull must not replace a created model with digest. Only Ollama's own command does that, and not
// with the last replica of a model that was created through another node.
func (p *pull) checkCreated(ctx context.Context, digest string) error {
	created, ok := p.meetsCreated(digest)
	isAgreedHere := ok && p.before.Digest == created.Digest
	isOriginalHere := p.before.Digest != digest && (p.before.Made || p.before.IsDerived())
	isInTheWay := p.req.OpenPlacement && (isAgreedHere || isOriginalHere)
	if !p.req.Here && (isInTheWay || p.replacesCreated(digest)) {
		return p.createdError()
	}

	// A model that was imported from a file looks like one that was pulled. Only the registry can tell them apart.
	replacesOwn := p.before.Digest != "" && !p.before.Placed && digest != "" && digest != p.before.Digest
	if replacesOwn && p.req.OpenPlacement && !p.req.Here && !p.m.cameFromRegistry(ctx, p.name, p.before.Digest) {
		return p.createdError()
	}

	survives := slices.ContainsFunc(p.createdElsewhere(digest), func(n *cluster.Node) bool { return n.Condition != cluster.Dead || n.Away() })
	if isAgreedHere && !p.before.IsUsersWork() && !survives {
		return fmt.Errorf("pull %s: this node has the last replica of a model with that name that a user created on another node: "+
			"copy it to a new name, or remove it with `ollama rm` first", p.name)
	}
	return nil
}

func (p *pull) createdError() error {
	return fmt.Errorf("pull %s: %w: `ollamamax update %s` replaces it", p.name, errCreated, p.name)
}

// noteServedVersion asks the registry about the agreed version, if that only counts as created because nobody knows where it came from.
func (p *pull) noteServedVersion(ctx context.Context, latest string) {
	if w, ok := p.meetsCreated(latest); ok && p.m.cameFromRegistry(ctx, p.name, w.Digest) {
		p.servedDigest = w.Digest
	}
}

// isCreated reports whether a version of a model is known to be a user's work.
func (m *Models) isCreated(key, digest string) bool {
	return slices.ContainsFunc(m.deps.View().Replicas(key), func(r cluster.Replica) bool {
		return r.Model.Of() == digest && (r.Model.Made || r.Model.IsDerived())
	})
}

const (
	evidenceWithin   = 5 * time.Second
	maxEvidenceBlobs = 16 // a model with more has a blob for each tensor
)

// cameFromRegistry reports whether the registry still serves every file of a version that some node has under the name. Replacing
// such a version loses nobody's work.
func (m *Models) cameFromRegistry(ctx context.Context, name manifest.Name, digest string) bool {
	if m.isCreated(cluster.CanonicalModel(name.String()), digest) {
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
