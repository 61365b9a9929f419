package models

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
)

// A detached pull or update runs in the background once its download has begun. No client reads its error, so the entry node reports it as
// a fault.

const (
	failureLasts   = time.Hour
	maxFailureText = 200 // bytes; a fault shows no more
)

type failureKey struct {
	class cluster.FaultClass
	model string // canonical
}

type failure struct {
	symptom cluster.Symptom
	isOver  func() bool
}

// Failures returns the detached pulls and updates that have failed lately, and the loss of all models.
func (m *Models) Failures() (symptoms []cluster.Symptom) {
	symptoms = m.Published().Loss.symptoms()
	for key, value := range m.failures.Range {
		entry := value.(*failure)
		if time.Since(entry.symptom.Since) > failureLasts || entry.isOver() {
			m.failures.CompareAndDelete(key, entry)
			continue
		}
		symptoms = append(symptoms, entry.symptom)
	}

	slices.SortFunc(symptoms, func(a, b cluster.Symptom) int {
		return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Model, b.Model))
	})
	return symptoms
}

func (m *Models) recordFailure(key failureKey, why string, isOver func() bool) {
	text := plaintext.Cut(plaintext.Line(why), maxFailureText)
	symptom := cluster.Symptom{Class: key.class, Model: key.model, Since: time.Now(), Text: text}
	m.failures.Store(key, &failure{symptom: symptom, isOver: isOver})
	m.deps.Changed()
}

// noteFailedPull records the error of a detached pull, unless somebody has stopped it or its nodes may still get the model.
func (p *pull) noteFailedPull(ctx context.Context, err error) {
	m := p.m
	if wasStopped := errors.Is(err, cluster.ErrChanged); wasStopped {
		return
	}

	// A pullError comes from the nodes that the leader has chosen. Any other error is this node's own.
	failed, byCluster := errors.AsType[*pullError](err)
	if byCluster && (failed.stopped || failed.unreachable > 0) {
		return
	}

	// This node may not have heard yet of a cancellation or a deletion.
	m.catchUp(ctx)
	desired, held := m.desiredAndHeld(p.key)
	if byCluster && desired != p.running.digest {
		return
	}

	text := strings.TrimPrefix(err.Error(), "pull "+p.name.String()+": ")
	if byCluster {
		// The shortest error is the cause. The longer ones come from nodes that waited for the failed one.
		byLength := func(a, b failedNode) int { return cmp.Compare(len(a.String()), len(b.String())) }
		text = slices.MinFunc(failed.nodes, byLength).String()
	}

	// The failure no longer counts when another node has got the model, or when the cluster no longer wants that version.
	m.recordFailure(failureKey{cluster.PullFailed, p.key}, text, func() bool {
		desiredNow, heldNow := m.desiredAndHeld(p.key)
		return desiredNow != desired || heldNow > held
	})
}

// desiredAndHeld returns the desired digest of a model, and how many nodes have it. Without a desired digest, any version counts.
func (m *Models) desiredAndHeld(key string) (digest string, held int) {
	if desired, isDesired := m.deps.State().DesiredModel(key); isDesired {
		digest = desired.Digest
	}

	for _, r := range m.versionedReplicas(key) {
		if digest == "" || r.Is(digest) {
			held++
		}
	}
	return digest, held
}
