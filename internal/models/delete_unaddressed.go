package models

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Ollama also deletes a model by its ID, and under other spellings. A command that is addressed to a machine leaves those to its Ollama.
// Any other one must not reach an engine unchecked, so the node finds the names that are meant, and deletes each by the usual rules.

// deleteUnaddressed does the work of Delete for a command that is addressed to no machine.
func (m *Models) deleteUnaddressed(ctx context.Context, written string) (kept []string, err error) {
	v := m.deps.View()
	names, digests := modelsWithID(v, cluster.IDIn(written))
	key, _ := v.Lookup(written)
	if len(names) == 0 {
		if key == cluster.CanonicalModel(written) {
			return m.deleteByName(ctx, written)
		}
		return m.deleteByName(ctx, key)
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
		err := m.mustSpareOtherVersions(ctx, name, digest)
		if err == nil {
			_, err = m.deleteByName(ctx, name)
		}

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

// mustSpareOtherVersions returns an error if deleting a name would reach a version with another digest. A committed deletion cannot be
// limited to one version.
func (m *Models) mustSpareOtherVersions(ctx context.Context, name, digest string) error {
	d := m.planDeletion(ctx, name, "")
	isReachedOther := func(r cluster.Replica) bool {
		return r.Model.ModelDigest() != digest && !slices.Contains(d.kept, r.Node.Name)
	}
	desiresOther := d.isDesired && d.desired.Digest != digest
	if !desiresOther && !slices.ContainsFunc(m.deps.View().Replicas(name), isReachedOther) {
		return nil
	}

	return cluster.Explained(cluster.ErrTheirs, fmt.Sprintf(
		"model '%s' has other versions besides %.12s, so nothing was deleted: run `ollama rm %.12[2]s` on %s, or give the model's name",
		name, digest, strings.Join(m.holdersOf(name, digest), ", ")))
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
