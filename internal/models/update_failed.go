package models

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// No client reads the error of a detached update. The update is also undone, so no replica is missing afterwards. The entry node
// therefore reports it as a fault of its own kind.

const (
	failedUpdateLasts = time.Hour
	maxFailureText    = 200 // bytes; a fault shows no more
)

type failedUpdate struct {
	symptom  cluster.Symptom
	versions []string // the digests that the nodes had when it failed
}

// FailedUpdates returns the detached updates that have failed lately, sorted by model. One no longer counts when the model has been
// updated or deleted.
func (m *Models) FailedUpdates() (symptoms []cluster.Symptom) {
	for key, value := range m.failedUpdates.Range {
		entry := value.(*failedUpdate)
		isOver := time.Since(entry.symptom.Since) > failedUpdateLasts || !slices.Equal(entry.versions, m.versionsOf(entry.symptom.Model))
		if isOver {
			m.failedUpdates.CompareAndDelete(key, entry)
			continue
		}
		symptoms = append(symptoms, entry.symptom)
	}

	slices.SortFunc(symptoms, func(a, b cluster.Symptom) int { return cmp.Compare(a.Model, b.Model) })
	return symptoms
}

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

func (m *Models) recordFailedUpdate(key, why string) {
	text := plaintext.Cut(plaintext.Line(why), maxFailureText)
	symptom := cluster.Symptom{Class: cluster.UpdateFailed, Model: key, Since: time.Now(), Text: text}
	m.failedUpdates.Store(key, &failedUpdate{symptom: symptom, versions: m.versionsOf(key)})
	m.deps.Changed()
}

// versionsOf returns the digests that the nodes have under a name, sorted.
func (m *Models) versionsOf(key string) (digests []string) {
	for _, r := range m.versionedReplicas(key) {
		digests = append(digests, r.Model.ModelDigest())
	}
	slices.Sort(digests)
	return slices.Compact(digests)
}
