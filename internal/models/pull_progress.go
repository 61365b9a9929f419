package models

import (
	"encoding/json"
	"fmt"
	"sync"

	"github.com/tidwall/gjson"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/progress"
	"github.com/ollamamax/ollamamax/internal/models/manifest"
)

// maxFiles limits the number of blobs whose progress is merged.
const maxFiles = 10_000

// allTensors stands in the place of a digest in the progress of a model with a blob for each tensor. As with Ollama, a client then shows
// one progress bar, and not hundreds.
const allTensors = "model"

// mergedProgress combines the progress of several nodes. For each blob it reports the progress of the slowest node.
type mergedProgress struct {
	mu    sync.Mutex
	feed  *progress.Progress
	blobs map[string]map[cluster.NodeID]int64 // completed bytes, by digest and node
}

func newMergedProgress(feed *progress.Progress) *mergedProgress {
	return &mergedProgress{feed: feed, blobs: map[string]map[cluster.NodeID]int64{}}
}

// add merges a progress record from one node, and passes the result on.
func (m *mergedProgress) add(id cluster.NodeID, record []byte) {
	r := gjson.ParseBytes(record)
	digest := r.Get("digest").String()
	switch {
	case r.Get("status").String() == "success":
		// The pull succeeds only when all nodes have.
		return
	case digest == "":
		m.feed.Add(record)
		return
	}

	hex, isDigest := manifest.CutDigest(digest)
	if !isDigest && hex != allTensors {
		return
	}
	if slowest, ok := m.noteCompleted(id, hex, r.Get("completed").Int()); ok {
		m.feed.Add(pullingRecord(hex, r.Get("total").Int(), slowest))
	}
}

// noteCompleted records how many bytes of a blob a node has, and returns how many the slowest node has. It returns false if there are
// too many blobs to track another.
func (m *mergedProgress) noteCompleted(id cluster.NodeID, digest string, completed int64) (slowest int64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()

	byNode := m.blobs[digest]
	if byNode == nil {
		if len(m.blobs) >= maxFiles {
			return 0, false
		}
		byNode = map[cluster.NodeID]int64{}
		m.blobs[digest] = byNode
	}
	byNode[id] = max(byNode[id], completed)

	slowest = completed
	for _, other := range byNode {
		slowest = min(slowest, other)
	}
	return slowest, true
}

// forget drops a node that has failed, so that it does not hold back the progress of the others.
func (m *mergedProgress) forget(id cluster.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, byNode := range m.blobs {
		delete(byNode, id)
	}
}

// statusRecord returns a progress record that has only a status.
func statusRecord(text string) []byte {
	// Encoding a string cannot fail.
	data, _ := json.Marshal(map[string]string{"status": text})
	return data
}

// pullingRecord returns the record with which Ollama reports a blob's progress.
func pullingRecord(digest string, total, completed int64) []byte {
	return []byte(fmt.Sprintf(`{"status":"pulling %s","digest":"sha256:%s","total":%d,"completed":%d}`,
		short(digest), digest, total, completed))
}
