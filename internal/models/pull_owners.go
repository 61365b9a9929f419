package models

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
	"github.com/ollamamax/ollamamax/internal/models/stock"
)

var errTheirs = cluster.Explained(cluster.ErrTheirs, "nothing was changed")

// checkOwners returns an error if a pull for the cluster would override a machine's model, or one that a user has created. An operator
// may do that if the registry still has the files, and the pull then notes what it replaces. The model is empty if the registry has not
// sent this node its manifest.
func (p *pull) checkOwners(ctx context.Context, model stock.Model) error {
	if p.speaksFor != "" {
		return nil
	}

	view := p.m.deps.View()
	inTheWay := p.protectedReplicas(model)
	mayReplace := p.mayOverride && model.Model != "" && !p.fromClusterOnly
	isInRegistry := map[string]bool{}
	for _, r := range inTheWay {
		if mayReplace && !isInRegistry[r.Model.Digest] {
			isInRegistry[r.Model.Digest] = p.m.registryHasFiles(ctx, p.name, r.Model.Digest)
		}

		if !isInRegistry[r.Model.Digest] || r.Model.MayBeEdited() {
			return p.theirsError(view.OwnerNames(inTheWay, ""))
		}
	}

	isManual := func(r cluster.Replica) bool { return !r.Node.TakesChangesFrom(view.Self) }
	replaced := slices.DeleteFunc(inTheWay, isManual)
	p.overridden = view.OwnerNames(replaced, "")
	for _, r := range replaced {
		if view.Owner(r) == r.Node.ID {
			p.consents = append(p.consents, cluster.ConsentTo(r.Node.ID, r.Model))
		}
	}
	return nil
}

// mayChangeVersion returns an error unless the pull may make the model the cluster's version now. A download may have taken long since
// the pull began.
func (p *pull) mayChangeVersion(ctx context.Context, model stock.Model, request cluster.PlaceRequest) error {
	switch {
	case p.speaksFor == "" && len(p.overridden) == 0:
		return p.checkOwners(ctx, model)
	case p.speaksFor == "" || p.m.mayReplaceReplicas(request):
		return nil
	}
	return p.theirsError(p.m.deps.View().OwnerNames(p.m.deletable(p.key), p.speaksFor))
}

// protectedReplicas returns the replicas of other versions than the model that belong to a machine, or that a user has created.
func (p *pull) protectedReplicas(model stock.Model) (protected []cluster.Replica) {
	view := p.m.deps.View()
	desired, _ := p.m.deps.State().DesiredModel(p.key)
	isMLX := p.runnerOf(model) == manifest.MLX

	for _, r := range view.Replicas(p.key) {
		isOtherVersion := r.Model.Digest != "" && !r.Is(model.Model) && !p.variants.Has(r.Model.Digest)
		isCreated := desired.IsCreated(r.Model.Digest)

		// No pull replaces a variant for another runner on another node.
		isReached := r.Model.MLX() == isMLX || r.Node.ID == view.Self || isCreated
		isOutdatedAnyway := r.Model.Placed && desired.Digest == model.Model
		isSomebodys := !isOutdatedAnyway && (view.Owner(r) != "" || isCreated)
		if isOtherVersion && isReached && isSomebodys {
			protected = append(protected, r)
		}
	}
	return protected
}

// reportOverride ends a pull for the cluster that overrides machines' models. It names those machines even if this node has failed.
func (p *pull) reportOverride(ctx context.Context, result outcome) error {
	if err := p.failUnlessElsewhere(ctx, result, result.err); err != nil {
		return err
	}
	return p.warn(fmt.Sprintf("the new version of %s replaces the one that belongs to %s", p.name, strings.Join(p.overridden, ", ")))
}

func (p *pull) theirsError(owners []string) error {
	return fmt.Errorf("pull %s: %w, because another version belongs to %s: `ollamamax update %[1]s` replaces it",
		p.name, errTheirs, cmp.Or(strings.Join(owners, ", "), "the cluster"))
}

// claim lets a fetch of digest replace what this node had under the name when the pull began, until release is called. The new replica
// is an original. The claim is void if the owner changes the model meanwhile.
func (p *pull) claim(digest string) (release func()) {
	replaces := p.localBefore
	if p.speaksFor != "" {
		replaces, _ = p.m.localModel(p.key)
	}

	p.m.owners.Claim(p.req.Name, digest, replaces)
	return func() { p.m.owners.Unclaim(p.req.Name, digest) }
}

// anyReplica reports whether a condition holds for a replica of one version of a model.
func (m *Models) anyReplica(key, digest string, holds func(cluster.Model) bool) bool {
	return slices.ContainsFunc(m.deps.View().Replicas(key), func(r cluster.Replica) bool {
		return r.Model.ModelDigest() == digest && holds(r.Model)
	})
}

// The limits of registryHasFiles.
const (
	evidenceWithin   = 5 * time.Second
	maxEvidenceBlobs = 16 // a model with more has a blob for each tensor
)

// cameFromRegistry reports whether a version that some node has under the name is nobody's work.
func (m *Models) cameFromRegistry(ctx context.Context, name manifest.Name, digest string) bool {
	// A deleted model keeps its digest in the State, but not where it came from.
	if desired, isDesired := m.deps.State().DesiredModel(name.String()); isDesired && desired.Digest == digest && !desired.Made {
		return true
	}
	return m.registryHasFiles(ctx, name, digest)
}

// registryHasFiles reports whether the registry still serves every file of a version that some node has under the name.
func (m *Models) registryHasFiles(ctx context.Context, name manifest.Name, digest string) bool {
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
