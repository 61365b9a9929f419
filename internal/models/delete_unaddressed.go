package models

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/mesh/peercall"
)

// Ollama also deletes a model by its ID, and under other spellings. A command that is addressed to a machine leaves those to its Ollama.
// Any other one must not reach an engine unchecked, so the node finds the names that are meant, and deletes each by the usual rules.

// variantsPath takes a model's name, and returns whether the node's Ollama has several variants under it.
const variantsPath = "/internal/models/has-variants"

// deleteUnaddressed does the work of Delete for a command that is addressed to no machine.
func (m *Models) deleteUnaddressed(ctx context.Context, written string) (kept []string, err error) {
	v := m.deps.View()
	if cluster.CloudModel(written) {
		// Ollama lists "m:7b:cloud" as "m:7b-cloud".
		written, _ = v.Lookup(written)
	}

	names, digests := modelsWithID(v, cluster.IDIn(written))
	if len(names) == 0 {
		return m.deleteByName(ctx, written)
	}

	isAlsoName := len(v.Replicas(written)) > 0
	if isAlsoName || len(digests) > 1 {
		return nil, cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
			"'%s' is the ID of %s, but also matches another model, so nothing was deleted: give the model's name",
			written, strings.Join(names, ", ")))
	}

	m.catchUp(ctx)
	return m.deleteVersion(ctx, names, digests[0])
}

// modelsWithID returns the canonical names and the digests of the models whose digests begin with an ID, both sorted.
func modelsWithID(v *cluster.View, id string) (names, digests []string) {
	isName := map[string]bool{}
	isDigest := map[string]bool{}
	for _, n := range v.Nodes {
		for _, model := range n.Models {
			if id != "" && strings.HasPrefix(model.Digest, id) {
				isName[cluster.CanonicalModel(model.Name)] = true
				isDigest[model.Digest] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(isName)), slices.Sorted(maps.Keys(isDigest))
}

// deleteVersion deletes one version under each of its names. Like the deletion of a name, it succeeds if anything was deleted.
func (m *Models) deleteVersion(ctx context.Context, names []string, digest string) (kept []string, firstErr error) {
	hasDeleted := false
	for _, name := range names {
		err := m.deleteIfOnlyVersion(ctx, name, digest)
		hasDeleted = hasDeleted || err == nil
		firstErr = cmp.Or(firstErr, err)
		kept = append(kept, m.holdersOf(name, digest)...)
	}
	if !hasDeleted {
		return nil, firstErr
	}

	slices.Sort(kept)
	return slices.Compact(kept), nil
}

// deleteIfOnlyVersion deletes a name, unless that may take another version with it. A deletion cannot be limited to one version.
func (m *Models) deleteIfOnlyVersion(ctx context.Context, name, digest string) error {
	if m.mayReachOtherVersion(ctx, name, digest) {
		return cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
			"model '%s' may have other versions than %.12s, so it stays: run `ollama rm %.12[2]s` on %s, or give the model's name",
			name, digest, strings.Join(m.holdersOf(name, digest), ", ")))
	}

	_, err := m.deleteByName(ctx, name)
	return err
}

// mayReachOtherVersion reports whether deleting a name may delete anything else than the version with the digest.
func (m *Models) mayReachOtherVersion(ctx context.Context, name, digest string) bool {
	plan := m.planDeletion(ctx, name, "")
	if plan.isDesired && plan.desired.Digest != digest {
		return true
	}

	isSpared := func(r cluster.Replica) bool { return slices.Contains(plan.kept, r.Node.Name) }
	reached := slices.DeleteFunc(slices.Clone(m.deps.View().Replicas(name)), isSpared)
	return slices.ContainsFunc(reached, func(r cluster.Replica) bool {
		return r.Model.ModelDigest() != digest || m.mayHaveVariants(ctx, r)
	})
}

// mayHaveVariants reports whether a replica's name may stand for further variants, which Ollama does not list.
func (m *Models) mayHaveVariants(ctx context.Context, r cluster.Replica) bool {
	// The cluster copies only one variant.
	if r.Model.Origin() == cluster.Replicated {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, evidenceWithin)
	defer cancel()
	if r.Node.ID == m.deps.Self {
		hasVariants, err := m.install.HasVariants(ctx, r.Model.Name)
		return hasVariants || err != nil
	}

	// A node of 0.9.0 or older responds with an error.
	var hasVariants bool
	err := m.deps.Peers.Call(ctx, r.Node.ID, http.MethodPost, variantsPath, r.Model.Name, &hasVariants)
	return hasVariants || err != nil
}

func (m *Models) serveHasVariants(w http.ResponseWriter, r *http.Request) {
	var name string
	if peercall.Read(w, r, peercall.Small, &name) {
		hasVariants, err := m.install.HasVariants(r.Context(), name)
		peercall.Respond(w, hasVariants, err)
	}
}

// holdersOf returns the names of the nodes that have one version of a model.
func (m *Models) holdersOf(name, digest string) (nodes []string) {
	for _, r := range m.deps.View().Replicas(name) {
		if r.Model.ModelDigest() == digest {
			nodes = append(nodes, r.Node.Name)
		}
	}
	return nodes
}
