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
// cause wait for the next heartbeat. In a large cluster they wait longer: see restFactor.

// restFactor is the factor by which a cluster of this size slows the updates of figures. Their cost grows with the square of the number of
// nodes, because each busy node's figures go to all others. The scheduler does not wait for them: it gets the slots with each heartbeat.
func restFactor(nodes int) time.Duration { return time.Duration(min(max(nodes/5, 1), 10)) }

// figuresRest returns how long a change of figures alone is held back: not at all below 10 nodes, and 10 s at 30.
func figuresRest(nodes int) time.Duration { return (restFactor(nodes) - 1) * 2 * time.Second }

// ownEntry is what this node publishes about itself.
type ownEntry struct {
	node      cluster.Node
	data      []byte // node as JSON
	version   uint64
	fields    fields // of data
	changedAt time.Time
	heldBack  bool // newer figures are waiting for figuresRest to pass
}

// update rebuilds the entry from self. It leaves out Slots and Queue, which change all the time, and LastSeen and Condition, which
// other nodes set. It reports whether the other nodes should get the new entry at once.
func (e *ownEntry) update(self cluster.Node, rest time.Duration) (urgent bool) {
	self.Slots, self.Queue, self.LastSeen, self.Condition = cluster.Slots{}, 0, time.Time{}, ""
	if e.heldBack = false; e.data != nil && reflect.DeepEqual(&self, &e.node) {
		return false
	}
	urgent = isUrgent(&e.node, &self)
	if e.heldBack = !urgent && time.Since(e.changedAt) < rest; e.heldBack {
		return false
	}
	data, err := json.Marshal(self)
	if err != nil {
		panic(err) // our own types always marshal
	}
	e.node = self
	if slices.Equal(data, e.data) {
		return false
	}
	e.data, e.changedAt = data, time.Now()
	e.version++
	e.fields.update(data, e.version)
	return urgent
}

// isUrgent reports whether two entries differ in more than the figures that ordinary requests move.
func isUrgent(before, after *cluster.Node) bool {
	return !reflect.DeepEqual(withoutFigures(*before), withoutFigures(*after))
}

func withoutFigures(n cluster.Node) *cluster.Node {
	n.Paces, n.Demand, n.Load, n.Memory.Free = nil, nil, cluster.Load{}, 0
	n.CacheOff, n.Reprocessed = nil, nil
	n.LastUsed = nil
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
