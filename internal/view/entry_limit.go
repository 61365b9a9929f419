package view

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"sync"

	"github.com/ollamamax/ollamamax/internal/cluster"
	"github.com/ollamamax/ollamamax/internal/lib/bounded"
)

// LimitedEntry keeps this node's entry within its limit. The heartbeats do not send a larger entry, so the other nodes would hear nothing
// new of this one.
type LimitedEntry struct {
	log     *slog.Logger
	most    int // bytes
	entry   func() (version uint64, data []byte)
	changes func(since uint64) (version uint64, data []byte)

	mu               sync.Mutex
	shortened        []byte // nil while the entry fits
	shortenedVersion uint64 // the last version that did not fit
}

// Limited returns this node's entry with a limit, in bytes.
func (b *Builder) Limited(most int) *LimitedEntry {
	return &LimitedEntry{log: b.deps.Log, most: most, entry: b.Entry, changes: b.Changes}
}

// Entry returns the entry, or a shorter one. It logs when the entry grows past the limit.
func (l *LimitedEntry) Entry() (uint64, []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	version, data := l.entry()
	if len(data) <= l.most {
		l.shortened = nil
		return version, data
	}
	if first := l.shortened == nil; first || version != l.shortenedVersion {
		var engines []string
		l.shortened, engines = withoutLargestLists(data, l.most)
		l.shortenedVersion = version
		if first {
			l.log.Error("cannot send an engine's model list to the other nodes: delete some models", "engines", engines,
				"err", bounded.TooLarge(int64(l.most)))
		}
	}
	return version, l.shortened
}

// Changes returns the changes after a version. They are changes of the whole entry, so it returns none if an entry
// since then was shortened.
func (l *LimitedEntry) Changes(since uint64) (uint64, []byte) {
	version, data := l.changes(since)
	l.Entry() // notes whether the newest entry fits
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.shortenedVersion >= since {
		return version, nil
	}
	return version, data
}

// withoutLargestLists takes the models of engines out of an entry until it fits, the largest list first. For other nodes these engines are
// down. The clients of this node still use them.
func withoutLargestLists(entry []byte, most int) (shortened []byte, engines []string) {
	var self cluster.Node
	if err := json.Unmarshal(entry, &self); err != nil {
		return entry, nil
	}
	for len(entry) > most {
		t, found := largestList(&self)
		if !found {
			break
		}
		t.Engine.Condition, t.Engine.Cause = cluster.EngineDown, cluster.CauseOther
		t.Engine.Why = fmt.Sprintf("the node cannot send the list of its %d models: %v: delete some models",
			len(t.Models), bounded.TooLarge(int64(most)))
		t.Models, t.Loaded, engines = []cluster.Model{}, []cluster.Loaded{}, append(engines, t.Name())
		if t.IsMain() {
			self.Blobs = nil
		}
		entry, _ = json.Marshal(&self) // it was JSON
	}
	return entry, engines
}

func largestList(self *cluster.Node) (largest cluster.Target, found bool) {
	most := 0
	for t := range self.Targets() {
		if data, _ := json.Marshal(t.EngineState); len(t.Models)+len(t.Loaded) > 0 && len(data) > most {
			largest, most = t, len(data)
		}
	}
	return largest, most > 0
}
