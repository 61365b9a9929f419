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

const maxFiles = 10_000 // whose progress is merged

// allTensors stands in the place of a digest in the progress of a model with a blob for each tensor. As with Ollama, a client then shows
// one progress bar, and not hundreds.
const allTensors = "model"

// merged combines the progress of several nodes. For each blob it reports the progress of the slowest node.
type merged struct {
	mu    sync.Mutex
	said  *progress.Progress
	blobs map[string]map[cluster.NodeID]int64
}

func newMerged(said *progress.Progress) *merged {
	return &merged{said: said, blobs: map[string]map[cluster.NodeID]int64{}}
}

// say records a progress record from one node.
func (m *merged) say(id cluster.NodeID, record []byte) {
	r := gjson.ParseBytes(record)
	digest, completed := r.Get("digest").String(), r.Get("completed").Int()
	switch {
	case r.Get("status").String() == "success":
		return // the pull succeeds only when all nodes have
	case digest == "":
		m.said.Say(record)
		return
	}
	hex, ok := manifest.CutDigest(digest)
	if !ok && hex != allTensors {
		return
	}
	m.mu.Lock()
	of := m.blobs[hex]
	if of == nil {
		if len(m.blobs) >= maxFiles {
			m.mu.Unlock()
			return
		}
		of = map[cluster.NodeID]int64{}
		m.blobs[hex] = of
	}
	of[id] = max(of[id], completed)
	for _, other := range of {
		completed = min(completed, other)
	}
	m.mu.Unlock()
	m.said.Say(pulling(hex, r.Get("total").Int(), completed))
}

// forget drops a node that has failed, so that it does not hold back the progress of the others.
func (m *merged) forget(id cluster.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, of := range m.blobs {
		delete(of, id)
	}
}

func status(text string) []byte {
	data, _ := json.Marshal(map[string]string{"status": text}) // encoding a string cannot fail
	return data
}

// pulling returns the record with which Ollama reports a blob's progress.
func pulling(digest string, total, completed int64) []byte {
	return []byte(fmt.Sprintf(`{"status":"pulling %s","digest":"sha256:%s","total":%d,"completed":%d}`,
		short(digest), digest, total, completed))
}
