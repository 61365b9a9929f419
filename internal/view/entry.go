package view

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/ollamamax/ollamamax/internal/cluster"
)

// Every node reads each change of each entry. So a node sends only what has changed, and the changes that ordinary requests
// cause wait for the next heartbeat.

// ownEntry is what this node tells of itself.
type ownEntry struct {
	node    cluster.Node
	data    []byte // node as JSON
	version uint64
	fields  fields // of data
}

// update makes the entry anew, without what changes all the time and what only the other nodes can say. It reports whether
// the other nodes should hear of it at once.
func (e *ownEntry) update(self cluster.Node) (urgent bool) {
	self.Slots, self.Queue, self.LastSeen, self.Condition = cluster.Slots{}, 0, time.Time{}, ""
	if e.data != nil && reflect.DeepEqual(&self, &e.node) {
		return false
	}
	data, err := json.Marshal(self)
	if err != nil {
		panic(err) // our own types always marshal
	}
	before := e.node
	e.node = self
	if slices.Equal(data, e.data) {
		return false
	}
	e.data = data
	e.version++
	e.fields.update(data, e.version)
	return isUrgent(&before, &self)
}

// isUrgent reports whether two entries differ in more than the figures that ordinary requests move.
func isUrgent(before, after *cluster.Node) bool {
	return !reflect.DeepEqual(withoutFigures(*before), withoutFigures(*after))
}

func withoutFigures(n cluster.Node) *cluster.Node {
	n.Paces, n.Demand, n.Load, n.Memory.Free = nil, nil, cluster.Load{}, 0
	n.Loaded = withoutExpiry(n.Loaded)
	n.OtherEngines = slices.Clone(n.OtherEngines)
	for i, e := range n.OtherEngines {
		n.OtherEngines[i].Loaded = withoutExpiry(e.Loaded)
	}
	return &n
}

// withoutExpiry returns the loaded models sorted by name, because an Ollama sorts them by expiry.
func withoutExpiry(loaded []cluster.Loaded) []cluster.Loaded {
	loaded = slices.Clone(loaded)
	for i := range loaded {
		loaded[i].ExpiresAt, loaded[i].PS = time.Time{}, nil
	}
	slices.SortFunc(loaded, func(a, b cluster.Loaded) int { return strings.Compare(a.Name, b.Name) })
	return loaded
}
