package models

import (
	"context"
	"fmt"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/periodic"
	"github.com/ollamamax/ollamamax/internal/lib/plaintext"
	"github.com/ollamamax/ollamamax/internal/models/supply"
)

// This file decides the state of a running job. It only reports: a job that makes no progress is not ended here.

const (
	watchEvery = 2 * time.Second  // how often a job's progress is measured and published
	stallAfter = 15 * time.Second // how long a job may get no byte before it says why
	maxReason  = 400              // bytes of a reason that are reported
)

// state returns the job's state and its reason, for the node's entry and for the list of transfers. The caller holds the lock.
func (j *job) state() (cluster.CopyState, string) {
	switch {
	case j.obstacle.Reason != "":
		return j.obstacle.State, j.obstacle.Reason
	case !j.started:
		return cluster.CopyWaiting, ""
	}
	return cluster.CopyRunning, ""
}

// stallWatch notices that a download has stopped. A single byte counts as progress, so a slow download is never reported.
type stallWatch struct {
	left       int64
	quietSince time.Time
	earlier    supply.Obstacle // the failure of the previous attempt, which is reported until this one makes progress
}

// observe takes the number of bytes that are still to come, and what would explain a standstill. It returns that obstacle once the number
// has not fallen for stallAfter.
func (w *stallWatch) observe(left int64, obstacle supply.Obstacle) supply.Obstacle {
	hasMoved := left < w.left
	w.left = left
	if hasMoved {
		w.earlier = supply.Obstacle{}
	}
	if hasMoved || obstacle.Reason == "" || w.quietSince.IsZero() {
		w.quietSince = time.Now()
	}

	if time.Since(w.quietSince) < stallAfter {
		return w.earlier
	}
	obstacle.Reason = reasonText(obstacle.Reason)
	return obstacle
}

// watchJob keeps a job's obstacle up to date, and publishes its progress, until ctx ends.
func (m *Models) watchJob(ctx context.Context, j *job) {
	m.mu.Lock()
	watch := stallWatch{earlier: j.obstacle}
	m.mu.Unlock()

	for periodic.Sleep(ctx, watchEvery) {
		m.setObstacle(j, watch.observe(m.bytesLeft(j), m.obstacleOf(j)))
		m.publishSoon()
	}
}

// bytesLeft returns how many bytes a job has yet to download and to install.
func (m *Models) bytesLeft(j *job) int64 {
	if j.enginePull != nil {
		have, size := j.progress.Bytes()
		return size - have
	}
	return addSize(m.remainingBytes(j))
}

// obstacleOf says why a job gets no bytes, in case it gets none. It returns the zero value if the job expects none, as while it waits for
// its turn or a file is verified.
func (m *Models) obstacleOf(j *job) supply.Obstacle {
	m.mu.Lock()
	lacksManifest := j.started && j.manifest == nil
	supplies := j.supplies
	m.mu.Unlock()

	if _, isReady := m.deps.EngineModels(); !isReady && !m.hasLlamaServer() {
		return supply.Retrying("the node's Ollama does not respond")
	}
	if j.enginePull != nil {
		if have, size := j.progress.Bytes(); have < size || size == 0 {
			return supply.Retrying(j.enginePull.From.Host + " sends no data")
		}
		return supply.Obstacle{}
	}
	if lacksManifest {
		return supply.Retrying("the model's manifest has not arrived")
	}

	for _, s := range supplies {
		if obstacle := m.supplier.Obstacle(s.Blob.Digest); obstacle.Reason != "" {
			return obstacle
		}
	}
	return supply.Obstacle{}
}

// setObstacle records a job's obstacle, and tells the clients that follow the job if something new has gone wrong.
func (m *Models) setObstacle(j *job, obstacle supply.Obstacle) {
	node := m.nameOf(m.deps.Self)

	m.mu.Lock()
	defer m.mu.Unlock()
	isNew := obstacle != j.obstacle
	j.obstacle = obstacle

	// A client gets each status only once. The position in the text lets it see a second stall with the same reason.
	if isNew && obstacle.State == cluster.CopyRetrying {
		at := cluster.FormatSize(m.transfer(j).Have)
		j.progress.Add(statusRecord(fmt.Sprintf("%s is waiting for data at %s, and keeps trying: %s", node, at, obstacle.Reason)))
	}
}

// reasonText makes an error's text fit for a line of a table, and for the node's entry.
func reasonText(text string) string { return plaintext.Cut(plaintext.Line(text), maxReason) }
