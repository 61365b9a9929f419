package models

import (
	"context"
	"errors"
	"slices"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// A failed update is undone, so no replica is missing afterwards. It is therefore a fault of its own kind; see pull_failed.go.

// noteFailedUpdate records the error of a detached update, unless it was cancelled or its nodes may still get the model.
func (p *pull) noteFailedUpdate(ctx context.Context, err error) {
	m := p.m
	key := p.key
	failed, hasFailed := errors.AsType[*pullError](err)
	if !hasFailed || failed.unreachable > 0 || ctx.Err() != nil {
		return
	}

	// This node may not have heard yet of a cancellation or a deletion.
	m.catchUp(ctx)
	if desired, isDesired := m.deps.State().DesiredModel(key); !isDesired || desired.Digest != p.update.Digest {
		return
	}

	// The first node's error is enough, because the others usually have the same.
	m.recordFailedUpdate(key, failed.nodes[0].String())
}

// recordFailedUpdate reports a failure until the model has been updated or deleted.
func (m *Models) recordFailedUpdate(key, why string) {
	versions := m.versionsOf(key)
	m.recordFailure(failureKey{cluster.UpdateFailed, key}, why, func() bool { return !slices.Equal(versions, m.versionsOf(key)) })
}

// versionsOf returns the digests that the nodes have under a name, sorted.
func (m *Models) versionsOf(key string) (digests []string) {
	for _, r := range m.versionedReplicas(key) {
		digests = append(digests, r.Model.ModelDigest())
	}
	slices.Sort(digests)
	return slices.Compact(digests)
}
