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

// A detached pull runs in the background once its download has begun. No client reads its error, so the entry node reports it as a fault.

const failedPullLasts = time.Hour

type failedPull struct {
	symptom cluster.Symptom
	desired string // the desired digest at that time; "" if the engine pulled by itself
	held    int    // how many nodes had it
}

// FailedPulls returns the detached pulls that have failed lately, sorted by model. One no longer counts when another node has got the
// model, or when the cluster no longer wants that version.
func (m *Models) FailedPulls() (symptoms []cluster.Symptom) {
	for key, value := range m.failedPulls.Range {
		entry := value.(*failedPull)
		desired, held := m.desiredAndHeld(entry.symptom.Model)
		if time.Since(entry.symptom.Since) > failedPullLasts || desired != entry.desired || held > entry.held {
			m.failedPulls.CompareAndDelete(key, entry)
			continue
		}
		symptoms = append(symptoms, entry.symptom)
	}

	slices.SortFunc(symptoms, func(a, b cluster.Symptom) int { return cmp.Compare(a.Model, b.Model) })
	return symptoms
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
	text = plaintext.Cut(plaintext.Line(text), maxFailureText)

	symptom := cluster.Symptom{Class: cluster.PullFailed, Model: p.key, Since: time.Now(), Text: text}
	m.failedPulls.Store(p.key, &failedPull{symptom: symptom, desired: desired, held: held})
	m.deps.Changed()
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
